//! The requests and the stored bytes of one month, at the prices of S3 Standard in us-east-1.

use std::time::Duration;

use ankusa_drills_proxy::Seen;
use percent_encoding::percent_decode_str;

pub(super) const MONTH: Duration = Duration::from_hours(30 * 24);

/// In the order of [`Verb`].
const USD_PER_1000: [f64; 4] = [0.005, 0.005, 0.0004, 0.0];
const USD_PER_GIB: f64 = 0.023;

/// A class of requests with one price.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verb {
    Put,
    List,
    Get,
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Log,
    Trimming,
    Backups,
    Archive,
    Presence,
    Peers,
    Other,
}

impl Purpose {
    pub(super) const ALL: [Self; 7] = [
        Self::Log,
        Self::Trimming,
        Self::Backups,
        Self::Archive,
        Self::Presence,
        Self::Peers,
        Self::Other,
    ];
}

#[derive(Clone, Copy)]
pub(super) struct Request {
    pub(super) verb: Verb,
    pub(super) purpose: Purpose,
    pub(super) is_of_manifest: bool,
    pub(super) bytes: usize,
}

impl Request {
    /// Classifies a request of a running node by the directory that it names.
    pub(super) fn of(seen: &Seen) -> Self {
        let target = percent_decode_str(&seen.target).decode_utf8_lossy();
        let has = |parts: &[&str]| parts.iter().any(|part| target.contains(part));
        let verb = match seen.method.as_str() {
            "PUT" | "POST" => Verb::Put,
            "DELETE" => Verb::Delete,
            _ if has(&["list-type="]) => Verb::List,
            _ => Verb::Get,
        };
        let purpose = match verb {
            Verb::List | Verb::Delete if has(&["/intake/"]) => Purpose::Trimming,
            _ if has(&["/intake/"]) => Purpose::Log,
            _ if has(&["/backup/", "/lineage/", "/erased/"]) => Purpose::Backups,
            _ if has(&["/archive/", "/seg/"]) => Purpose::Archive,
            _ if has(&["/nodes/status.json"]) => Purpose::Peers,
            _ if has(&["/nodes/"]) => Purpose::Presence,
            // The search for other nodes' prefixes.
            Verb::List => Purpose::Peers,
            Verb::Put | Verb::Get | Verb::Delete => Purpose::Other,
        };
        Self { verb, purpose, is_of_manifest: has(&["/manifest.json"]), bytes: seen.bytes }
    }
}

#[derive(Default)]
pub(super) struct Ledger {
    requests: [[f64; 4]; Purpose::ALL.len()],
    pub(super) stored_bytes: f64,
}

impl Ledger {
    /// Adds requests that recur at the interval `every`.
    pub(super) fn add(&mut self, requests: &[Request], every: Duration) {
        for it in requests {
            self.requests[it.purpose as usize][it.verb as usize] += MONTH.div_duration_f64(every);
        }
    }

    pub(super) fn requests(&self, purpose: Purpose) -> [f64; 4] {
        self.requests[purpose as usize]
    }

    pub(super) fn has_puts(&self, purpose: Purpose) -> bool {
        self.requests(purpose)[Verb::Put as usize] > 0.0
    }

    pub(super) fn usd_for(&self, purpose: Purpose) -> f64 {
        self.requests(purpose).iter().zip(USD_PER_1000).map(|(count, usd)| count * usd / 1e3).sum()
    }

    pub(super) fn usd_for_storage(&self) -> f64 {
        self.stored_bytes / f64::from(1 << 30) * USD_PER_GIB
    }

    pub(super) fn usd(&self) -> f64 {
        Purpose::ALL.map(|it| self.usd_for(it)).iter().sum::<f64>() + self.usd_for_storage()
    }
}
