//! Fetches the hooks that a 0.3 node archived. Its segments have no index object, so the import stored each hook's location.
//! Retention deletes the locations, but not the segments.

use super::fetch::{FoundHook, HookLocation};
use super::{Archive, ArchiveError};
use crate::model::archive::{Codec, Location, Raw};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::etf::{EtfError, Reader};
use crate::model::ids::{HookId, Seq};
use crate::model::keys::LegacyLocationKey;
use crate::ports::Lane;
use crate::store::{after, scan};

/// The locations that one batch deletes.
const PAGE_ROWS: usize = 1_000;

impl Archive {
    pub(super) async fn imported(&self, id: HookId) -> Result<Option<FoundHook>, ArchiveError> {
        let key = LegacyLocationKey(id.as_str().as_bytes()).encode();
        let row = self.store.multi_get(Cf::Archive, vec![key.clone()]).await?.pop().flatten();
        let Some(row) = row else { return Ok(None) };
        let (segment, at) =
            decode(&row).map_err(|_| ArchiveError::row(Cf::Archive, &key, "undecodable"))?;
        let envelope = self.bucket.hook(segment, Some(Raw.name()), at, id).await?;
        let location = HookLocation::Archive(segment.to_owned());
        Ok(Some(FoundHook { envelope, seq: Some(at.seq), location }))
    }

    /// Deletes the locations of the hooks that were received before `cutoff_ms`. An id without a time never expires.
    pub(super) async fn expire_imported(&self, cutoff_ms: u64) -> Result<(), ArchiveError> {
        // Ids sort by time.
        let end = LegacyLocationKey(HookId::v7(cutoff_ms, 0).as_str().as_bytes()).encode();
        let mut start = vec![LegacyLocationKey::TAG];
        loop {
            let page = self.store.scan(scan(Cf::Archive, start..end.clone(), PAGE_ROWS)).await?;

            let mut batch = Batch::default();
            for (key, _) in page.pairs.iter().filter(|(key, _)| id_of(key).is_some()) {
                batch.delete(Cf::Archive, key);
            }
            if !batch.is_empty() {
                self.store.apply(batch, Lane::Background).await?;
            }

            match page.pairs.last() {
                Some((last, _)) if page.more => start = after(last),
                Some(_) | None => return Ok(()),
            }
        }
    }
}

fn id_of(key: &[u8]) -> Option<HookId> {
    HookId::parse(std::str::from_utf8(LegacyLocationKey::decode(key)?.0).ok()?)
}

/// Decodes the term `{segment_key, offset, length, seq}`.
fn decode(row: &[u8]) -> Result<(&str, Location), EtfError> {
    let mut term = Reader::versioned(row)?;
    term.tuple(4)?;
    let segment = term.text()?;
    let at = Location { offset: term.uint()?, length: term.uint()?, seq: Seq(term.uint()?) };
    term.end()?;
    Ok((segment, at))
}
