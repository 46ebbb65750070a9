//! Warns about variables that contradict the file. The variable applies, but the file's reader may not know that it is
//! set, as with a default of a container image.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use figment::value::{Dict, Value};
use serde_json::Value as Json;

use super::environment::{Environment, Override};
use super::shape;
use crate::config::error::Findings;
use crate::config::schema::{self, Place};

const DATA_DIR: &str = "node.data_dir";

const TRACING_ENABLED: &str = "tracing.enabled";
const TRACING_ENDPOINT: &str = "tracing.otlp_endpoint";
const SAMPLE_RATIO: &str = "tracing.sample_ratio";

/// The effects of the standard `OTEL_*` variables, in increasing order of precedence.
const OTEL_RULES: [OtelRule; 10] = [
    OtelRule::copies("OTEL_EXPORTER_OTLP_ENDPOINT", TRACING_ENDPOINT),
    OtelRule::sets("OTEL_EXPORTER_OTLP_ENDPOINT", TRACING_ENABLED, "true"),
    OtelRule::copies("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", TRACING_ENDPOINT),
    OtelRule::sets("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", TRACING_ENABLED, "true"),
    OtelRule::sets("OTEL_TRACES_EXPORTER", TRACING_ENABLED, "false").if_ends_with("none"),
    OtelRule::sets("OTEL_SDK_DISABLED", TRACING_ENABLED, "false").if_ends_with("true"),
    OtelRule::copies("OTEL_TRACES_SAMPLER_ARG", SAMPLE_RATIO),
    OtelRule::sets("OTEL_TRACES_SAMPLER", SAMPLE_RATIO, "1").if_ends_with("always_on"),
    OtelRule::sets("OTEL_TRACES_SAMPLER", SAMPLE_RATIO, "0").if_ends_with("always_off"),
    OtelRule::copies("OTEL_BSP_MAX_QUEUE_SIZE", "tracing.max_queue_spans"),
];

/// The effect of one variable on one key.
struct OtelRule {
    variable: &'static str,
    /// The rule applies only if the variable's value ends with this.
    suffix: &'static str,
    key: &'static str,
    /// The value of the key, or `None` for the variable's.
    fixed_value: Option<&'static str>,
}

impl OtelRule {
    const fn copies(variable: &'static str, key: &'static str) -> Self {
        Self { variable, suffix: "", key, fixed_value: None }
    }

    const fn sets(variable: &'static str, key: &'static str, value: &'static str) -> Self {
        Self { variable, suffix: "", key, fixed_value: Some(value) }
    }

    const fn if_ends_with(self, suffix: &'static str) -> Self {
        Self { suffix, ..self }
    }

    fn apply(&self, environment: &Environment) -> Option<Override> {
        let value = environment.get(self.variable).ok().flatten()?.trim();
        if value.is_empty() || !value.to_ascii_lowercase().ends_with(self.suffix) {
            return None;
        }
        let text = self.fixed_value.unwrap_or(value).to_owned();
        Some(Override { name: self.variable, key: self.key, text })
    }
}

pub(super) fn warn(file: &Dict, environment: &Environment, findings: &mut Findings) {
    // Of several variables for one key, the last applies.
    let of_ankusa = environment.overrides().into_iter().flatten();
    let of_tracing = OTEL_RULES.iter().filter_map(|rule| rule.apply(environment));
    let by_key: BTreeMap<&str, Override> =
        of_ankusa.chain(of_tracing).map(|variable| (variable.key, variable)).collect();

    for Override { name, key, text } in by_key.into_values() {
        let Some(written) = value_in_file(file, key) else { continue };
        let written = canonical(written, key);
        let effective = canonical(&Value::from(text), key);
        if !written.is_empty() && !effective.is_empty() && written != effective {
            findings.warn(name, describe_conflict(key, effective, written));
        }
    }
}

fn value_in_file<'f>(file: &'f Dict, key: &str) -> Option<&'f Value> {
    let (section, rest) = key.split_once('.')?;
    file.get(section)?.find_ref(rest)
}

fn describe_conflict(key: &str, effective: BTreeSet<String>, written: BTreeSet<String>) -> String {
    // A URL can contain credentials.
    let is_hidden = key.ends_with("endpoint")
        || matches!(schema::place(key), Place::Leaf(kind) if kind.is_secret());
    let values = if is_hidden {
        "the file has another value".to_owned()
    } else {
        let effective = Vec::from_iter(effective).join(",");
        let written = Vec::from_iter(written).join(",");
        format!("the node uses {effective}, but the file has {written}")
    };

    let remedy = if key == DATA_DIR {
        "Make them agree. If that changes the directory, move the data while the node is stopped"
    } else {
        "Remove the variable or the key"
    };
    format!("overrides {key}: {values}. {remedy}")
}

/// Returns the items of a value, such that all spellings of it are equal. A value that is empty or invalid has none.
fn canonical(value: &Value, key: &str) -> BTreeSet<String> {
    // The schema check converts the spellings that it knows, such as units, aliases and lists in one string.
    let shaped = serde_json::to_value(shape::canonical(value, key)).unwrap_or_default();

    let items = shaped.as_array().map_or(std::slice::from_ref(&shaped), Vec::as_slice);
    let texts = items.iter().filter_map(|item| match item {
        Json::String(text) => Some(text.clone()),
        Json::Bool(_) | Json::Number(_) => Some(item.to_string()),
        Json::Null | Json::Array(_) | Json::Object(_) => None,
    });

    // Some keys have further spellings, which only their readers know.
    let mut all = BTreeSet::new();
    for text in texts {
        if key == DATA_DIR {
            let path = std::path::absolute(&text).unwrap_or_default();
            all.insert(path.components().collect::<PathBuf>().display().to_string());
        } else if key == "secrets.kek_previous" {
            all.extend(text.split([',', '\n']).map(|kek| kek.trim().to_owned()));
        } else if key.ends_with("endpoint") {
            all.insert(text.trim_end_matches('/').trim_end_matches("/v1/traces").to_owned());
        } else {
            all.insert(text);
        }
    }
    all.remove("");
    all
}
