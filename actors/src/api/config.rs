//! The operations on the node's configuration.

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::ErrorCode::{
    InvalidConfig, NoConfigFile, RedirectsDeliveries, ReloadUnavailable, RestartRequired,
    StoreUnavailable,
};
use super::{Content, Json, Method, Operation, Route};

/// Get the active configuration, with secrets redacted.
#[derive(JsonSchema)]
#[schemars(rename = "config")]
pub struct GetConfig;

impl Operation for GetConfig {
    const ROUTE: Route = Route::new(Method::Get, "/v1/config").scope("config:read");

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<Configuration>;
}

/// The configuration, by section.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Configuration(pub Map<String, Value>);

/// Reload the configuration file.
///
/// Applies every change in the node's file, or none if one of them needs a restart.
#[derive(JsonSchema)]
pub struct ReloadConfig;

impl Operation for ReloadConfig {
    const ROUTE: Route = Route::new(Method::Post, "/v1/config/reload")
        .scope("config:write")
        .statuses(&[(200, "The file is active, or with `dry_run` it would be.")])
        .errors(&[
            InvalidConfig,
            RestartRequired,
            RedirectsDeliveries,
            NoConfigFile,
            ReloadUnavailable,
            StoreUnavailable,
        ]);

    type Path = ();
    type Query = ReloadQuery;
    type Body = ();
    type Response = Json<ReloadReport>;
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReloadQuery {
    /// Also apply a change that does not show whether a sink was removed or got a new URL, or one that makes a runtime source
    /// unusable.
    #[serde(default)]
    pub force: bool,
    /// Respond as the reload would, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ReloadReport {
    pub status: ReloadStatus,
    /// The changed keys. A source or a destination counts as one key.
    pub changed: Vec<String>,
    pub warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReloadStatus {
    Reloaded,
    Unchanged,
    WouldReload,
}

/// Get the AsyncAPI document of the broker sinks.
#[derive(JsonSchema)]
#[schemars(rename = "asyncapi")]
pub struct GetAsyncApi;

impl Operation for GetAsyncApi {
    const ROUTE: Route = Route::new(Method::Get, "/asyncapi.json").scope("config:read");

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = AsyncApiDocument;
}

/// An AsyncAPI 3.0 document, without credentials.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AsyncApiDocument {
    /// The version of AsyncAPI.
    pub asyncapi: &'static str,
    pub info: AsyncApiInfo,
    pub default_content_type: &'static str,
    pub servers: Map<String, Value>,
    pub channels: Map<String, Value>,
    pub operations: Map<String, Value>,
    pub components: AsyncApiComponents,
}

impl Content for AsyncApiDocument {
    const MEDIA_TYPE: Option<&'static str> = Some("application/asyncapi+json");

    fn schema(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<Self>()
    }
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct AsyncApiInfo {
    pub title: String,
    /// The node's release.
    pub version: &'static str,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct AsyncApiComponents {
    pub messages: Map<String, Value>,
    pub schemas: Map<String, Value>,
}
