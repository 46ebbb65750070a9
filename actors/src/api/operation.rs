//! What describes one operation: its route, and the kinds of its bodies.

use std::marker::PhantomData;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::ErrorCode;

/// One operation of the API. The type's name is its `operationId`. The first paragraph of its doc comment is its summary, and
/// the others are its description.
pub trait Operation: JsonSchema + 'static {
    const ROUTE: Route;

    /// A struct with a `String` for each parameter of the path, or `()`.
    type Path: Serialize + DeserializeOwned + JsonSchema + Send;
    /// A struct with a field for each query parameter, or `()`.
    type Query: Serialize + DeserializeOwned + JsonSchema + Send;
    /// The request's body. With `()`, a request that has one is rejected, because a selection in it would be ignored.
    type Body: Content;
    type Response: Content;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Method {
    Get,
    Post,
    Put,
    Patch,
    Delete,
}

impl Method {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Get => "GET",
            Self::Post => "POST",
            Self::Put => "PUT",
            Self::Patch => "PATCH",
            Self::Delete => "DELETE",
        }
    }
}

/// Where an operation is served. The control socket serves those of both ports too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    AdminPort,
    RoutesPort,
    /// Only the control socket, so only the host's owner can call it.
    ControlSocket,
}

/// A header of a request or of a successful response.
#[derive(Clone, Copy, Debug)]
pub struct Header {
    pub name: &'static str,
    pub description: &'static str,
}

#[derive(Clone, Copy, Debug)]
pub struct Route {
    pub method: Method,
    /// The path, with parameters in braces.
    pub path: &'static str,
    pub listener: Listener,
    /// The scope that a token needs. `None` if the operation needs no token.
    pub scope: Option<&'static str>,
    /// A scope that suffices with `dry_run=true`. Such a request changes nothing, so it needs no capacity in the audit backlog.
    pub dry_run_scope: Option<&'static str>,
    /// Each status with which the operation returns its response, and what it means. The first is the usual one. 204 has no body.
    pub statuses: &'static [(u16, &'static str)],
    /// The operation's own errors. See [`Self::all_errors`].
    errors: &'static [ErrorCode],
    pub request_headers: &'static [Header],
    pub response_headers: &'static [Header],
}

impl Route {
    /// A route of the admin port that needs no token, and returns 200.
    pub const fn new(method: Method, path: &'static str) -> Self {
        Self {
            method,
            path,
            listener: Listener::AdminPort,
            scope: None,
            dry_run_scope: None,
            statuses: &[(200, "The result.")],
            errors: &[],
            request_headers: &[],
            response_headers: &[],
        }
    }

    #[must_use]
    pub const fn on(self, listener: Listener) -> Self {
        Self { listener, ..self }
    }

    #[must_use]
    pub const fn scope(self, scope: &'static str) -> Self {
        Self { scope: Some(scope), ..self }
    }

    #[must_use]
    pub const fn dry_run_scope(self, scope: &'static str) -> Self {
        Self { dry_run_scope: Some(scope), ..self }
    }

    #[must_use]
    pub const fn statuses(self, statuses: &'static [(u16, &'static str)]) -> Self {
        Self { statuses, ..self }
    }

    #[must_use]
    pub const fn errors(self, errors: &'static [ErrorCode]) -> Self {
        Self { errors, ..self }
    }

    #[must_use]
    pub const fn request_headers(self, request_headers: &'static [Header]) -> Self {
        Self { request_headers, ..self }
    }

    #[must_use]
    pub const fn response_headers(self, response_headers: &'static [Header]) -> Self {
        Self { response_headers, ..self }
    }

    /// Whether the operation changes something, and therefore acts in its caller's name.
    pub fn is_change(&self) -> bool {
        self.method != Method::Get && self.scope.is_none_or(|scope| !scope.ends_with(":read"))
    }

    /// Whether a full audit backlog rejects the operation. The host's owner is never rejected, and a reload may be needed to revoke a
    /// token.
    pub fn needs_audit_capacity(&self) -> bool {
        self.is_change() && self.scope.is_some_and(|scope| scope != "config:write")
    }

    /// Whether the query is ignored. Probes and scrapers add parameters of their own to the paths that have no prefix.
    pub fn ignores_query(&self) -> bool {
        self.path.rfind('/') == Some(0)
    }

    /// The error for a query parameter that is unknown, repeated, empty or invalid.
    pub fn query_error(&self) -> ErrorCode {
        match self.listener {
            Listener::AdminPort | Listener::ControlSocket => ErrorCode::InvalidFilter,
            Listener::RoutesPort => ErrorCode::InvalidQuery,
        }
    }

    /// The operation's own errors, and those that follow from its query and its scope.
    pub fn all_errors(&self) -> Vec<ErrorCode> {
        use ErrorCode::{AuditBacklog, Forbidden, ForbiddenHost, ForbiddenOrigin, Unauthorized};

        let mut errors = self.errors.to_vec();
        if !self.ignores_query() {
            errors.push(self.query_error());
        }
        if self.scope.is_some() {
            errors.extend([Unauthorized, Forbidden, ForbiddenHost, ForbiddenOrigin]);
        }
        if self.needs_audit_capacity() {
            errors.push(AuditBacklog);
        }

        errors.sort();
        errors.dedup();
        errors
    }
}

/// The kind of a body: [`Json`], [`Lines`], [`Raw`], [`Text`], or `()` for none.
pub trait Content: 'static {
    /// `None` if there is no body.
    const MEDIA_TYPE: Option<&'static str>;

    fn schema(generator: &mut SchemaGenerator) -> Schema;
}

impl Content for () {
    const MEDIA_TYPE: Option<&'static str> = None;

    fn schema(_: &mut SchemaGenerator) -> Schema {
        false.into()
    }
}

/// One JSON document.
pub struct Json<T>(PhantomData<fn() -> T>);

impl<T: JsonSchema + 'static> Content for Json<T> {
    const MEDIA_TYPE: Option<&'static str> = Some("application/json");

    fn schema(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<T>()
    }
}

/// A stream with one JSON document on each line. The schema is that of a line.
pub struct Lines<T>(PhantomData<fn() -> T>);

impl<T: JsonSchema + 'static> Content for Lines<T> {
    const MEDIA_TYPE: Option<&'static str> = Some("application/x-ndjson");

    fn schema(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<T>()
    }
}

/// Bytes of any length.
pub struct Raw;

impl Content for Raw {
    const MEDIA_TYPE: Option<&'static str> = Some("application/octet-stream");

    fn schema(_: &mut SchemaGenerator) -> Schema {
        schemars::json_schema!({"type": "string", "format": "binary"})
    }
}

/// Plain text.
pub struct Text;

impl Content for Text {
    const MEDIA_TYPE: Option<&'static str> = Some("text/plain");

    fn schema(_: &mut SchemaGenerator) -> Schema {
        schemars::json_schema!({"type": "string"})
    }
}
