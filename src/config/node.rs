//! The config sections `node`, `log`, `control` and `shutdown`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// A part of the node that can be turned on or off: an element of `node.roles`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Receives hooks and commits them.
    Edge,
    /// Delivers hooks to sinks.
    Dispatch,
    /// Archives hooks in the object store.
    Storage,
    /// Serves claims to consumers. Alone, it needs no store.
    ClaimCheck,
}

impl Role {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Edge => "edge",
            Self::Dispatch => "dispatch",
            Self::Storage => "storage",
            Self::ClaimCheck => "claim_check",
        }
    }
}

/// Section `node`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NodeConfig {
    /// At least one role. All roles run in the process that has the store open. If this key is not set, a `storage` or
    /// `archive` section adds the role `storage` to the default.
    pub roles: BTreeSet<Role>,
    /// Names the directory under `data_dir` and the `instance` label of every metric: `[A-Za-z0-9_-]{1,64}`.
    pub instance: String,
    /// The store is `<data_dir>/<instance>/store`. Relative to the working directory.
    pub data_dir: PathBuf,
    /// Threads of the main runtime, 1 to 1024; `null` for one per core not used by `dispatch_workers`. The store and its
    /// background work have their own threads.
    pub runtime_workers: Option<usize>,
    /// Threads dedicated to dispatch, 0 to 1024; with 0, dispatch runs on the main runtime. `null` for half the cores if
    /// the node also has the role `edge`, otherwise 0.
    pub dispatch_workers: Option<usize>,
}

impl Default for NodeConfig {
    fn default() -> Self {
        Self {
            roles: BTreeSet::from([Role::Edge, Role::Dispatch]),
            instance: "default".to_owned(),
            data_dir: PathBuf::from("./data"),
            runtime_workers: None,
            dispatch_workers: None,
        }
    }
}

/// `log.level`: the lowest severity that is logged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogLevel {
    Debug,
    #[default]
    Info,
    Warning,
    Error,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

/// Section `log`. Lines go to standard error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LogConfig {
    /// `debug` logs several lines per request.
    pub level: LogLevel,
    pub format: LogFormat,
}

/// Section `control`: the Unix socket that `ankusa ctl` uses. Its file mode, 0600, is its only access control.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ControlConfig {
    /// The socket's path; `null` for `<data_dir>/<instance>/control.sock`. The kernel limits it to 107 bytes.
    pub socket: Option<PathBuf>,
    /// Whether `ctl crash` may panic a child of the supervision tree. For drills.
    pub allow_crash: bool,
}

/// Section `shutdown`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ShutdownConfig {
    /// The time that the node keeps serving after SIGTERM while `/ready` reports `draining`, in milliseconds, >= 0.
    pub lame_duck_ms: u64,
    /// The time that requests in progress get to finish after SIGTERM, in milliseconds, >= 0. Too short a time cuts off
    /// providers, which then resend; too long a time exceeds the container manager's grace period before SIGKILL.
    pub drain_ms: u64,
}

impl Default for ShutdownConfig {
    fn default() -> Self {
        Self { lame_duck_ms: 0, drain_ms: 10_000 }
    }
}
