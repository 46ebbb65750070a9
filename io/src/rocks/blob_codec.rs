//! Adaptive compression of the large bodies in `hooks`.
//!
//! zstd makes a backlog about half as large as LZ4 does, but under a heavy load it takes half of the node's CPU time, and
//! commits stall behind its flushes. The write rate therefore selects the codec. Each blob file records its own, so files
//! of both kinds are read the same way.

use std::time::{Duration, Instant};

use ankusa_actors::model::cf::Cf;
use rocksdb::DB;
use tracing::{debug, warn};

/// The write rate is measured over this many bytes. It is a quarter of the default memtable, so that a burst is detected
/// before its first flush.
const SAMPLE_BYTES: usize = 16 << 20;

/// A sample that takes less selects LZ4: 32 MiB per second.
const FAST_WITHIN: Duration = Duration::from_millis(500);

/// A sample that takes longer selects zstd: 8 MiB per second. The gap limits changes, which each write an options file.
const DENSE_AFTER: Duration = Duration::from_secs(2);

/// Selects the codec of the next blob files. The commit thread owns it.
pub(super) struct BlobCodec {
    /// False at open.
    is_fast: bool,
    sample_start: Instant,
    sample_bytes: usize,
}

impl BlobCodec {
    pub(super) const fn new(now: Instant) -> Self {
        Self { is_fast: false, sample_start: now, sample_bytes: 0 }
    }

    /// Counts a commit of `bytes`, and changes the codec if the write rate calls for it.
    pub(super) fn adapt(&mut self, db: &DB, bytes: usize, now: Instant) {
        self.sample_bytes = self.sample_bytes.saturating_add(bytes);
        if self.sample_bytes < SAMPLE_BYTES {
            return;
        }
        let took = now.saturating_duration_since(self.sample_start);
        self.sample_start = now;
        self.sample_bytes = 0;

        let threshold = if self.is_fast { DENSE_AFTER } else { FAST_WITHIN };
        let is_fast = took < threshold;
        if is_fast == self.is_fast {
            return;
        }

        let Some(family) = db.cf_handle(Cf::Hooks.name()) else { return };
        // An option takes effect even if the call then fails to write the options file, which no open reads.
        self.is_fast = is_fast;
        let codec = if is_fast { "kLZ4Compression" } else { "kZSTD" };
        match db.set_options_cf(family, &[("blob_compression_type", codec)]) {
            Ok(()) => debug!(codec, "changed the compression of large bodies"),
            Err(error) => warn!(%error, "cannot change the compression of large bodies"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rocks::{RocksOptions, stats};

    #[test]
    fn a_heavy_load_selects_lz4_until_it_has_subsided_and_every_body_stays_readable() {
        let (directory, options) = (tempfile::tempdir().unwrap(), RocksOptions::default());
        let db =
            DB::open_cf_descriptors(&options.database(), &directory, options.families()).unwrap();
        let hooks = db.cf_handle(Cf::Hooks.name()).unwrap();
        let body = format!("{:?}", [(); 500].map(|()| ("id", rand::random::<u64>()))).into_bytes();
        let (mut now, mut stored) = (Instant::now(), 0);
        let mut codec = BlobCodec::new(now);
        let sizes = [(0u8, 1_000), (1, 400), (2, 1_000), (3, 2_100)].map(|(key, took_ms)| {
            for _ in 0..2 {
                now += Duration::from_millis(took_ms / 2);
                codec.adapt(&db, SAMPLE_BYTES / 2, now);
            }
            db.put_cf(hooks, [key], &body).unwrap();
            db.flush_cf(hooks).unwrap();
            let total = stats::property(&db, Cf::Hooks, "rocksdb.total-blob-file-size").unwrap();
            total - std::mem::replace(&mut stored, total)
        });
        let [moderate, heavy, moderate_after_heavy, light] = sizes;
        assert!(heavy > moderate, "{sizes:?}");
        assert_eq!((moderate_after_heavy, light), (heavy, moderate));
        assert!((0..4u8).all(|key| db.get_cf(hooks, [key]).unwrap().unwrap() == body));
    }
}
