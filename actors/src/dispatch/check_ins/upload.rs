//! The task that checks in the waiting hooks of one tenant.

use std::collections::BTreeSet;

use crate::claim_check::{CheckInError, Upload};
use crate::model::claim::ClaimRow;
use crate::model::claim::pack::Item;
use crate::model::ids::Seq;
use crate::model::ops::Claimed;

pub(super) struct Hook {
    /// One of the hook's rows.
    pub(super) row: Claimed,
    pub(super) item: Item,
    /// Its earlier claim, which is reused if a store still has the pack.
    pub(super) old: Option<ClaimRow>,
}

pub(super) struct Uploaded {
    pub(super) claims: Vec<(Seq, ClaimRow)>,
    /// The hooks that have no claim.
    pub(super) failed: Option<(BTreeSet<Seq>, CheckInError)>,
}

pub(super) async fn run(upload: Upload, hooks: Vec<Hook>) -> Uploaded {
    let packs = hooks.iter().filter_map(|hook| Some(hook.old.as_ref()?.id.pack())).collect();
    let reusable = upload.reusable(packs).await;
    let (mut claims, mut seqs, mut items) = (Vec::new(), Vec::new(), Vec::new());
    for Hook { row, item, old } in hooks {
        if let Some(old) = old.filter(|old| reusable.contains(&old.id.pack())) {
            claims.push((row.seq, old));
        } else {
            seqs.push(row.seq);
            items.push(item);
        }
    }
    let mut failed = None;
    if !items.is_empty() {
        match upload.write(items).await {
            Ok(rows) => claims.extend(seqs.into_iter().zip(rows)),
            Err(error) => failed = Some((seqs.into_iter().collect(), error)),
        }
    }
    Uploaded { claims, failed }
}
