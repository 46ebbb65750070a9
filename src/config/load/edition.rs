//! The keys `edition` and `provider`, which select tables of defaults.
//!
//! The tables are copied into the tree of the file before that is validated, wherever the file has no value. So the rest of the
//! node sees the same configuration as if the user had written every default.

mod added;
mod source;
mod tables;
mod worker;

use std::collections::BTreeMap;

use figment::value::{Dict, Value};

pub use self::added::AddedDefaults;
pub(crate) use self::source::SourceDefaults;
use self::tables::TABLES;
pub(crate) use self::tables::{PROVIDERS, ProviderTable};
use super::shape::{canonical, text::text_of};
use super::yaml;
use crate::config::error::Findings;
use crate::config::key::child;
use crate::config::schema::HISTORY;
use crate::config::{Config, ConfigError, Environment, LifecycleConfig, Role};

/// The only edition.
pub(crate) const EDITION: u16 = 2027;

pub(crate) const EDITION_KEY: &str = "edition";

/// The sections that have sinks.
const WITH_SINKS: [&str; 2] = ["sources", LifecycleConfig::KEY];

/// The sections of the table that have no effect without a queue.
const OF_QUEUE: [&str; 3] = ["archive", HISTORY, "dispatch"];

/// Adds the defaults of the file's edition and of its providers to `file`.
///
/// # Errors
/// The edition is unknown. The errors of a source go to `findings` instead, to be reported with those of the other keys.
pub(super) fn add_defaults(
    file: &mut Dict,
    environment: &Environment,
    findings: &mut Findings,
) -> Result<AddedDefaults, ConfigError> {
    let mut added = AddedDefaults::default();
    let mut node = Config::default();
    if let Some(edition) = file.get(EDITION_KEY) {
        check_edition(edition)?;
        node = without_defaults(file, environment, findings);
        let table = node_table(file, &node);
        added.fill_root(file, &table);
        warn_about_written_waits(file, &added, findings);
    }

    let defaults = SourceDefaults::of(&node);
    if let Some(Value::Dict(_, sources)) = file.get_mut("sources") {
        // A source without its defaults would cause further errors, so it is removed.
        sources.retain(|id, source| {
            let Value::Dict(_, source) = source else { return true };
            let result = defaults.add_to(source, &child("sources", id), &mut added);
            result.map_err(|error| findings.errors.push(error)).is_ok()
        });
    }
    if let Some(Value::Dict(_, lifecycle)) = file.get_mut(LifecycleConfig::KEY) {
        defaults.add_to_sinks(lifecycle, LifecycleConfig::KEY, &mut added);
    }
    Ok(added)
}

/// Reports a wait of `dispatch.retry` that the edition's `slow_repeats` replaces. Only the file shows that a wait is written.
fn warn_about_written_waits(file: &Dict, added: &AddedDefaults, findings: &mut Findings) {
    let retry = file.get("dispatch").and_then(|dispatch| dispatch.find_ref("retry")?.as_dict());
    let is_written = |name: &&str| retry.is_some_and(|retry| retry.contains_key(name));
    if added.contains("dispatch.retry.slow_repeats")
        && let Some(name) = ["max_ms", "base_ms"].into_iter().find(is_written)
    {
        let text = "does not apply after a failure in which a worker may have run, such as a 500 or a timeout, because \
                    the edition sets slow_repeats, which waits from seconds to hours; under dispatch.retry, write \
                    slow_repeats: false to use your waits for every failure, or slow_repeats: true to end this warning";
        findings.warn(&child("dispatch.retry", name), text);
    }
}

/// Returns the file of `config` as JSON, with the edition and with these providers, by the id of their source.
pub(crate) fn text_with_edition(
    config: &Config,
    providers: &BTreeMap<String, &str>,
) -> Option<String> {
    let mut file = yaml::parse(config.text.0.as_deref()?, "").ok()?;
    file.insert(EDITION_KEY, EDITION);
    if let Some(Value::Dict(_, sources)) = file.get_mut("sources") {
        for (id, provider) in providers {
            let Value::Dict(_, source) = sources.get_mut(id)? else { return None };
            source.insert("provider", *provider);
        }
    }
    serde_json::to_string(&file).ok()
}

fn check_edition(value: &Value) -> Result<(), ConfigError> {
    if text_of(value, EDITION_KEY).is_some_and(|text| text.trim() == EDITION.to_string()) {
        return Ok(());
    }
    Err(ConfigError::at(
        EDITION_KEY,
        format!("must be {EDITION}, the only edition of this release"),
    ))
}

/// Returns the node's own settings as the file and the environment have them. They decide which defaults fit.
fn without_defaults(file: &Dict, environment: &Environment, findings: &Findings) -> Config {
    let settings = file.iter().filter(|(name, _)| !WITH_SINKS.contains(&name.as_str()));
    let settings = settings.map(|(name, value)| (name.clone(), value.clone())).collect();
    let mut ignored = Findings { unexpanded: findings.unexpanded.clone(), ..Findings::default() };

    // The caller finds the same errors later, together with those of the sources.
    Config::layered(settings, environment, &mut ignored)
        .unwrap_or_else(|_| Config { edition: Some(EDITION), ..Config::default() })
}

/// Returns the defaults of the node's own settings that fit `node`.
fn node_table(file: &Dict, node: &Config) -> Dict {
    let mut table = TABLES.node.clone();
    if !node.has_store() || node.direct().is_some() {
        table.retain(|name, _| !OF_QUEUE.contains(&name));
    }
    if !node.has_store() {
        table.remove("store");
    }
    if !node.has_role(Role::Edge) {
        table.remove("quarantine");
    }

    // The time limit must not end the retries before the attempts or the waits that the file asks for.
    let max_attempts = file.get("dispatch").and_then(|keys| keys.find_ref("retry.max_attempts"));
    if let Some(Value::Dict(_, dispatch)) = table.get_mut("dispatch")
        && let Some(Value::Dict(_, retry)) = dispatch.get_mut("retry")
        && let Some(limit) = retry.get("max_elapsed_ms")
        && let Some(limit_ms) = canonical(limit, "dispatch.retry.max_elapsed_ms").to_u128()
        && (max_attempts.is_some() || u128::from(node.retries().backoff.horizon_ms()) > limit_ms)
    {
        retry.remove("max_elapsed_ms");
    }
    table
}
