//! Generates the OpenAPI documents from the route tables.

mod schemas;
mod source;

use std::collections::BTreeMap;

use ankusa_actors::api::{Content, ErrorCode, Header, Operation, Route};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use schemas::Schemas;

/// A function that describes a type.
type Describe = fn(&mut SchemaGenerator) -> Schema;

/// What a document says about one operation.
#[derive(Clone, Copy)]
pub(super) struct Described {
    pub(super) route: Route,
    name: fn() -> std::borrow::Cow<'static, str>,
    own: Describe,
    path: Describe,
    query: Describe,
    body: (Option<&'static str>, Describe),
    response: (Option<&'static str>, Describe),
}

impl Described {
    pub(super) fn of<O: Operation>() -> Self {
        Self {
            route: O::ROUTE,
            name: O::schema_name,
            own: O::json_schema,
            path: O::Path::json_schema,
            query: O::Query::json_schema,
            body: (O::Body::MEDIA_TYPE, O::Body::schema),
            response: (O::Response::MEDIA_TYPE, O::Response::schema),
        }
    }

    fn operation(&self, schemas: &mut Schemas) -> Value {
        let comment = schemas.of_request(self.own)["description"].take();
        let comment = comment.as_str().unwrap_or_default();
        let (summary, details) = comment.split_once("\n\n").unwrap_or((comment, ""));
        let scope = self.route.scope.map(|scope| format!(" Requires the scope `{scope}`."));

        let name = (self.name)();
        let (initial, rest) = name.split_at(1);
        let mut operation = json!({
            "operationId": initial.to_lowercase() + rest,
            "summary": summary.trim_suffix('.'),
            "description": (details.to_owned() + &scope.unwrap_or_default()).trim_start(),
            "parameters": self.parameters(schemas),
        });

        if let Some(scope) = self.route.scope {
            operation["security"] = json!([{"token": []}, {}]);
            operation["x-scope"] = json!(scope);
        }
        if let (Some(media_type), describe) = self.body {
            let content = json!({media_type: {"schema": schemas.of_request(describe)}});
            operation["requestBody"] = json!({"required": true, "content": content});
        }
        operation["responses"] = self.responses(schemas);
        operation
    }

    fn parameters(&self, schemas: &mut Schemas) -> Vec<Value> {
        let mut parameters = Vec::new();
        for (place, describe) in [("path", self.path), ("query", self.query)] {
            let object = schemas.of_request(describe);
            let required = object["required"].as_array().map_or_default(Vec::as_slice);
            for (name, schema) in object["properties"].as_object().into_iter().flatten() {
                let is_required = required.iter().any(|required| required == name);
                parameters.push(parameter(name, place, is_required, schema.clone()));
            }
        }

        for Header { name, description } in self.route.request_headers {
            let schema = json!({"type": "string", "description": description});
            parameters.push(parameter(name, "header", false, schema));
        }
        parameters
    }

    fn responses(&self, schemas: &mut Schemas) -> Value {
        let mut responses = BTreeMap::new();
        for (status, description) in self.route.statuses {
            let mut response = json!({"description": description});
            for Header { name, description } in self.route.response_headers {
                response["headers"][name] =
                    json!({"description": description, "schema": {"type": "string"}});
            }
            if let (Some(media_type), describe) = self.response
                && *status != 204
            {
                response["content"] =
                    json!({media_type: {"schema": schemas.of_response(describe)}});
            }
            responses.insert(*status, response);
        }

        let mut errors = self.route.all_errors();
        errors.sort_by_key(|code| (code.status(), code.to_string()));
        for codes in errors.chunk_by(|one, other| one.status() == other.status()) {
            responses.insert(codes[0].status(), error_response(codes));
        }
        json!(responses)
    }
}

/// Describes one property of a struct as a parameter. A parameter can be absent, but not null or empty.
fn parameter(name: &str, place: &str, is_required: bool, mut schema: Value) -> Value {
    let description = schema.as_object_mut().and_then(|schema| schema.shift_remove("description"));
    let mut schema = schemas::without_null(schema);
    if schema["type"] == "string" && place != "header" && schema.get("minLength").is_none() {
        schema["minLength"] = json!(1);
    }

    let description = description.unwrap_or_else(|| json!(""));
    json!({"name": name, "in": place, "required": is_required, "description": description, "schema": schema})
}

/// Describes the response with one of `codes`, which have the same status.
fn error_response(codes: &[ErrorCode]) -> Value {
    let names = Vec::from_iter(codes.iter().map(|code| format!("`{code}`")));
    let mut response = json!({
        "description": names.join(", "),
        "x-error-codes": codes,
        "content": {"application/json": {"schema": {"$ref": "#/components/schemas/ApiError"}}},
    });

    let header = |description: &str, kind: &str| json!({"description": description, "required": true, "schema": {"type": kind}});
    match codes[0].status() {
        401 => response["headers"]["www-authenticate"] = header("`Bearer`.", "string"),
        503 => {
            response["headers"]["retry-after"] =
                header("Seconds to wait before a retry.", "integer")
        }
        _other => {}
    }
    response
}

/// Returns the document of an API with these operations.
pub(super) fn document(title: &str, description: &str, operations: &[Described]) -> Value {
    let mut schemas = Schemas::new();
    let mut paths = Value::Object(Map::new());
    for described in operations {
        let Route { path, method, .. } = described.route;
        paths[path][method.as_str().to_lowercase()] = described.operation(&mut schemas);
    }

    let errors =
        Vec::from_iter(operations.iter().flat_map(|described| described.route.all_errors()));
    let token = "One of `admin.tokens`. If none is configured, requests are not authenticated.";
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": format!("Ankusa node: {title}"),
            "version": env!("CARGO_PKG_VERSION"),
            "description": description,
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "paths": paths,
        "components": {
            "schemas": schemas.into_components(&paths, &errors),
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer", "description": token}},
        },
    })
}
