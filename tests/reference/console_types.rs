//! The console's types of the admin API, from its OpenAPI document.

use std::cmp::Reverse;

use serde_json::Value;

use crate::documents::document;
use crate::{check_file, elements, members};

const HEADER: &str = "\
// The responses of the admin API, for the JSDoc comments. `make docs` generates this file. Do not edit it. It is not served.
";

#[test]
fn the_types_of_the_console_are_current() {
    let document = document("admin");
    let mut text = format!("{HEADER}\ndeclare namespace Api {{\n");
    for (name, schema) in members(&document["components"]["schemas"]) {
        text += &format!("  type {name} = {};\n", typescript(schema));
    }
    text += &format!("\n{}}}\n", responses(&document));
    check_file("src/front/console/assets/responses.d.ts", &text);
}

/// Declares `Response`, which maps a method and a path to the type of the response.
fn responses(document: &Value) -> String {
    // A parameter matches any text, so longer paths come first.
    let mut paths = Vec::from_iter(members(&document["paths"]));
    paths.sort_by_key(|(path, _)| Reverse(path.matches('/').count()));

    let mut text = "  type Response<Request extends string> =\n".to_owned();
    for (path, methods) in paths {
        let segment = |part| if str::starts_with(part, '{') { "${string}" } else { part };
        let pattern = Vec::from_iter(path.split('/').skip(1).map(segment)).join("/");
        for (method, operation) in members(methods) {
            let results =
                members(&operation["responses"]).filter(|(status, _)| status.starts_with('2'));
            let schemas = results
                .filter_map(|(_, response)| response.pointer("/content/application~1json/schema"));
            if let Some(result) = union(schemas.map(typescript)) {
                text += &format!(
                    "    Request extends `{} {pattern}` ? {result} :\n",
                    method.to_uppercase()
                );
            }
        }
    }
    text + "    never;\n"
}

/// Returns the type of the values that `schema` allows.
fn typescript(schema: &Value) -> String {
    if let Some(to) = schema["$ref"].as_str() {
        let named = to.rsplit('/').next().unwrap();
        return if schema["properties"].is_object() {
            format!("{named} & {}", object(schema))
        } else {
            named.to_owned()
        };
    }

    let constants =
        union(elements(&schema["enum"]).chain(schema.get("const")).map(Value::to_string));
    let kinds = elements(&schema["type"]).chain([&schema["type"]]).filter_map(Value::as_str);
    let own = constants.or_else(|| union(kinds.map(|kind| of_kind(kind, schema))));

    let alternatives =
        union(elements(&schema["oneOf"]).chain(elements(&schema["anyOf"])).map(typescript));
    match (own, alternatives) {
        (Some(own), Some(alternatives)) => format!("({own}) & ({alternatives})"),
        (own, alternatives) => own.or(alternatives).unwrap_or_else(|| "unknown".to_owned()),
    }
}

fn of_kind(kind: &str, schema: &Value) -> String {
    match kind {
        "integer" => "number".to_owned(),
        "array" => format!("Array<{}>", typescript(&schema["items"])),
        "object" => object(schema),
        other => other.to_owned(),
    }
}

fn object(schema: &Value) -> String {
    if !schema["properties"].is_object() {
        return format!("Record<string, {}>", typescript(&schema["additionalProperties"]));
    }

    let field = |(name, field): (&String, &Value)| {
        let is_required = elements(&schema["required"]).any(|required| required == name);
        let is_word = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        let name = if is_word { name.clone() } else { format!("{name:?}") };
        if is_required {
            return format!("{name}: {}", typescript(field));
        }
        // An `Option` that is left out if it is `None` is described as nullable too.
        format!("{name}?: {}", typescript(field).trim_suffix(" | null"))
    };
    format!("{{ {} }}", Vec::from_iter(members(&schema["properties"]).map(field)).join("; "))
}

/// Returns `None` if there are no types.
fn union(types: impl Iterator<Item = String>) -> Option<String> {
    let mut types = Vec::from_iter(types);
    types.dedup();
    (!types.is_empty()).then(|| types.join(" | "))
}
