//! The defaults of one source: those of its provider, and those that the node's settings imply for its sinks.

use ankusa_actors::model::conventions::BodyLimits;
use ankusa_actors::model::hook_secrets::can_be_guessed;
use ankusa_actors::model::sink_spec::MAX_TIMEOUT_MS;
use figment::value::{Dict, Value};
use serde_json::Map;

use super::added::{AddedDefaults, FillTarget};
use super::references;
use super::tables::ProviderTable;
use super::worker::{
    can_act_as_provider, can_keep_host, fit_reply, http_sinks_mut, is_http,
    is_verified_by_authorization, is_word, worker_of,
};
use crate::config::key::{child, element};
use crate::config::load::shape::text::flag_of;
use crate::config::load::shape::{canonical, is_null};
use crate::config::schema::{DESTINATION, PROVIDER_SWITCHES, SOURCE, join};
use crate::config::sections::destinations;
use crate::config::{Config, ConfigError, WalConfig};

const SINK: &str = "sources.*.sinks[]";

/// The timeout of an HTTP sink in direct mode, in which the provider waits for the sink.
const DIRECT_TIMEOUT_MS: u64 = 5_000;

/// The settings of a node that decide which defaults its sources get.
#[derive(Clone)]
pub(crate) struct SourceDefaults {
    is_direct: bool,
    body_limits: BodyLimits,
    /// The timeout of an HTTP sink that has none, unless that is the usual default.
    sink_timeout_ms: Option<u64>,
    /// The section `destinations`. It decides which reference can be the provider's handler.
    destinations: Dict,
}

impl SourceDefaults {
    pub(crate) fn of(config: &Config) -> Self {
        // A sink without a timeout uses the limit that the user has chosen for the node.
        let sink_timeout_ms = match config.direct().map(|direct| direct.publish_timeout_ms) {
            Some(limit_ms) if limit_ms != WalConfig::default().publish_timeout_ms => Some(limit_ms),
            Some(_) => Some(DIRECT_TIMEOUT_MS),
            None => config.caps_http_timeouts().then_some(config.dispatch.attempt_timeout_ms),
        };
        let destinations = Value::serialize(&config.destinations).ok().and_then(Value::into_dict);
        Self {
            destinations: destinations.unwrap_or_default(),
            is_direct: config.direct().is_some(),
            body_limits: config.body_limits(),
            sink_timeout_ms: sink_timeout_ms.map(|timeout_ms| timeout_ms.min(MAX_TIMEOUT_MS)),
        }
    }

    /// Returns a source that arrives as JSON with its defaults, and without `provider`. Records the defaults in `added`.
    ///
    /// # Errors
    /// As for [`Self::add_to`].
    pub(crate) fn expanded(
        &self,
        id: &str,
        body: Map<String, serde_json::Value>,
        added: &mut AddedDefaults,
    ) -> Result<Map<String, serde_json::Value>, ConfigError> {
        let invalid = |error: &dyn ToString| ConfigError::at("body", error.to_string());
        let tree = Value::serialize(body).map_err(|error| invalid(&error))?;
        let mut source = tree.into_dict().unwrap_or_default();
        self.add_to(&mut source, id, "", added)?;
        serde_json::to_value(source)
            .and_then(serde_json::from_value)
            .map_err(|error| invalid(&error))
    }

    /// Adds the defaults to the source at `key`, and removes its `provider`.
    ///
    /// # Errors
    /// The provider is unknown, or the source lacks a choice or a value that its table needs.
    pub(super) fn add_to(
        &self,
        source: &mut Dict,
        id: &str,
        key: &str,
        added: &mut AddedDefaults,
    ) -> Result<(), ConfigError> {
        self.add_to_sinks(source);
        let Some(provider) = source.remove("provider") else { return Ok(()) };

        // A reference gets the defaults of the sink that it stands for, as far as they are keys of a reference.
        let written = references::inline(source, &self.destinations);
        self.add_of_provider(source, &provider, id, key, added)?;
        references::restore(source, written);
        Ok(())
    }

    fn add_of_provider(
        &self,
        source: &mut Dict,
        provider: &Value,
        id: &str,
        key: &str,
        added: &mut AddedDefaults,
    ) -> Result<(), ConfigError> {
        let origin = child(key, "provider");
        let table = ProviderTable::find(provider.as_str().unwrap_or_default());
        let mut table = table.map_err(|text| ConfigError::at(&origin, text))?;
        added.providers.insert(key.to_owned(), table.name);

        // Leave out the defaults that the source rejects, and those that do not fit.
        drop_rejected(&mut table, source);
        self.drop_unfit(&mut table, source, id);
        check_required(&table, source, key)?;
        let worker = worker_of(source).map_err(|text| ConfigError::at(&origin, text))?;
        fit_reply(&mut table, source, worker);

        added.fill(source, &table.source, FillTarget { key, pattern: SOURCE, origin: &origin });

        let needs_authorization = is_verified_by_authorization(source);
        for (index, sink) in http_sinks_mut(source) {
            let key = element(&child(key, "sinks"), index);
            let target = FillTarget { key: &key, pattern: SINK, origin: &origin };
            added.fill(sink, &table.http_sink, target);
            if worker == Some(index) && can_act_as_provider(sink, needs_authorization) {
                if !can_keep_host(sink) {
                    table.worker.remove("keep_host");
                }
                added.fill(sink, &table.worker, target);
            }
        }
        Ok(())
    }

    /// Adds the defaults that need no provider to the HTTP sinks of a source, or of the section `lifecycle`.
    pub(super) fn add_to_sinks(&self, owner: &mut Dict) {
        for (_, sink) in http_sinks_mut(owner) {
            if !sink.contains_key("destination") {
                self.add_to_http_sink(sink);
            }
        }
    }

    fn add_to_http_sink(&self, sink: &mut Dict) {
        sink.entry("type").or_insert_with(|| Value::from("http"));
        if let Some(timeout_ms) = self.sink_timeout_ms {
            sink.entry("timeout_ms").or_insert_with(|| Value::from(timeout_ms));
        }
    }

    /// Adds the defaults to the section `destinations`, and uses it for the sources. A destination may serve any provider, so it
    /// gets the defaults that all providers have.
    pub(super) fn adopt_destinations(&mut self, section: &mut Dict, added: &mut AddedDefaults) {
        for (name, sink) in section.iter_mut() {
            let Value::Dict(_, sink) = sink else { continue };
            if !is_http(sink) {
                continue;
            }
            self.add_to_http_sink(sink);

            let mut table = ProviderTable::of_every_http_sink();
            if self.is_direct {
                table.remove("permanent_statuses");
            }
            if can_keep_host(sink) {
                table.insert("keep_host", true);
            }
            let key = child(destinations::KEY, name);
            added.fill(sink, &table, FillTarget { key: &key, pattern: DESTINATION, origin: &key });
        }
        self.destinations.clone_from(section);
    }

    /// Removes the defaults that would have no effect or be an error, because of another key of the source or the node.
    fn drop_unfit(&self, table: &mut ProviderTable, source: &Dict, id: &str) {
        // A node in direct mode may have no volume, and relies on the provider to retry after a 401.
        let verify_type = type_of(source, "verify").or_else(|| type_of(&table.source, "verify"));
        let verifies_nothing = verify_type.is_some_and(|kind| is_word(kind, "none"));
        if self.is_direct || verifies_nothing {
            table.source.remove("on_verify_failure");
        }
        let on_failure = source.get("on_verify_failure").or(table.source.get("on_verify_failure"));
        let accepts_flagged = on_failure.is_some_and(|action| is_word(action, "accept_flag"));
        if !on_failure.is_some_and(|action| is_word(action, "quarantine")) {
            table.source.remove("quarantine_status");
        }

        // A stranger could request the worker's other routes.
        if (verifies_nothing || accepts_flagged) && can_be_guessed(id) {
            table.source.remove("subpaths");
        }

        // The token is in the query instead of the provider's usual header.
        if source.get("verify").is_some_and(|verify| verify.find_ref("token_query").is_some())
            && let Some(Value::Dict(_, verify)) = table.source.get_mut("verify")
        {
            verify.remove("token_header");
        }

        // Direct mode has neither dedupe keys nor dead letters.
        if self.is_direct {
            table.source.retain(|name, _| !name.starts_with("dedupe"));
            table.http_sink.remove("permanent_statuses");
        }

        if self.body_limits.is_global_set {
            table.source.remove("max_body_bytes");
        }
        lower(&mut table.source, SOURCE, "max_body_bytes", self.body_limits.ceiling_bytes as u64);
    }
}

/// Removes the defaults that the source turns off with `false`, or replaces with another `type`.
fn drop_rejected(table: &mut ProviderTable, source: &mut Dict) {
    for name in PROVIDER_SWITCHES {
        if source.get(name).and_then(flag_of) == Some(false) {
            source.remove(name);
            table.source.remove(name);
        }
    }

    for name in ["verify", "handshake"] {
        let usual = type_of(&table.source, name).and_then(Value::as_str).unwrap_or_default();
        if type_of(source, name).is_some_and(|written| !is_word(written, usual)) {
            table.source.remove(name);
            table.required.retain(|key| !key.starts_with(name));
        }
    }
}

fn check_required(table: &ProviderTable, source: &Dict, key: &str) -> Result<(), ConfigError> {
    let is_set = |required: &str| {
        let (section, rest) = required.split_once('.')?;
        source.get(section)?.find_ref(rest).filter(|value| !is_null(value))
    };
    let Some(missing) = table.required.iter().find(|required| is_set(required).is_none()) else {
        return Ok(());
    };
    Err(ConfigError::at(join(key, missing), format!("is required for the provider {}", table.name)))
}

/// Lowers the number `name` of the table for the mapping at `pattern` to `limit`.
fn lower(table: &mut Dict, pattern: &str, name: &str, limit: u64) {
    if let Some(value) = table.get_mut(name)
        && canonical(value, &join(pattern, name)).to_u128() > Some(limit.into())
    {
        *value = limit.into();
    }
}

fn type_of<'a>(source: &'a Dict, section: &str) -> Option<&'a Value> {
    source.get(section)?.find_ref("type")
}
