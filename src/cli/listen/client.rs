//! The client of one queue on one node: the SQS JSON protocol, and `Ankusa.ReportAttempt`.

use std::collections::BTreeMap;
use std::error::Error;
use std::iter::successors;
use std::time::Duration;

use ankusa_actors::model::pull::QueueName;
use ankusa_actors::ports::pulled::{NAMES_ATTRIBUTE, SIGNING_ATTRIBUTE};
use ankusa_actors::ports::{Attempted, Outcome};
use ankusa_blob::cloud::AwsSigner;
use http::{HeaderValue, Method, StatusCode};
use reqwest::{Client, Request};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};
use tokio::time::Instant;
use url::Url;

/// The lease that is requested, whatever the queue's `visibility_timeout_ms`.
pub(super) const LEASE: Duration = Duration::from_secs(60);

/// The timeout of a connect, and of every call but a receive.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The duration of a long poll.
const WAIT: Duration = Duration::from_secs(20);

/// The longest silence of a node. It detects a connection that was lost during a long poll.
pub(super) const READ_TIMEOUT: Duration = WAIT.saturating_add(CALL_TIMEOUT);

/// The size limit of a response. A single message can exceed the node's limit for a batch.
const MAX_RESPONSE_BYTES: usize = 2 << 30;

/// The texts of TLS errors that a retry does not cure, with their remedies.
const TLS_MISCONFIGURATIONS: [(&str, &str); 7] = [
    ("invalid HTTP version", "the port does not speak plain HTTP; try https:// in --url"),
    ("InvalidContentType", "the port does not speak TLS; try http:// in --url"),
    ("UnknownIssuer", "the node's certificate is not trusted; give its authority in --ca-file"),
    ("CaUsedAsEndEntity", "the node's certificate is an authority's; create it with CA:FALSE"),
    ("not valid for name", "the node's certificate is for another host than that of --url"),
    ("CertificateRequired", "the node requires a certificate; use --cert-file and --key-file"),
    ("UnknownCA", "the node does not trust the certificate in --cert-file"),
];

const RECEIVE_COUNT: &str = "ApproximateReceiveCount";

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum CallError {
    /// The node did not respond, or is overloaded. The same call may succeed later.
    #[error("{0}")]
    Unavailable(String),
    /// The token, the queue, the receipt or the URL is wrong.
    #[error("{0}")]
    Rejected(String),
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Received {
    #[serde(default)]
    messages: Vec<Message>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Message {
    #[serde(rename = "MessageId")]
    pub(super) id: String,
    pub(super) receipt_handle: String,
    pub(super) body: String,
    #[serde(default)]
    pub(super) attributes: BTreeMap<String, String>,
}

impl Message {
    pub(super) fn attempt(&self) -> u32 {
        self.attributes.get(RECEIVE_COUNT).and_then(|count| count.parse().ok()).unwrap_or(1)
    }
}

pub(super) struct QueueClient {
    client: Client,
    signer: AwsSigner,
    node: Url,
    /// The `QueueUrl` of each call.
    url: Url,
}

impl QueueClient {
    pub(super) fn new(client: Client, signer: AwsSigner, node: Url, name: &QueueName) -> Self {
        let mut url = node.clone();
        if let Ok(mut path) = url.path_segments_mut() {
            path.pop_if_empty().push(&name.source_id).push(&name.sink);
        }
        Self { client, signer, node, url }
    }

    pub(super) fn node(&self) -> &str {
        self.node.as_str().trim_end_matches('/')
    }

    /// Leases up to `max` messages. If `waits`, it is a long poll.
    pub(super) async fn receive(&self, max: usize, waits: bool) -> Result<Vec<Message>, CallError> {
        let members = json!({
            "MaxNumberOfMessages": max,
            "WaitTimeSeconds": if waits { WAIT.as_secs() } else { 0 },
            "VisibilityTimeout": LEASE.as_secs(),
            "MessageSystemAttributeNames": [RECEIVE_COUNT, SIGNING_ATTRIBUTE, NAMES_ATTRIBUTE],
        });
        let received = self.call::<Received>("AmazonSQS.ReceiveMessage", members, None).await;
        received.map(|received| received.messages).map_err(reject_if_misconfigured)
    }

    pub(super) async fn extend(&self, receipt: &str) -> Result<(), CallError> {
        let members = json!({"VisibilityTimeout": LEASE.as_secs()});
        self.call_with_receipt("AmazonSQS.ChangeMessageVisibility", receipt, members).await
    }

    /// Ends a lease with the result of an attempt. Without one, the message is returned and uses no attempt.
    pub(super) async fn report(
        &self,
        receipt: &str,
        attempted: Option<&Attempted>,
    ) -> Result<(), CallError> {
        let mut members = match attempted.map(|attempted| &attempted.outcome) {
            None => json!({"Outcome": "returned"}),
            Some(Outcome::Ok) => json!({"Outcome": "delivered"}),
            Some(Outcome::Permanent(reason)) => json!({"Outcome": "permanent", "Error": reason}),
            Some(Outcome::Retry(reason)) => json!({"Outcome": "retry", "Error": reason}),
            Some(Outcome::RetryAfter { ms, reason } | Outcome::Deferred { ms, reason }) => {
                json!({"Outcome": "retry", "Error": reason, "RetryAfterMs": ms})
            }
        };
        if let Some(failed) = attempted.filter(|attempted| attempted.outcome != Outcome::Ok) {
            members["Cause"] = json!(failed.cause);
        }
        if let Some(status) = attempted.and_then(|attempted| attempted.status) {
            members["Status"] = status.into();
        }
        if let Some(response) = attempted.and_then(|attempted| attempted.response.as_deref()) {
            members["Response"] = response.into();
        }
        self.call_with_receipt("Ankusa.ReportAttempt", receipt, members).await
    }

    async fn call_with_receipt(
        &self,
        target: &'static str,
        receipt: &str,
        mut members: Value,
    ) -> Result<(), CallError> {
        members["ReceiptHandle"] = receipt.into();
        self.call::<IgnoredAny>(target, members, Some(CALL_TIMEOUT)).await.map(|_| ())
    }

    /// Sends one signed call. `target` is the operation, and `members` are its arguments.
    async fn call<T: DeserializeOwned>(
        &self,
        target: &'static str,
        mut members: Value,
        limit: Option<Duration>,
    ) -> Result<T, CallError> {
        members["QueueUrl"] = self.url.as_str().into();
        let mut request = Request::new(Method::POST, self.node.clone());
        for (name, value) in
            [("content-type", "application/x-amz-json-1.0"), ("x-amz-target", target)]
        {
            request.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        *request.body_mut() = Some(members.to_string().into());
        *request.timeout_mut() = limit;
        let signed = self.signer.sign(&mut request, Instant::now() + CALL_TIMEOUT).await;
        signed.map_err(|error| CallError::Rejected(error.to_string()))?;

        let broken = |error: reqwest::Error| CallError::Unavailable(root_cause(&error));
        let mut response = self.client.execute(request).await.map_err(broken)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(broken)? {
            if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
                return Err(CallError::Rejected("the response is too large".to_owned()));
            }
            body.extend_from_slice(&chunk);
        }

        let status = response.status();
        if status == StatusCode::OK
            && let Ok(result) = serde_json::from_slice(&body)
        {
            return Ok(result);
        }
        Err(classify_failure(status, &body))
    }
}

/// Turns a TLS error that a retry does not cure into a rejection with its remedy.
fn reject_if_misconfigured(error: CallError) -> CallError {
    let text = error.to_string();
    match TLS_MISCONFIGURATIONS.iter().find(|(part, _)| text.contains(part)) {
        Some((_, remedy)) => CallError::Rejected((*remedy).to_owned()),
        None => error,
    }
}

pub(super) fn root_cause(error: &(dyn Error + 'static)) -> String {
    successors(Some(error), |error| (*error).source()).last().unwrap_or(error).to_string()
}

/// Classifies a response that is not the result of the call.
fn classify_failure(status: StatusCode, body: &[u8]) -> CallError {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let code = body["__type"].as_str().and_then(|name| name.rsplit('#').next());
    let is_temporary = status.is_server_error()
        || matches!(status.as_u16(), 408 | 429)
        || code.is_some_and(|code| code == "OverLimit" || code.contains("Throttl"));

    let text = match code {
        Some(code) => format!("{code}: {}", body["message"].as_str().unwrap_or_default()),
        None if is_temporary => status.to_string(),
        None => {
            format!("the response ({status}) is not from a pull port; check --url and any proxy")
        }
    };
    if is_temporary { CallError::Unavailable(text) } else { CallError::Rejected(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_and_server_errors_are_temporary() {
        let error = |status, code: &str| {
            let body = json!({"__type": format!("com.amazonaws.sqs#{code}"), "message": "why"});
            classify_failure(StatusCode::from_u16(status).unwrap(), body.to_string().as_bytes())
        };
        for (status, code) in [(403, "OverLimit"), (400, "RequestThrottled"), (500, "Internal")] {
            assert_eq!(error(status, code), CallError::Unavailable(format!("{code}: why")));
        }
        assert_eq!(error(403, "AccessDenied"), CallError::Rejected("AccessDenied: why".to_owned()));
        let of_proxy = classify_failure(StatusCode::BAD_GATEWAY, b"<html>");
        assert_eq!(of_proxy, CallError::Unavailable("502 Bad Gateway".to_owned()));
    }
}
