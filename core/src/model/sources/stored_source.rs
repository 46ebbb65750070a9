//! The stored form of a source managed by the API: its row under `s:`, and the source id of its hooks.
//!
//! The value is the spec as compact JSON, with keys in the spec's order. It omits `tenant` and `name`, which are in the
//! row's key. With a key-encryption key, [`stored_secrets`] is applied after encoding and before decoding.

use serde_json::Value;

use super::source::SourceSpec;
use super::stored_secrets;
use crate::model::ids::is_name;
use crate::model::keys::SourceKey;

/// The maximum size of a value that is decoded, in bytes. The API limits request bodies to at most a sixteenth of this.
pub(crate) const MAX_VALUE_BYTES: usize = stored_secrets::MAX_PLAIN_BYTES;

/// The identity of an API-managed source.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SourceName {
    pub tenant: String,
    pub name: String,
}

impl SourceName {
    /// Returns `None` unless both are 1 to 64 characters of `A-Z a-z 0-9 _ -`.
    pub fn new(tenant: &str, name: &str) -> Option<Self> {
        let both = is_name(tenant) && is_name(name);
        both.then(|| Self { tenant: tenant.to_owned(), name: name.to_owned() })
    }

    /// Returns the id used in catch URLs and hooks. It cannot collide with an id from the config, which has no dot.
    pub fn source_id(&self) -> String {
        format!("{}.{}", self.tenant, self.name)
    }
}

/// An error decoding a stored source.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoredSourceError {
    #[error("its key is not a valid source key")]
    Key,
    #[error("its value has {0} bytes; the limit is {MAX_VALUE_BYTES}")]
    TooLarge(usize),
    #[error("{0}")]
    Spec(String),
}

/// Encodes a spec as a row's value.
pub fn encode(spec: &SourceSpec) -> Vec<u8> {
    // A spec has only string keys and finite numbers, so serialization cannot fail.
    let mut json = serde_json::to_value(spec).unwrap_or_default();
    if let Value::Object(keys) = &mut json {
        keys.shift_remove("tenant");
    }
    json.to_string().into_bytes()
}

/// Decodes a row into the source's name and spec.
///
/// # Errors
/// The key or value is invalid. The error never quotes the value, which may contain secrets.
pub fn decode(key: &[u8], value: &[u8]) -> Result<(SourceName, SourceSpec), StoredSourceError> {
    let name = SourceKey::decode(key).and_then(|key| SourceName::new(key.tenant, key.name));
    let name = name.ok_or(StoredSourceError::Key)?;
    if value.len() > MAX_VALUE_BYTES {
        return Err(StoredSourceError::TooLarge(value.len()));
    }

    let mut json: Value = serde_json::from_slice(value).map_err(unreadable)?;
    if let Some(key) = stored_secrets::find_envelope(&json) {
        return Err(StoredSourceError::Spec(format!("{key} is still encrypted")));
    }
    crate::model::ordering::fold_ordering_keys(&mut json);

    // The row's key decides the tenant and the name, even if another writer has also put them in the value.
    let Value::Object(keys) = &mut json else {
        return Err(StoredSourceError::Spec("its value is not a JSON object".to_owned()));
    };
    keys.shift_remove("name");
    keys.insert("tenant".to_owned(), Value::from(name.tenant.as_str()));

    let spec = serde_json::from_value(json).map_err(unreadable)?;
    Ok((name, spec))
}

fn unreadable(error: serde_json::Error) -> StoredSourceError {
    let what = match error.classify() {
        // The parser's own message can quote a value.
        serde_json::error::Category::Data => "its spec is not valid for this release",
        serde_json::error::Category::Io
        | serde_json::error::Category::Syntax
        | serde_json::error::Category::Eof => "its value is not a JSON object",
    };
    StoredSourceError::Spec(what.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn spec(value: Value) -> SourceSpec {
        from_value(value).unwrap()
    }

    fn key(tenant: &str, name: &str) -> Vec<u8> {
        SourceKey { tenant, name }.encode()
    }

    #[test]
    fn a_row_is_read_as_it_was_written_and_its_key_says_whose_it_is() {
        let written = spec(
            json!({"tenant": "acme", "verify": {"type": "github", "secret": ["a", "b"]},
            "sinks": [{"type": "http", "url": "https://w.example", "secret": "s"}, {"type": "log"}]}),
        );
        let value = encode(&written);
        let text = String::from_utf8(value.clone()).unwrap();
        assert!(text.starts_with(r#"{"verify":{"type":"github","secret":["a","b"]},"#), "{text}");
        let name = SourceName::new("acme", "github").unwrap();
        assert_eq!(name.source_id(), "acme.github");
        assert_eq!(decode(&key("acme", "github"), &value), Ok((name, written)));
    }

    #[test]
    fn what_others_wrote_of_it_is_read() {
        let value = br#"{"name":"x","tenant":"y","sinks":[{"type":"log"}]}"#;
        let (name, read) = decode(&key("acme", "github"), value).unwrap();
        assert_eq!((name.source_id().as_str(), read.tenant.as_str()), ("acme.github", "acme"));
    }

    #[test]
    fn what_is_no_source_says_why_and_repeats_nothing() {
        let said = |key: &[u8], value: &[u8]| decode(key, value).unwrap_err().to_string();
        let good = key("acme", "github");
        assert_eq!(said(b"s:acme", b"{}"), "its key is not a valid source key");
        assert_eq!(said(&key("ac.me", "github"), b"{}"), "its key is not a valid source key");
        for broken in [&b""[..], b"[]", b"7", b"{", b"\xff\x00", b"null"] {
            assert_eq!(said(&good, broken), "its value is not a JSON object", "{broken:?}");
        }
        for strange in [r#"{"sinks":[],"hunter2":1}"#, r#"{"sinks":"hunter2"}"#] {
            assert_eq!(said(&good, strange.as_bytes()), "its spec is not valid for this release");
        }
        let large = vec![b' '; MAX_VALUE_BYTES + 1];
        assert_eq!(said(&good, &large), "its value has 1048577 bytes; the limit is 1048576");
    }
}
