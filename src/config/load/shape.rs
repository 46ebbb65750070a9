//! Validates a tree of values against the schema, and converts each value to its canonical spelling. The configuration
//! file, environment variables, source files and API bodies all pass through here, so they accept the same input.

pub(in crate::config) mod number;
mod ordered;
mod sink;
pub(in crate::config) mod text;

use ankusa_actors::model::dedupe::{self, DedupePreset, MAX_TTL_SECONDS};
use ankusa_actors::model::input::trimmed;
use figment::Figment;
use figment::value::{Dict, Empty, Value};

use crate::config::error::{ConfigError, Findings};
use crate::config::key::{child, element};
use crate::config::schema::{
    self, ARCHIVE, CLAIM, EVENT_TYPE, FILTER, HISTORY, INTERACTIVE, Kind, Place, SOURCE, join,
};
use crate::config::sections::health::NOTIFY;
use number::{Unit, exact};
use text::{flag_of, word_of};

/// The keys of `dedupe` that specify where a hook's dedupe key is found.
const PLACES: [&str; 3] = ["preset", "header", "json"];

/// Sections that turn something off if they are empty, with the consequence.
const EMPTY_SECTIONS: &[(&str, &str)] = &[
    (SOURCE, "this source does not exist"),
    (schema::DESTINATION, "this destination does not exist"),
    (VERIFY, "hooks are not verified; set verify.type, or use `type: none` to accept any sender"),
    ("sources.*.catch_up", "missed hooks are not requested again"),
    ("http.tls", "the port serves plain HTTP"),
    ("admin.tls", "the port serves plain HTTP"),
    ("claim_check.tls", "the port serves plain HTTP"),
    ("pull", "the node has no pull port"),
    ("pull.tls", "the port serves plain HTTP"),
    ("routes.ip_rules", "every address is allowed"),
    ("lifecycle", "no lifecycle events are sent"),
];
const VERIFY: &str = "sources.*.verify";

/// The origin of a tree, which determines whether a dangerous value is an error or a warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TreeOrigin {
    /// The configuration or a stored source. An error would stop something that already runs.
    Boot,
    /// A request, whose sender can correct it.
    Api,
}

/// Walks a tree, and records its errors and warnings.
///
/// Its methods take a value's `key`, which messages show (`sources.a.sinks[0]`), and its `pattern`, which the schema has
/// (`sources.*.sinks[]`). They return the converted value, or `None` to omit it. So `self.error(..)` and `self.must(..)`
/// both record an error and drop the value.
pub(super) struct Shaper<'a> {
    pub(super) origin: TreeOrigin,
    /// Records the layer that each value came from.
    pub(super) figment: &'a Figment,
    pub(super) findings: &'a mut Findings,
}

impl Shaper<'_> {
    /// Validates and converts the tree whose root has the schema pattern `pattern`.
    pub(super) fn tree(mut self, root: Value, pattern: &str) -> Value {
        self.value(root, "", pattern).unwrap_or_else(|| Value::from(Dict::new()))
    }

    /// Returns the converted value, or `None` to omit a key that is invalid or an empty section.
    fn value(&mut self, value: Value, key: &str, pattern: &str) -> Option<Value> {
        match schema::place(pattern) {
            Place::Leaf(kind) => self.leaf(value, key, pattern, kind),
            Place::Section
                if [ARCHIVE, HISTORY].contains(&pattern) && value.as_dict().is_none() =>
            {
                self.switch(&value, key)
            }
            // A section whose keys are all commented out parses as null.
            Place::Section | Place::Map | Place::List if is_null(&value) => {
                self.empty(key, pattern)
            }
            Place::Section if schema::is_sink(pattern) => self.sink(value, key, pattern),
            Place::Section | Place::Map => self.fields(value, key, pattern),
            Place::List => self.list(value, key, &format!("{pattern}[]")),
            Place::Unknown => {
                let section = pattern.rsplit_once('.').map_or("", |(section, _)| section);
                self.unknown(key, &schema::names_in(section))
            }
            Place::Elixir(why) => self.error(key, why),
        }
    }

    /// Reads a section that is on with its defaults if it is empty or true.
    fn switch(&mut self, value: &Value, key: &str) -> Option<Value> {
        let is_on = if is_null(value) { Some(true) } else { flag_of(value) };
        match is_on {
            Some(true) => Some(Value::from(Dict::new())),
            Some(false) => None,
            None => self.must(key, "true, false or a mapping such as {retention_days: 7}", value),
        }
    }

    /// Omits a section, map or list that has no value, and warns if that may be unintended.
    fn empty(&mut self, key: &str, pattern: &str) -> Option<Value> {
        if self.origin == TreeOrigin::Api && pattern == VERIFY {
            return self
                .error(key, "is empty; set verify.type, or use `type: none` to accept any sender");
        }

        if let Some((_, effect)) = EMPTY_SECTIONS.iter().find(|(section, _)| *section == pattern) {
            self.findings.warn(key, format!("is empty, so {effect}"));
        } else if pattern.ends_with("[]") {
            self.findings.warn(key, "is empty and is skipped");
        } else if self.origin == TreeOrigin::Boot && schema::place(pattern) == Place::List {
            self.findings
                .warn(key, "has no value, so its default applies; write [] for an empty list");
        }
        None
    }

    /// Converts each entry of a section or a map.
    fn fields(&mut self, value: Value, key: &str, pattern: &str) -> Option<Value> {
        let Value::Dict(tag, dict) = value else {
            return self.must_be_container(key, pattern, "a mapping", &value);
        };

        let is_map = schema::place(pattern) == Place::Map;
        let mut shaped = Dict::new();
        for (name, value) in dict {
            // These keys only hold YAML anchors.
            if pattern == SOURCE && name.starts_with("x-") {
                continue;
            }

            let below = join(pattern, if is_map { "*" } else { &name });
            if may_be_part_of_secret(&name, &value, pattern, &below) {
                let text = "has a malformed key, which is not shown because it may be part of a secret; write \
                            `key: value` with a space after the colon, and quote a value that contains a comma";
                self.error(key, text);
            } else if !is_map && name.contains(['.', '[']) {
                let text = "unknown key; nest keys instead of joining them with dots, as in log: {level: debug}";
                self.error(&child(key, &name), text);
            } else if let Some(value) = self.value(value, &child(key, &name), &below) {
                shaped.insert(name, value);
            }
        }
        Some(Value::Dict(tag, shaped))
    }

    /// A list of scalars may also be one string with commas, which is all that a variable can hold.
    fn list(&mut self, value: Value, key: &str, pattern: &str) -> Option<Value> {
        let is_of_scalars = matches!(schema::place(pattern), Place::Leaf(_));
        let values = if let Value::Array(_, values) = value {
            values
        } else if is_of_scalars
            && let Some(text) = value.as_str()
            && !trimmed(text).is_empty()
        {
            let items = text.split(',').map(trimmed).filter(|item| !item.is_empty());
            items.map(|item| Value::String(value.tag(), item.to_owned())).collect()
        } else if is_of_scalars && matches!(value, Value::Num(..)) {
            vec![value]
        } else {
            return self.must_be_container(key, pattern, "a list", &value);
        };

        let values = values.into_iter().enumerate();
        let shaped = values.filter_map(|(at, value)| self.value(value, &element(key, at), pattern));
        Some(Value::from(shaped.collect::<Vec<_>>()))
    }

    fn leaf(&mut self, value: Value, key: &str, pattern: &str, kind: Kind) -> Option<Value> {
        if is_null(&value) && schema::is_nullable(pattern, kind) {
            if matches!(value, Value::Empty(_, Empty::Unit)) && schema::is_protection(pattern) {
                let text = "has no value, so it is not set and protects nothing; specify one, or write null to confirm";
                self.findings.warn(key, text);
            }
            return Some(value);
        }

        match kind {
            Kind::Flag | Kind::FlagOrNull => self.flag(&value, key),
            Kind::Whole { min, max } | Kind::WholeOrNull { min, max } => {
                self.whole(&value, key, Unit::of(pattern), min..=max)
            }
            Kind::Port => self.port(&value, key),
            Kind::Text | Kind::TextOrNull => self.text(&value, key, pattern),
            Kind::Secret | Kind::SecretOrNull => self.secret(&value, key, pattern),
            Kind::Secrets => self.secrets(&value, key, pattern),
            Kind::Word(words) => self.word(&value, key, pattern, words),
            Kind::Ip => self.ip(&value, key),
            Kind::Object => self.object(value, key, pattern),
            Kind::Ordered => self.ordered(value, key),
            Kind::Dedupe => self.dedupe(value, key),
            schema::RATIO => self.ratio(&value, key),
            Kind::Rate { max } => self.rate(&value, key, max),
            Kind::Limit | Kind::TenantLimit => self.limit(value, key, schema::limit_fields(kind)),
        }
    }

    /// Accepts any mapping. Its contents are not checked here.
    fn object(&mut self, value: Value, key: &str, pattern: &str) -> Option<Value> {
        // The source's own check explains every other form of an event type.
        if matches!(value, Value::Dict(..)) || (pattern == EVENT_TYPE && !is_null(&value)) {
            return Some(value);
        }
        if pattern == INTERACTIVE && flag_of(&value) == Some(false) {
            return Some(false.into());
        }

        let constraint = if pattern == EVENT_TYPE {
            "a provider, such as github, or {header: NAME} or {json: PATH}"
        } else if pattern == INTERACTIVE {
            "false, or a filter such as {form.command: {exists: true}}"
        } else if pattern.ends_with(FILTER) {
            "a mapping, such as {event_type: push}; list several tests under `all` or `any`"
        } else {
            "a mapping"
        };
        self.must(key, constraint, &value)
    }

    fn dedupe(&mut self, value: Value, key: &str) -> Option<Value> {
        let presets = DedupePreset::ALL.map(DedupePreset::as_str);
        let Value::Dict(tag, dict) = value else {
            let preset = word_of(&value, &presets).map(Value::from);
            return preset.or_else(|| self.must(key, dedupe::EXPECTED, &value));
        };

        let places = dict.keys().filter(|name| PLACES.contains(&name.as_str())).count();
        let mut shaped = Dict::new();
        for (name, value) in dict {
            let below = child(key, &name);
            let value = match name.as_str() {
                "ttl_seconds" => self.whole(&value, &below, Unit::of(&name), 1..=MAX_TTL_SECONDS),
                "preset" => self.word(&value, &below, &name, &presets),
                "header" | "json" => self.text(&value, &below, &name),
                _unknown => self.unknown(&below, &["preset", "header", "json", "ttl_seconds"]),
            };
            if let Some(value) = value {
                shaped.insert(name, value);
            }
        }

        if places != 1 {
            self.error(
                key,
                format!("must have exactly one of {}, got {places}", PLACES.join(", ")),
            );
        }
        Some(Value::Dict(tag, shaped))
    }

    fn limit(&mut self, value: Value, key: &str, fields: &[(&str, Kind)]) -> Option<Value> {
        let Value::Dict(tag, dict) = value else {
            return self.must(key, "a mapping of rate and burst", &value);
        };
        let mut shaped = Dict::new();
        for (name, value) in dict {
            let below = child(key, &name);
            let value = match fields.iter().find(|(field, _)| *field == name) {
                Some((_, kind)) => self.leaf(value, &below, &name, *kind),
                None => {
                    let known: Vec<&str> = fields.iter().map(|(field, _)| *field).collect();
                    self.unknown(&below, &known)
                }
            };
            if let Some(value) = value {
                shaped.insert(name, value);
            }
        }
        Some(Value::Dict(tag, shaped))
    }

    fn unknown(&mut self, key: &str, known: &[&str]) -> Option<Value> {
        self.error(key, format!("unknown key; expected one of: {}", known.join(", ")))
    }

    fn error(&mut self, key: &str, text: impl Into<String>) -> Option<Value> {
        let key = if key.is_empty() { "body" } else { key };
        self.findings.errors.push(ConfigError::at(key, text));
        None
    }

    fn must(&mut self, key: &str, constraint: &str, got: &Value) -> Option<Value> {
        self.report(key, constraint, got, show(got))
    }

    /// Like [`Self::must`], for a value that may be a secret.
    fn must_hidden(&mut self, key: &str, constraint: &str, got: &Value) -> Option<Value> {
        self.report(key, constraint, got, kind_of(got).to_owned())
    }

    /// A string in place of a section or list that holds secrets may be one of them, as in `tokens: [TOKEN]`.
    fn must_be_container(
        &mut self,
        key: &str,
        pattern: &str,
        constraint: &str,
        got: &Value,
    ) -> Option<Value> {
        if got.as_str().is_some_and(|text| text.contains(':') && !text.contains("://")) {
            self.must_hidden(key, &format!("{constraint}, with a space after each colon"), got)
        } else if schema::holds_secret(pattern) || pattern == NOTIFY {
            self.must_hidden(key, constraint, got)
        } else {
            self.must(key, constraint, got)
        }
    }

    /// Records that `got` violates `constraint`, and names the variable that it came from, if any.
    fn report(&mut self, key: &str, constraint: &str, got: &Value, shown: String) -> Option<Value> {
        let layer = self.figment.get_metadata(got.tag()).map(|metadata| &metadata.name);
        let shown = match layer.filter(|name| *name != super::FILE && *name != super::DEFAULTS) {
            Some(variable) => format!("{shown} (from {variable})"),
            None => shown,
        };
        self.findings.errors.push(ConfigError::must(key, constraint, shown));
        None
    }
}

/// Returns whether a key next to a secret may be a piece of it. YAML reads `{secret:abc}` and `{secret: a,bc}` as keys
/// without a value.
fn may_be_part_of_secret(name: &str, value: &Value, section: &str, pattern: &str) -> bool {
    let is_malformed = name.contains([':', '=', ' ']) && pattern != CLAIM;
    (is_malformed || (is_null(value) && schema::place(pattern) == Place::Unknown))
        && schema::holds_secret(section)
}

/// Returns a valid value of the key at `pattern` in its canonical spelling, such as a number for `5m`.
pub(super) fn canonical(value: &Value, pattern: &str) -> Value {
    let mut ignored = Findings::default();
    let shaper =
        Shaper { origin: TreeOrigin::Boot, figment: &Figment::new(), findings: &mut ignored };
    shaper.tree(value.clone(), pattern)
}

pub(super) fn is_null(value: &Value) -> bool {
    matches!(value, Value::Empty(..))
}

/// Formats a value for an error message. A long string or one with a second key in it is not shown: a wrongly indented
/// line continues the value above it, and that line may hold a secret.
fn show(value: &Value) -> String {
    const MAX_SHOWN_BYTES: usize = 24;
    match value {
        Value::String(_, text) if text.contains(' ') && text.contains([':', '=']) => {
            "a string that includes another key; check the indentation and the space after each colon".to_owned()
        }
        Value::String(_, text) if text.len() > MAX_SHOWN_BYTES => format!("a string of {} bytes", text.len()),
        Value::String(_, text) => format!("{text:?}"),
        Value::Bool(_, flag) => flag.to_string(),
        Value::Num(_, number) => match exact(number) {
            Some(whole) => whole.to_string(),
            None => number.to_f64().unwrap_or_default().to_string(),
        },
        Value::Char(..) | Value::Empty(..) | Value::Dict(..) | Value::Array(..) => kind_of(value).to_owned(),
    }
}

fn kind_of(value: &Value) -> &'static str {
    match value {
        Value::String(..) | Value::Char(..) => "a string",
        Value::Bool(..) => "a boolean",
        Value::Num(..) => "a number",
        Value::Empty(..) => "null",
        Value::Dict(..) => "a mapping",
        Value::Array(..) => "a list",
    }
}
