//! Decides when an entry begins, changes and ends, and which messages are due. It does no I/O.
//!
//! An entry rises promptly, and falls only after a quiet period that grows with each return. That bounds flapping. The list
//! bounds floods, because its last entry counts those that it does not name.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;

use super::message::{MAX_NAME_BYTES, MAX_TITLE_BYTES, Message, MessageContext, short_hash};
use super::plain_text::plain;
use super::problems::ProblemHistory;
use super::record::{MAX_ENTRIES, Notice, NotifyRecord, ReportedEntry};
use super::setup::NotifyTarget;
use crate::health::{DependencyState, Incident, Severity};
use crate::model::units::millis;

/// From this many open entries on, a new warning waits. The rest of the record is for critical entries.
const MAX_OPEN_FOR_WARNINGS: usize = MAX_ENTRIES / 2;

/// A reading can still show an item for this long after its dismissal, in milliseconds, because the backlogs are counted again.
const DISMISSAL_LAG_MS: u64 = 5_000;

/// One reading of the attention list.
#[derive(Default)]
pub(super) struct ListReading {
    pub(super) listed: Vec<Incident>,
    /// The state of each dependency, including those that the list only counts.
    pub(super) states: BTreeMap<String, DependencyState>,
    /// The time of each dependency's last dismissal, in Unix milliseconds.
    pub(super) dismissed_ms: BTreeMap<String, u64>,
    /// Every check has run.
    pub(super) is_complete: bool,
}

/// An entry of the latest reading.
struct CurrentEntry {
    severity: Severity,
    /// The time from which every reading has had it.
    since: Instant,
    /// `None` if the list only counts it.
    incident: Option<Incident>,
}

/// A message that a URL lacks.
pub(super) struct DueMessage {
    pub(super) key: String,
    /// The severity that the URL shows once it has the message.
    pub(super) shows: Option<Severity>,
    /// The URL has confirmed an earlier message about the entry.
    pub(super) is_follow_up: bool,
    /// It ends an alert only so that the next message opens a new one.
    pub(super) is_restart: bool,
    pub(super) message: Message,
}

/// All maps have the keys of the record.
#[derive(Default)]
pub(super) struct EntryTracker {
    pub(super) record: NotifyRecord,
    current: BTreeMap<String, CurrentEntry>,
    /// The start of the quiet period of each entry that is absent, or less severe than reported.
    quiet_since: BTreeMap<String, Instant>,
    problems: BTreeMap<String, ProblemHistory>,
    /// The open entries of an earlier process that this one has not seen with their severity yet.
    inherited: BTreeSet<String>,
    /// The time of each entry's last reading with its reported severity, in Unix milliseconds.
    seen_ms: BTreeMap<String, u64>,
    /// The entries that a dismissal, and no repair, has ended or lowered.
    dismissed: BTreeSet<String>,
}

/// Orders the states of an entry, the most severe last.
const fn rank(severity: Option<Severity>) -> u8 {
    match severity {
        None => 0,
        Some(Severity::Warning) => 1,
        Some(Severity::Critical) => 2,
    }
}

impl ReportedEntry {
    fn state(&self) -> Option<Severity> {
        self.is_open.then_some(self.severity)
    }
}

impl EntryTracker {
    /// Continues the record of an earlier process. The entries that this process has already reported take precedence.
    pub(super) fn inherit(&mut self, earlier: NotifyRecord) {
        for (key, entry) in earlier.entries {
            if self.record.entries.len() < MAX_ENTRIES && !self.record.entries.contains_key(&key) {
                if entry.is_open {
                    self.inherited.insert(key.clone());
                }
                self.record.entries.insert(key, entry);
            }
        }
    }

    pub(super) fn observe(&mut self, mut reading: ListReading, context: &MessageContext<'_>) {
        let is_complete = reading.is_complete;
        self.report_further_problems(&reading.states, context);
        let dismissed_ms = std::mem::take(&mut reading.dismissed_ms);
        self.set_current(reading);

        // Critical entries come first, so that they get the last places in the record.
        let mut keys: Vec<String> = self.current.keys().cloned().collect();
        keys.sort_by_key(|key| self.current[key].severity);
        for key in keys {
            self.raise(&key, context);
        }

        self.note_dismissals(&dismissed_ms, context.now_ms);
        for key in Vec::from_iter(self.record.entries.keys().cloned()) {
            self.lower(&key, is_complete, context);
        }

        self.record.entries.retain(|_, entry| {
            entry.is_open || !entry.notices.is_empty() || is_recently_lowered(entry, context)
        });
    }

    /// Finds the entries that have not been seen with their severity since their dismissal.
    fn note_dismissals(&mut self, dismissed_ms: &BTreeMap<String, u64>, now_ms: u64) {
        let entries = &self.record.entries;
        self.seen_ms.retain(|key, _| entries.contains_key(key));
        self.dismissed.retain(|key| entries.contains_key(key));

        for (key, entry) in entries {
            let severity = self.current.get(key).map(|current| current.severity);
            let is_announced = entry.notices.values().all(|notice| notice.is_confirmed);
            let is_unchanged = entry.is_open && severity == Some(entry.severity);
            if is_unchanged && (is_announced || entry.lowered_ms.is_none()) {
                self.seen_ms.insert(key.clone(), now_ms);
                self.dismissed.remove(key);
            }
        }

        for (thing, at_ms) in dismissed_ms {
            let key = short_hash(thing);
            let Some(entry) = entries.get(&key) else { continue };
            let seen_ms = self.seen_ms.get(&key).copied().unwrap_or(entry.began_ms);
            if at_ms.saturating_add(DISMISSAL_LAG_MS) >= seen_ms {
                self.dismissed.insert(key);
            }
        }
    }

    /// Makes the message of an entry due again if a problem has joined the entry since that message.
    fn report_further_problems(
        &mut self,
        states: &BTreeMap<String, DependencyState>,
        context: &MessageContext<'_>,
    ) {
        let mut earlier = std::mem::take(&mut self.problems);
        for (thing, state) in states {
            let key = short_hash(thing);
            let entry = self.record.entries.get(&key);
            let reported = entry.filter(|entry| entry.state() == Some(state.severity));
            let history = earlier.remove(&key).filter(|history| history.severity == state.severity);
            let mut history = history.unwrap_or_else(|| {
                ProblemHistory::new(state, reported.map(|entry| entry.problems))
            });
            let joined_at = history.update(state, context.periods.warning_after);

            if let Some((joined_at, entry)) = joined_at.zip(self.record.entries.get_mut(&key)) {
                let repeat_after_ms = millis(context.periods.repeat_after);
                for (fingerprint, notice) in &mut entry.notices {
                    let is_stale = !history.has_confirmed_since(fingerprint, joined_at)
                        && context.now_ms.abs_diff(notice.shown_ms) > repeat_after_ms;
                    if is_stale && notice.due == Some(state.severity) {
                        notice.is_confirmed = false;
                    }
                }
            }
            self.problems.insert(key, history);
        }
    }

    fn set_current(&mut self, reading: ListReading) {
        let counted =
            reading.states.into_iter().map(|(thing, state)| (thing, state.severity, None));
        let listed = reading.listed.into_iter();
        let listed =
            listed.map(|incident| (incident.thing.clone(), incident.severity, Some(incident)));

        let earlier = std::mem::take(&mut self.current);
        for (thing, severity, incident) in counted.chain(listed) {
            let key = short_hash(&thing);
            let since = earlier.get(&key).map_or_else(Instant::now, |entry| entry.since);
            self.current.insert(key, CurrentEntry { severity, since, incident });
        }
    }

    /// Reports a listed entry that is new, or more severe than before.
    fn raise(&mut self, key: &str, context: &MessageContext<'_>) {
        let current = &self.current[key];
        let Some(incident) = &current.incident else { return };
        let age = current.since.elapsed();
        let reported = self.record.entries.get(key).and_then(ReportedEntry::state);
        let is_brief = current.severity == Severity::Warning && age < context.periods.warning_after;
        if is_brief || rank(Some(current.severity)) <= rank(reported) {
            return;
        }

        let mut entry = ReportedEntry {
            id: short_hash(&format!("{}\n{key}", context.node)),
            thing: plain(&incident.thing, MAX_NAME_BYTES),
            title: plain(&incident.title, MAX_TITLE_BYTES),
            severity: current.severity,
            is_open: true,
            began_ms: context.now_ms.saturating_sub(millis(age)),
            lowered_ms: None,
            returns: 0,
            problems: 0,
            notices: BTreeMap::new(),
        };
        if let Some(earlier) = self.record.entries.remove(key) {
            entry.continue_from(earlier, context);
        } else if !self.make_place(entry.severity) {
            return;
        }
        self.record.entries.insert(key.to_owned(), entry);
    }

    /// Returns whether the record has a place for a new entry. If it is full, an ended entry is forgotten, preferably one
    /// whose end every URL has confirmed.
    fn make_place(&mut self, severity: Severity) -> bool {
        let entries = &mut self.record.entries;
        let open = entries.values().filter(|entry| entry.is_open).count();
        if severity == Severity::Warning && open >= MAX_OPEN_FOR_WARNINGS {
            return false;
        }
        if entries.len() < MAX_ENTRIES {
            return true;
        }

        let ended = entries.iter().filter(|(_, entry)| !entry.is_open);
        let least_needed = ended.min_by_key(|(_, entry)| {
            let is_shown = entry.notices.values().any(|notice| notice.shown.is_some());
            (is_shown, entry.notices.len(), entry.lowered_ms)
        });
        let Some(key) = least_needed.map(|(key, _)| key.clone()) else { return false };
        entries.remove(&key);
        true
    }

    /// Ends an entry, or makes it a warning, once its quiet period is over.
    fn lower(&mut self, key: &str, is_complete: bool, context: &MessageContext<'_>) {
        let Some(entry) = self.record.entries.get_mut(key) else { return };
        let current = self.current.get(key);
        let is_lower = rank(current.map(|current| current.severity)) < rank(entry.state());
        if !is_lower {
            self.inherited.remove(key);
        }
        if !is_lower || !is_complete {
            self.quiet_since.remove(key);
            return;
        }

        let quiet_for =
            self.quiet_since.entry(key.to_owned()).or_insert_with(Instant::now).elapsed();
        let is_unseen =
            self.inherited.contains(key) && quiet_for < context.periods.quiet_after_restart;
        if is_unseen || quiet_for < context.periods.quiet(entry.returns) {
            return;
        }

        self.quiet_since.remove(key);
        self.inherited.remove(key);
        entry.lowered_ms = Some(context.now_ms.saturating_sub(millis(quiet_for)));
        let Some(current) = current else {
            entry.is_open = false;
            return;
        };
        entry.severity = current.severity;
        if let Some(incident) = &current.incident {
            entry.title = plain(&incident.title, MAX_TITLE_BYTES);
        }
    }

    /// Notes what each URL should show, and forgets the URLs that are no longer configured.
    pub(super) fn address(&mut self, targets: &[NotifyTarget]) {
        for entry in self.record.entries.values_mut() {
            let state = entry.state();
            let mut earlier = std::mem::take(&mut entry.notices);

            for target in targets {
                let due = state.filter(|_| rank(state) >= rank(Some(target.min_severity)));
                let mut notice = match earlier.remove(&target.fingerprint) {
                    Some(notice) => notice,
                    None if due.is_some() => Notice::default(),
                    None => continue,
                };
                if notice.due != due {
                    notice.due = due;
                    notice.is_confirmed = false;
                }
                entry.notices.insert(target.fingerprint.clone(), notice);
            }
        }
    }

    /// Returns the messages that a URL lacks.
    pub(super) fn due(
        &self,
        target: &NotifyTarget,
        context: &MessageContext<'_>,
    ) -> Vec<DueMessage> {
        let mut messages = Vec::new();
        for (key, entry) in &self.record.entries {
            let Some(notice) = entry.notices.get(&target.fingerprint) else { continue };
            let current = self.current.get(key);

            // A clock that was set back must not postpone the reminder.
            let is_reminder_due = notice.due == Some(Severity::Critical)
                && context.now_ms.abs_diff(notice.shown_ms) >= millis(context.periods.remind_every);
            // An entry in its quiet period is not announced. Its return or its end follows.
            let is_quiet = rank(current.map(|current| current.severity)) < rank(notice.due);
            if is_quiet || (notice.is_confirmed && !is_reminder_due) {
                continue;
            }

            let incident = current.and_then(|current| current.incident.as_ref());
            let message =
                Message::new(entry, notice, incident, self.dismissed.contains(key), context);

            // Once its end is confirmed, the URL shows nothing, and so gets the entry again.
            let is_news = notice.due == Some(Severity::Critical) && !notice.is_confirmed;
            let is_restart = target.merges_by_id && is_news && notice.shown.is_some();
            messages.push(DueMessage {
                key: key.clone(),
                shows: notice.due.filter(|_| !is_restart),
                is_restart,
                is_follow_up: notice.shown.is_some(),
                message: if is_restart { message.into_restart() } else { message },
            });
        }
        messages
    }

    /// Records that a URL has confirmed a message. The entry may have changed while the message was in flight.
    pub(super) fn confirm(&mut self, fingerprint: &str, sent: &DueMessage, now_ms: u64) {
        let Some(entry) = self.record.entries.get_mut(&sent.key) else { return };
        let Some(notice) = entry.notices.get_mut(fingerprint) else { return };
        notice.is_confirmed = notice.due == sent.shows;
        notice.shown = sent.shows;
        notice.shown_ms = now_ms;
        if let Some(history) = self.problems.get_mut(&sent.key) {
            history.confirm(fingerprint);
            entry.problems = history.mask();
        }

        if notice.is_confirmed && notice.due.is_none() {
            entry.notices.remove(fingerprint);
        }
    }

    /// Whether the URL has a notice of this entry.
    pub(super) fn concerns(&self, fingerprint: &str, key: &str) -> bool {
        self.record.entries.get(key).is_some_and(|entry| entry.notices.contains_key(fingerprint))
    }
}

impl ReportedEntry {
    /// Takes over the history of the same dependency's `earlier` state.
    fn continue_from(&mut self, earlier: Self, context: &MessageContext<'_>) {
        self.returns = match earlier.lowered_ms {
            None => earlier.returns,
            Some(_) if is_recently_lowered(&earlier, context) => earlier.returns.saturating_add(1),
            Some(_) => 0,
        };
        if earlier.is_open {
            self.began_ms = earlier.began_ms;
        }
        self.id = earlier.id;
        self.notices = earlier.notices;
    }
}

fn is_recently_lowered(entry: &ReportedEntry, context: &MessageContext<'_>) -> bool {
    let within_ms = millis(context.periods.flapping_within);
    entry.lowered_ms.is_some_and(|at_ms| context.now_ms.abs_diff(at_ms) < within_ms)
}
