//! Adaptive compression of the `hooks` column family below level 0.
//!
//! A stalled backlog is worth compressing with zstd. A draining backlog is not: its hooks are deleted seconds later, and
//! compression takes CPU from the deliveries that drain it. Each block records its own compression type, so files of both
//! kinds are read the same way.

use ankusa_actors::model::cf::Cf;
use rocksdb::DB;
use tracing::warn;

use super::stats::count_entries;

/// A backlog counts as draining if at least one in this many entries of the latest flushes is a tombstone.
const ENTRIES_PER_TOMBSTONE: u64 = 4;

/// Minimum number of level 0 entries for a meaningful sample.
const ENTRIES_MIN: u64 = 4_096;

/// The current compression setting of the `hooks` column family.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum HooksCompression {
    /// The setting at open.
    #[default]
    Dense,
    Fast,
}

impl HooksCompression {
    /// Selects the compression from the share of tombstones in the level 0 files.
    pub(super) fn adapt(&mut self, db: &DB) {
        let level_0 = count_entries(db, Cf::Hooks, ..=0);
        if level_0.entries < ENTRIES_MIN {
            return;
        }
        let is_backlog_draining = level_0.tombstones >= level_0.entries / ENTRIES_PER_TOMBSTONE;
        let wanted = if is_backlog_draining { Self::Fast } else { Self::Dense };
        if wanted == *self {
            return;
        }

        let Some(family) = db.cf_handle(Cf::Hooks.name()) else { return };
        // Recorded even if the call fails: it fails at the options file, which is written last and which no open reads.
        *self = wanted;
        if let Err(error) =
            db.set_options_cf(family, &[("compression_per_level", wanted.by_level())])
        {
            warn!(%error, "cannot change the compression of hooks");
        }
    }

    /// The value of `compression_per_level`. The last entry also applies to all deeper levels.
    const fn by_level(self) -> &'static str {
        match self {
            Self::Dense => "kLZ4Compression:kZSTD",
            Self::Fast => "kLZ4Compression",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rocks::RocksOptions;

    #[test]
    fn a_draining_backlog_is_compressed_fast_and_a_stalled_one_densely() {
        let (directory, options) = (tempfile::tempdir().unwrap(), RocksOptions::default());
        let db =
            DB::open_cf_descriptors(&options.database(), &directory, options.families()).unwrap();
        let (hooks, mut compression) =
            (db.cf_handle(Cf::Hooks.name()).unwrap(), HooksCompression::default());
        let sizes = [0, ENTRIES_MIN, 0].map(|delivered| {
            for seq in 0..ENTRIES_MIN {
                db.put_cf(
                    hooks,
                    seq.to_be_bytes(),
                    format!("{:?}", [seq; 8].map(|_| rand::random::<u64>())),
                )
                .unwrap();
            }
            (0..delivered)
                .for_each(|seq| db.delete_cf(hooks, (ENTRIES_MIN + seq).to_be_bytes()).unwrap());
            db.flush_cf(hooks).unwrap();
            compression.adapt(&db);
            db.compact_range_cf(hooks, None::<&[u8]>, None::<&[u8]>);
            db.live_files().unwrap().iter().map(|file| file.size).sum::<usize>()
        });
        let [stalled, draining, stalled_again] = sizes;
        assert!(stalled.max(stalled_again) < draining * 3 / 4, "{sizes:?}");
    }
}
