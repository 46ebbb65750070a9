//! Maintains the guard's routes: their rows in the store, and the set that every request is checked against.
//!
//! A change is durable before it is visible, and applies to every request before the caller gets a reply. A failed write
//! may still have landed, so the rows are reread after the store has been reopened.
//!
//! * **Owns:** no state other than its rows. While it is down, the guard uses the last published routes.
//! * **Talks to:** the store and Audit.
//! * **Supervised by:** `services`, one_for_one.

mod handle;
mod rows;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use serde_json::json;
use tracing::{info, warn};

pub use handle::{RouteChange, RouteStoreError, RouteStoreHandle};

use super::guard::{RoutesNow, RoutesSettings};
use crate::audit::AuditHandle;
use crate::model::audit::Entry;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::keys::{META_ROUTE_RULES, RouteKey};
use crate::model::route::{self, IpRules, Route, RouteEntry, RouteSet, RouteSpec};
use crate::ports::{Clock, Entropy, KvError, Lane};
use crate::store::{RowWriter, StoreHandle};
use crate::supervision::{Crash, told_to_crash};

/// The delay before the rows are reread after a failed read or write.
const LOAD_AGAIN: Duration = Duration::from_secs(1);

/// `None` for a delete or a change of the rules.
type ChangeResult = Result<Option<Arc<Route>>, RouteStoreError>;

pub(crate) enum RouteStoreMsg {
    /// Read the rows, unless they have been read meanwhile.
    Load,
    Change(Box<RouteChange>, RpcReplyPort<ChangeResult>),
    AuditedChange(Box<RouteChange>, AuditHandle, RpcReplyPort<ChangeResult>),
    /// Panic, for a drill.
    Crash,
}

impl Crash for RouteStoreMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct RouteStoreArgs {
    pub settings: RoutesSettings,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub store: StoreHandle,
    pub handle: RouteStoreHandle,
}

pub(crate) struct RouteStoreState {
    args: RouteStoreArgs,
    /// The published set.
    set: Arc<RouteSet>,
    unreadable: BTreeMap<String, String>,
    rules_unreadable: Option<String>,
    /// Settled while the fields above match what the store holds durably.
    writer: RowWriter,
    /// The trail of the change in progress.
    audit: Option<AuditHandle>,
}

pub(crate) struct RouteStore;

impl Actor for RouteStore {
    type Msg = RouteStoreMsg;
    type State = RouteStoreState;
    type Arguments = RouteStoreArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<RouteStoreMsg>,
        args: RouteStoreArgs,
    ) -> Result<RouteStoreState, ActorProcessingErr> {
        let mut state = RouteStoreState {
            writer: RowWriter::new(args.store.clone()),
            args,
            set: Arc::default(),
            unreadable: BTreeMap::new(),
            rules_unreadable: None,
            audit: None,
        };
        // Start even if the store is closed: until the routes are loaded, every request gets 503.
        state.load_or_retry(&myself).await;
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<RouteStoreMsg>,
        message: RouteStoreMsg,
        state: &mut RouteStoreState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            RouteStoreMsg::Load => state.load_or_retry(&myself).await,
            RouteStoreMsg::Change(change, reply) => {
                let _ = reply.send(state.change(&myself, *change).await);
            }
            RouteStoreMsg::AuditedChange(change, audit, reply) => {
                state.audit = Some(audit);
                let _ = reply.send(state.change(&myself, *change).await);
                state.audit = None;
            }
            RouteStoreMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

impl RouteStoreState {
    async fn load_or_retry(&mut self, myself: &ActorRef<RouteStoreMsg>) {
        if let Err(error) = self.load().await {
            warn!(%error, "cannot read the routes; retrying");
            myself.send_after(LOAD_AGAIN, || RouteStoreMsg::Load);
        }
    }

    /// Reads every row, unless the state is known to match the store.
    async fn load(&mut self) -> Result<(), KvError> {
        if self.writer.is_settled() {
            return Ok(());
        }

        self.writer.begin_settling().await?;
        // A predecessor may have applied a change and crashed before its fsync.
        self.args.store.sync().await?;

        let rows = rows::read(&self.args.store).await?;
        for (id, why) in &rows.unreadable {
            warn!(%id, %why, "a stored route is unusable; requests that match no other route get 503");
        }
        let (rules, rules_unreadable) = match rows.rules {
            None => (self.args.settings.rules.clone(), None),
            Some(Ok(rules)) => (rules, None),
            Some(Err(why)) => {
                warn!(%why, "the stored IP rules are unusable; every request gets 503");
                (IpRules::default(), Some(why))
            }
        };
        self.unreadable = rows.unreadable;
        self.rules_unreadable = rules_unreadable;
        self.set = Arc::new(RouteSet::new(rows.routes, Arc::new(rules)));

        // Seed only until routes are first published, so that a restart of the actor does not restore a deleted route.
        if self.args.handle.table().now().is_loading {
            self.warn_about_unapplied_settings();
            self.seed().await?;
        }

        let routes = self.set.routes().len();
        let unreadable = self.unreadable.len();
        info!(routes, unreadable, "loaded the routes");
        self.writer.settled();
        self.publish();
        Ok(())
    }

    /// Logs the parts of the configuration that stored rows override.
    fn warn_about_unapplied_settings(&self) {
        let settings = &self.args.settings;
        for (id, spec) in &settings.seed {
            if self.set.routes().get(id).is_some_and(|route| route.spec != *spec) {
                warn!(
                    %id,
                    "a route in routes.seed has no effect, because the stored route differs; to apply it, save the entry as \
                     FILE and run `ankusa ctl routes put {id} FILE`"
                );
            }
        }

        if settings.rules != IpRules::default() && settings.rules != **self.set.rules() {
            warn!(
                "routes.ip_rules has no effect, because the stored rules differ; to apply it, use PUT /admin/ip-rules"
            );
        }
    }

    /// Creates the configured seed routes that do not exist.
    async fn seed(&mut self) -> Result<(), KvError> {
        let mut batch = Batch::default();
        let mut entries = Vec::new();
        let mut set = RouteSet::new(self.set.routes().clone(), Arc::clone(self.set.rules()));
        for (id, spec) in &self.args.settings.seed {
            if self.is_taken(id) {
                continue;
            }
            if let Err(error) = self.check_fits(&set, spec, id) {
                warn!(%id, %error, "skipped a route in routes.seed");
                continue;
            }
            let route = self.next_revision(id.clone(), spec.clone(), None);
            batch.put(Cf::Default, &RouteKey(id).encode(), &route::encode(&route));
            entries.push(self.entry(id, Some(&route)));
            set.insert_new(route);
        }

        if set.routes().len() > self.set.routes().len() {
            let system = self.args.handle.audit.as_ref();
            self.writer.commit_or_sync(system, batch, entries, Lane::Background).await?;
            self.set = Arc::new(set);
        }
        Ok(())
    }

    fn publish(&self) {
        self.args.handle.table().publish(RoutesNow {
            set: Arc::clone(&self.set),
            unreadable: self.unreadable.clone(),
            rules_unreadable: self.rules_unreadable.clone(),
            is_loading: false,
        });
    }

    async fn change(
        &mut self,
        myself: &ActorRef<RouteStoreMsg>,
        change: RouteChange,
    ) -> ChangeResult {
        self.load().await?;
        match change {
            RouteChange::Create { id, spec } => {
                let now_ms = self.args.clock.now_ms();
                let bits = self.args.entropy.bits();
                let id = id.unwrap_or_else(|| route::new_id(now_ms, bits));
                if self.is_taken(&id) {
                    return Err(RouteStoreError::Duplicate { conflicting_id: id });
                }
                self.put(myself, id, *spec).await
            }
            RouteChange::Put { id, spec } => self.put(myself, id, *spec).await,
            RouteChange::Patch { id, patch } => {
                let route = self.readable_route(&id)?;
                let spec = route.spec.patched(patch).map_err(RouteStoreError::Invalid)?;
                self.put(myself, id, spec).await
            }
            RouteChange::Delete { id } => self.delete(myself, id).await,
            RouteChange::Rules(rules) => self.put_rules(myself, rules).await,
        }
    }

    fn is_taken(&self, id: &str) -> bool {
        self.set.routes().contains_key(id) || self.unreadable.contains_key(id)
    }

    fn readable_route(&self, id: &str) -> Result<Arc<Route>, RouteStoreError> {
        if let Some(reason) = self.unreadable.get(id).cloned() {
            return Err(RouteStoreError::Unreadable { id: id.to_owned(), reason });
        }
        self.set.routes().get(id).cloned().ok_or(RouteStoreError::NotFound)
    }

    /// Checks that the route conflicts with no other in `set`, and does not exceed `max_routes`.
    fn check_fits(
        &self,
        set: &RouteSet,
        spec: &RouteSpec,
        id: &str,
    ) -> Result<(), RouteStoreError> {
        if let Some(other) = set.conflicting(spec, id) {
            return Err(RouteStoreError::Duplicate { conflicting_id: other.id.clone() });
        }
        let max_routes = self.args.settings.max_routes;
        if !self.is_taken(id) && set.routes().len() + self.unreadable.len() >= max_routes {
            return Err(RouteStoreError::TooMany { max_routes });
        }
        Ok(())
    }

    /// Builds the route that replaces `before`, or a new one.
    fn next_revision(&self, id: String, spec: RouteSpec, before: Option<&Route>) -> Route {
        let now_ms = self.args.clock.now_ms();
        Route {
            id,
            spec,
            inserted_at_ms: before.map_or(now_ms, |before| before.inserted_at_ms),
            updated_at_ms: now_ms,
            revision: before.map_or(0, |before| before.revision).saturating_add(1),
        }
    }

    async fn put(
        &mut self,
        myself: &ActorRef<RouteStoreMsg>,
        id: String,
        spec: RouteSpec,
    ) -> ChangeResult {
        self.check_fits(&self.set, &spec, &id)?;
        let before = self.set.routes().get(&id);
        let route = self.next_revision(id.clone(), spec, before.map(Arc::as_ref));

        let mut batch = Batch::default();
        batch.put(Cf::Default, &RouteKey(&id).encode(), &route::encode(&route));
        self.write(myself, batch, self.entry(&id, Some(&route))).await?;

        self.unreadable.remove(&id);
        self.set = Arc::new(self.set.with(route));
        info!(route = %id, "a route was written");
        self.publish();
        Ok(self.set.routes().get(&id).cloned())
    }

    async fn delete(&mut self, myself: &ActorRef<RouteStoreMsg>, id: String) -> ChangeResult {
        if !self.is_taken(&id) {
            return Err(RouteStoreError::NotFound);
        }

        let mut batch = Batch::default();
        batch.delete(Cf::Default, &RouteKey(&id).encode());
        self.write(myself, batch, self.entry(&id, None)).await?;

        self.unreadable.remove(&id);
        self.set = Arc::new(self.set.without(&id));
        info!(route = %id, "a route was deleted");
        self.publish();
        Ok(None)
    }

    async fn put_rules(
        &mut self,
        myself: &ActorRef<RouteStoreMsg>,
        rules: IpRules,
    ) -> ChangeResult {
        let mut batch = Batch::default();
        batch.put(Cf::Default, META_ROUTE_RULES, &route::encode_rules(&rules));
        let before = self.rules_unreadable.is_none().then(|| json!(self.set.rules().as_ref()));
        let entry = Entry::new("ip_rules.put", "ip_rules").subjects(before, Some(json!(rules)));
        self.write(myself, batch, entry.detail(json!(rules))).await?;

        self.rules_unreadable = None;
        self.set = Arc::new(self.set.with_rules(rules));
        info!("the IP rules were written");
        self.publish();
        Ok(None)
    }

    /// Describes the change from the current route to `after`.
    fn entry(&self, id: &str, after: Option<&Route>) -> Entry {
        let before = self.set.routes().get(id).map(Arc::as_ref);
        let action = match after {
            None => "route.delete",
            Some(_) if self.is_taken(id) => "route.update",
            Some(_) => "route.create",
        };
        let subject = |route: &Route| json!(route.spec.to_fields());
        let shown = |route: &Route| json!(RouteEntry::from(route));
        Entry::new(action, id)
            .subjects(before.map(subject), after.map(subject))
            .with_changed_keys()
            .revision(before.map_or(0, |before| before.revision).saturating_add(1))
            .entity(after.or(before).map_or_else(|| json!({"id": id}), shown))
    }

    /// Writes a change durably, with its audit row. After a failure the rows are reread.
    async fn write(
        &mut self,
        myself: &ActorRef<RouteStoreMsg>,
        batch: Batch,
        entry: Entry,
    ) -> Result<(), RouteStoreError> {
        let audit = self.audit.as_ref();
        let written = self.writer.commit_or_sync(audit, batch, vec![entry], Lane::Background).await;
        if written.is_err() {
            myself.send_after(LOAD_AGAIN, || RouteStoreMsg::Load);
        }
        Ok(written?)
    }
}
