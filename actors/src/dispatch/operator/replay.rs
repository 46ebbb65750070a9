//! Selects the dead letters of a replay, decides which become pending again, and builds their batch.
//!
//! A request and a job use the same code. It works oldest first, so the rows of a lane rejoin it in the order in which they
//! left. A replayed row precedes every newer waiting member, and never runs concurrently with the head.
//!
//! Dispatch keeps no state for a replay: each step returns the cursor of the next, and the step of a job also stores
//! it. A replay covers only the rows that were dead when it began, each once, so it terminates even if they are
//! dead-lettered again.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use ractor::RpcReplyPort;

use super::dlq::{DeadCursor, DeadIndexEntry, NoDeadCursor};
use super::tally::ReplayReport;
use crate::bulk::{BulkChunk, BulkOptions, BulkStep, Decision, KeepReason};
use crate::dispatch::rows::sink_ref::{SinkMatch, SinkRef};
use crate::model::bulk::{Action, Place, Selection};
use crate::model::cf::Cf;
use crate::model::delivery::{DeliveryRow, RowState};
use crate::model::envelope::Envelope;
use crate::model::ids::{HookId, TenantOrd};
use crate::model::keys::DeliveryKey;
use crate::model::ops::{Ops, UNROUTED_SINK};
use crate::model::reason::INTERACTIVE;
use crate::model::replay::ReplayJob;
use crate::model::sink_binding::RowSink;
use crate::model::value_version::ValueVersion;
use crate::ports::KvError;
use crate::sources::{Found, SourceSet};
use crate::store::{StoreHandle, not_settled};

/// Rows revived in one batch.
pub(crate) const CHUNK: usize = 500;

pub type ReplayStep = BulkStep<ReplayOptions>;
pub type ReplayChunk = BulkChunk<ReplayCursor>;

#[derive(Clone, Debug, Default)]
pub struct ReplayOptions {
    /// The name of the sink that gets the rows instead of their own.
    pub to_sink: Option<String>,
    /// A search has found the selected hook, so no operator has named it.
    pub is_one_of_many: bool,
    /// `to_sink` can also take over a dead letter that is meant for every sink.
    pub moves_unrouted: bool,
}

impl BulkOptions for ReplayOptions {
    const PLACE: Place = Place::DeadLetters;
    const ACTION: Action = Action::Replay;
    type Cursor = ReplayCursor;
}

/// The id and position of a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayCursor {
    pub(crate) id: HookId,
    /// The time of the newest dead letter when the replay began, in Unix milliseconds.
    pub(crate) until_ms: u64,
    pub(crate) after: DeadCursor,
}

impl fmt::Display for ReplayCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.id, self.until_ms, self.after)
    }
}

impl FromStr for ReplayCursor {
    type Err = NoDeadCursor;

    fn from_str(text: &str) -> Result<Self, NoDeadCursor> {
        let (id, rest) = text.split_once('.').ok_or(NoDeadCursor)?;
        let (until_ms, after) = rest.split_once('.').ok_or(NoDeadCursor)?;
        Ok(Self {
            id: HookId::parse(id).ok_or(NoDeadCursor)?,
            until_ms: until_ms.parse().map_err(|_| NoDeadCursor)?,
            after: after.parse()?,
        })
    }
}

/// The requests that Dispatch serves for the Replayer.
pub enum ReplayRequest {
    /// A step of a job, of at most this many rows.
    Job(Box<ReplayJob>, usize, RpcReplyPort<Result<ReplayJob, KvError>>),
    /// Returns the decision for each of these rows that is a dead letter of the selection.
    Rows(Box<RowReplay>, RpcReplyPort<Result<RowDecisions, KvError>>),
    Report(RpcReplyPort<Result<ReplayReport, KvError>>),
}

/// The dead letters that a resend replays in one batch.
pub struct RowReplay {
    pub(crate) replay_id: HookId,
    pub(crate) rows: Vec<DeliveryKey>,
    /// The ids of their hooks, and the sink that they must belong to.
    pub(crate) selection: Selection,
    pub(crate) options: ReplayOptions,
}

pub type RowDecisions = BTreeMap<DeliveryKey, Decision>;

/// A selected dead letter.
pub(crate) struct FoundDeadLetter {
    entry: DeadIndexEntry,
    row: FoundRow,
}

impl FoundDeadLetter {
    pub(crate) fn key(&self) -> DeliveryKey {
        self.entry.key.row()
    }
}

enum FoundRow {
    Missing,
    Undecodable,
    /// Its source no longer has its sink.
    OfLostSink,
    Stored {
        /// Bound to the sink that is to get it, unless there is an obstacle.
        row: Box<DeliveryRow>,
        obstacle: Option<KeepReason>,
    },
}

/// A batch that is not written yet.
#[derive(Default)]
pub(crate) struct RevivedRows {
    pub(crate) ops: Ops,
    pub(crate) tenants: BTreeSet<TenantOrd>,
}

/// The inputs of a step.
pub(crate) struct Reviver {
    pub(crate) store: StoreHandle,
    pub(crate) sources: Arc<SourceSet>,
    pub(crate) selection: Selection,
    pub(crate) options: ReplayOptions,
    pub(crate) replay_id: HookId,
}

impl Reviver {
    /// Keeps the entries of the selected sinks, and reads what a decision needs.
    pub(crate) async fn examine(
        &self,
        entries: Vec<DeadIndexEntry>,
    ) -> Result<Vec<FoundDeadLetter>, KvError> {
        let keys = || entries.iter().map(|dead| dead.key.row().encode().to_vec()).collect();
        let rows = self.store.read_each(Cf::Deliveries, keys).await?;

        let mut found = Vec::with_capacity(entries.len());
        for (entry, row) in entries.into_iter().zip(rows) {
            if let Some(row) = self.examine_row(&entry, row).await? {
                found.push(FoundDeadLetter { entry, row });
            }
        }
        Ok(found)
    }

    /// Returns `None` for the row of another sink.
    async fn examine_row(
        &self,
        entry: &DeadIndexEntry,
        row: Option<Vec<u8>>,
    ) -> Result<Option<FoundRow>, KvError> {
        // The cursor must not pass a row whose sink is only unknown for now.
        let has_sinks = self.selection.has_sinks();
        let is_unreadable = matches!(self.sources.find(&entry.source_id), Found::Unreadable);
        if has_sinks && self.sources.is_loading && is_unreadable {
            return Err(not_settled());
        }

        let row = match row.as_deref().map(DeliveryRow::decode) {
            Some(Ok(row)) => row,
            Some(Err(_)) | None if has_sinks => return Ok(None),
            Some(Err(_)) => return Ok(Some(FoundRow::Undecodable)),
            None => return Ok(Some(FoundRow::Missing)),
        };

        // A redirect can also select a sink that no longer exists, by the id that it had.
        let is_redirect = self.options.to_sink.is_some();
        let stored = RowSink::of(entry.key.sink, &row);
        match SinkMatch::of(&self.selection, &self.sources, &entry.source_id, stored) {
            SinkMatch::Selected => {}
            SinkMatch::SelectedButGone if is_redirect => {}
            SinkMatch::Other => return Ok(None),
            SinkMatch::SelectedButGone | SinkMatch::Gone => {
                let has_source = matches!(self.sources.find(&entry.source_id), Found::Source(_));
                return Ok((has_source && !is_redirect).then_some(FoundRow::OfLostSink));
            }
        }

        let mut row = DeliveryRow { is_of_copy: false, ..row };
        let mut obstacle = None;
        if entry.tenant.is_none() || !self.has_a_readable_hook(entry).await? {
            obstacle = Some(KeepReason::Unreadable);
        } else if let Some(name) = &self.options.to_sink {
            match self.redirected(entry, row.clone(), name).await? {
                Some(redirected) => row = redirected,
                None => obstacle = Some(KeepReason::NoSink),
            }
        }
        Ok(Some(FoundRow::Stored { row: Box::new(row), obstacle }))
    }

    pub(crate) fn decide(&self, found: &FoundDeadLetter) -> Decision {
        match &found.row {
            FoundRow::Missing if found.entry.tenant.is_some() => Decision::DropEntry,
            FoundRow::Missing | FoundRow::Undecodable => Decision::Keep(KeepReason::Unreadable),
            FoundRow::OfLostSink => Decision::Keep(KeepReason::NoSink),
            FoundRow::Stored { row, .. }
                if row.replay.as_deref() == Some(self.replay_id.as_str()) =>
            {
                Decision::Keep(KeepReason::AlreadyReplayed)
            }
            FoundRow::Stored { row, .. } if row.is_dead_interaction() && !self.is_by_hand() => {
                Decision::Keep(KeepReason::Interactive)
            }
            FoundRow::Stored { obstacle, .. } => obstacle.map_or(Decision::Revive, Decision::Keep),
        }
    }

    /// Whether the request names its hook, or the reason `interactive`. No other replay runs an interactive, a superseded or an
    /// undecided hook.
    fn is_by_hand(&self) -> bool {
        let is_named = !self.selection.ids.is_empty() && !self.options.is_one_of_many;
        is_named || self.selection.reason == Some(INTERACTIVE)
    }

    pub(crate) fn batch(
        &self,
        decided: Vec<(Decision, FoundDeadLetter)>,
        now_ms: u64,
        version: ValueVersion,
    ) -> RevivedRows {
        let mut revived = RevivedRows::default();
        for (decision, FoundDeadLetter { entry, row }) in decided {
            let Some(tenant) = entry.tenant else { continue };
            if decision == Decision::DropEntry {
                revived.ops.drop_dead(&entry.key, tenant);
            } else if let (Decision::Revive, FoundRow::Stored { row, .. }) = (decision, row) {
                let row = DeliveryRow {
                    state: RowState::Pending,
                    attempts: 0,
                    at_ms: now_ms,
                    error: None,
                    replay: Some(self.replay_id.to_string()),
                    is_undecided: row.is_undecided && !self.is_by_hand(),
                    is_by_hand: self.is_by_hand() && self.needs_mark_by_hand(&entry.source_id),
                    waiting_since_ms: None,
                    ..*row
                };
                revived.ops.revive(&entry.key, tenant, &row, version);
                revived.tenants.insert(tenant);
            }
        }
        revived
    }

    fn needs_mark_by_hand(&self, source_id: &str) -> bool {
        let source = self.sources.sources.get(source_id);
        source
            .is_some_and(|source| source.selector().has_interactive() || source.lanes.has_latest())
    }

    /// Binds a row to the sink with this name, and to its lane there. Returns `None` if that sink is gone, or the hook unreadable.
    async fn redirected(
        &self,
        dead: &DeadIndexEntry,
        row: DeliveryRow,
        name: &str,
    ) -> Result<Option<DeliveryRow>, KvError> {
        let Some(source) = self.sources.sources.get(&dead.source_id) else { return Ok(None) };
        let Some(to) = SinkRef::all(source).find(|other| other.sink.name() == Some(name)) else {
            return Ok(None);
        };

        // The claim of an unrouted row replaces it by a row for each sink that it records.
        if dead.key.sink == UNROUTED_SINK {
            let sinks = source.record_only(to.index);
            return Ok(self
                .options
                .moves_unrouted
                .then_some(DeliveryRow { selected_sinks: Some(sinks), ..row }));
        }

        // The hook is read only if the sink has lanes, because the hook's content selects the lane.
        let mut lane = None;
        if source.lanes.of_sink(to.index).is_some() {
            let Some(hook) = self.read_hook(dead).await? else { return Ok(None) };
            let lanes = source.lanes.lanes(&source.id, &hook.headers, &hook.body);
            lane = lanes.get(to.index).copied().flatten();
        }

        let module = Some(to.sink.module().to_owned());
        Ok(Some(DeliveryRow { module, lane, ..source.assign(row, to.index) }))
    }

    /// Reads the hook only if it was unreadable at dead-lettering, which may have been under another release or before a
    /// restore.
    async fn has_a_readable_hook(&self, dead: &DeadIndexEntry) -> Result<bool, KvError> {
        Ok(!dead.hook_id.is_empty() || self.read_hook(dead).await?.is_some())
    }

    /// Returns `None` if the hook is missing or unreadable.
    async fn read_hook(&self, dead: &DeadIndexEntry) -> Result<Option<Envelope>, KvError> {
        let hook = self.store.read_hook(dead.key.seq).await?;
        Ok(hook.and_then(|hook| Envelope::decode(&hook).ok()))
    }
}
