//! JSON Schemas (draft 7) for editors, generated from the schema table. Descriptions are the comments of
//! `config/reference.yml`. They check each key alone: rules between keys are left to `check-config`. `x-reload`
//! marks a key that a reload applies, together with the keys inside it.

use std::collections::BTreeMap;

use ankusa_actors::model::dedupe::{DedupePreset, MAX_TTL_SECONDS};
use ankusa_actors::model::filter::preset_names;
use serde_json::{Map, Value, json};

use super::load::body::SHOWN_ONLY;
use super::load::shape::number::Unit;
use super::load::shape::text::ALIASES;
use super::reloadable;
use super::schema::{self, CLAIM, EVENT_TYPE, FILTER, HISTORY, Kind, Place, SOURCE, join};
use super::sections::object_store::STORES;
use super::sections::sinks::PUBSUB_AUTH;

const REFERENCE: &str = include_str!("../../config/reference.yml");

/// Keys without a default, as (section, name).
const REQUIRED: &[(&str, &str)] = &[
    (SOURCE, "sinks"),
    ("sources.*.sinks[]", "type"),
    ("sources.*.verify", "type"),
    ("sources.*.handshake", "type"),
    ("lifecycle", "sinks"),
    ("lifecycle.sinks[]", "type"),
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
    document("Ankusa node configuration", of("", &descriptions()))
}

/// Returns the JSON Schema of a file for `ctl sources put`.
pub fn source_schema() -> Value {
    let mut source = of(SOURCE, &descriptions());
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

fn of(pattern: &str, descriptions: &BTreeMap<String, String>) -> Value {
    // Every store has the keys of `storage`.
    let in_store = |store: &&str| pattern.strip_prefix(*store)?.strip_prefix('.');
    if let Some(name) = STORES.iter().skip(1).find_map(in_store) {
        return json!({"$ref": format!("#/properties/storage/properties/{name}")});
    }
    let mut schema = match schema::place(pattern) {
        Place::Leaf(kind) => leaf(pattern, kind),
        Place::Map => {
            json!({"type": ["object", "null"], "additionalProperties": of(&join(pattern, "*"), descriptions)})
        }
        Place::List => {
            let items = format!("{pattern}[]");
            let types = if matches!(schema::place(&items), Place::Leaf(_)) {
                json!(["array", "string", "integer", "null"])
            } else {
                json!(["array", "null"])
            };
            json!({"type": types, "items": of(&items, descriptions)})
        }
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

fn section(pattern: &str, descriptions: &BTreeMap<String, String>) -> Value {
    let property = |name: &str| (name.to_owned(), of(&join(pattern, name), descriptions));
    let mut schema = object(schema::names_in(pattern).into_iter().map(property).collect());
    let required: Vec<&str> =
        REQUIRED.iter().filter(|(section, _)| *section == pattern).map(|(_, name)| *name).collect();
    if required.is_empty() {
        schema["type"] = json!(["object", "null"]);
    } else {
        schema["required"] = json!(required);
    }
    if pattern == HISTORY {
        schema["type"] = json!(["object", "boolean", "string", "null"]);
        schema["pattern"] = leaf(pattern, Kind::Flag)["pattern"].clone();
    }
    if pattern.ends_with(".sinks[]") {
        add_other_forms(&mut schema["properties"]);
    }
    if pattern.is_empty() || pattern == SOURCE {
        schema["patternProperties"] =
            json!({"^x-": {"description": "Ignored. A place for YAML anchors."}});
    }
    schema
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
    let field = |(name, kind): &(&str, Kind)| ((*name).to_owned(), leaf(name, *kind));
    let mut schema = match kind {
        Kind::Flag | Kind::FlagOrNull => {
            json!({"type": ["boolean", "string"], "pattern": any_case(&["true", "false", "yes", "no", "on", "off", "1", "0"])})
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
        Kind::Limit | Kind::TenantLimit => {
            let mut limit = object(schema::limit_fields(kind).iter().map(field).collect());
            limit["type"] = json!(["object"]);
            limit
        }
        Kind::Ordered => {
            let mut key =
                object([("header", Kind::Text), ("json", Kind::Text)].iter().map(field).collect());
            key["maxProperties"] = json!(1);
            let by =
                Map::from_iter([("by".to_owned(), json!({"anyOf": [{"const": "source"}, key]}))]);
            json!({"anyOf": [leaf(pattern, Kind::Flag), object(by)]})
        }
        Kind::Dedupe => {
            let preset = word(&DedupePreset::ALL.map(DedupePreset::as_str));
            let ttl = Kind::Whole { min: 1, max: MAX_TTL_SECONDS };
            let fields = [("header", Kind::Text), ("json", Kind::Text), ("ttl_seconds", ttl)];
            let mut mapping = object(fields.iter().map(field).collect());
            mapping["properties"]["preset"] = preset.clone();
            json!({"anyOf": [preset, mapping]})
        }
    };
    if let (true, Some(Value::Array(types))) =
        (schema::is_nullable(pattern, kind), schema.get_mut("type"))
    {
        types.push(json!("null"));
    }
    schema
}

fn mapping(pattern: &str) -> Value {
    if pattern == EVENT_TYPE {
        let place = |name: &str| (name.to_owned(), leaf(name, Kind::Text));
        let mut place =
            object(["header", "json", "form", "query"].map(place).into_iter().collect());
        place["maxProperties"] = json!(1);
        json!({"anyOf": [word(&preset_names()), place]})
    } else if pattern.ends_with(FILTER) {
        let names =
            r"^(all|any|not|event_type|tenant|content_type|(header|json|form|query)[.\[].+)$";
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

/// Returns the comment above the first commented occurrence of each key in the reference, by pattern.
fn descriptions() -> BTreeMap<String, String> {
    let mut descriptions = BTreeMap::new();
    let mut parents: Vec<(usize, String)> = Vec::new();
    let mut comment: Vec<&str> = Vec::new();
    for line in REFERENCE.lines() {
        let text = line.trim_start_matches([' ', '-']);
        if let Some(text) = text.strip_prefix('#') {
            comment.push(text.trim());
            continue;
        }
        let comment = std::mem::take(&mut comment).join(" ");
        let Some((name, _)) = text.split_once(':') else { continue };
        let indent = line.len() - text.len();
        parents.retain(|(above, _)| *above < indent);
        let parent = parents.last().map_or("", |(_, pattern)| pattern.as_str());
        let is_named = schema::place(parent) != Place::Map;
        let pattern = join(parent, if is_named { name } else { "*" });
        if is_named && !comment.is_empty() {
            descriptions.entry(pattern.clone()).or_insert(comment);
        }
        let is_list = schema::place(&pattern) == Place::List;
        parents.push((indent, if is_list { format!("{pattern}[]") } else { pattern }));
    }
    descriptions
}
