//! Stores the rate limits that operators set at runtime.
//!
//! A limit takes effect once it is durable, and before the operator gets a response. A failed write may or may not appear
//! after the next open of the store; until the rows have been reread, the previous limits remain effective.
//!
//! * **Owns:** the rows under `r:`, and the effective overrides.
//! * **Talks to:** the store and Audit.
//! * **Supervised by:** `services`, one_for_one: the limits remain effective while it is down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use serde_json::json;
use tracing::{info, warn};

use super::limits::LimitsHandle;
use crate::audit::AuditHandle;
use crate::model::audit::Entry;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::failure::FailureClass;
use crate::model::keys::{RateLimitKey, is_sentinel};
use crate::model::rate_limit::TenantLimit;
use crate::ports::{Direction, Event, Events, KvError, Lane, Scan};
use crate::store::{RowWriter, StoreHandle};
use crate::supervision::{Crash, told_to_crash};

/// The most tenants with an override. Limits in the configuration do not count.
pub(crate) const MAX_OVERRIDES: usize = 10_000;

/// The delay before a failed read of the rows is retried.
const RETRY: Duration = Duration::from_millis(500);

/// The reason that a limit was not set.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SetError {
    /// The limit may have been written anyway. If so, it takes effect once the rows have been reread.
    #[error(transparent)]
    Store(#[from] KvError),
    /// There are [`MAX_OVERRIDES`] already.
    #[error("too many limits")]
    TooMany,
}

pub(crate) enum RateLimiterMsg {
    /// Set or remove a tenant's override. Replies whether it had one.
    Set { tenant: String, limit: Option<TenantLimit>, reply: RpcReplyPort<Result<bool, SetError>> },
    /// The same, with an audit row.
    AuditedSet(String, Option<TenantLimit>, AuditHandle, RpcReplyPort<Result<bool, SetError>>),
    /// Reread the rows, and retry until that succeeds.
    ReadBack,
    /// Panic, for a drill.
    Crash,
}

impl Crash for RateLimiterMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct RateLimiterArgs {
    pub events: Arc<dyn Events>,
    pub store: StoreHandle,
    pub handle: LimitsHandle,
}

pub(crate) struct RateLimiterState {
    args: RateLimiterArgs,
    /// The stored overrides; `None` while they are unknown.
    rows: Option<BTreeMap<String, TenantLimit>>,
    writer: RowWriter,
}

pub(crate) struct RateLimiter;

impl Actor for RateLimiter {
    type Msg = RateLimiterMsg;
    type State = RateLimiterState;
    type Arguments = RateLimiterArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<RateLimiterMsg>,
        args: RateLimiterArgs,
    ) -> Result<RateLimiterState, ActorProcessingErr> {
        let writer = RowWriter::new(args.store.clone());
        let mut state = RateLimiterState { args, rows: None, writer };
        if let Err(error) = state.load().await {
            // Unreadable limits are never treated as absent. They fail the boot; after the boot, the read is retried.
            if state.writer.can_settle() && !state.args.handle.has_read() {
                return Err(error.into());
            }
            myself.cast(RateLimiterMsg::ReadBack)?;
        }
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<RateLimiterMsg>,
        message: RateLimiterMsg,
        state: &mut RateLimiterState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            RateLimiterMsg::Set { tenant, limit, reply } => {
                let set = state.set(tenant, limit, None, &myself).await;
                let _ = reply.send(set);
            }
            RateLimiterMsg::AuditedSet(tenant, limit, audit, reply) => {
                let _ = reply.send(state.set(tenant, limit, Some(&audit), &myself).await);
            }
            RateLimiterMsg::ReadBack => state.load_or_retry(&myself).await,
            RateLimiterMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

impl RateLimiterState {
    async fn set(
        &mut self,
        tenant: String,
        limit: Option<TenantLimit>,
        audit: Option<&AuditHandle>,
        myself: &ActorRef<RateLimiterMsg>,
    ) -> Result<bool, SetError> {
        let Some(rows) = &mut self.rows else { return Err(outcome_unknown().into()) };
        let had_one = rows.contains_key(&tenant);

        let mut batch = Batch::default();
        let key = RateLimitKey(&tenant).encode();
        match &limit {
            None if !had_one => return Ok(false),
            Some(_) if !had_one && rows.len() >= MAX_OVERRIDES => return Err(SetError::TooMany),
            None => batch.delete(Cf::Default, &key),
            // Serializing a limit cannot fail.
            Some(limit) => {
                batch.put(Cf::Default, &key, &serde_json::to_vec(limit).unwrap_or_default());
            }
        }
        let entries = vec![audit_entry(&tenant, rows.get(&tenant), limit.as_ref())];

        if let Err(error) = self.writer.commit_or_sync(audit, batch, entries, Lane::Commit).await {
            warn!(%error, tenant, "cannot write a rate limit; reloading it after the store reopens");
            self.rows = None;
            myself.send_after(RETRY, || RateLimiterMsg::ReadBack);
            return Err(error.into());
        }

        // The change is durable, so it takes effect now.
        match limit {
            Some(limit) => rows.insert(tenant.clone(), limit),
            None => rows.remove(&tenant),
        };
        self.args.handle.set_overrides(rows);
        self.args.handle.reset(&tenant);

        if let Some(limit) = &limit {
            info!(tenant, limit = ?serde_json::to_string(limit), "a rate limit was set");
            self.args.events.emit(&Event::TenantLimited { tenant_id: &tenant });
        } else {
            info!(tenant, "a rate limit was removed");
        }
        Ok(had_one)
    }

    async fn load_or_retry(&mut self, myself: &ActorRef<RateLimiterMsg>) {
        if self.rows.is_none()
            && let Err(error) = self.load().await
        {
            if error.class != FailureClass::NotRunning {
                warn!(%error, "cannot read the rate limits; keeping the active ones");
            }
            myself.send_after(RETRY, || RateLimiterMsg::ReadBack);
        }
    }

    async fn load(&mut self) -> Result<(), KvError> {
        if !self.writer.can_settle() {
            return Err(outcome_unknown());
        }
        self.writer.begin_settling().await?;

        let rows = read(&self.args.store).await?;
        self.args.handle.set_overrides(&rows);
        for tenant_id in rows.keys() {
            self.args.events.emit(&Event::TenantLimited { tenant_id });
        }

        self.rows = Some(rows);
        self.writer.settled();
        Ok(())
    }
}

fn audit_entry(tenant: &str, before: Option<&TenantLimit>, after: Option<&TenantLimit>) -> Entry {
    let action = if after.is_some() { "rate_limit.put" } else { "rate_limit.delete" };
    let before = before.map(|limit| json!(limit));
    let after = after.map(|limit| json!(limit));
    let detail = after.clone().or_else(|| before.clone()).unwrap_or_default();
    Entry::new(action, tenant).tenant(tenant).subjects(before, after).detail(detail)
}

async fn read(store: &StoreHandle) -> Result<BTreeMap<String, TenantLimit>, KvError> {
    let scan = Scan {
        cf: Cf::Default,
        range: RateLimitKey::all(),
        direction: Direction::Forward,
        // A store written by another node may hold more overrides than this node allows.
        max_rows: MAX_OVERRIDES * 10,
        max_bytes: usize::MAX,
    };
    let page = store.scan(scan).await?;

    let mut overrides = BTreeMap::new();
    for (key, value) in &page.pairs {
        if is_sentinel(Cf::Default, key, value) {
            continue;
        }
        let RateLimitKey(tenant) = RateLimitKey::decode(key).ok_or_else(|| corrupt("its key"))?;
        let problems = TenantLimit::stored_problems(value).join("; ");
        let limit =
            TenantLimit::stored(value).ok_or_else(|| corrupt(&format!("{tenant}: {problems}")))?;
        if !problems.is_empty() {
            warn!(tenant, %problems, "a stored rate limit is not applied as written; set it again");
        }
        overrides.insert(tenant.to_owned(), limit);
    }
    Ok(overrides)
}

fn corrupt(what: &str) -> KvError {
    let detail = format!("cannot read the rate limit of {what}");
    KvError { class: FailureClass::Corruption, op: "rate_limits", detail }
}

fn outcome_unknown() -> KvError {
    let detail = "the outcome of the last write is not known yet".to_owned();
    KvError { class: FailureClass::NotRunning, op: "rate_limits", detail }
}

impl LimitsHandle {
    /// Returns a handle whose changes are recorded in `audit`, in the name of its caller.
    #[must_use]
    pub(crate) fn on_behalf_of(&self, audit: &AuditHandle) -> Self {
        let mut handle = self.clone();
        handle.audit = Some(audit.clone());
        handle
    }

    /// Durably sets or removes a tenant's override, effective immediately. Returns whether it had one.
    ///
    /// # Errors
    /// See [`SetError`].
    pub async fn set(&self, tenant: &str, limit: Option<TenantLimit>) -> Result<bool, SetError> {
        let ended = || KvError {
            class: FailureClass::NotRunning,
            op: "rate_limits",
            detail: "the rate limiter is restarting".to_owned(),
        };
        let tenant = tenant.to_owned();
        let set = |reply| match self.audit.clone() {
            Some(audit) => RateLimiterMsg::AuditedSet(tenant, limit, audit, reply),
            None => RateLimiterMsg::Set { tenant, limit, reply },
        };
        self.slot().call(set).await.ok_or_else(ended)?
    }
}
