//! The keys that a reload applies. Every other key needs a restart, so a new key needs one by default.
//!
//! A reload decides by these tables, and the JSON Schema marks their keys with `x-reload`.

use super::Config;

/// A key, and a function that copies its value from the second configuration to the first.
pub(crate) type Reloadable = (&'static str, fn(&mut Config, &Config));

/// The keys that a reload reports by their own names.
pub(crate) const SETTINGS: &[Reloadable] = &[
    ("log.level", |to, from| to.log.level = from.log.level),
    ("admin.tokens", |to, from| to.admin.tokens.clone_from(&from.admin.tokens)),
    ("admin.allowed_hosts", |to, from| {
        to.admin.allowed_hosts.clone_from(&from.admin.allowed_hosts);
    }),
    ("claim_check.auth", |to, from| to.claim_check.auth.clone_from(&from.claim_check.auth)),
    ("pull.tokens", |to, from| {
        if let (Some(to), Some(from)) = (&mut to.pull, &from.pull) {
            to.tokens.clone_from(&from.tokens);
        }
    }),
    // Only a start reads these two, so a change needs no restart.
    ("store.confirm_replacement", |to, from| {
        to.store.confirm_replacement = from.store.confirm_replacement
    }),
    ("store.skip_delivered", |to, from| to.store.skip_delivered = from.store.skip_delivered),
    ("rate_limits", |to, from| to.rate_limits.clone_from(&from.rate_limits)),
    ("egress", |to, from| to.egress.clone_from(&from.egress)),
    ("http.public_url", |to, from| to.http.public_url.clone_from(&from.http.public_url)),
    ("health.notify", |to, from| to.health.notify.clone_from(&from.health.notify)),
    ("health.heartbeat_url", |to, from| {
        to.health.heartbeat_url.clone_from(&from.health.heartbeat_url);
    }),
];

/// The keys of retries and retention. History itself is turned on and off only by a restart.
pub(crate) const LIFETIMES: &[Reloadable] = &[
    ("dispatch.retry", |to, from| {
        to.dispatch.retry = from.dispatch.retry;
        to.retry_max_elapsed_is_set = from.retry_max_elapsed_is_set;
    }),
    ("archive.retention_days", |to, from| to.archive.retention_days = from.archive.retention_days),
    ("storage.catalogue_retention_days", |to, from| {
        to.storage.catalogue_retention_days = from.storage.catalogue_retention_days;
    }),
    ("quarantine.retention_days", |to, from| {
        to.quarantine.retention_days = from.quarantine.retention_days;
    }),
    ("queue.dlq.retention_days", |to, from| {
        to.queue.dlq.retention_days = from.queue.dlq.retention_days;
    }),
    ("audit.retention_days", |to, from| to.audit.retention_days = from.audit.retention_days),
    ("history.retention_days", |to, from| {
        if let (Some(to), Some(from)) = (&mut to.history, &from.history) {
            to.retention_days = from.retention_days;
        }
    }),
    ("history.max_bytes", |to, from| {
        if let (Some(to), Some(from)) = (&mut to.history, &from.history) {
            to.max_bytes = from.max_bytes;
        }
    }),
    ("backup.keep", |to, from| to.backup.keep = from.backup.keep),
    ("backup.keep_days", |to, from| to.backup.keep_days = from.backup.keep_days),
];

/// The sections of which a reload reports each changed entry.
const SOURCES: &[Reloadable] = &[
    ("destinations", |to, from| to.destinations.clone_from(&from.destinations)),
    ("sources", |to, from| {
        to.sources.clone_from(&from.sources);
        to.added_defaults.clone_from(&from.added_defaults);
    }),
];

pub(crate) fn all() -> impl Iterator<Item = &'static Reloadable> {
    SETTINGS.iter().chain(LIFETIMES).chain(SOURCES)
}

/// Returns `config` with the values that `from` has for these keys.
pub(crate) fn copied<'a>(
    config: &Config,
    from: &Config,
    keys: impl IntoIterator<Item = &'a Reloadable>,
) -> Config {
    let mut config = config.clone();
    for (_, copy) in keys {
        copy(&mut config, from);
    }
    config
}
