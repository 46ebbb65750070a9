//! A source's `reply`: the provider gets the worker's response to its hook, instead of the node's own.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::sink_spec::{SinkKind, SinkSpec};
use super::source::SourceSpec;
use crate::model::digest::sha256_hex;
use crate::model::envelope::Envelope;
use crate::model::handshake::Response;
use crate::model::verify::{
    Reason, VerifySpecError, VerifyType, inflated, inflated_start, invalid_key,
};

/// The header that marks a response as a worker's reply. Its value is the hook's id.
pub const REPLY_HEADER: &str = "x-ankusa-reply";

/// The value of `Prefer` in a request that redelivers one of many hooks. Unlike a parameter, an older node ignores it.
pub const SKIP_INTERACTIVE: &str = "skip-interactive";

/// The reason that such a request leaves a hook out.
pub const ONLY_BY_ID: &str = "the hook is interactive, and runs only if a command names its id";

pub(crate) const COOKIE: &str = "cookie";

/// The maximum size of a reply's body, before and after decompression, in bytes.
pub const MAX_REPLY_BYTES: usize = 1 << 20;

/// The maximum of `within_ms`. Common proxies wait no longer.
pub const MAX_WITHIN_MS: u64 = 60_000;

/// The default of `within_ms`. Slack and Discord have the shortest limit, of three seconds.
const DEFAULT_WITHIN_MS: u64 = 2_500;

/// The mapping under `sources.<id>.reply`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplySpec {
    /// The name of the HTTP sink that replies. Default: the source's only one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    sink: Option<String>,
    /// The longest wait for the reply, from the arrival of the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    within_ms: Option<u64>,
    /// The filter that selects the interactive hooks, or `false`. Default: every hook is an event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    interactive: Option<Value>,
}

/// A [`ReplySpec`] that has been checked against the sinks of its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyRule {
    /// The index of the sink that replies.
    pub sink: usize,
    pub within: Duration,
}

impl ReplyRule {
    /// Returns the digest of the handler's URL, if the node may repeat that handler's constant reply.
    ///
    /// A written response wins. The chat and phone providers execute a reply, for example as a message to a person, and they
    /// accept the usual response instead.
    pub(super) fn constant_replies_of(self, source: &SourceSpec) -> Option<String> {
        let verify = &source.verify;
        let executes_replies =
            matches!(verify.kind, VerifyType::Discord | VerifyType::Slack | VerifyType::Twilio)
                || verify.reads_header("x-telegram-bot-api-secret-token");
        if executes_replies || source.has_response_body() {
            return None;
        }
        let SinkKind::Http(sink) = source.sinks.get(self.sink)?.kind() else { return None };
        Some(sha256_hex(sink.url.as_bytes()))
    }
}

impl ReplySpec {
    pub const fn names_sink(&self) -> bool {
        self.sink.is_some()
    }

    pub(in crate::model) fn interactive_filter(&self) -> Option<&Value> {
        self.interactive.as_ref().filter(|filter| **filter != Value::Bool(false))
    }

    /// Returns `None` if the source has no HTTP sink yet, and none is named.
    pub(super) fn build(&self, sinks: &[SinkSpec]) -> Result<Option<ReplyRule>, VerifySpecError> {
        let within_ms = self.within_ms.unwrap_or(DEFAULT_WITHIN_MS);
        if !(1..=MAX_WITHIN_MS).contains(&within_ms) {
            return invalid_key(
                "within_ms",
                format!("must be 1 to {MAX_WITHIN_MS}, got {within_ms}"),
            );
        }

        let name = self.sink.as_deref();
        let fits = |sink: &SinkSpec| {
            matches!(sink.kind(), SinkKind::Http(_)) && (name.is_none() || sink.name() == name)
        };
        let mut fitting = sinks.iter().enumerate().filter(|(_, sink)| fits(sink));
        match (fitting.next(), name) {
            (Some(_), None) if fitting.next().is_some() => {
                invalid_key("sink", "is required, because the source has several HTTP sinks")
            }
            (Some((sink, _)), _) => {
                Ok(Some(ReplyRule { sink, within: Duration::from_millis(within_ms) }))
            }
            (None, Some(name)) => invalid_key(
                "sink",
                format!("{name:?} is not the name of an HTTP sink of this source"),
            ),
            (None, None) => Ok(None),
        }
    }

    /// Rejects a delay on the sink that replies, whose response would never come in time.
    pub(super) fn check_delay(
        &self,
        rule: ReplyRule,
        sinks: &[SinkSpec],
    ) -> Result<(), VerifySpecError> {
        if sinks.get(rule.sink).is_none_or(|sink| sink.delay_ms() == 0) {
            return Ok(());
        }

        let mut problem = "cannot be combined with the source's reply, because the provider waits for this sink's response; \
                           set the source's reply to `reply: false`, or remove it if the source has no `provider`"
            .to_owned();
        if self.interactive_filter().is_some() {
            problem += ". Commands and calls then get no answer: to delay only events, add a second sink with a filter and the delay";
        }
        invalid_key(format!("sinks[{}].delay_ms", rule.sink), problem)
    }
}

/// The reason that a provider did not get the reply of a worker that accepted its hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DropCause {
    /// The request was no longer waiting.
    Late,
    /// The body exceeds [`MAX_REPLY_BYTES`].
    TooLarge,
    /// The body broke off, or cannot be decompressed.
    Unreadable,
}

/// The fate of a worker's reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyOutcome {
    PassedOn,
    Dropped(DropCause),
}

impl ReplyOutcome {
    /// The name in the metrics and the API. History stores it, so it must not change.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::PassedOn => "passed_on",
            Self::Dropped(DropCause::Late) => "late",
            Self::Dropped(DropCause::TooLarge) => "too_large",
            Self::Dropped(DropCause::Unreadable) => "unreadable",
        }
    }
}

/// A worker's 2xx response as the provider would get it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplyContent {
    /// Its content type is empty if the worker sent none.
    pub response: Response,
    /// The values of `Set-Cookie`.
    pub cookies: Vec<String>,
}

pub type WorkerReply = Result<ReplyContent, DropCause>;

/// Replaces the scope of a `Set-Cookie`, which describes the worker's URL, by the node's host. Otherwise the provider would not
/// send the cookie back. A proxy can change the source's path, so no narrower scope is certain to match.
pub fn scoped_to_node(set_cookie: &str) -> String {
    let is_scope = |attribute: &str| {
        let name = attribute.split_once('=').map_or(attribute, |(name, _)| name).trim();
        name.eq_ignore_ascii_case("path") || name.eq_ignore_ascii_case("domain")
    };

    let mut parts = set_cookie.split(';');
    let mut kept = Vec::from_iter(parts.next());
    kept.extend(parts.filter(|attribute| !is_scope(attribute)));
    kept.push(" Path=/");
    kept.join(";")
}

/// Returns a hook's cookies as one header. HTTP/2 may send each in its own.
pub fn cookie_header(hook: &Envelope) -> Option<(Bytes, Bytes)> {
    let headers = hook.headers.iter();
    let cookies = headers.filter(|(name, _)| name.eq_ignore_ascii_case(COOKIE.as_bytes()));
    let values: Vec<&[u8]> = cookies.map(|(_, value)| value.as_ref()).collect();
    (!values.is_empty()).then(|| (COOKIE.into(), values.join(&b"; "[..]).into()))
}

/// Decompresses the body of a reply, because its `Content-Encoding` is not passed on.
///
/// # Errors
/// The result is too large, or the body is not in a supported coding.
pub fn decompressed(encoding: Option<&[u8]>, body: &[u8]) -> Result<Bytes, DropCause> {
    match inflated(coding_of(encoding, body), body, MAX_REPLY_BYTES) {
        Ok(plain) => Ok(plain.into_owned().into()),
        Err(Reason::InflatedBodyTooLarge) => Err(DropCause::TooLarge),
        Err(_) => Err(DropCause::Unreadable),
    }
}

/// Returns up to `max_bytes` of a worker's response, from the `start` that has arrived. Returns `None` if that cannot be
/// decompressed.
pub fn decompressed_start<'a>(
    encoding: Option<&[u8]>,
    start: &'a [u8],
    max_bytes: usize,
) -> Option<Cow<'a, [u8]>> {
    inflated_start(coding_of(encoding, start), start, max_bytes)
}

/// Returns the value of `Content-Encoding`, unless it is one that some frameworks send for a body without a coding.
fn coding_of<'a>(encoding: Option<&'a [u8]>, body: &[u8]) -> Option<&'a [u8]> {
    let is_plain = |label: &[u8]| {
        [&b"none"[..], b"utf-8"].iter().any(|plain| label.eq_ignore_ascii_case(plain))
    };
    encoding.filter(|label| !body.is_empty() && !is_plain(label))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn the_sink_must_be_an_http_sink_and_is_named_if_there_are_several() {
        let log = json!({"type": "log", "name": "log"});
        let http =
            |name: &str| json!({"type": "http", "name": name, "url": "https://worker.example"});
        let sink_of = |reply: Value, sinks: Value| {
            let sinks: Vec<SinkSpec> = from_value(sinks).unwrap();
            let rule = from_value::<ReplySpec>(reply).unwrap().build(&sinks);
            rule.map(|rule| rule.map(|rule| rule.sink)).map_err(|error| error.key)
        };

        assert_eq!(sink_of(json!({}), json!([log, http("a")])), Ok(Some(1)));
        assert_eq!(sink_of(json!({"sink": "b"}), json!([http("a"), http("b")])), Ok(Some(1)));
        assert_eq!(sink_of(json!({}), json!([log])), Ok(None));
        for (reply, key) in [
            (json!({}), "sink"),
            (json!({"sink": "log"}), "sink"),
            (json!({"sink": "a", "within_ms": 0}), "within_ms"),
        ] {
            assert_eq!(sink_of(reply, json!([log, http("a"), http("b")])), Err(key.to_owned()));
        }
    }
}
