//! An error response that ends a request early. Boxed, because handlers propagate it in a `Result` and it is rare.

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::Value;

use super::query::InvalidFilter;
use super::router::refuse;

#[derive(Debug)]
pub(super) struct Refusal(Box<Response>);

impl Refusal {
    pub(super) fn new(status: StatusCode, body: &Value) -> Self {
        refuse(status, body).into()
    }

    pub(super) fn status(&self) -> StatusCode {
        self.0.status()
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        *self.0
    }
}

impl From<Response> for Refusal {
    fn from(response: Response) -> Self {
        Self(Box::new(response))
    }
}

impl From<InvalidFilter> for Refusal {
    fn from(invalid: InvalidFilter) -> Self {
        Response::from(invalid).into()
    }
}

impl From<ankusa_actors::api::ApiError> for Refusal {
    fn from(error: ankusa_actors::api::ApiError) -> Self {
        super::reply::error_response(&error).into()
    }
}
