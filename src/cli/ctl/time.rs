//! Points in time as arguments.

use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

use ankusa_actors::api::{TimeRange, TimeText};
use ankusa_actors::model::input::instant_ms;
use ankusa_actors::ports::Clock;

use crate::host::HostClock;

/// The clock is read once, so that every age in a command, and every page of it, refers to the same moment.
static NOW_MS: LazyLock<u64> = LazyLock::new(|| HostClock.now_ms());

/// A smaller number without a unit was probably meant as an age.
const MIN_BARE_MS: u32 = 10_000_000;

/// A point in time, in Unix milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimeArg(pub(super) u64);

impl TimeArg {
    pub(super) fn now() -> Self {
        Self(*NOW_MS)
    }

    pub(super) fn text(self) -> TimeText {
        TimeText::of_ms(self.0)
    }

    pub(super) fn range(since: Option<Self>, until: Option<Self>) -> TimeRange {
        TimeRange { since: since.map(Self::text), until: until.map(Self::text) }
    }

    /// Returns `None` for `now`, as the end of a replay: the node's clock may be ahead of this one.
    pub(super) fn unless_now(self) -> Option<Self> {
        if self.0 == *NOW_MS { None } else { Some(self) }
    }
}

impl FromStr for TimeArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let ms = instant_ms(text, *NOW_MS)?;
        if let Ok(number @ 1..MIN_BARE_MS) = text.trim().parse::<u32>() {
            return Err(format!(
                "{number} has no unit, and as Unix milliseconds it is in 1970; write an age such as {number}s, \
                 {number}m or {number}h, or 0 for the beginning of time"
            ));
        }

        // The node would reject a time in the 1970s as a number in another unit. Like 0, it precedes every hook.
        Ok(Self(instant_ms(&ms.to_string(), *NOW_MS).unwrap_or(0)))
    }
}

impl fmt::Display for TimeArg {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}
