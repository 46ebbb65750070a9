//! Decodes stored hooks and tests them against a search. CPU-bound: it runs off the runtime.

use std::sync::Arc;

use bytes::Bytes;
use memchr::memchr;
use memchr::memmem::Finder;
use serde::de::IgnoredAny;

use crate::archive::HookMatcher;
use crate::history::HistoryQuery;
use crate::model::envelope::Envelope;
use crate::model::filter::{Selector, decoded_body, form_fields};
use crate::model::history::Summary;
use crate::model::ids::HookId;
use crate::ports::KvError;
use crate::queue::EraseChecker;
use crate::sources::SourceSet;
use crate::store::StoreHandle;

/// Amazon SNS, for example, sends JSON inside a JSON string.
const MAX_JSON_LEVELS: u8 = 2;

pub(super) struct PayloadCriteria {
    pub(super) query: HistoryQuery,
    pub(super) matcher: Option<HookMatcher>,
    pub(super) sources: Arc<SourceSet>,
    pub(super) store: StoreHandle,
}

/// A hook that may match. Its event type and its outcome are not tested yet, because history knows them.
pub(crate) struct PayloadHit {
    pub(crate) hook: Envelope,
    /// According to its source as it is now.
    pub(crate) event_type: Option<String>,
    pub(crate) defines_event_type: bool,
    /// The size of its stored form.
    pub(crate) bytes: usize,
    /// The result of the filter and the text; `None` if it is undecided.
    pub(crate) payload_matches: Option<bool>,
    /// The right spelling of a path that does not fit the hook.
    pub(crate) advice: Option<String>,
}

impl PayloadHit {
    pub(crate) const fn id(&self) -> HookId {
        self.hook.id
    }
}

/// The result of examining some stored hooks.
pub(super) struct ExaminedHooks<T> {
    /// Each with the label of its value.
    pub(super) hits: Vec<(T, PayloadHit)>,
    /// The number of values that cannot be decoded.
    pub(super) undecodable: usize,
}

impl PayloadCriteria {
    pub(super) fn examine<T>(&self, values: Vec<(T, Bytes)>) -> Result<ExaminedHooks<T>, KvError> {
        // The event type is tested later, with the hook's history.
        let by_metadata = HistoryQuery { event_type: None, ..self.query.clone() };

        let text = self.query.text.as_deref().map(TextFinder::new);
        let mut erases = EraseChecker::new(&self.store)?;

        let mut hits = Vec::new();
        let mut undecodable = 0;
        for (label, value) in values {
            let Ok(hook) = Envelope::decode_shared(&value) else {
                undecodable += 1;
                continue;
            };
            if by_metadata.admits(hook.id, &Summary::of_origin(&hook))
                && let Some(hit) = self.test(hook, value.len(), text.as_ref())
                && !erases.is_erased(&hit.hook)?
            {
                hits.push((label, hit));
            }
        }
        Ok(ExaminedHooks { hits, undecodable })
    }

    /// Applies the filter and the text. Returns `None` if one of them rules the hook out.
    fn test(&self, hook: Envelope, bytes: usize, text: Option<&TextFinder>) -> Option<PayloadHit> {
        let (filter_holds, advice) = match &self.matcher {
            Some(matcher) => matcher.test(&hook),
            None => (Some(true), None),
        };
        if filter_holds == Some(false) {
            return None;
        }

        let has_text = match text {
            Some(text) => text.is_in(&hook),
            None => Some(true),
        };
        if has_text == Some(false) {
            return None;
        }

        // Each result is now true or undecided.
        let payload_matches = filter_holds.and(has_text);
        let selector = self.sources.sources.get(&hook.source_id).map(|source| source.selector());
        let event_type = selector.and_then(|selector| selector.event_type(&hook));
        let defines_event_type = selector.is_some_and(Selector::defines_event_type);
        Some(PayloadHit { hook, event_type, defines_event_type, bytes, payload_matches, advice })
    }
}

/// Finds a text in any case.
struct TextFinder(Finder<'static>);

impl TextFinder {
    fn new(text: &str) -> Self {
        Self(Finder::new(&folded(text.as_bytes())).into_owned())
    }

    /// Whether the body, or a decoded value of a form, has the text, with or without JSON escapes. `None` if the body cannot be
    /// decompressed.
    fn is_in(&self, hook: &Envelope) -> Option<bool> {
        let body = decoded_body(hook)?;
        let is_in_part = |part: &[u8]| self.0.find(&folded(part)).is_some();
        let has_text = |bytes: &[u8]| any_decoding(bytes, MAX_JSON_LEVELS, &is_in_part);
        let mut fields = form_fields(hook, &body).into_iter().flatten();
        Some(has_text(&body) || fields.any(|(_, value)| has_text(&value)))
    }
}

fn folded(bytes: &[u8]) -> Vec<u8> {
    if bytes.is_ascii() {
        return bytes.to_ascii_lowercase();
    }

    // Each other character is converted alone, because the result for a sigma would depend on its neighbours.
    let mut lower = Vec::with_capacity(bytes.len());
    for piece in
        String::from_utf8_lossy(bytes).split_inclusive(|character: char| !character.is_ascii())
    {
        let (ascii, other) = piece.split_at(piece.floor_char_boundary(piece.len() - 1));
        lower.extend(ascii.bytes().map(|byte| byte.to_ascii_lowercase()));
        lower.extend(other.to_lowercase().bytes());
    }
    lower
}

/// Whether `test` holds for the bytes, or for one of their JSON strings after up to `levels` decodings.
fn any_decoding(bytes: &[u8], levels: u8, test: &impl Fn(&[u8]) -> bool) -> bool {
    if test(bytes) {
        return true;
    }
    // Decoding changes only a string with an escape.
    let escaped = json_strings(bytes).filter(|quoted| memchr(b'\\', quoted).is_some());
    let mut decoded = escaped.filter_map(|quoted| serde_json::from_slice::<String>(quoted).ok());
    levels > 0
        && memchr(b'\\', bytes).is_some()
        && decoded.any(|string| any_decoding(string.as_bytes(), levels - 1, test))
}

/// Returns the strings of a JSON text, with their quotes and escapes.
fn json_strings(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        rest = &rest[rest.iter().position(|byte| *byte == b'"')?..];
        let mut values = serde_json::Deserializer::from_slice(rest).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        rest.split_off(..values.byte_offset())
    })
}

#[cfg(test)]
#[test]
fn every_character_is_folded_alone() {
    let text = "A\u{dc}B\u{3a3} \u{3a3}\u{130}C";
    assert_eq!(
        folded(text.as_bytes()),
        text.chars().flat_map(char::to_lowercase).collect::<String>().as_bytes()
    );
}

#[cfg(test)]
#[test]
fn escaped_text_is_found_in_nested_json_and_after_an_invalid_string() {
    let body = br#"{"a\"b": ["\ud800", "M\u00fcller", 1, "{\"id\":\"gid:\\/\\/1\"}"], "cut"#;
    let has = |text: &str| any_decoding(body, MAX_JSON_LEVELS, &|part| part == text.as_bytes());
    assert_eq!(["a\"b", "M\u{fc}ller", "gid://1", "cut"].map(has), [true, true, true, false]);
}
