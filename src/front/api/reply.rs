//! The response of a handler, and the one function that turns an error into a response.

use std::marker::PhantomData;

use ankusa_actors::api::{ApiError, Content, Json, Lines, Operation, Raw, Text};
use axum::body::Body;
use axum::http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use schemars::JsonSchema;
use serde::Serialize;

/// What the handler of the operation `O` returns.
pub(super) type Handled<O> = Result<Reply<<O as Operation>::Response>, ApiError>;

/// A response with a body of the kind `C`. Its status is 200 unless the handler sets another.
pub(super) struct Reply<C> {
    response: Response,
    content: PhantomData<fn() -> C>,
}

impl<C: Content> Reply<C> {
    fn of(response: Response) -> Self {
        Self { response, content: PhantomData }
    }

    /// A body that is already in the form of `C`.
    pub(super) fn of_body(body: Body) -> Self {
        Self::of((C::MEDIA_TYPE.map(|kind| [(CONTENT_TYPE, kind)]), body).into_response())
    }

    pub(super) fn no_content() -> Self {
        Self::of(StatusCode::NO_CONTENT.into_response())
    }

    pub(super) fn status(mut self, status: StatusCode) -> Self {
        *self.response.status_mut() = status;
        self
    }

    pub(super) fn header(mut self, name: HeaderName, value: HeaderValue) -> Self {
        self.response.headers_mut().insert(name, value);
        self
    }

    pub(super) fn into_response(self) -> Response {
        self.response
    }
}

impl<T: Serialize + JsonSchema + 'static> Reply<Json<T>> {
    pub(super) fn json(value: T) -> Self {
        Self::of(axum::Json(value).into_response())
    }
}

impl<T: JsonSchema + 'static> Reply<Lines<T>> {
    /// Each chunk of `lines` must have complete lines.
    pub(super) fn lines(lines: Body) -> Self {
        Self::of_body(lines)
    }
}

impl Reply<Raw> {
    pub(super) fn raw(body: Body) -> Self {
        Self::of_body(body)
    }
}

impl Reply<Text> {
    pub(super) fn text(text: String) -> Self {
        Self::of_body(text.into())
    }
}

pub(super) fn error_response(error: &ApiError) -> Response {
    let status =
        StatusCode::from_u16(error.code().status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let header = match status {
        StatusCode::UNAUTHORIZED => Some([(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"))]),
        StatusCode::SERVICE_UNAVAILABLE => Some([(RETRY_AFTER, retry_after_s(error).into())]),
        _ => None,
    };
    (status, header, axum::Json(error)).into_response()
}

fn retry_after_s(error: &ApiError) -> u64 {
    if let ApiError::Throttled { retry_after_s, .. } = error {
        *retry_after_s
    } else if let ApiError::AuditBacklog { .. } = error {
        60
    } else {
        1
    }
}
