//! The stored state of tenant erases: a progress row while one runs, a tombstone after it, and a finishing row
//! while an erase that has its tombstone is not finished.

use std::collections::BTreeMap;
use std::ops::Range;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::audit::Caller;
use super::etf::{EtfError, Term, TermWriter};
use super::ids::is_name;
use super::keys::meta::{META_ERASE, META_ERASED, META_ERASING, rows_under};
use super::keys::{erase_progress_key, erased_key, read_u64};

/// The keys of an erase, in the `default` column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EraseKey<'a> {
    /// The value is an [`EraseProgress`].
    Progress(&'a str),
    /// The value is a u64 in Unix milliseconds. The tenant's hooks received up to that time are erased.
    Tombstone(&'a str),
}

impl<'a> EraseKey<'a> {
    pub fn encode(self) -> Vec<u8> {
        match self {
            Self::Progress(tenant) => erase_progress_key(tenant),
            Self::Tombstone(tenant) => erased_key(tenant),
        }
    }

    /// Returns `None` unless the key ends in a valid tenant name, which a sentinel does not.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        match tenant_after(META_ERASE, bytes) {
            Some(tenant) => Some(Self::Progress(tenant)),
            None => tenant_after(META_ERASED, bytes).map(Self::Tombstone),
        }
    }

    /// The keys of both kinds.
    pub fn all() -> Range<Vec<u8>> {
        META_ERASE.to_vec()..rows_under(META_ERASED).end
    }

    pub fn all_progress() -> Range<Vec<u8>> {
        rows_under(META_ERASE)
    }

    pub const fn tenant(self) -> &'a str {
        match self {
            Self::Progress(tenant) | Self::Tombstone(tenant) => tenant,
        }
    }

    /// Returns the receive time up to which this row erases hooks; `None` for an undecodable tombstone.
    pub fn erases_through(self, value: &[u8]) -> Option<u64> {
        match self {
            Self::Progress(_) => Some(Erased::EVERYTHING),
            Self::Tombstone(_) => read_u64(value),
        }
    }
}

/// The key of a finishing row, in the `default` column family. The value is an [`EraseProgress`]. The row keeps its tenant
/// closed to new hooks, but unlike a progress row it erases only the hooks that the tombstone covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FinishingKey<'a>(pub &'a str);

impl<'a> FinishingKey<'a> {
    pub fn encode(self) -> Vec<u8> {
        [META_ERASING, self.0.as_bytes()].concat()
    }

    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        tenant_after(META_ERASING, bytes).map(Self)
    }

    pub fn all() -> Range<Vec<u8>> {
        rows_under(META_ERASING)
    }
}

/// Returns the rest of a key that starts with `prefix`, if it is a valid tenant name.
fn tenant_after<'a>(prefix: &[u8], key: &'a [u8]) -> Option<&'a str> {
    std::str::from_utf8(key.strip_prefix(prefix)?).ok().filter(|tenant| is_name(tenant))
}

/// For each tenant that is or was erased, the receive time up to which its hooks are erased.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Erased(BTreeMap<String, u64>);

impl Erased {
    /// The time for a tenant whose erase is in progress.
    pub const EVERYTHING: u64 = u64::MAX;

    /// Raises the time of a tenant.
    pub fn raise(&mut self, tenant: &str, through_ms: u64) {
        let known = self.0.entry(tenant.to_owned()).or_default();
        *known = through_ms.max(*known);
    }

    pub fn remove(&mut self, tenant: &str) {
        self.0.remove(tenant);
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn covers(&self, tenant: &str, received_at_ms: u64) -> bool {
        self.0.get(tenant).is_some_and(|through_ms| received_at_ms <= *through_ms)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(tenant, through_ms)| (tenant.as_str(), *through_ms))
    }

    /// The tenants whose hooks are all erased.
    pub fn closed(&self) -> impl Iterator<Item = &String> {
        self.0.iter().filter(|(_, through)| **through == Self::EVERYTHING).map(|(tenant, _)| tenant)
    }
}

/// The stages of an erase, in order.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "EraseStage")]
pub enum Stage {
    Sources,
    Routes,
    RateLimit,
    Queue,
    Archive,
    Quarantine,
    Claims,
    Dedupe,
    Entities,
    Commit,
}

impl Stage {
    pub const ALL: [Self; 10] = [
        Self::Sources,
        Self::Routes,
        Self::RateLimit,
        Self::Queue,
        Self::Archive,
        Self::Quarantine,
        Self::Claims,
        Self::Dedupe,
        Self::Entities,
        Self::Commit,
    ];

    /// The name in stored rows.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Sources => "sources",
            Self::Routes => "routes",
            Self::RateLimit => "rate_limit",
            Self::Queue => "queue",
            Self::Archive => "archive",
            Self::Quarantine => "quarantine",
            Self::Claims => "claims",
            Self::Dedupe => "dedupe",
            Self::Entities => "entities",
            Self::Commit => "commit",
        }
    }

    pub fn next(self) -> Option<Self> {
        Self::ALL.into_iter().find(|stage| *stage > self)
    }
}

/// An erase in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EraseProgress {
    pub tenant: String,
    /// The first stage that is not complete.
    pub stage: Stage,
    /// Unix milliseconds.
    pub started_at_ms: u64,
    /// The numbers of deleted items, by kind.
    pub counts: BTreeMap<String, u64>,
    /// The requester, in whose name every deletion is audited.
    pub caller: Caller,
}

impl EraseProgress {
    pub fn new(tenant: &str, caller: Caller, started_at_ms: u64) -> Self {
        Self {
            tenant: tenant.to_owned(),
            stage: Stage::Sources,
            started_at_ms,
            counts: BTreeMap::new(),
            caller,
        }
    }

    pub fn count(&mut self, kind: &str, deleted: u64) {
        let count = self.counts.entry(kind.to_owned()).or_default();
        *count = count.saturating_add(deleted);
    }

    /// Encodes the row as one term, a map with atom keys.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(512);
        TermWriter::versioned(&mut out).map(5, |map| {
            map.key("context").map(4, |context| {
                context.key("__struct__").atom("Elixir.Ankusa.Audit.Context");
                context.key("actor").text(&self.caller.actor);
                context.key("remote_ip").optional_text(self.caller.remote_ip.as_deref());
                context.key("request_id").optional_text(self.caller.request_id.as_deref());
            });
            map.key("counts").map(self.counts.len(), |counts| {
                for (kind, count) in &self.counts {
                    counts.key(kind).uint(*count);
                }
            });
            map.key("stage").atom(self.stage.as_str());
            map.key("started_at").uint(self.started_at_ms);
            map.key("tenant").text(&self.tenant);
        });
        out
    }

    /// Decodes a stored value. A stage that this release does not know is read as the first: every stage can be repeated.
    ///
    /// # Errors
    /// The value is not a valid progress row.
    pub fn decode(value: &[u8]) -> Result<Self, EtfError> {
        let term = Term::decode(value)?;
        let field = |key| term.get(key).ok_or(EtfError::MissingKey(key));
        let invalid = |what| EtfError::Malformed { what, at: 0 };

        let stage_name = field("stage")?.as_atom().ok_or(invalid("stage"))?;
        let stage = Stage::ALL.into_iter().find(|stage| stage.as_str() == stage_name);
        let Term::Map(counts) = field("counts")? else { return Err(invalid("counts")) };
        let context = field("context")?;

        Ok(Self {
            tenant: text(field("tenant")?).ok_or(invalid("tenant"))?,
            stage: stage.unwrap_or(Stage::Sources),
            started_at_ms: field("started_at")?.as_u64().ok_or(invalid("started_at"))?,
            counts: decode_counts(counts).ok_or(invalid("counts"))?,
            caller: decode_caller(context).ok_or(invalid("actor"))?,
        })
    }
}

fn decode_counts(pairs: &[(Term<'_>, Term<'_>)]) -> Option<BTreeMap<String, u64>> {
    let mut counts = BTreeMap::new();
    for (kind, count) in pairs {
        counts.insert(kind.as_atom()?.to_owned(), count.as_u64()?);
    }
    Some(counts)
}

/// Only the actor is required.
fn decode_caller(context: &Term<'_>) -> Option<Caller> {
    let member = |key| context.get(key).and_then(text);
    Some(Caller {
        actor: member("actor")?,
        remote_ip: member("remote_ip"),
        request_id: member("request_id"),
    })
}

fn text(term: &Term<'_>) -> Option<String> {
    std::str::from_utf8(term.as_binary()?).ok().map(str::to_owned)
}
