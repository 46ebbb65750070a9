//! Copies of a simulated disk: a snapshot of its volume, and the files of a checkpoint.

use std::sync::Arc;

use super::{Image, SimDisk, State};
use crate::model::cf::Cf;

impl Image {
    /// Encodes a column family: its index, and then each key and value after its length.
    /// The values that are not intact are empty, which a reader takes for corruption too.
    pub(in crate::ports::sim) fn file(&self, cf: Cf, is_intact: impl Fn(&[u8]) -> bool) -> Vec<u8> {
        let mut file = cf.index().to_le_bytes().to_vec();
        for (key, value) in self.family(cf) {
            let value = if is_intact(key) { value.as_slice() } else { &[] };
            for bytes in [key.as_slice(), value] {
                file.extend_from_slice(&bytes.len().to_le_bytes());
                file.extend_from_slice(bytes);
            }
        }
        file
    }
}

impl SimDisk {
    /// Returns a closed disk with every batch that has been applied to this one.
    pub fn copy(&self) -> Arc<Self> {
        let seen = self.state().seen.clone();
        let corrupt = self.state().corrupt.clone();
        Arc::new(Self {
            state: State { durable: seen.clone(), seen, corrupt, ..State::default() }.into(),
        })
    }

    /// Replaces the rows of a closed disk with the durable rows of `other`.
    pub fn replace_rows(&self, other: &Self) {
        let durable = other.state().durable.clone();
        let mut state = self.state();
        state.durable = durable;
        state.is_sealed = false;
    }

    /// Adds the rows of one `.sst` file of a checkpoint to a closed disk.
    pub fn restore(&self, file: &[u8]) {
        let Some((index, mut rest)) = file.split_first_chunk() else { return };
        let mut next = || {
            let (length, bytes) = rest.split_first_chunk()?;
            let (bytes, after) = bytes.split_at_checked(usize::from_le_bytes(*length))?;
            rest = after;
            Some(bytes.to_vec())
        };
        let mut state = self.state();
        if let Some(family) = state.durable.families.get_mut(usize::from_le_bytes(*index)) {
            Arc::make_mut(family).extend(std::iter::from_fn(|| next().zip(next())));
        }
    }
}
