//! The advice to set `edition`, and `provider` in each source.
//!
//! It is tried on a copy of the file. So it can show what would change, and replaces the advice that it would make needless.

use std::collections::BTreeMap;

use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::verify::Verifier;
use serde_json::Value;

use super::findings::Findings;
use super::source::NO_SUBPATHS;
use crate::config::key::{child, element, is_within};
use crate::config::sections::sources::open_subpaths;
use crate::config::{
    Config, ConfigError, EDITION, EDITION_KEY, Environment, PROVIDERS, ProviderTable, redacted,
    text_with_edition,
};
use crate::sources::source_change::REPEATS_EVENTS;

/// The keys of `verify` that a user may have changed without leaving the provider's scheme.
const ADJUSTABLE: [&str; 2] = ["tolerance_seconds", "claims"];

/// A configuration after the advice was followed.
pub(super) struct AdvisedConfig {
    pub(super) config: Config,
    /// The providers that it has gained, by the id of their source.
    providers: BTreeMap<String, &'static str>,
}

/// Adds the advice to `findings`. Returns `None` if there is none that can be followed as it is.
pub(super) fn advise(config: &Config, findings: &mut Findings) -> Option<AdvisedConfig> {
    let before = redacted(config);
    let mut providers = missing_providers(config, &before);
    if config.edition.is_some() && providers.is_empty() {
        return None;
    }

    // Each failure takes at least one provider out, or ends the attempt.
    let advised = loop {
        let text = text_with_edition(config, &providers)?;
        match Config::parse(&text, "", &Environment::of_the_process()) {
            Ok(config) => break AdvisedConfig { config, providers },
            Err(errors) => report_obstacles(&errors.into_vec(), &mut providers, findings)?,
        }
    };
    report_changes(config, &before, &advised, findings);
    Some(advised)
}

/// Reports the errors of the copy, and removes the providers that have caused them. Returns `None` if the edition has.
fn report_obstacles(
    errors: &[ConfigError],
    providers: &mut BTreeMap<String, &'static str>,
    findings: &mut Findings,
) -> Option<()> {
    let advised_before = providers.len();
    providers.retain(|id, provider| {
        let key = child("sources", id);
        let Some(error) = errors.iter().find(|error| is_within(error.key(), &key)) else {
            return true;
        };
        let text = format!(
            "lacks its provider's defaults; write provider: {provider}, and correct this: {error}"
        );
        findings.advice(&child(&key, "provider"), text);
        false
    });
    if providers.len() < advised_before {
        return Some(());
    }

    let error = errors.first()?;
    let text = format!(
        "the file lacks the current defaults; write edition: {EDITION}, and correct this: {error}"
    );
    findings.advice(EDITION_KEY, text);
    None
}

fn report_changes(
    config: &Config,
    before: &Value,
    advised: &AdvisedConfig,
    findings: &mut Findings,
) {
    let mut changes = Vec::new();
    collect_changes("", before, &redacted(&advised.config), &mut changes);
    changes.retain(|change| change.key != EDITION_KEY);

    let mut of_providers = Findings::default();
    for (id, provider) in &advised.providers {
        let key = child("sources", id);
        let own: Vec<_> = changes.extract_if(.., |change| is_within(&change.key, &key)).collect();
        let caution =
            config.sources.get(id).map(|source| cautions(source, &own)).unwrap_or_default();
        let text = format!(
            "lacks its provider's defaults; write provider: {provider}, which {}{caution}",
            describe(&own, &format!("{key}."))
        );
        of_providers.advice(&child(&key, "provider"), text);
        of_providers.add_entry(&key, &format!("provider: {provider}"));

        // The entries are meant to be copied, so they must not open the worker.
        let opens_subpaths = |config: &Config| {
            config.sources.get(id).is_some_and(|source| open_subpaths(id, source).is_some())
        };
        if opens_subpaths(&advised.config) && !opens_subpaths(config) {
            of_providers.add_entry(&key, NO_SUBPATHS);
        }
    }

    if config.edition.is_none() {
        let text = format!(
            "the file lacks the current defaults; write edition: {EDITION}, which {}",
            describe(&changes, "")
        );
        findings.advice(EDITION_KEY, text);
        findings.add_entry("", &format!("{EDITION_KEY}: {EDITION}"));
    }
    findings.append(of_providers);
}

/// Returns the sentences about the access that the changes of a source would give, and about the events that they may repeat.
fn cautions(source: &SourceSpec, changes: &[ChangedKey]) -> String {
    let sets = |name: &str| changes.iter().any(|change| change.key.ends_with(name));
    let access = if sets(".as_provider") && matches!(source.verify.build(), Ok(Verifier::Bearer(_)))
    {
        ". That sink then gets the provider's token; if it is not your handler, also write as_provider: false in it"
    } else if (sets(".subpaths") || sets(".reply")) && source.verifies_nothing() {
        ". Anyone who knows the URL then reaches the paths below the worker's URL, and reads its responses; for an id \
         that can be guessed, also write subpaths: false and reply: false"
    } else {
        ""
    };

    if sets(".dedupe_per_endpoint") && source.effective_dedupe().is_some() {
        return format!(
            "{access}. The dedupe keys then change, so {REPEATS_EVENTS}; to keep them, also write dedupe_per_endpoint: false"
        );
    }
    access.to_owned()
}

/// A key whose effective value would change.
struct ChangedKey {
    key: String,
    value: Value,
}

/// Adds the innermost keys, at or below `key`, that both trees have with different values, and the keys that only `after` has.
fn collect_changes(key: &str, before: &Value, after: &Value, changes: &mut Vec<ChangedKey>) {
    match (before, after) {
        _ if before == after => {}
        (Value::Object(_), Value::Object(fields)) => {
            for (name, value) in fields {
                collect_changes(&child(key, name), &before[name], value, changes);
            }
        }
        (Value::Array(_), Value::Array(sinks)) if key.ends_with(".sinks") => {
            for (index, sink) in sinks.iter().enumerate() {
                collect_changes(&element(key, index), &before[index], sink, changes);
            }
        }
        _other => changes.push(ChangedKey { key: key.to_owned(), value: after.clone() }),
    }
}

/// Returns a predicate that lists the changes, without `prefix` in their keys.
fn describe(changes: &[ChangedKey], prefix: &str) -> String {
    if changes.is_empty() {
        return "changes no value of this file".to_owned();
    }
    let change =
        |ChangedKey { key, value }: &ChangedKey| format!("{} to {value}", key.trim_prefix(prefix));
    format!("sets {}", changes.iter().map(change).collect::<Vec<_>>().join(", "))
}

/// Returns the provider of each enabled source that names none. `shown` is the configuration as JSON.
fn missing_providers(config: &Config, shown: &Value) -> BTreeMap<String, &'static str> {
    let tables: Vec<ProviderScheme> =
        PROVIDERS.iter().filter_map(|name| ProviderScheme::of(name)).collect();
    let lacks_provider =
        |id: &str| config.added_defaults.provider_of(&child("sources", id)).is_none();

    let sources = config.sources.iter().filter(|(id, source)| source.enabled && lacks_provider(id));
    sources
        .filter_map(|(id, _)| Some((id.clone(), recognize(id, &shown["sources"][id], &tables)?)))
        .collect()
}

/// The defaults by which a provider's source can be recognized.
struct ProviderScheme {
    name: &'static str,
    verify: Value,
    handshake: Value,
}

impl ProviderScheme {
    fn of(name: &str) -> Option<Self> {
        let table = ProviderTable::named(name)?;
        Some(Self {
            name: table.name(),
            verify: table.value("verify"),
            handshake: table.value("handshake"),
        })
    }

    fn fixed_keys(&self) -> impl Iterator<Item = (&String, &Value)> {
        let keys = self.verify.as_object().into_iter().flatten();
        keys.filter(|(name, _)| !ADJUSTABLE.contains(&name.as_str()))
    }

    /// Whether the table would leave the verification of `source` as it is.
    fn fits(&self, source: &Value) -> bool {
        let folded = |value: &Value| value.to_string().to_ascii_lowercase();
        self.fixed_keys().all(|(name, value)| folded(&source["verify"][name]) == folded(value))
    }

    /// Whether a source that fits has the provider's handshake or, if there is none, more of `verify` than its type.
    fn is_evident_in(&self, source: &Value) -> bool {
        if self.handshake.is_null() {
            self.fixed_keys().count() > 1
        } else {
            self.handshake["type"] == source["handshake"]["type"]
        }
    }
}

/// Returns the provider of a source by its id, else by its scheme, else by its type of verification.
fn recognize(id: &str, source: &Value, schemes: &[ProviderScheme]) -> Option<&'static str> {
    let fitting = || schemes.iter().filter(|scheme| scheme.fits(source));
    let id = id.to_ascii_lowercase().replace('-', "_");
    let named =
        fitting().filter(|scheme| id.contains(scheme.name)).max_by_key(|scheme| scheme.name.len());

    let evident: Vec<_> = fitting().filter(|scheme| scheme.is_evident_in(source)).collect();
    let evident = evident.first().copied().filter(|_| evident.len() == 1);
    let generic = || fitting().find(|scheme| source["verify"]["type"] == scheme.name);
    named.or(evident).or_else(generic).map(|scheme| scheme.name)
}
