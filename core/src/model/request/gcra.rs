//! Rate limiting with the generic cell rate algorithm (GCRA), whose state is a single timestamp.
//!
//! The state is the time at which the bucket will be full again. Each request advances it by its cost, up to the cost of
//! one burst ahead of now. An unused bucket is therefore a time in the past, which is equivalent to no bucket, and nothing
//! needs refilling.
//!
//! Times come from a monotonic clock. A slightly stale reading by one of two threads admits nothing extra, because every
//! bound holds between the readings themselves.

use std::num::NonZeroU64;

/// Nanoseconds in a second.
const SECOND_NS: u64 = 1_000_000_000;

/// The maximum time to refill a burst. A longer one would be a quota, and could overflow nanosecond sums.
pub(crate) const MAX_FILL_NS: u64 = 366 * 86_400 * SECOND_NS;

/// A rate per second, in millionths. At least one millionth.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rate(NonZeroU64);

impl Rate {
    const MILLIONTHS: u64 = 1_000_000;

    /// One millionth per second.
    pub const MIN: Self = Self(NonZeroU64::MIN);

    pub(crate) fn from_millionths(millionths: u64) -> Option<Self> {
        NonZeroU64::new(millionths).map(Self)
    }

    /// Returns `None` if the rate rounds to less than one millionth or exceeds 9e9.
    pub fn from_f64(per_second: f64) -> Option<Self> {
        /// Above this, millionths have no exact `f64`. No realistic rate is that high.
        const MAX: f64 = 9e9;
        if !per_second.is_finite() || !(0.0..=MAX).contains(&per_second) {
            return None;
        }
        // Convert through text, which is exact for integers from 0 to 9e15, because the lints forbid the cast.
        format!("{:.0}", per_second * 1e6).parse().ok().and_then(Self::from_millionths)
    }

    pub fn whole(per_second: u64) -> Option<Self> {
        per_second.checked_mul(Self::MILLIONTHS).and_then(Self::from_millionths)
    }

    /// Returns the rate per second, if it is an integer.
    pub(crate) fn as_whole(self) -> Option<u64> {
        (self.0.get().is_multiple_of(Self::MILLIONTHS)).then(|| self.0.get() / Self::MILLIONTHS)
    }

    /// Returns the rate per second. Exact below 9e9.
    pub(crate) fn as_f64(self) -> f64 {
        // Six decimal places always parse back to the same millionths.
        let whole = self.0.get() / Self::MILLIONTHS;
        let fraction = self.0.get() % Self::MILLIONTHS;
        format!("{whole}.{fraction:06}").parse().unwrap_or(f64::MAX)
    }

    /// Returns the time for `units` at this rate, in nanoseconds, rounded up and saturating.
    fn time_ns(self, units: u64) -> u64 {
        let parts = u128::from(units) * u128::from(Self::MILLIONTHS) * u128::from(SECOND_NS);
        u64::try_from(parts.div_ceil(u128::from(self.0.get()))).unwrap_or(u64::MAX)
    }
}

/// One rate limit. The caller keeps the state: a `u64`, initially 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gcra {
    rate: Rate,
    /// The cost of a single unit.
    unit_ns: u64,
    burst_ns: u64,
}

impl Gcra {
    /// A limit that rejects everything.
    pub const CLOSED: Self = Self { rate: Rate::MIN, unit_ns: 1, burst_ns: 0 };

    /// Returns the same rate with a burst that takes `extra_ns` longer to fill. [`Self::CLOSED`] stays closed.
    #[must_use]
    pub const fn with_longer_burst(self, extra_ns: u64) -> Self {
        if self.burst_ns == 0 {
            self
        } else {
            Self { burst_ns: self.burst_ns.saturating_add(extra_ns), ..self }
        }
    }

    /// Creates a limit for units that arrive singly, such as hooks: a burst of `burst`, refilled at `rate`. Returns `None`
    /// if the burst is zero or takes longer than [`MAX_FILL_NS`] to refill.
    pub fn of_ones(rate: Rate, burst: u64) -> Option<Self> {
        let unit_ns = rate.time_ns(1);
        let burst_ns =
            unit_ns.checked_mul(burst).filter(|fill| (1..=MAX_FILL_NS).contains(fill))?;
        Some(Self { rate, unit_ns, burst_ns })
    }

    /// Like [`Gcra::of_ones`], for units that arrive in bulk, such as bytes. The total cost is rounded up to a nanosecond,
    /// rather than the cost of each unit.
    pub fn of_many(rate: Rate, burst: u64) -> Option<Self> {
        let burst_ns = rate.time_ns(burst);
        if !(1..=MAX_FILL_NS).contains(&burst_ns) {
            return None;
        }
        Some(Self { rate, unit_ns: rate.time_ns(1), burst_ns })
    }

    /// Returns the cost of one unit.
    pub const fn one(&self) -> u64 {
        self.unit_ns
    }

    /// Returns the cost of `units` that arrive together.
    pub(crate) fn many(&self, units: u64) -> u64 {
        self.rate.time_ns(units)
    }

    /// Like [`Gcra::many`], but at most the cost of a burst, so that any amount passes when the bucket is full.
    pub fn many_within_burst(&self, units: u64) -> u64 {
        self.many(units).min(self.burst_ns)
    }

    /// Charges `cost_ns` at `now_ns` and returns the new state.
    ///
    /// # Errors
    /// The limit is exceeded. The error is the wait in nanoseconds until the charge would succeed; the state is unchanged.
    pub fn take(&self, state: u64, now_ns: u64, cost_ns: u64) -> Result<u64, u64> {
        let full_at_ns = state.max(now_ns).saturating_add(cost_ns);
        let latest_ns = now_ns.saturating_add(self.burst_ns);
        if full_at_ns <= latest_ns { Ok(full_at_ns) } else { Err(full_at_ns - latest_ns) }
    }
}

/// Refunds an unused charge. `taken` is the state that [`Gcra::take`] returned; other charges may have followed.
///
/// Until `taken`, the bucket cannot have been full since the charge, so the state still includes the cost and it can be
/// subtracted. After `taken`, elapsed time has already refunded it.
pub fn give_back(state: u64, taken: u64, now_ns: u64, cost_ns: u64) -> u64 {
    if now_ns <= taken { state.saturating_sub(cost_ns) } else { state }
}

/// Converts a wait to a `Retry-After` value: seconds, rounded up and at least 1.
pub fn retry_after_s(wait_ns: u64) -> u32 {
    u32::try_from(wait_ns.div_ceil(SECOND_NS)).unwrap_or(u32::MAX).max(1)
}

/// A bucket of single units that are first reserved ("promised") and later charged or released. A reservation counts
/// against the limit, and a released one costs nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bucket {
    state: u64,
    reserved: u64,
}

impl Bucket {
    /// Reserves one unit.
    ///
    /// # Errors
    /// No unit is available. The error is the wait in nanoseconds, assuming that no reservation is released.
    pub fn promise(&mut self, limit: &Gcra, now_ns: u64) -> Result<(), u64> {
        // Test whether all reservations could be charged now. The state changes only in `keep`.
        let cost_ns = limit.unit_ns.saturating_mul(self.reserved.saturating_add(1));
        limit.take(self.state, now_ns, cost_ns)?;
        self.reserved += 1;
        Ok(())
    }

    /// Charges a reserved unit.
    pub fn keep(&mut self, limit: &Gcra, now_ns: u64) {
        self.release();
        self.state = self.state.max(now_ns).saturating_add(limit.unit_ns);
    }

    /// Releases a reserved unit without charging it.
    pub fn release(&mut self) {
        self.reserved = self.reserved.saturating_sub(1);
    }

    /// Whether the bucket is full and has no reservations, and so equals a new one.
    pub const fn is_idle(&self, now_ns: u64) -> bool {
        self.reserved == 0 && self.state <= now_ns
    }
}

#[cfg(test)]
mod tests;
