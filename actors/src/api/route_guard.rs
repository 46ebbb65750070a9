//! The operations of the route guard's management API.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::ErrorCode::{
    BodyReadFailed, CorruptValue, DuplicateRoute, InvalidBody, InvalidIpRules, InvalidRequest,
    InvalidRoute, NotFound, PayloadTooLarge, StoreUnavailable, TooManyRoutes,
};
use super::{ApiError, ErrorCode, Json, Listener, Method, Operation, Route};
use crate::edge::RouteStoreError;
use crate::model::route::{self, Invalid, IpRules, RouteDecision, RouteEntry, RoutePatch};

/// Default and maximum number of routes in a page.
const LIMIT: usize = 100;
const MAX_LIMIT: usize = 200;

const ID_PATTERN: &str = "^[a-z0-9](?:[a-z0-9_-]{0,62}[a-z0-9])?$";

const ROUTES: &str = "/admin/routes";
const ONE_ROUTE: &str = "/admin/routes/{id}";
const IP_RULES: &str = "/admin/ip-rules";

/// The errors of an operation that stores a complete route.
const PUT_ERRORS: &[ErrorCode] = &[
    InvalidRoute,
    InvalidBody,
    BodyReadFailed,
    DuplicateRoute,
    TooManyRoutes,
    PayloadTooLarge,
    StoreUnavailable,
];

const fn reads(method: Method, path: &'static str) -> Route {
    Route::new(method, path).on(Listener::RoutesPort).scope("routes:read")
}

const fn writes(method: Method, path: &'static str) -> Route {
    Route::new(method, path).on(Listener::RoutesPort).scope("routes:write")
}

/// Check that the process is listening.
#[derive(JsonSchema)]
#[schemars(rename = "health")]
pub struct GetRoutesHealth;

impl Operation for GetRoutesHealth {
    const ROUTE: Route = Route::new(Method::Get, "/health")
        .on(Listener::RoutesPort)
        .statuses(&[(200, "The process is listening.")]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<RoutesHealth>;
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct RoutesHealth {
    /// Always `ok`.
    pub status: &'static str,
    /// The number of routes.
    pub routes: usize,
}

/// List routes by id.
#[derive(JsonSchema)]
pub struct ListRoutes;

impl Operation for ListRoutes {
    const ROUTE: Route = reads(Method::Get, ROUTES).errors(&[StoreUnavailable]);

    type Path = ();
    type Query = RouteQuery;
    type Body = ();
    type Response = Json<RoutePage>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RouteQuery {
    /// Only enabled routes, or only disabled ones.
    pub enabled: Option<bool>,
    /// The most routes to return: 100 by default.
    #[schemars(range(min = 1, max = MAX_LIMIT))]
    pub limit: Option<usize>,
    /// `next_cursor` of the previous page.
    #[schemars(pattern(ID_PATTERN))]
    pub cursor: Option<String>,
}

impl RouteQuery {
    /// # Errors
    /// `invalid_query`.
    pub fn limit(&self) -> Result<usize, ApiError> {
        match self.limit.unwrap_or(LIMIT) {
            limit @ 1..=MAX_LIMIT => Ok(limit),
            _other => Err(ApiError::InvalidQuery { field: "limit".to_owned() }),
        }
    }

    /// Returns the id of the last route of the previous page.
    ///
    /// # Errors
    /// `invalid_query`.
    pub fn cursor(&self) -> Result<Option<&str>, ApiError> {
        match self.cursor.as_deref() {
            Some(id) if !route::is_route_id(id) => {
                Err(ApiError::InvalidQuery { field: "cursor".to_owned() })
            }
            cursor => Ok(cursor),
        }
    }
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RoutePage {
    pub routes: Vec<RouteEntry>,
    /// The `cursor` of the next page, if there is one.
    pub next_cursor: Option<String>,
}

/// Create a route.
#[derive(JsonSchema)]
pub struct CreateRoute;

impl Operation for CreateRoute {
    const ROUTE: Route = writes(Method::Post, ROUTES)
        .statuses(&[(201, "The route was created.")])
        .errors(PUT_ERRORS);

    type Path = ();
    type Query = ();
    type Body = Json<NewRoute>;
    type Response = Json<RouteEntry>;
}

/// A route with its id. By default, `methods` is POST and the route is enabled. Values may use the other spellings of the configuration,
/// such as `post` or `yes`. `revision`, `inserted_at` and `updated_at` are ignored, so that a fetched route can be sent back.
#[derive(Debug, JsonSchema)]
pub struct NewRoute {
    /// 1 to 64 of a-z 0-9 _ -, with a letter or a digit at both ends. Default: a generated id.
    #[schemars(pattern(ID_PATTERN), extend("type" = ["string", "integer", "null"]))]
    pub id: Option<String>,
    #[serde(flatten)]
    pub settings: RouteSettings,
}

/// A route, like the body that creates one. Its `id` is ignored, because the path specifies it.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(with = "RouteSettings")]
pub struct RouteReplacement(pub Map<String, Value>);

#[derive(Debug, JsonSchema)]
pub struct RouteSettings {
    /// Slash-separated segments: literals, `:param` for one segment, and a final `*` for one or more.
    #[schemars(length(max = 1024))]
    pub path: String,
    #[serde(flatten)]
    pub optional: RoutePatch,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RoutePath {
    /// The route's id.
    #[schemars(pattern(ID_PATTERN))]
    pub id: String,
}

/// Get a route.
#[derive(JsonSchema)]
pub struct GetRoute;

impl Operation for GetRoute {
    const ROUTE: Route =
        reads(Method::Get, ONE_ROUTE).errors(&[NotFound, CorruptValue, StoreUnavailable]);

    type Path = RoutePath;
    type Query = ();
    type Body = ();
    type Response = Json<RouteEntry>;
}

/// Create or replace a route.
#[derive(JsonSchema)]
pub struct ReplaceRoute;

impl Operation for ReplaceRoute {
    const ROUTE: Route = writes(Method::Put, ONE_ROUTE).errors(PUT_ERRORS);

    type Path = RoutePath;
    type Query = ();
    type Body = Json<RouteReplacement>;
    type Response = Json<RouteEntry>;
}

/// Update some fields of a route.
///
/// To change any other field, replace the route. Values may use the other spellings of the configuration, such as `post` or `yes`.
#[derive(JsonSchema)]
pub struct UpdateRoute;

impl Operation for UpdateRoute {
    const ROUTE: Route = writes(Method::Patch, ONE_ROUTE).errors(&[
        InvalidRoute,
        InvalidBody,
        BodyReadFailed,
        NotFound,
        DuplicateRoute,
        TooManyRoutes,
        PayloadTooLarge,
        CorruptValue,
        StoreUnavailable,
    ]);

    type Path = RoutePath;
    type Query = ();
    type Body = Json<RoutePatch>;
    type Response = Json<RouteEntry>;
}

/// Delete a route.
#[derive(JsonSchema)]
pub struct DeleteRoute;

impl Operation for DeleteRoute {
    const ROUTE: Route = writes(Method::Delete, ONE_ROUTE)
        .statuses(&[(204, "The route was deleted.")])
        .errors(&[NotFound, StoreUnavailable]);

    type Path = RoutePath;
    type Query = ();
    type Body = ();
    type Response = ();
}

/// Test a request against the route guard.
///
/// A dry run: nothing is counted or logged.
#[derive(JsonSchema)]
pub struct TestRoute;

impl Operation for TestRoute {
    const ROUTE: Route = reads(Method::Post, "/admin/routes/test").errors(&[
        InvalidRequest,
        InvalidBody,
        BodyReadFailed,
        PayloadTooLarge,
        StoreUnavailable,
    ]);

    type Path = ();
    type Query = ();
    type Body = Json<TestedRequest>;
    type Response = Json<RouteDecision>;
}

#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct TestedRequest {
    pub method: String,
    /// The request path, as a client sends it.
    pub path: String,
    /// The client's address.
    pub ip: String,
}

/// Get the global IP rules.
#[derive(JsonSchema)]
pub struct GetIpRules;

impl Operation for GetIpRules {
    const ROUTE: Route = reads(Method::Get, IP_RULES).errors(&[CorruptValue, StoreUnavailable]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<IpRules>;
}

/// Replace the global IP rules.
#[derive(JsonSchema)]
pub struct ReplaceIpRules;

impl Operation for ReplaceIpRules {
    const ROUTE: Route = writes(Method::Put, IP_RULES).errors(&[
        InvalidIpRules,
        InvalidBody,
        BodyReadFailed,
        PayloadTooLarge,
        StoreUnavailable,
    ]);

    type Path = ();
    type Query = ();
    type Body = Json<IpRules>;
    type Response = Json<IpRules>;
}

impl From<RouteStoreError> for ApiError {
    fn from(error: RouteStoreError) -> Self {
        match error {
            RouteStoreError::NotFound => Self::NOT_FOUND,
            RouteStoreError::Duplicate { conflicting_id } => {
                Self::DuplicateRoute { conflicting_id }
            }
            RouteStoreError::TooMany { max_routes } => Self::TooManyRoutes { max_routes },
            RouteStoreError::Invalid(Invalid { field, message }) => {
                Self::InvalidRoute { field, message }
            }
            RouteStoreError::Unreadable { id, reason } => {
                Self::CorruptValue { family: "default".to_owned(), key: id, reason }
            }
            RouteStoreError::Unavailable(message) => Self::StoreUnavailable { message },
        }
    }
}
