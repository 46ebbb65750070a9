//! A row's place in the schedule of `retry.slow_repeats`. A *run* is an attempt that may have run the handler.
//!
//! The number of runs selects the next wait. A row can also get one *early run*, when its sink works again. That run is not
//! counted, and the row keeps the time of the regular run that it precedes.

use super::DeliveryRow;
use super::extra_keys::encode_pair;
use crate::model::etf::Reader;

const RUNS: &str = "runs";
const REGULAR_RUN: &str = "regular_run";

impl DeliveryRow {
    /// Returns the number of runs. A replay resets `attempts`, which discards it.
    #[doc(hidden)]
    pub fn runs(&self) -> u32 {
        if self.attempts == 0 {
            return 0;
        }
        let runs = self.extra_value(RUNS).and_then(|value| Reader::bare(value).uint().ok());
        runs.map_or(0, |runs| u32::try_from(runs).unwrap_or(u32::MAX))
    }

    /// Replaces the number of runs. A row without any has no key for it.
    #[doc(hidden)]
    #[must_use]
    pub fn with_runs(self, runs: u32) -> Self {
        let pair = (runs > 0).then(|| encode_pair(RUNS, |value| value.uint(runs.into())));
        self.with_extra(RUNS, pair)
    }

    /// Returns the time for which the row was scheduled when it got its early run, in Unix milliseconds. The time stays after
    /// it has passed, so that the row gets no second early run. A replay resets `attempts`, which discards it.
    #[doc(hidden)]
    pub fn regular_run_ms(&self) -> Option<u64> {
        if self.attempts == 0 {
            return None;
        }
        Reader::bare(self.extra_value(REGULAR_RUN)?).uint().ok()
    }

    /// Replaces that time. A row without an early run has no key for it.
    #[doc(hidden)]
    #[must_use]
    pub fn with_regular_run_ms(self, at_ms: Option<u64>) -> Self {
        let pair = at_ms.map(|at_ms| encode_pair(REGULAR_RUN, |value| value.uint(at_ms)));
        self.with_extra(REGULAR_RUN, pair)
    }
}

#[cfg(test)]
#[test]
fn the_time_of_the_regular_run_keeps_its_bytes_and_a_replay_discards_it() {
    let row = DeliveryRow { attempts: 1, ..DeliveryRow::pending("M", "s", 1, 2) };
    let early = row.clone().with_regular_run_ms(Some(0x0102_0304_0506));
    let pair = (b"w\x0bregular_run".to_vec(), b"n\x06\0\x06\x05\x04\x03\x02\x01".to_vec());
    assert_eq!(early.unknown, [pair]);
    assert_eq!(early.regular_run_ms(), Some(0x0102_0304_0506));
    assert_eq!(DeliveryRow { attempts: 0, ..early.clone() }.regular_run_ms(), None);
    assert_eq!(early.with_regular_run_ms(None), row);
}
