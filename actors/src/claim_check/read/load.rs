//! Loads one part of a pack from the stores, and verifies it.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::claim_check::stores::{ClaimStores, Location, ReadError};
use crate::model::claim::pack::{self, MANIFEST_HEAD_BYTES, Manifest, PackError, Placement};
use crate::model::claim::{ClaimId, PackId};
use crate::model::digest;
use crate::ports::{Cpu, GET_MAX_BYTES};

/// The largest read under one deadline. A larger claim is read in steps.
pub(super) const STEP_BYTES: u64 = 8 << 20;

/// The size of the first read of a pack, which covers the index of 500 claims.
const FIRST_READ_BYTES: u64 = 4_096;

/// The expected size of a manifest's row, rounded up so that one read usually returns the manifest.
const MANIFEST_ROW_BYTES: u64 = 400;

/// The unit of the memory budget.
const KIB: u64 = 1_024;

/// The identity of a load.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) tenant: String,
    pub(super) pack: PackId,
    pub(super) part: Part,
    /// [`ClaimStores::deletions`] at the request, so that no load from before a delete is used after it.
    pub(super) deletions: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Index,
    /// The index and the manifest.
    Manifest,
    /// Bytes of a claim, with the digest that they must have.
    Claim {
        id: ClaimId,
        offset: u64,
        length: u64,
        sha256: Option<[u8; 32]>,
    },
}

impl Part {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Index => "index",
            Self::Manifest => "manifest",
            Self::Claim { .. } => "claim",
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Loaded {
    pub(super) location: Location,
    /// The index, or the claim's bytes.
    pub(super) bytes: Bytes,
    /// The manifest's placements and digests, by position. Only [`Part::Manifest`] has them.
    pub(super) rows: Arc<[(Placement, [u8; 32])]>,
    /// The share of the memory budget that `bytes` use.
    pub(super) memory: Option<Arc<OwnedSemaphorePermit>>,
}

#[derive(Clone)]
pub(super) struct Loader {
    stores: ClaimStores,
    cpu: Arc<dyn Cpu>,
    memory: Arc<Semaphore>,
    memory_kib: u32,
}

impl Loader {
    pub(super) fn new(stores: ClaimStores, cpu: Arc<dyn Cpu>) -> Self {
        let memory_kib = kib(stores.settings().read.max_memory_bytes);
        Self { stores, cpu, memory: Arc::new(Semaphore::new(memory_kib as usize)), memory_kib }
    }

    pub(super) async fn load(
        &self,
        key: &Key,
        known: Option<Location>,
    ) -> Result<Loaded, ReadError> {
        let pack = (key.tenant.as_str(), key.pack);
        match key.part {
            Part::Index => self.index(pack).await,
            Part::Manifest => self.with_manifest(pack, self.index(pack).await?).await,
            Part::Claim { id, offset, length, sha256 } => {
                let loaded = self.exactly(pack, Placement { offset, length }, known).await?;
                let Some(expected) = sha256 else { return Ok(loaded) };
                let bytes = loaded.bytes.clone();
                let digest = self.cpu.run_blocking(move || digest::sha256(&bytes));
                let is_intact = digest.await.ok_or(ReadError::Interrupted)? == expected;
                if is_intact { Ok(loaded) } else { Err(PackError::Mismatch(id).into()) }
            }
        }
    }

    async fn index(&self, pack: (&str, PackId)) -> Result<Loaded, ReadError> {
        let first = Placement { offset: 0, length: FIRST_READ_BYTES };
        let (location, start) = self.stores.read(pack, first, None).await?;
        let last = pack::claim_count(&start)?.checked_sub(1).ok_or(PackError::BadIndex)?;
        let index = Placement { offset: 0, length: pack::index_bytes(last) };
        let bytes = self.complete(pack, index, start, location).await?;
        Ok(Loaded { location, bytes, rows: Arc::default(), memory: None })
    }

    async fn with_manifest(
        &self,
        pack: (&str, PackId),
        index: Loaded,
    ) -> Result<Loaded, ReadError> {
        let count = pack::claim_count(&index.bytes)?;
        let last = pack::locate(&index.bytes, count.saturating_sub(1))?;
        let offset = last.ok_or(PackError::BadIndex)?.end();
        let expected = MANIFEST_HEAD_BYTES as u64 + MANIFEST_ROW_BYTES * u64::from(count);
        let first = Placement { offset, length: expected.min(STEP_BYTES) };
        let (location, start) = self.stores.read(pack, first, Some(index.location)).await?;
        let entry = Placement { offset, length: Manifest::entry_bytes(&start)? };
        let entry = self.complete(pack, entry, start, location).await?;
        let id = pack.1;
        let rows = self.cpu.run_blocking(move || rows(&entry, id, count)).await;
        Ok(Loaded { location, rows: rows.ok_or(ReadError::Interrupted)??, ..index })
    }

    /// Returns the bytes of `range`, from `start` if that earlier read covers them.
    async fn complete(
        &self,
        pack: (&str, PackId),
        range: Placement,
        start: Bytes,
        location: Location,
    ) -> Result<Bytes, ReadError> {
        match usize::try_from(range.length).ok().and_then(|length| start.get(..length)) {
            // The copy releases the rest of the read, which the cache would keep without counting it.
            Some(bytes) => Ok(Bytes::copy_from_slice(bytes)),
            None => Ok(self.exactly(pack, range, Some(location)).await?.bytes),
        }
    }

    /// Reads all of `range`, within the memory budget. A range above the budget is read alone.
    async fn exactly(
        &self,
        pack: (&str, PackId),
        range: Placement,
        mut known: Option<Location>,
    ) -> Result<Loaded, ReadError> {
        let length = usize::try_from(range.length).ok().filter(|_| range.length <= GET_MAX_BYTES);
        let length = length.ok_or(PackError::BadIndex)?;
        let share = kib(range.length).min(self.memory_kib);
        let memory = Arc::clone(&self.memory).acquire_many_owned(share);
        // The other half of the deadline is for the read.
        let memory = timeout(self.stores.settings().read.deadline / 2, memory).await;
        let memory = memory.ok().and_then(Result::ok).ok_or(ReadError::Overloaded)?;
        let mut all = BytesMut::new();
        loop {
            let offset = range.offset + all.len() as u64;
            let step = Placement { offset, length: STEP_BYTES.min(range.end() - offset) };
            let (location, bytes) = self.stores.read(pack, step, known).await?;
            if bytes.len() as u64 != step.length {
                return Err(PackError::Truncated.into());
            }
            // A copy has no spare capacity, so the budget and the cache count its real size.
            all.reserve(length - all.len());
            all.extend_from_slice(&bytes);
            if all.len() == length {
                let (bytes, memory) = (all.freeze(), Some(Arc::new(memory)));
                return Ok(Loaded { location, bytes, rows: Arc::default(), memory });
            }
            known = Some(location);
        }
    }
}

fn kib(bytes: u64) -> u32 {
    u32::try_from(bytes.div_ceil(KIB)).unwrap_or(u32::MAX)
}

/// The placement and the SHA-256 of each claim of a pack.
type Rows = Arc<[(Placement, [u8; 32])]>;

/// Decodes a manifest, which must list exactly the `count` claims of `pack`.
fn rows(entry: &[u8], pack: PackId, count: u16) -> Result<Rows, PackError> {
    let manifest = Manifest::decode(entry)?;
    let row = |position| {
        let (row, mut sha256) = (manifest.row(pack.claim(position))?, [0; 32]);
        hex::decode_to_slice(&row.sha256, &mut sha256).ok()?;
        Some((row.placement(), sha256))
    };
    let rows: Option<Arc<[_]>> = (0..count).map(row).collect();
    rows.filter(|rows| rows.len() == manifest.claims.len()).ok_or(PackError::BadManifest)
}
