//! Commits hooks for a replay. They go to the Writer directly, in order and in one group, without passing a batcher: a
//! replay takes none of the capacity that admission control gives to providers.

use std::borrow::Cow;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::time::Instant;

use super::admission::Admission;
use super::batcher::prefetch_keys;
use super::key_claim::KeyClaim;
use super::reply::{CommitAnswer, Refusal, reply};
use super::summary::summary_row;
use super::writer_handle::{CommitEntry, Origin, WriterHandle};
use crate::model::dedupe::KeyAliases;
use crate::model::delivery::{DeliveryRow, PendingRow};
use crate::model::envelope::Envelope;
use crate::model::filter::Selection;
use crate::model::history::Record;
use crate::model::ids::HookId;
use crate::model::ops::stored_size;
use crate::model::value_version::ValueVersion;
use crate::sources::Source;
use crate::store::StoreHandle;

/// An encoded hook of a replay.
#[derive(Debug)]
pub(crate) struct ReplayedHook {
    pub(super) origin: Origin,
    pub(super) tenant: String,
    pub(super) received_at_ms: u64,
    pub(super) value: Bytes,
    pub(super) rows: Vec<(u16, PendingRow)>,
    pub(super) key: Option<Box<KeyClaim>>,
    pub(super) summary: Record,
}

/// The settings shared by the hooks of one replay.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplayEncoder {
    pub(crate) replay_id: HookId,
    pub(crate) version: ValueVersion,
    /// The request names its hooks. No other replay runs an interactive, a superseded or an undecided hook.
    pub(crate) is_by_hand: bool,
}

impl ReplayEncoder {
    /// Encodes a copy of an accepted hook, whose stored form is `value`, for those of `sinks` that are enabled and select
    /// it. A copy takes no dedupe key and is not archived again.
    pub(crate) fn copy(
        self,
        envelope: &Envelope,
        value: Bytes,
        source: &Source,
        sinks: &[usize],
    ) -> ReplayedHook {
        self.encode(Origin::Copy, envelope, value, source, |sink| {
            !source.switches.sinks_off.contains(&usize::from(sink))
                && sinks.contains(&usize::from(sink))
        })
    }

    /// Encodes a hook that leaves the quarantine. It is committed like a hook that has just been accepted.
    pub(crate) fn release(
        self,
        envelope: &Envelope,
        aliases: &KeyAliases,
        source: &Source,
        selection: &Selection,
    ) -> ReplayedHook {
        let record = source.record(selection);
        let misfiltered = source.misfiltered(selection);
        let value = envelope.encode_with(self.version, &record, &misfiltered).into();
        let key = source
            .dedupe
            .as_ref()
            .and_then(|rule| KeyClaim::of(envelope, aliases, rule.ttl_ms(), &mut BytesMut::new()));
        ReplayedHook { key, ..self.encode(Origin::Release, envelope, value, source, |_| true) }
    }

    /// Encodes a hook with a row for each sink that selects it and that `is_wanted`.
    fn encode(
        self,
        origin: Origin,
        envelope: &Envelope,
        value: Bytes,
        source: &Source,
        is_wanted: impl Fn(u16) -> bool,
    ) -> ReplayedHook {
        let replay_id = self.replay_id.as_str();
        let is_copy = origin == Origin::Copy;
        let lanes = source.lanes.lanes(&source.id, &envelope.headers, &envelope.body);
        let selection = source.selector().select(envelope);

        // A release from the quarantine is a hook's first delivery, so it is no rollback, and overrides no filter.
        let overrides_filter = self.is_by_hand && is_copy;
        let is_by_hand = |sink: usize| {
            let is_rollback = is_copy && source.lanes.is_latest(sink);
            self.is_by_hand && (is_rollback || source.interactive_sink(envelope) == Some(sink))
        };
        let row = |(sink, module): (u16, &'static str)| {
            let row = DeliveryRow {
                lane: lanes.get(usize::from(sink)).copied().flatten(),
                replay: Some(replay_id.to_owned()),
                ..DeliveryRow::pending(module, &source.id, stored_size(&value), 0)
            };
            let is_undecided = selection.is_undecided_for(sink.into()) && !overrides_filter;
            let row = DeliveryRow { is_by_hand: is_by_hand(sink.into()), is_undecided, ..row };
            (sink, PendingRow::replayed(source.assign(row, sink.into()), is_copy, self.version))
        };

        // The summary shows the result of the filters, also for the sinks that this replay leaves out.
        let selected = source.selected(&selection);
        let is_selected = |sink| selected.iter().any(|(index, _)| *index == sink);
        let summary = summary_row(envelope, Some(source), Some(replay_id), is_selected);

        let rows = selected.into_iter().filter(|(sink, _)| is_wanted(*sink)).map(row).collect();
        let tenant = envelope.tenant().to_owned();
        let received_at_ms = envelope.received_at_ms;
        ReplayedHook { origin, tenant, received_at_ms, value, rows, key: None, summary }
    }
}

impl ReplayedHook {
    /// The number of its deliveries.
    pub(crate) fn rows(&self) -> u64 {
        self.rows.len() as u64
    }
}

/// The handles and the setting that a commit needs.
#[derive(Clone)]
pub(crate) struct ReplayCommitter {
    pub(crate) writer: WriterHandle,
    pub(crate) store: StoreHandle,
    /// `batcher.start_deadline_ms`.
    pub(crate) start_deadline: Duration,
    /// Whether the node has the role `storage`.
    pub(crate) archives: bool,
}

impl ReplayCommitter {
    /// Returns the outcome of each hook, in order. The caller bounds the number and the size of the hooks.
    pub(crate) async fn commit(&self, hooks: Vec<ReplayedHook>) -> Vec<CommitAnswer> {
        let rejected = vec![CommitAnswer::Refused(Refusal::StoreUnavailable); hooks.len()];
        let deadline = Instant::now() + self.start_deadline;

        // Every entry needs a permit, but no limit applies to these.
        let unlimited = Admission::new(usize::MAX, usize::MAX);
        let mut entries = Vec::new();
        let mut waiting = Vec::new();
        for ReplayedHook { origin, tenant, received_at_ms, value, rows, key, summary } in hooks {
            let Ok(permit) = unlimited.admit("", 0, 100) else { return rejected };
            let (reply, caller) = reply();
            entries.push(CommitEntry {
                origin,
                tenant: Cow::Owned(tenant),
                received_at_ms,
                value,
                rows,
                key,
                summary: self.store.keeps_history.then_some(summary),
                reply,
                permit,
                deadline,
            });
            waiting.push(caller);
        }

        prefetch_keys(&mut entries, &self.store, &self.writer).await;
        // A failed lookup drops the hooks with keys. Committing the others alone would change the order.
        if entries.len() < waiting.len() {
            return rejected;
        }

        self.writer.commit(entries).await;
        let mut answers = Vec::with_capacity(waiting.len());
        for caller in waiting {
            answers.push(caller.answer(deadline).await);
        }
        answers
    }
}
