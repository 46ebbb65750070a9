//! The OpenAPI documents that are generated from the types of the API.

use ankusa_node::front::api::documents::ApiDocument;
use serde_json::Value;

use crate::{check_file, read};

const GENERATED: [(&str, ApiDocument); 3] = [
    ("admin", ApiDocument::AdminPort),
    ("control", ApiDocument::OnlyControlSocket),
    ("routes", ApiDocument::RoutesPort),
];

#[test]
fn the_openapi_documents_are_current() {
    for (name, _) in GENERATED {
        check_file(&file(name), &format!("{:#}\n", document(name)));
    }
}

pub(crate) fn file(name: &str) -> String {
    format!("openapi/{name}.v1.json")
}

/// The documents of the ingest port and of the claim gateway are written by hand.
pub(crate) fn document(name: &str) -> Value {
    match GENERATED.iter().find(|(generated, _)| *generated == name) {
        Some((_, document)) => document.generate(),
        None => serde_json::from_str(&read(&file(name))).unwrap(),
    }
}
