//! The dead letters that need more than a plain replay: those of a renamed sink, and dismissed ones.

use std::collections::BTreeSet;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::MissingSink;
use crate::admin::Admin;
use crate::api::ApiError;
use crate::bulk::{StepBudget, repeat};
use crate::dispatch::dlq::{DeadIndexEntry, find};
use crate::dispatch::inspect::backlog::is_dismissed;
use crate::dispatch::{ReplayOptions, ReplayStep};
use crate::model::bulk::Selection;
use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::ids::Seq;
use crate::ports::{Direction, KvError};
use crate::store::StoreHandle;

const PAGE_ROWS: usize = 1_000;

/// A value of `--renamed-sink`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RenamedSink {
    /// The sink's id in the dead letters.
    old: String,
    new: String,
}

impl FromStr for RenamedSink {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('=').map(|(old, new)| (old.trim(), new.trim())) {
            Some((old, new)) if !old.is_empty() && !new.is_empty() => {
                Ok(Self { old: old.to_owned(), new: new.to_owned() })
            }
            Some(_) | None => Err("expected the sink's old and new names, such as worker=billing"),
        }
    }
}

impl RenamedSink {
    /// Replays the dead letters of the old sink to the new one, in each source that lacks the old one. Returns their number.
    pub(super) async fn replay(
        &self,
        admin: &Admin,
        missing: &[MissingSink],
    ) -> Result<u64, ApiError> {
        let options = ReplayOptions { to_sink: Some(self.new.clone()), ..ReplayOptions::default() };
        let mut moved = 0;
        for sink in missing.iter().filter(|sink| sink.sink_id == self.old) {
            let step =
                ReplayStep::new(Selection::of_sink(&sink.source_id, &self.old), options.clone());
            let replayed = repeat(step, StepBudget::UNLIMITED, |step| admin.dispatch.replay(step));
            moved += replayed.await?.counts.revived();
        }
        Ok(moved)
    }
}

/// The deliveries that were dismissed dead letters before a replay, by seq and sink. The replay ends their dismissals, but
/// nobody expects them more than before.
#[derive(Default)]
pub(super) struct DismissedDeliveries(BTreeSet<(Seq, u16)>);

impl DismissedDeliveries {
    pub(super) async fn read(store: &StoreHandle) -> Result<Self, KvError> {
        let mut dismissed = Self::default();
        for_each_dead_letter(store, |dead| {
            if is_dead_letter_dismissed(store, dead)? {
                dismissed.0.insert((dead.key.seq, dead.key.sink));
            }
            Ok(())
        })
        .await?;
        Ok(dismissed)
    }

    /// Returns the number of these deliveries that have become dead letters again.
    pub(super) async fn dead_again(&self, store: &StoreHandle) -> Result<u64, KvError> {
        if self.0.is_empty() {
            return Ok(0);
        }

        let mut count = 0;
        for_each_dead_letter(store, |dead| {
            let was_dismissed = self.0.contains(&(dead.key.seq, dead.key.sink));
            if was_dismissed && !is_dead_letter_dismissed(store, dead)? {
                count += 1;
            }
            Ok(())
        })
        .await?;
        Ok(count)
    }
}

fn is_dead_letter_dismissed(store: &StoreHandle, dead: &DeadIndexEntry) -> Result<bool, KvError> {
    match store.get(Cf::Deliveries, &dead.key.row().encode())?.as_deref().map(DeliveryRow::decode) {
        Some(Ok(row)) => is_dismissed(store, dead.key, &dead.source_id, &row),
        Some(Err(_)) | None => Ok(false),
    }
}

async fn for_each_dead_letter(
    store: &StoreHandle,
    mut visit: impl FnMut(&DeadIndexEntry) -> Result<(), KvError>,
) -> Result<(), KvError> {
    let all = Selection::default();
    let mut after = None;
    loop {
        let page = find(store, &all, None, Direction::Forward, after, PAGE_ROWS).await?;
        page.found.iter().try_for_each(&mut visit)?;
        if page.next.is_none() {
            return Ok(());
        }
        after = page.next;
    }
}
