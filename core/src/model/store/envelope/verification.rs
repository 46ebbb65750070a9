//! The result of signature verification, as stored in the envelope.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::model::etf::{EtfError, MAX_ATOM_CHARS, Reader, Term, TermWriter};

const STRUCT: &str = "Elixir.Ankusa.Verification";

/// An encoded key. It is a binary, which sorts after the atoms, and which readers skip.
const COVERS_KEY: &[u8] = b"m\0\0\0\x06covers";

/// The maximum length in bytes of a non-atom reason rendered as text.
const MAX_REASON_BYTES: usize = 1024;

/// The outcome of verification.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum VerificationStatus {
    Ok,
    /// Occurs only on a hook that was flagged and accepted despite the failure.
    Failed,
    /// The source does not verify hooks.
    Skipped,
}

impl VerificationStatus {
    pub const ALL: [Self; 3] = [Self::Ok, Self::Failed, Self::Skipped];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "failed",
            Self::Skipped => "skipped",
        }
    }
}

/// The verification map of an envelope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerificationTerm {
    pub status: VerificationStatus,
    /// The verifier's module atom, e.g. `Elixir.Ankusa.Verifier.Hmac`.
    pub provider: Option<String>,
    /// The signature scheme, e.g. `github`.
    pub scheme: Option<String>,
    /// The failure reason. Written as an atom; on read, any other term is rendered as text.
    pub reason_text: Option<String>,
    /// Whether the hook was accepted despite a failed check.
    pub flagged: bool,
}

impl VerificationTerm {
    /// Encodes the term without a version byte, for [`super::Envelope::verification`].
    pub fn encode(&self) -> Vec<u8> {
        self.encode_covering(None)
    }

    /// Like [`Self::encode`], with a text that names the parts of the request that were authenticated.
    pub(in crate::model) fn encode_covering(&self, covers: Option<&str>) -> Vec<u8> {
        const REQUIRED_KEYS: usize = 6;
        let optional_keys = usize::from(covers.is_some());

        let mut out = Vec::with_capacity(160);
        TermWriter::bare(&mut out).map(REQUIRED_KEYS + optional_keys, |map| {
            map.key("__struct__").atom(STRUCT);
            map.key("flagged").bool(self.flagged);
            map.key("provider").optional_atom(self.provider.as_deref());
            match self.reason_text.as_deref() {
                // Too long for an atom.
                Some(text) if text.chars().nth(MAX_ATOM_CHARS).is_some() => {
                    map.key("reason").text(text);
                }
                reason => map.key("reason").optional_atom(reason),
            }
            map.key("scheme").optional_text(self.scheme.as_deref());
            map.key("status").atom(self.status.as_str());
            if let Some(covers) = covers {
                let mut value = Vec::new();
                TermWriter::bare(&mut value).text(covers);
                map.raw_pair(COVERS_KEY, &value);
            }
        });
        out
    }

    /// Decodes [`super::Envelope::verification`]. The status is required; other missing keys default to nil.
    ///
    /// # Errors
    /// The term is invalid or has another shape.
    pub fn decode(term: &[u8]) -> Result<Self, EtfError> {
        let mut status = None;
        let mut provider = None;
        let mut scheme = None;
        let mut reason_text = None;
        let mut flagged = false;

        let mut reader = Reader::bare(term);
        reader.map(|key, value| {
            match key.as_atom() {
                Some("flagged") => flagged = value.bool()?,
                Some("provider") => provider = value.optional_atom()?.map(String::from),
                Some("reason") => reason_text = reason_as_text(&value.term()?),
                Some("scheme") => scheme = value.optional_text()?.map(str::to_owned),
                Some("status") => status = Some(read_status(value)?),
                Some(_) | None => value.skip()?,
            }
            Ok::<_, EtfError>(())
        })?;
        reader.end()?;

        let status = status.ok_or(EtfError::MissingKey("status"))?;
        Ok(Self { status, provider, scheme, reason_text, flagged })
    }
}

fn read_status(value: &mut Reader<'_>) -> Result<VerificationStatus, EtfError> {
    let name = value.atom()?;
    let known = VerificationStatus::ALL.into_iter().find(|status| status.as_str() == name);
    known.ok_or_else(|| value.unexpected("a status"))
}

fn reason_as_text(term: &Term<'_>) -> Option<String> {
    match term.as_atom() {
        Some("nil") => None,
        Some(name) => Some(name.to_owned()),
        None => Some(term.text(MAX_REASON_BYTES)),
    }
}
