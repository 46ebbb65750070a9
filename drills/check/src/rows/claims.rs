//! Decoders of claim rows and leases.

use super::{Fields, Index, Refusal, required};
use crate::ledger::Digest;
use crate::term;

/// The location and digest of a checked-in body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub tenant: String,
    pub id: String,
    pub body: Digest,
}

/// A lease on a claim pack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lease {
    pub tenant: String,
    pub pack: String,
    /// The end of the grace period, in Unix milliseconds; 0 while the lease is live.
    pub until: u64,
}

pub(super) fn claim(value: &[u8]) -> Result<Claim, Refusal> {
    let term = term::read(value).map_err(|error| error.to_string())?;
    let text = |name| required(&term, "ref", |it| it.get(name)?.as_text()).map(str::to_owned);
    let body = required(&term, "sha256", |it| it.as_text()?.parse().ok())?;
    Ok(Claim { tenant: text("tenant_id")?, id: text("claim_id")?, body })
}

pub(super) fn lease(key: &mut Fields<'_>, until: u64) -> Result<Index, Refusal> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let end = key.0.iter().position(|byte| *byte == 0).ok_or("has no tenant")?;
    let tenant = text(&key.0[..end]);
    key.0 = &key.0[end + 1..];
    let pack = text(&key.array::<26>()?);
    Ok(Index::Lease { seq: key.u64()?, lease: Lease { tenant, pack, until } })
}
