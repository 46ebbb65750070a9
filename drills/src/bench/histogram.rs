//! A latency histogram whose buckets are at most 1/64 as wide as their values. Any number of samples fits in one small
//! array, and a percentile is off by at most 1.6%.

use std::time::Duration;

/// Buckets per power of two.
const PER_OCTAVE: u64 = 64;

/// The base-2 logarithm of [`PER_OCTAVE`].
const OCTAVE_BITS: u32 = PER_OCTAVE.trailing_zeros();

/// Enough buckets for `u64::MAX` nanoseconds.
const BUCKETS: usize = 64 * 59;

/// Sample counts by duration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Histogram {
    counts: Vec<u64>,
    total: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: vec![0; BUCKETS], total: 0 }
    }
}

impl Histogram {
    /// Records a sample, saturating at 584 years.
    pub(super) fn record(&mut self, took: Duration) {
        let nanos = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX);
        if let Some(count) = self.counts.get_mut(bucket(nanos)) {
            *count += 1;
            self.total += 1;
        }
    }

    /// Merges another histogram into this one.
    pub(super) fn add(&mut self, other: &Self) {
        for (count, more) in self.counts.iter_mut().zip(&other.counts) {
            *count += more;
        }
        self.total += other.total;
    }

    /// The number of samples.
    pub(super) fn count(&self) -> u64 {
        self.total
    }

    /// Returns a percentile in milliseconds, or NaN if there are no samples.
    pub(super) fn percentile_ms(&self, percent: u64) -> f64 {
        self.per_mille_ms(percent * 10)
    }

    /// Formats the median and the tail.
    pub(super) fn summary(&self) -> String {
        let [p50, p99, p999, max] = [500, 990, 999, 1_000].map(|rank| self.per_mille_ms(rank));
        format!("p50 {p50:.1} ms, p99 {p99:.1} ms, p99.9 {p999:.1} ms, max {max:.1} ms")
    }

    fn per_mille_ms(&self, per_mille: u64) -> f64 {
        // At least one, so that the lowest percentile is the smallest time and not zero.
        let wanted = self.total.saturating_mul(per_mille).div_ceil(1_000).max(1);
        let mut seen = 0;
        for (at, count) in (0_u64..).zip(&self.counts) {
            seen += count;
            if seen >= wanted {
                return middle_nanos(at) / 1e6;
            }
        }
        f64::NAN
    }
}

/// The first 128 values have a bucket each. Every later power of two has [`PER_OCTAVE`] buckets.
fn bucket(nanos: u64) -> usize {
    let octave = u64::from((u64::BITS - nanos.leading_zeros()).saturating_sub(OCTAVE_BITS + 1));
    usize::try_from(octave * PER_OCTAVE + (nanos >> octave)).unwrap_or(usize::MAX)
}

fn middle_nanos(bucket: u64) -> f64 {
    let octave = (bucket / PER_OCTAVE).saturating_sub(1);
    let from = (bucket - octave * PER_OCTAVE) << octave;
    let width = 1_u64 << octave;
    from as f64 + (width - 1) as f64 / 2.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_time_is_told_more_than_a_sixty_fourth_off() {
        let mut nanos = 1_u64;
        while nanos < u64::MAX / 3 {
            for nanos in [nanos, nanos + 1, nanos * 3 / 2, nanos * 2 - 1] {
                let mut one = Histogram::default();
                one.record(Duration::from_nanos(nanos));
                let told = one.percentile_ms(50) * 1e6;
                assert!((told - nanos as f64).abs() <= nanos as f64 / 64.0, "{nanos}: {told}");
            }
            nanos *= 2;
        }
        let mut one = Histogram::default();
        one.record(Duration::MAX);
        assert_eq!(one.count(), 1);
    }

    #[test]
    fn a_percentile_is_the_time_that_so_many_took_at_most() {
        let mut counted = Histogram::default();
        assert!(counted.percentile_ms(50).is_nan());
        (1..=100).for_each(|nanos| counted.record(Duration::from_nanos(nanos)));
        let told = [0, 1, 50, 99, 100].map(|percent| counted.percentile_ms(percent) * 1e6);
        assert_eq!(told.map(f64::round), [1.0, 1.0, 50.0, 99.0, 100.0]);
    }

    #[test]
    fn the_summary_separates_the_slowest_thousandth() {
        let mut counted = Histogram::default();
        for (samples, micros) in [(990, 100), (9, 500), (1, 900)] {
            (0..samples).for_each(|_| counted.record(Duration::from_micros(micros)));
        }
        assert_eq!(counted.summary(), "p50 0.1 ms, p99 0.1 ms, p99.9 0.5 ms, max 0.9 ms");
    }

    #[test]
    fn two_added_count_as_one() {
        let (mut one, mut other, mut both) =
            (Histogram::default(), Histogram::default(), Histogram::default());
        for (histogram, micros) in [(&mut one, 5), (&mut other, 900)] {
            histogram.record(Duration::from_micros(micros));
            both.record(Duration::from_micros(micros));
        }
        one.add(&other);
        assert_eq!(one, both);
    }
}
