//! The schemas of a source. The table of keys defines them, so they derive from the schema for editors.
//!
//! That schema allows every spelling of the configuration file. A generated client needs one type for each field and a name for each
//! class, so this keeps the canonical spelling, and turns each mapping and each list of words into a component.

use serde_json::{Map, Value, json};

use super::schemas::PREFIX;
use crate::config::{SHOWN_ONLY, source_schema};

/// The keywords that apply to the canonical spelling, and that client generators understand.
const KEPT: [&str; 8] = [
    "description",
    "minimum",
    "exclusiveMinimum",
    "maximum",
    "minItems",
    "maxItems",
    "maxProperties",
    "propertyNames",
];

/// The settings that a response always shows.
const ALWAYS_SHOWN: [&str; 4] = ["verify", "on_verify_failure", "sinks", "trust_url_tenant"];

/// Adds the keys of a source to the schemas `SourceSpec` and `Source`, and the components that they refer to. Requests and responses
/// share these components, which therefore stay open to further fields.
pub(super) fn add_keys(named: &mut Map<String, Value>) {
    let mut editor = source_schema()["properties"].take().as_object().cloned().unwrap_or_default();
    editor.retain(|key, _| !SHOWN_ONLY.contains(&key.as_str()));
    let mut parts = SourceParts::default();
    let mut keys = parts.properties(&editor, "Source");

    if let Some(request) = named.get_mut("SourceSpec") {
        describe_request(request, keys.clone());
    }
    if let Some(response) = named.get_mut("Source") {
        // A stored source has the provider's defaults instead.
        keys.shift_remove("provider");
        describe_response(response, keys);
    }

    debug_assert!(parts.0.keys().all(|name| !named.contains_key(name)), "a name is not unique");
    named.extend(parts.0);
}

fn describe_request(request: &mut Value, keys: Map<String, Value>) {
    let name = "The name of a new source: 1 to 64 of A-Z a-z 0-9 _ -. Otherwise ignored, because the path specifies it.";
    let ignored = json!({"description": "Ignored, so that a fetched source can be sent back."});

    let mut properties = Map::from_iter(SHOWN_ONLY.map(|key| (key.to_owned(), ignored.clone())));
    properties["name"] = json!({"type": "string", "description": name});
    properties.extend(keys);

    request["properties"] = properties.into();
    request["required"] = json!(["sinks"]);
    request["patternProperties"] = json!({"^x-": {"description": "Ignored."}});
    request["additionalProperties"] = json!(false);
}

fn describe_response(response: &mut Value, keys: Map<String, Value>) {
    for (key, schema) in keys {
        response["properties"][key] = schema;
    }
    if let Some(required) = response["required"].as_array_mut() {
        required.extend(ALWAYS_SHOWN.map(Value::from));
    }
}

/// The components inside a source, by name.
#[derive(Default)]
struct SourceParts(Map<String, Value>);

impl SourceParts {
    fn properties(&mut self, editor: &Map<String, Value>, parent: &str) -> Map<String, Value> {
        let property = |(key, schema): (&String, &Value)| {
            (key.clone(), self.convert(schema, &component_name(parent, key)))
        };
        editor.iter().map(property).collect()
    }

    /// Converts the schema of one key. `name` is that of its component, if it needs one.
    fn convert(&mut self, editor: &Value, name: &str) -> Value {
        let forms = forms_of(editor);
        let has_mapping = forms.iter().any(|form| form.get("properties").is_some());
        let words_name = if has_mapping { format!("{name}Name") } else { name.to_owned() };

        let mut converted = Vec::new();
        for form in &forms {
            converted.push(match (&form["const"], &form["enum"]) {
                // Generators turn a boolean constant into invalid code.
                (Value::Bool(_), _) => json!({"type": "boolean"}),
                (Value::String(word), _) => self.words(&words_name, &json!([word])),
                (_, words @ Value::Array(_)) => self.words(&words_name, words),
                _other => self.typed(form, name),
            });
        }

        let mut schema =
            if converted.len() == 1 { converted.remove(0) } else { json!({"anyOf": converted}) };
        let mut described = [editor].into_iter().chain(forms);
        if let Some(text) = described.find_map(|form| form["description"].as_str()) {
            schema["description"] = json!(text);
        }
        schema
    }

    /// Converts a form that has a `type`.
    fn typed(&mut self, form: &Value, name: &str) -> Value {
        let mut schema = json!({"type": canonical_type(form)});
        for keyword in KEPT.into_iter().filter(|keyword| !form[keyword].is_null()) {
            schema[keyword] = form[keyword].clone();
        }

        if let Some(items) = form.get("items") {
            schema["items"] = self.convert(items, name);
        }
        if let Some(values @ Value::Object(_)) = form.get("additionalProperties") {
            schema["additionalProperties"] = self.convert(values, name);
        }
        if let Some(properties) = form["properties"].as_object() {
            schema["properties"] = self.properties(properties, name).into();
        }
        if schema["type"] == "object" { self.component(name, schema) } else { schema }
    }

    fn words(&mut self, name: &str, words: &Value) -> Value {
        self.component(name, json!({"type": "string", "enum": words}))
    }

    /// Returns a reference to `schema`.
    fn component(&mut self, name: &str, schema: Value) -> Value {
        self.0.insert(name.to_owned(), schema);
        json!({"$ref": format!("{PREFIX}{name}")})
    }
}

/// Returns the alternatives of a key, however deeply they are nested. The `anyOf` of a mapping only lists required keys.
fn forms_of(editor: &Value) -> Vec<&Value> {
    match editor["anyOf"].as_array() {
        Some(forms) if editor.get("type").is_none() => forms.iter().flat_map(forms_of).collect(),
        Some(_) | None => vec![editor],
    }
}

/// Removes the types that only another spelling has, such as a text for a number, or one value for a list.
fn canonical_type(form: &Value) -> Value {
    let Some(types) = form["type"].as_array() else { return form["type"].clone() };
    let types = Vec::from_iter(types.iter().filter_map(Value::as_str));

    let kept = match types.as_slice() {
        [container @ "array", ..] | [container @ "object", "null"] => vec![*container],
        ["string", "number", rest @ ..] if !rest.contains(&"boolean") => {
            [&["string"], rest].concat()
        }
        [scalar @ ("boolean" | "integer" | "number"), "string", rest @ ..] => {
            [&[*scalar], rest].concat()
        }
        all => all.to_vec(),
    };
    if let [only] = kept.as_slice() { json!(only) } else { json!(kept) }
}

/// Returns the name for the key `key` of the component `parent`, such as `SinkRateLimit`.
fn component_name(parent: &str, key: &str) -> String {
    let capitalized = |word: &str| {
        let (initial, rest) = word.split_at(1);
        initial.to_uppercase() + rest
    };
    match key {
        "verify" => "Verify".to_owned(),
        "sinks" => "Sink".to_owned(),
        _other => parent.to_owned() + &String::from_iter(key.split('_').map(capitalized)),
    }
}

#[cfg(test)]
#[test]
fn each_key_has_its_canonical_type_and_only_the_request_is_closed() {
    let mut named = Map::from_iter(["SourceSpec", "Source"].map(|name| (name.into(), json!({}))));
    add_keys(&mut named);

    let key = |name: &str, key: &str| named[name]["properties"][key].clone();
    assert_eq!(key("SourceSpec", "verify")["$ref"], format!("{PREFIX}Verify"));
    assert_eq!(key("Source", "sinks")["items"]["$ref"], format!("{PREFIX}Sink"));
    assert_eq!(key("SourceSpec", "dedupe")["anyOf"][3], json!({"type": "boolean"}));
    assert_eq!(key("Verify", "secret")["type"], json!(["string", "array"]));
    assert_eq!(key("Sink", "url")["type"], "string");
    assert_eq!(key("Sink", "concurrency")["type"], json!(["integer", "null"]));

    let closed = named.iter().filter(|(_, schema)| schema["additionalProperties"] == false);
    assert_eq!(Vec::from_iter(closed.map(|(name, _)| name)), ["SourceSpec"]);
}
