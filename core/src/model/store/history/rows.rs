//! The values of history. Times are Unix milliseconds.

use std::borrow::Cow;

use super::fields::{FieldReader, FieldWriter};
use crate::model::envelope::{Envelope, VerificationStatus, VerificationTerm};
use crate::model::idempotency::dedupe_key;
use crate::model::subpath::Subpath;

/// The stored status of an attempt without an HTTP response.
const NO_STATUS: u16 = 0;

/// A hook as it was committed, without its headers and body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary<'a> {
    pub source_id: &'a str,
    pub tenant: &'a str,
    pub event_type: Option<&'a str>,
    pub dedupe_key: Option<&'a [u8]>,
    /// Bytes of the body.
    pub size: u64,
    pub verification: Option<VerificationStatus>,
    /// The reason that verification failed.
    pub failure: Option<Cow<'a, str>>,
    /// The replay that committed it.
    pub replay_id: Option<&'a str>,
    pub sinks: Vec<SinkSummary<'a>>,
    /// In its [redacted](Subpath::redacted) form.
    pub subpath: Option<Cow<'a, str>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkSummary<'a> {
    pub index: u16,
    pub id: Cow<'a, str>,
    /// Whether its filter selected the hook. It then got a delivery, unless a replay was for other sinks.
    pub is_selected: bool,
    /// As in its delivery rows. All sinks of a summary have one, or none has.
    pub digest: Option<u16>,
}

impl<'a> Summary<'a> {
    /// Returns the summary of `hook`, without sinks.
    pub fn of(hook: &'a Envelope, event_type: Option<&'a str>) -> Self {
        let term = hook.verification.as_ref().and_then(|term| VerificationTerm::decode(term).ok());
        Self {
            event_type,
            verification: term.as_ref().map(|term| term.status),
            failure: term.and_then(|term| term.reason_text).map(Cow::Owned),
            subpath: Subpath::of_hook(hook).map(|subpath| subpath.redacted().into()),
            ..Self::of_origin(hook)
        }
    }

    /// Has only the fields that need no decoding: the source, the tenant, the dedupe key and the size.
    pub fn of_origin(hook: &'a Envelope) -> Self {
        Self {
            source_id: &hook.source_id,
            tenant: hook.tenant(),
            event_type: None,
            dedupe_key: dedupe_key(hook),
            size: hook.body.len() as u64,
            verification: None,
            failure: None,
            replay_id: None,
            sinks: Vec::new(),
            subpath: None,
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = FieldWriter::new();
        out.text(self.source_id);
        out.text(self.tenant);
        out.text(self.event_type);
        out.bytes(self.dedupe_key);
        out.number(self.size);
        out.number(match self.verification {
            None => 0_u8,
            Some(VerificationStatus::Ok) => 1,
            Some(VerificationStatus::Failed) => 2,
            Some(VerificationStatus::Skipped) => 3,
        });
        out.text(self.failure.as_deref());
        out.text(self.replay_id);

        out.number(self.sinks.len() as u64);
        for sink in &self.sinks {
            out.number(sink.index).text(&*sink.id).number(sink.is_selected);
        }

        // Earlier releases ignore the fields that follow.
        let mut digests = self.sinks.iter().filter_map(|sink| sink.digest).peekable();
        if self.subpath.is_some() || digests.peek().is_some() {
            out.text(self.subpath.as_deref());
        }
        for digest in digests {
            out.number(digest);
        }
        out.finish()
    }

    pub fn decode(value: &'a [u8]) -> Option<Self> {
        let mut fields = FieldReader::new(value)?;
        let mut summary = Self {
            source_id: fields.text()?,
            tenant: fields.text()?,
            event_type: fields.optional_text()?,
            dedupe_key: fields.optional_bytes()?,
            size: fields.number()?,
            verification: match fields.number::<u8>()? {
                0 => None,
                1 => Some(VerificationStatus::Ok),
                2 => Some(VerificationStatus::Failed),
                3 => Some(VerificationStatus::Skipped),
                _unknown => return None,
            },
            failure: fields.optional_text()?.map(Cow::Borrowed),
            replay_id: fields.optional_text()?,
            sinks: Vec::new(),
            subpath: None,
        };

        let sink_count: u32 = fields.number()?;
        for _ in 0..sink_count {
            summary.sinks.push(SinkSummary {
                index: fields.number()?,
                id: Cow::Borrowed(fields.text()?),
                is_selected: fields.number::<u8>()? != 0,
                digest: None,
            });
        }
        summary.subpath = fields.trailing_text()?.map(Cow::Borrowed);
        for sink in &mut summary.sinks {
            sink.digest = fields.number();
        }
        Some(summary)
    }
}

/// One attempt of a delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt<'a> {
    pub sink_id: &'a str,
    /// 1 for the first attempt of its run.
    pub number: u32,
    /// The time at which it began.
    pub at_ms: u64,
    pub took_ms: u64,
    /// The HTTP status of the response.
    pub status: Option<u16>,
    /// `None` if it delivered the hook.
    pub error: Option<&'a str>,
    /// The redacted start of the response.
    pub response: Option<&'a str>,
    pub replay_id: Option<&'a str>,
    /// The name of the [outcome](crate::model::reply::ReplyOutcome) of the worker's reply.
    pub reply: Option<&'a str>,
}

impl<'a> Attempt<'a> {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = FieldWriter::new();
        out.text(self.sink_id);
        out.number(self.number);
        out.number(self.at_ms);
        out.number(self.took_ms);
        out.number(self.status.unwrap_or(NO_STATUS));
        out.text(self.error);
        out.text(self.response);
        out.text(self.replay_id);
        if let Some(reply) = self.reply {
            out.text(reply);
        }
        out.finish()
    }

    pub fn decode(value: &'a [u8]) -> Option<Self> {
        let mut fields = FieldReader::new(value)?;
        Some(Self {
            sink_id: fields.text()?,
            number: fields.number()?,
            at_ms: fields.number()?,
            took_ms: fields.number()?,
            status: match fields.number::<u16>()? {
                NO_STATUS => None,
                status => Some(status),
            },
            error: fields.optional_text()?,
            response: fields.optional_text()?,
            replay_id: fields.optional_text()?,
            reply: fields.trailing_text()?,
        })
    }
}

/// The cause of an [`End`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// An operator deleted it.
    Purged,
    /// A limit of the dead-letter queue deleted it.
    Evicted,
    /// No consumer received it within `expire_after_ms`.
    Expired,
}

/// The deletion of a delivery that did not succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    pub ending: Ending,
    pub at_ms: u64,
}

impl End {
    pub fn encode(self) -> Vec<u8> {
        let mut out = FieldWriter::new();
        out.number(match self.ending {
            Ending::Purged => 0_u8,
            Ending::Evicted => 1,
            Ending::Expired => 2,
        });
        out.number(self.at_ms);
        out.finish()
    }

    pub fn decode(value: &[u8]) -> Option<Self> {
        let mut fields = FieldReader::new(value)?;
        let ending = match fields.number::<u8>()? {
            0 => Ending::Purged,
            1 => Ending::Evicted,
            2 => Ending::Expired,
            _unknown => return None,
        };
        Some(Self { ending, at_ms: fields.number()? })
    }

    /// Encodes the end of a superseded delivery: that of a purged one, followed by the successor's id. Release 0.5.0 ignores
    /// the id.
    pub(super) fn encode_superseded(at_ms: u64, successor: &str) -> Vec<u8> {
        let mut out = FieldWriter::new();
        out.number(0_u8).number(at_ms).text(successor);
        out.finish()
    }

    /// Returns the id of the hook that has superseded the delivery, if this encoded end has one.
    pub fn successor_in(value: &[u8]) -> Option<&str> {
        let mut fields = FieldReader::new(value)?;
        fields.number::<u8>()?;
        fields.number::<u64>()?;
        fields.trailing_text()?
    }
}
