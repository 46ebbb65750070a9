//! Every RocksDB option that the store sets, each with its reason.
//!
//! Options that durability depends on are fixed. Those that only trade memory for speed are in [`RocksOptions`]. The
//! following must never be enabled, which a test checks against the options file that RocksDB writes:
//!
//! * Pipelined writes: they have deadlocked for other users.
//! * Unordered writes: readers would see gaps.
//! * Manual WAL flush and `wal_bytes_per_sync`: an apply would no longer reach the kernel before it returns, or a sync
//!   would no longer cover it.
//! * A disabled WAL.
//! * Recycled WAL files: old records would follow the tail.
//! * Skipping the flush at recovery: that flush makes the data of a WAL whose fsync failed durable again.

use ankusa_actors::model::cf::Cf;
use rocksdb::{
    BlockBasedOptions, Cache, ColumnFamilyDescriptor, DBCompactionStyle, DBCompressionType,
    DBRecoveryMode, Options,
};

use super::merge;
use super::sizing::Sizing;

const MIB: u64 = 1 << 20;

/// Limit on the total size of a store's memtables, in bytes, regardless of the sizes per column family.
pub const MEMTABLES_MAX_BYTES: u64 = 256 << 20;

/// The bytes of a table or blob file after which the kernel starts writing them to the disk.
const BYTES_PER_SYNC: u64 = 2 * MIB;

/// RocksDB's defaults for the rate limiter: the refill period in microseconds, and the fairness (a compaction takes
/// priority over a flush one time in `RATE_FAIRNESS`).
const RATE_REFILL_US: i64 = 100_000;
const RATE_FAIRNESS: i32 = 10;

/// Sizes in bytes for the column families with small rows: the base level, which flushes are merged into, and its files.
/// The file size doubles with each level, which limits the number of files in the largest levels.
const SMALL_ROWS_LEVEL_BYTES: u64 = 16 * MIB;
const SMALL_ROWS_FILE_BYTES: u64 = 4 * MIB;
const SMALL_ROWS_FILE_GROWTH: i32 = 2;

/// The same sizes for the other column families: RocksDB's defaults. Blob files have the size of table files.
const LEVEL_BYTES: u64 = 256 * MIB;
const FILE_BYTES: u64 = 64 * MIB;

/// Number of levels in a column family: RocksDB's default.
const LEVELS: usize = 7;

/// Size of a memtable's Bloom filter as a fraction of the memtable: about 16 bits per key, for keys of 100 bytes.
const MEMTABLE_FILTER_RATIO: f64 = 0.02;

/// Memtable size of each column family, in bytes. Each has up to two memtables at a time, and the total stays under 256
/// MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteBuffers([usize; Cf::ALL.len()]);

impl WriteBuffers {
    pub fn of_each(bytes: impl Fn(Cf) -> usize) -> Self {
        Self(Cf::ALL.map(bytes))
    }

    pub(super) fn largest_bytes(&self) -> usize {
        Cf::ALL.into_iter().map(|cf| self.of(cf)).max().unwrap_or(0)
    }

    const fn of(&self, cf: Cf) -> usize {
        self.0[cf.index()]
    }
}

impl Default for WriteBuffers {
    /// Gives `hooks` 64 MiB: a larger memtable means fewer, larger files and a longer replay at boot. The other column
    /// families receive far less data.
    fn default() -> Self {
        Self::of_each(|cf| match cf {
            Cf::Hooks => 64 << 20,
            Cf::Index | Cf::Deliveries => 16 << 20,
            Cf::Default | Cf::Archive | Cf::Quarantine | Cf::Audit | Cf::Tenants | Cf::Counters => {
                4 << 20
            }
        })
    }
}

/// The compaction style.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    /// Uses the least disk space and has the cheapest reads.
    Level,
    /// Writes far less, but needs up to twice the disk space during a compaction.
    Universal,
}

/// The tunable options. Read at every open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RocksOptions {
    /// Size of the block cache that all column families share, in bytes; default 64 MiB. The filters of 10^8 dedupe keys
    /// alone take 250 MB. If the cache is too small, every commit reads them from disk.
    pub block_cache_bytes: usize,
    /// Bloom filter size for `index` and `deliveries`, in bits per key, 0 to 64; default 10, at which 1% of lookups read
    /// the disk needlessly. 0 disables the filters. A change does not affect existing files.
    pub bloom_bits_per_key: u32,
    /// Maximum open table files; default 1024. With too few, reads must reopen files. The process needs this many file
    /// descriptors plus 256.
    pub max_open_files: u32,
    pub write_buffers: WriteBuffers,
    /// Defaults to level compaction: hooks are short-lived, and it rewrites mostly keys, not bodies.
    pub compaction: Compaction,
    /// Combined write limit for flushes and compactions, in bytes per second; default 0, unlimited. On a shared disk, their
    /// bursts delay WAL fsyncs.
    pub rate_limit_bytes_per_s: u64,
    /// Maximum concurrent flushes and compactions, at least 1; default 4. Too few stall writes, and too many starve the
    /// commit path.
    pub max_background_jobs: u32,
    /// Timeout for an open, in milliseconds, plus one second per GiB of WAL; default 120000. A value that is too low fails
    /// the open on a slow disk. A timeout is necessary because a corrupt file can make RocksDB loop forever.
    pub open_deadline_ms: u64,
}

impl Default for RocksOptions {
    fn default() -> Self {
        Self {
            block_cache_bytes: 64 << 20,
            bloom_bits_per_key: 10,
            max_open_files: 1_024,
            write_buffers: WriteBuffers::default(),
            compaction: Compaction::Level,
            rate_limit_bytes_per_s: 0,
            max_background_jobs: 4,
            open_deadline_ms: 120_000,
        }
    }
}

impl RocksOptions {
    /// Returns the database's options for a large volume.
    pub(super) fn database(&self) -> Options {
        self.sized_database(Sizing::default())
    }

    pub(super) fn sized_database(&self, sizing: Sizing) -> Options {
        let signed = |count: u32| i32::try_from(count).unwrap_or(i32::MAX);
        let mut options = Options::default();

        // The first boot creates the database. `open` verifies beforehand that no store existed here.
        options.create_if_missing(true);
        // A process killed during the first boot may have created only some of the column families.
        options.create_missing_column_families(true);

        // Corruption is reported as an error as soon as it is read, and never returned as data.
        options.set_paranoid_checks(true);
        // A torn last write is dropped. Corruption before it fails the open.
        options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);

        sizing.limit_database(&mut options);
        // The sum of the sizes per column family may exceed the memory planned for the machine.
        options
            .set_db_write_buffer_size(usize::try_from(MEMTABLES_MAX_BYTES).unwrap_or(usize::MAX));
        // Table files share the file descriptor limit with sockets.
        options.set_max_open_files(signed(self.max_open_files));

        // Flushes must not wait behind compactions, or writes stall.
        options.set_max_background_jobs(signed(self.max_background_jobs));
        if self.rate_limit_bytes_per_s > 0 {
            let rate = i64::try_from(self.rate_limit_bytes_per_s).unwrap_or(i64::MAX);
            options.set_ratelimiter(rate, RATE_REFILL_US, RATE_FAIRNESS);
        }
        // The WAL's fsync would otherwise wait behind that of a complete file. This does not apply to the WAL.
        options.set_bytes_per_sync(BYTES_PER_SYNC);

        // `info_log` writes RocksDB's log. In case RocksDB ever writes one itself, keep at most five files ...
        options.set_keep_log_file_num(5);
        // ... of 16 MiB, or an idle node collects hundreds of megabytes.
        options.set_max_log_file_size(16 << 20);
        options
    }

    /// Returns the options of one column family, for writing its table files outside the database.
    pub fn of_family(&self, cf: Cf) -> Options {
        self.family_options(cf, &Cache::new_lru_cache(self.block_cache_bytes), Sizing::default())
    }

    /// Returns the column families' options for a large volume.
    pub(super) fn families(&self) -> Vec<ColumnFamilyDescriptor> {
        self.sized_families(Sizing::default(), None)
    }

    /// RocksDB does not compact the family `frozen`, and does not stall writes for its growing number of files.
    pub(super) fn sized_families(
        &self,
        sizing: Sizing,
        frozen: Option<Cf>,
    ) -> Vec<ColumnFamilyDescriptor> {
        // One cache for all column families, so that a single limit bounds its memory.
        let cache = Cache::new_lru_cache(self.block_cache_bytes);
        let descriptor = |cf: Cf| {
            let mut options = self.family_options(cf, &cache, sizing);
            options.set_disable_auto_compactions(frozen == Some(cf));
            ColumnFamilyDescriptor::new(cf.name(), options)
        };
        Cf::ALL.into_iter().map(descriptor).collect()
    }

    fn family_options(&self, cf: Cf, cache: &Cache, sizing: Sizing) -> Options {
        let mut options = if cf == Cf::Index { hinted_by_tag() } else { Options::default() };
        options.set_write_buffer_size(self.write_buffers.of(cf));
        options.set_compaction_style(match self.compaction {
            Compaction::Level => DBCompactionStyle::Level,
            Compaction::Universal => DBCompactionStyle::Universal,
        });

        match cf {
            Cf::Hooks | Cf::Quarantine => keep_bodies_in_blobs(&mut options, sizing),
            Cf::Counters => {
                // Rows are a few bytes and often rewritten.
                options.set_compression_type(DBCompressionType::None);
                // Counters are updated with merges, without a read.
                merge::install(&mut options);
            }
            // History stays for days, and its rows repeat their source and sinks.
            Cf::Audit => options.set_compression_type(DBCompressionType::Lz4),
            Cf::Default | Cf::Deliveries | Cf::Index | Cf::Archive | Cf::Tenants => {
                // Rows are small and short-lived: they are gone before compression pays.
                options.set_compression_type(DBCompressionType::None);
            }
        }

        if has_small_rows(cf) {
            // A flush spans every kind of row, so it is merged with the entire base level. With RocksDB's defaults (a 256
            // MiB level, 64 MiB files), that rewrites a backlog of ten million rows repeatedly. A small base level absorbs
            // the flush, and its small files then move down individually.
            sizing.limit_levels(&mut options, SMALL_ROWS_LEVEL_BYTES, SMALL_ROWS_FILE_BYTES);
            options.set_target_file_size_multiplier(SMALL_ROWS_FILE_GROWTH);
        } else {
            sizing.limit_levels(&mut options, LEVEL_BYTES, FILE_BYTES);
        }

        if cf == Cf::Index {
            // Every batch looks up its dedupe keys, most of which are absent. Without a filter, each lookup searches the
            // memtable.
            options.set_memtable_prefix_bloom_ratio(MEMTABLE_FILTER_RATIO);
            options.set_memtable_whole_key_filtering(true);
        }
        options.set_block_based_table_factory(&self.table_options(cf, cache));
        options
    }

    fn table_options(&self, cf: Cf, cache: &Cache) -> BlockBasedOptions {
        let mut tables = BlockBasedOptions::default();
        tables.set_block_cache(cache);
        let is_read_by_point = matches!(cf, Cf::Index | Cf::Deliveries);
        if is_read_by_point && self.bloom_bits_per_key > 0 {
            // Every commit looks up a batch of dedupe keys, most of which are absent.
            tables.set_bloom_filter(f64::from(self.bloom_bits_per_key), false);
            // Filter on the entire key, with no prefix extractor: these column families are also scanned in key order.
            tables.set_whole_key_filtering(true);
            // Charge filter and index blocks to the shared cache, so that they do not grow outside its limit.
            tables.set_cache_index_and_filter_blocks(true);
        }
        tables
    }
}

const fn has_small_rows(cf: Cf) -> bool {
    matches!(cf, Cf::Index | Cf::Deliveries | Cf::Audit)
}

/// Returns the size at which a compaction into the base level of `cf` starts a new table file.
pub(super) fn table_file_bytes(cf: Cf, sizing: Sizing) -> u64 {
    sizing.file_bytes(if has_small_rows(cf) { SMALL_ROWS_FILE_BYTES } else { FILE_BYTES })
}

/// Enables memtable insert hints per key tag. Keys of several kinds are interleaved, and most kinds arrive in key order, so
/// each insert starts from the position of the previous key with the same tag.
fn hinted_by_tag() -> Options {
    // The crate has no setter for this option. The test against the options file checks that RocksDB accepts it.
    let hinted = "memtable_insert_with_hint_prefix_extractor=rocksdb.CappedPrefix.1";
    Options::default().get_options_from_string(hinted).unwrap_or_default()
}

/// Stores bodies in blob files. They are written once, read once or twice and deleted, so compaction should move only keys.
fn keep_bodies_in_blobs(options: &mut Options, sizing: Sizing) {
    // Most hooks are delivered and deleted before their file leaves level 0, so level 0 uses fast compression and deeper
    // levels use dense compression. Envelopes are mostly text. See `compression` for a draining backlog.
    let mut by_level = [DBCompressionType::Zstd; LEVELS];
    by_level[0] = DBCompressionType::Lz4;
    options.set_compression_per_level(&by_level);

    options.set_enable_blob_files(true);
    // Smaller values are cheaper to store inline with their key.
    options.set_min_blob_size(4_096);
    // A blob file is freed only as a unit, so keep it small enough that one old hook does not pin much space.
    options.set_blob_file_size(sizing.file_bytes(FILE_BYTES));
    // See `blob_codec` for a heavy load.
    options.set_blob_compression_type(DBCompressionType::Zstd);

    // Without garbage collection, a blob file remains until its last hook is deleted. By default every compaction would
    // copy the oldest quarter of the backlog, regardless of free space, so only `reclaim` raises the cutoff.
    options.set_enable_blob_gc(true);
    options.set_blob_gc_age_cutoff(0.0);
}
