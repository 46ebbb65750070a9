//! I7 for the claim check: each claim row describes its hook's body and has a live lease.

use super::Findings;
use crate::store::Store;

/// The characters that a claim id shares with the id of its pack.
const PACK_PREFIX: usize = 22;

pub(super) fn judge(store: &Store, findings: &mut Findings) {
    for (seq, claim) in &store.claims {
        match store.hooks.get(seq) {
            None => findings.misfit(format!("hook {seq} has a claim and is not stored")),
            Some(hook) if (&hook.tenant, hook.body) != (&claim.tenant, claim.body) => {
                findings.misfit(format!("{claim:?} is not the body of hook {seq}"));
            }
            Some(_) => {}
        }
        let is_leased = store.leases.get(seq).into_iter().flatten().any(|lease| {
            let is_of_pack = lease.pack.get(..PACK_PREFIX) == claim.id.get(..PACK_PREFIX);
            is_of_pack && lease.tenant == claim.tenant && lease.until == 0
        });
        if !is_leased {
            findings.misfit(format!("the claim of hook {seq} has no live lease"));
        }
    }
}
