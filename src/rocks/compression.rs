//! How well hooks are compressed below level 0.
//!
//! A backlog that stands is worth zstd. One that is being delivered is not: its hooks are gone seconds later, and the CPU
//! is taken from the deliveries that would end it. Each block names its own compression, so files of both kinds are read
//! alike.

use ankusa_actors::model::cf::Cf;
use rocksdb::DB;
use tracing::warn;

use super::stats::entries_and_tombstones;

/// A backlog moves if one in so many entries of the latest flushes deletes a hook.
const ENTRIES_A_TOMBSTONE: u64 = 4;

/// Fewer tell nothing.
const ENTRIES_MIN: u64 = 4_096;

/// What the `hooks` family is set to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Compression {
    /// As it is opened.
    #[default]
    Dense,
    Fast,
}

impl Compression {
    /// Sets what suits the files of level 0.
    pub(super) fn follow(&mut self, db: &DB) {
        let (entries, tombstones) = entries_and_tombstones(db, Cf::Hooks, ..=0);
        let suits =
            if tombstones >= entries / ENTRIES_A_TOMBSTONE { Self::Fast } else { Self::Dense };
        if entries < ENTRIES_MIN || suits == *self {
            return;
        }
        let Some(family) = db.cf_handle(Cf::Hooks.name()) else { return };
        // Also where it fails: that is at the options file, which is written last and which no open reads.
        *self = suits;
        if let Err(error) =
            db.set_options_cf(family, &[("compression_per_level", suits.by_level())])
        {
            warn!(%error, "a change of the compression of hooks failed");
        }
    }

    /// The last holds for the levels below it.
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
    fn a_backlog_is_compressed_fast_while_it_moves_and_well_once_it_stands() {
        let (directory, options) = (tempfile::tempdir().unwrap(), RocksOptions::default());
        let db =
            DB::open_cf_descriptors(&options.database(), &directory, options.families()).unwrap();
        let (hooks, mut compression) =
            (db.cf_handle(Cf::Hooks.name()).unwrap(), Compression::default());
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
            compression.follow(&db);
            db.compact_range_cf(hooks, None::<&[u8]>, None::<&[u8]>);
            db.live_files().unwrap().iter().map(|file| file.size).sum::<usize>()
        });
        let [stands, moves, stands_again] = sizes;
        assert!(stands.max(stands_again) < moves * 3 / 4, "{sizes:?}");
    }
}
