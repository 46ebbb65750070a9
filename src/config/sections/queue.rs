//! Section `queue`: local storage of hooks.

use ankusa_actors::model::cf::Cf;
use ankusa_actors::upkeep::DlqConfig;
use serde::{Deserialize, Serialize};

use crate::config::schema::{GIB, Kind, MANY, MAX_BUDGET_BYTES, MAX_DAYS, MAX_KEYS, over_zero};
use crate::config::{Config, ConfigError};

/// The lowest allowed rate limit for flushes and compactions.
const MIN_RATE_BYTES_PER_S: u64 = 1 << 20;

/// Section `queue`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct QueueConfig {
    /// The encoding of new hook values and delivery rows, 0 or 1. Both are always readable. Releases older than the one
    /// that introduced version 1 cannot read it, so the first hook written with it prevents a rollback to them.
    pub value_version: u8,
    pub dlq: DlqConfig,
    pub rocksdb: RocksdbConfig,
}

/// Section `queue.rocksdb`: read at every open and reopen of the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RocksdbConfig {
    /// The size of the block cache that all column families share, in bytes, > 0.
    pub block_cache_bytes: usize,
    /// Bloom filter bits per key for the column families `index` and `deliveries`, 0 to 64; 0 disables the filter. Ten
    /// bits cost about 1.25 bytes per key and let 1% of lookups of absent keys reach the disk.
    pub bloom_bits_per_key: u32,
    /// The maximum number of open SST files, 64 to 1000000. The file descriptor limit must cover these and the sockets.
    pub max_open_files: u32,
    /// The memtable size of the column family `hooks`, in bytes, >= 65536. Each column family can have two memtables.
    /// `index` and `deliveries` use a quarter of this size and the others a sixteenth, unless `write_buffers` overrides
    /// it.
    pub write_buffer_bytes: usize,
    pub write_buffers: WriteBuffersConfig,
    pub compaction_style: CompactionStyle,
    /// The combined write rate limit of flushes and compactions, in bytes per second, >= 1048576; 0 for no limit.
    pub rate_limit_bytes_per_s: u64,
    /// The maximum number of concurrent flushes and compactions, > 0.
    pub max_background_jobs: u32,
}

/// `queue.rocksdb.compaction_style`: the strategy by which RocksDB merges SST files.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CompactionStyle {
    /// Leveled compaction: the least disk space and the cheapest reads.
    #[default]
    Level,
    /// Merges entire sorted runs: much lower write amplification, but up to twice the disk space during a compaction.
    Universal,
}

/// Section `queue.rocksdb.write_buffers`: the memtable size of each column family, in bytes, >= 65536. `None` uses the
/// column family's share of `write_buffer_bytes`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WriteBuffersConfig {
    pub default_bytes: Option<usize>,
    pub hooks_bytes: Option<usize>,
    pub deliveries_bytes: Option<usize>,
    pub index_bytes: Option<usize>,
    pub archive_bytes: Option<usize>,
    pub quarantine_bytes: Option<usize>,
    pub audit_bytes: Option<usize>,
    pub tenants_bytes: Option<usize>,
    pub counters_bytes: Option<usize>,
}

impl RocksdbConfig {
    /// The smallest memtable size that RocksDB supports.
    pub(crate) const MIN_WRITE_BUFFER_BYTES: usize = 65_536;

    /// Returns the memtable size of a column family, in bytes.
    pub(crate) fn write_buffer_of(&self, cf: Cf) -> usize {
        let own = &self.write_buffers;
        let whole = self.write_buffer_bytes;
        let (set, share) = match cf {
            Cf::Hooks => (own.hooks_bytes, whole),
            Cf::Index => (own.index_bytes, whole / 4),
            Cf::Deliveries => (own.deliveries_bytes, whole / 4),
            Cf::Default => (own.default_bytes, whole / 16),
            Cf::Archive => (own.archive_bytes, whole / 16),
            Cf::Quarantine => (own.quarantine_bytes, whole / 16),
            Cf::Audit => (own.audit_bytes, whole / 16),
            Cf::Tenants => (own.tenants_bytes, whole / 16),
            Cf::Counters => (own.counters_bytes, whole / 16),
        };
        set.unwrap_or(share.max(Self::MIN_WRITE_BUFFER_BYTES))
    }
}

impl Default for RocksdbConfig {
    fn default() -> Self {
        Self {
            block_cache_bytes: 64 << 20,
            bloom_bits_per_key: 10,
            max_open_files: 1_024,
            write_buffer_bytes: 64 << 20,
            write_buffers: WriteBuffersConfig::default(),
            compaction_style: CompactionStyle::Level,
            rate_limit_bytes_per_s: 0,
            max_background_jobs: 4,
        }
    }
}

const WRITE_BUFFER: Kind = Kind::Whole { min: 65_536, max: 64 * GIB };
const OWN_WRITE_BUFFER: Kind = Kind::WholeOrNull { min: 65_536, max: 64 * GIB };

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("value_version", Kind::Whole { min: 0, max: 1 }),
    ("dlq.max_rows", Kind::WholeOrNull { min: 1, max: MAX_KEYS }),
    ("dlq.max_bytes", Kind::WholeOrNull { min: 1, max: 1 << 50 }),
    ("dlq.retention_days", Kind::WholeOrNull { min: 1, max: MAX_DAYS }),
    ("rocksdb.block_cache_bytes", over_zero(MAX_BUDGET_BYTES)),
    ("rocksdb.bloom_bits_per_key", Kind::Whole { min: 0, max: 64 }),
    ("rocksdb.max_open_files", Kind::Whole { min: 64, max: MANY }),
    ("rocksdb.write_buffer_bytes", WRITE_BUFFER),
    ("rocksdb.write_buffers.default_bytes", OWN_WRITE_BUFFER),
    ("rocksdb.write_buffers.hooks_bytes", OWN_WRITE_BUFFER),
    ("rocksdb.write_buffers.deliveries_bytes", OWN_WRITE_BUFFER),
    ("rocksdb.write_buffers.index_bytes", OWN_WRITE_BUFFER),
    ("rocksdb.write_buffers.archive_bytes", OWN_WRITE_BUFFER),
    ("rocksdb.write_buffers.quarantine_bytes", OWN_WRITE_BUFFER),
    ("rocksdb.write_buffers.audit_bytes", OWN_WRITE_BUFFER),
    ("rocksdb.write_buffers.tenants_bytes", OWN_WRITE_BUFFER),
    ("rocksdb.write_buffers.counters_bytes", OWN_WRITE_BUFFER),
    ("rocksdb.compaction_style", Kind::Word(&["level", "universal"])),
    ("rocksdb.rate_limit_bytes_per_s", Kind::Whole { min: 0, max: MAX_BUDGET_BYTES }),
    ("rocksdb.max_background_jobs", over_zero(64)),
];

pub(super) fn check(config: &Config, errors: &mut Vec<ConfigError>) {
    let rate = config.queue.rocksdb.rate_limit_bytes_per_s;
    // At a lower rate, flushes never catch up and all writes stop.
    if (1..MIN_RATE_BYTES_PER_S).contains(&rate) {
        let constraint = format!("0 or >= {MIN_RATE_BYTES_PER_S}");
        let key = "queue.rocksdb.rate_limit_bytes_per_s";
        errors.push(ConfigError::must(key, constraint, rate.to_string()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_family_takes_its_share_of_the_buffer_unless_it_has_one_of_its_own() {
        let mut config = RocksdbConfig { write_buffer_bytes: 32 << 20, ..RocksdbConfig::default() };
        let of = |config: &RocksdbConfig| Cf::ALL.map(|cf| (cf.name(), config.write_buffer_of(cf)));
        let shares = of(&config);
        let share = |name| shares.iter().find(|(family, _)| *family == name).unwrap().1;
        assert_eq!(
            (share("hooks"), share("index"), share("deliveries")),
            (32 << 20, 8 << 20, 8 << 20)
        );
        assert_eq!(
            (share("default"), share("counters"), share("audit")),
            (2 << 20, 2 << 20, 2 << 20)
        );
        config.write_buffer_bytes = RocksdbConfig::MIN_WRITE_BUFFER_BYTES;
        assert!(of(&config).iter().all(|(_, bytes)| *bytes == 65_536), "{:?}", of(&config));
        let each = Some(3 << 20);
        config.write_buffers = WriteBuffersConfig {
            default_bytes: each,
            hooks_bytes: each,
            deliveries_bytes: each,
            index_bytes: each,
            archive_bytes: each,
            quarantine_bytes: each,
            audit_bytes: each,
            tenants_bytes: each,
            counters_bytes: each,
        };
        assert!(of(&config).iter().all(|(_, bytes)| *bytes == 3 << 20), "{:?}", of(&config));
    }
}
