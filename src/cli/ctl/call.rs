//! One request to a node, with the types of its operation.

use std::io::Write;
use std::marker::PhantomData;
use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::api::{Json, Lines, Operation, Paging, Route};
use bytes::{Bytes, BytesMut};
use clap::Args;
use http_body_util::BodyExt;
use hyper::{Request, Response, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Body;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use url::form_urlencoded::Serializer;

use super::super::http::{RequestError, read_body};
use super::super::output::{Stdout, exit_code_of, report_write_error};
use super::client::NodeClient;
use super::error::{ClientError, CtlError};
use super::render::OutputShape;
use super::reply::Reply;

/// The default timeout for the start of a response.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for requests that make the node open its store or work through its queues before it responds.
pub(super) const LONG_TIMEOUT: Duration = Duration::from_secs(180);
/// The timeout for requests that may read the whole local store or the archive.
pub(super) const JOB_TIMEOUT: Duration = Duration::from_secs(3_600);

/// The characters that are encoded, so that a name is always one segment of a path.
const IN_SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

#[derive(Debug, Args)]
pub(super) struct PageArgs {
    /// Maximum number of entries to list
    #[arg(long, default_value_t = 100, value_name = "N")]
    pub(super) limit: u32,
    /// Continue from the next_cursor of the previous page
    #[arg(long, value_name = "CURSOR")]
    pub(super) cursor: Option<String>,
}

impl PageArgs {
    pub(super) fn paging(&self) -> Paging {
        Paging { limit: Some(self.limit.into()), cursor: self.cursor.clone() }
    }
}

/// A request for the operation `O`. It can be sent to several nodes.
pub(in crate::cli) struct ApiCall<O> {
    request: PreparedRequest,
    operation: PhantomData<fn() -> O>,
}

/// A request without the types of its operation, so that its code is compiled once.
struct PreparedRequest {
    route: Route,
    path: Value,
    query: Value,
    headers: Vec<(&'static str, String)>,
    body: Bytes,
    timeout: Duration,
}

impl<O: Operation<Path = ()>> ApiCall<O> {
    pub(in crate::cli) fn new() -> Self {
        Self::at(&())
    }
}

impl<O: Operation> ApiCall<O> {
    pub(in crate::cli) fn at(path: &O::Path) -> Self {
        let request = PreparedRequest {
            route: O::ROUTE,
            path: json!(path),
            query: Value::Null,
            headers: Vec::new(),
            body: Bytes::new(),
            timeout: DEFAULT_TIMEOUT,
        };
        Self { request, operation: PhantomData }
    }

    /// A field that is `None` or `false` is left out.
    pub(in crate::cli) fn query(mut self, query: &O::Query) -> Self {
        self.request.query = json!(query);
        self
    }

    pub(in crate::cli) fn header(mut self, name: &'static str, value: &str) -> Self {
        self.request.headers.push((name, value.to_owned()));
        self
    }

    pub(in crate::cli) fn timeout(mut self, timeout: Duration) -> Self {
        self.request.timeout = timeout;
        self
    }

    /// Sends the request, and returns the head of a response with one of the route's statuses.
    pub(in crate::cli) async fn send(
        &self,
        node: &NodeClient,
    ) -> Result<Response<Body>, ClientError> {
        self.upload(node, self.request.body.clone().into()).await
    }

    /// Like [`Self::send`], with a body that is a stream. The timeout includes the time to send it.
    pub(in crate::cli) async fn upload(
        &self,
        node: &NodeClient,
        body: Body,
    ) -> Result<Response<Body>, ClientError> {
        self.request.send(node, body).await
    }
}

impl<T: Serialize, O: Operation<Body = Json<T>>> ApiCall<O> {
    pub(in crate::cli) fn body(mut self, body: &T) -> Self {
        self.request.body = json!(body).to_string().into();
        self.header("content-type", "application/json")
    }
}

impl<T, O: Operation<Response = Json<T>>> ApiCall<O> {
    pub(in crate::cli) async fn fetch(&self, node: &NodeClient) -> Result<Reply<T>, ClientError>
    where
        T: DeserializeOwned,
    {
        Ok(self.fetch_with_status(node).await?.1)
    }

    /// Like [`Self::fetch`], for a route with several statuses. A 204 is read as null.
    pub(in crate::cli) async fn fetch_with_status(
        &self,
        node: &NodeClient,
    ) -> Result<(StatusCode, Reply<T>), ClientError>
    where
        T: DeserializeOwned,
    {
        let (status, body) = read_body(self.send(node).await?).await?;
        let body = if status == StatusCode::NO_CONTENT { b"null" } else { &body[..] };
        Ok((status, serde_json::from_slice(body)?))
    }

    /// Prints the response. Nothing decides by its fields, so they can be those of any release.
    pub(super) async fn show(
        &self,
        node: &NodeClient,
        shape: OutputShape,
        json: bool,
    ) -> Result<ExitCode, CtlError> {
        let (status, body) = read_body(self.send(node).await?).await.map_err(ClientError::from)?;
        let reply: Reply<serde::de::IgnoredAny> =
            serde_json::from_slice(&body).map_err(ClientError::from)?;

        let printed = reply.print(shape, json);
        Ok(if status.is_success() { printed } else { ExitCode::FAILURE })
    }
}

impl<T, O: Operation<Response = Lines<T>>> ApiCall<O> {
    pub(in crate::cli) async fn lines(
        &self,
        node: &NodeClient,
    ) -> Result<LineReader<T>, ClientError> {
        let body = self.send(node).await?.into_body();
        Ok(LineReader { body, buffer: BytesMut::new(), line: PhantomData })
    }
}

impl PreparedRequest {
    async fn send(&self, node: &NodeClient, body: Body) -> Result<Response<Body>, ClientError> {
        let mut request = Request::builder().method(self.route.method.as_str()).uri(self.target());
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }
        let request =
            request.body(body).map_err(|error| RequestError::Invalid(error.to_string()))?;

        let response = node.exchange(&self.route, request, self.timeout).await?;
        if self.route.statuses.iter().any(|(status, _)| response.status() == *status) {
            return Ok(response);
        }
        let (status, body) = read_body(response).await?;
        Err(ClientError::rejected(status, body))
    }

    /// The path and the query.
    fn target(&self) -> String {
        let mut path = self.route.path.to_owned();
        for (name, value) in self.path.as_object().into_iter().flatten() {
            let segment = utf8_percent_encode(value.as_str().unwrap_or_default(), IN_SEGMENT);
            path = path.replace(&format!("{{{name}}}"), &segment.to_string());
        }

        let mut query = Serializer::new(String::new());
        for (name, value) in self.query.as_object().into_iter().flatten() {
            match value {
                Value::Null | Value::Bool(false) => continue,
                Value::String(text) => query.append_pair(name, text),
                Value::Bool(true) | Value::Number(_) | Value::Array(_) | Value::Object(_) => {
                    query.append_pair(name, &value.to_string())
                }
            };
        }
        format!("{path}?{}", query.finish()).trim_suffix('?').to_owned()
    }
}

/// Reads a stream with one JSON document on each line.
pub(in crate::cli) struct LineReader<T> {
    body: Body,
    buffer: BytesMut,
    line: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> LineReader<T> {
    /// Returns the next line that is not empty, or `None` at the end of the stream.
    pub(in crate::cli) async fn next(&mut self) -> Result<Option<Reply<T>>, ClientError> {
        loop {
            while let Some(end) = memchr::memchr(b'\n', &self.buffer) {
                let line = self.buffer.split_to(end + 1);
                if end > 0 {
                    return Ok(Some(serde_json::from_slice(&line)?));
                }
            }

            let Some(frame) = self.body.frame().await else { return Ok(None) };
            let frame = frame.map_err(|error| RequestError::broken(&error))?;
            self.buffer.extend_from_slice(frame.data_ref().map_or(&[], |data| data));
        }
    }
}

/// Streams a response body to standard output.
pub(super) async fn stream(response: Response<Body>) -> Result<ExitCode, CtlError> {
    let mut body = response.into_body();
    let mut out = Stdout::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| ClientError::from(RequestError::broken(&error)))?;
        if let Some(data) = frame.data_ref()
            && out.write_all(data).inspect_err(report_write_error).is_err()
        {
            return Ok(ExitCode::FAILURE);
        }
    }
    Ok(exit_code_of(out.flush()))
}
