//! Escapes printed values for the content type of the result.
//!
//! The engine's own escaping and its safe strings are not used. It would print `"{{ x }}"` as `""x""`, which leaves the
//! sender's text outside the quotes.

use std::fmt;
use std::sync::Arc;

use minijinja::value::{Object, ObjectRepr, ValueKind};
use minijinja::{Error, ErrorKind, Value};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::IgnoredAny;
use serde_json::{Number, Value as Json};

use super::{MAX_BODY_BYTES, TransformError};

/// Surrounds each value in a JSON result until [`place_values`] sees its context. No template and no JSON text contains it.
pub(super) const MARK: char = '\0';

/// The maximum size of a rendered header value, in bytes.
const MAX_HEADER_BYTES: usize = 8 << 10;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    Json,
    /// JSON values, one per line.
    JsonLines,
    Form,
    /// HTML or XML.
    Markup,
    Text,
    Header,
}

/// The result of `tojson`, `escape` or `urlencode`. A body of the same format does not escape it again.
#[derive(Debug)]
pub(super) struct Escaped {
    format: Format,
    pub(super) text: String,
}

impl Object for Escaped {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }

    fn render(self: &Arc<Self>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A value that is printed inside `{% set %}`. The whole text is escaped when that is printed.
#[derive(Debug)]
pub(super) struct Unescaped(pub(super) String);

impl Object for Unescaped {
    fn repr(self: &Arc<Self>) -> ObjectRepr {
        ObjectRepr::Plain
    }
}

impl Format {
    /// Returns `None` if `content_type` is not a media type.
    pub(super) fn of(content_type: &str) -> Option<Self> {
        if !content_type.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
            return None;
        }
        let essence = content_type.split(';').next()?.trim().to_ascii_lowercase();
        let (_, subtype) = essence.split_once('/')?;

        // A suffix names the syntax, as in `atom+xml`.
        Some(match subtype.rsplit('+').next() {
            Some("x-ndjson" | "ndjson" | "jsonl") => Self::JsonLines,
            Some("x-www-form-urlencoded") => Self::Form,
            Some("html" | "xml") => Self::Markup,
            _ if subtype.contains("json") => Self::Json,
            _ => Self::Text,
        })
    }

    /// Implements the filter that escapes for this format.
    pub(super) fn filter(self, value: &Value) -> Result<Value, Error> {
        Ok(Value::from_object(Escaped { format: self, text: self.escape(value)? }))
    }

    /// Returns the output of `{{ value }}`.
    pub(super) fn print(self, value: &Value) -> Result<String, Error> {
        if let Some(Unescaped(text)) = value.downcast_object_ref() {
            return Ok(text.clone());
        }
        Ok(match self {
            // Only the result of an `if` without `else`. The engine rejects every other undefined value.
            _ if value.is_undefined() => String::new(),
            Self::Json | Self::JsonLines => format!("{MARK}{}{MARK}", Self::Json.escape(value)?),
            Self::Form | Self::Markup | Self::Text | Self::Header => self.escape(value)?,
        })
    }

    fn escape(self, value: &Value) -> Result<String, Error> {
        if let Some(escaped) = value.downcast_object_ref::<Escaped>()
            && escaped.format == self
        {
            return Ok(escaped.text.clone());
        }

        let json = json(value)?;
        let text = || json.as_str().map_or_else(|| json.to_string(), str::to_owned);
        Ok(match self {
            Self::Json | Self::JsonLines => json.to_string(),
            Self::Form => utf8_percent_encode(&text(), RESERVED).to_string(),
            Self::Markup => escape_markup(&text()),
            Self::Text | Self::Header => text(),
        })
    }

    /// Turns the engine's output into the result.
    pub(super) fn finish(self, output: String) -> Result<String, TransformError> {
        let mut text = match self {
            Self::Json | Self::JsonLines => place_values(&output).map_err(TransformError::new)?,
            Self::Form | Self::Markup | Self::Text => output,
            Self::Header => output.replace(char::is_control, " ").trim().to_owned(),
        };
        if self == Self::JsonLines && !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }

        let max_bytes = if self == Self::Header { MAX_HEADER_BYTES } else { MAX_BODY_BYTES };
        if text.len() > max_bytes {
            return Err(TransformError::new(format!(
                "the result is larger than {max_bytes} bytes"
            )));
        }
        if let Some(problem) = self.syntax_problem(&text) {
            return Err(TransformError { problem, invalid_body: Some(text) });
        }

        text.shrink_to_fit();
        Ok(text)
    }

    /// Describes the first error in a result. Only JSON is checked.
    fn syntax_problem(self, text: &str) -> Option<String> {
        match self {
            Self::Json => json_problem(text, 0),
            Self::JsonLines => text
                .lines()
                .enumerate()
                .filter(|(_, line)| !line.trim_ascii().is_empty())
                .find_map(|(lines_before, line)| json_problem(line, lines_before)),
            Self::Form | Self::Markup | Self::Text | Self::Header => None,
        }
    }
}

fn escape_markup(text: &str) -> String {
    // `&` comes first, because the other replacements add it.
    text.replace(is_invalid_in_xml, "\u{fffd}")
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&#34;")
        .replace('\'', "&#39;")
}

fn is_invalid_in_xml(character: char) -> bool {
    matches!(character, '\0'..='\x1f' | '\u{fffe}' | '\u{ffff}')
        && !matches!(character, '\t' | '\n' | '\r')
}

/// Describes the first error in `text`, which follows `lines_before` lines of the result.
fn json_problem(text: &str, lines_before: usize) -> Option<String> {
    let error = serde_json::from_str::<IgnoredAny>(text).err()?;
    let line = lines_before + error.line();
    let column = error.column();
    // The parser's message ends with a position that counts from the start of `text`.
    let message = error.to_string();
    let cause = message.split(" at line ").next().unwrap_or_default();
    Some(format!(
        "the result is not valid JSON: {cause} at line {line} column {column} of the result"
    ))
}

/// Parses a number. The JSON parser alone does not always find the nearest float.
pub(super) fn number(text: &str) -> Option<Number> {
    let integer = text.parse().ok().and_then(Number::from_i128);
    integer.or_else(|| Number::from_f64(text.parse().ok()?))
}

fn json(value: &Value) -> Result<Json, Error> {
    Ok(match value.kind() {
        ValueKind::Undefined => return Err(ErrorKind::UndefinedError.into()),
        ValueKind::None => Json::Null,
        ValueKind::Bool => value.is_true().into(),
        ValueKind::Number => number(&value.to_string()).ok_or(ErrorKind::BadSerialization)?.into(),
        ValueKind::Seq | ValueKind::Iterable => {
            value.try_iter()?.map(|item| json(&item)).collect::<Result<_, _>>()?
        }
        ValueKind::Map => {
            let entry = |key: Value| Ok((key.to_string(), json(&value.get_item(&key)?)?));
            value.try_iter()?.map(entry).collect::<Result<_, Error>>()?
        }
        ValueKind::String | ValueKind::Bytes | ValueKind::Plain | ValueKind::Invalid | _ => {
            value.to_string().into()
        }
    })
}

/// Follows the quotes and backslashes of a JSON text, byte by byte.
#[derive(Default)]
pub(super) struct QuoteTracker {
    pub(super) in_string: bool,
    after_backslash: bool,
}

impl QuoteTracker {
    pub(super) const fn advance(&mut self, byte: u8) {
        match byte {
            _ if self.after_backslash => self.after_backslash = false,
            b'\\' => self.after_backslash = true,
            b'"' => self.in_string = !self.in_string,
            _ => {}
        }
    }
}

/// Removes the marks. A value between the template's own quotes becomes part of that string.
fn place_values(output: &str) -> Result<String, String> {
    let mut text = String::new();
    let mut quotes = QuoteTracker::default();

    // The marks come in pairs, so the parts alternate between the template's own text and a printed value.
    for (index, part) in output.split(MARK).enumerate() {
        let is_template_text = index % 2 == 0;
        if is_template_text {
            part.bytes().for_each(|byte| quotes.advance(byte));
            text.push_str(part);
        } else if quotes.after_backslash {
            return Err("a value is printed directly after a backslash".to_owned());
        } else if quotes.in_string {
            push_into_string(&mut text, part);
        } else {
            text.push_str(part);
        }
    }
    Ok(text)
}

/// Appends the JSON of a value to an open string: a string without its quotes, and any other value escaped.
fn push_into_string(text: &mut String, json: &str) {
    match json.strip_circumfix('"', '"') {
        Some(inner) => text.push_str(inner),
        None => text.push_str(&json.replace('\\', r"\\").replace('"', r#"\""#)),
    }
}
