//! Canaries: features that deliberately break a rule of dispatch, for a drill to detect. Never enabled in a release.

use super::load::Claimable;
use super::page::Percents;
use crate::model::ops::Ops;
use crate::ports::KvError;
use crate::store::RowWriter;

/// Whether hooks are deleted before they are sent, and outcomes are not written.
pub(super) fn deletes_before_send() -> bool {
    cfg!(feature = "canary-delete-before-send")
}

/// The configured shares of a tenant; in the canary, 100%.
pub(super) fn percents(configured: Percents) -> Percents {
    let everything = Percents { share: 100, start: 100 };
    if cfg!(feature = "canary-no-shares") { everything } else { configured }
}

/// Whether a slow attempt keeps its slot.
pub(super) fn keeps_slots() -> bool {
    cfg!(feature = "canary-no-shares")
}

/// In the canary, deletes the rows and hooks that are about to be sent.
pub(super) async fn before_send(
    writer: &mut RowWriter,
    claimable: &Claimable,
) -> Result<(), KvError> {
    if !deletes_before_send() {
        return Ok(());
    }
    let mut ops = Ops::default();
    for job in &claimable.jobs {
        let marker = ops.delivered(&job.claimed);
        ops.reclaim(job.claimed.seq, [marker], false);
    }
    writer.apply(ops.finish()).await
}

/// Whether a lane promotes its next member before its head has finished.
pub(super) const fn skips_heads() -> bool {
    cfg!(feature = "canary-lane-skips-head")
}

/// Returns `read` unchanged; the canary turns a read error into `count` missing hooks.
pub(super) fn misses(
    read: Result<Vec<Option<Vec<u8>>>, KvError>,
    count: usize,
) -> Result<Vec<Option<Vec<u8>>>, KvError> {
    if cfg!(feature = "canary-miss-on-error") {
        return Ok(read.unwrap_or_else(|_| vec![None; count]));
    }
    read
}
