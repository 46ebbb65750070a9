//! The envelope: a hook as it is stored and delivered, with the exact bytes received and the decisions made at ingest.

mod verification;

use bytes::Bytes;

use super::etf::{EtfError, Reader, TermWriter};
use super::ids::{DEFAULT_TENANT, HookId};
use super::selected::SelectedSinks;
use super::value_version::{ValueVersion, Versioned};

pub use self::verification::{VerificationStatus, VerificationTerm};

/// The type prefix of a versioned envelope.
const KIND: [u8; 2] = *b"AE";

/// The encoded key of the selected sinks. It is a binary, which sorts after the atoms, and which older readers skip.
const SINKS_KEY: &[u8] = b"m\0\0\0\x05sinks";

/// The encoded key of the sinks that a mismatched filter left out. Its value is a binary with their ids, each followed by
/// NUL. The pair is last, so that the last byte of a hook rules it out in most cases.
const UNFIT_KEY: &[u8] = b"m\0\0\0\x05unfit";

/// One hook as the edge received it. The stored fields must stay compatible with the Elixir implementation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    pub id: HookId,
    pub source_id: String,
    /// `None` is the tenant `default`.
    pub tenant_id: Option<String>,
    /// Unix milliseconds.
    pub received_at_ms: u64,
    pub method: String,
    pub path: String,
    /// The query string, without the question mark and without dropped parameters.
    pub query: Option<String>,
    /// Names and values as received, in arrival order and with duplicates, subject to `store_headers`.
    pub headers: Vec<(Bytes, Bytes)>,
    pub content_type: Option<Bytes>,
    pub body: Bytes,
    pub dedupe_key: Option<Bytes>,
    /// The verification result as a raw term without a version byte, so that a reason of any shape is preserved. See
    /// [`VerificationTerm`].
    pub verification: Option<Bytes>,
}

/// An error decoding an envelope.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EnvelopeError {
    #[error("envelope version {0} is not known to this release")]
    UnsupportedEnvelopeVersion(u8),
    #[error("undecodable envelope: {0}")]
    Undecodable(#[from] EtfError),
}

impl EnvelopeError {
    /// Returns the error code.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::UnsupportedEnvelopeVersion(_) => "unsupported_envelope_version",
            Self::Undecodable(_) => "undecodable",
        }
    }
}

impl Envelope {
    /// Returns a hook that was posted to `/webhooks/<source_id>` at the time in `id`, without headers.
    pub fn new(id: HookId, source_id: &str, body: impl Into<Bytes>) -> Self {
        Self {
            id,
            source_id: source_id.to_owned(),
            tenant_id: None,
            received_at_ms: id.at_ms(),
            method: "POST".to_owned(),
            path: format!("/webhooks/{source_id}"),
            query: None,
            headers: Vec::new(),
            content_type: None,
            body: body.into(),
            dedupe_key: None,
            verification: None,
        }
    }

    /// Returns the tenant that the hook is stored under.
    pub fn tenant(&self) -> &str {
        self.tenant_id.as_deref().unwrap_or(DEFAULT_TENANT)
    }

    /// Returns the first value of a header. The name is case-insensitive.
    pub fn header(&self, name: &str) -> Option<&Bytes> {
        let named = |(key, _): &&(Bytes, Bytes)| key.eq_ignore_ascii_case(name.as_bytes());
        self.headers.iter().find(named).map(|(_, value)| value)
    }

    /// Returns the key that a receiver uses to detect a repeated delivery: `tenant:source:dedupe_key`, or the hook id if
    /// there is no dedupe key. It may not be UTF-8, because the provider chooses the dedupe key.
    pub fn idempotency_key(&self) -> Bytes {
        crate::model::idempotency::idempotency_key(self).into()
    }

    /// Encodes the envelope deterministically.
    pub fn encode(&self, version: ValueVersion) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.size_hint());
        self.encode_into(version, &mut out);
        out
    }

    /// Appends the encoded envelope to `out`.
    pub(crate) fn encode_into(&self, version: ValueVersion, out: &mut Vec<u8>) {
        self.write(version, None, &[], out);
    }

    /// Encodes the envelope together with the sinks that were selected for it, and the ids of those that a mismatched filter
    /// left out.
    pub fn encode_with(
        &self,
        version: ValueVersion,
        selected: &SelectedSinks,
        misfiltered: &[String],
    ) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.size_hint() + SINKS_KEY.len() + selected.0.len());
        self.write(version, Some(selected), misfiltered, &mut out);
        out
    }

    /// Returns the ids of the sinks that a mismatched filter left out of a stored hook.
    pub fn misfiltered(value: &[u8]) -> Vec<&str> {
        // The pair is last and ends with NUL, so most hooks need no parsing.
        if !value.ends_with(&[0]) {
            return Vec::new();
        }
        let Some(term) = term_under(UNFIT_KEY, value) else { return Vec::new() };
        let ids = Reader::bare(term).text().unwrap_or_default();
        ids.split_terminator('\0').collect()
    }

    fn write(
        &self,
        version: ValueVersion,
        selected: Option<&SelectedSinks>,
        misfiltered: &[String],
        out: &mut Vec<u8>,
    ) {
        const REQUIRED_KEYS: usize = 13;
        let optional = [self.query.is_some(), selected.is_some(), !misfiltered.is_empty()];
        let optional_keys = optional.into_iter().filter(|is_present| *is_present).count();

        version.write_prefix(KIND, out);
        TermWriter::versioned(out).map(REQUIRED_KEYS + optional_keys, |map| {
            // The atom keys, in ascending order.
            map.key("body").binary(&self.body);
            map.key("content_type").optional_binary(self.content_type.as_deref());
            map.key("dedupe_key").optional_binary(self.dedupe_key.as_deref());
            map.key("headers").list(self.headers.iter(), |writer, (name, value)| {
                writer.tuple(2);
                writer.binary(name);
                writer.binary(value);
            });
            map.key("id").text(self.id.as_str());
            map.key("method").text(&self.method);
            map.key("path").text(&self.path);
            // Omitted rather than nil, so that a hook without a query has the same bytes in every release.
            if let Some(query) = &self.query {
                map.key("query").text(query);
            }
            map.key("received_at").uint(self.received_at_ms);
            // The seq is in the storage key.
            map.key("seq").nil();
            map.key("size").uint(self.body.len() as u64);
            map.key("source_id").text(&self.source_id);
            map.key("tenant_id").optional_text(self.tenant_id.as_deref());
            match &self.verification {
                Some(term) => map.key("verification").raw(term),
                None => map.key("verification").nil(),
            }

            // The binary keys, which sort after the atoms.
            if let Some(selected) = selected {
                map.raw_pair(SINKS_KEY, &selected.0);
            }
            if !misfiltered.is_empty() {
                let mut ids = Vec::new();
                TermWriter::bare(&mut ids).text(&(misfiltered.join("\0") + "\0"));
                map.raw_pair(UNFIT_KEY, &ids);
            }
        });
    }

    /// Returns an upper bound of the encoded size, so that encoding never reallocates.
    fn size_hint(&self) -> usize {
        /// Keys, tags, lengths, the id and the numbers.
        const FIXED: usize = 288;
        /// The tags and lengths of a tuple of two binaries.
        const HEADER: usize = 12;
        /// The key `query`, and the tag and length of its value.
        const QUERY: usize = 12;

        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers: usize =
            self.headers.iter().map(|(name, value)| HEADER + name.len() + value.len()).sum();
        let query = self.query.as_ref().map_or(0, |query| QUERY + query.len());
        let texts = self.method.len() + self.path.len() + query + self.source_id.len();
        let optional = length(&self.content_type) + length(&self.dedupe_key);
        let tenant = self.tenant_id.as_ref().map_or(0, String::len);
        FIXED + self.body.len() + headers + texts + optional + tenant + length(&self.verification)
    }

    /// Decodes a stored value, copying it once. See [`Envelope::decode_shared`].
    ///
    /// # Errors
    /// The version is unknown to this release, or the bytes are not a valid envelope.
    pub fn decode(value: &[u8]) -> Result<Self, EnvelopeError> {
        Self::decode_shared(&Bytes::copy_from_slice(value))
    }

    /// Decodes a stored value. The body, headers and other binaries share its memory. Unknown keys are dropped, as are
    /// `seq` and `size`, which follow from the storage key and the body.
    ///
    /// # Errors
    /// The version is unknown to this release, or the bytes are not a valid envelope.
    pub fn decode_shared(value: &Bytes) -> Result<Self, EnvelopeError> {
        let term = match Versioned::of(KIND, value) {
            Versioned::Term(term) => term,
            Versioned::Unsupported(version) => {
                return Err(EnvelopeError::UnsupportedEnvelopeVersion(version));
            }
        };
        Ok(PartialEnvelope::read(term, value)?.finish()?)
    }
}

impl SelectedSinks {
    /// Reads them from a stored hook. Returns `None` if the release that accepted it recorded none.
    pub fn of_hook(value: &[u8]) -> Option<Self> {
        Self::of_term(term_under(SINKS_KEY, value)?)
    }
}

/// Returns the term that a stored hook has under an encoded binary key.
fn term_under<'a>(wanted: &[u8], value: &'a [u8]) -> Option<&'a [u8]> {
    let Versioned::Term(term) = Versioned::of(KIND, value) else { return None };
    let mut found = None;
    let read = Reader::versioned(term).ok()?.map(|key, value| {
        let term = value.raw()?;
        if key.as_binary().is_some() && key.canonical() == wanted {
            found = Some(term);
        }
        Ok::<_, EtfError>(())
    });
    if read.is_ok() { found } else { None }
}

/// Collects the fields during decoding, in any order.
#[derive(Default)]
struct PartialEnvelope<'a> {
    id: Option<HookId>,
    source_id: Option<&'a str>,
    tenant_id: Option<&'a str>,
    received_at_ms: Option<u64>,
    method: Option<&'a str>,
    path: Option<String>,
    query: Option<String>,
    headers: Vec<(Bytes, Bytes)>,
    content_type: Option<Bytes>,
    body: Option<Bytes>,
    dedupe_key: Option<Bytes>,
    verification: Option<Bytes>,
}

impl<'a> PartialEnvelope<'a> {
    /// `term` must be a part of `memory`, which the decoded binaries share.
    fn read(term: &'a [u8], memory: &Bytes) -> Result<Self, EtfError> {
        /// Enough capacity for the headers of most providers.
        const HEADERS: usize = 12;
        let mut fields = Self { headers: Vec::with_capacity(HEADERS), ..Self::default() };
        let mut reader = Reader::versioned(term)?;
        reader.map(|key, value| match key.as_atom() {
            Some(name) => fields.read_field(name, value, memory),
            None => value.skip(),
        })?;
        reader.end()?;
        Ok(fields)
    }

    fn read_field(
        &mut self,
        name: &str,
        value: &mut Reader<'a>,
        memory: &Bytes,
    ) -> Result<(), EtfError> {
        let shared = |bytes: &[u8]| memory.slice_ref(bytes);
        match name {
            "body" => self.body = Some(shared(value.binary()?)),
            "content_type" => self.content_type = value.optional_binary()?.map(shared),
            "dedupe_key" => self.dedupe_key = value.optional_binary()?.map(shared),
            "headers" => value.list(|item| {
                item.tuple(2)?;
                let header_name = shared(item.binary()?);
                let header_value = shared(item.binary()?);
                self.headers.push((header_name, header_value));
                Ok::<_, EtfError>(())
            })?,
            "id" => {
                let id = HookId::parse(value.text()?);
                self.id = Some(id.ok_or_else(|| value.unexpected("a UUIDv7"))?);
            }
            "method" => self.method = Some(value.text()?),
            // A request line may contain invalid UTF-8. Decode the path lossily rather than lose the hook.
            "path" => self.path = Some(String::from_utf8_lossy(value.binary()?).into_owned()),
            "query" => {
                let query = value.optional_binary()?;
                self.query = query.map(|query| String::from_utf8_lossy(query).into_owned());
            }
            "received_at" => self.received_at_ms = Some(value.uint()?),
            "source_id" => self.source_id = Some(value.text()?),
            "tenant_id" => self.tenant_id = value.optional_text()?,
            "verification" => {
                let term = value.raw()?;
                self.verification = if is_nil(term) { None } else { Some(shared(term)) };
            }
            _unknown => value.skip()?,
        }
        Ok(())
    }

    fn finish(self) -> Result<Envelope, EtfError> {
        let missing = EtfError::MissingKey;
        Ok(Envelope {
            id: self.id.ok_or(missing("id"))?,
            source_id: self.source_id.ok_or(missing("source_id"))?.to_owned(),
            tenant_id: self.tenant_id.map(str::to_owned),
            received_at_ms: self.received_at_ms.ok_or(missing("received_at"))?,
            method: self.method.ok_or(missing("method"))?.to_owned(),
            path: self.path.ok_or(missing("path"))?,
            query: self.query,
            headers: self.headers,
            content_type: self.content_type,
            body: self.body.ok_or(missing("body"))?,
            dedupe_key: self.dedupe_key,
            verification: self.verification,
        })
    }
}

/// Whether a raw term is the atom `nil`, in any atom encoding.
fn is_nil(term: &[u8]) -> bool {
    matches!(Reader::bare(term).optional_atom(), Ok(None))
}
