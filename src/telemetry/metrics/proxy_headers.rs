//! Whether a listener has recently rejected PROXY protocol headers.

use std::time::{Duration, Instant};

/// A header counts for this long.
const RECENT: Duration = Duration::from_secs(600);

/// How many of the recent headers from trusted proxies were rejected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RejectedHeaders {
    #[default]
    None,
    Some,
    All,
}

#[derive(Debug, Default)]
pub(super) struct LastHeaders {
    rejected: Option<Instant>,
    /// A header from before the rejections began does not count.
    accepted: Option<Instant>,
}

fn is_recent(at: Option<Instant>, now: Instant) -> bool {
    at.is_some_and(|at| now.saturating_duration_since(at) < RECENT)
}

impl LastHeaders {
    pub(super) fn accept(&mut self, now: Instant) {
        self.accepted = Some(now);
    }

    pub(super) fn reject(&mut self, now: Instant) {
        if !is_recent(self.rejected, now) {
            self.accepted = None;
        }
        self.rejected = Some(now);
    }

    pub(super) fn state(&self, now: Instant) -> RejectedHeaders {
        match (is_recent(self.rejected, now), is_recent(self.accepted, now)) {
            (false, _) => RejectedHeaders::None,
            (true, true) => RejectedHeaders::Some,
            (true, false) => RejectedHeaders::All,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_valid_header_since_the_first_rejection_counts() {
        let (mut last, start) = (LastHeaders::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        last.accept(at(0));
        assert_eq!(last.state(at(0)), RejectedHeaders::None);
        last.reject(at(1));
        assert_eq!(last.state(at(1)), RejectedHeaders::All);
        last.accept(at(2));
        last.reject(at(500));
        assert_eq!(last.state(at(601)), RejectedHeaders::Some);
        assert_eq!(last.state(at(602)), RejectedHeaders::All);
        assert_eq!(last.state(at(1_100)), RejectedHeaders::None);
    }
}
