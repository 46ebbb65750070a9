//! The OpenAPI document of the control socket: that of the admin port, plus the socket's own routes and the route guard's.

use std::sync::LazyLock;

use serde_json::Value;

/// The routes that only the control socket has.
const CONTROL: &str = include_str!("../../../openapi/control.v1.json");
const ADMIN: &str = include_str!("../../../openapi/admin.v1.json");
const ROUTE_GUARD: &str = include_str!("../../../openapi/routes.v1.json");

/// The kinds of components that a `$ref` names. The documents share their security scheme.
const COMPONENT_KINDS: [&str; 4] = ["schemas", "responses", "parameters", "headers"];

/// Returns the document. It is built at the first request.
pub(super) fn text() -> &'static str {
    static TEXT: LazyLock<String> = LazyLock::new(|| build().to_string());
    &TEXT
}

fn build() -> Value {
    // The files are compiled in, and a test parses each of them.
    let parse = |text| serde_json::from_str::<Value>(text).unwrap_or_default();
    let mut document = parse(ADMIN);
    document["info"] = parse(CONTROL)["info"].take();

    include(&mut document, CONTROL, "Control");
    include(&mut document, ROUTE_GUARD, "Guard");
    document
}

/// Adds the paths of `part` that `document` lacks. The components get a `prefix`, because the files use the same names for
/// different schemas.
fn include(document: &mut Value, part: &str, prefix: &str) {
    let mut part = part.to_owned();
    for kind in COMPONENT_KINDS {
        let reference = format!("#/components/{kind}/");
        part = part.replace(&reference, &format!("{reference}{prefix}"));
    }
    let part: Value = serde_json::from_str(&part).unwrap_or_default();

    for (path, operations) in members(&part["paths"]) {
        if document["paths"].get(path).is_none() {
            document["paths"][path] = operations.clone();
        }
    }
    for kind in COMPONENT_KINDS {
        for (name, component) in members(&part["components"][kind]) {
            document["components"][kind][format!("{prefix}{name}")] = component.clone();
        }
    }
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}
