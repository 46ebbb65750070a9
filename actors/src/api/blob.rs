//! The operations that give the host's owner access to the node's object stores.

use std::ops::Not;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::{
    AccessDenied, AlreadyExists, BodyReadFailed, BreakerOpen, ClockSkew, Deadline, Integrity,
    IoError, Misconfigured, NoSpace, NotFound, Throttled, Transport, WrongRegion,
};
use super::{ErrorCode, Header, Json, Lines, Listener, Method, Operation, Raw, Route};

/// Maximum size of one range read, in bytes.
pub const RANGE_MAX_BYTES: u64 = 8 << 20;

/// The header with an object's version, for the parameter `version` of a range read.
pub const VERSION_HEADER: &str = "ankusa-object-version";

/// The errors of a write. The first [`WRITE_ONLY_ERRORS`] occur in no other operation.
const WRITE_ERRORS: &[ErrorCode] = &[
    AlreadyExists,
    BodyReadFailed,
    IoError,
    NoSpace,
    NotFound,
    Integrity,
    AccessDenied,
    ClockSkew,
    WrongRegion,
    Misconfigured,
    Transport,
    Throttled,
    BreakerOpen,
    Deadline,
];
const WRITE_ONLY_ERRORS: usize = 4;

const fn route(method: Method, path: &'static str) -> Route {
    let (_, errors) = WRITE_ERRORS.split_at(WRITE_ONLY_ERRORS);
    Route::new(method, path).on(Listener::ControlSocket).errors(errors)
}

/// List the objects of an object store.
#[derive(JsonSchema)]
pub struct ListObjects;

impl Operation for ListObjects {
    const ROUTE: Route = route(Method::Get, "/v1/blob/list").statuses(&[(
        200,
        "JSON lines in key order. The last line has `end` and the totals, so a listing without it is incomplete.",
    )]);

    type Path = ();
    type Query = ListObjectsQuery;
    type Body = ();
    type Response = Lines<ObjectListLine>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ListObjectsQuery {
    /// `segments`, `backup`, `claims`, or `claims[N]` if there are several.
    pub store: String,
    /// List only the keys with this prefix.
    #[schemars(length(min = 0))]
    pub prefix: Option<String>,
}

/// One object, or the totals.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ObjectListLine {
    /// Absent in the last line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// True in the last line.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub end: bool,
    /// The number of objects. Only in the last line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub objects: Option<usize>,
    /// The size of the object, or in the last line of all objects.
    pub bytes: u64,
}

/// Get an object's size.
#[derive(JsonSchema)]
pub struct StatObject;

impl Operation for StatObject {
    const ROUTE: Route = route(Method::Get, "/v1/blob/stat")
        .statuses(&[(200, "The object exists.")])
        .response_headers(&[Header {
            name: VERSION_HEADER,
            description: "The object's version, if the store has one.",
        }]);

    type Path = ();
    type Query = ObjectQuery;
    type Body = ();
    type Response = Json<StoredObject>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ObjectQuery {
    /// `segments`, `backup`, `claims`, or `claims[N]` if there are several.
    pub store: String,
    /// The object's key.
    pub key: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct StoredObject {
    pub store: String,
    pub key: String,
    pub bytes: u64,
}

/// Read an object, or a range of it.
///
/// Only an entire object is checked against its digest.
#[derive(JsonSchema)]
pub struct GetObject;

impl Operation for GetObject {
    const ROUTE: Route = route(Method::Get, "/v1/blob/object").statuses(&[(200, "The bytes.")]);

    type Path = ();
    type Query = GetObjectQuery;
    type Body = ();
    type Response = Raw;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct GetObjectQuery {
    #[serde(flatten)]
    pub object: ObjectQuery,
    /// The start of the range.
    pub offset: Option<u64>,
    /// The length of the range.
    #[schemars(range(max = RANGE_MAX_BYTES))]
    pub length: Option<u64>,
    /// The version that the object must have. Requires `offset` or `length`.
    pub version: Option<String>,
}

/// Write an object.
#[derive(JsonSchema)]
pub struct PutObject;

impl Operation for PutObject {
    const ROUTE: Route = route(Method::Put, "/v1/blob/object")
        .statuses(&[(200, "The object is stored.")])
        .errors(WRITE_ERRORS);

    type Path = ();
    type Query = PutObjectQuery;
    type Body = Raw;
    type Response = Json<StoredObject>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PutObjectQuery {
    #[serde(flatten)]
    pub object: ObjectQuery,
    /// Fail if the object exists.
    #[serde(default)]
    pub if_absent: bool,
}

/// Delete an object.
#[derive(JsonSchema)]
pub struct DeleteObject;

impl Operation for DeleteObject {
    const ROUTE: Route = route(Method::Delete, "/v1/blob/object")
        .statuses(&[(200, "The object is deleted, or did not exist.")]);

    type Path = ();
    type Query = ObjectQuery;
    type Body = ();
    type Response = Json<DeletedObject>;
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct DeletedObject {
    pub store: String,
    /// The object's key.
    pub removed: String,
}
