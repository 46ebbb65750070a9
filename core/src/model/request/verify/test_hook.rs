//! Builds a request that a verifier accepts, as its provider would send it.

use serde_json::{Value, json};

use super::descriptor::{Encoding, Timestamp, TimestampSource};
use super::sign::{Proof, SignError, sign, timestamp_text};
use super::signed_time::{names_a_time, usual_text};
use super::{Keys, Request, SignatureVerifier, Verifier, VerifyType, microsoft_graph};
use crate::model::dedupe::{DedupeRule, KeyPosition};

/// A test hook with a JSON body. It has no `Debug`, because a header may contain a token.
pub struct TestHook {
    pub method: &'static str,
    pub path: String,
    pub query: Option<String>,
    pub headers: Vec<(String, String)>,
    pub body: Value,
    /// The dedupe key, which is also the value of each id that a scheme signs.
    key: String,
    /// The exact text of a body that was given, until `body` changes.
    given: Option<String>,
}

impl TestHook {
    /// Creates an unsigned hook that has `key` where `dedupe` reads it.
    pub fn new(method: &'static str, path: String, key: &str, dedupe: Option<&DedupeRule>) -> Self {
        let headers = vec![("content-type".to_owned(), "application/json".to_owned())];
        let body = json!({"type": "ankusa.test", "id": key});
        let mut hook =
            Self { method, path, query: None, headers, body, key: key.to_owned(), given: None };
        if let Some(rule) = dedupe {
            hook.set_key(rule);
        }
        hook
    }

    /// Puts the hook's key where `dedupe` reads it.
    pub fn set_key(&mut self, dedupe: &DedupeRule) {
        let key = self.key.clone();
        match dedupe.position() {
            KeyPosition::Header(name) => self.set_header(name, key),
            KeyPosition::Json(path) => _ = self.set_json(path, &key),
        }
    }

    /// Replaces the body with any text.
    pub fn set_body(&mut self, text: String) {
        self.body = serde_json::from_str(&text).unwrap_or_default();
        if self.body.is_null() {
            self.set_header("content-type", "text/plain".to_owned());
        }
        self.given = Some(text);
    }

    /// Writes a string at a path of the body. Returns false if a part of the path is neither an object nor missing.
    pub fn set_json(&mut self, path: &[String], text: &str) -> bool {
        if self.body.is_null() {
            return false;
        }

        // Indexing creates a missing member, and turns `null` into an object.
        let mut place = &mut self.body;
        for step in path {
            place = match place {
                Value::Array(list) => {
                    let item = step.parse::<usize>().ok().and_then(|index| list.get_mut(index));
                    let Some(item) = item else { return false };
                    item
                }
                value @ (Value::Null | Value::Object(_)) => &mut value[step],
                Value::Bool(_) | Value::Number(_) | Value::String(_) => return false,
            };
        }

        // A body that already has the value keeps its exact text.
        if *place != *text {
            *place = json!(text);
            self.given = None;
        }
        true
    }

    /// Returns the body to send.
    pub fn text(&self) -> String {
        self.given.clone().unwrap_or_else(|| self.body.to_string())
    }

    /// Adds the signature or the token, using the newest secret. The body must be sent as `body.to_string()`.
    ///
    /// # Errors
    /// The verifier has no secret that can sign.
    pub fn sign(mut self, verifier: &Verifier, now_ms: u64) -> Result<Self, SignError> {
        // Mailgun and Microsoft Graph have their proof in the body, and need no header.
        match verifier {
            Verifier::Signature(verifier) if verifier.scheme == VerifyType::Mailgun.as_str() => {
                return self.sign_as_mailgun(&verifier.keys, now_ms);
            }
            Verifier::Signature(verifier)
                if verifier.scheme == VerifyType::MicrosoftGraph.as_str() =>
            {
                let members = microsoft_graph::test_members(&verifier.keys, &self.body, &self.key);
                self.add_members(members.ok_or(SignError::Unusable)?);
                return Ok(self);
            }
            Verifier::Signature(verifier) => self.add_signed_inputs(verifier, now_ms),
            Verifier::None | Verifier::Bearer(_) | Verifier::Mtls(_) => {}
        }

        let body = self.text();
        let request = Request {
            method: self.method,
            path: &self.path,
            query: self.query.as_deref(),
            headers: &self.headers,
            body: body.as_bytes(),
            peer: None,
        };
        let Proof { headers, query, .. } = sign(verifier, &request, None, now_ms)?;

        self.query = query.or(self.query);
        for (name, value) in headers {
            self.set_header(name, String::from_utf8_lossy(&value).into_owned());
        }
        Ok(self)
    }

    fn sign_as_mailgun(mut self, keys: &Keys, now_ms: u64) -> Result<Self, SignError> {
        let Keys::Hmac(secrets) = keys else { return Err(SignError::PublicKey) };
        let key = secrets.keys().first().ok_or(SignError::Unusable)?;
        let timestamp = (now_ms / 1_000).to_string();
        let signed = key.sign(&[timestamp.as_bytes(), self.key.as_bytes()], Encoding::Hex);
        let signed = String::from_utf8_lossy(signed.as_bytes());
        let proof = json!({"timestamp": timestamp, "token": self.key, "signature": signed});
        self.add_members(json!({"signature": proof}));
        Ok(self)
    }

    /// Adds the headers and the members of the body that the signed text needs.
    fn add_signed_inputs(&mut self, verifier: &SignatureVerifier, now_ms: u64) {
        for name in verifier.input_headers() {
            if !self.headers.iter().any(|(known, _)| known.eq_ignore_ascii_case(name)) {
                let value =
                    if names_a_time(name) { usual_text(name, now_ms) } else { self.key.clone() };
                self.set_header(name, value);
            }
        }

        if let Some(Timestamp { source: TimestampSource::Json(key), format }) =
            &verifier.descriptor.timestamp
        {
            let text = timestamp_text(*format, now_ms);
            let value = match text.parse::<u64>() {
                Ok(number) => json!(number),
                Err(_) => json!(text),
            };
            self.add_members(json!({key: value}));
        }
    }

    pub fn set_header(&mut self, name: &str, value: String) {
        self.headers.retain(|(known, _)| !known.eq_ignore_ascii_case(name));
        self.headers.push((name.to_owned(), value));
    }

    fn add_members(&mut self, members: Value) {
        if let (Value::Object(body), Value::Object(members)) = (&mut self.body, members) {
            body.extend(members);
            self.given = None;
        }
    }
}
