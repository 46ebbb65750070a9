//! JSON Schemas (draft 7) for editors, generated from the schema table. Descriptions are the comments of
//! `config/reference.yml`. They check each key alone: rules between keys are left to `check-config`. `x-reload`
//! marks a key that a reload applies, together with the keys inside it.

use std::collections::BTreeMap;

use ankusa_actors::model::dedupe::{DedupePreset, MAX_TTL_SECONDS};
use ankusa_actors::model::filter::preset_names;
use ankusa_actors::model::ordering::MAX_LANE_VALUES;
use serde_json::{Map, Value, json};

use super::load::body::SHOWN_ONLY;
use super::load::shape::number::Unit;
use super::load::shape::text::ALIASES;
use super::reloadable;
use super::schema::{
    self, ARCHIVE, CLAIM, DESTINATION, EVENT_TYPE, FILTER, HISTORY, INTERACTIVE, Kind,
    PROVIDER_SWITCHES, Place, SOURCE, join,
};
use super::sections::object_store::STORES;
use super::sections::sinks::PUBSUB_AUTH;

const REFERENCE: &str = include_str!("../../config/reference.yml");

/// The place of a sink's keys in the configuration's schema.
const SINK_PROPERTIES: &str =
    "#/properties/sources/additionalProperties/properties/sinks/items/properties";

/// Keys without a default, as (section, name).
const REQUIRED: &[(&str, &str)] = &[
    (SOURCE, "sinks"),
    ("health.notify[]", "url"),
    ("health.notify[].transform", "body"),
    ("lifecycle", "sinks"),
    ("admin.tokens[]", "name"),
    ("admin.tokens[]", "token"),
    ("admin.tokens[]", "scopes"),
    ("claim_check.auth.tokens[]", "id"),
    ("claim_check.auth.tokens[]", "scopes"),
    ("pull.tokens[]", "name"),
    ("pull.tokens[]", "token"),
    ("pull.tokens[]", "queues"),
    ("routes.seed[]", "id"),
    ("routes.seed[]", "path"),
];

/// Returns the JSON Schema of the configuration file.
pub fn config_schema() -> Value {
    document("Ankusa node configuration", schema_of("", &descriptions()))
}

/// Returns the JSON Schema of a file for `ctl sources put`.
pub fn source_schema() -> Value {
    let mut source = schema_of(SOURCE, &descriptions());
    for name in SHOWN_ONLY {
        source["properties"][name] = json!({"description": "Ignored in a source file."});
    }
    document("Ankusa source", source)
}

fn document(title: &str, mut root: Value) -> Value {
    let mut document =
        json!({"$schema": "http://json-schema.org/draft-07/schema#", "title": title});
    if let (Some(document), Some(root)) = (document.as_object_mut(), root.as_object_mut()) {
        document.append(root);
    }
    document
}

/// Returns the schema of the key at `pattern`, with every key inside it.
fn schema_of(pattern: &str, descriptions: &BTreeMap<String, String>) -> Value {
    // Every store has the keys of `storage`, which is the first of `STORES`.
    let name_in_store = |store: &&str| pattern.strip_prefix(*store)?.strip_prefix('.');
    if let Some(name) = STORES.iter().skip(1).find_map(name_in_store) {
        return json!({"$ref": format!("#/properties/storage/properties/{name}")});
    }

    if let Some(name) = pattern.strip_prefix(DESTINATION).and_then(|rest| rest.strip_prefix('.')) {
        return json!({"$ref": format!("{SINK_PROPERTIES}/{name}")});
    }

    let mut schema = match schema::place(pattern) {
        Place::Leaf(kind) => leaf(pattern, kind),
        Place::Map => {
            let values = schema_of(&join(pattern, "*"), descriptions);
            json!({"type": ["object", "null"], "additionalProperties": values})
        }
        Place::List => list(pattern, descriptions),
        Place::Section => section(pattern, descriptions),
        Place::Unknown | Place::Elixir(_) => json!({"not": {}}),
    };

    if let Some(description) = descriptions.get(pattern) {
        schema["description"] = json!(description);
    }
    if reloadable::all().any(|(key, _)| *key == pattern) {
        schema["x-reload"] = json!(true);
    }
    schema
}

fn list(pattern: &str, descriptions: &BTreeMap<String, String>) -> Value {
    let items = format!("{pattern}[]");
    // A list of scalars may also be written as one number, or as one string with commas.
    let types = if matches!(schema::place(&items), Place::Leaf(_)) {
        json!(["array", "string", "integer", "null"])
    } else {
        json!(["array", "null"])
    };
    json!({"type": types, "items": schema_of(&items, descriptions)})
}

fn section(pattern: &str, descriptions: &BTreeMap<String, String>) -> Value {
    let property = |name: &str| (name.to_owned(), schema_of(&join(pattern, name), descriptions));
    let mut schema = object(schema::names_in(pattern).into_iter().map(property).collect());

    let required: Vec<&str> =
        REQUIRED.iter().filter(|(section, _)| *section == pattern).map(|(_, name)| *name).collect();
    if required.is_empty() {
        schema["type"] = json!(["object", "null"]);
    } else {
        schema["required"] = json!(required);
    }

    // These kinds of section accept more than their rows in the table show.
    if [ARCHIVE, HISTORY].contains(&pattern) {
        schema["type"] = json!(["object", "boolean", "string", "null"]);
        schema["pattern"] = leaf(pattern, Kind::Flag)["pattern"].clone();
    }
    if schema::is_sink(pattern) {
        add_other_forms(&mut schema["properties"]);

        // The last two imply the type.
        let mut choices = vec!["type", "url", "destination"];
        choices.retain(|name| schema["properties"].get(name).is_some());
        schema["type"] = json!("object");
        schema["anyOf"] = choices.into_iter().map(|name| json!({"required": [name]})).collect();
    }
    if pattern == SOURCE {
        add_provider_forms(&mut schema);
    }
    if pattern.is_empty() || pattern == SOURCE {
        schema["patternProperties"] =
            json!({"^x-": {"description": "Ignored. A place for YAML anchors."}});
    }
    schema
}

/// With `provider`, a source can turn a default off, and needs no `type` in `verify` and `handshake`.
fn add_provider_forms(source: &mut Value) {
    for name in PROVIDER_SWITCHES {
        let mut usual = source["properties"][name].take();
        let description = usual.as_object_mut().and_then(|usual| usual.shift_remove("description"));
        source["properties"][name] =
            json!({"anyOf": [usual, {"const": false}], "description": description});
    }

    let typed = json!({"type": "object", "required": ["type"]});
    source["if"] = json!({"required": ["provider"]});
    source["else"] = json!({"properties": {"verify": typed, "handshake": typed}});
}

/// Adds the forms of a sink's keys that the table cannot express.
fn add_other_forms(sink: &mut Value) {
    for (name, other) in [("tls", leaf("", Kind::Flag)), ("auth", word(PUBSUB_AUTH))] {
        let mapping = sink[name].take();
        sink[name] = json!({"anyOf": [mapping, other]});
    }
    sink["ordering_key"] = json!({
        "type": ["object", "string", "null"],
        "description": "With ordered: true, {header: NAME} or {json: PATH}. For google_pubsub, text is a fixed key.",
    });
}

fn object(properties: Map<String, Value>) -> Value {
    json!({"type": "object", "properties": properties, "additionalProperties": false})
}

/// `pattern` in a JSON Schema applies only to strings, and `minimum` and `maximum` only to numbers.
fn leaf(pattern: &str, kind: Kind) -> Value {
    // Numbers and flags also accept strings: other spellings, and references such as `${PORT}`.
    let mut schema = match kind {
        Kind::Flag | Kind::FlagOrNull => {
            let text = any_case(&["true", "false", "yes", "no", "on", "off", "1", "0"]);
            json!({"type": ["boolean", "string"], "pattern": text})
        }
        Kind::Whole { min, max } | Kind::WholeOrNull { min, max } => {
            let has_unit = Unit::of(pattern) != Unit::Count;
            let text = if has_unit { r"^[0-9]|\$\{" } else { r"^[0-9_]+$|\$\{" };
            json!({"type": ["integer", "string"], "minimum": min, "maximum": max, "pattern": text})
        }
        Kind::Port => leaf(pattern, Kind::Whole { min: 0, max: u16::MAX.into() }),
        schema::RATIO => {
            json!({"type": ["number", "string"], "minimum": 0, "maximum": 1, "pattern": r"^[0-9.]|\$\{"})
        }
        Kind::Rate { max } => {
            json!({"type": ["number", "string"], "exclusiveMinimum": 0, "maximum": max, "pattern": r"^[0-9]|\$\{"})
        }
        Kind::Secret if pattern.ends_with(".headers.*") => {
            json!({"type": ["string", "number", "boolean"]})
        }
        Kind::Text | Kind::TextOrNull | Kind::Secret | Kind::SecretOrNull => {
            json!({"type": ["string", "number"]})
        }
        Kind::Secrets if pattern == CLAIM => {
            let scalar = json!({"type": ["string", "number", "boolean"]});
            json!({"type": ["string", "number", "boolean", "array"], "items": scalar})
        }
        Kind::Secrets => {
            json!({"type": ["string", "number", "array"], "items": {"type": ["string", "number"]}})
        }
        Kind::Ip => json!({"type": ["string"]}),
        Kind::Object => mapping(pattern),
        Kind::Word(words) => word(words),
        Kind::Limit | Kind::TenantLimit => limit(kind),
        Kind::Ordered => ordered(pattern),
        Kind::Dedupe => dedupe(),
    };

    if schema::is_nullable(pattern, kind)
        && let Some(Value::Array(types)) = schema.get_mut("type")
    {
        types.push(json!("null"));
    }
    schema
}

fn object_of_leaves(fields: &[(&str, Kind)]) -> Value {
    object(fields.iter().map(|(name, kind)| ((*name).to_owned(), leaf(name, *kind))).collect())
}

fn limit(kind: Kind) -> Value {
    let mut limit = object_of_leaves(schema::limit_fields(kind));
    // A list, so that `leaf` can add `null` to it.
    limit["type"] = json!(["object"]);
    limit
}

/// A flag, or `by` and `latest`. `by` is `source`, `{header: NAME}`, `{json: PATH}` or a list of the last two.
fn ordered(pattern: &str) -> Value {
    let mut key = object_of_leaves(&[("header", Kind::Text), ("json", Kind::Text)]);
    key["maxProperties"] = json!(1);
    let list = json!({"type": "array", "items": key, "minItems": 1, "maxItems": MAX_LANE_VALUES});

    let mut rule = object_of_leaves(&[("latest", Kind::Flag)]);
    rule["properties"]["by"] = json!({"anyOf": [{"const": "source"}, key, list]});
    json!({"anyOf": [leaf(pattern, Kind::Flag), rule]})
}

/// A preset, or a mapping.
fn dedupe() -> Value {
    let preset = word(&DedupePreset::ALL.map(DedupePreset::as_str));
    let ttl = Kind::Whole { min: 1, max: MAX_TTL_SECONDS };
    let mut mapping =
        object_of_leaves(&[("header", Kind::Text), ("json", Kind::Text), ("ttl_seconds", ttl)]);
    mapping["properties"]["preset"] = preset.clone();
    json!({"anyOf": [preset, mapping]})
}

fn mapping(pattern: &str) -> Value {
    if pattern == EVENT_TYPE {
        let fields = ["header", "json", "form", "query"].map(|name| (name, Kind::Text));
        let mut place = object_of_leaves(&fields);
        place["maxProperties"] = json!(1);
        json!({"anyOf": [word(&preset_names()), place]})
    } else if pattern == INTERACTIVE {
        json!({"anyOf": [mapping(FILTER), {"const": false}]})
    } else if pattern.ends_with(FILTER) {
        let names = r"^(all|any|not|event_type|tenant|content_type|subpath|(header|json|form|query)[.\[].+)$";
        json!({"type": ["object"], "minProperties": 1, "maxProperties": 1, "propertyNames": {"pattern": names}})
    } else {
        json!({"type": ["object"]})
    }
}

/// Editors offer the values of `enum`. The pattern accepts their other spellings.
fn word(words: &[&str]) -> Value {
    let aliases = ALIASES.iter().filter(|(_, word)| words.contains(word)).map(|(alias, _)| *alias);
    let spellings: Vec<&str> = words.iter().copied().chain(aliases).collect();
    json!({"anyOf": [{"enum": words}, {"type": "string", "pattern": any_case(&spellings)}]})
}

/// Returns a regular expression for a reference, or one of `words` in any case. JSON Schema has no flag for that.
fn any_case(words: &[&str]) -> String {
    let class = |c: char| match c {
        'a'..='z' => format!("[{c}{}]", c.to_ascii_uppercase()),
        '_' => "[-_]?".to_owned(),
        _other => c.to_string(),
    };
    let words: Vec<String> = words.iter().map(|word| word.chars().map(class).collect()).collect();
    format!(r"^({})$|\$\{{", words.join("|"))
}

/// A key of the reference that encloses the current line.
struct ParentKey {
    indent: usize,
    /// The pattern to which the names inside the key are appended.
    pattern: String,
}

/// Returns the comment above the first commented occurrence of each key in the reference, by pattern.
fn descriptions() -> BTreeMap<String, String> {
    let mut descriptions = BTreeMap::new();
    let mut parents: Vec<ParentKey> = Vec::new();
    let mut comment_lines: Vec<&str> = Vec::new();
    for line in REFERENCE.lines() {
        // A comment belongs to the line that follows it.
        let text = line.trim_start_matches([' ', '-']);
        // Without a space after the `#`, the line is a key that would change the other defaults.
        if let Some(text) =
            text.strip_prefix('#').filter(|text| !text.starts_with(char::is_alphabetic))
        {
            comment_lines.push(text.trim());
            continue;
        }
        let comment = std::mem::take(&mut comment_lines).join(" ");
        let Some((name, _)) = text.trim_start_matches('#').split_once(':') else { continue };

        let indent = line.len() - text.len();
        parents.retain(|parent| parent.indent < indent);
        let parent = parents.last().map_or("", |parent| parent.pattern.as_str());

        // The names in a map, such as the id of a source, are only examples.
        let is_example = schema::place(parent) == Place::Map;
        let pattern = join(parent, if is_example { "*" } else { name });
        if !is_example && !comment.is_empty() {
            descriptions.entry(pattern.clone()).or_insert(comment);
        }

        let is_list = schema::place(&pattern) == Place::List;
        let pattern = if is_list { format!("{pattern}[]") } else { pattern };
        parents.push(ParentKey { indent, pattern });
    }
    descriptions
}
