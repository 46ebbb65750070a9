//! The parts of a hook that a template can read. Only those that it names are built.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use minijinja::Value;
use serde_json::Value as Json;

use super::format::number;
use super::{MAX_BODY_BYTES, repair};
use crate::model::envelope::Envelope;
use crate::model::filter::{EVENT_TYPE_HEADER, decoded_body, form_fields, json_text, query_fields};

pub(super) const NAMES: [&str; 11] = [
    "json",
    "form",
    "body",
    "header",
    "query",
    "event_type",
    "content_type",
    "tenant",
    "source",
    "id",
    "received_at",
];

/// The maximum number of keys and values in a body. Two bytes of JSON can need a hundred in memory.
const MAX_VALUES: usize = 250_000;

/// A variable, or the reason why the body does not define it.
type Read<T> = Result<T, String>;

/// What the templates of a sink read.
#[derive(Default)]
pub(super) struct Wanted {
    pub(super) names: BTreeSet<String>,
    /// The constant names after each use of `json`.
    pub(super) json_paths: BTreeSet<Vec<String>>,
}

/// Returns the wanted variables, and the reason if the body leaves one of them undefined.
pub(super) fn read(
    wanted: &Wanted,
    hook: &Envelope,
    forwarded: &[(Bytes, Bytes)],
) -> (Value, Option<String>) {
    let mut unread = None;
    let mut of_body = |read: Read<Value>| read.map_err(|cause| unread = Some(cause)).ok();
    let variables = wanted.names.iter().filter_map(|name| {
        let value = match name.as_str() {
            "json" => {
                of_body(body(hook).and_then(|body| wanted_json(&json_text(hook, body), wanted)))?
            }
            "form" => of_body(body(hook).and_then(|body| form(hook, &body)))?,
            "body" => of_body(body(hook).map(|body| text(&body)))?,
            "header" => first_of_each(forwarded.iter().cloned()),
            "query" => first_of_each(query_fields(hook)),
            "event_type" => text(&forwarded.iter().rfind(|(it, _)| it == EVENT_TYPE_HEADER)?.1),
            "content_type" => text(hook.content_type.as_ref()?),
            "tenant" => hook.tenant().into(),
            "source" => hook.source_id.as_str().into(),
            "id" => hook.id.as_str().into(),
            "received_at" => hook.received_at_ms.into(),
            _local => return None,
        };
        Some((name, value))
    });
    (Value::from_pairs(variables), unread)
}

/// Marks a text of the hook or a constant, as opposed to one that the template has composed. The engine's flag for safe
/// markup is free for this, because the engine escapes nothing here.
pub(super) fn original(text: String) -> Value {
    Value::from_safe_string(text)
}

fn text(bytes: &[u8]) -> Value {
    original(String::from_utf8_lossy(bytes).into_owned())
}

fn body(hook: &Envelope) -> Read<Cow<'_, [u8]>> {
    let body = decoded_body(hook).filter(|body| body.len() <= MAX_BODY_BYTES);
    body.ok_or_else(|| "the hook's body is larger than 8 MiB or cannot be decompressed".to_owned())
}

fn first_of_each<T: AsRef<[u8]>>(pairs: impl Iterator<Item = (T, T)>) -> Value {
    let mut fields = BTreeMap::new();
    for (name, value) in pairs {
        fields.entry(text(name.as_ref())).or_insert_with(|| text(value.as_ref()));
    }
    Value::from_pairs(fields)
}

fn form(hook: &Envelope, body: &[u8]) -> Read<Value> {
    within_limit(2 * body.split(|byte| *byte == b'&').count())?;
    form_fields(hook, body)
        .map(first_of_each)
        .ok_or_else(|| "the hook's body is not a form".to_owned())
}

/// Each byte of a JSON text, and whether it is outside every string.
fn unquoted(body: &[u8]) -> impl Iterator<Item = (u8, bool)> {
    let (mut in_string, mut after_backslash) = (false, false);
    body.iter().map(move |byte| {
        in_string ^= *byte == b'"' && !after_backslash;
        after_backslash = *byte == b'\\' && !after_backslash;
        (*byte, !in_string)
    })
}

/// Reads a body. A flaw or an excess in a part that is not wanted is no error.
fn wanted_json(body: &[u8], wanted: &Wanted) -> Read<Value> {
    json(body).or_else(|problem| {
        let paths: Vec<_> = wanted.json_paths.iter().map(Vec::as_slice).collect();
        let part = repair::only(&repair::valid_unicode(body), &paths);
        part.and_then(|part| json(part.as_bytes()).ok()).ok_or(problem)
    })
}

/// Reads a decimal number, such as `-3`, `19.90` or `1e6`.
pub(super) fn number_value(text: &str) -> Option<Value> {
    number(text).map(|it| it.as_i128().map_or_else(|| it.as_f64().into(), Value::from))
}

pub(super) fn json(body: &[u8]) -> Read<Value> {
    within_limit(
        unquoted(body).filter(|it| matches!(it, (b'[' | b'{' | b',' | b':', true))).count(),
    )?;
    let parse = |text: &[u8]| {
        serde_json::from_slice::<Json>(text)
            .map_err(|error| format!("the hook's body is not JSON: {error}"))
    };
    parse(body)?;
    // The parser can change the last digit of a float. So each number is read here, and the parser gets its index.
    let (mut indexed, mut numbers, mut digits) = (Vec::new(), Vec::new(), String::new());
    for (byte, is_unquoted) in unquoted(body).chain([(b' ', true)]) {
        let continues = !digits.is_empty() && b"+.eE".contains(&byte);
        if is_unquoted && (byte.is_ascii_digit() || byte == b'-' || continues) {
            digits.push(byte.into());
            continue;
        } else if !digits.is_empty() {
            indexed.extend(numbers.len().to_string().bytes());
            numbers.push(number_value(&digits).unwrap_or_default());
            digits.clear();
        }
        indexed.push(byte);
    }
    Ok(converted(parse(&indexed)?, &numbers))
}

fn within_limit(values: usize) -> Read<()> {
    let problem = || format!("the hook's body has over {MAX_VALUES} keys and values");
    (values <= MAX_VALUES).then_some(()).ok_or_else(problem)
}

fn converted(json: Json, numbers: &[Value]) -> Value {
    match json {
        Json::Null => ().into(),
        Json::Bool(flag) => flag.into(),
        Json::Number(index) => {
            let number = index.as_u64().and_then(|it| numbers.get(usize::try_from(it).ok()?));
            number.cloned().unwrap_or_default()
        }
        Json::String(text) => original(text),
        Json::Array(items) => items.into_iter().map(|item| converted(item, numbers)).collect(),
        Json::Object(entries) => {
            Value::from_pairs(entries.into_iter().map(|(key, it)| (key, converted(it, numbers))))
        }
    }
}
