//! A live record of the responses that clients received and the requests that the sink received.
//!
//! Under the recorder, each event is also appended to the operation log as a mark, which orders it among the disk
//! operations. A response is recorded after it arrives, and a delivery before the sink responds. Both are conservative:
//! the log never shows a promise earlier than it was made.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::str::FromStr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ankusa_drills_check::{Delivery, Digest, LaneRequest, Outcome, Request};
use ankusa_drills_replay::oplog::{Kind, encode};

use super::plan::LoadPlan;
use crate::harness::timings::Timings;

/// One journal entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A client received a response. Requests are numbered by the load plan.
    Answered { number: u64, outcome: Outcome },
    /// The sink received a request and is about to respond.
    Seen(Delivery),
}

impl Event {
    /// Encodes the event as a mark.
    #[must_use]
    pub fn to_mark(&self) -> String {
        match self {
            Self::Answered { number, outcome: Outcome::Acked { id } } => {
                format!("acked {number} {id}")
            }
            Self::Answered { number, outcome: Outcome::Held } => format!("held {number}"),
            Self::Answered { number, outcome: Outcome::Refused } => format!("refused {number}"),
            Self::Answered { number, outcome: Outcome::Unknown } => format!("unknown {number}"),
            Self::Seen(Delivery { id, body, attempt, accepted }) => {
                format!("seen {id} {body} {attempt} {accepted}")
            }
        }
    }

    /// Decodes a mark. Returns `None` if it is not a journal event.
    #[must_use]
    pub fn from_mark(mark: &[u8]) -> Option<Self> {
        let words: Vec<&str> = std::str::from_utf8(mark).ok()?.split(' ').collect();
        let answered =
            |number: &str, outcome| Some(Self::Answered { number: number.parse().ok()?, outcome });
        match words.as_slice() {
            ["acked", number, id] => answered(number, Outcome::Acked { id: (*id).to_owned() }),
            ["held", number] => answered(number, Outcome::Held),
            ["refused", number] => answered(number, Outcome::Refused),
            ["unknown", number] => answered(number, Outcome::Unknown),
            ["seen", id, body, attempt, accepted] => Some(Self::Seen(Delivery {
                id: (*id).to_owned(),
                body: Digest::from_str(body).ok()?,
                attempt: attempt.parse().ok()?,
                accepted: accepted.parse().ok()?,
            })),
            _ => None,
        }
    }
}

/// Request counts by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub acked: u64,
    pub held: u64,
    pub refused: u64,
    pub unknown: u64,
}

/// Counts of the entries that [`Journal::settle`] removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Settled {
    acked: u64,
    refused: u64,
    unknown: u64,
    deliveries: u64,
}

#[derive(Default)]
struct Pages {
    /// Outcomes by request number.
    answers: BTreeMap<u64, Outcome>,
    /// Requests whose response reported a duplicate.
    repeats: BTreeSet<u64>,
    deliveries: Vec<Delivery>,
    /// The send and response time of each request, on the logical clock `now`.
    times: BTreeMap<u64, (u64, Option<u64>)>,
    now: u64,
    /// The number of times that the sink received each hook.
    attempts: BTreeMap<String, u32>,
    /// Counts of the entries that were settled and removed.
    settled: Settled,
    /// Writing a mark failed, so the operation log is unusable.
    torn: bool,
}

/// The journal of one drill. Shared by all its clients and the sink.
#[derive(Default)]
pub struct Journal {
    pages: Mutex<Pages>,
    marks: Option<File>,
    timings: Timings,
}

impl Journal {
    /// Creates an in-memory journal.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a journal that also appends marks to the operation log at `log`.
    ///
    /// # Errors
    /// The log cannot be opened.
    pub fn marking(log: &Path) -> io::Result<Self> {
        Ok(Self {
            pages: Mutex::default(),
            marks: Some(File::options().create(true).append(true).open(log)?),
            timings: Timings::default(),
        })
    }

    /// Records that a request is about to be sent. Its outcome is unknown until its response is recorded.
    pub fn sending(&self, number: u64) {
        let mut pages = self.pages();
        pages.now += 1;
        let now = pages.now;
        pages.times.insert(number, (now, None));
        pages.answers.insert(number, Outcome::Unknown);
    }

    /// Removes a request that was never sent.
    pub fn not_sent(&self, number: u64) {
        let mut pages = self.pages();
        pages.times.remove(&number);
        pages.answers.remove(&number);
    }

    /// Records that the response to this request reported a duplicate.
    pub fn repeats(&self, number: u64) {
        self.pages().repeats.insert(number);
    }

    /// Returns the requests that were reported as duplicates.
    #[must_use]
    pub fn repeated(&self) -> BTreeSet<u64> {
        self.pages().repeats.clone()
    }

    /// Records that a client received its response or stopped waiting for it.
    pub fn answered(&self, number: u64, outcome: Outcome) {
        self.write(&Event::Answered { number, outcome });
    }

    /// Records a request to the sink. Returns whether the sink accepts it, as `accepts` decides from the attempt number.
    pub fn seen(&self, id: &str, body: Digest, accepts: impl FnOnce(u32) -> bool) -> bool {
        let mut pages = self.pages();
        let attempts = pages.attempts.entry(id.to_owned()).or_default();
        *attempts = attempts.saturating_add(1);
        let attempt = *attempts;
        let accepted = accepts(attempt);
        let delivery = Delivery { id: id.to_owned(), body, attempt, accepted };
        self.write_on(&mut pages, &Event::Seen(delivery));
        accepted
    }

    fn write(&self, event: &Event) {
        self.write_on(&mut self.pages(), event);
    }

    /// Runs under the lock, so that memory and the log have the same order.
    fn write_on(&self, pages: &mut Pages, event: &Event) {
        if let Some(mut log) = self.marks.as_ref() {
            let mut record = Vec::new();
            encode(&mut record, Kind::Mark, 0, 0, event.to_mark().as_bytes(), b"");
            // A single write in append mode is atomic and keeps its order in the log.
            pages.torn |= !matches!(log.write(&record), Ok(written) if written == record.len());
        }
        match event {
            Event::Answered { number, outcome } => {
                pages.now += 1;
                let now = pages.now;
                if let Some((_, answered)) = pages.times.get_mut(number) {
                    *answered = Some(now);
                }
                pages.answers.insert(*number, outcome.clone());
            }
            Event::Seen(delivery) => pages.deliveries.push(delivery.clone()),
        }
    }

    /// Returns every request sent so far, with its outcome.
    #[must_use]
    pub fn requests(&self, plan: &LoadPlan) -> Vec<Request> {
        self.pages()
            .answers
            .iter()
            .map(|(number, outcome)| plan.request(*number, outcome.clone()))
            .collect()
    }

    /// Returns every request so far that must be delivered in order.
    #[must_use]
    pub fn lane_requests(&self, plan: &LoadPlan) -> Vec<LaneRequest> {
        let pages = self.pages();
        let in_order = |(number, outcome): (&u64, &Outcome)| {
            let (sent_at, answered_at) = *pages.times.get(number)?;
            let is_acked = matches!(outcome, Outcome::Acked { .. });
            Some(LaneRequest {
                body: Digest::of(&plan.body(*number)),
                lane: plan.ordered_lane(*number)?,
                sent_at,
                acked_at: answered_at.filter(|_| is_acked),
            })
        };
        pages.answers.iter().filter_map(in_order).collect()
    }

    /// Returns the outcome of every request so far, by request number.
    #[must_use]
    pub fn answers(&self) -> BTreeMap<u64, Outcome> {
        self.pages().answers.clone()
    }

    /// Resets every outcome recorded since the snapshot `then` to unknown, to match a disk image from that moment.
    pub fn back_to(&self, then: &BTreeMap<u64, Outcome>) {
        for (number, outcome) in &mut self.pages().answers {
            if then.get(number) != Some(outcome) {
                *outcome = Outcome::Unknown;
            }
        }
    }

    /// Returns the outcome of a request, or `None` if it was never sent.
    #[must_use]
    pub fn outcome(&self, number: u64) -> Option<Outcome> {
        self.pages().answers.get(&number).cloned()
    }

    /// Returns every request that the sink has received.
    #[must_use]
    pub fn deliveries(&self) -> Vec<Delivery> {
        self.pages().deliveries.clone()
    }

    /// Drops finished entries to bound the memory of a long drill: all deliveries, and all requests that were neither
    /// rejected nor possibly quarantined. Returns the ids of the acked hooks.
    ///
    /// Call this only while no client is running, after checking a drained store: every acked hook is then delivered, and
    /// only quarantined hooks remain. A dropped hook that reappears is reported as a body that no client sent. Rejected
    /// requests are kept so that one that appears is reported as such.
    pub fn settle(&self, plan: &LoadPlan) -> Vec<String> {
        let mut pages = self.pages();
        let (mut ids, mut kept) = (Vec::new(), BTreeMap::new());
        for (number, outcome) in std::mem::take(&mut pages.answers) {
            match outcome {
                Outcome::Acked { id } => ids.push(id),
                // It may have been quarantined, and would then stay in the pen.
                Outcome::Unknown if plan.is_forged(number) => {
                    kept.insert(number, outcome);
                }
                Outcome::Unknown => pages.settled.unknown += 1,
                // A quarantined hook stays in the pen.
                Outcome::Held | Outcome::Refused => {
                    kept.insert(number, outcome);
                }
            }
        }
        pages.answers = kept;
        pages.settled.acked += count_of(&ids);
        pages.settled.deliveries += count_of(&std::mem::take(&mut pages.deliveries));
        pages.attempts.clear();
        pages.times.clear();
        pages.repeats.clear();
        ids
    }

    /// Drops the rejected requests that [`Self::settle`] keeps, and all timings.
    pub fn forget(&self) {
        let pages = &mut *self.pages();
        let refused = pages.answers.extract_if(.., |_, outcome| *outcome == Outcome::Refused);
        pages.settled.refused += refused.map(|_| 1).sum::<u64>();
        self.timings.clear();
    }

    /// Returns the number of requests that the sink received, including settled ones.
    #[must_use]
    pub fn sink_requests(&self) -> u64 {
        let pages = self.pages();
        pages.settled.deliveries + count_of(&pages.deliveries)
    }

    #[must_use]
    pub fn tally(&self) -> Tally {
        let pages = self.pages();
        let count = |wanted: fn(&Outcome) -> bool| {
            u64::try_from(pages.answers.values().filter(|outcome| wanted(outcome)).count())
                .unwrap_or(u64::MAX)
        };
        Tally {
            acked: pages.settled.acked + count(|outcome| matches!(outcome, Outcome::Acked { .. })),
            held: count(|outcome| matches!(outcome, Outcome::Held)),
            refused: pages.settled.refused + count(|outcome| matches!(outcome, Outcome::Refused)),
            unknown: pages.settled.unknown + count(|outcome| matches!(outcome, Outcome::Unknown)),
        }
    }

    /// Returns the clients' latencies and outcomes.
    #[must_use]
    pub fn timings(&self) -> &Timings {
        &self.timings
    }

    /// Returns whether every mark was written completely.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        !self.pages().torn
    }

    fn pages(&self) -> MutexGuard<'_, Pages> {
        self.pages.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn count_of<T>(items: &[T]) -> u64 {
    u64::try_from(items.len()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_settled_is_counted_and_gone_but_for_what_was_refused_or_forged() {
        let (journal, plan) = (Journal::new(), LoadPlan::new(1).with_forgeries());
        [1, 2, 3, 15, 31].into_iter().for_each(|number| journal.sending(number));
        journal.answered(1, Outcome::Acked { id: "a".to_owned() });
        journal.answered(2, Outcome::Refused);
        journal.answered(15, Outcome::Held);
        journal.seen("a", Digest::of(b""), |_| true);
        assert_eq!(journal.settle(&plan), ["a"]);
        let tally = Tally { acked: 1, held: 1, refused: 1, unknown: 2 };
        assert_eq!(journal.tally(), tally);
        assert_eq!(journal.sink_requests(), 1);
        assert_eq!(journal.deliveries(), []);
        let kept = [(2, Outcome::Refused), (15, Outcome::Held), (31, Outcome::Unknown)];
        assert_eq!(journal.requests(&plan), kept.map(|(n, outcome)| plan.request(n, outcome)));
        journal.sending(4);
        journal.answered(4, Outcome::Acked { id: "d".to_owned() });
        assert_eq!(journal.settle(&plan), ["d"], "each id once");
        journal.forget();
        assert_eq!(journal.outcome(2), None);
        assert_eq!(journal.tally(), Tally { acked: 2, ..tally });
    }

    #[test]
    fn marks_say_what_the_journal_says() {
        let id = "01890a5d-ac96-774b-bcce-b302099a8057".to_owned();
        for event in [
            Event::Answered { number: 7, outcome: Outcome::Acked { id: id.clone() } },
            Event::Answered { number: 8, outcome: Outcome::Refused },
            Event::Answered { number: 10, outcome: Outcome::Held },
            Event::Answered { number: 9, outcome: Outcome::Unknown },
            Event::Seen(Delivery { id, body: Digest::of(b"body"), attempt: 2, accepted: false }),
        ] {
            assert_eq!(Event::from_mark(event.to_mark().as_bytes()), Some(event));
        }
        assert_eq!(Event::from_mark(b"acked x y"), None);
        assert_eq!(Event::from_mark(b"\xff"), None);
    }

    #[test]
    fn what_is_to_be_in_order_says_when_it_was_sent_and_acked() {
        let (journal, plan) = (Journal::new(), LoadPlan::new(1));
        let ordered: Vec<u64> =
            (0..).filter(|number| plan.ordered_lane(*number).is_some()).take(3).collect();
        let [acked, refused, unknown] = ordered.as_slice() else { panic!("{ordered:?}") };
        let outside = (0..).find(|number| plan.ordered_lane(*number).is_none()).unwrap();
        ordered.iter().chain([&outside]).for_each(|number| journal.sending(*number));
        journal.answered(*refused, Outcome::Refused);
        journal.answered(*acked, Outcome::Acked { id: "a".to_owned() });
        let times: Vec<_> = journal
            .lane_requests(&plan)
            .into_iter()
            .map(|request| (request.sent_at, request.acked_at))
            .collect();
        assert_eq!(times, [(1, Some(6)), (2, None), (3, None)]);
        journal.not_sent(*unknown);
        assert_eq!(journal.lane_requests(&plan).len(), 2);
        journal.settle(&plan);
        assert_eq!(journal.lane_requests(&plan), []);
    }

    #[test]
    fn attempts_are_counted_by_hook() {
        let journal = Journal::new();
        let seen = |id| journal.seen(id, Digest::of(b""), |attempt| attempt > 1);
        assert_eq!([seen("a"), seen("b"), seen("a"), seen("a")], [false, false, true, true]);
        let attempts: Vec<(String, u32)> = journal
            .deliveries()
            .into_iter()
            .map(|delivery| (delivery.id, delivery.attempt))
            .collect();
        assert_eq!(attempts, [("a".into(), 1), ("b".into(), 1), ("a".into(), 2), ("a".into(), 3)]);
    }

    #[test]
    fn a_request_is_unknown_until_its_answer_is_written_down() {
        let journal = Journal::new();
        journal.sending(1);
        journal.sending(2);
        journal.answered(2, Outcome::Refused);
        assert_eq!(journal.tally(), Tally { refused: 1, unknown: 1, ..Tally::default() });
    }

    #[test]
    fn what_was_answered_after_a_moment_is_unknown_to_it() {
        let journal = Journal::new();
        (1..=3).for_each(|number| journal.sending(number));
        journal.answered(1, Outcome::Refused);
        let then = journal.answers();
        journal.answered(2, Outcome::Acked { id: "a".into() });
        journal.sending(4);
        journal.answered(4, Outcome::Refused);
        journal.back_to(&then);
        let unknown = |number| (number, Outcome::Unknown);
        let expected = [(1, Outcome::Refused), unknown(2), unknown(3), unknown(4)];
        assert_eq!(journal.answers(), expected.into());
    }
}
