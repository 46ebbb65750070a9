//! The schemas of a document, in the forms that client generators understand.

use std::collections::BTreeMap;

use ankusa_actors::api::{ApiError, ErrorCode};
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, Transform};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::Describe;

pub(super) const PREFIX: &str = "#/components/schemas/";

/// Collects the named schemas. A type is described as the node reads it or as it writes it, which differ in the required fields.
pub(super) struct Schemas {
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

impl Schemas {
    pub(super) fn new() -> Self {
        let settings = SchemaSettings::draft2020_12()
            .with(|settings| settings.definitions_path = "/components/schemas".into());
        Self {
            requests: settings.clone().for_deserialize().into_generator(),
            responses: settings.for_serialize().into_generator(),
        }
    }

    pub(super) fn of_request(&mut self, describe: Describe) -> Value {
        simplified(describe(&mut self.requests))
    }

    pub(super) fn of_response(&mut self, describe: Describe) -> Value {
        simplified(describe(&mut self.responses))
    }

    /// Returns the schemas that `paths` refers to, by name. A type of both requests and responses is described as it is read, but open
    /// to further fields.
    pub(super) fn into_components(
        mut self,
        paths: &Value,
        errors: &[ErrorCode],
    ) -> BTreeMap<String, Value> {
        let error = self.error(errors);

        let mut named = self.requests.take_definitions(false);
        for (name, written) in self.responses.take_definitions(false) {
            if let Some(schema) = named.entry(name).or_insert(written).as_object_mut() {
                schema.retain(|key, value| key != "additionalProperties" || *value != false);
            }
        }
        named.insert("ApiError".to_owned(), error);
        super::source::add_keys(&mut named);

        let mut components = BTreeMap::new();
        let mut wanted = references(paths);
        while let Some(name) = wanted.pop() {
            if let Some(Ok(schema)) = named.remove(&name).map(Schema::try_from) {
                let schema = simplified(schema);
                wanted.extend(references(&schema));
                components.insert(name, schema);
            }
        }
        components
    }

    /// Describes every error as one object, with the fields of all `codes`. A generated client can then read a code that a later
    /// release adds.
    fn error(&mut self, codes: &[ErrorCode]) -> Value {
        let variants = self.of_response(ApiError::json_schema)["oneOf"].take();
        let mut meanings = Map::new();
        let mut fields = Map::new();
        for variant in variants.as_array().into_iter().flatten() {
            let name = variant["properties"]["error"]["const"].as_str().unwrap_or_default();
            if codes.iter().any(|code| code.to_string() == name) {
                meanings.insert(name.to_owned(), variant["description"].clone());
                let named = variant["$ref"].as_str().and_then(|to| to.strip_prefix(PREFIX));
                let inner = named.and_then(|name| self.responses.definitions().get(name));
                for part in inner.into_iter().chain([variant]) {
                    fields.extend(part["properties"].as_object().cloned().unwrap_or_default());
                }
            }
        }

        fields["error"] =
            json!({"type": "string", "description": "The code. `x-meanings` explains each."});
        fields.insert("message".to_owned(), json!({"type": ["string", "null"]}));
        json!({
            "type": "object",
            "description": "An error. Its code determines which other fields it has.",
            "properties": fields,
            "required": ["error"],
            "x-meanings": meanings,
        })
    }
}

/// Returns the name of each schema that `value` refers to.
fn references(value: &Value) -> Vec<String> {
    match value {
        Value::String(text) => Vec::from_iter(text.strip_prefix(PREFIX).map(str::to_owned)),
        Value::Array(values) => values.iter().flat_map(references).collect(),
        Value::Object(members) => members.values().flat_map(references).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}

fn simplified(mut schema: Schema) -> Value {
    RecursiveTransform(simplify).transform(&mut schema);
    schema.to_value()
}

fn simplify(schema: &mut Schema) {
    // The formats are the names of Rust's integers, and a generated client would send a default that its user has not set.
    if schema.get("format").is_some_and(|format| format != "binary" && format != "date-time") {
        schema.remove("format");
    }
    schema.remove("default");

    // An enum whose variants have doc comments is a list of constants, of which a generator would make one type each.
    if let Some(Value::Array(variants)) = schema.get("oneOf")
        && let Some(words) = variants.iter().map(words).collect::<Option<Vec<_>>>()
    {
        let meaning = |variant: &Value| {
            Some(format!("`{}`: {}", variant["const"].as_str()?, variant["description"].as_str()?))
        };
        let own = schema.get("description").and_then(Value::as_str).map(str::to_owned);
        let description =
            Vec::from_iter(own.into_iter().chain(variants.iter().filter_map(meaning)));

        schema.remove("oneOf");
        schema.insert("type".to_owned(), json!("string"));
        schema.insert("enum".to_owned(), words.concat().into());
        schema.insert("description".to_owned(), description.join("\n\n").into());
    }

    // The line breaks within a paragraph are those of the source code.
    if let Some(Value::String(description)) = schema.get_mut("description") {
        let paragraphs = description.split("\n\n").map(|paragraph| paragraph.replace('\n', " "));
        *description = Vec::from_iter(paragraphs).join("\n\n");
    }
}

/// Returns the texts that a schema allows, if it lists them.
fn words(schema: &Value) -> Option<Vec<Value>> {
    let listed = schema.get("const").map(|word| vec![word.clone()]);
    listed.or_else(|| schema["enum"].as_array().cloned()).filter(|_| schema["type"] == "string")
}

/// Returns the schema of `T`, given that of `Option<T>`.
pub(super) fn without_null(mut schema: Value) -> Value {
    if schema["anyOf"][1]["type"] == "null" {
        return schema["anyOf"][0].take();
    }
    if schema["type"][1] == "null" {
        schema["type"] = schema["type"][0].take();
    }
    if let Some(Value::Array(words)) = schema.get_mut("enum") {
        words.retain(|word| !word.is_null());
    }
    schema
}
