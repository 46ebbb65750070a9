//! Every response to an ingest request: status, JSON body and Retry-After.

use bytes::Bytes;
use serde_json::json;

use crate::model::handshake::{HandshakeRefusal, Reply, Response};
use crate::model::http_answer::{LOOP_BODY, LOOP_STATUS};
use crate::model::ids::HookId;

/// A response to the client. The bodies are part of the public API and must not change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Send {
        status: u16,
        body: String,
        /// Whole seconds.
        retry_after_s: Option<u32>,
        /// The hook is durable: the response carries `ankusa-durability`.
        durable: bool,
    },
    /// A provider-specific response. It may echo the request, so browsers must be prevented from treating it as more than
    /// text.
    Said {
        status: u16,
        content_type: Bytes,
        body: Bytes,
        /// As in `Send`.
        durable: bool,
    },
    /// The outcome is unknown, so the connection is closed without a response.
    CloseUnanswered,
}

/// An [`Answer`] with its additional headers, such as the challenge of a 401.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    pub answer: Answer,
    /// Names are lowercase.
    pub headers: Vec<(&'static str, String)>,
    /// The value of `ankusa-durability`, if the answer is durable.
    pub durability: &'static str,
}

impl From<Answer> for Outgoing {
    fn from(answer: Answer) -> Self {
        Self { answer, headers: Vec::new(), durability: "fsync" }
    }
}

/// The Retry-After for a transient failure of the store or a queue.
const RETRY_SOON_S: u32 = 1;

/// The Retry-After for a failed request to the provider: the interval between two fetches of keys.
const RETRY_PROVIDER_S: u32 = 10;

/// The Retry-After for a condition that needs an operator.
const RETRY_LATER_S: u32 = 60;

impl Answer {
    /// Returns the status, or `None` if no response is sent.
    pub fn status(&self) -> Option<u16> {
        match self {
            Self::Send { status, .. } | Self::Said { status, .. } => Some(*status),
            Self::CloseUnanswered => None,
        }
    }

    pub fn accepted(id: HookId) -> Self {
        let body = [r#"{"id":""#, id.as_str(), r#"","status":"accepted"}"#].concat();
        Self::Send { status: 201, body, retry_after_s: None, durable: true }
    }

    /// No sink selects the hook.
    pub(super) fn filtered(id: HookId) -> Self {
        let body = format!(r#"{{"id":"{id}","status":"accepted","filtered":true}}"#);
        Self::Send { status: 201, body, retry_after_s: None, durable: true }
    }

    /// The source's custom response to an accepted hook.
    pub(crate) fn said(response: &Response) -> Self {
        let Response { status, content_type, body } = response.clone();
        Self::Said { status, content_type, body, durable: true }
    }

    pub fn handshake(answered: Result<Reply, HandshakeRefusal>) -> Self {
        match answered {
            Ok(Reply { status, content_type, body }) => {
                let content_type = Bytes::from_static(content_type.as_bytes());
                Self::Said { status, content_type, body: body.into(), durable: false }
            }
            Err(HandshakeRefusal::Malformed) => {
                Self::error(400, r#"{"error":"invalid_handshake"}"#.to_owned(), None)
            }
            Err(HandshakeRefusal::Forbidden) => {
                Self::error(403, r#"{"error":"handshake_forbidden"}"#.to_owned(), None)
            }
        }
    }

    /// The hook duplicates `original` and is not stored.
    pub(crate) fn duplicate(original: HookId) -> Self {
        let body = format!(r#"{{"id":"{original}","status":"accepted","duplicate":true}}"#);
        Self::Send { status: 201, body, retry_after_s: None, durable: true }
    }

    /// 502, as from a proxy: the interactive hook is stored, but its handler has returned no 2xx, and the node does not retry.
    pub(super) fn not_handled(id: HookId) -> Self {
        let body = format!(r#"{{"error":"not_handled","id":"{id}"}}"#);
        Self::Send { status: 502, body, retry_after_s: None, durable: true }
    }

    /// The request is one of this node's own deliveries. Nothing was stored.
    pub(super) fn loop_detected() -> Self {
        Self::error(LOOP_STATUS, LOOP_BODY.to_owned(), None)
    }

    /// The path or method does not match an ingest URL.
    pub fn not_found() -> Self {
        Self::error(404, r#"{"error":"not_found"}"#.to_owned(), None)
    }

    /// Like [`Self::not_found`], for a person or a provider that checks a source's URL with GET. `method` is that of its hooks.
    pub(super) fn needs_method(method: &str) -> Self {
        let message = format!(
            "this URL accepts webhooks, but only with {method}; to pass a provider's GET on to the worker, set \
             methods: [{method}, GET] and reply in the source"
        );
        Self::error(404, json!({"error": "not_found", "message": message}).to_string(), None)
    }

    pub fn unknown_source() -> Self {
        Self::error(404, r#"{"error":"unknown_source"}"#.to_owned(), None)
    }

    /// The path below a source breaks this rule for subpaths.
    pub(super) fn invalid_path(rule: &str) -> Self {
        Self::error(400, json!({"error": "invalid_path", "reason": rule}).to_string(), None)
    }

    /// The IP rules deny this client.
    pub fn ip_denied() -> Self {
        Self::error(403, r#"{"error":"forbidden"}"#.to_owned(), None)
    }

    pub fn too_large(limit: usize) -> Self {
        Self::error(413, format!(r#"{{"error":"payload_too_large","limit":{limit}}}"#), None)
    }

    pub fn body_read_failed(reason: &str) -> Self {
        let body = json!({"error": "body_read_failed", "reason": reason}).to_string();
        Self::error(400, body, None)
    }

    /// Includes the header's name, unless the name is not printable.
    pub fn invalid_header(name: &[u8]) -> Self {
        let is_printable = name.iter().all(u8::is_ascii_graphic);
        let name = if is_printable { std::str::from_utf8(name).ok() } else { None };
        Self::error(400, json!({"error": "invalid_header", "header": name}).to_string(), None)
    }

    /// `reason` is Elixir term text, e.g. `:no_match`.
    pub fn verification_failed(reason: &str) -> Self {
        let body = json!({"error": "verification_failed", "reason": reason}).to_string();
        Self::error(401, body, None)
    }

    /// 503: nothing was stored, and the sender should retry.
    pub fn unavailable(error: &str) -> Self {
        Self::error(503, json!({"error": error}).to_string(), Some(RETRY_SOON_S))
    }

    /// 503: the node needs a response from the provider, and has not got one. Nothing was stored.
    pub(super) fn provider_unavailable(error: &str) -> Self {
        Self::error(503, json!({"error": error}).to_string(), Some(RETRY_PROVIDER_S))
    }

    /// 503 in direct mode: not every sink has confirmed the hook. A sink that has confirmed it keeps it.
    pub fn not_published(retry_after_ms: u64) -> Self {
        let seconds = u32::try_from(retry_after_ms.div_ceil(1_000)).unwrap_or(u32::MAX);
        let seconds = seconds.clamp(RETRY_SOON_S, RETRY_LATER_S);
        Self::error(503, r#"{"error":"store_unavailable"}"#.to_owned(), Some(seconds))
    }

    /// 503: the intake log cannot accept the hook now. Nothing was stored.
    pub(crate) fn intake_unavailable(retry_after_s: u32) -> Self {
        Self::error(503, r#"{"error":"intake_unavailable"}"#.to_owned(), Some(retry_after_s))
    }

    /// 503: an earlier hook with the same dedupe key is not yet in both the store and the intake log.
    pub(crate) fn intake_pending() -> Self {
        Self::unavailable("intake_pending")
    }

    /// 202: the hook is durably in the quarantine. `reason` is Elixir term text, e.g. `:no_match`.
    pub fn quarantined(reason: &str) -> Self {
        let body = json!({"status": "quarantined", "reason": reason}).to_string();
        Self::Send { status: 202, body, retry_after_s: None, durable: true }
    }

    pub fn rate_limited(retry_after_s: u32) -> Self {
        Self::too_many("rate_limited", retry_after_s)
    }

    pub fn quarantine_rate_limited(retry_after_s: u32) -> Self {
        Self::too_many("quarantine_rate_limited", retry_after_s)
    }

    pub fn tenant_overload() -> Self {
        Self::too_many("tenant_overload", RETRY_SOON_S)
    }

    /// 503: only an operator or retention frees space in the quarantine.
    pub fn quarantine_full() -> Self {
        let body = r#"{"error":"quarantine_full"}"#.to_owned();
        Self::error(503, body, Some(RETRY_LATER_S))
    }

    fn too_many(error: &str, retry_after_s: u32) -> Self {
        Self::error(429, json!({"error": error}).to_string(), Some(retry_after_s))
    }

    pub fn tenant_limit() -> Self {
        let body = r#"{"error":"tenant_limit"}"#.to_owned();
        Self::error(503, body, Some(RETRY_LATER_S))
    }

    pub fn tenant_erasing() -> Self {
        Self::error(503, r#"{"error":"tenant_erasing"}"#.to_owned(), Some(RETRY_LATER_S))
    }

    /// Rejects a request head before any of its contents are examined.
    pub fn refused_head(status: u16, body: &str) -> Self {
        Self::error(status, body.to_owned(), None)
    }

    pub(crate) fn dedupe_quota() -> Self {
        let body = r#"{"error":"dedupe_quota"}"#.to_owned();
        Self::error(503, body, Some(RETRY_LATER_S))
    }

    pub(crate) fn dlq_full() -> Self {
        Self::error(503, r#"{"error":"dlq_full"}"#.to_owned(), Some(RETRY_LATER_S))
    }

    fn error(status: u16, body: String, retry_after_s: Option<u32>) -> Self {
        Self::Send { status, body, retry_after_s, durable: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(answer: Answer) -> (u16, String, Option<u32>, bool) {
        match answer {
            Answer::Send { status, body, retry_after_s, durable } => {
                (status, body, retry_after_s, durable)
            }
            Answer::Said { .. } | Answer::CloseUnanswered => panic!("not sent"),
        }
    }

    #[test]
    fn bodies_are_the_documented_ones() {
        let id = HookId::v7(1_688_169_000_086, 0);
        let table = [
            (
                Answer::accepted(id),
                (
                    201,
                    r#"{"id":"01890eb6-ac96-7000-8000-000000000000","status":"accepted"}"#,
                    None,
                    true,
                ),
            ),
            (Answer::not_found(), (404, r#"{"error":"not_found"}"#, None, false)),
            (Answer::unknown_source(), (404, r#"{"error":"unknown_source"}"#, None, false)),
            (
                Answer::too_large(8),
                (413, r#"{"error":"payload_too_large","limit":8}"#, None, false),
            ),
            (
                Answer::body_read_failed("closed"),
                (400, r#"{"error":"body_read_failed","reason":"closed"}"#, None, false),
            ),
            (
                Answer::invalid_header(b"x-a"),
                (400, r#"{"error":"invalid_header","header":"x-a"}"#, None, false),
            ),
            (
                Answer::invalid_header(b"x\xff"),
                (400, r#"{"error":"invalid_header","header":null}"#, None, false),
            ),
            (
                Answer::verification_failed(":no_match"),
                (401, r#"{"error":"verification_failed","reason":":no_match"}"#, None, false),
            ),
            (Answer::unavailable("overload"), (503, r#"{"error":"overload"}"#, Some(1), false)),
            (
                Answer::quarantined(":no_match"),
                (202, r#"{"status":"quarantined","reason":":no_match"}"#, None, true),
            ),
            (Answer::rate_limited(7), (429, r#"{"error":"rate_limited"}"#, Some(7), false)),
            (
                Answer::quarantine_rate_limited(2),
                (429, r#"{"error":"quarantine_rate_limited"}"#, Some(2), false),
            ),
            (Answer::tenant_overload(), (429, r#"{"error":"tenant_overload"}"#, Some(1), false)),
            (Answer::quarantine_full(), (503, r#"{"error":"quarantine_full"}"#, Some(60), false)),
            (
                Answer::handshake(Err(HandshakeRefusal::Malformed)),
                (400, r#"{"error":"invalid_handshake"}"#, None, false),
            ),
            (
                Answer::handshake(Err(HandshakeRefusal::Forbidden)),
                (403, r#"{"error":"handshake_forbidden"}"#, None, false),
            ),
            (
                Answer::duplicate(id),
                (
                    201,
                    r#"{"id":"01890eb6-ac96-7000-8000-000000000000","status":"accepted","duplicate":true}"#,
                    None,
                    true,
                ),
            ),
            (Answer::dedupe_quota(), (503, r#"{"error":"dedupe_quota"}"#, Some(60), false)),
            (Answer::tenant_limit(), (503, r#"{"error":"tenant_limit"}"#, Some(60), false)),
        ];
        for (answer, (status, body, retry_after_s, durable)) in table {
            assert_eq!(sent(answer), (status, body.to_owned(), retry_after_s, durable));
        }
    }
}
