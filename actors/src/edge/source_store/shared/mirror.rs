//! Keeps the mirror up to date, and publishes its sources.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tracing::{info, warn};

use super::super::secrets::EncodedSpec;
use super::super::{SourceStoreHandle, Undecryptable, build_stored};
use super::SharedStoreState;
use super::repair::LoadedEntries;
use crate::model::kek::EnvelopeError;
use crate::model::shared_source;
use crate::model::stored_secrets::{self, Protection};
use crate::model::stored_source::SourceName;
use crate::ports::{Event, SharedError, SharedHead, SharedSourcesEvent};
use crate::sources::{StoredSource, decode_stored};

/// For this long after a timeout, checks fail without a request. Callers that queued meanwhile would otherwise each wait
/// for a timeout of their own.
const FAIL_FAST: Duration = Duration::from_millis(100);

/// Entries that are built before other tasks, such as acks, get the thread.
const BUILDS_PER_YIELD: usize = 16;

/// One entry, and the source that it defines.
#[derive(Clone)]
pub(super) struct MirrorEntry {
    pub(super) value: Vec<u8>,
    /// 0 if the entry is corrupt.
    pub(super) revision: u64,
    pub(super) protection: Result<Protection, EnvelopeError>,
    /// The reason, if the source is unusable.
    pub(super) source: Result<Arc<StoredSource>, String>,
}

impl MirrorEntry {
    fn is_stale(&self) -> bool {
        self.protection == Ok(Protection::Stale)
    }
}

/// Rebuilds the mirror of an actor that has crashed.
pub(super) fn of_published(handle: &SourceStoreHandle) -> BTreeMap<SourceName, MirrorEntry> {
    let set = handle.table().now();
    let entry = |(name, source): (&SourceName, &Arc<StoredSource>)| {
        let EncodedSpec { value: spec, is_stale } = handle.encode(&source.spec).ok()?;
        let mirrored = MirrorEntry {
            value: shared_source::encode(name, source.revision, &spec),
            revision: source.revision,
            protection: Ok(if is_stale { Protection::Stale } else { Protection::Current }),
            source: Ok(Arc::clone(source)),
        };
        Some((name.clone(), mirrored))
    };
    set.stored.iter().filter_map(entry).collect()
}

impl SharedStoreState {
    /// Like [`Self::catch_up`], and reports the start and the end of an outage.
    pub(super) async fn sync(&mut self) -> Result<(), SharedError> {
        if let Some(error) = &self.check_error
            && error.is_timeout
            && self.checked_at.elapsed() < FAIL_FAST
        {
            return Err(error.clone());
        }

        let result = self.catch_up().await;
        match (&self.check_error, &result) {
            (None, Err(error)) => {
                warn!(%error, "cannot read the shared sources; the loaded ones stay in effect, and changes get 503");
            }
            (Some(_), Ok(())) => info!("the shared sources are readable again"),
            (None, Ok(())) | (Some(_), Err(_)) => {}
        }
        if result.is_err() {
            // After a failover, the same version may stand for other entries.
            self.force_reload();
            self.emit(SharedSourcesEvent::Failed);
        }

        self.checked_at = Instant::now();
        self.check_error = result.clone().err();
        result
    }

    /// Reloads the mirror if the shared store differs from it. The version may also have decreased, after a failover.
    pub(super) async fn catch_up(&mut self) -> Result<(), SharedError> {
        let mut head = self.setup.port.head().await?;
        if self.has_lost_entries(head) {
            head = self.refill(head).await?;
        }
        if self.head != Some(head) {
            self.reload(head).await?;
        }
        self.emit(SharedSourcesEvent::Synced { version: head.version });
        Ok(())
    }

    /// Replaces the mirror by the entries of the shared store, which was at `head` before the call.
    async fn reload(&mut self, head: SharedHead) -> Result<(), SharedError> {
        // The counters come first, so that none is newer than its entry.
        let counters = self.setup.port.counters().await?;
        let entries = self.setup.port.load().await?;

        // A store that was emptied during the scan must not look like one whose sources were deleted.
        let after = self.setup.port.head().await?;
        if after.version < head.version || entries.len() < head.entries.min(after.entries) {
            let message = "the shared sources changed while they were loaded".to_owned();
            return Err(SharedError { message, is_timeout: false });
        }

        // Repair while the old mirror still has the changes that the shared store may have lost.
        let has_gone_back = self.head.is_some_and(|known| head.version < known.version);
        let mut loaded = LoadedEntries { counters, values: entries, has_gone_back };
        self.repair(&mut loaded).await?;
        self.replace_mirror(loaded.values).await;
        self.counters = loaded.counters;

        if self.head.is_none() {
            info!(entries = self.mirror.len(), version = head.version, "loaded the shared sources");
        }
        self.head = Some(head);
        Ok(())
    }

    /// Makes the next check reload the mirror: no real head has this number of entries. The version is kept.
    pub(super) fn force_reload(&mut self) {
        self.head = self.head.map(|head| SharedHead { entries: usize::MAX, ..head });
        self.is_due = true;
    }

    /// Whether the entries have disappeared without a write: by a flush, an eviction or a restart without persistence.
    fn has_lost_entries(&self, head: SharedHead) -> bool {
        let known_version = self.head.map_or(0, |known| known.version);
        let is_unwritten = head.version == 0 || head.version == known_version;
        head.entries == 0 && is_unwritten && !self.mirror.is_empty()
    }

    /// Writes the mirror into the empty shared store, and returns the new head.
    async fn refill(&self, lost: SharedHead) -> Result<SharedHead, SharedError> {
        let entries: Vec<(String, &[u8])> = self
            .mirror
            .iter()
            .map(|(name, entry)| (name.source_id(), entry.value.as_slice()))
            .collect();
        let version = self.head.unwrap_or(lost).version + 1;
        self.setup.port.refill(&entries, version).await?;
        warn!(
            sources = entries.len(),
            "Redis had lost the shared sources, so this node wrote its copy back; enable persistence in Redis"
        );
        self.emit(SharedSourcesEvent::Refilled);
        self.setup.port.head().await
    }

    /// Replaces and publishes the mirror. Only the entries whose values have changed are built again.
    async fn replace_mirror(&mut self, entries: BTreeMap<String, Vec<u8>>) {
        let mut mirror = BTreeMap::new();
        let mut built = 0_usize;
        for (id, value) in entries {
            let Some(name) = shared_source::name_of(&id) else {
                warn!(id = %id.escape_debug(), "skipped a shared source whose id is invalid");
                continue;
            };
            let entry = match self.mirror.remove(&name) {
                Some(known) if known.value == value => known,
                known => {
                    built += 1;
                    if built.is_multiple_of(BUILDS_PER_YIELD) {
                        tokio::task::yield_now().await;
                    }
                    self.read_changed(&name, value, known.as_ref())
                }
            };
            mirror.insert(name, entry);
        }

        self.mirror = mirror;
        self.stale_entries = self.stale().count();
        self.publish();
    }

    /// Builds the entries again without the shared store, which may be down.
    pub(super) async fn rebuild(&mut self) {
        let readable = self.mirror.iter().filter(|(_, entry)| entry.protection.is_ok());
        let entries: Vec<_> =
            readable.map(|(name, entry)| (name.clone(), entry.value.clone())).collect();
        for (built, (name, value)) in entries.into_iter().enumerate() {
            if built.is_multiple_of(BUILDS_PER_YIELD) {
                tokio::task::yield_now().await;
            }
            let entry = self.read_changed(&name, value, None);
            self.mirror.insert(name, entry);
        }
        self.publish();
    }

    /// Reads a changed entry, and logs why it is unusable.
    pub(super) fn read_changed(
        &self,
        name: &SourceName,
        value: Vec<u8>,
        known: Option<&MirrorEntry>,
    ) -> MirrorEntry {
        let mut entry = self.read(name, value, known);
        let Err(why) = &entry.source else { return entry };
        let source = name.source_id();

        // During a key rotation, another node may use the new key before this one has it.
        let is_undecryptable = entry.protection.is_err();
        if is_undecryptable && let Some(MirrorEntry { source: Ok(previous), .. }) = known {
            warn!(source, %why, "cannot decrypt a shared source; its previous definition stays in effect");
            entry.source = Ok(Arc::clone(previous));
        } else {
            warn!(source, %why, "a shared source is unusable; its hooks get 503");
        }
        entry
    }

    /// Decodes an entry. A definition that equals the `known` one keeps its sinks, with their connections.
    pub(super) fn read(
        &self,
        name: &SourceName,
        value: Vec<u8>,
        known: Option<&MirrorEntry>,
    ) -> MirrorEntry {
        let Some((revision, spec)) = shared_source::decode(name, &value) else {
            let source = Err("its value is not an entry of this source".to_owned());
            return MirrorEntry {
                value,
                revision: 0,
                protection: Ok(Protection::Unreadable),
                source,
            };
        };

        let row = match stored_secrets::decrypt(&spec, self.args.handle.keys()) {
            Ok(row) => row,
            Err(reason) => {
                let source = Err(format!("cannot decrypt a secret: {reason}"));
                return MirrorEntry { value, revision, protection: Err(reason), source };
            }
        };

        let builder = self.args.setup.builder.as_ref();
        let source = decode_stored(builder, name, &row.json).and_then(|mut spec| {
            builder.resolve(&mut spec);
            match known.and_then(|known| known.source.as_ref().ok()) {
                Some(same) if same.revision == revision && same.spec == spec => {
                    Ok(Arc::clone(same))
                }
                Some(_) | None => build_stored(builder, name.clone(), spec, revision),
            }
        });
        MirrorEntry { value, revision, protection: Ok(row.protection), source }
    }

    /// Applies this node's own write, after which the shared store was at `head`.
    pub(super) fn written(
        &mut self,
        name: &SourceName,
        entry: Option<MirrorEntry>,
        counter: u64,
        head: SharedHead,
    ) {
        self.counters.insert(name.source_id(), counter);
        if entry.as_ref().is_some_and(MirrorEntry::is_stale) {
            self.stale_entries += 1;
        }
        let old = match entry {
            Some(entry) => self.mirror.insert(name.clone(), entry),
            None => self.mirror.remove(name),
        };
        if old.as_ref().is_some_and(MirrorEntry::is_stale) {
            self.stale_entries = self.stale_entries.saturating_sub(1);
        }

        // The mirror is up to date only if no other node has written since it last was.
        if self.head.is_some_and(|known| known.version + 1 == head.version) {
            self.head = Some(head);
            self.emit(SharedSourcesEvent::Synced { version: head.version });
        } else {
            let version = self.head.map_or(0, |known| known.version).max(head.version);
            self.head = Some(SharedHead { version, ..head });
            self.force_reload();
            self.wake.ring();
        }
    }

    pub(super) fn publish(&self) {
        let mut usable = BTreeMap::new();
        let mut unreadable = BTreeMap::new();
        for (name, entry) in &self.mirror {
            match &entry.source {
                Ok(source) => drop(usable.insert(name.clone(), Arc::clone(source))),
                Err(why) => drop(unreadable.insert(name.clone(), why.clone())),
            }
        }
        self.args.events.emit(&Event::SourcesNeedingRewrap { sources: self.stale_entries });
        self.args.publish(&usable, &unreadable);
    }

    /// Publishes this node's own change, after which the source is readable or gone.
    pub(super) fn publish_one(&self, name: &SourceName) {
        let source = self.mirror.get(name).and_then(|entry| entry.source.as_ref().ok());
        if self.args.publish_one(name, source) {
            self.args.events.emit(&Event::SourcesNeedingRewrap { sources: self.stale_entries });
        } else {
            self.publish();
        }
    }

    pub(super) fn stale(&self) -> impl Iterator<Item = &SourceName> {
        self.mirror.iter().filter(|(_, entry)| entry.is_stale()).map(|(name, _)| name)
    }

    pub(super) fn warn_of_stale(&self) {
        self.args.handle.warn_of_stale(self.stale().count());
    }

    pub(super) fn undecryptable(&self) -> Vec<Undecryptable> {
        let failed = |(name, entry): (&SourceName, &MirrorEntry)| {
            Some(Undecryptable {
                source_id: name.source_id(),
                reason: entry.protection.clone().err()?,
            })
        };
        self.mirror.iter().filter_map(failed).collect()
    }

    /// Emits an event. That of a check also sets whether the shared store counts as down.
    pub(super) fn emit(&self, event: SharedSourcesEvent) {
        if event != SharedSourcesEvent::Refilled {
            self.args.handle.is_down.send_replace(event == SharedSourcesEvent::Failed);
        }
        self.args.events.emit(&Event::SharedSources(event));
    }
}
