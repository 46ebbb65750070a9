//! The limit on open files, and its division between the store, outgoing connections and the listeners.

use ankusa_actors::model::pull::MAX_WAITING;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::{info, warn};

use super::stores::READ_AHEAD_POOLS;
use crate::config::{Config, Role};

/// The signal for exceeding the file size limit. Rust ignores SIGPIPE by default, but this one would kill the process.
pub(super) const SIGXFSZ: i32 = rustix::process::Signal::XFSZ.as_raw();

/// The fewest file descriptors, in addition to RocksDB's table files, with which a node starts.
const SPARE_DESCRIPTORS: usize = 256;

/// The part of those for the WAL, files that are being written or backed up, the runtimes and the listening sockets.
const OWN_DESCRIPTORS: usize = 64;

/// Outgoing connections in addition to those of attempts: object stores, brokers, and idle connections to workers.
const OTHER_OUTGOING: usize = 192;

/// The control socket, the admin port and the routes port each get this fraction of the listeners' descriptors ...
const OPERATOR_SHARE: usize = 32;

/// ... and at least this many, which is more than the readers of live events can hold.
const OPERATOR_CONNECTIONS: usize = 18;

/// The claim gateway gets this fraction of the rest, if it shares the node with the ingest port.
const CLAIMS_SHARE: usize = 4;

/// The pull port gets this fraction before that, if it shares the node with either.
const PULL_SHARE: usize = 4;

#[derive(Debug, thiserror::Error)]
#[error(
    "the open file limit is {have}, but queue.rocksdb.max_open_files = {files} needs {need}: raise the limit \
     (ulimit -n, LimitNOFILE=) or lower the setting"
)]
pub(super) struct FileLimitTooLow {
    have: usize,
    files: usize,
    need: usize,
}

/// Raises the file descriptor limit to the hard limit, and fails if that is less than the store needs.
pub(super) fn raise(config: &Config) -> Result<(), FileLimitTooLow> {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = Rlimit { current: maximum, maximum };
    // Raising up to the hard limit needs no privilege. If it fails anyway, the check below decides.
    let _ = setrlimit(Resource::Nofile, raised);

    let have = open_file_limit();
    let files = config.queue.rocksdb.max_open_files as usize;
    let need = files.saturating_add(SPARE_DESCRIPTORS);
    if have < need {
        return Err(FileLimitTooLow { have, files, need });
    }
    info!(before = current, now = have, "open file limit");
    Ok(())
}

/// Describes a hard limit that allows fewer connections than `http.max_connections`.
pub(crate) fn shortage(config: &Config) -> Option<String> {
    let have = usize::try_from(getrlimit(Resource::Nofile).maximum?).ok()?;
    let connections = ConnectionLimits::of(config, have).ingest;
    let wanted = config.http.max_connections;
    (connections < wanted).then(|| {
        format!(
            "this shell's limit of {have} open files allows {connections} connections instead of {wanted}; raise the \
             node's (ulimit -n, LimitNOFILE=)"
        )
    })
}

pub(crate) fn open_file_limit() -> usize {
    let limit = getrlimit(Resource::Nofile).current;
    limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
}

/// The maximum connections of each listener. Their sum leaves the store and the sinks their file descriptors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionLimits {
    pub(super) ingest: usize,
    pub(super) claims: usize,
    pub(crate) pull: usize,
    /// Of the control socket, the admin port and the routes port, each.
    pub(super) operator: usize,
}

impl ConnectionLimits {
    /// Divides this process's limit, and warns if that reduces `http.max_connections`.
    pub(super) fn of_the_process(config: &Config) -> Self {
        let have = open_file_limit();
        let limits = Self::of(config, have);

        let serving = [(Role::Edge, limits.ingest), (Role::ClaimCheck, limits.claims)];
        for (role, connections) in serving {
            if config.has_role(role) && connections < config.http.max_connections {
                warn!(
                    open_file_limit = have,
                    role = role.as_str(),
                    connections,
                    "the open file limit allows fewer connections than http.max_connections, after the reserve for the \
                     store and the sinks; raise it (ulimit -n, LimitNOFILE=)"
                );
            }
        }

        if config.pull_port().is_some()
            && limits.pull < MAX_WAITING.min(config.http.max_connections)
        {
            warn!(
                open_file_limit = have,
                connections = limits.pull,
                "the open file limit allows fewer connections at the pull port than it can have long polls; raise it \
                 (ulimit -n, LimitNOFILE=)"
            );
        }
        limits
    }

    /// Divides a limit of `open_files` descriptors. A listener that the node lacks gets a share too, but nothing is subtracted for it.
    pub(crate) fn of(config: &Config, open_files: usize) -> Self {
        let has_ingest = config.has_role(Role::Edge);
        let has_claims = config.has_role(Role::ClaimCheck);
        let capped = |connections: usize| connections.min(config.http.max_connections).max(1);

        // The store and the outgoing connections come first. Under a very low limit, neither direction may starve the other.
        let table_files = if config.has_store() { config.queue.rocksdb.max_open_files } else { 0 };
        let sockets = open_files.saturating_sub(table_files as usize + OWN_DESCRIPTORS);
        let mut left = sockets - outgoing_connections(config).min(sockets / 2);

        let operator = capped((left / OPERATOR_SHARE).max(OPERATOR_CONNECTIONS));
        left = left.saturating_sub(operator_listeners(config) * operator);

        let pull = capped(if has_ingest || has_claims { left / PULL_SHARE } else { left });
        if config.pull_port().is_some() {
            left = left.saturating_sub(pull);
        }

        let claims = capped(if has_ingest { left / CLAIMS_SHARE } else { left });
        if has_claims {
            left = left.saturating_sub(claims);
        }

        Self { ingest: capped(left), claims, pull, operator }
    }
}

/// Returns the number of outgoing connections that the node may have.
fn outgoing_connections(config: &Config) -> usize {
    let mut connections = OTHER_OUTGOING;
    if config.has_store()
        && let Some(transport) = config.storage.store.block.transport()
    {
        let pool = transport.pool_size.saturating_mul(transport.pool_count);
        connections += pool.saturating_mul(READ_AHEAD_POOLS) as usize;
    }
    if config.has_role(Role::Dispatch) {
        connections += config.dispatch.concurrency.saturating_add(config.dispatch.stalled());
    }
    if let Some(direct) = config.direct() {
        connections += direct.max_inflight;
    }
    connections
}

/// Counts the control socket, which every node has, and the admin and routes ports.
fn operator_listeners(config: &Config) -> usize {
    let ports = [config.admin.enabled, config.routes.enabled];
    1 + ports.into_iter().filter(|is_enabled| *is_enabled).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_listeners_share_what_the_store_and_the_sinks_leave() {
        let limits = |roles: &[Role], have| {
            let mut config = Config::default();
            config.node.roles = roles.iter().copied().collect();
            let ConnectionLimits { ingest, claims, operator, .. } =
                ConnectionLimits::of(&config, have);
            (ingest, claims, operator)
        };
        let usual = [Role::Edge, Role::Dispatch];
        assert_eq!(limits(&usual, 1_280), (60, 15, 18));
        assert_eq!(limits(&usual, 4_096), (2_370, 592, 79));
        assert_eq!(limits(&usual, usize::MAX), (10_000, 10_000, 10_000));
        let with_claims = [Role::Edge, Role::Dispatch, Role::ClaimCheck];
        assert_eq!(limits(&with_claims, 4_096), (1_778, 592, 79));
        assert_eq!(limits(&[Role::ClaimCheck], 4_096).1, 3_600);

        let pulled = Config { pull: Some(Default::default()), ..Config::default() };
        let ConnectionLimits { ingest, pull, .. } = ConnectionLimits::of(&pulled, 4_096);
        assert_eq!((ingest, pull), (1_778, 592));
    }

    #[test]
    fn a_remote_archive_reserves_connections_unless_the_limit_is_very_low() {
        let mut config = Config::default();
        let s3 = serde_json::from_str(r#"{"bucket": "hooks", "region": "us-east-1"}"#).unwrap();
        config.storage.store.block = crate::config::sections::object_store::Block::S3(s3);
        assert_eq!(
            [1_280, 4_096].map(|have| ConnectionLimits::of(&config, have).ingest),
            [60, 2_310]
        );
    }
}
