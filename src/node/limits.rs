//! Resource limits that the process needs before it opens anything.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::{info, warn};

use crate::config::Config;

/// The signal for exceeding the file size limit. Rust ignores SIGPIPE by default, but this one would kill the process.
pub(super) const SIGXFSZ: i32 = rustix::process::Signal::XFSZ.as_raw();

/// File descriptors needed in addition to RocksDB's files and the connections: logs, sockets and sinks.
const SPARE_DESCRIPTORS: u64 = 256;

/// Raises the file descriptor limit to the hard limit, and fails if that is less than the store needs.
pub(super) fn raise(config: &Config) -> Result<(), String> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: maximum, maximum };
    // Raising up to the hard limit needs no privilege. If it fails anyway, the check below decides.
    let _ = setrlimit(Resource::Nofile, raised);
    let have = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let files = u64::from(config.queue.rocksdb.max_open_files);
    let need = files.saturating_add(SPARE_DESCRIPTORS);
    if have < need {
        return Err(format!(
            "the open file limit is {have}, but queue.rocksdb.max_open_files = {files} needs {need}: raise the limit \
             (ulimit -n, LimitNOFILE=) or lower the setting"
        ));
    }
    info!(before = current, now = have, "open file limit");
    let connections = u64::try_from(config.http.max_connections).unwrap_or(u64::MAX);
    if have < need.saturating_add(connections) {
        warn!(
            have,
            "the open file limit is below queue.rocksdb.max_open_files plus http.max_connections; connections over \
             the limit will wait"
        );
    }
    Ok(())
}
