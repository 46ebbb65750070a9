//! The checks of quarantined hooks and of rate limit changes.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use ankusa_actors::edge::Answer;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::ports::Pair;
use ankusa_actors::ports::sim::SimDisk;

/// The state of a request for the quarantine pen, as its client sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Waiting,
    Held,
    Refused,
    /// Its connection was closed, or broke.
    Unknown,
}

#[derive(Default)]
struct Books {
    /// Keyed by body: every body is sent once.
    sent: BTreeMap<String, Fate>,
    /// Each tenant's most recently started change, and the expected row; `None` unless the change succeeded.
    limits: BTreeMap<String, (usize, Option<String>)>,
}

/// Records and checks the requests for the quarantine pen.
#[derive(Clone)]
pub struct PenJudge {
    disk: Arc<SimDisk>,
    books: Arc<Mutex<Books>>,
}

/// Returns the bodies of the quarantined hooks in these rows.
fn bodies(rows: &[Pair]) -> Vec<String> {
    let held = rows.iter().filter(|(key, _)| key.first() == Some(&b'b') && key.len() > 9);
    let body = |(_, value): &Pair| Envelope::decode(value).unwrap().body.to_vec();
    held.map(body).map(|body| String::from_utf8(body).unwrap()).collect()
}

impl PenJudge {
    pub fn new(disk: &Arc<SimDisk>) -> Self {
        Self { disk: Arc::clone(disk), books: Arc::default() }
    }

    pub fn is_sent(&self, body: &str) {
        self.books.lock().unwrap().sent.insert(body.to_owned(), Fate::Waiting);
    }

    pub fn is_lost(&self, body: &str) {
        if let Some(fate @ Fate::Waiting) = self.books.lock().unwrap().sent.get_mut(body) {
            *fate = Fate::Unknown;
        }
    }

    /// Records the response that a client receives, and returns any violations.
    pub fn is_answered(&self, body: &str, answer: &Answer) -> Vec<String> {
        let fate = match answer {
            Answer::CloseUnanswered => Fate::Unknown,
            Answer::Send { status: 202, .. } => Fate::Held,
            Answer::Send { .. } | Answer::Said { .. } => Fate::Refused,
        };
        self.books.lock().unwrap().sent.insert(body.to_owned(), fate);
        let mut wrong = self.objections();
        if let Answer::Send { status, body, .. } = answer
            && ![202, 429, 503].contains(status)
        {
            wrong.push(format!("a hook for the pen is answered {status} {body}"));
        }
        wrong
    }

    /// Returns the violations in the quarantine rows.
    pub fn objections(&self) -> Vec<String> {
        let rows = self.disk.rows(Cf::Quarantine);
        let durable = self.disk.durable_rows(Cf::Quarantine);
        let (seen, durable) = (bodies(&rows), bodies(&durable));
        let mut wrong = Vec::new();
        for (body, fate) in &self.books.lock().unwrap().sent {
            match fate {
                Fate::Held if !durable.contains(body) => {
                    wrong.push(format!("{body} was held and a power cut would lose it"));
                }
                Fate::Refused if durable.contains(body) || seen.contains(body) => {
                    wrong.push(format!("{body} was refused and is in the pen"));
                }
                Fate::Held | Fate::Refused | Fate::Waiting | Fate::Unknown => {}
            }
        }
        let mut once = seen.clone();
        once.sort();
        once.dedup();
        if once.len() != seen.len() {
            wrong.push(format!("a hook is in the pen twice: {seen:?}"));
        }
        wrong
    }

    /// Records the start of a change. The tenant's limit is unknown until the change returns.
    pub fn limit_changes(&self, tenant: &str, change: usize) {
        self.books.lock().unwrap().limits.insert(tenant.to_owned(), (change, None));
    }

    /// Records that a change succeeded. This determines the row only if no later change has started.
    pub fn is_limited(&self, tenant: &str, change: usize, row: String) {
        let limits = &mut self.books.lock().unwrap().limits;
        if let Some((_, told)) = limits.get_mut(tenant).filter(|(last, _)| *last == change) {
            *told = Some(row);
        }
    }

    /// Returns the violations in the rate limit rows.
    pub fn objections_to_limits(&self) -> Vec<String> {
        let rows = self.disk.durable_rows(Cf::Default);
        let mut wrong = Vec::new();
        for (tenant, (_, told)) in &self.books.lock().unwrap().limits {
            let key = format!("r:{tenant}");
            let row = rows.iter().find(|(stored, _)| stored == key.as_bytes());
            let row = row.map_or("", |(_, value)| std::str::from_utf8(value).unwrap());
            if told.as_ref().is_some_and(|told| told != row) {
                wrong.push(format!("the limit of {tenant} was {told:?} and is {row:?}"));
            }
        }
        wrong
    }

    /// Returns a violation for each request that has no response.
    pub fn unanswered(&self) -> Vec<String> {
        let books = self.books.lock().unwrap();
        let waiting = books.sent.iter().filter(|(_, fate)| **fate == Fate::Waiting);
        waiting.map(|(body, _)| format!("{body} was never answered")).collect()
    }

    pub fn held(&self) -> usize {
        let books = self.books.lock().unwrap();
        books.sent.values().filter(|fate| **fate == Fate::Held).count()
    }
}
