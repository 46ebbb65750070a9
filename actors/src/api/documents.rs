//! The operations that return an OpenAPI document.

use schemars::JsonSchema;
use serde_json::{Map, Value};

use super::{Json, Listener, Method, Operation, Route};

/// Get this OpenAPI document.
#[derive(JsonSchema)]
#[schemars(rename = "openapi")]
pub struct GetOpenApi;

impl Operation for GetOpenApi {
    const ROUTE: Route = Route::new(Method::Get, "/openapi.json");

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<Map<String, Value>>;
}

/// Get this OpenAPI document.
#[derive(JsonSchema)]
#[schemars(rename = "openapi")]
pub struct GetRoutesOpenApi;

impl Operation for GetRoutesOpenApi {
    const ROUTE: Route = GetOpenApi::ROUTE.on(Listener::RoutesPort);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<Map<String, Value>>;
}
