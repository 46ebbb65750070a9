//! The sections of the configuration. Each file has one section's struct, schema rows, checks and warnings.
//!
//! `tls`, `sinks` and `object_store` are mappings that several sections contain. The warning that a key has no effect is
//! in the section that turns the key off. This file lists the sections, and fixes the order of keys, errors and warnings.

pub(super) mod admin;
pub(super) mod archive;
mod audit;
pub(crate) mod backup;
mod batcher;
pub(super) mod claim_check;
pub(super) mod control;
mod dedupe;
pub(crate) mod destinations;
pub(super) mod dispatch;
pub(super) mod egress;
pub(crate) mod health;
mod history;
pub(crate) mod http;
pub(super) mod intake;
pub(super) mod lifecycle;
pub(super) mod log;
pub(super) mod metrics;
pub(super) mod node;
pub(crate) mod object_store;
pub(super) mod pull;
mod quarantine;
pub(super) mod queue;
pub(crate) mod rate_limits;
pub(super) mod routes;
pub(super) mod secrets;
pub(super) mod shutdown;
pub(super) mod sinks;
pub(crate) mod source_store;
pub(crate) mod sources;
pub(super) mod storage;
pub(super) mod store;
mod tenants;
pub(super) mod tls;
pub(crate) mod tracing;
pub(crate) mod wal;

use ankusa_actors::model::sink_spec::BrokerSinkSpec;
use serde_json::Value;

use super::error::{MAX_TEXT_CHARS, shortened};
use super::schema::{Kind, join};
use super::{Config, ConfigError, ConfigErrors, PROVIDERS, TlsConfig};

/// Returns the rows of every section, with complete keys.
pub(super) fn keys() -> Vec<(String, Kind)> {
    let object_store = object_store::keys();
    let object_store: Vec<_> =
        object_store.iter().map(|(key, kind)| (key.as_str(), *kind)).collect();

    let destination = destinations::keys();

    let sections: [(&str, &[(&str, Kind)]); _] = [
        ("", &[("edition", Kind::Whole { min: 2027, max: 2027 })]),
        ("node", node::KEYS),
        ("log", log::KEYS),
        ("http", http::KEYS),
        ("http.tls", tls::KEYS),
        ("admin", admin::KEYS),
        ("admin.tls", tls::KEYS),
        ("control", control::KEYS),
        ("metrics", metrics::KEYS),
        ("tracing", tracing::KEYS),
        ("wal", wal::KEYS),
        ("health", health::KEYS),
        ("batcher", batcher::KEYS),
        ("queue", queue::KEYS),
        ("store", store::KEYS),
        ("dedupe", dedupe::KEYS),
        ("tenants", tenants::KEYS),
        ("rate_limits", rate_limits::KEYS),
        ("quarantine", quarantine::KEYS),
        ("audit", audit::KEYS),
        ("history", history::KEYS),
        ("dispatch", dispatch::KEYS),
        ("pull", pull::KEYS),
        ("pull.tls", tls::KEYS),
        ("egress", egress::KEYS),
        ("shutdown", shutdown::KEYS),
        ("source_store", source_store::KEYS),
        ("secrets", secrets::KEYS),
        ("routes", routes::KEYS),
        ("sources.*", &[("provider", Kind::Word(&PROVIDERS))]),
        ("sources.*", sources::KEYS),
        ("intake", intake::KEYS),
        ("sources.*.sinks[]", sinks::KEYS),
        ("sources.*.sinks[]", &[("destination", Kind::Text)]),
        ("destinations.*", &destination),
        ("lifecycle.sinks[]", sinks::KEYS),
        ("storage", storage::KEYS),
        ("storage", &object_store),
        ("backup.store", &object_store),
        ("backup.secondary", &object_store),
        ("claim_check.store", &object_store),
        ("claim_check.stores[]", &object_store),
        ("archive", archive::KEYS),
        ("backup", backup::KEYS),
        ("claim_check", claim_check::KEYS),
        ("claim_check.tls", tls::KEYS),
    ];

    let mut keys = Vec::new();
    for (section, rows) in sections {
        keys.extend(rows.iter().map(|(key, kind)| (join(section, key), *kind)));
    }
    keys
}

/// The checks that build an adapter. `preflight` implements them, so that this module depends on none of them.
pub(crate) trait AdapterChecks {
    fn allowed_hosts(&self, errors: &mut Vec<ConfigError>);
    fn listener_tls(&self, section: &str, tls: &TlsConfig) -> Result<(), ConfigError>;
    fn source_store(&self) -> Result<(), ConfigError>;
    fn intake_tls(&self, spec: &BrokerSinkSpec) -> Result<(), ConfigError>;
    fn object_stores(&self, errors: &mut Vec<ConfigError>);
    fn sources(&self, errors: &mut Vec<ConfigError>);
}

/// Checks a configuration in which each key has passed the schema.
pub(crate) fn check(config: &Config, adapters: &dyn AdapterChecks) -> Result<(), ConfigErrors> {
    let mut errors = Vec::new();

    // The order of the calls is the order in which the errors are printed.
    node::check(config, &mut errors);
    wal::check(config, &mut errors);
    tracing::check(config, &mut errors);
    health::check(config, &mut errors);
    http::check(config, &mut errors);
    admin::check(config, &mut errors);
    adapters.allowed_hosts(&mut errors);
    errors.extend(adapters.listener_tls("http", &config.http.tls).err());
    errors.extend(adapters.listener_tls("admin", &config.admin.tls).err());
    dispatch::check_delays(config, &mut errors);
    store::check(config, &mut errors);
    batcher::check(config, &mut errors);
    http::check_buffers(config, &mut errors);
    queue::check(config, &mut errors);
    dispatch::check_shares(config, &mut errors);
    rate_limits::check(config, &mut errors);
    quarantine::check(config, &mut errors);
    config.secrets.check(&mut errors);
    errors.extend(adapters.source_store().err());
    routes::check(config, &mut errors);
    claim_check::check(config, adapters, &mut errors);
    pull::check(config, adapters, &mut errors);
    intake::check(config, adapters, &mut errors);
    destinations::check(config, &mut errors);
    intake::check_peers(config, &mut errors);
    storage::check(config, &mut errors);
    archive::check(config, &mut errors);
    intake::check_node_id(config, &mut errors);
    backup::check(config, &mut errors);
    adapters.object_stores(&mut errors);
    adapters.sources(&mut errors);

    ConfigErrors::none_of(errors)
}

/// The rules, in the order in which their warnings are printed.
const WARNINGS: &[fn(&Config, &mut Warnings)] = &[
    backup::warnings,
    routes::warn_about_methods,
    intake::warnings,
    archive::warnings,
    history::warnings,
    sources::warn_if_empty,
    routes::warn_if_disabled,
    node::warn_without_edge,
    wal::warn_about_other_modes,
    admin::warn_if_disabled,
    tls::warnings,
    egress::warnings,
    source_store::warnings,
    storage::warnings,
    backup::warn_about_store,
    claim_check::warn_if_unsigned,
    admin::warnings,
    rate_limits::warnings,
    dispatch::warnings,
    node::warnings,
    routes::warn_about_proxies,
    object_store::warnings,
    wal::warnings,
    lifecycle::warnings,
    tracing::warnings,
    claim_check::warnings,
    pull::warnings,
    sources::warnings,
    control::warnings,
    health::warnings,
];

impl Config {
    /// Returns warnings to log at boot about settings that are valid but possibly unintended.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Warnings {
            given: self.to_json(),
            default: Self::default().to_json(),
            lines: Vec::new(),
        };
        for rule in WARNINGS {
            rule(self, &mut warnings);
        }
        warnings.lines
    }
}

/// Collects the warnings about one configuration.
struct Warnings {
    /// The configuration and the default one, as JSON, for [`Self::unused`] to compare.
    given: Value,
    default: Value,
    lines: Vec<String>,
}

impl Warnings {
    fn push(&mut self, line: impl Into<String>) {
        self.lines.push(shortened(line.into(), MAX_TEXT_CHARS));
    }

    fn warn(&mut self, key: &str, text: impl std::fmt::Display) {
        self.push(format!("{key}: {text}"));
    }

    /// Reports the keys that differ from their defaults although the feature that reads them is off.
    fn unused(&mut self, keys: &[&str], reason: &str) {
        for key in keys {
            let pointer = format!("/{}", key.replace('.', "/"));
            if self.given.pointer(&pointer) != self.default.pointer(&pointer) {
                self.warn(key, format!("has no effect: {reason}"));
            }
        }
    }
}

/// Returns an error if the value of `key` is below that of `other`.
fn at_least(key: &str, got: u64, other: &str, floor: u64) -> Option<ConfigError> {
    (got < floor).then(|| ConfigError::must(key, format!(">= {other} ({floor})"), got.to_string()))
}
