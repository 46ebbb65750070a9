//! Reads recorded hooks: the output of `ctl export` and of `ctl hook --with-body`.
//!
//! People edit such a file, and pass it through other tools. So the reader accepts any layout of the JSON, requires only the
//! headers and the body, and trusts no stored length or digest.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Cursor, Read};

use ankusa_actors::model::digest::sha256_hex;
use ankusa_actors::model::envelope::{Envelope, VerificationStatus, VerificationTerm};
use ankusa_actors::model::forward::NAMES_HEADER;
use ankusa_actors::model::ids::{DEFAULT_TENANT, HookId};
use ankusa_actors::model::input::decode_text;
use ankusa_actors::model::secret_fields::REDACTED;
use ankusa_actors::model::subpath::{SUBPATH_HEADER, Subpath};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use serde_json::value::RawValue;

/// The size limit of one hook's JSON, in bytes. It is enough for the largest body in base64.
const MAX_HOOK_BYTES: u64 = 384 << 20;

/// The punctuation of an array, and the byte order mark of each joined file.
const BETWEEN_HOOKS: &[u8] = b"[,]\xef\xbb\xbf";

const GZIP_START: &[u8] = b"\x1f\x8b";

/// The start of Twilio's query parameter with the digest of the body.
const BODY_DIGEST: &str = "bodySHA256=";

const NOT_A_HOOK: &str =
    "expected a hook in JSON, as `ankusa ctl export` and `ankusa ctl hook ID --with-body` print it";

/// The members of a line that a request is built from.
#[derive(Deserialize)]
struct LineMembers {
    id: Option<String>,
    seq: Option<Value>,
    source_id: Option<String>,
    tenant_id: Option<String>,
    received_at: Option<Value>,
    event_type: Option<String>,
    dedupe_key: Option<String>,
    verification: Option<LineVerification>,
    method: Option<String>,
    path: Option<String>,
    query: Option<String>,
    content_type: Option<String>,
    headers: Option<Vec<LineHeader>>,
    /// A string, or the JSON that an editor has put in its place.
    body: Option<Box<RawValue>>,
    body_base64: Option<String>,
    as_provider: Option<AsProviderMember>,
    #[serde(default)]
    masked: Vec<String>,
    #[serde(default)]
    follow: bool,
}

#[derive(Deserialize)]
struct LineVerification {
    status: String,
}

#[derive(Deserialize)]
struct LineHeader {
    name: String,
    value: String,
}

/// The settings of the hook's source.
#[derive(Deserialize)]
pub(super) struct AsProviderMember {
    /// It is `null` for a hook that must not be signed.
    #[serde(default)]
    pub(super) scheme: Value,
    header_names: Option<String>,
    pub(super) forward_headers: Option<Vec<String>>,
}

pub(super) struct RecordedHook {
    /// The line of the input at which it starts.
    pub(super) line: u64,
    pub(super) envelope: Envelope,
    /// It orders the hooks of one millisecond.
    pub(super) seq: Option<u64>,
    pub(super) event_type: Option<String>,
    pub(super) verification: Option<VerificationStatus>,
    /// `None` if an older node has printed the hook, or if its source no longer existed.
    pub(super) as_provider: Option<AsProviderMember>,
    /// The places of the secrets that the line lacks.
    pub(super) masked: Vec<String>,
    /// Whether `export --follow` has printed it.
    pub(super) is_followed: bool,
}

impl LineMembers {
    fn body(&self) -> Result<Bytes, String> {
        match (&self.body, &self.body_base64) {
            (Some(_), Some(_)) => Err("the hook has both body and body_base64".to_owned()),
            (Some(text), None) if text.get().starts_with('"') => {
                let text = serde_json::from_str::<String>(text.get());
                text.map(Bytes::from).map_err(|error| format!("body: {}", without_position(&error)))
            }
            (Some(json), None) => Ok(json.get().to_owned().into()),
            (None, Some(text)) => {
                let bytes = STANDARD.decode(text);
                bytes.map(Bytes::from).map_err(|error| format!("body_base64: {error}"))
            }
            (None, None) => {
                Err("the hook has no body; use `ankusa ctl hook ID --with-body`".to_owned())
            }
        }
    }

    /// Returns the headers as the node stores them.
    fn take_headers(&mut self) -> Result<Vec<(Bytes, Bytes)>, String> {
        let mut headers = Vec::new();
        for LineHeader { name, value } in self.headers.take().ok_or(NOT_A_HOOK)? {
            let name = name.to_ascii_lowercase();
            if value != REDACTED && (name != SUBPATH_HEADER || self.is_subpath(&value)?) {
                headers.push((name.into(), value.into()));
            }
        }

        let names = self.as_provider.as_mut().and_then(|member| member.header_names.take());
        headers.extend(names.map(|names| (NAMES_HEADER.into(), names.into())));
        Ok(headers)
    }

    /// Release 0.4.0 stored the subpath's header as any sender had set it, so it must fit the path.
    fn is_subpath(&self, value: &str) -> Result<bool, String> {
        if self.path.as_ref().is_some_and(|path| !path.ends_with(value)) {
            return Ok(false);
        }
        let subpath = Subpath::parse(value);
        subpath.map(|_| true).map_err(|rule| format!("the subpath is invalid: {rule}"))
    }

    fn into_hook(mut self, line: u64) -> Result<RecordedHook, String> {
        let headers = self.take_headers()?;
        let body = self.body()?;
        let seq = whole_number("seq", self.seq)?;
        let received_at = whole_number("received_at", self.received_at)?;

        // A line that was written by hand gets an id of its own.
        let id = self.id.as_deref().and_then(HookId::parse_typed);
        let received_at_ms = received_at.or(id.map(|id| id.at_ms())).unwrap_or(0);
        let id = id.unwrap_or_else(|| HookId::v7(received_at_ms, line.into()));

        let status = self.verification.map(|verification| verification.status);
        let mut statuses = VerificationStatus::ALL.into_iter();
        let verification = statuses.find(|known| status.as_deref() == Some(known.as_str()));

        let mut envelope = Envelope {
            id,
            source_id: self.source_id.unwrap_or_default(),
            tenant_id: self.tenant_id.filter(|tenant| tenant != DEFAULT_TENANT),
            received_at_ms,
            method: self.method.unwrap_or_else(|| "POST".to_owned()),
            path: self.path.unwrap_or_default(),
            query: self.query.map(|query| with_current_digest(&query, &body)),
            headers,
            content_type: self.content_type.map(Bytes::from),
            body,
            dedupe_key: self.dedupe_key.map(Bytes::from),
            verification: verification.map(stored_result),
        };
        if envelope.content_type.is_none() {
            envelope.content_type = envelope.header("content-type").cloned();
        }

        Ok(RecordedHook {
            line,
            envelope,
            seq,
            event_type: self.event_type,
            verification,
            as_provider: self.as_provider,
            masked: self.masked,
            is_followed: self.follow,
        })
    }
}

/// Accepts `7.0` and `"7"` too, which tools for tables write.
fn whole_number(member: &str, value: Option<Value>) -> Result<Option<u64>, String> {
    let Some(value) = value else { return Ok(None) };
    let text = value.to_string();
    let digits = text.trim_matches('"');
    let number = digits.trim_suffix(".0").parse();
    number.map(Some).map_err(|_| format!("{member} must be a whole number"))
}

fn stored_result(status: VerificationStatus) -> Bytes {
    let flagged = status == VerificationStatus::Failed;
    VerificationTerm { status, provider: None, scheme: None, reason_text: None, flagged }
        .encode()
        .into()
}

fn with_current_digest(query: &str, body: &[u8]) -> String {
    let current = |pair: &str| {
        if pair.starts_with(BODY_DIGEST) {
            format!("{BODY_DIGEST}{}", sha256_hex(body))
        } else {
            pair.to_owned()
        }
    };
    query.split('&').map(current).collect::<Vec<_>>().join("&")
}

/// Returns the error's text without the position, which counts from the start of the hook and not of the input.
fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    text.trim_suffix(&position).to_owned()
}

/// Whether `text` starts with a recorded hook and not with a provider's payload, even if an edit has removed a member.
pub(crate) fn is_recorded(text: &[u8]) -> bool {
    let Ok(mut reader) = HookReader::new(text) else { return false };
    if reader.skip_to_hook().is_err() {
        return false;
    }

    let mut json = serde_json::Deserializer::from_reader(reader.input);
    let members = BTreeMap::<String, IgnoredAny>::deserialize(&mut json).unwrap_or_default();
    let usual = ["id", "source_id", "tenant_id", "received_at", "headers"];
    usual.into_iter().filter(|name| !members.contains_key(*name)).count() <= 1
}

/// Whether `bytes` are what a failed or empty export leaves, also after `jq` or PowerShell.
pub(crate) fn is_blank(bytes: &[u8]) -> bool {
    decode_text(bytes).is_ok_and(|text| matches!(text.trim(), "" | "[]" | "null"))
}

/// The input, and the position of its next byte.
struct CountedLines<'a> {
    bytes: Box<dyn BufRead + 'a>,
    line: u64,
    /// The bytes of this line that have been read.
    column: usize,
}

impl CountedLines<'_> {
    fn count(&mut self, byte: u8) {
        if byte == b'\n' {
            self.line += 1;
            self.column = 0;
        } else {
            self.column += 1;
        }
    }
}

impl Read for CountedLines<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.bytes.read(buffer)?;
        for byte in &buffer[..count] {
            self.count(*byte);
        }
        Ok(count)
    }
}

/// Returns each hook as soon as its last byte has arrived. An error names its line, and the caller must then stop.
pub(super) struct HookReader<'a> {
    input: CountedLines<'a>,
    max_hook_bytes: u64,
}

impl<'a> HookReader<'a> {
    /// Waits for the first bytes, which show the encoding.
    pub(super) fn new(mut input: impl BufRead + 'a) -> Result<Self, String> {
        let unreadable = |error: io::Error| format!("cannot read the hooks: {error}");
        let start = input.fill_buf().map_err(unreadable)?;
        if start.starts_with(GZIP_START) {
            return Err("the hooks are compressed; pass them through gunzip".to_owned());
        }

        // PowerShell saves the output of a command as UTF-16.
        let is_wide = start.iter().take(2).any(|byte| matches!(byte, 0 | 0xff));
        let bytes: Box<dyn BufRead + 'a> = if is_wide {
            let mut wide = Vec::new();
            input.take(MAX_HOOK_BYTES + 1).read_to_end(&mut wide).map_err(unreadable)?;
            if wide.len() as u64 > MAX_HOOK_BYTES {
                return Err("the input is too large for UTF-16; save it as UTF-8".to_owned());
            }
            Box::new(Cursor::new(decode_text(&wide).map_err(|why| format!("the input {why}"))?))
        } else {
            Box::new(input)
        };
        Ok(Self {
            input: CountedLines { bytes, line: 1, column: 0 },
            max_hook_bytes: MAX_HOOK_BYTES,
        })
    }

    /// Returns false at the end of the input.
    fn skip_to_hook(&mut self) -> Result<bool, String> {
        loop {
            let unread = self.input.bytes.fill_buf().map_err(|error| error.to_string())?;
            let Some(&byte) = unread.first() else { return Ok(false) };
            if byte == b'{' {
                return Ok(true);
            }
            if !byte.is_ascii_whitespace() && !BETWEEN_HOOKS.contains(&byte) {
                return Err(NOT_A_HOOK.to_owned());
            }
            self.input.count(byte);
            self.input.bytes.consume(1);
        }
    }

    fn read_hook(&mut self) -> Result<RecordedHook, String> {
        let CountedLines { line: first_line, column: indentation, .. } = self.input;
        let mut limited = (&mut self.input).take(self.max_hook_bytes);
        let parsed =
            LineMembers::deserialize(&mut serde_json::Deserializer::from_reader(&mut limited));

        match parsed {
            Ok(members) => {
                members.into_hook(first_line).map_err(|why| format!("line {first_line}: {why}"))
            }
            Err(error) if error.is_eof() && limited.limit() == 0 => Err(format!(
                "line {first_line}: the hook is larger than {} bytes",
                self.max_hook_bytes
            )),
            Err(error) if error.is_eof() => {
                Err(format!("line {first_line}: the input ends within this hook"))
            }
            Err(error) => {
                let line = first_line + error.line().saturating_sub(1) as u64;
                let position = match error.column() {
                    // The parser has stopped at a line feed.
                    0 => format!("line {}", first_line.max(line - 1)),
                    column if line == first_line => {
                        format!("line {line}, column {}", indentation + column)
                    }
                    column => format!("line {line}, column {column}"),
                };
                Err(format!("{position}: {}", without_position(&error)))
            }
        }
    }
}

impl Iterator for HookReader<'_> {
    type Item = Result<RecordedHook, String>;

    fn next(&mut self) -> Option<Self::Item> {
        match self.skip_to_hook() {
            Ok(true) => Some(self.read_hook()),
            Ok(false) => None,
            Err(why) => Some(Err(format!("line {}: {why}", self.input.line))),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::*;

    fn line(body: &str) -> Value {
        let headers = [json!({"name": "a", "value": "b"})];
        json!({"source_id": "s", "tenant_id": "t", "received_at": 1.0, "seq": "1", "size": 7, "headers": headers, "body": body})
    }

    fn read(input: &[u8]) -> Result<Vec<Envelope>, String> {
        HookReader::new(input)?.map(|hook| Ok(hook?.envelope)).collect()
    }

    #[test]
    fn the_layout_and_the_encoding_of_a_file_do_not_matter() {
        let (first, second) = (line("é\r\n"), line("{}"));
        let utf16 = format!("\u{feff}{first}\r\n{second}\r\n");
        for input in [
            format!("{first}\n{second}").into_bytes(),
            format!("\u{feff}{first}\r\n\r\n\u{feff}{second}\r\n").into_bytes(),
            format!("{first:#}\n{second:#}\n").into_bytes(),
            format!("{:#}", json!([first, second])).into_bytes(),
            utf16.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        ] {
            let bodies: Vec<_> = read(&input).unwrap().into_iter().map(|hook| hook.body).collect();
            assert_eq!(bodies, ["é\r\n", "{}"]);
            assert!(is_recorded(&input));
        }
        assert!(!is_recorded(br#"{"id": "evt_1", "headers": [], "body": ""}"#));
    }

    #[test]
    fn an_edited_body_may_be_json_and_gets_its_own_digest() {
        let input = br#"{"headers": [], "query": "bodySHA256=00&a=1", "body": {"a":  1}}"#;
        let hook = read(input).unwrap().remove(0);
        assert_eq!(hook.body, r#"{"a":  1}"#);
        assert_eq!(hook.query, Some(format!("bodySHA256={}&a=1", sha256_hex(&hook.body))));
    }

    #[test]
    fn an_error_names_its_line() {
        let subpath =
            r#"{"headers": [{"name": "x-ankusa-subpath", "value": "/../a"}], "body": ""}"#;
        for (rest, error) in [
            ("warning: a text", "line 2: expected a hook in JSON"),
            (r#"{"id": "evt_1"}"#, "line 2: expected a hook in JSON"),
            ("\n{\"headers\": []}", "line 3: the hook has no body"),
            ("{\n\"headers\": [],\n\"id\": x}", "line 4, column 7: expected value"),
            (r#"  {"id": x}"#, "line 2, column 10: expected value"),
            (r#"{"headers": [], "body": "", "seq": 1.5}"#, "line 2: seq must be a whole number"),
            ("{\"source_id\": \"cut\n{}", "line 2: control character"),
            ("{\n\"headers\": [", "line 2: the input ends within this hook"),
            (r#"{"headers": [], "body_base64": "!"}"#, "line 2: body_base64: "),
            (subpath, "line 2: the subpath is invalid"),
        ] {
            let found = read(format!("{}\n{rest}", line("")).as_bytes()).unwrap_err();
            assert!(found.starts_with(error), "{found}");
        }
    }

    #[test]
    fn the_size_limit_applies_to_each_hook() {
        let fitting = line("a").to_string();
        let input = format!("{fitting}\n{fitting}\n{}\n", line("ab"));
        let max_hook_bytes = fitting.len() as u64;
        let reader = HookReader { max_hook_bytes, ..HookReader::new(input.as_bytes()).unwrap() };

        let errors: Vec<_> = reader.take(3).map(Result::err).collect();
        let too_large = format!("line 3: the hook is larger than {max_hook_bytes} bytes");
        assert_eq!(errors, [None, None, Some(too_large)]);
    }
}
