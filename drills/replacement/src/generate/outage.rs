//! Outages of the buckets and the log, with the events during and after them.

use super::{Generator, Kind};
use crate::sequence::{Host, Link, Outage, Step};

/// The links that fail together.
const SCOPES: [&[Link]; 5] =
    [&[Link::Log], &[Link::Primary], &[Link::Primary, Link::Log], &Link::ALL, &Link::ALL];

/// A time that exceeds the margins of a reported window, in milliseconds.
const BEYOND_MARGINS_MS: u64 = 75_000;

impl Generator {
    pub(super) fn outage(&mut self) {
        let Some(host) = self.find(|it| it.is_running) else { return self.replacement() };
        if self.setup.tests_condition_early && self.rng.one_in(3) {
            return self.overtake(host);
        }
        // The outage then meets an old volume, which cannot learn of its successor.
        let is_replaced = self.rng.one_in(5);
        if is_replaced {
            self.end(host);
            self.replacement();
        }
        self.steps.push(Step::Load { hooks: 2, ms: 1_200 });
        let late = Outage::DelaysWrites { after: self.rng.below(12).saturating_sub(4) as u64 };
        let outages = [Outage::Errors, Outage::Hangs, Outage::DeniesWrites, late];
        let outage = self.rng.pick(&outages);
        let hosts = if self.rng.one_in(2) { 0..self.setup.hosts } else { host..host + 1 };
        let links = self.rng.pick(&SCOPES);
        let cuts: Vec<_> = hosts.flat_map(|host| links.iter().map(move |it| (host, *it))).collect();
        self.steps.extend(cuts.iter().map(|&(host, link)| Step::Cut(host, link, outage)));
        if is_replaced {
            self.start(host);
        }
        self.long_load();
        self.interrupt(host);
        self.steps.extend(cuts.iter().map(|&(host, link)| Step::Reconnect(host, link)));
        // A short load ends before the back-fill.
        if self.rng.one_in(3) {
            self.load()
        } else {
            self.long_load()
        }
        if outage == late && !self.rng.one_in(4) {
            self.steps.push(Step::LandWrites);
        }
        self.interrupt(host);
    }

    /// Delays the record of one hook until the same process, or a later one, has written those of other hooks.
    fn overtake(&mut self, host: Host) {
        self.steps.extend([
            Step::Load { hooks: 2, ms: 1_200 },
            Step::Cut(host, Link::Log, Outage::DelaysWrites { after: 0 }),
            Step::Load { hooks: 1, ms: 150 },
            Step::Load { hooks: 1, ms: 30 },
            Step::Reconnect(host, Link::Log),
        ]);
        self.interrupt(host);
        self.steps.extend([Step::Load { hooks: 10, ms: 2_500 }, Step::LandWrites]);
        self.interrupt(host);
    }

    fn long_load(&mut self) {
        let ms = self.rng.pick(&[2_500, 5_000, 5_000, 12_000]);
        let ms = if self.rng.one_in(30) { BEYOND_MARGINS_MS } else { ms };
        self.steps.push(Step::Load { hooks: self.rng.pick(&[3, 6, 10]), ms });
    }

    /// Draws a restart, the loss of the volume, any other fault, or nothing.
    fn interrupt(&mut self, host: Host) {
        match self.rng.below(4) {
            0 => {
                self.fault(Kind::Restart);
                return self.long_load();
            }
            1 => {
                self.delete(host);
                if self.setup.is_dual && self.rng.one_in(6) {
                    self.steps.push(Step::DamageLatestBackup);
                }
                self.replacement();
            }
            2 => {
                let kind = self.rng.pick(&self.kinds);
                self.fault(kind);
            }
            _ => return,
        }
        self.load();
    }
}
