//! Learns a handler's *constant reply*, with which the edge responds when the handler is slow or down.
//!
//! Some senders repeat a hook until the response has a particular body. The node has stored the hook, so it may send that body
//! itself, but only if the handler would have sent it too:
//!
//! * A reply counts only for its *route*: the sink's URL, the tenant, the method, the subpath and the query.
//! * The route's recent successes all had this reply. One other reply ends that.
//! * Their hooks differed, and the reply has no value of its hook. Otherwise only a repeat of those hooks gets it.
//!
//! Only the status, the content type and the body are kept. The row of a source has no reply that may quote a hook.

use serde::{Deserialize, Serialize};

use super::TallyTables;
use super::quotes::shares_value;
use crate::model::dedupe::request_digest;
use crate::model::digest::sha256;
use crate::model::envelope::Envelope;
use crate::model::forward::TEST_HOOK_HEADER;
use crate::model::handshake::Response;
use crate::model::reply::{DropCause, WorkerReply};
use crate::model::source::Answers;
use crate::model::subpath::Subpath;

/// A reply is constant after this many successes in a row, and for any hook if as many different hooks have got it.
const EQUAL_REPLIES: usize = 3;

/// A route that has had another reply needs this many instead.
const EQUAL_REPLIES_AFTER_CHANGE: usize = 10;

/// A longer reply is a document, and no acknowledgement.
const MAX_BODY_BYTES: usize = 4_096;

/// The routes that a source remembers.
const MAX_ROUTES: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ConstantReply {
    status: u16,
    content_type: String,
    body: String,
}

impl ConstantReply {
    /// Returns `None` if the response is too long, or is not text.
    fn of(response: &Response) -> Option<Self> {
        let text = |bytes: &[u8]| {
            let bytes = Some(bytes).filter(|bytes| bytes.len() <= MAX_BODY_BYTES)?;
            str::from_utf8(bytes).ok().map(str::to_owned)
        };
        Some(Self {
            status: response.status,
            content_type: text(&response.content_type)?,
            body: text(&response.body)?,
        })
    }

    fn digest(&self) -> u64 {
        digest(&[&self.status.to_string(), &self.content_type, &self.body])
    }

    fn response(&self) -> Response {
        let Self { status, content_type, body } = self.clone();
        Response { status, content_type: content_type.into(), body: body.into() }
    }
}

/// The recent replies of one route.
#[derive(Debug, Default, Serialize, Deserialize)]
struct RouteReplies {
    route: u64,
    /// The digest of the latest reply, unless that cannot be repeated.
    latest: Option<u64>,
    /// The further replies that must equal the latest before it is constant.
    missing: usize,
    /// The digests of the first different hooks that got that reply.
    hooks: Vec<u64>,
    for_any_hook: Option<ConstantReply>,
    #[serde(skip)]
    for_repeats: Option<ConstantReply>,
}

impl RouteReplies {
    fn reply_for(&self, hook: &Envelope) -> Option<&ConstantReply> {
        let for_repeat = || self.for_repeats.as_ref().filter(|_| self.has_hook(hook));
        self.for_any_hook.as_ref().or_else(for_repeat)
    }

    fn has_hook(&self, hook: &Envelope) -> bool {
        self.hooks.contains(&request_digest(hook))
    }

    /// Adds a success. `reply` is `None` if it cannot be repeated.
    fn add(&mut self, hook: &Envelope, reply: Option<ConstantReply>) {
        let latest = reply.as_ref().map(ConstantReply::digest);
        if latest != self.latest {
            let missing = EQUAL_REPLIES_AFTER_CHANGE;
            *self = Self { route: self.route, latest, missing, ..Self::default() };
        }
        let Some(reply) = reply else { return };

        self.missing = self.missing.saturating_sub(1);
        if self.hooks.len() < EQUAL_REPLIES && !self.has_hook(hook) {
            self.hooks.push(request_digest(hook));
        }
        if self.missing > 0 || self.for_any_hook.is_some() {
            return;
        }

        // Several events of one order differ, and can all get a reply that names the order.
        if self.hooks.len() == EQUAL_REPLIES && !shares_value(&reply.body, &hook.body) {
            self.for_any_hook = Some(reply);
        } else {
            self.for_repeats = Some(reply);
        }
    }
}

/// The routes of one source, from the least recently used to the most. This is a stored format, and so are its digests.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct SourceReplies(Vec<RouteReplies>);

/// The effect of one success.
#[derive(Default)]
struct Learned {
    /// The reply was the constant one already.
    was_constant: bool,
    /// The reply for any hook has begun or ended.
    is_change: bool,
}

impl SourceReplies {
    fn add(&mut self, route: u64, hook: &Envelope, reply: Option<ConstantReply>) -> Learned {
        let mut replies = match self.0.iter().position(|known| known.route == route) {
            Some(at) => self.0.remove(at),
            None => {
                let latest = reply.as_ref().map(ConstantReply::digest);
                RouteReplies { route, latest, missing: EQUAL_REPLIES, ..RouteReplies::default() }
            }
        };

        let was_constant = reply.is_some() && replies.reply_for(hook) == reply.as_ref();
        let had_reply = replies.for_any_hook.is_some();
        replies.add(hook, reply);
        let is_change = replies.for_any_hook.is_some() != had_reply;

        // Subpaths with ids in them must not displace the routes that have a constant reply.
        if self.0.len() >= MAX_ROUTES {
            let unproven = self.0.iter().position(|known| known.for_any_hook.is_none());
            self.0.remove(unproven.unwrap_or(0));
        }
        self.0.push(replies);
        Learned { was_constant, is_change }
    }
}

impl TallyTables {
    /// Records the reply to a hook that its handler has accepted. Returns whether it equals the constant reply, so that the
    /// provider cannot have missed it.
    pub(crate) fn learn_reply(
        &self,
        answers: &Answers,
        hook: &Envelope,
        reply: &WorkerReply,
    ) -> bool {
        let Some(route) = route_of(answers, hook) else { return false };
        let reply = match reply {
            Ok(content) => ConstantReply::of(&content.response),
            Err(DropCause::TooLarge | DropCause::Unreadable) => None,
            Err(DropCause::Late) => return false,
        };

        let mut learned = Learned::default();
        self.replies.update(&hook.source_id, |replies| {
            learned = replies.add(route, hook, reply);
            learned.is_change
        });
        if learned.is_change {
            self.save_now.notify_one();
        }
        learned.was_constant
    }

    /// Returns the reply that the handler is expected to give to a hook.
    pub(crate) fn constant_reply(&self, answers: &Answers, hook: &Envelope) -> Option<Response> {
        let route = route_of(answers, hook)?;
        self.replies.with(&hook.source_id, |replies| {
            let replies = replies.0.iter().find(|known| known.route == route)?;
            replies.reply_for(hook).map(ConstantReply::response)
        })?
    }
}

/// Returns the digest of a hook's route, or `None` if only the handler may reply to it. The sender of a test hook needs the
/// node's own response.
fn route_of(answers: &Answers, hook: &Envelope) -> Option<u64> {
    let handler = answers.constant_replies_of.as_deref()?;
    if answers.selector.is_interactive(hook) || hook.header(TEST_HOOK_HEADER).is_some() {
        return None;
    }
    let subpath = Subpath::in_headers(&hook.headers).map_or("", Subpath::as_str);
    let mut parts = vec![handler, hook.tenant(), &hook.method, subpath];
    parts.extend(hook.query.as_deref());
    Some(digest(&parts))
}

fn digest(parts: &[&str]) -> u64 {
    sha256(parts.join("\0")).first_chunk().copied().map_or(0, u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::super::{RowChanges, Tallies};
    use super::*;
    use crate::model::ids::HookId;
    use crate::model::reply::ReplyContent;
    use crate::model::source::SourceSpec;
    use crate::model::subpath::SUBPATH_HEADER;

    fn source(keys: Value) -> Answers {
        let mut source =
            json!({"reply": {}, "sinks": [{"type": "http", "url": "https://a.test/"}]});
        source.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
        from_value::<SourceSpec>(source).unwrap().protocol().unwrap().answers
    }

    fn hook(number: usize) -> Envelope {
        Envelope::new(HookId::v7(1, 1), "shop", format!(r#"{{"n":{number}}}"#))
    }

    fn reply(body: &str) -> WorkerReply {
        let response =
            Response { status: 200, content_type: "text/xml".into(), body: body.to_owned().into() };
        Ok(ReplyContent { response, cookies: Vec::new() })
    }

    /// Returns tallies in which three different hooks have got `<Ack/>`.
    fn taught(answers: &Answers) -> Tallies {
        let tallies = Tallies::default();
        for number in 0..EQUAL_REPLIES {
            assert_eq!(tallies.constant_reply(answers, &hook(number)), None);
            assert!(!tallies.learn_reply(answers, &hook(number), &reply("<Ack/>")));
        }
        tallies
    }

    fn stored(tallies: &Tallies) -> String {
        let mut rows = RowChanges::new();
        tallies.take_changes(true, &mut rows);
        String::from_utf8(rows[&b"m:replies:v1:shop"[..]].clone().unwrap()).unwrap()
    }

    #[test]
    fn a_reply_is_constant_until_the_handler_gives_another() {
        let answers = source(json!({}));
        for other in [reply("<Other/>"), reply(&"x".repeat(5_000)), Err(DropCause::TooLarge)] {
            let tallies = taught(&answers);
            assert!(tallies.learn_reply(&answers, &hook(7), &reply("<Ack/>")));
            tallies.learn_reply(&answers, &hook(8), &Err(DropCause::Late));
            assert_eq!(tallies.constant_reply(&answers, &hook(9)).unwrap().body, "<Ack/>");

            assert!(!tallies.learn_reply(&answers, &hook(9), &other));
            for number in 0..EQUAL_REPLIES_AFTER_CHANGE {
                assert_eq!(tallies.constant_reply(&answers, &hook(number)), None);
                tallies.learn_reply(&answers, &hook(number), &reply("<Ack/>"));
            }
            assert!(tallies.constant_reply(&answers, &hook(99)).is_some());
        }
    }

    #[test]
    fn the_reply_to_one_repeated_hook_reaches_neither_another_hook_nor_the_store() {
        let (answers, tallies) = (source(json!({})), Tallies::default());
        for attempt in 0..5 {
            let body = format!(r#"{{"n":1,"attempt":{attempt}}}"#).into();
            tallies.learn_reply(&answers, &Envelope { body, ..hook(1) }, &reply("order 1"));
        }
        assert_eq!(tallies.constant_reply(&answers, &hook(1)).unwrap().body, "order 1");
        assert_eq!(tallies.constant_reply(&answers, &hook(2)), None);
        assert!(!stored(&tallies).contains("order"));
    }

    #[test]
    fn a_reply_that_names_the_order_of_several_events_reaches_no_other_hook() {
        let (answers, tallies) = (source(json!({})), Tallies::default());
        for event in ["created", "updated", "paid", "shipped"] {
            let body = json!({"order": "A", "event": event}).to_string().into();
            let approval = reply(r#"{"approved":true,"order":"A"}"#);
            tallies.learn_reply(&answers, &Envelope { body, ..hook(1) }, &approval);
        }
        assert_eq!(tallies.constant_reply(&answers, &hook(2)), None);
    }

    #[test]
    fn a_reply_counts_only_for_its_route_and_never_for_an_interactive_hook() {
        let answers = source(json!({"reply": {"interactive": {"json.n": 5}}}));
        let tallies = taught(&answers);
        let with_header = |name: &'static str| Envelope {
            headers: vec![(name.into(), "/other".into())],
            ..hook(9)
        };
        for other in [
            hook(5),
            with_header(SUBPATH_HEADER),
            with_header(TEST_HOOK_HEADER),
            Envelope { method: "GET".to_owned(), ..hook(9) },
            Envelope { query: Some("shop=b".to_owned()), ..hook(9) },
            Envelope { tenant_id: Some("acme".to_owned()), ..hook(9) },
        ] {
            assert_eq!(tallies.constant_reply(&answers, &other), None, "{other:?}");
            tallies.learn_reply(&answers, &other, &reply("<Other/>"));
        }
        for number in 0..2 * MAX_ROUTES {
            let other = Envelope { tenant_id: Some(number.to_string()), ..hook(9) };
            tallies.learn_reply(&answers, &other, &reply("<Other/>"));
        }
        assert!(tallies.constant_reply(&answers, &hook(9)).is_some());

        let moved = source(json!({"sinks": [{"type": "http", "url": "https://b.test/"}]}));
        assert_eq!(tallies.constant_reply(&moved, &hook(9)), None);
    }

    #[test]
    fn neither_a_command_to_the_provider_nor_a_written_response_is_replaced() {
        let telegram = "X-Telegram-Bot-Api-Secret-Token";
        for keys in [
            json!({"verify": {"type": "twilio", "secret": "s", "url": "https://node.test/"}}),
            json!({"verify": {"type": "bearer", "secret": "s", "token_header": telegram}}),
            json!({"response": {"body": "thanks"}}),
        ] {
            let answers = source(keys);
            assert_eq!(taught(&answers).constant_reply(&answers, &hook(9)), None);
        }
    }

    #[test]
    fn the_row_keeps_its_format() {
        let golden = include_str!("../../../tests/golden/constant_replies.json").trim();
        let answers = source(json!({}));
        assert_eq!(stored(&taught(&answers)), golden);

        let loaded = Tallies::default();
        assert!(loaded.load(b"m:replies:v1:shop", golden.as_bytes()));
        assert_eq!(loaded.constant_reply(&answers, &hook(9)).unwrap().body, "<Ack/>");
    }
}
