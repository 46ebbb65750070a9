//! The URLs of `health.notify` and `health.heartbeat_url`. Like deliveries, their requests pass the egress rules and the proxy,
//! and follow no redirect.
//!
//! Some services put the secret into the host name, so a failure names not even the host.

use std::sync::Arc;

use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::http_answer::status_reason;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::sink_spec::{HttpSinkSpec, SinkSpecError, SinkTls};
use ankusa_actors::ports::{Attempted, Clock, Delivery, Outcome};
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, USER_AGENT};
use http::{HeaderValue, Request};
use url::Url;

use super::endpoint::GuardedEndpoint;
use super::http::HttpSink;
use super::outbound::Outbound;
use super::target::parse_url;
use super::urls;

/// The source that the headers and the templates of a message see.
const SOURCE: &str = "health";

/// The bodies with which Healthchecks.io answers 200 to a request that it has ignored, and their meanings.
const IGNORED_HEARTBEATS: [(&str, &str); 2] = [
    ("OK (not found)", "the server has no check with this URL"),
    ("OK (rate limited)", "the server has ignored the request, because it gets too many"),
];

/// More than those bodies have.
const HEARTBEAT_BODY_BYTES: usize = 64;

/// The start of the body with which a connector of Teams answers 200 to a message that it has dropped.
const DROPPED_BY_TEAMS: &str = "Webhook message delivery failed";

/// Posts messages through an HTTP sink.
pub struct MessageEndpoint {
    sink: HttpSink,
    url: Url,
    clock: Arc<dyn Clock>,
}

impl MessageEndpoint {
    /// # Errors
    /// The first key of `spec` that is invalid or denied by the egress rules.
    pub fn new(spec: &HttpSinkSpec, outbound: &Outbound) -> Result<Self, SinkSpecError> {
        // With connections of its own, a message never waits behind deliveries to the same server.
        let sink = HttpSink::new(spec, &outbound.with_same_routes())?;
        Ok(Self { sink, url: parse_url(&spec.url)?, clock: outbound.clock() })
    }

    /// Makes one attempt. `message` is JSON.
    pub async fn post(&self, message: Bytes) -> Attempted {
        let id = HookId::v7(self.clock.now_ms(), rand::random());
        let mut envelope = Envelope::new(id, SOURCE, message);
        envelope.content_type = Some("application/json".into());

        let (mut attempted, _) = self.sink.attempt_and_reach(&Delivery::new(envelope), None).await;
        let response = attempted.response.as_deref().unwrap_or_default();
        match &mut attempted.outcome {
            Outcome::Ok if response.starts_with(DROPPED_BY_TEAMS) => {
                let reason =
                    "the Teams connector has dropped the message; use the URL of a workflow";
                attempted.outcome = Outcome::Retry(reason.to_owned());
            }
            Outcome::Ok => {}
            Outcome::Retry(reason)
            | Outcome::Permanent(reason)
            | Outcome::RetryAfter { reason, .. }
            | Outcome::Deferred { reason, .. } => {
                *reason = anonymous(reason, &self.url);
            }
        }
        attempted.response = attempted.response.map(|text| anonymous(&text, &self.url));
        attempted
    }
}

/// Requests a URL with `GET`, which every heartbeat service accepts.
pub struct HeartbeatEndpoint {
    endpoint: GuardedEndpoint,
    url: Url,
}

impl HeartbeatEndpoint {
    /// # Errors
    /// The URL is invalid, or denied by the egress rules.
    pub fn new(url: &str, outbound: &Outbound) -> Result<Self, SinkSpecError> {
        let url = parse_url(url)?;
        let endpoint =
            GuardedEndpoint::new(&url, SinkTls::default(), &outbound.with_same_routes())?;
        Ok(Self { endpoint, url })
    }

    /// # Errors
    /// The reason that the service has not counted the request.
    pub async fn get(&self) -> Result<(), String> {
        let mut request = Request::new(Bytes::new());
        let headers = request.headers_mut();
        headers.insert(ACCEPT, HeaderValue::from_static("*/*"));
        headers.insert(USER_AGENT, HeaderValue::from_static("ankusa"));
        if let Some(credentials) = urls::basic_authorization(&self.url) {
            headers.insert(AUTHORIZATION, credentials);
        }

        let reason = match self.endpoint.fetch(request, HEARTBEAT_BODY_BYTES).await {
            Ok((head, body)) if head.status.is_success() => {
                let ignored = IGNORED_HEARTBEATS
                    .iter()
                    .find(|(text, _)| body.trim_ascii() == text.as_bytes());
                return ignored.map_or(Ok(()), |(_, meaning)| Err((*meaning).to_owned()));
            }
            Ok((head, _)) => status_reason(head.status.as_u16()),
            Err(reason) => reason,
        };
        Err(anonymous(&reason, &self.url))
    }
}

/// Rewrites the reason of a failed delivery, so that it names neither a worker nor the host of `url`.
fn anonymous(reason: &str, url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    let authority = urls::authority(url);

    let words = reason.split(' ').enumerate().map(|(index, word)| {
        // A name without a dot, such as `chat`, can be a part of another word.
        let bare = word.trim_matches(|c: char| c.is_ascii_punctuation());
        if word.contains(&authority) {
            word.replace(&authority, "the server")
        } else if bare == host || (host.contains('.') && word.contains(host)) {
            word.replace(host, "the server")
        } else if index == 0 && word == "worker" {
            "the server".to_owned()
        } else {
            word.to_owned()
        }
    });
    words.collect::<Vec<_>>().join(" ")
}
