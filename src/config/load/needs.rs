//! The keys that each offline command uses. Its shell may lack the node's variables and key files, so another key can
//! keep a reference that is not expanded, and is checked only against the schema.

use crate::config::key::{is_within, within_sink};
use crate::config::sections::health::{HEARTBEAT_URL, NOTIFY};

/// The location and the settings of the store.
const STORE: &[&str] = &["node", "log", "queue", "store"];

const OBJECT_STORES: &[&str] = &[
    "storage",
    "backup.enabled",
    "backup.store",
    "backup.secondary",
    "claim_check.store",
    "claim_check.stores",
];

const INTAKE: &[&str] = &["intake", "backup.enabled", "backup.max_age_ms", "http.max_body_bytes"];

/// The credentials of the ports that only a running node opens.
const LISTENERS: &[&str] = &["admin", "http.tls", "claim_check.auth", "claim_check.tls"];

/// The URLs that only a running node requests.
const NOTIFICATIONS: &[&str] = &[NOTIFY, HEARTBEAT_URL];

/// The keys of a sink that its delivery rows depend on.
const BINDING: &[&str] = &["name", "destination", "enabled", "ordered", "ordering_key"];

/// The part of the configuration that a command uses. Each includes the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Needs {
    Store,
    /// The keys that encrypt stored secrets.
    Keys,
    /// The identity and the order of each configured sink, and the settings that build a stored source.
    Migration,
    Backups,
    ObjectStores,
    Intake,
    /// The same, if the log is in the backup store.
    BucketLog,
    /// Everything that a node needs to move hooks without accepting any.
    Queue,
    /// Everything that a client of the ingest port could need, which excludes the node's name.
    Sending,
    /// Everything, as far as it can be checked without the variables and files that are missing.
    AllThatExists,
    All,
}

impl Needs {
    /// Whether the command uses `key`.
    pub(crate) fn covers(self, key: &str) -> bool {
        let is_in = |sections: &[&str]| sections.iter().any(|section| is_within(key, section));
        let is_used = match self {
            Self::Store => false,
            Self::Keys => is_in(&["secrets"]),
            Self::Migration => is_in(&["secrets", "egress"]) || is_binding(key),
            Self::Backups => is_in(&["storage", "backup"]),
            Self::ObjectStores => is_in(OBJECT_STORES),
            Self::Intake => is_in(INTAKE),
            Self::BucketLog => is_in(INTAKE) || Self::Backups.covers(key),
            Self::Queue => !is_in(LISTENERS) && !is_in(NOTIFICATIONS),
            Self::Sending => !is_in(&["storage", "intake"]) && !is_in(NOTIFICATIONS),
            Self::AllThatExists | Self::All => true,
        };
        // A mapping cannot be read without its type, nor a source without its defaults.
        let is_choice = key.ends_with(".type") || key.ends_with(".provider");
        is_used || is_in(STORE) || is_choice
    }
}

fn is_binding(key: &str) -> bool {
    within_sink(key).is_some_and(|key| BINDING.iter().any(|name| is_within(key, name)))
}
