//! The archive as seen in a bucket: its objects decoded by key, and their history.

pub mod objects;

use std::collections::{BTreeMap, BTreeSet};

use self::objects::{Index, Manifest, Segment};
use crate::ledger::Digest;
use crate::rows::Refusal;

/// The file name of a day manifest.
pub const MANIFEST: &str = "_manifest.json";

/// The archive objects of one bucket. Update it with every object that is new or has changed.
#[derive(Clone, Debug, Default)]
pub struct Bucket {
    /// By key, without the extension.
    pub segments: BTreeMap<String, Segment>,
    /// By key, without the extension.
    pub indexes: BTreeMap<String, Index>,
    /// By directory, without the trailing slash.
    pub manifests: BTreeMap<String, Manifest>,
    /// Segments whose hooks have left the evidence. See [`Self::settle`].
    pub settled: BTreeSet<String>,
    /// Objects that do not decode, were overwritten with other bytes, or disappeared.
    pub faults: Vec<String>,
    digests: BTreeMap<String, Digest>,
    /// The number of frames that [`Self::forget`] dropped from each segment.
    forgotten: BTreeMap<String, u64>,
}

impl Bucket {
    /// Records the current bytes of an object. Keys outside the archive are ignored.
    pub fn update(&mut self, key: &str, bytes: &[u8]) {
        if !key.contains("archive/v1/") {
            return;
        }
        let digest = Digest::of(bytes);
        match self.digests.insert(key.to_owned(), digest) {
            Some(before) if before == digest => return,
            Some(_) if !key.ends_with(MANIFEST) => {
                self.faults.push(format!("{key} was overwritten with other bytes"));
            }
            Some(_) | None => {}
        }
        if let Err(why) = self.decode(key, bytes) {
            self.faults.push(format!("{key} {why}"));
        }
    }

    /// Records which objects exist now. Without retention, none may disappear.
    pub fn check_present(&mut self, exists: impl Fn(&str) -> bool) {
        let missing = self.digests.extract_if(.., |key, _| !exists(key));
        self.faults.extend(missing.map(|(key, _)| format!("{key} has disappeared")));
    }

    /// Removes the hooks archived so far from the evidence, when the ledgers drop their requests.
    pub fn settle(&mut self) {
        self.settled.extend(self.segments.keys().cloned());
    }

    /// Frees the frames and index entries of the settled segments. Their keys, totals and digests are still checked.
    pub fn forget(&mut self) {
        for stem in &self.settled {
            if let Some(segment) = self.segments.get_mut(stem) {
                let frames = std::mem::take(&mut segment.frames);
                self.forgotten.entry(stem.clone()).or_insert(objects::len(&frames));
            }
            self.indexes.entry(stem.clone()).and_modify(Index::clear);
        }
    }

    /// Returns the number of hooks in a segment, including forgotten ones.
    #[must_use]
    pub fn hooks_in(&self, stem: &str) -> u64 {
        let frames = || self.segments.get(stem).map_or(0, |segment| objects::len(&segment.frames));
        self.forgotten.get(stem).copied().unwrap_or_else(frames)
    }

    /// Iterates over the segments that are not settled.
    pub fn recent(&self) -> impl Iterator<Item = (&String, &Segment)> {
        self.segments.iter().filter(|(stem, _)| !self.settled.contains(*stem))
    }

    fn decode(&mut self, key: &str, bytes: &[u8]) -> Result<(), Refusal> {
        if let Some(stem) = key.strip_suffix(".seg") {
            self.segments.insert(stem.to_owned(), objects::segment(stem, bytes)?);
        } else if let Some(stem) = key.strip_suffix(".idx") {
            self.indexes.insert(stem.to_owned(), objects::index(bytes)?);
        } else if let Some((directory, MANIFEST)) = key.rsplit_once('/') {
            self.manifests.insert(directory.to_owned(), objects::manifest(bytes)?);
        } else {
            return Err("is not a segment, an index or a manifest".to_owned());
        }
        Ok(())
    }
}
