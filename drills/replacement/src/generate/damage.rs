//! The faults that damage data, fill a volume, change the configuration or interrupt a drain.

use super::{Generator, Rng};
use crate::filters::Sinks;
use crate::sequence::{Link, Step};

const YEAR_MS: i64 = 365 * 86_400_000;

#[derive(Clone, Copy)]
pub(super) enum Damage {
    Volume,
    Object,
    Sinks,
    Full,
    Drain,
    Key,
    Backups,
    Year,
}

/// The weight of each kind in a sequence that enables it.
const WEIGHTS: [(Damage, usize); 8] = [
    (Damage::Volume, 3),
    (Damage::Object, 3),
    (Damage::Sinks, 3),
    (Damage::Full, 2),
    (Damage::Drain, 2),
    (Damage::Key, 1),
    (Damage::Backups, 1),
    (Damage::Year, 1),
];

/// Returns the enabled kinds, each as often as its weight. Only an even seed has any.
pub(super) fn enabled(seed: u64) -> Vec<Damage> {
    let mut rng = Rng(!seed);
    let kinds = WEIGHTS.into_iter().filter(|_| seed.is_multiple_of(2) && rng.one_in(2));
    kinds.flat_map(|(kind, weight)| vec![kind; weight]).collect()
}

impl Generator {
    pub(super) fn damage(&mut self, kind: Damage) {
        let any = self.rng.below(self.setup.hosts);
        let host = self.find(|it| it.is_running).unwrap_or(any);
        // The next replacement is likely to start here.
        let next = self.find(|it| !it.is_running).unwrap_or(any);
        let either = self.rng.pick(&[host, next]);
        let step = match kind {
            Damage::Volume => Step::FlipInVolume(host),
            Damage::Object => {
                Step::FlipInBucket(self.rng.pick(&[Link::Primary, Link::Primary, Link::Secondary]))
            }
            Damage::Sinks => {
                Step::SetSinks(either, self.rng.pick(&[Sinks::Narrowed, Sinks::Fewer]))
            }
            Damage::Full => {
                self.hosts[either].is_full ^= true;
                Step::Fill(either, self.hosts[either].is_full)
            }
            Damage::Drain => {
                let host = self.find(|it| it.has_volume && !it.is_running).unwrap_or(host);
                self.hosts[host].is_running = false;
                Step::Drain { host, has_outage: self.rng.one_in(2) }
            }
            Damage::Key => Step::RotateKey,
            Damage::Backups => Step::DeleteBackups,
            Damage::Year => Step::SetClock(either, YEAR_MS),
        };
        self.steps.push(step);
    }
}
