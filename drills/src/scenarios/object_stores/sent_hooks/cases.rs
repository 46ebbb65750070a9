//! The cases of the drill, and the proxy's rules for each.

use std::time::Duration;

use ankusa_drills_proxy::{Fault, Rule, When};
use ankusa_drills_replay::Rng;
use hyper::Method;

pub(super) const SHORT: &[Case] = &[
    Case::of("down", Trouble::Down),
    Case::of("hanging", Trouble::Hanging),
    Case::of("flaky", Trouble::Flaky),
    Case::of("expired", Trouble::Expired),
    Case::of("read-only", Trouble::ReadOnly),
    Case { kills: true, ..Case::of("restart", Trouble::Down) },
];

/// Memtables and the block cache fill for many minutes, which looks like a leak. Small ones are full within seconds, so
/// any later growth has another cause, such as the Compactor's copies of recent hooks.
pub(super) const LONG: &[Case] = &[
    Case::of("healthy", Trouble::None),
    Case::of("hanging", Trouble::Hanging),
    Case {
        added_line: Some("queue: {rocksdb: {write_buffer_bytes: 1MiB, block_cache_bytes: 1MiB}}"),
        ..Case::of("hanging-small-buffers", Trouble::Hanging)
    },
];

/// The delay of a request that no fault affects.
const LATENCY: Duration = Duration::from_millis(30);

/// The number of requests for which [`Trouble::Flaky`] is drawn. A node sends fewer during the fault.
const FLAKY_REQUESTS: usize = 5_000;

#[derive(Clone, Copy)]
pub(super) struct Case {
    pub(super) name: &'static str,
    pub(super) trouble: Trouble,
    /// The node is killed and restarted during the fault.
    pub(super) kills: bool,
    /// An addition to the file of `init`.
    pub(super) added_line: Option<&'static str>,
}

impl Case {
    const fn of(name: &'static str, trouble: Trouble) -> Self {
        Self { name, trouble, kills: false, added_line: None }
    }
}

/// The behaviour of the bucket.
#[derive(Clone, Copy)]
pub(super) enum Trouble {
    None,
    Down,
    /// A request gets no response, even after the fault.
    Hanging,
    Flaky,
    Expired,
    ReadOnly,
}

impl Trouble {
    pub(super) fn stops_the_log(self) -> bool {
        !matches!(self, Self::None | Self::Flaky)
    }

    pub(super) fn rules(self, seed: u64) -> Vec<Rule> {
        let mut rules = match self {
            Self::None => Vec::new(),
            Self::Down => vec![error(503, "ServiceUnavailable").always()],
            Self::Hanging => vec![Fault::Blackhole.always()],
            Self::Flaky => flaky(Rng::new(seed)),
            Self::Expired => vec![error(400, "ExpiredToken").always()],
            Self::ReadOnly => vec![error(403, "AccessDenied").of(Method::PUT)],
        };
        rules.push(Fault::Late(LATENCY).always());
        rules
    }
}

/// Throttles one request in twenty, and delays one in a hundred by seconds.
fn flaky(mut rng: Rng) -> Vec<Rule> {
    // A rule does not count the requests that an earlier rule has affected.
    let (mut rules, mut unaffected) = (Vec::new(), 0);
    for _ in 0..FLAKY_REQUESTS {
        let when = When { after: unaffected, times: Some(1), ..When::default() };
        let delay = Duration::from_millis(1_000 + rng.below(2_000));
        match rng.below(100) {
            0 => rules.push(Rule { when, fault: Fault::Late(delay) }),
            1..=5 => rules.push(Rule { when, fault: error(503, "SlowDown") }),
            _ => unaffected += 1,
        }
    }
    rules
}

/// Returns the number of requests after which [`Trouble::Flaky`] has both throttled one and delayed one.
pub(super) fn requests_for_both_faults(seed: u64) -> u64 {
    let rules = flaky(Rng::new(seed));
    let first = |is_delay: bool| {
        let mut rules = rules.iter().zip(1..);
        let found = rules.find(|(rule, _)| matches!(rule.fault, Fault::Late(_)) == is_delay);
        found.map_or(0, |(rule, affected)| rule.when.after + affected)
    };
    first(true).max(first(false))
}

fn error(status: u16, code: &str) -> Fault {
    let body = format!("<Error><Code>{code}</Code></Error>").into_bytes();
    Fault::Answer { status, headers: Vec::new(), body }
}
