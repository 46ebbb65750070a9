//! The record of a store's last restore, and the report that operators read. Both rows are JSON.

use serde::{Deserialize, Serialize};

use super::{RestoreArchiveState, RestoreLogState, RestoreReport, RestoreWindow, StoreHandle};
use crate::model::backup::lineage::{Fallback, Fork};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::ids::{HookId, Seq};
use crate::model::input::format_instant;
use crate::model::keys::meta::{META_RESTORE, META_RESTORE_LOG};
use crate::model::units::DAY_MS;
use crate::ports::KvError;

/// The allowance for requests in flight and for the difference between two clocks.
const MARGIN_MS: u64 = 60_000;

/// The allowance if the backup is from the future, which proves that one of the two clocks is wrong.
const WRONG_CLOCK_MARGIN_MS: u64 = DAY_MS;

/// The time for which a replaced host that is still running is expected to archive hooks.
pub(crate) const SEARCH_MS: u64 = 7 * DAY_MS;

const MAX_EARLIER_WINDOWS: usize = 8;

/// A period in which acknowledged hooks may have been lost, in Unix milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Window {
    pub(crate) from_ms: u64,
    pub(crate) to_ms: u64,
}

impl Window {
    /// The length without the margins for the clocks, in milliseconds.
    pub(crate) const fn inner_ms(&self) -> u64 {
        self.to_ms.saturating_sub(self.from_ms).saturating_sub(2 * MARGIN_MS)
    }

    fn around(at_ms: u64, margin_ms: u64) -> Self {
        Self { from_ms: at_ms.saturating_sub(margin_ms), to_ms: at_ms.saturating_add(margin_ms) }
    }

    fn union(self, other: Self) -> Self {
        Self { from_ms: self.from_ms.min(other.from_ms), to_ms: self.to_ms.max(other.to_ms) }
    }

    /// Widens the window to a time that one of the hosts has read from its clock.
    pub(crate) fn include(&mut self, at_ms: u64) {
        *self = self.union(Self::around(at_ms, MARGIN_MS));
    }

    fn in_words(self) -> String {
        format!("from {} to {}", format_instant(self.from_ms), format_instant(self.to_ms))
    }

    fn describe(self) -> RestoreWindow {
        let Self { from_ms, to_ms } = self;
        RestoreWindow { from: format_instant(from_ms), to: format_instant(to_ms), from_ms, to_ms }
    }
}

/// The search for hooks that were archived after the backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ArchiveSearch {
    /// A hook received since this time is missing from the backup, unless the store knows its id.
    pub(crate) since_ms: u64,
    /// So is a hook with this seq or a higher one, whatever the clocks did. `None` if older stores have archived such seqs.
    pub(crate) next_seq: Option<u64>,
    /// The `next_seq` of each complete search that this one continues, and the time at which that search would have ended.
    #[serde(skip_serializing_if = "is_default")]
    earlier_seqs: Vec<(u64, u64)>,
    /// The lowest seq that was unarchived in the backup. Every day is listed from here once; afterwards it is `None`.
    pub(crate) list_from_seq: Option<u64>,
    /// Each pass lists the days from its start on. Passes end with it, if the search is complete.
    pub(crate) days: Window,
    /// The last pass has left no segment that a retry could read.
    pub(crate) is_complete: bool,
    pub(crate) unread: u64,
    /// The first few of them.
    pub(crate) unread_keys: Vec<String>,
    /// The segment in progress, and the number of its hooks that are done.
    pub(crate) resume: Option<(String, usize)>,
    /// The segments that are done, and cannot have a catalogue row.
    pub(crate) uncatalogued: Vec<String>,
}

impl ArchiveSearch {
    /// `seqs` are the backup's lowest unarchived seq and its next seq.
    pub(crate) fn new(backup_ms: u64, now_ms: u64, seqs: Option<(Seq, Seq)>) -> Self {
        let since_ms = backup_ms.min(now_ms).saturating_sub(MARGIN_MS);
        let to_ms = backup_ms.max(now_ms).saturating_add(SEARCH_MS);
        Self {
            since_ms,
            next_seq: seqs.map(|(_, next)| next.0),
            list_from_seq: seqs.map(|(unarchived, _)| unarchived.0),
            days: Window { from_ms: since_ms, to_ms },
            ..Self::default()
        }
    }

    /// Continues the search that the backed-up store had not ended.
    pub(crate) fn inherit(&mut self, earlier: Self) {
        // The host that was replaced first may have archived since the last pass, with its own seqs and clock.
        self.earlier_seqs = earlier.earlier_seqs;
        self.list_from_seq = lowest(self.list_from_seq, earlier.list_from_seq);

        let mut since_ms = earlier.since_ms;
        if earlier.is_complete {
            since_ms = since_ms.max(self.since_ms.saturating_sub(SEARCH_MS));
            if let Some(seq) = earlier.next_seq {
                self.earlier_seqs.push((seq, earlier.days.to_ms));
            }
            // The catalogue keeps every row that a search wants, so a bound must not outlive its search.
            self.earlier_seqs.retain(|(_, to_ms)| *to_ms >= self.since_ms);
        } else {
            self.days = self.days.union(earlier.days);
            self.next_seq = lowest(self.next_seq, earlier.next_seq);
        }
        self.since_ms = self.since_ms.min(since_ms);
        self.days.from_ms = self.days.from_ms.min(since_ms);

        self.resume = earlier.resume;
        self.uncatalogued = earlier.uncatalogued;
    }

    /// Also wants the hooks that another copy has accepted after `fork`.
    pub(crate) fn include_fork(&mut self, Fork { at_ms, next_seq, .. }: Fork) {
        self.next_seq = lowest(self.next_seq, Some(next_seq));
        self.list_from_seq = lowest(self.list_from_seq, Some(next_seq));
        if let Some(at_ms) = at_ms {
            self.since_ms = self.since_ms.min(at_ms.saturating_sub(MARGIN_MS));
            self.days.include(at_ms);
        }
    }

    pub(crate) const fn is_active(&self, now_ms: u64) -> bool {
        !self.is_complete || now_ms <= self.days.to_ms
    }

    /// Whether the backup may lack this archived hook.
    pub(crate) fn wants(&self, id: HookId, seq: Seq) -> bool {
        let mut bounds = self.earlier_seqs.iter().map(|(next, _)| *next).chain(self.next_seq);
        id.at_ms() >= self.since_ms || bounds.any(|next| seq.0 >= next)
    }
}

/// Returns the lower of the seqs that are known.
fn lowest(a: Option<u64>, b: Option<u64>) -> Option<u64> {
    a.into_iter().chain(b).min()
}

/// Keeps the last [`MAX_EARLIER_WINDOWS`].
fn latest(mut windows: Vec<Window>) -> Vec<Window> {
    windows.split_off(windows.len().saturating_sub(MAX_EARLIER_WINDOWS))
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The last restore of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct RestoreRecord {
    pub(crate) backup_id: Option<String>,
    pub(crate) backup_at_ms: Option<u64>,
    pub(crate) target: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) fallback: Option<Fallback>,
    /// The first start of the node; `None` before it, and for a store that only has a gap in its log.
    pub(crate) restored_at_ms: Option<u64>,
    /// The backup was taken in dual mode.
    pub(crate) was_logged: bool,
    /// The window, unless the intake log closes it. `None` if the store was not restored.
    pub(crate) window: Option<Window>,
    /// The windows of earlier restores, oldest first.
    pub(crate) earlier: Vec<Window>,
    /// The windows of earlier restores that the intake log has closed.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) earlier_unconfirmed: Vec<Window>,
    pub(crate) hooks_from_archive: u64,
    /// The deliveries that those hooks may lack, because they have no record of their sinks.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) unsure_deliveries: u64,
    /// `None` without the role `storage`.
    pub(crate) search: Option<ArchiveSearch>,
    /// The digest of the last report in the audit trail.
    pub(crate) audited: String,
}

/// The part of the report that the intake log contributes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct LogFacts {
    /// The hooks that were taken from the log since the restore.
    pub(crate) hooks: u64,
    /// As [`RestoreRecord::unsure_deliveries`].
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) unsure_deliveries: u64,
    /// A recovery has reached the end of the log.
    pub(crate) is_replayed: bool,
    /// The running node completes the recovery.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) is_replaying: bool,
    /// Covers every gap.
    gap: Option<Window>,
    /// The start of the latest gap.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_gap_ms: Option<u64>,
    /// A gap begins at the backup.
    is_gap_since_backup: bool,
}

impl LogFacts {
    pub(crate) fn read(store: &StoreHandle) -> Result<Self, KvError> {
        let value = store.get(Cf::Default, META_RESTORE_LOG)?;
        Ok(value.and_then(|value| serde_json::from_slice(&value).ok()).unwrap_or_default())
    }

    pub(crate) fn write(&self, batch: &mut Batch) {
        // Integers always serialize.
        batch.put(Cf::Default, META_RESTORE_LOG, &serde_json::to_vec(self).unwrap_or_default());
    }

    pub(crate) fn replayed(self) -> Self {
        Self { is_replayed: true, is_replaying: false, ..self }
    }

    /// Records that the log has lost records which were written since `since_ms`, or with `None` since the backup.
    pub(crate) fn add_gap(&mut self, since_ms: Option<u64>, now_ms: u64) {
        let gap = self.gap.get_or_insert(Window::around(now_ms, MARGIN_MS));
        gap.include(now_ms);
        gap.include(since_ms.unwrap_or(now_ms));
        self.last_gap_ms = since_ms;
        self.is_gap_since_backup |= since_ms.is_none();
    }
}

impl RestoreRecord {
    /// Returns the default if the store was never restored.
    pub(crate) fn read(store: &StoreHandle) -> Result<Self, KvError> {
        let value = store.get(Cf::Default, META_RESTORE)?;
        Ok(value.and_then(|value| Self::decode(&value)).unwrap_or_default())
    }

    pub(crate) fn write(&self, batch: &mut Batch) {
        batch.put(Cf::Default, META_RESTORE, &self.encode());
    }

    /// Returns the record of a new restore of the store that has this one.
    pub(crate) fn succeed(&self, log: &LogFacts, backup_at_ms: Option<u64>, now_ms: u64) -> Self {
        let backup_ms = backup_at_ms.unwrap_or(0);
        let is_clock_wrong = backup_ms > now_ms.saturating_add(MARGIN_MS);
        let margin_ms = if is_clock_wrong { WRONG_CLOCK_MARGIN_MS } else { MARGIN_MS };
        let window = Window::around(backup_ms, margin_ms).union(Window::around(now_ms, margin_ms));
        Self {
            backup_at_ms,
            window: Some(window),
            earlier: latest(self.resends(log)),
            earlier_unconfirmed: latest(self.unconfirmed(log)),
            ..Self::default()
        }
    }

    /// Starts a search for the hooks in a gap of the log, unless one covers it. Returns whether it did.
    pub(crate) fn search_gap(&mut self, log: &LogFacts, now_ms: u64) -> bool {
        let searched_ms = self.search.as_ref().map_or(0, |search| search.days.to_ms);
        let Some(gap) = log.gap.filter(|gap| gap.to_ms > searched_ms) else { return false };

        let since_ms = log.last_gap_ms.unwrap_or(gap.from_ms.max(searched_ms));
        let mut search = ArchiveSearch::new(since_ms, now_ms, None);
        search.days.include(gap.to_ms);
        if let Some(earlier) = self.search.take()
            && !earlier.is_complete
        {
            search.inherit(earlier);
        }
        self.search = Some(search);
        true
    }

    pub fn encode(&self) -> Vec<u8> {
        // Strings and integers always serialize.
        serde_json::to_vec(self).unwrap_or_default()
    }

    pub fn decode(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok()
    }

    /// Whether the store gets every record that followed the backup.
    fn is_closed(&self, log: &LogFacts) -> bool {
        self.was_logged && (log.is_replayed || log.is_replaying) && !log.is_gap_since_backup
    }

    /// The windows in which hooks are missing only if the old node ran without its log. Nothing off that host can show this.
    fn unconfirmed(&self, log: &LogFacts) -> Vec<Window> {
        self.earlier_unconfirmed.iter().copied().chain(self.closed_window(log)).collect()
    }

    /// The window of this restore, if the intake log has closed it.
    fn closed_window(&self, log: &LogFacts) -> Option<Window> {
        if self.is_closed(log) { self.window } else { None }
    }

    /// The window for which providers must resend. Hooks from the archive do not narrow it: the archive has no quarantined
    /// hooks, and another host may have accepted hooks in the same period.
    pub(crate) fn resend(&self, log: &LogFacts) -> Option<Window> {
        let since_backup = match self.window {
            _ if self.is_closed(log) => None,
            Some(window) => Some(window),
            // The store was not restored, so nothing bounds the start of the gap.
            None => log.is_gap_since_backup.then(Window::default),
        };
        since_backup.into_iter().chain(log.gap).reduce(Window::union)
    }

    /// The windows of this restore and the earlier ones for which providers must resend, oldest first.
    pub(crate) fn resends(&self, log: &LogFacts) -> Vec<Window> {
        self.earlier.iter().copied().chain(self.resend(log)).collect()
    }

    const fn has_report(&self, log: &LogFacts) -> bool {
        self.window.is_some() || log.gap.is_some()
    }

    fn is_archive_pending(&self) -> bool {
        self.search.as_ref().is_some_and(|search| !search.is_complete)
    }

    /// Returns the next steps for an operator. The first sentence is about the resend, and each further one adds a caveat.
    pub(crate) fn advice(&self, log: &LogFacts) -> String {
        let mut advice = match self.resend(log) {
            Some(window) => format!("Have the providers resend their hooks {}.", window.in_words()),
            None if log.is_replaying => "No hook needs a resend so far.".to_owned(),
            None => "No hook is known to be lost.".to_owned(),
        };

        if let Some(window) = self.closed_window(log) {
            let until = format_instant(window.from_ms);
            advice.push_str(&format!(
                " The hooks are complete up to {until}. Later hooks are missing only if the old node ran without its intake \
                 log: with intake.when_down accept while the log was down or slow, or with wal.type disk."
            ));
        }

        for window in &self.earlier {
            let recent_until_ms = window.to_ms.saturating_add(SEARCH_MS);
            if self.backup_at_ms.is_none_or(|backup_ms| backup_ms <= recent_until_ms) {
                advice.push_str(&format!(
                    " An earlier restore needed a resend {}.",
                    window.in_words()
                ));
            }
        }

        if let unsure @ 1.. = self.unsure_deliveries + log.unsure_deliveries {
            advice.push_str(&format!(
                " Up to {unsure} deliveries may be missing: an earlier release did not record the sinks of their hooks, so the \
                 present filters chose them. If a filter has changed since the backup, correct it and resend the hooks."
            ));
        }

        if log.is_replaying {
            advice.push_str(" The intake log is larger than the free space, so it is replayed as hooks are delivered.");
        } else if self.was_logged && !log.is_replayed && log.gap.is_none() {
            advice.push_str(" The intake log is not replayed: start the node with wal.type dual.");
        }

        if let Some(fallback) = self.fallback {
            advice.push_str(&format!(" {}", fallback_advice(fallback)));
        }
        if self.is_archive_pending() {
            advice.push_str(
                " Part of the archive is not read yet; its hooks are queued once it is readable.",
            );
        }
        advice
    }

    /// Returns the report; `None` if the store was never restored and its log has no gap.
    pub(crate) fn report(&self, log: &LogFacts) -> Option<RestoreReport> {
        if !self.has_report(log) {
            return None;
        }

        let search = self.search.as_ref();
        let archive = match search {
            Some(search) if search.is_complete => RestoreArchiveState::Read,
            Some(_) => RestoreArchiveState::Pending,
            None => RestoreArchiveState::None,
        };
        let log_state = if log.gap.is_some() {
            RestoreLogState::Gap
        } else if log.is_replaying {
            RestoreLogState::Pending
        } else if log.is_replayed {
            RestoreLogState::Replayed
        } else if self.was_logged {
            RestoreLogState::Pending
        } else {
            RestoreLogState::None
        };

        Some(RestoreReport {
            backup_id: self.backup_id.clone(),
            backup_at: self.backup_at_ms.map(format_instant),
            target: self.target.clone(),
            restored_at: self.restored_at_ms.map(format_instant),
            hooks_from_archive: self.hooks_from_archive,
            hooks_from_log: log.hooks,
            unsure_deliveries: self.unsure_deliveries + log.unsure_deliveries,
            archive,
            unread_segments: search.map_or(0, |search| search.unread),
            unread_keys: search.map(|search| search.unread_keys.clone()).unwrap_or_default(),
            log: log_state,
            resend: self.resend(log).map(Window::describe),
            earlier: self.earlier.iter().copied().map(Window::describe).collect(),
            unconfirmed: self.unconfirmed(log).into_iter().map(Window::describe).collect(),
            advice: self.advice(log),
            corrupt_backup_id: self.fallback.map(|fallback| fallback.latest),
        })
    }
}

pub(crate) fn fallback_advice(Fallback { restored, latest }: Fallback) -> String {
    if restored == latest {
        return format!(
            "LATEST or a copy of the backup {latest} was corrupt, and an intact copy was restored."
        );
    }
    format!(
        "The latest backup {latest} was corrupt, so the earlier backup {restored} was restored. Repeat the administrative \
         changes since {}, such as those of sources, secrets, routes and pauses. Erased hooks stay erased, but erase a tenant \
         of that period again to delete its sources.",
        format_instant(restored.at_ms())
    )
}

/// The part of the report that affects the health.
#[derive(Clone, Debug, Default)]
pub struct RestoreHealth {
    /// The end of the period for which providers must resend, in Unix milliseconds.
    pub resend_until_ms: Option<u64>,
    pub is_archive_pending: bool,
    /// That period, after those of earlier restores.
    pub(crate) windows: Vec<Window>,
    pub advice: String,
    pub(crate) fallback_advice: Option<String>,
    pub(crate) unsure_deliveries: u64,
    pub(crate) restored_at_ms: u64,
    /// The periods that the intake log has closed, oldest first.
    pub(crate) unconfirmed: Vec<Window>,
}

impl RestoreHealth {
    /// Returns `None` if the store has no report.
    pub fn read(store: &StoreHandle) -> Result<Option<Self>, KvError> {
        let record = RestoreRecord::read(store)?;
        let log = LogFacts::read(store)?;
        if !record.has_report(&log) {
            return Ok(None);
        }
        Ok(Some(Self {
            resend_until_ms: record.resend(&log).map(|window| window.to_ms),
            is_archive_pending: record.is_archive_pending(),
            windows: record.resends(&log),
            advice: record.advice(&log),
            fallback_advice: record.fallback.map(fallback_advice),
            unsure_deliveries: record.unsure_deliveries + log.unsure_deliveries,
            restored_at_ms: record.restored_at_ms.unwrap_or(0),
            unconfirmed: record.unconfirmed(&log),
        }))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    fn restored(backup_h: u64, now_h: u64, was_logged: bool) -> RestoreRecord {
        let (earlier, log) = (RestoreRecord::default(), LogFacts::default());
        RestoreRecord {
            was_logged,
            ..earlier.succeed(&log, Some(backup_h * HOUR_MS), now_h * HOUR_MS)
        }
    }

    /// The whole hours inside the window.
    fn hours(record: &RestoreRecord, log: &LogFacts) -> Option<(u64, u64)> {
        record.resend(log).map(|it| (it.from_ms.div_ceil(HOUR_MS), it.to_ms / HOUR_MS))
    }

    #[test]
    fn only_a_replayed_log_without_a_gap_closes_the_window() {
        let (dual, mut log) = (restored(100, 102, true), LogFacts::default());
        assert_eq!(hours(&dual, &log), Some((100, 102)));
        log.is_replayed = true;
        assert_eq!(hours(&dual, &log), None);
        assert_eq!(hours(&restored(100, 102, false), &log), Some((100, 102)));
        log.add_gap(Some(104 * HOUR_MS), 105 * HOUR_MS);
        assert_eq!(hours(&dual, &log), Some((104, 105)));
        log.add_gap(None, 106 * HOUR_MS);
        assert_eq!(hours(&dual, &log), Some((100, 106)));
        assert_eq!(hours(&RestoreRecord::default(), &log), Some((0, 106)));
    }

    #[test]
    fn a_backup_from_the_future_widens_the_window_by_a_day() {
        assert_eq!(hours(&restored(102, 100, false), &LogFacts::default()), Some((76, 126)));
    }

    #[test]
    fn the_rows_keep_their_format() {
        let golden: Value =
            serde_json::from_str(include_str!("../../../tests/golden/restore.json")).unwrap();
        let record = RestoreRecord::decode(golden["m:restore"].to_string().as_bytes()).unwrap();
        let log: LogFacts = serde_json::from_value(golden["m:restore_log"].clone()).unwrap();
        let again =
            json!({"m:restore": record, "m:restore_log": log, "report": record.report(&log)});
        assert_eq!(again, golden);
    }

    #[test]
    fn daily_restores_keep_each_seq_bound_for_seven_days() {
        let after = |day: u64| {
            let at_ms = day * 86_400_000;
            ArchiveSearch::new(at_ms, at_ms, Some((Seq(day), Seq(day))))
        };
        let search = (2..=30).map(after).fold(after(1), |earlier, mut search| {
            search.inherit(ArchiveSearch { is_complete: true, ..earlier });
            search
        });
        assert_eq!([22, 23].map(|seq| search.wants(HookId::v7(0, 0), Seq(seq))), [false, true]);
        assert_eq!(json!(search)["earlier_seqs"][0], json!([23, 2_592_000_000_u64]));
    }

    #[test]
    fn a_second_restore_lists_the_days_that_the_first_one_deferred() {
        let [earlier, mut search] =
            [5, 9].map(|seq| ArchiveSearch::new(0, 0, Some((Seq(seq), Seq(seq)))));
        search.inherit(ArchiveSearch { is_complete: true, ..earlier });
        assert_eq!(search.list_from_seq, Some(5));
    }

    #[test]
    fn each_gap_in_the_log_is_searched_for_once() {
        let (mut record, mut log) = (RestoreRecord::default(), LogFacts::default());
        assert!(!record.search_gap(&log, SEARCH_MS));
        for now_ms in [SEARCH_MS, 3 * SEARCH_MS] {
            log.add_gap(Some(now_ms - 5 * MARGIN_MS), now_ms);
            assert!(record.search_gap(&log, now_ms) && !record.search_gap(&log, now_ms));
            let in_gap = HookId::v7(now_ms - 5 * MARGIN_MS, 0);
            assert!(record.search.as_ref().is_some_and(|it| it.wants(in_gap, Seq::FIRST)));
            let search = record.search.as_mut().unwrap();
            assert!(!search.wants(HookId::v7(now_ms - 10 * MARGIN_MS, 0), Seq::FIRST));
            search.is_complete = true;
        }
    }
}
