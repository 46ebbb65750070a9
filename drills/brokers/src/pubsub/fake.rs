//! A fake of `projects.topics.publish` that enforces the limits of the Pub/Sub REST reference, with a metadata server and
//! an OAuth token endpoint.

use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::TOPIC;
use crate::Result;

const MAX_REQUEST_BYTES: usize = 10_000_000;
const MAX_MESSAGES: usize = 1_000;
const MAX_ATTRIBUTES: usize = 100;
const MAX_NAME_BYTES: usize = 256;
/// The limit of an attribute value and of an ordering key.
const MAX_VALUE_BYTES: usize = 1_024;

const METADATA_TOKEN_PATH: &str = "/computeMetadata/v1/instance/service-accounts/default/token";

/// An HTTP status, a `google.rpc.Code` and a message.
type Rejection = (u16, &'static str, &'static str);

/// The settings and records of a fake.
#[derive(Default)]
pub struct FakeState {
    /// The only valid access token, which the token endpoints return. `None` accepts anonymous requests.
    pub token: Option<String>,
    /// A request is invalid if the data of any message contains this text, as with a topic's schema.
    pub invalid_text: Option<String>,
    /// The responses to the next publish requests.
    pub rejections: VecDeque<Rejection>,
    /// The number of messages in each accepted request.
    pub batches: Vec<usize>,
    pub(super) messages: Vec<Value>,
}

pub struct Fake {
    port: u16,
    state: Arc<Mutex<FakeState>>,
    _task: JoinSet<()>,
}

impl Fake {
    pub(super) async fn start() -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let (port, state) = (listener.local_addr()?.port(), Arc::<Mutex<FakeState>>::default());
        let (shared, mut task) = (Arc::clone(&state), JoinSet::new());
        task.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let state = Arc::clone(&shared);
                let service = service_fn(move |request| serve(Arc::clone(&state), request));
                // With `half_close`, a request is processed even if its client has gone.
                let server = http1::Builder::new().half_close(true).clone();
                tokio::spawn(server.serve_connection(TokioIo::new(stream), service));
            }
        });
        Ok(Self { port, state, _task: task })
    }

    /// The port of the API, of the metadata server and of the token endpoint `/token`.
    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn state(&self) -> MutexGuard<'_, FakeState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn serve(
    state: Arc<Mutex<FakeState>>,
    request: Request<Incoming>,
) -> std::result::Result<Response<Full<Bytes>>, !> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let result = state.lock().unwrap_or_else(PoisonError::into_inner).respond(&head, &body);
    let (code, body) = match result {
        Ok(body) => (200, body),
        Err((code, status, message)) => {
            (code, json!({"error": {"code": code, "status": status, "message": message}}))
        }
    };
    let mut response = Response::new(Full::from(body.to_string()));
    *response.status_mut() = StatusCode::from_u16(code).unwrap_or(StatusCode::IM_A_TEAPOT);
    Ok(response)
}

fn require(is_valid: bool, message: &'static str) -> std::result::Result<(), Rejection> {
    if is_valid { Ok(()) } else { Err((400, "INVALID_ARGUMENT", message)) }
}

fn has_only(object: &Value, fields: &[&str]) -> bool {
    object.as_object().is_some_and(|it| it.keys().all(|key| fields.contains(&key.as_str())))
}

/// Returns the scope of the JWT in a token request.
fn scope(form: &[u8]) -> Option<Value> {
    let assertion = str::from_utf8(form).ok()?.split_once("assertion=")?.1;
    let claims = URL_SAFE_NO_PAD.decode(assertion.split('.').nth(1)?).ok()?;
    serde_json::from_slice::<Value>(&claims).ok()?.get("scope").cloned()
}

impl FakeState {
    fn respond(&mut self, head: &Parts, body: &[u8]) -> std::result::Result<Value, Rejection> {
        let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
        let is_token_request = match head.uri.path() {
            METADATA_TOKEN_PATH => header("metadata-flavor") == Some("Google"),
            "/token" => {
                scope(body).is_some_and(|it| it == "https://www.googleapis.com/auth/pubsub")
            }
            _other => false,
        };
        if is_token_request {
            return Ok(json!({"access_token": self.token, "expires_in": 3599}));
        }
        let bearer = header("authorization").and_then(|value| value.strip_prefix("Bearer "));
        if self.token.is_some() && bearer != self.token.as_deref() {
            return Err((401, "UNAUTHENTICATED", "The request has invalid credentials."));
        }
        if head.method != Method::POST || head.uri.path() != format!("/v1/{TOPIC}:publish") {
            return Err((404, "NOT_FOUND", "Resource not found."));
        }
        if let Some(rejection) = self.rejections.pop_front() {
            return Err(rejection);
        }
        require(header("content-type") == Some("application/json"), "The body is not JSON.")?;
        require(body.len() <= MAX_REQUEST_BYTES, "The request is too large.")?;
        self.publish(&serde_json::from_slice(body).unwrap_or_default())
    }

    fn publish(&mut self, request: &Value) -> std::result::Result<Value, Rejection> {
        require(has_only(request, &["messages"]), "The request has an unknown field.")?;
        let messages = request["messages"].as_array().map_or(&[][..], Vec::as_slice);
        require((1..=MAX_MESSAGES).contains(&messages.len()), "Invalid number of messages.")?;
        for message in messages {
            self.check(message)?;
            let has_same_key = message["orderingKey"] == messages[0]["orderingKey"];
            require(has_same_key, "All messages of a request must have the same ordering key.")?;
        }
        let first: usize = self.batches.iter().sum();
        self.batches.push(messages.len());
        self.messages.extend_from_slice(messages);
        let ids: Vec<String> = (first..first + messages.len()).map(|id| id.to_string()).collect();
        Ok(json!({"messageIds": ids}))
    }

    fn check(&self, message: &Value) -> std::result::Result<(), Rejection> {
        let fields = ["data", "attributes", "orderingKey"];
        require(has_only(message, &fields), "A message has an unknown field.")?;
        let data = message["data"].as_str().and_then(|data| STANDARD.decode(data).ok());
        let data = String::from_utf8_lossy(&data.unwrap_or_default()).into_owned();
        require(!data.is_empty(), "The data is empty or not base64.")?;
        let is_invalid = self.invalid_text.as_ref().is_some_and(|text| data.contains(text));
        require(!is_invalid, "A message failed schema validation.")?;
        let fits = |value: &Value| value.as_str().is_some_and(|it| it.len() <= MAX_VALUE_BYTES);
        require(message.get("orderingKey").is_none_or(fits), "Invalid ordering key.")?;
        let attributes = message["attributes"].as_object().cloned().unwrap_or_default();
        require(attributes.len() <= MAX_ATTRIBUTES, "Too many attributes.")?;
        attributes.iter().try_for_each(|(name, value)| {
            let is_name = (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.starts_with("goog");
            require(is_name && fits(value), "Invalid attribute.")
        })
    }
}
