//! One hook of history, assembled from its rows.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{HistoryQuery, Outcome};
use crate::dispatch::rows::sink_ref::{SinkRef, stored_sink_id};
use crate::dispatch::rows::stored::{RowCursor, decode_row};
use crate::model::cf::Cf;
use crate::model::delivery::{DeliveryRow, RowState};
use crate::model::envelope::VerificationStatus;
use crate::model::history::{Attempt, End, Ending, Summary};
use crate::model::ids::{HookId, Seq};
use crate::model::keys::DeliveryKey;
use crate::model::ops::UNROUTED_SINK;
use crate::model::reason::{INTERACTIVE, ReasonClass, class_name};
use crate::model::sink_binding::RowSink;
use crate::ports::{KvError, Moment};
use crate::sources::{Source, SourceSet};
use crate::store::skipped::SkippedDelivery;

/// A hook and its deliveries, as history has them. Times are Unix milliseconds.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct HistoryEntry {
    pub id: HookId,
    pub seq: Option<u64>,
    pub source_id: String,
    pub tenant_id: String,
    pub received_at: u64,
    pub event_type: Option<String>,
    /// The path below the source's URL, if the hook has one. A segment that may be a token is `*`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subpath: Option<String>,
    /// The provider's event id.
    pub dedupe_key: Option<String>,
    pub idempotency_key: String,
    /// The bytes of the body.
    pub size: u64,
    pub verification: Option<HookVerification>,
    pub outcome: Outcome,
    pub deliveries: Vec<DeliveryEntry>,
}

/// The result of a hook's verification.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Verification")]
pub struct HookVerification {
    pub status: VerificationStatus,
    pub reason: Option<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "HistoryDelivery")]
pub struct DeliveryEntry {
    /// The id that the sink has now. A removed sink has the id that it had when the hook was stored.
    pub sink: String,
    /// The other sink that a replay has sent the delivery to. The outcome is that sink's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replayed_to: Option<String>,
    /// For a removed sink without a name, the ids of all sinks at the commit. Among other sinks its position can be another's.
    #[serde(skip)]
    pub(crate) among: String,
    pub seq: u64,
    /// The sink's index in the key of the delivery row.
    #[serde(skip)]
    pub(crate) index: u16,
    /// The replay job or redelivery, if it is not the original.
    pub replay_id: Option<String>,
    pub outcome: Outcome,
    /// The id of the newer hook that has replaced this one, at a sink with `ordered.latest`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub superseded_by: Option<String>,
    /// The outcome is `skipped`, because a newer backup showed the delivery as done, and no resend has followed. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub skipped: bool,
    pub ended_at: Option<u64>,
    pub last_error: Option<String>,
    /// Oldest first: the first and the last nine of each run. Replaying a dead letter starts a new run.
    pub attempts: Vec<AttemptEntry>,
}

impl DeliveryEntry {
    pub fn is_dead_interaction(&self) -> bool {
        self.last_error.as_deref().is_some_and(|reason| class_name(reason) == INTERACTIVE)
    }

    /// Whether it is a dead letter because the store could not read its hook or its row.
    pub(crate) fn is_unreadable(&self) -> bool {
        let class = self.last_error.as_deref().map(ReasonClass::of);
        self.outcome == Outcome::Dead && class == Some(ReasonClass::Unreadable)
    }

    pub(crate) const fn key(&self) -> DeliveryKey {
        DeliveryKey { seq: Seq(self.seq), sink: self.index }
    }

    pub(crate) fn current_sink(&self) -> &str {
        self.replayed_to.as_ref().unwrap_or(&self.sink)
    }

    /// Whether this store or another copy of it has made the delivery, so that the sink may have the hook.
    pub(crate) const fn has_succeeded(&self) -> bool {
        matches!(self.outcome, Outcome::Delivered | Outcome::Skipped)
    }

    pub(crate) const fn is_waiting(&self) -> bool {
        matches!(self.outcome, Outcome::Pending | Outcome::Retrying)
    }

    /// Whether it has a row in the queue.
    pub(crate) fn is_queued(&self) -> bool {
        self.is_waiting() || self.outcome == Outcome::Dead
    }

    /// Whether a replay has committed the hook again for it.
    pub(crate) const fn is_copy(&self) -> bool {
        self.replay_id.is_some()
    }

    /// Whether it is a copy, or has had more than one attempt.
    pub(crate) const fn was_sent_again(&self) -> bool {
        self.is_copy() || self.attempts.len() > 1
    }

    /// Applies the outcome and the statuses of a search to this delivery alone.
    pub(crate) fn matches(&self, query: &HistoryQuery) -> bool {
        let has_status = |wanted: &RangeInclusive<u16>| {
            self.attempts
                .iter()
                .filter_map(|attempt| attempt.status)
                .any(|status| wanted.contains(&status))
        };
        query.outcome.is_none_or(|wanted| self.outcome == wanted)
            && query.statuses.as_ref().is_none_or(has_status)
    }

    /// Whether this replay has queued the delivery.
    pub(crate) fn is_of_replay(&self, id: HookId) -> bool {
        let of_attempts = self.attempts.iter().map(|attempt| &attempt.replay_id);
        of_attempts.chain([&self.replay_id]).any(|replay| replay.as_deref() == Some(id.as_str()))
    }
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "HistoryAttempt")]
pub struct AttemptEntry {
    pub number: u32,
    pub at: u64,
    pub took_ms: u64,
    pub is_delivered: bool,
    pub status: Option<u16>,
    pub error: Option<String>,
    /// The start of the worker's response, redacted.
    pub response: Option<String>,
    /// The replay job or redelivery, if it is not the original.
    pub replay_id: Option<String>,
    /// Only after a success of the sink that the source names in `reply`: `passed_on` if the provider got the worker's response, and
    /// otherwise `late`, `too_large` or `unreadable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reply: Option<String>,
    /// [`DeliveryEntry::replayed_to`] at the time of this attempt.
    #[serde(skip)]
    pub(crate) replayed_to: Option<String>,
}

impl AttemptEntry {
    pub(super) const fn ended_at(&self) -> u64 {
        self.at.saturating_add(self.took_ms)
    }
}

/// The decoded rows of one hook, in key order.
#[derive(Default)]
pub(super) struct HookRows<'a> {
    /// One for each commit of the hook.
    pub(super) summaries: Vec<(Seq, Summary<'a>)>,
    pub(super) attempts: Vec<(DeliveryKey, Attempt<'a>)>,
    /// With the successor of a superseded delivery.
    pub(super) ends: Vec<(DeliveryKey, End, Option<&'a str>)>,
    /// A row was left out, because it cannot be decoded.
    pub(super) has_undecodable: bool,
    /// The hook's rows in the list of skipped deliveries.
    pub(super) skips: Vec<SkippedDelivery>,
}

type DeliveryEntries = BTreeMap<DeliveryKey, DeliveryEntry>;

impl HistoryEntry {
    /// Returns a hook whose deliveries are not known.
    pub(crate) fn without_history(id: HookId, hook: &Summary<'_>) -> Self {
        let dedupe_key = hook.dedupe_key.map(|key| String::from_utf8_lossy(key).into_owned());
        let scoped = dedupe_key.as_ref().map(|key| [hook.tenant, hook.source_id, key].join(":"));
        Self {
            id,
            seq: None,
            source_id: hook.source_id.to_owned(),
            tenant_id: hook.tenant.to_owned(),
            received_at: id.at_ms(),
            event_type: hook.event_type.map(str::to_owned),
            subpath: hook.subpath.as_deref().map(str::to_owned),
            dedupe_key,
            idempotency_key: scoped.unwrap_or_else(|| id.to_string()),
            size: hook.size,
            verification: hook.verification.map(|status| HookVerification {
                status,
                reason: hook.failure.as_deref().map(str::to_owned),
            }),
            outcome: Outcome::Unknown,
            deliveries: Vec::new(),
        }
    }

    /// Whether history has the hook. Otherwise only its deliveries in the queue are known.
    pub(crate) const fn is_recorded(&self) -> bool {
        self.seq.is_some()
    }

    /// Adds the unfinished deliveries of a hook without history.
    pub(crate) fn add_rows(&mut self, rows: &[(DeliveryKey, DeliveryRow)], sources: &SourceSet) {
        let mut all = DeliveryEntries::new();
        for (key, row) in rows {
            let stored = RowSink::of(key.sink, row);
            let sink = SinkRef::of_row(sources, &self.source_id, stored);
            get_or_insert(&mut all, *key, &stored_sink_id(stored)).apply_row(row.clone(), sink);
        }
        self.deliveries = all.into_values().collect();
        self.outcome = self.whole().sink_outcomes().max().unwrap_or(Outcome::Unknown);
    }

    /// Returns `None` without a summary. The state of an unfinished delivery comes from its row in the queue.
    pub(super) fn read(
        store: &dyn Moment,
        sources: &SourceSet,
        id: HookId,
        rows: &HookRows<'_>,
    ) -> Result<Option<Self>, KvError> {
        let Some((first_seq, first_summary)) = rows.summaries.first() else { return Ok(None) };
        let mut deliveries = recorded(rows);
        mark_skips(&mut deliveries, &rows.skips);
        if let Some(source) = sources.sources.get(first_summary.source_id) {
            follow_sinks(&mut deliveries, rows, source);
        }

        // The queue has the deliveries whose end history has not recorded.
        let unrouted: Vec<_> =
            deliveries.keys().copied().filter(|key| key.sink == UNROUTED_SINK).collect();
        for key in unrouted {
            add_routed(store, key, &mut deliveries)?;
        }
        for (key, delivery) in &mut deliveries {
            if delivery.outcome == Outcome::Unknown
                && let Some(row) = store.get(Cf::Deliveries, &key.encode())?
            {
                let row = decode_row(&row);
                let sink =
                    SinkRef::of_row(sources, first_summary.source_id, RowSink::of(key.sink, &row));
                delivery.apply_row(row, sink);
            }
        }

        // A later commit also lists the sinks that it was not for.
        deliveries.retain(|key, delivery| {
            let is_left_out = matches!(delivery.outcome, Outcome::Filtered | Outcome::Unknown)
                && delivery.attempts.is_empty();
            key.seq == *first_seq || !is_left_out
        });

        let mut entry = Self::without_history(id, first_summary);
        entry.seq = Some(first_seq.0);
        entry.deliveries = deliveries.into_values().collect();
        entry.outcome = entry.whole().sink_outcomes().max().unwrap_or(Outcome::Filtered);
        if entry.outcome == Outcome::Delivered && entry.is_missed(sources) {
            entry.outcome = Outcome::Filtered;
        }
        Ok(Some(entry))
    }

    /// Whether the hook has durable sinks, and the filter of each skipped it. Its provider got `"filtered": true`.
    fn is_missed(&self, sources: &SourceSet) -> bool {
        if self.deliveries.iter().all(|delivery| delivery.outcome != Outcome::Filtered) {
            return false;
        }

        let source = sources.sources.get(&self.source_id);
        // History has only a sink's id, which for an unnamed sink contains its type.
        let is_durable = |delivery: &&DeliveryEntry| match delivery.sink.split_once(':') {
            Some((kind, _)) => !matches!(kind, "log" | "redis"),
            None => source
                .and_then(|source| SinkRef::all(source).find(|sink| sink.matches(&delivery.sink)))
                .is_none_or(|found| found.sink.is_durable()),
        };
        let outcomes = self.deliveries.iter().filter(is_durable).map(|delivery| delivery.outcome);
        outcomes.max() == Some(Outcome::Filtered)
    }

    /// Whether the sink's last delivery was purged. For a sink that never had one, that of any sink counts.
    pub fn is_purged_for(&self, sink: &str) -> bool {
        let last_outcome = |sink: &str| {
            let own = self.deliveries.iter().filter(|delivery| delivery.current_sink() == sink);
            own.map(|delivery| delivery.outcome).rfind(|outcome| *outcome != Outcome::Filtered)
        };
        let is_purged =
            |other: &DeliveryEntry| last_outcome(other.current_sink()) == Some(Outcome::Purged);
        match last_outcome(sink) {
            Some(outcome) => outcome == Outcome::Purged,
            None => self.deliveries.iter().any(is_purged),
        }
    }
}

/// Returns the deliveries as history has them. One that has not ended is `unknown`.
fn recorded(rows: &HookRows<'_>) -> DeliveryEntries {
    let mut deliveries = DeliveryEntries::new();
    for (seq, summary) in &rows.summaries {
        for sink in &summary.sinks {
            let key = DeliveryKey { seq: *seq, sink: sink.index };
            let delivery = get_or_insert(&mut deliveries, key, &sink.id);
            delivery.replay_id = summary.replay_id.map(str::to_owned);
            // Only the id of a sink without a name contains a colon.
            if sink.id.contains(':') {
                delivery.among = summary.sinks.iter().map(|other| &*other.id).collect();
            }
            if !sink.is_selected {
                delivery.outcome = Outcome::Filtered;
            }
        }
    }

    let mut attempts: Vec<_> = rows.attempts.iter().collect();
    attempts.sort_by_key(|(_, attempt)| (attempt.replay_id, attempt.number));
    for (key, attempt) in attempts {
        get_or_insert(&mut deliveries, *key, attempt.sink_id).add_attempt(attempt);
    }

    for (key, End { ending, at_ms }, successor) in &rows.ends {
        let delivery = get_or_insert(&mut deliveries, *key, &format!("sink {}", key.sink));
        delivery.ended_at = Some(*at_ms);
        delivery.superseded_by = successor.map(str::to_owned);
        delivery.outcome = match ending {
            Ending::Purged if successor.is_some() => Outcome::Superseded,
            Ending::Purged => Outcome::Purged,
            Ending::Evicted => Outcome::Evicted,
            Ending::Expired => Outcome::Expired,
        };
    }

    // Runs are in the order of their replay jobs' ids, but an older job can reach a dead letter after a newer one.
    for delivery in deliveries.values_mut().filter(|delivery| delivery.attempts.len() > 1) {
        let mut run_starts = BTreeMap::new();
        for attempt in &delivery.attempts {
            run_starts.entry(attempt.replay_id.clone()).or_insert(attempt.at);
        }
        delivery.attempts.sort_by_key(|attempt| run_starts.get(&attempt.replay_id).copied());
    }
    deliveries
}

/// History has a skipped delivery as the successful attempt of the other copy. If the hook was recovered again, a second delivery
/// has the same attempt, and the list has only the first.
fn mark_skips(deliveries: &mut DeliveryEntries, skips: &[SkippedDelivery]) {
    for skip in skips {
        let mut successes: Vec<_> = deliveries
            .values_mut()
            .filter(|delivery| delivery.sink == skip.sink_id && delivery.has_succeeded())
            .collect();
        let listed = successes.iter().find(|delivery| delivery.seq == skip.seq().0);
        let Some(ended_at) = listed.map(|delivery| delivery.ended_at) else { continue };

        for delivery in successes.iter_mut().filter(|delivery| delivery.ended_at == ended_at) {
            delivery.outcome = Outcome::Skipped;
            delivery.skipped = skip.is_open();
        }
    }
}

/// Gives the deliveries the ids that their sinks have now, so that a moved or renamed sink is known to have had the hook.
fn follow_sinks(deliveries: &mut DeliveryEntries, rows: &HookRows<'_>, source: &Source) {
    let Some(lineage) = &source.lineage else { return };
    for (seq, summary) in &rows.summaries {
        for sink in &summary.sinks {
            let name = Some(&*sink.id).filter(|id| !id.contains(':'));
            let recorded = RowSink { index: sink.index, module: None, name, digest: sink.digest };
            if let Some(delivery) = deliveries.get_mut(&DeliveryKey { seq: *seq, sink: sink.index })
                && let Some(index) = lineage.position_of_form(recorded)
                && let Some(current) = SinkRef::all(source).nth(index)
            {
                delivery.rename_sink(current.id());
            }
        }
    }
}

/// Replaces the unrouted delivery of a recovered hook by the rows that Dispatch has made of it, if it has.
fn add_routed(
    store: &dyn Moment,
    unrouted: DeliveryKey,
    deliveries: &mut DeliveryEntries,
) -> Result<(), KvError> {
    let (rows, _) = RowCursor::of_hook(unrouted.seq).read(store)?;
    for (key, row) in rows {
        get_or_insert(deliveries, key, &stored_sink_id(RowSink::of(key.sink, &row)));
    }
    if deliveries.keys().any(|key| key.seq == unrouted.seq && *key != unrouted) {
        deliveries.remove(&unrouted);
    }
    Ok(())
}

fn get_or_insert<'a>(
    all: &'a mut DeliveryEntries,
    key: DeliveryKey,
    sink: &str,
) -> &'a mut DeliveryEntry {
    all.entry(key).or_insert_with(|| DeliveryEntry {
        sink: sink.to_owned(),
        replayed_to: None,
        among: String::new(),
        seq: key.seq.0,
        index: key.sink,
        replay_id: None,
        outcome: Outcome::Unknown,
        superseded_by: None,
        skipped: false,
        ended_at: None,
        last_error: None,
        attempts: Vec::new(),
    })
}

impl DeliveryEntry {
    fn add_attempt(&mut self, attempt: &Attempt<'_>) {
        let text = |text: Option<&str>| text.map(str::to_owned);
        let Attempt { number, at_ms, took_ms, status, error, response, replay_id, .. } = *attempt;
        if replay_id.is_some() {
            self.note_sink(attempt.sink_id);
        }
        if error.is_none() {
            self.outcome = Outcome::Delivered;
            self.ended_at = Some(at_ms.saturating_add(took_ms));
        }
        self.last_error = if self.outcome == Outcome::Delivered { None } else { text(error) };

        self.attempts.push(AttemptEntry {
            number,
            at: at_ms,
            took_ms,
            is_delivered: error.is_none(),
            status,
            error: text(error),
            response: text(response),
            replay_id: text(replay_id),
            reply: text(attempt.reply),
            replayed_to: if replay_id.is_some() { self.replayed_to.clone() } else { None },
        });
    }

    /// Only a sink with a name can take the deliveries of another.
    fn note_sink(&mut self, id: &str) {
        self.replayed_to = (id != self.sink && !id.contains(':')).then(|| id.to_owned());
    }

    fn rename_sink(&mut self, id: String) {
        self.replayed_to.take_if(|other| *other == id);
        self.sink = id;
        self.among.clear();
    }

    /// Takes the state of an unfinished or dead delivery from its row in the queue, which `sink` would get now.
    fn apply_row(&mut self, row: DeliveryRow, sink: Option<SinkRef<'_>>) {
        if row.replay.is_some()
            && let Some(name) = row.sink_name.as_deref()
        {
            self.note_sink(name);
        }
        match (sink.map(|sink| sink.id()), &mut self.replayed_to) {
            (None, _) => {}
            (Some(id), _) if id == self.sink => self.replayed_to = None,
            (Some(id), Some(other)) => *other = id,
            (Some(id), None) => self.rename_sink(id),
        }

        self.outcome = Outcome::of_row(&row);
        self.ended_at = (row.state == RowState::Dead).then_some(row.at_ms);
        self.last_error = row.error;
    }
}
