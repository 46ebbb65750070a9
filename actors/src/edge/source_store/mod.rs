//! Maintains the sources managed through the API: their rows in the store, and the published set.
//!
//! A change is durable before it is visible, and visible to every reader before the caller gets a reply. A failed write
//! may still have landed, so the rows are reread after the store has been reopened.
//!
//! Unreadable rows are kept. Their names stay in use and their hooks get 503, until the API replaces or deletes them.
//! A row that no key decrypts fails the boot instead. If the store could not be read at boot, it is found by a later
//! load, and is treated as unreadable.
//!
//! * **Owns:** no state other than its rows. While it is down, the last published sources remain in use.
//! * **Talks to:** the store and Audit; wakes Dispatch.
//! * **Supervised by:** `services`, one_for_one.

mod handle;
mod rewrap;
mod rows;
mod secrets;
mod shared;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use serde_json::{Value, json};
use tracing::{info, warn};

pub use handle::{SourceChange, SourceStoreError, SourceStoreHandle};
pub(crate) use rewrap::RewrapProgress;
pub use rewrap::{RewrapError, Rewrapped, Undecryptable, rewrap_offline};
pub use secrets::SecretsSetup;
pub use shared::SharedSetup;
pub(crate) use shared::{SharedStore, SharedStoreArgs};

use self::secrets::EncodedSpec;
use crate::audit::AuditHandle;
use crate::dispatch::DispatchHandle;
use crate::model::audit::Entry;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::keys::{SourceKey, SourceRevisionKey, decimal_value};
use crate::model::source::SourceSpec;
use crate::model::stored_source::SourceName;
use crate::ports::{Event, Events, KvError, Lane};
use crate::sources::{BuildSource, StoreSetup, StoredSource};
use crate::store::{RowWriter, StoreHandle};
use crate::supervision::{Crash, told_to_crash};

/// The delay before the rows are reread after a failed read or write.
const LOAD_AGAIN: Duration = Duration::from_secs(1);

/// The time that readers get to release the old definition of a source.
const RELEASE_AFTER: Duration = Duration::from_secs(1);

/// `None` if the deleted source was unreadable.
type ChangeResult = Result<Option<Arc<StoredSource>>, SourceStoreError>;

/// The source's current revision. `None` if it does not exist yet.
type CheckResult = Result<Option<u64>, SourceStoreError>;

/// The kind of a change of one source.
#[derive(Clone, Copy)]
enum ChangeKind {
    Created,
    Updated,
    Deleted,
}

impl ChangeKind {
    /// Returns the kind from whether the source exists before and after the change.
    const fn between(existed: bool, exists: bool) -> Self {
        match (existed, exists) {
            (_, false) => Self::Deleted,
            (true, true) => Self::Updated,
            (false, true) => Self::Created,
        }
    }

    /// The name in logs and events.
    const fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Updated => "updated",
            Self::Deleted => "deleted",
        }
    }

    const fn audit_action(self) -> &'static str {
        match self {
            Self::Created => "source.create",
            Self::Updated => "source.update",
            Self::Deleted => "source.delete",
        }
    }
}

pub(crate) enum SourceStoreMsg {
    /// Read the rows, unless they have been read meanwhile.
    Load,
    /// The timer that releases old definitions, and checks the shared store.
    Tick,
    /// Reply once the published sources are up to date.
    Refresh(RpcReplyPort<Result<(), SourceStoreError>>),
    /// Build every source again, because the builder's rules have changed.
    Rebuild(RpcReplyPort<()>),
    Change(Box<SourceChange>, RpcReplyPort<ChangeResult>),
    AuditedChange(Box<SourceChange>, AuditHandle, RpcReplyPort<ChangeResult>),
    /// Check the conditions of a change, for a dry run.
    Check(Box<SourceChange>, RpcReplyPort<CheckResult>),
    /// Rewrap one batch of rows.
    Rewrap(
        Box<RewrapProgress>,
        Option<AuditHandle>,
        RpcReplyPort<Result<RewrapProgress, RewrapError>>,
    ),
    /// Panic, for a drill.
    Crash,
}

impl Crash for SourceStoreMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct SourceStoreArgs {
    pub setup: StoreSetup,
    pub events: Arc<dyn Events>,
    pub store: StoreHandle,
    pub dispatch: DispatchHandle,
    pub handle: SourceStoreHandle,
}

pub(crate) struct SourceStoreState {
    args: SourceStoreArgs,
    stored: BTreeMap<SourceName, Arc<StoredSource>>,
    unreadable: BTreeMap<SourceName, String>,
    /// The sources that no key decrypted at the last load.
    undecryptable: Vec<Undecryptable>,
    /// The sources with a secret in plaintext or under a previous key.
    stale: BTreeSet<SourceName>,
    /// The last revision of every name, including deleted ones.
    revisions: BTreeMap<SourceName, u64>,
    /// Settled while the fields above match what the store holds durably.
    writer: RowWriter,
    /// The trail of the change in progress.
    audit: Option<AuditHandle>,
    /// A `Tick` is scheduled.
    has_timer: bool,
    /// The next load must build every source again, even if the rows are unchanged.
    must_rebuild: bool,
}

pub(crate) struct SourceStore;

impl Actor for SourceStore {
    type Msg = SourceStoreMsg;
    type State = SourceStoreState;
    type Arguments = SourceStoreArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<SourceStoreMsg>,
        args: SourceStoreArgs,
    ) -> Result<SourceStoreState, ActorProcessingErr> {
        let mut state = SourceStoreState {
            writer: RowWriter::new(args.store.clone()),
            args,
            stored: BTreeMap::new(),
            unreadable: BTreeMap::new(),
            undecryptable: Vec::new(),
            stale: BTreeSet::new(),
            revisions: BTreeMap::new(),
            audit: None,
            has_timer: false,
            must_rebuild: false,
        };

        let is_boot = state.args.handle.table().now().is_loading;
        // Start even if the store is closed: until the rows are loaded, hooks for these sources are rejected.
        state.load_or_retry(&myself).await;
        if is_boot {
            state.args.handle.check_decrypted(&state.undecryptable)?;
        }
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<SourceStoreMsg>,
        message: SourceStoreMsg,
        state: &mut SourceStoreState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            SourceStoreMsg::Load => state.load_or_retry(&myself).await,
            SourceStoreMsg::Tick => {
                state.has_timer = false;
                if !state.args.handle.table().update_spares() {
                    state.set_timer(&myself);
                }
            }
            SourceStoreMsg::Refresh(reply) => {
                let _ = reply.send(state.load().await.map_err(Into::into));
            }
            SourceStoreMsg::Rebuild(reply) => {
                state.must_rebuild = true;
                state.load_or_retry(&myself).await;
                let _ = reply.send(());
            }
            SourceStoreMsg::Change(change, reply) => {
                let _ = reply.send(state.change(&myself, *change).await);
            }
            SourceStoreMsg::AuditedChange(change, audit, reply) => {
                state.audit = Some(audit);
                let _ = reply.send(state.change(&myself, *change).await);
                state.audit = None;
            }
            SourceStoreMsg::Check(change, reply) => {
                let _ = reply.send(state.check(&change).await);
            }
            SourceStoreMsg::Rewrap(progress, audit, reply) => {
                let _ = reply.send(state.rewrap_batch(&myself, *progress, audit).await);
            }
            SourceStoreMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

impl SourceStoreState {
    async fn load_or_retry(&mut self, myself: &ActorRef<SourceStoreMsg>) {
        if let Err(error) = self.load().await {
            warn!(%error, "cannot read the runtime sources; retrying");
            myself.send_after(LOAD_AGAIN, || SourceStoreMsg::Load);
        }
    }

    /// Reads every row, unless the state is known to match the store.
    async fn load(&mut self) -> Result<(), KvError> {
        if self.writer.is_settled() && !self.must_rebuild {
            return Ok(());
        }

        self.writer.begin_settling().await?;
        // A predecessor may have applied a change and crashed before its fsync.
        self.args.store.sync().await?;

        let builder = self.args.setup.builder.as_ref();
        let rows = rows::read(&self.args.store, self.args.handle.keys(), builder).await?;
        self.revisions = rows.revisions;
        self.unreadable = rows.unreadable;
        self.undecryptable = rows.undecryptable;
        self.stale = rows.stale;

        // A spec that cannot be built is as unusable as one that cannot be read.
        self.stored.clear();
        for (name, spec) in rows.specs {
            let revision = self.revisions.get(&name).copied().unwrap_or(1);
            match build_stored(builder, name.clone(), spec, revision) {
                Ok(source) => drop(self.stored.insert(name, source)),
                Err(why) => drop(self.unreadable.insert(name, why)),
            }
        }

        for (name, why) in &self.unreadable {
            warn!(tenant = %name.tenant, name = %name.name, %why, "a stored source is unusable; its hooks get 503");
        }
        let sources = self.stored.len();
        let unreadable = self.unreadable.len();
        info!(sources, unreadable, "loaded the runtime sources");
        self.args.handle.warn_of_stale(self.stale.len());
        self.report_stale();

        self.writer.settled();
        self.must_rebuild = false;
        self.args.publish(&self.stored, &self.unreadable);
        Ok(())
    }

    async fn change(
        &mut self,
        myself: &ActorRef<SourceStoreMsg>,
        change: SourceChange,
    ) -> ChangeResult {
        self.check(&change).await?;
        match change {
            SourceChange::Create { name, spec } => {
                self.put(myself, name, *spec, ChangeKind::Created).await
            }
            SourceChange::Replace { name, spec, .. } => {
                self.put(myself, name, *spec, ChangeKind::Updated).await
            }
            SourceChange::Delete { name, .. } => self.delete(myself, name).await,
        }
    }

    /// Checks the conditions of a change against the current rows.
    async fn check(&mut self, change: &SourceChange) -> CheckResult {
        self.load().await?;
        match change {
            SourceChange::Create { name, .. } => {
                if self.exists(name) {
                    return Err(SourceStoreError::Exists);
                }
                let max_sources = self.args.setup.max_sources;
                if self.stored.len() + self.unreadable.len() >= max_sources {
                    return Err(SourceStoreError::TooMany { max_sources });
                }
                Ok(None)
            }
            SourceChange::Replace { name, expected, .. }
            | SourceChange::Delete { name, expected } => {
                self.check_revision(name, *expected)?;
                Ok(Some(self.revision(name)))
            }
        }
    }

    /// Whether the source exists, readable or not.
    fn exists(&self, name: &SourceName) -> bool {
        self.stored.contains_key(name) || self.unreadable.contains_key(name)
    }

    /// The last revision under this name; 0 if the name was never used.
    fn revision(&self, name: &SourceName) -> u64 {
        match self.revisions.get(name) {
            Some(revision) => *revision,
            None if self.exists(name) => 1,
            None => 0,
        }
    }

    /// Checks that the source exists, readable or not, and is at the expected revision.
    fn check_revision(
        &self,
        name: &SourceName,
        expected: Option<u64>,
    ) -> Result<(), SourceStoreError> {
        if !self.exists(name) {
            return Err(SourceStoreError::NotFound);
        }
        let revision = self.revision(name);
        match expected {
            Some(expected) if expected != revision => {
                Err(SourceStoreError::RevisionMismatch { revision })
            }
            Some(_) | None => Ok(()),
        }
    }

    async fn put(
        &mut self,
        myself: &ActorRef<SourceStoreMsg>,
        name: SourceName,
        spec: SourceSpec,
        kind: ChangeKind,
    ) -> ChangeResult {
        // Encode and build first, so that an invalid spec writes nothing.
        let revision = self.revision(&name).saturating_add(1);
        let spec = SourceSpec { tenant: name.tenant.clone(), ..spec };
        let EncodedSpec { value, is_stale } = self.args.handle.encode(&spec)?;
        let source = build_stored(self.args.setup.builder.as_ref(), name.clone(), spec, revision)
            .map_err(SourceStoreError::Invalid)?;

        let batch = change_batch(&name, Some(&value), revision);
        let entry = self.args.entry(&name, kind, self.stored.get(&name), Some(&source));
        self.write(myself, batch, entry.revision(revision)).await?;

        self.revisions.insert(name.clone(), revision);
        self.stored.insert(name.clone(), Arc::clone(&source));
        self.set_stale(&name, is_stale);
        self.announce(myself, &name, kind);
        Ok(Some(source))
    }

    async fn delete(
        &mut self,
        myself: &ActorRef<SourceStoreMsg>,
        name: SourceName,
    ) -> ChangeResult {
        // Keep the revision, so that a later source with this name continues from it. A lifecycle event needs one of its own.
        let mut revision = self.revision(&name);
        if self.audit.as_ref().is_some_and(AuditHandle::publishes) {
            revision = revision.saturating_add(1);
        }

        let batch = change_batch(&name, None, revision);
        let entry = self.args.entry(&name, ChangeKind::Deleted, self.stored.get(&name), None);
        self.write(myself, batch, entry.revision(revision)).await?;

        self.revisions.insert(name.clone(), revision);
        let removed = self.stored.remove(&name);
        self.set_stale(&name, false);
        self.announce(myself, &name, ChangeKind::Deleted);
        Ok(removed)
    }

    /// Writes a change durably, with its audit row. After a failure the rows are reread.
    async fn write(
        &mut self,
        myself: &ActorRef<SourceStoreMsg>,
        batch: Batch,
        entry: Entry,
    ) -> Result<(), SourceStoreError> {
        let audit = self.audit.as_ref();
        let written = self.writer.commit_or_sync(audit, batch, vec![entry], Lane::Background).await;
        if written.is_err() {
            myself.send_after(LOAD_AGAIN, || SourceStoreMsg::Load);
        }
        Ok(written?)
    }

    /// Publishes a change. The source is now readable or gone.
    fn announce(&mut self, myself: &ActorRef<SourceStoreMsg>, name: &SourceName, kind: ChangeKind) {
        self.unreadable.remove(name);
        self.args.announce(name, kind);
        if !self.args.publish_one(name, self.stored.get(name)) {
            self.args.publish(&self.stored, &self.unreadable);
        }
        self.set_timer(myself);
    }

    fn set_timer(&mut self, myself: &ActorRef<SourceStoreMsg>) {
        if !self.has_timer {
            self.has_timer = true;
            myself.send_after(RELEASE_AFTER, || SourceStoreMsg::Tick);
        }
    }
}

impl SourceStoreArgs {
    fn publish(
        &self,
        stored: &BTreeMap<SourceName, Arc<StoredSource>>,
        unreadable: &BTreeMap<SourceName, String>,
    ) {
        let ids: Vec<String> = stored.keys().map(SourceName::source_id).collect();
        // Emit first, so that the metrics know these sources before any hook is counted for them.
        self.events.emit(&Event::Sources { ids: &ids, unreadable: unreadable.len() });
        self.handle.table().publish_stored(stored, unreadable);
        self.dispatch.wake();
    }

    /// Publishes an announced change without visiting the other sources. Returns false if all must be published instead.
    fn publish_one(&self, name: &SourceName, source: Option<&Arc<StoredSource>>) -> bool {
        let table = self.handle.table();
        if !self.events.follows_source_changes()
            || table.look(|set| set.is_loading || set.unreadable.contains_key(name))
        {
            return false;
        }
        table.publish_one(name, source);
        self.dispatch.wake();
        true
    }

    fn announce(&self, name: &SourceName, kind: ChangeKind) {
        let id = name.source_id();
        let what = kind.as_str();
        info!(source = %id, what, "a source was changed");
        self.events.emit(&Event::SourceChanged { source_id: &id, what });
    }

    /// Describes a change for the audit trail.
    fn entry(
        &self,
        name: &SourceName,
        kind: ChangeKind,
        before: Option<&Arc<StoredSource>>,
        after: Option<&Arc<StoredSource>>,
    ) -> Entry {
        let subject = |source: &Arc<StoredSource>| json!(source.spec);
        Entry::new(kind.audit_action(), name.source_id())
            .tenant(&name.tenant)
            .subjects(before.map(subject), after.map(subject))
            .with_changed_keys()
            .entity(self.entity(name, after.or(before)))
    }

    /// The data of a source's lifecycle event.
    fn entity(&self, name: &SourceName, source: Option<&Arc<StoredSource>>) -> Value {
        let identity =
            || json!({"tenant": name.tenant, "name": name.name, "source_id": name.source_id()});
        source.and_then(|source| self.setup.builder.describe(source)).unwrap_or_else(identity)
    }
}

/// Returns the batch that stores a source's row, or deletes it if `value` is `None`, and stores its revision.
fn change_batch(name: &SourceName, value: Option<&[u8]>, revision: u64) -> Batch {
    let mut batch = Batch::default();
    let key = SourceKey { tenant: &name.tenant, name: &name.name }.encode();
    match value {
        Some(value) => batch.put(Cf::Default, &key, value),
        None => batch.delete(Cf::Default, &key),
    }
    let revision_key = SourceRevisionKey { tenant: &name.tenant, name: &name.name }.encode();
    batch.put(Cf::Default, &revision_key, &decimal_value(revision));
    batch
}

fn build_stored(
    builder: &dyn BuildSource,
    name: SourceName,
    mut spec: SourceSpec,
    revision: u64,
) -> Result<Arc<StoredSource>, String> {
    builder.resolve(&mut spec);
    let source = Arc::new(builder.build(&name.source_id(), &spec)?);
    Ok(Arc::new(StoredSource { name, revision, spec, source }))
}
