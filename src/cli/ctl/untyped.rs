//! Requests without types. The last command that uses them deletes this file.
#![allow(dead_code, unused_imports)]

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request, Response, StatusCode};
use reqwest::Body;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use url::form_urlencoded::{Serializer, byte_serialize};

use super::super::http::{RequestError, read_body};
use super::super::output::{Stdout, exit_code_of, report_write_error};
use super::super::{print_error, print_result};
use super::client::NodeClient;
use super::render::{self, OutputShape};
use super::with_newline;

pub(super) use super::call::{DEFAULT_TIMEOUT, LONG_TIMEOUT, PageArgs};

/// A request, with the way to print its response.
pub(super) struct UntypedCall {
    method: Method,
    target: String,
    body: Option<Value>,
    /// The header `Prefer`.
    preference: Option<&'static str>,
    timeout: Duration,
    shape: OutputShape,
    /// An error status whose body is a result to print, as the 503 of `/ready` is.
    negative: Option<StatusCode>,
    /// Returns the exit code for a successful response that reports a problem.
    verdict: fn(&Value) -> Option<ExitCode>,
    /// Sees the body of a 200, for a request whose usual status is another.
    on_ok: fn(&[u8]),
}

impl UntypedCall {
    pub(super) fn new(method: Method, target: impl Into<String>) -> Self {
        Self {
            method,
            target: target.into(),
            body: None,
            preference: None,
            timeout: DEFAULT_TIMEOUT,
            shape: OutputShape::Facts,
            negative: None,
            verdict: |_| None,
            on_ok: |_| (),
        }
    }

    pub(super) fn get(target: impl Into<String>) -> Self {
        Self::new(Method::GET, target)
    }

    pub(super) fn post(target: impl Into<String>) -> Self {
        Self::new(Method::POST, target)
    }

    pub(super) fn body(self, body: Value) -> Self {
        Self { body: Some(body), ..self }
    }

    pub(super) fn prefer(self, preference: &'static str) -> Self {
        Self { preference: Some(preference), ..self }
    }

    pub(super) fn timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    pub(super) fn shape(self, shape: OutputShape) -> Self {
        Self { shape, ..self }
    }

    pub(super) fn negative(self, status: StatusCode) -> Self {
        Self { negative: Some(status), ..self }
    }

    pub(super) fn verdict(self, verdict: fn(&Value) -> Option<ExitCode>) -> Self {
        Self { verdict, ..self }
    }

    pub(super) fn on_ok(self, on_ok: fn(&[u8])) -> Self {
        Self { on_ok, ..self }
    }

    async fn read(&self, response: Response<Body>) -> Result<(StatusCode, Bytes), String> {
        let (status, body) = read_body(response).await.map_err(|error| error.to_string())?;
        if status == StatusCode::OK {
            (self.on_ok)(&body);
        }
        Ok((status, body))
    }

    /// Sends the request and returns the response head.
    pub(super) async fn send(&self, client: &NodeClient) -> Result<Response<Body>, String> {
        let mut request = Request::builder().method(&self.method).uri(&self.target);
        if let Some(preference) = self.preference {
            request = request.header("prefer", preference);
        }
        let request = match &self.body {
            Some(body) => {
                let body = Body::from(body.to_string());
                request.header(CONTENT_TYPE, "application/json").body(body)
            }
            None => request.body(Body::default()),
        };
        let request = request.map_err(|error| error.to_string())?;
        client.send(request, self.timeout).await
    }

    /// Sends the request and returns the response object or an error message.
    pub(super) async fn object(&self, client: &NodeClient) -> Result<Map<String, Value>, String> {
        self.fetch(client).await
    }

    /// Like [`Self::object`]. A response that lacks a required field of `T` is an error.
    pub(super) async fn fetch<T: DeserializeOwned>(
        &self,
        client: &NodeClient,
    ) -> Result<T, String> {
        let (status, body) = self.read(self.send(client).await?).await?;
        if !status.is_success() {
            return Err(render::error_response(
                status,
                &serde_json::from_slice(&body).unwrap_or_default(),
            ));
        }
        serde_json::from_slice(&body)
            .map_err(|error| format!("cannot read the node's response: {error}"))
    }

    /// Sends the request and prints the response.
    pub(super) async fn show(&self, client: &NodeClient, json: bool) -> Result<ExitCode, String> {
        self.print(self.send(client).await?, json).await
    }

    /// Prints the response to this request.
    pub(super) async fn print(
        &self,
        response: Response<Body>,
        json: bool,
    ) -> Result<ExitCode, String> {
        if response.status() == StatusCode::OK && self.shape == OutputShape::Lines {
            return stream(response).await.map_err(|error| error.to_string());
        }

        let (status, body) = self.read(response).await?;
        let text = String::from_utf8_lossy(&body);
        let value = serde_json::from_str::<Value>(&text).ok();
        let is_result = status.is_success() || self.negative == Some(status);
        let printed = match &value {
            Some(value) if !json && is_result => print_result(&render::response(self.shape, value)),
            Some(value) if !json => {
                print_error(render::error_response(status, value));
                ExitCode::FAILURE
            }
            // With --json, or if it is not JSON, the body is printed unchanged.
            Some(_) | None => print_result(&with_newline(&text)),
        };

        if !status.is_success() {
            return Ok(ExitCode::FAILURE);
        }
        Ok(value.as_ref().and_then(self.verdict).unwrap_or(printed))
    }
}

/// Streams a response body to standard output.
pub(super) async fn stream(response: Response<Body>) -> Result<ExitCode, RequestError> {
    let mut body = response.into_body();
    let mut out = Stdout::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| RequestError::broken(&error))?;
        if let Some(data) = frame.data_ref()
            && out.write_all(data).inspect_err(report_write_error).is_err()
        {
            return Ok(ExitCode::FAILURE);
        }
    }
    Ok(exit_code_of(out.flush()))
}

/// Returns the path of a tenant. The name is encoded, so it is always a single path segment.
pub(super) fn of_tenant(tenant: &str) -> String {
    format!("/v1/tenants/{}", in_path(tenant))
}

/// Percent-encodes `name` as one path segment.
pub(super) fn in_path(name: &str) -> String {
    let encoded: String = byte_serialize(name.as_bytes()).collect();
    encoded.replace('+', "%20")
}

/// Returns the query parameters that have a value.
pub(super) fn given_parameters<const N: usize>(
    fields: [(&'static str, Option<String>); N],
) -> Vec<(&'static str, String)> {
    fields.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

/// Returns `path` with a query of the fields that have a value.
pub(super) fn with_query<const N: usize>(
    path: &str,
    fields: [(&str, Option<String>); N],
) -> String {
    let mut query = Serializer::new(String::new());
    for (name, value) in fields {
        if let Some(value) = value {
            query.append_pair(name, &value);
        }
    }
    format!("{path}?{}", query.finish())
}

impl From<super::error::ClientError> for String {
    fn from(error: super::error::ClientError) -> Self {
        error.to_string()
    }
}

impl From<super::error::CtlError> for String {
    fn from(error: super::error::CtlError) -> Self {
        error.to_string()
    }
}

impl NodeClient {
    pub(in crate::cli) async fn send(
        &self,
        request: Request<Body>,
        limit: Duration,
    ) -> Result<Response<Body>, String> {
        use ankusa_actors::api::{Listener, Method as Verb, Route};

        let listener = Listener::AdminPort;
        let verbs = [Verb::Get, Verb::Post, Verb::Put, Verb::Patch, Verb::Delete];
        let verb = verbs.into_iter().find(|verb| verb.as_str() == request.method().as_str());
        Ok(self
            .exchange(&Route::new(verb.unwrap_or(Verb::Get), "").on(listener), request, limit)
            .await?)
    }

    pub(in crate::cli) async fn send_empty(
        &self,
        method: Method,
        target: &str,
        limit: Duration,
    ) -> Result<Response<Body>, String> {
        let request = Request::builder().method(method).uri(target).body(Body::default());
        self.send(request.map_err(|error| error.to_string())?, limit).await
    }
}
