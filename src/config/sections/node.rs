//! Section `node`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use ankusa_actors::model::ids::is_name;
use serde::{Deserialize, Serialize};

use super::Warnings;
use super::control;
use crate::config::schema::Kind;
use crate::config::{Config, ConfigError, NAME};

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
    /// At least one role. All roles run in the process that has the store open.
    pub roles: BTreeSet<Role>,
    /// Names the directory under `data_dir` and the `instance` label of every metric: `[A-Za-z0-9_-]{1,64}`.
    pub instance: String,
    /// The store is `<data_dir>/<instance>/store`. Loading a file makes a relative path relative to that file.
    pub data_dir: PathBuf,
    /// Not a key: a start of the same file from another directory would use another `data_dir`.
    #[serde(skip)]
    pub follows_working_directory: bool,
    /// Not a key: the directory in which such a start would look for this instance, if that is known.
    #[serde(skip)]
    pub instance_dir_of_file: Option<PathBuf>,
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
            roles: BTreeSet::from([Role::Edge, Role::Dispatch, Role::Storage]),
            instance: "default".to_owned(),
            data_dir: PathBuf::from("./data"),
            follows_working_directory: false,
            instance_dir_of_file: None,
            runtime_workers: None,
            dispatch_workers: None,
        }
    }
}

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("roles[]", Kind::Word(&["edge", "dispatch", "storage", "claim_check"])),
    ("instance", Kind::Text),
    ("data_dir", Kind::Text),
    ("runtime_workers", Kind::WholeOrNull { min: 1, max: 1_024 }),
    ("dispatch_workers", Kind::WholeOrNull { min: 0, max: 1_024 }),
];

pub(super) fn check(config: &Config, errors: &mut Vec<ConfigError>) {
    if config.node.roles.is_empty() && config.direct().is_none() {
        errors.push(ConfigError::at("node.roles", "must name at least one role"));
    }

    // The default path of the control socket contains these two, so it is checked only if they are valid.
    if !is_name(&config.node.instance) {
        let got = format!("{:?}", config.node.instance);
        errors.push(ConfigError::must("node.instance", NAME, got));
        return;
    }
    if config.node.data_dir.as_os_str().is_empty() {
        errors.push(ConfigError::at("node.data_dir", "must not be empty"));
        return;
    }
    control::check(config, errors);
}

pub(super) fn warn_without_edge(config: &Config, warnings: &mut Warnings) {
    if !config.has_role(Role::Edge) {
        warnings.unused(
            &["routes.enabled", "rate_limits", "quarantine"],
            "node.roles does not include edge",
        );
    }
}

pub(super) fn warnings(config: &Config, warnings: &mut Warnings) {
    let data_dir = config.node.data_dir.to_string_lossy();
    if data_dir.split('/').any(|name| name.starts_with('~') || name.trim() != name) {
        let text = format!(
            "{data_dir:?} is used as written: ~ is not expanded and whitespace is not removed"
        );
        warnings.warn("node.data_dir", text);
    }
}
