//! Fits the memory budgets to the memory that the process may use. Otherwise the kernel kills the process under load.

use std::path::{Path, PathBuf};

use ankusa_actors::model::cf::Cf;
use tracing::{info, warn};

use super::allocators;
use crate::config::{Config, Role, WalType};
use crate::rocks::MEMTABLES_MAX_BYTES;

/// Memory that the process needs in addition to its budgets: code, threads, connections and file metadata.
const BASE_BYTES: u64 = 128 << 20;

/// The copies of recent hooks that the archive keeps, in addition to two segments.
const ARCHIVE_COPIES_BYTES: u64 = 64 << 20;

/// The records that are being written to the intake log, or copied to it after an outage.
const INTAKE_LOG_BYTES: u64 = 48 << 20;

/// Below this limit, the memory that the allocator keeps for reuse can get the process killed.
const SCARCE_BYTES: u64 = 768 << 20;

/// Reduced budgets get this fraction of the remaining memory. Copies of bodies and the allocator need the rest.
const BUDGETS_SHARE: u64 = 2;

/// The largest factor by which a budget is reduced.
const MAX_DIVISOR: u64 = 16;

/// The smallest budget for incoming bodies. It holds the largest hook of a provider's preset.
const MIN_INCOMING_BYTES: usize = 32 << 20;

/// The budgets of a process that runs next to a node: for deliveries in flight, and for the block cache and each memtable.
const SMALL_INFLIGHT_BYTES: usize = 16 << 20;
const SMALL_BUFFER_BYTES: usize = 8 << 20;

/// Returns the configuration, with its default budgets reduced if the memory requires that. Warns if it still does not fit.
/// Also configures the allocators, unless memory is plentiful.
pub(crate) fn fitted(config: &Config) -> Config {
    let Some(MemoryLimit { source, bytes }) = lowest_limit(Path::new("/")) else {
        return config.clone();
    };
    if budget(config) > bytes / BUDGETS_SHARE {
        allocators::return_large_blocks();
    }
    if bytes < SCARCE_BYTES {
        allocators::return_free_pages();
    }

    let fitted = fit(config, bytes);
    let budget = budget(&fitted);
    if budget > bytes {
        warn!(
            "the budgets come to {budget} bytes of memory, and {source} allows {bytes}: the kernel may kill this node \
             under load; raise the limit, or lower queue.rocksdb.block_cache_bytes, batcher.max_queue_bytes, \
             http.max_body_memory_bytes or dispatch.max_inflight_bytes"
        );
    } else if fitted != *config {
        info!(
            limit_bytes = bytes,
            limited_by = source,
            budgets_bytes = budget,
            "reduced the default memory budgets to fit the memory limit"
        );
    }
    fitted
}

/// Returns the configuration with the budgets of a process that runs next to a node, and configures the allocators.
pub(crate) fn small(config: &Config) -> Config {
    allocators::return_large_blocks();
    let mut small = config.clone();
    let Config { dispatch, queue, .. } = &mut small;
    dispatch.max_inflight_bytes = dispatch.max_inflight_bytes.min(SMALL_INFLIGHT_BYTES);
    queue.rocksdb.block_cache_bytes = SMALL_BUFFER_BYTES;
    queue.rocksdb.write_buffer_bytes = SMALL_BUFFER_BYTES;
    queue.rocksdb.write_buffers = Default::default();
    small
}

pub(super) fn limit_bytes() -> Option<u64> {
    lowest_limit(Path::new("/")).map(|limit| limit.bytes)
}

/// Returns the memory of a process that the kernel cannot reclaim, in bytes.
pub(super) fn used_by(pid: u32) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    bytes_of(&status, "RssAnon:").unwrap_or(0)
}

/// Describes a limit under which even the reduced budgets do not fit.
pub(crate) fn shortage(config: &Config) -> Option<String> {
    let MemoryLimit { source, bytes } = lowest_limit(Path::new("/"))?;
    let budget = budget(&fit(config, bytes));
    (budget > bytes).then(|| {
        format!("the node can use {budget} bytes of memory, and {source} allows {bytes}; raise the limit")
    })
}

/// Reduces each budget that has its default value, if the budgets exceed `limit_bytes`.
fn fit(config: &Config, limit_bytes: u64) -> Config {
    let fixed = fixed_bytes(config);
    let reducible = budget(config) - fixed;
    let divisor_without = |reserved: u64| {
        let available = limit_bytes.saturating_sub(reserved);
        if reducible <= available {
            return 1;
        }
        reducible.div_ceil((available / BUDGETS_SHARE).max(1)).min(MAX_DIVISOR)
    };

    // A smaller budget for ingest rejects hooks, so only the other budgets make room for the archive and the intake log.
    let mut fitted = config.clone();
    reduce_ingest_budgets(&mut fitted, divisor_without(BASE_BYTES));
    reduce_other_budgets(&mut fitted, divisor_without(fixed));
    fitted
}

/// Each of these budgets must still hold the largest body that a source accepts.
fn reduce_ingest_budgets(config: &mut Config, divisor: u64) {
    let bodies = config.sources.values().filter_map(|source| source.max_body_bytes);
    let largest_body = bodies.fold(config.http.max_body_bytes.max(MIN_INCOMING_BYTES), usize::max);

    let default = Config::default();
    for (bytes, default) in [
        (&mut config.http.max_body_memory_bytes, default.http.max_body_memory_bytes),
        (&mut config.batcher.max_queue_bytes, default.batcher.max_queue_bytes),
        (&mut config.wal.max_inflight_bytes, default.wal.max_inflight_bytes),
    ] {
        if *bytes == default {
            *bytes = divided(default, divisor).max(largest_body).min(default);
        }
    }
}

fn reduce_other_budgets(config: &mut Config, divisor: u64) {
    let default = Config::default();
    let Config { dispatch, queue, claim_check: claims, .. } = config;
    for (bytes, default) in [
        (&mut dispatch.max_inflight_bytes, default.dispatch.max_inflight_bytes),
        (&mut queue.rocksdb.block_cache_bytes, default.queue.rocksdb.block_cache_bytes),
        (&mut queue.rocksdb.write_buffer_bytes, default.queue.rocksdb.write_buffer_bytes),
    ] {
        if *bytes == default {
            *bytes = divided(default, divisor);
        }
    }

    if claims.read_max_memory_bytes == default.claim_check.read_max_memory_bytes {
        claims.read_max_memory_bytes /= divisor;
    }
    if claims.read_cache_bytes == default.claim_check.read_cache_bytes {
        claims.read_cache_bytes /= divisor;
    }
}

fn divided(bytes: usize, divisor: u64) -> usize {
    usize::try_from(bytes as u64 / divisor).unwrap_or(bytes)
}

/// Returns the node's memory use when every bounded buffer is full, in bytes.
fn budget(config: &Config) -> u64 {
    let mut bytes = fixed_bytes(config);
    if config.has_store() {
        bytes = bytes.saturating_add(store_budget(config));
    }
    if config.has_role(Role::Edge) {
        bytes = bytes.saturating_add(ingest_budget(config));
    }
    if config.has_role(Role::Dispatch) {
        bytes = bytes.saturating_add(config.dispatch.max_inflight_bytes as u64);
    }
    if config.has_role(Role::ClaimCheck) {
        let claims = &config.claim_check;
        bytes = bytes.saturating_add(claims.read_max_memory_bytes + claims.read_cache_bytes);
    }
    bytes
}

/// Returns the part of the budget that is never reduced.
fn fixed_bytes(config: &Config) -> u64 {
    let mut bytes = BASE_BYTES;
    if config.has_role(Role::Storage) {
        bytes += ARCHIVE_COPIES_BYTES + 2 * config.storage.roll_bytes;
    }
    if config.wal.kind == WalType::Dual {
        bytes += INTAKE_LOG_BYTES;
    }
    bytes
}

fn store_budget(config: &Config) -> u64 {
    let rocksdb = &config.queue.rocksdb;
    // Each column family has up to two memtables.
    let memtables: u64 = Cf::ALL.into_iter().map(|cf| 2 * rocksdb.write_buffer_of(cf) as u64).sum();
    memtables.min(MEMTABLES_MAX_BYTES) + rocksdb.block_cache_bytes as u64
}

/// Returns the bytes of the bodies that are being received, and of the hooks that wait for their ack.
fn ingest_budget(config: &Config) -> u64 {
    let waiting = match config.direct() {
        Some(direct) => direct.max_inflight_bytes as u64,
        None => {
            let batcher = &config.batcher;
            let queued = (batcher.partitions as u64).saturating_mul(batcher.max_queue_bytes as u64);
            let groups = 2_u64.saturating_mul(batcher.group_commit_max_bytes as u64);
            queued.saturating_add(groups)
        }
    };
    waiting.saturating_add(config.http.max_body_memory_bytes as u64)
}

/// A limit on the process's memory, and its origin.
#[derive(Debug, PartialEq, Eq)]
struct MemoryLimit {
    source: String,
    bytes: u64,
}

/// Returns the lowest of the cgroup limits (v1 or v2) and the machine's memory, or `None` if none can be read. `root` is
/// the root of the file system.
fn lowest_limit(root: &Path) -> Option<MemoryLimit> {
    let groups = std::fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    let of_groups = groups.lines().filter_map(|line| cgroup_limits(root, line)).flatten();

    let machine = std::fs::read_to_string(root.join("proc/meminfo")).unwrap_or_default();
    let of_machine = bytes_of(&machine, "MemTotal:")
        .map(|bytes| MemoryLimit { source: "this machine".into(), bytes });

    of_groups.chain(of_machine).min_by_key(|limit| limit.bytes)
}

/// Returns the limits of the cgroup in a line of `/proc/self/cgroup` and of its ancestors. All of them apply.
fn cgroup_limits(root: &Path, line: &str) -> Option<Vec<MemoryLimit>> {
    let mut fields = line.splitn(3, ':');
    let _hierarchy = fields.next()?;
    let controllers = fields.next()?;
    let group = fields.next()?;

    let (mount, file) = match controllers {
        // Version 2 has one hierarchy, and names no controller.
        "" => ("sys/fs/cgroup", "memory.max"),
        of_v1 if of_v1.split(',').any(|name| name == "memory") => {
            ("sys/fs/cgroup/memory", "memory.limit_in_bytes")
        }
        _without_memory => return None,
    };

    let group = Path::new(group.trim_start_matches('/'));
    let limit = |group: &Path| {
        let path = root.join(mount).join(group).join(file);
        let bytes = std::fs::read_to_string(&path).ok()?.trim().parse().ok()?;
        let shown: PathBuf = Path::new("/").join(path.strip_prefix(root).ok()?);
        Some(MemoryLimit { source: shown.display().to_string(), bytes })
    };
    Some(group.ancestors().filter_map(limit).collect())
}

/// Reads a size from a file in the format of `/proc/meminfo`.
fn bytes_of(text: &str, label: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(label))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn machine(files: &[(&str, &str)]) -> tempfile::TempDir {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        root
    }

    fn bound(files: &[(&str, &str)]) -> Option<(String, u64)> {
        lowest_limit(machine(files).path()).map(|bound| (bound.source, bound.bytes))
    }

    const MEMINFO: (&str, &str) = ("proc/meminfo", "MemTotal:        2048 kB\nMemFree: 1 kB\n");

    #[test]
    fn without_a_group_the_machine_is_the_bound() {
        assert_eq!(bound(&[MEMINFO]), Some(("this machine".to_owned(), 2_097_152)));
        assert_eq!(bound(&[]), None);
    }

    #[test]
    fn a_group_and_every_group_above_it_binds() {
        let own = ("proc/self/cgroup", "0::/a.slice/b.service\n");
        let unlimited = ("sys/fs/cgroup/a.slice/b.service/memory.max", "max\n");
        let above = ("sys/fs/cgroup/a.slice/memory.max", "1000\n");
        assert_eq!(
            bound(&[MEMINFO, own, unlimited, above]),
            Some(("/sys/fs/cgroup/a.slice/memory.max".to_owned(), 1_000))
        );
        let larger = ("sys/fs/cgroup/a.slice/memory.max", "9000000\n");
        let machine = Some(("this machine".to_owned(), 2_097_152));
        assert_eq!(bound(&[MEMINFO, own, unlimited, larger]), machine);
    }

    #[test]
    fn a_group_of_the_first_version_is_under_its_controller() {
        let own = ("proc/self/cgroup", "4:cpu,cpuacct:/x\n3:memory,hugetlb:/x\n0::/\n");
        let limit = ("sys/fs/cgroup/memory/x/memory.limit_in_bytes", "4096\n");
        assert_eq!(
            bound(&[MEMINFO, own, limit]),
            Some(("/sys/fs/cgroup/memory/x/memory.limit_in_bytes".to_owned(), 4_096))
        );
        let of_cpu = ("sys/fs/cgroup/cpu,cpuacct/x/memory.limit_in_bytes", "1\n");
        let machine = Some(("this machine".to_owned(), 2_097_152));
        assert_eq!(bound(&[MEMINFO, own, of_cpu]), machine);
    }

    #[test]
    fn every_budget_of_a_role_that_runs_is_counted() {
        let mut config = Config::default();
        config.batcher.partitions = 2;
        config.batcher.max_queue_bytes = 1_000;
        config.batcher.group_commit_max_bytes = 100;
        config.http.max_body_memory_bytes = 10_000;
        config.dispatch.max_inflight_bytes = 10;
        config.queue.rocksdb.block_cache_bytes = 1;
        let fixed = BASE_BYTES + (240 << 20);
        config.node.roles = [Role::Edge, Role::Dispatch].into();
        assert_eq!(budget(&config), fixed + 12_211);
        config.node.roles = [Role::Dispatch].into();
        assert_eq!(budget(&config), fixed + 11);
    }

    #[test]
    fn a_node_with_an_archive_and_an_intake_log_fits_512_mb_but_not_384() {
        let mut config = Config::default();
        config.node.roles.insert(Role::Storage);
        config.wal.kind = WalType::Dual;
        let fits = |limit| budget(&fit(&config, limit)) <= limit;
        assert_eq!([fits(384_000_000), fits(512_000_000)], [false, true]);
    }

    #[test]
    fn an_archive_and_an_intake_log_take_no_memory_from_ingest() {
        let (mut plain, mut with_store) = (Config::default(), Config::default());
        plain.node.roles.remove(&Role::Storage);
        with_store.wal.kind = WalType::Dual;

        for limit in (512..2_048).step_by(16).map(|mib| mib << 20) {
            let fitted = fit(&with_store, limit);
            assert_eq!(ingest_budget(&fitted), ingest_budget(&fit(&plain, limit)), "{limit}");
            assert!(budget(&fitted) <= limit, "{limit}");
        }
    }

    #[test]
    fn only_default_budgets_shrink_and_the_largest_body_still_fits() {
        let mut config = Config::default();
        assert_eq!(fit(&config, 2 << 30), config);
        assert!(budget(&fit(&config, 384 << 20)) <= 384 << 20);

        config.node.roles.remove(&Role::Storage);
        for limit in [384 << 20, 512 << 20, 1 << 30] {
            assert!(budget(&fit(&config, limit)) < limit * 3 / 4, "{limit}");
        }
        config.dispatch.max_inflight_bytes = 100 << 20;
        config.http.max_body_bytes = 70 << 20;
        let fitted = fit(&config, 512 << 20);
        assert_eq!(fitted.dispatch.max_inflight_bytes, 100 << 20);
        assert_eq!(
            [fitted.http.max_body_memory_bytes, fitted.batcher.max_queue_bytes],
            [70 << 20; 2]
        );
    }
}
