//! The requests of a drill, derived from a seed.

use ankusa_drills_check::{Digest, Outcome, Request};
use ankusa_drills_replay::Rng;

/// The sources of a drilled node: each has its own tenant.
pub const SOURCES: [SourcePlan; 3] = [
    SourcePlan { id: "alpha", tenant: "acme", dedupes: true },
    SourcePlan { id: "beta", tenant: "globex", dedupes: false },
    SourcePlan { id: "gamma", tenant: SHARED, dedupes: true },
];

/// The source that quarantines hooks that fail verification. It receives only forged requests.
pub const HOLDING: SourcePlan = SourcePlan { id: "delta", tenant: "acme", dedupes: false };

/// A source with many tenants and one lane per tenant. When URLs name tenants, it receives half of the ordered requests.
pub const CROWDED: SourcePlan = SourcePlan { id: "epsilon", tenant: SHARED, dedupes: false };

/// Sources whose sinks all have filters. The first archives a hook that no sink selects, and the second discards it.
pub(super) const SIFTING: SourcePlan = SourcePlan { id: "zeta", tenant: "acme", dedupes: false };
pub(super) const DISCARDING: SourcePlan = SourcePlan { id: "eta", tenant: "acme", dedupes: false };

/// With filters, each of these two sources receives one event in this many.
const FILTERED_ONE_IN: u64 = 10;

/// With forgeries, the last of every this many requests is forged. A multiple of [`AT_ONCE`].
const FORGED_ONE_IN: u64 = 16;

/// The tenant of a source that accepts any tenant in its URL.
const SHARED: &str = "default";

/// The number of tenants of such a source, when URLs name tenants.
const TENANTS: u64 = 50;

/// The number of concurrent requests for a repeated event.
const AT_ONCE: u64 = 4;

/// The distance, in requests, between an event and its late retry.
const LATE: std::ops::Range<u64> = 200..2_000;

/// The header with the event's dedupe key.
pub const KEY_HEADER: &str = "x-github-delivery";

/// The source whose hooks are delivered in order, if the node is configured with lanes.
pub const ORDERED_SOURCE: &str = "beta";

/// The header that selects the lane of that source's hooks.
pub const LANE_HEADER: &str = "x-drill-lane";

/// The number of distinct values of that header.
const LANES: u64 = 8;

/// The path prefix of ingest.
pub const PREFIX: &str = "/webhooks";

/// A source.
#[derive(Clone, Copy, Debug)]
pub struct SourcePlan {
    pub id: &'static str,
    pub tenant: &'static str,
    /// Whether the source deduplicates by event key.
    pub dedupes: bool,
}

/// A deterministic sequence of requests: request `n` of a plan is always the same.
#[derive(Clone, Copy, Debug)]
pub struct LoadPlan {
    pub seed: u64,
    /// Events are resent with their original key, and two sources have many tenants.
    repeats: bool,
    /// Some requests have an invalid signature.
    forges: bool,
    /// The large bodies have 16 to 64 KiB.
    is_large: bool,
    /// Some requests go to the sources with filters.
    pub has_filters: bool,
}

impl LoadPlan {
    /// A request is fewer than this many numbers after the first request of its event.
    pub const RETRY_SPAN: u64 = LATE.end + AT_ONCE;

    /// Creates a plan in which every request is a distinct event.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self { seed, repeats: false, forges: false, is_large: false, has_filters: false }
    }

    /// Creates a plan with duplicates. For sources that deduplicate, half of the events are sent four times concurrently,
    /// and one request in eight retries an older event. URLs name the tenant.
    #[must_use]
    pub fn with_repeats(seed: u64) -> Self {
        Self { repeats: true, ..Self::new(seed) }
    }

    /// Forges one request in [`FORGED_ONE_IN`] and sends it to the quarantining source.
    #[must_use]
    pub const fn with_forgeries(self) -> Self {
        Self { forges: true, ..self }
    }

    /// Sends some events to the sources with filters.
    #[must_use]
    pub const fn with_filters(self) -> Self {
        Self { has_filters: true, ..self }
    }

    /// Returns whether request `number` goes to a source with filters.
    #[must_use]
    pub fn is_filtered(&self, number: u64) -> bool {
        self.has_filters && [SIFTING.id, DISCARDING.id].contains(&self.source(number).id)
    }

    /// Gives one body in 64 a size of 16 to 64 KiB.
    #[must_use]
    pub const fn with_large_bodies(self) -> Self {
        Self { is_large: true, ..self }
    }

    /// Returns whether request `number` is forged. A forged event is never repeated.
    #[must_use]
    pub const fn is_forged(&self, number: u64) -> bool {
        self.forges && number % FORGED_ONE_IN == FORGED_ONE_IN - 1
    }

    /// Returns the number of the first request for the same event as request `number`.
    #[must_use]
    pub fn event(&self, number: u64) -> u64 {
        if self.is_forged(number) {
            return number;
        }
        let late = self.late(number).filter(|at| !self.is_forged(*at));
        let late = late.map(|at| self.event_at_once(at));
        let event = late.filter(|event| self.late(*event).is_none());
        let event = event.unwrap_or_else(|| self.event_at_once(number));
        if self.repeats && self.source_of(event).dedupes { event } else { number }
    }

    /// Each block of four requests is either one event or four distinct events.
    fn event_at_once(&self, number: u64) -> u64 {
        let first = number - number % AT_ONCE;
        let is_repeated = Rng::new(self.seed.rotate_left(23) ^ first).below(2) == 0;
        if is_repeated { first } else { number }
    }

    /// Returns the older request whose event this one may retry. The first request of a block is never a retry.
    fn late(&self, number: u64) -> Option<u64> {
        let mut chance = Rng::new(self.seed.rotate_left(17) ^ number);
        let back = LATE.start + chance.below(LATE.end - LATE.start);
        let is_late = number % AT_ONCE == AT_ONCE - 1 && chance.below(2) == 0;
        number.checked_sub(back).filter(|_| is_late)
    }

    /// The source request `number` goes to.
    #[must_use]
    pub fn source(&self, number: u64) -> SourcePlan {
        self.source_of(self.event(number))
    }

    fn source_of(&self, event: u64) -> SourcePlan {
        if self.is_forged(event) {
            return HOLDING;
        }
        match Rng::new(self.seed.rotate_left(41) ^ event).below(FILTERED_ONE_IN) {
            0 if self.has_filters => return SIFTING,
            1 if self.has_filters => return DISCARDING,
            _ => {}
        }
        let [alpha, beta, gamma] = SOURCES;
        match self.rng(event).below(3) {
            0 => alpha,
            1 if self.repeats && event % 2 == 1 => CROWDED,
            1 => beta,
            _ => gamma,
        }
    }

    /// The path that request `number` is posted to.
    #[must_use]
    pub fn path(&self, number: u64) -> String {
        let SourcePlan { id, tenant, .. } = self.source(number);
        if !self.repeats {
            format!("{PREFIX}/{id}")
        } else if tenant == SHARED {
            let tenant = self.rng(self.event(number)).draw() % TENANTS;
            format!("{PREFIX}/crowd-{tenant}/{id}")
        } else {
            format!("{PREFIX}/{tenant}/{id}")
        }
    }

    /// The value of the lane header of request `number`.
    #[must_use]
    pub fn lane(&self, number: u64) -> u64 {
        let mut rng = self.rng(number);
        rng.draw();
        rng.draw();
        rng.below(LANES)
    }

    /// The lane of a request that is to be delivered in order.
    #[must_use]
    pub fn ordered_lane(&self, number: u64) -> Option<String> {
        let source = self.source(number).id;
        if source == CROWDED.id {
            return Some(self.path(number));
        }
        (source == ORDERED_SOURCE || self.is_filtered(number))
            .then(|| format!("{source} {}", self.lane(number)))
    }

    /// The body of request `number`: its event number, then random bytes, up to 2 KiB or, for one in 64, 16 KiB. Some
    /// bodies are therefore stored inline in the hooks column family, and those over 4 KiB in its blob files.
    #[must_use]
    pub fn body(&self, number: u64) -> Vec<u8> {
        let number = self.event(number);
        let mut rng = self.rng(number);
        rng.draw();
        let (least, most) = match rng.below(64) {
            0 if self.is_large => (16 << 10, 64 << 10),
            0 => (64, 16 << 10),
            _ => (64, 2 << 10),
        };
        let length = least + rng.up_to(most - least);
        let name = format!("drill {} request {number} ", self.seed);
        if self.is_filtered(number) {
            return json_body(&name, length, &mut rng);
        }
        let mut body = name.into_bytes();
        while body.len() < length {
            body.extend_from_slice(&rng.draw().to_le_bytes());
        }
        body
    }

    /// Returns request `number` in the checker's format.
    #[must_use]
    pub fn request(&self, number: u64, outcome: Outcome) -> Request {
        Request {
            source: self.source(number).id.to_owned(),
            body: Digest::of(&self.body(number)),
            outcome,
        }
    }

    fn rng(&self, number: u64) -> Rng {
        Rng::new(self.seed.rotate_left(32) ^ number)
    }
}

/// Builds a body of about `length` bytes for the filters.
fn json_body(name: &str, length: usize, rng: &mut Rng) -> Vec<u8> {
    let event_type = ["order.paid", "order.test", "user.added", "user.left"][rng.up_to(3)];
    let (pad, sum) = ("x".repeat(length), rng.below(200));
    format!(r#"{{"name":"{name}","type":"{event_type}","pad":"{pad}","data":{{"sum":{sum}}}}}"#)
        .into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_says_the_same_thing_twice_and_never_the_same_body() {
        let plan = LoadPlan::new(7);
        let bodies: std::collections::BTreeSet<Vec<u8>> =
            (0..500).map(|number| plan.body(number)).collect();
        assert_eq!(bodies.len(), 500);
        assert_eq!(plan.body(3), plan.body(3));
        assert!(bodies.iter().all(|body| (64..(16 << 10) + 8).contains(&body.len())));
        assert!(bodies.iter().any(|body| body.len() > 4 << 10));
        let sources: std::collections::BTreeSet<&str> =
            (0..500).map(|number| plan.source(number).id).collect();
        assert_eq!(sources.into_iter().collect::<Vec<_>>(), ["alpha", "beta", "gamma"]);
    }

    #[test]
    fn a_repeated_event_is_the_same_request_and_comes_at_once_and_late() {
        let plan = LoadPlan::with_repeats(7);
        let repeated: Vec<u64> =
            (0..4_000).filter(|number| plan.event(*number) != *number).collect();
        assert!((1_000..2_500).contains(&repeated.len()), "{}", repeated.len());
        for number in &repeated {
            let event = plan.event(*number);
            assert_eq!(plan.event(event), event, "{number}");
            assert!(number - event < LoadPlan::RETRY_SPAN, "{number}");
            assert_eq!(plan.body(*number), plan.body(event));
            assert_eq!(plan.path(*number), plan.path(event));
            assert!(plan.source(*number).dedupes);
        }
        assert!(repeated.iter().any(|number| number - plan.event(*number) > 200));
        let paths: std::collections::BTreeSet<String> =
            (0..4_000).map(|number| plan.path(number)).collect();
        assert_eq!(paths.len(), 2 + 50 + 50);
    }

    #[test]
    fn a_forged_request_is_of_no_other_event_and_goes_to_the_source_that_holds_it() {
        let plan = LoadPlan::with_repeats(7).with_forgeries();
        let forged: Vec<u64> = (0..64).filter(|number| plan.is_forged(*number)).collect();
        assert_eq!(forged, [15, 31, 47, 63]);
        for number in 0..4_000 {
            let (event, is_forged) = (plan.event(number), plan.is_forged(number));
            assert_eq!(is_forged, plan.source(number).id == "delta", "{number}");
            assert_eq!(is_forged, plan.is_forged(event), "{number}");
            assert!(!is_forged || event == number, "{number}");
        }
        assert_eq!(plan.path(15), "/webhooks/acme/delta");
        assert!(!LoadPlan::new(7).is_forged(15));
    }
}
