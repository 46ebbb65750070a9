//! Corrupts claim packs. `ankusa inspect` must reject the pack. The gateway must return a claim's exact body or
//! `integrity_mismatch`, and `not_found` only if the pack is deleted.

use std::fs;
use std::path::Path;

use ankusa_drills_check::Digest;
use serde_json::Value;

use super::{Corruption, NAME, draw, inspects};
use crate::harness::claims::{Claims, Received};
use crate::harness::drill::{CannotInject, OrCannot, Report};
use crate::harness::scratch::Scratch;
use crate::harness::stage::Stage;

const HOOKS: u64 = 16;

/// The characters that a claim id shares with the id of its pack.
const PACK_PREFIX: usize = 22;

/// Applies the fixed corruptions and this many random ones, on a node of its own.
pub(super) async fn corrupt(stage: &mut Stage, random: u64) -> Result<(), CannotInject> {
    let mut own = Stage::plain(NAME, &stage.options, Scratch::in_memory()?).await?;
    let mut claims = Claims::set_up(&mut own).await?;
    let node = own.setup.start().await.or_cannot("start a node with a claim gateway")?;
    own.send(8, HOOKS).await;
    let (received, packs) = (claims.receive(&node).await?, Vec::from_iter(claims.packs()));
    // The index's signature and size, and the offset and length of the first claim.
    let fixed = [0, 18, 42, 46].map(|at| Corruption::Flip { at, bit: 1 }).into_iter();
    let fixed = fixed.chain([Corruption::Truncate { to: 0 }, Corruption::Delete]).map(Some);
    let mut rejected = 0;
    for fixed in fixed.chain((0..random).map(|_| None)) {
        let path = packs.get(stage.rng.up_to(packs.len().saturating_sub(1)));
        let path = path.ok_or_else(|| CannotInject("the node wrote no pack".to_owned()))?;
        let intact = fs::read(path).or_cannot("read a pack")?;
        let corruption = fixed.unwrap_or_else(|| draw(&mut stage.rng, intact.len()));
        corruption.write(path, &intact)?;
        rejected += check(&claims, &received, (path, corruption), &mut stage.report).await?;
        fs::write(path, intact).or_cannot("restore a pack")?;
    }
    if rejected == 0 {
        return Err(CannotInject("no corruption of a pack reached the gateway".to_owned()));
    }
    stage.report.count("claims_rejected", rejected);
    Ok(())
}

/// Returns the number of claims that the gateway rejected.
async fn check(
    claims: &Claims,
    received: &[Received],
    (path, corruption): (&Path, Corruption),
    report: &mut Report,
) -> Result<u64, CannotInject> {
    let pack = path.file_name().unwrap_or_default().to_string_lossy();
    let mut violated = |what| report.violated_as("I8", format!("{pack}, {corruption:?}: {what}"));
    if inspects(path).await? {
        violated("inspect exited 0".to_owned());
    }
    let expected = match corruption {
        Corruption::Delete => (404, "not_found"),
        Corruption::Flip { .. } | Corruption::Truncate { .. } => (502, "integrity_mismatch"),
    };
    let mut rejected = 0;
    for claim in
        received.iter().filter(|it| it.claim_id.get(..PACK_PREFIX) == pack.get(..PACK_PREFIX))
    {
        let answer = claims.redeem(claim).await?;
        let json: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
        let error = (answer.status.as_u16(), json["error"].as_str().unwrap_or_default());
        if error == expected {
            rejected += 1;
        } else if !answer.status.is_success() || Digest::of(&answer.body) != claim.body {
            violated(format!("claim {} got {error:?} instead of its body", claim.claim_id));
        }
    }
    Ok(rejected)
}
