//! Encrypts the secrets in the JSON of a stored source, whichever store holds it.
//!
//! Each string in a [secret field](super::secret_fields) becomes its own [envelope](super::kek). Decryption accepts an
//! envelope in any field, because other writers encrypt more of them. Both work on the JSON and not on the parsed spec,
//! so a key rotation also covers sources that this release cannot run.

use std::borrow::Cow;

use serde_json::Value;

use super::kek::{self, EnvelopeError, Keyring};
use super::secret_fields::each_secret;

/// The maximum size of a source's JSON without envelopes, in bytes.
pub(super) const MAX_PLAIN_BYTES: usize = 1 << 20;

/// The same limit with envelopes. At worst, an empty string and its comma grow from 3 bytes to 96.
pub(super) const MAX_ENCRYPTED_BYTES: usize = 32 * MAX_PLAIN_BYTES;

/// The error for an envelope in the definition of a source.
pub const IS_ENVELOPE: &str =
    "is an encrypted value from a store (AENC:): specify the actual value";

/// The state of a row's secrets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// The current key encrypts every secret, or there are none.
    Current,
    /// A secret is in plaintext or under a previous key.
    Stale,
    /// The row is not a source's JSON, so its secrets cannot be found.
    Unreadable,
}

/// A row's value without envelopes. Not `Debug`.
pub struct Decrypted<'a> {
    pub json: Cow<'a, [u8]>,
    pub protection: Protection,
}

/// Encrypts the secrets of a source's JSON, which must not contain an envelope. `random` returns cryptographically secure
/// bits. Returns `None` if `json` is not JSON or the cipher fails.
pub fn encrypt(json: &[u8], keys: &Keyring, mut random: impl FnMut() -> u128) -> Option<Vec<u8>> {
    let mut source: Value = serde_json::from_slice(json).ok()?;
    let mut is_complete = true;
    each_secret_string(&mut source, &mut |text| {
        let [_, _, _, _, iv @ ..] = random().to_be_bytes();
        match keys.encrypt(text, iv) {
            Some(envelope) => *text = envelope,
            None => is_complete = false,
        }
    });
    is_complete.then(|| source.to_string().into_bytes())
}

/// Decrypts every envelope in a row's value.
///
/// # Errors
/// An envelope cannot be decrypted.
pub fn decrypt<'a>(
    value: &'a [u8],
    keys: Option<&Keyring>,
) -> Result<Decrypted<'a>, EnvelopeError> {
    let Some(mut source) = parse_object(value) else {
        return Ok(Decrypted { json: value.into(), protection: Protection::Unreadable });
    };

    // Check for plaintext first, because afterwards every secret is plaintext.
    let had_plaintext = has_plaintext(&mut source);
    let envelopes = decrypt_in_place(&mut source, keys)?;
    let json: Cow<'a, [u8]> = match envelopes {
        Envelopes::Absent => value.into(),
        Envelopes::AllCurrent | Envelopes::SomeStale => source.to_string().into_bytes().into(),
    };

    // An envelope that is still there was inside another one.
    let protection = if json.len() > MAX_PLAIN_BYTES || find_envelope(&source).is_some() {
        Protection::Unreadable
    } else if had_plaintext || envelopes == Envelopes::SomeStale {
        Protection::Stale
    } else {
        Protection::Current
    };
    Ok(Decrypted { json, protection })
}

fn parse_object(value: &[u8]) -> Option<Value> {
    if value.len() > MAX_ENCRYPTED_BYTES {
        return None;
    }
    serde_json::from_slice(value).ok().filter(Value::is_object)
}

/// The envelopes that a source had.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Envelopes {
    Absent,
    AllCurrent,
    /// At least one was under a previous key.
    SomeStale,
}

/// Replaces each envelope by its plaintext. Stops at the first that cannot be decrypted.
fn decrypt_in_place(
    source: &mut Value,
    keys: Option<&Keyring>,
) -> Result<Envelopes, EnvelopeError> {
    let mut result = Ok(Envelopes::Absent);
    each_string(source, &mut |text| {
        let Ok(so_far) = result else { return };
        if !kek::is_envelope(text) {
            return;
        }
        result = kek::decrypt(text, keys).map(|plain| {
            *text = plain.text;
            let is_stale = so_far == Envelopes::SomeStale || !plain.is_current;
            if is_stale { Envelopes::SomeStale } else { Envelopes::AllCurrent }
        });
    });
    result
}

/// Whether a row's value has a secret that is not in an envelope.
pub fn row_has_plaintext(value: &[u8]) -> bool {
    parse_object(value).is_some_and(|mut source| has_plaintext(&mut source))
}

/// Whether a secret of the source is not in an envelope. It does not change `source`.
pub fn has_plaintext(source: &mut Value) -> bool {
    let mut found = false;
    each_secret_string(source, &mut |text| found |= !kek::is_envelope(text));
    found
}

/// Returns the key of the first envelope in a source, such as `sinks[0].secret`.
///
/// A definition that has one must be rejected. Stored as it is, the envelope would either prevent the next boot or be
/// decrypted by it, possibly into a field that the API shows.
pub fn find_envelope(source: &Value) -> Option<String> {
    /// Returns the key relative to `value`, such as `.sinks[0].secret`.
    fn below(value: &Value) -> Option<String> {
        match value {
            Value::String(text) => kek::is_envelope(text).then(String::new),
            Value::Array(items) => {
                let mut items = items.iter().enumerate();
                items.find_map(|(at, item)| below(item).map(|rest| format!("[{at}]{rest}")))
            }
            Value::Object(fields) => fields.iter().find_map(|(name, field)| {
                below(field).map(|rest| format!(".{}{rest}", name.escape_debug()))
            }),
            Value::Null | Value::Bool(_) | Value::Number(_) => None,
        }
    }

    below(source).map(|key| key.trim_start_matches('.').to_owned())
}

fn each_secret_string(source: &mut Value, visit: &mut dyn FnMut(&mut String)) {
    each_secret(source, &mut |secret| each_string(secret, visit));
}

fn each_string(value: &mut Value, visit: &mut dyn FnMut(&mut String)) {
    match value {
        Value::String(text) => visit(text),
        Value::Array(items) => items.iter_mut().for_each(|item| each_string(item, visit)),
        Value::Object(fields) => fields.values_mut().for_each(|field| each_string(field, visit)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
