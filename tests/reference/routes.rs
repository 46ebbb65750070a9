//! The page of the HTTP routes, from the OpenAPI documents.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::documents::{document, file};
use crate::{check, codes, elements, members, table, text};

const INTRODUCTION: &str = "\
The documents also have every parameter and field, and each port serves its own at `GET /openapi.json`.
[HTTP conventions](http.md) covers authentication, pagination, the control socket and the pull port.

A route with a scope can also return 401 and 403. The table after each API's routes has the `error` codes of all its statuses.
";

const APIS: [(&str, &str); 5] = [
    ("Ingest", "ingest"),
    ("Admin API", "admin"),
    ("Control socket", "control"),
    ("Route guard", "routes"),
    ("Claim gateway", "claim_check"),
];

#[test]
fn the_routes_page_is_current() {
    let page = INTRODUCTION.to_owned() + &APIS.map(|(title, name)| api(title, name)).concat();
    check("routes", "HTTP routes", "the [OpenAPI documents](../../openapi)", &page);
}

fn api(title: &str, name: &str) -> String {
    let document = document(name);
    let mut routes = Vec::new();
    let mut errors = BTreeSet::new();
    for (path, methods) in members(&document["paths"]) {
        for (method, operation) in members(methods) {
            let scope = operation["x-scope"].as_str();
            let mut failures = Vec::new();
            for (status, response) in members(&operation["responses"]) {
                if !status.starts_with(['4', '5']) {
                    continue;
                }
                let meanings = meanings(&document, resolved(&document, response));
                if scope.is_none() || !["401", "403"].contains(&status.as_str()) {
                    let words = Vec::from_iter(meanings.iter().map(|(words, _)| words.as_str()));
                    failures.push(format!("{status} {}", words.join(", ")).trim_end().to_owned());
                }
                errors.extend(
                    meanings.into_iter().map(|(words, meaning)| [status.clone(), words, meaning]),
                );
            }

            let summary = operation["summary"].as_str().expect(path);
            let description = operation["description"].as_str().unwrap_or_default();
            let stated = format!("Requires the scope {}.", codes(scope));
            routes.push([
                format!("`{} {path}`", method.to_uppercase()),
                codes(scope),
                text(&format!("{summary}. {}", description.replace(&stated, ""))),
                failures.join("; "),
            ]);
        }
    }

    let file = file(name);
    format!(
        "\n## {title}\n\n{} Source: [`{file}`](../../{file}).\n{}{}",
        text(document["info"]["description"].as_str().unwrap()),
        table(["Request", "Scope", "Description", "Errors"], routes),
        table(["Status", "`error`", "Meaning"], errors),
    )
}

/// Returns the codes of an error response with their meanings. A generated document explains each code, and the others each response.
fn meanings(document: &Value, response: &Value) -> Vec<(String, String)> {
    let Some(listed) = response["x-error-codes"].as_array() else {
        let schema = &response["content"]["application/json"]["schema"];
        return vec![(
            codes(error_codes(document, schema)),
            text(response["description"].as_str().unwrap()),
        )];
    };

    let meanings = &document["components"]["schemas"]["ApiError"]["x-meanings"];
    let explained = |code: &str| (codes([code]), text(meanings[code].as_str().expect(code)));
    listed.iter().filter_map(Value::as_str).map(explained).collect()
}

fn resolved<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    value["$ref"].as_str().map_or(value, |to| document.pointer(&to[1..]).expect(to))
}

/// The values that a schema allows in the member `error`.
fn error_codes<'a>(document: &'a Value, schema: &'a Value) -> BTreeSet<&'a str> {
    let schema = resolved(document, schema);
    let error = &schema["properties"]["error"];
    let own = elements(&error["enum"]).chain(error.get("const")).filter_map(Value::as_str);
    let alternatives = elements(&schema["oneOf"]).chain(elements(&schema["anyOf"]));
    own.chain(alternatives.flat_map(|it| error_codes(document, it))).collect()
}
