//! The faults of the soak, and their order.

use std::time::Duration;

use ankusa_drills_proxy::Fault as BucketFault;
use ankusa_drills_replay::Rng;
use ankusa_drills_replay::control::Word;

const EIO: u64 = libc::EIO.unsigned_abs() as u64;
const ENOSPC: u64 = libc::ENOSPC.unsigned_abs() as u64;

pub(super) const HOUR_MS: i64 = 3_600_000;

/// The number of kinds of fault.
pub(super) const KINDS: u64 = 15;

pub(super) enum Fault {
    /// SIGKILL and a restart.
    Kill,
    /// SIGTERM and a restart.
    Stop,
    /// SIGSTOP and SIGCONT.
    Pause,
    /// The wall clock jumps by this many milliseconds, and back.
    Clock(i64),
    /// The reader of standard error stops reading.
    StalledLog,
    /// Silent connections, as many as the node has file descriptors.
    Crowd,
    /// These words of the control page are set in order, and then cleared in reverse.
    Disk(Vec<(Word, u64)>),
    /// Every request to the archive's bucket.
    Bucket(BucketFault),
}

/// Returns one fault of each kind with the kind's name, in random order.
pub(super) fn round(rng: &mut Rng) -> Vec<(&'static str, Fault)> {
    use Word::{FailRead, FailSync, FailWrite, ShortWrite, Sticky, SyncDelayUs};
    use Word::{ReadErrno, SyncErrno, WriteErrno};
    let bucket = match rng.below(6) {
        0 => BucketFault::status(500),
        1 => BucketFault::throttle(429, "1"),
        2 => BucketFault::Reset,
        3 => BucketFault::Blackhole,
        4 => BucketFault::LoseAnswer,
        _ => BucketFault::Late(Duration::from_secs(1)),
    };
    let mut faults = vec![
        ("kill9", Fault::Kill),
        ("sigterm", Fault::Stop),
        ("pause", Fault::Pause),
        ("clock", Fault::Clock(if rng.coin() { -HOUR_MS } else { 2 * HOUR_MS })),
        ("clock_year", Fault::Clock(365 * 24 * HOUR_MS)),
        ("stalled_log", Fault::StalledLog),
        ("crowd", Fault::Crowd),
        ("fsync_eio", Fault::Disk(vec![(SyncErrno, EIO), (FailSync, 1)])),
        ("write_eio", Fault::Disk(vec![(WriteErrno, EIO), (ShortWrite, 5), (FailWrite, 1)])),
        ("read_eio", Fault::Disk(vec![(ReadErrno, EIO), (Sticky, 1), (FailRead, 1)])),
        ("full_disk", Fault::Disk(vec![(WriteErrno, ENOSPC), (Sticky, 1), (FailWrite, 1)])),
        ("dead_disk", Fault::Disk(vec![(Word::Dead, 1)])),
        ("slow_disk", Fault::Disk(vec![(SyncDelayUs, if rng.coin() { 50_000 } else { 500_000 })])),
        ("stalled_disk", Fault::Disk(vec![(SyncDelayUs, 5_000_000)])),
        ("bucket", Fault::Bucket(bucket)),
    ];
    for last in (1..faults.len()).rev() {
        faults.swap(last, rng.up_to(last));
    }
    faults
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn a_round_has_every_kind_once_in_an_order_that_the_seed_determines() {
        let names = |seed| Vec::from_iter(round(&mut Rng::new(seed)).into_iter().map(|it| it.0));
        assert_eq!(BTreeSet::from_iter(names(1)).len(), names(1).len());
        assert_eq!(u64::try_from(names(1).len()), Ok(KINDS));
        assert_eq!(names(1), names(1));
        assert_ne!(names(1), names(2));
    }
}
