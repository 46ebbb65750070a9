//! The audit trail's data: who makes a change, what its owner reports about it, and the stored row.

mod filter;
mod row;
mod term;

use serde_json::{Map, Value, json};

pub use filter::AuditFilter;
pub use row::{AuditRow, AuditRowError, Usage};

use super::etf::TermWriter;
use crate::model::digest::{hex, hmac_sha256};
use crate::model::key_path::changed_keys;

/// The maximum size of a row's detail as JSON, in bytes. A larger one is stored as `{"truncated": true}`.
const MAX_DETAIL_BYTES: usize = 64 << 10;

/// The origin of a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// A token's name, `uid:N` on the control socket, `anonymous` on a port without tokens, or `system`.
    pub actor: String,
    pub remote_ip: Option<String>,
    pub request_id: Option<String>,
}

impl Caller {
    /// The node itself.
    pub fn system() -> Self {
        Self { actor: "system".to_owned(), remote_ip: None, request_id: None }
    }
}

/// The result of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Ok,
    Failed,
    /// It was started, and its result is unknown.
    Interrupted,
}

impl Outcome {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "failed",
            Self::Interrupted => "interrupted",
        }
    }
}

/// A change as its owner describes it. Not `Debug`, because its subjects may contain secrets.
#[derive(Clone)]
#[must_use]
pub struct Entry {
    action: &'static str,
    resource: String,
    tenant: Option<String>,
    before: Option<Value>,
    after: Option<Value>,
    revision: Option<u64>,
    detail: Map<String, Value>,
    entity: Option<Value>,
    outcome: Outcome,
}

impl Entry {
    pub fn new(action: &'static str, resource: impl Into<String>) -> Self {
        Self {
            action,
            resource: resource.into(),
            tenant: None,
            before: None,
            after: None,
            revision: None,
            detail: Map::new(),
            entity: None,
            outcome: Outcome::Ok,
        }
    }

    pub const fn action(&self) -> &'static str {
        self.action
    }

    pub fn tenant(self, tenant: impl Into<String>) -> Self {
        Self { tenant: Some(tenant.into()), ..self }
    }

    /// Sets the tenant, if the change has one.
    pub fn tenant_if(self, tenant: Option<impl Into<String>>) -> Self {
        Self { tenant: tenant.map(Into::into), ..self }
    }

    /// Sets the state before and after the change. Only keyed hashes of them are stored.
    pub fn subjects(self, before: Option<Value>, after: Option<Value>) -> Self {
        Self { before, after, ..self }
    }

    /// Adds `changed` to the detail, if there are both [subjects](Self::subjects): the keys in which they differ.
    pub fn with_changed_keys(self) -> Self {
        let subjects = self.before.as_ref().zip(self.after.as_ref());
        let changed = subjects.map(|(before, after)| changed_keys(before, after));
        self.detail(json!({"changed": changed}))
    }

    pub fn revision(self, revision: u64) -> Self {
        Self { revision: Some(revision), ..self }
    }

    /// Adds the members of a JSON object, except null ones, to the detail. They are stored verbatim: never pass a secret.
    pub fn detail(mut self, detail: Value) -> Self {
        if let Value::Object(members) = detail {
            self.detail.extend(members.into_iter().filter(|(_, value)| !value.is_null()));
        }
        self
    }

    /// Sets the redacted data of the change's lifecycle event. A change without it has no event.
    pub fn entity(self, entity: Value) -> Self {
        Self { entity: Some(entity), ..self }
    }

    pub fn outcome(self, outcome: Outcome) -> Self {
        Self { outcome, ..self }
    }

    /// The value of the change's outbox row, if it has an event.
    pub fn entity_json(&self) -> Option<Vec<u8>> {
        self.entity.as_ref().map(|entity| entity.to_string().into_bytes())
    }

    /// Returns the row, still without a seq and not published. `key` is the store's `m:audit_key`.
    pub fn row(&self, caller: &Caller, at_ms: u64, key: &[u8]) -> AuditRow {
        AuditRow {
            at_ms,
            actor: caller.actor.clone(),
            remote_ip: caller.remote_ip.clone(),
            request_id: caller.request_id.clone(),
            action: self.action.to_owned(),
            tenant: self.tenant.clone(),
            resource: Some(self.resource.clone()),
            before_hash: self.before.as_ref().map(|subject| subject_hash(key, subject)),
            after_hash: self.after.as_ref().map(|subject| subject_hash(key, subject)),
            result: self.outcome.as_str().to_owned(),
            revision: self.revision,
            detail: self.bounded_detail(),
            ..AuditRow::default()
        }
    }

    /// Returns the detail, or a marker if it exceeds [`MAX_DETAIL_BYTES`].
    fn bounded_detail(&self) -> Map<String, Value> {
        match serde_json::to_vec(&self.detail) {
            Ok(json) if json.len() <= MAX_DETAIL_BYTES => self.detail.clone(),
            Ok(_) | Err(_) => Map::from_iter([("truncated".to_owned(), Value::Bool(true))]),
        }
    }
}

/// HMAC-SHA256 of the subject's deterministic term. It is keyed, so that a reader cannot use it to guess a secret.
fn subject_hash(key: &[u8], subject: &Value) -> String {
    let mut encoded = Vec::new();
    term::write(&mut TermWriter::versioned(&mut encoded), subject);
    hex(hmac_sha256(key, &encoded).as_ref())
}
