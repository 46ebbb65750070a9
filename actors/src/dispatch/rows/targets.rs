//! Binds a row to the sink that it is delivered to. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::pauses::Pauses;
use super::sink_ref::SinkRef;
use crate::model::pull::QueueId;
use crate::model::sink_binding::RowSink;
use crate::model::sink_policy::{MAX_RETRY_MS, SinkPolicy};
use crate::model::stored_source::SourceName;
use crate::ports::Sink;
use crate::sources::{Found, Source, SourceSet};
use crate::tallies::Tallies;

/// One sink of one source. Each target has its own overflow queues and circuit breaker. It also has its own limits, unless it
/// shares those of a destination.
pub(crate) struct SinkTarget {
    /// Identifies this definition of the sink. Keys rise, and are never reused.
    pub(crate) key: usize,
    /// Identifies its limits in the scheduler: `key`, or that of its destination, which lasts across definitions.
    pub(crate) limits_key: usize,
    /// The sink's id for operators.
    pub(crate) id: String,
    /// The sink's position in its source.
    index: usize,
    pub(crate) source: Arc<Source>,
    pub(crate) sink: Arc<dyn Sink>,
    pub(crate) policy: SinkPolicy,
    /// Set for a pull sink.
    pub(crate) queue: Option<QueueId>,
    pub(crate) overflows: OverflowQueues,
    /// The sink is disabled.
    is_off: bool,
}

impl SinkTarget {
    pub(crate) fn is_enabled(&self) -> bool {
        !self.is_off && !self.source.switches.is_off
    }

    /// Returns `key` if the target shares a destination. That identifies its own state among the destination's.
    pub(crate) fn member(&self) -> Option<usize> {
        (self.limits_key != self.key).then_some(self.key)
    }

    /// Whether it delivers to the same place as an earlier definition.
    pub(crate) fn has_address_of(&self, other: &Self) -> bool {
        self.sink.destination() == other.sink.destination()
            && self.source.selector().address(self.index)
                == other.source.selector().address(other.index)
    }

    /// Whether it is the sink of its source's `reply`.
    pub(crate) fn replies(&self) -> bool {
        self.source.replies_through(self.index)
    }

    /// Whether some of its hooks may be interactive.
    pub(crate) fn has_interactive(&self) -> bool {
        self.replies() && self.source.selector().has_interactive()
    }

    /// Whether newer hooks supersede its rows.
    pub(crate) fn is_latest(&self) -> bool {
        self.source.lanes.is_latest(self.index)
    }

    pub(crate) fn sink_ref(&self) -> SinkRef<'_> {
        SinkRef { source: &self.source, index: self.index, sink: self.sink.as_ref() }
    }
}

/// The queues of the rows that exceed a sink's share, or that its circuit breaker holds.
#[derive(Clone, Copy)]
pub(crate) struct OverflowQueues {
    /// It is also the pull queue of a pull sink, so a change of the type moves no row.
    live: QueueId,
    /// For the rows that [give way](super::job::gives_way) to the others.
    giving_way: QueueId,
}

impl OverflowQueues {
    pub(crate) const fn of_row(self, gives_way: bool) -> QueueId {
        if gives_way { self.giving_way } else { self.live }
    }

    pub(crate) const fn both(self) -> [QueueId; 2] {
        [self.live, self.giving_way]
    }
}

/// The targets of all sources.
#[derive(Default)]
pub(crate) struct SinkTargets {
    set: Arc<SourceSet>,
    pub(crate) pauses: Arc<Pauses>,
    /// Read for the paths that have fitted, if a row is unrouted.
    pub(crate) tallies: Tallies,
    by_source: BTreeMap<String, Vec<Arc<SinkTarget>>>,
    /// The targets of enabled sources, by owner and key. Disabled sinks are included, because they also get rows.
    by_tenant: BTreeMap<String, BTreeMap<usize, Arc<SinkTarget>>>,
    /// The number of targets.
    count: usize,
    /// The number of sources that have a sink with `latest`.
    sources_with_latest: usize,
    /// The number of targets with `delay_ms`.
    delayed: usize,
    /// The queues of all targets.
    queues: BTreeSet<QueueId>,
    /// [`crate::dispatch::DispatchArgs::url_tenants`].
    pub(crate) url_tenants: bool,
    /// The [`SinkTarget::limits_key`] of each destination that a sink has referred to, by its name and its type.
    destination_keys: BTreeMap<(String, &'static str), usize>,
    next_key: usize,
    /// The first key that [`SinkTargets::take_new_stored`] has not examined.
    first_new_key: usize,
}

/// The difference between two sets of sources. A changed source has targets in both lists.
#[derive(Default)]
pub(crate) struct TargetChanges {
    /// The ids of the sources that were added, changed or removed.
    pub(crate) source_ids: Vec<String>,
    pub(crate) removed: Vec<Arc<SinkTarget>>,
    pub(crate) added: Vec<Arc<SinkTarget>>,
}

/// The reason that a row cannot be bound to a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum UnboundReason {
    /// The sink or its source is missing or disabled. The text becomes the dead-letter reason.
    Gone(String),
    /// The sink may exist, but its source cannot be read now, or its destination is missing.
    Waits(&'static str),
    /// An operator has paused the sink. The rows of a pull sink wait in its queue instead.
    Paused,
}

fn count_delayed(targets: &[Arc<SinkTarget>]) -> usize {
    targets.iter().filter(|target| target.policy.delay_ms.is_some()).count()
}

impl SinkTargets {
    pub(crate) fn new(set: Arc<SourceSet>) -> Self {
        let mut targets = Self::default();
        targets.follow(set);
        targets
    }

    /// Adopts the current sources, and returns `None` if the set is the same. An unchanged source keeps its targets, and so
    /// its circuit breakers. A changed source gets new targets, so earlier failures no longer count.
    pub(crate) fn follow(&mut self, set: Arc<SourceSet>) -> Option<TargetChanges> {
        if Arc::ptr_eq(&set, &self.set) {
            return None;
        }
        let before = std::mem::replace(&mut self.set, Arc::clone(&set));

        // If the set does not record which sources have changed, compare them all.
        let ids: BTreeSet<String> = match set.changes_since(&before) {
            Some(names) => names.map(SourceName::source_id).collect(),
            None => {
                let all = before.sources.iter().chain(set.sources.iter());
                all.map(|source| source.id.clone()).collect()
            }
        };

        let mut changes = TargetChanges::default();
        for id in &ids {
            let old = before.sources.get(id);
            let new = set.sources.get(id);
            if old.map(Arc::as_ptr) == new.map(Arc::as_ptr) {
                continue;
            }
            changes.source_ids.push(id.clone());

            // Remove first, so that the new targets can get the same queues.
            if let Some(old) = old {
                changes.removed.extend(self.remove(old));
            }
            if let Some(new) = new {
                changes.added.extend(self.add(new));
            }
        }
        Some(changes)
    }

    fn add(&mut self, source: &Arc<Source>) -> Vec<Arc<SinkTarget>> {
        let targets = self.targets_of(source);
        self.count += targets.len();
        self.delayed += count_delayed(&targets);
        self.sources_with_latest += usize::from(source.lanes.has_latest());
        if !source.switches.is_off {
            for target in &targets {
                let of_owner = self.by_tenant.entry(source.tenant.clone()).or_default();
                of_owner.insert(target.key, Arc::clone(target));
            }
        }
        self.by_source.insert(source.id.clone(), targets.clone());
        targets
    }

    fn remove(&mut self, source: &Source) -> Vec<Arc<SinkTarget>> {
        let targets = self.by_source.remove(&source.id).unwrap_or_default();
        let mut of_owner = self.by_tenant.remove(&source.tenant).unwrap_or_default();
        self.count -= targets.len();
        self.delayed -= count_delayed(&targets);
        self.sources_with_latest -= usize::from(source.lanes.has_latest());
        for target in &targets {
            of_owner.remove(&target.key);
            for queue in target.overflows.both() {
                self.queues.remove(&queue);
            }
        }
        if !of_owner.is_empty() {
            self.by_tenant.insert(source.tenant.clone(), of_owner);
        }
        targets
    }

    fn targets_of(&mut self, source: &Arc<Source>) -> Vec<Arc<SinkTarget>> {
        let sinks = source.sinks.iter().enumerate();
        sinks.map(|(index, sink)| self.new_target(source, index, sink)).collect()
    }

    fn new_target(
        &mut self,
        source: &Arc<Source>,
        index: usize,
        sink: &Arc<dyn Sink>,
    ) -> Arc<SinkTarget> {
        let sink_ref = SinkRef { source, index, sink: sink.as_ref() };
        let key = self.new_key();
        let limits_key = self.key_of_destination(sink_ref).unwrap_or(key);
        let id = sink_ref.id();
        let is_pulled = sink.pulled().is_some() && sink.name().is_some();

        // A consumer knows a pull queue by its name. The queues of another sink stay the same when it is moved or renamed.
        let queue_name = if is_pulled { id.clone() } else { sink_ref.first_id() };
        let overflows = OverflowQueues {
            live: self.new_queue(&source.id, queue_name.clone()),
            giving_way: self.new_queue(&source.id, format!("{queue_name}/replayed")),
        };

        Arc::new(SinkTarget {
            key,
            limits_key,
            id,
            index,
            source: Arc::clone(source),
            sink: Arc::clone(sink),
            policy: sink.policy(),
            queue: is_pulled.then_some(overflows.live),
            overflows,
            is_off: source.switches.sinks_off.contains(&index),
        })
    }

    const fn new_key(&mut self) -> usize {
        self.next_key += 1;
        self.next_key - 1
    }

    fn key_of_destination(&mut self, sink: SinkRef<'_>) -> Option<usize> {
        let destination = (sink.destination_name()?.to_owned(), sink.sink.kind());
        let key =
            self.destination_keys.get(&destination).copied().unwrap_or_else(|| self.new_key());
        self.destination_keys.insert(destination, key);
        Some(key)
    }

    /// Two names can have one hash. The later queue then gets another id, so that no two sinks share their rows.
    fn new_queue(&mut self, source_id: &str, mut name: String) -> QueueId {
        loop {
            let queue = QueueId::of(source_id, &name);
            if self.queues.insert(queue) {
                return queue;
            }
            name.push('/');
        }
    }

    /// The pull queue of the sink with exactly this source and name.
    pub(crate) fn queue(&self, source_id: &str, sink: &str) -> Option<QueueId> {
        self.of_source(source_id).iter().find(|target| target.id == sink)?.queue
    }

    pub(crate) fn has_queue(&self, queue: &QueueId) -> bool {
        self.queues.contains(queue)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<SinkTarget>> {
        self.by_source.values().flatten()
    }

    /// Whether any sink has `latest`.
    pub(crate) const fn has_latest(&self) -> bool {
        self.sources_with_latest > 0
    }

    /// Whether any sink has `delay_ms`.
    pub(crate) const fn has_delay(&self) -> bool {
        self.delayed > 0
    }

    /// Whether a tenant of this sink can have rows of another one.
    pub(crate) fn has_siblings(&self, target: &SinkTarget) -> bool {
        self.by_tenant.get(&target.source.tenant).is_some_and(|all| all.len() > 1)
            || (self.url_tenants && self.count > 1)
    }

    /// The longest wait that a sink's own `retry` can give a row, in milliseconds. Assumes the maximum while a source is
    /// unknown.
    pub(crate) fn longest_retry_ms(&self) -> u64 {
        if self.set.is_loading || !self.set.unreadable.is_empty() {
            return MAX_RETRY_MS;
        }
        let waits = self
            .all()
            .filter_map(|target| target.policy.retry.max_ms.or(target.policy.retry.base_ms));
        waits.max().unwrap_or(0)
    }

    /// The targets of API-managed sources that were created or changed since the last call.
    pub(crate) fn take_new_stored(&mut self) -> impl Iterator<Item = &Arc<SinkTarget>> {
        let first_new_key = std::mem::replace(&mut self.first_new_key, self.next_key);

        // Usually there is no new target, and no source has to be visited.
        let max_sources = if first_new_key < self.next_key { usize::MAX } else { 0 };
        let stored = self.set.stored.values().take(max_sources);
        let targets = stored.filter_map(|stored| self.by_source.get(&stored.source.id)).flatten();
        targets.filter(move |target| target.key >= first_new_key)
    }

    /// The current target of the sink that a removed target was for.
    pub(crate) fn successor(&self, old: &SinkTarget) -> Option<&SinkTarget> {
        let targets = self.of_source(&old.source.id);
        let current_source = &targets.first()?.source;
        let index = old.sink_ref().position_in(current_source)?;
        targets.get(index).map(Arc::as_ref)
    }

    pub(crate) fn of_source(&self, source_id: &str) -> &[Arc<SinkTarget>] {
        self.by_source.get(source_id).map(Vec::as_slice).unwrap_or_default()
    }

    /// The sources that were adopted last.
    pub(crate) const fn set(&self) -> &Arc<SourceSet> {
        &self.set
    }

    pub(crate) fn source(&self, id: &str) -> Option<&Source> {
        self.set.sources.get(id).map(Arc::as_ref)
    }

    /// Finds a row's sink, even if it is paused or disabled.
    pub(crate) fn sink_of(&self, source_id: &str, row: RowSink<'_>) -> Option<SinkRef<'_>> {
        SinkRef::of_row(&self.set, source_id, row)
    }

    /// Whether the runtime sources have not been read yet.
    pub(crate) fn is_loading(&self) -> bool {
        self.set.is_loading
    }

    pub(crate) fn is_paused(&self, target: &SinkTarget) -> bool {
        self.pauses.paused_at(target.sink_ref()).is_some()
    }

    /// Whether a source has a sink that replies, and that is enabled and not paused.
    pub(crate) fn can_reply(&self, source_id: &str) -> bool {
        let replying = self.of_source(source_id).iter().find(|target| target.replies());
        replying.is_some_and(|target| target.is_enabled() && !self.is_held(target))
    }

    /// Whether the sink's rows wait for an operator: it is paused, or lacks its destination.
    pub(crate) fn is_held(&self, target: &SinkTarget) -> bool {
        self.is_paused(target) || target.sink_ref().lacks_destination()
    }

    /// Finds a row's sink, wherever it is in its source now.
    ///
    /// # Errors
    /// The reason that there is no such sink.
    pub(crate) fn bind(
        &self,
        source_id: &str,
        row: RowSink<'_>,
    ) -> Result<&Arc<SinkTarget>, UnboundReason> {
        let (Some(source), Some(targets)) = (self.source(source_id), self.by_source.get(source_id))
        else {
            return Err(match self.set.find(source_id) {
                Found::Unreadable => UnboundReason::Waits("the source cannot be read"),
                Found::Source(_) | Found::Unknown => UnboundReason::Gone(format!(
                    "source gone: no source {source_id:?} is configured"
                )),
            });
        };

        let index = source.position_of(row).map_err(UnboundReason::Gone)?;
        let target = targets.get(index).ok_or(UnboundReason::Waits("the source cannot be read"))?;

        if target.source.switches.is_off {
            Err(UnboundReason::Gone(format!("source disabled: {source_id:?} has enabled: false")))
        } else if target.is_off {
            let reason = format!("sink disabled: its sink of {source_id:?} has enabled: false");
            Err(UnboundReason::Gone(reason))
        } else if target.queue.is_none() && self.is_paused(target) {
            Err(UnboundReason::Paused)
        } else if target.sink_ref().lacks_destination() {
            Err(UnboundReason::Waits("the destination is missing"))
        } else {
            Ok(target)
        }
    }
}

#[cfg(all(test, feature = "sim"))]
mod tests {
    use super::*;
    use crate::model::forward::ForwardPolicy;
    use crate::model::rate_limit::Limits;
    use crate::model::source::{OnVerifyFailure, SourceSpec};
    use crate::model::verify::Verifier;
    use crate::ports::sim::SimSink;
    use crate::sources::{Answers, LaneRules, SourceTable, Sources, StoredSource, Switches};

    const FIRST_A: RowSink<'_> = RowSink { index: 0, module: Some("A"), name: None, digest: None };

    fn set(sources: impl IntoIterator<Item = Arc<Source>>) -> Arc<SourceSet> {
        let none = BTreeMap::new();
        Arc::new(SourceSet::new(&sources.into_iter().collect(), BTreeMap::new(), none))
    }

    fn source(id: &str, modules: &[&'static str]) -> Arc<Source> {
        let sink_of =
            |module: &&'static str| -> Arc<dyn Sink> { Arc::new(SimSink::new(module, "sim")) };
        let sinks: Vec<_> = modules.iter().map(sink_of).collect();
        Arc::new(Source {
            id: id.to_owned(),
            tenant: "default".to_owned(),
            verifier: Verifier::None,
            passed: Verifier::None.passed(),
            answers: Answers::default(),
            on_verify_failure: OnVerifyFailure::Reject,
            modules: Source::modules_of(&sinks),
            sinks,
            lanes: LaneRules::default(),
            dedupe: None,
            forward: ForwardPolicy::All,
            stored_headers: Default::default(),
            trust_url_tenant: false,
            rate_limit: Limits::default(),
            switches: Switches::default(),
            lineage: None,
        })
    }

    fn gone(reason: &str) -> UnboundReason {
        UnboundReason::Gone(reason.to_owned())
    }

    fn bound(
        modules: &[&'static str],
        sink: u16,
        module: Option<&str>,
    ) -> Result<usize, UnboundReason> {
        let targets = SinkTargets::new(set([source("s", modules)]));
        targets
            .bind("s", RowSink { index: sink, module, name: None, digest: None })
            .map(|target| target.key)
    }

    #[test]
    fn a_row_keeps_its_place_or_finds_the_only_sink_of_its_module() {
        assert_eq!(bound(&["A", "B"], 0, Some("A")), Ok(0));
        assert_eq!(bound(&["A", "B"], 1, Some("B")), Ok(1));
        assert_eq!(bound(&["A", "A"], 1, Some("A")), Ok(1));
        assert_eq!(bound(&["B", "A"], 0, Some("A")), Ok(1), "reordered");
        assert_eq!(bound(&["A"], 3, Some("A")), Ok(0), "moved up");
    }

    #[test]
    fn a_row_without_a_sink_gets_a_reason() {
        let why =
            |modules: &[&'static str], sink, module| bound(modules, sink, module).unwrap_err();
        assert_eq!(why(&["B"], 0, Some("A")), gone(r#"sink gone: source "s" has no A"#));
        assert_eq!(
            why(&["B", "A", "A"], 0, Some("A")),
            gone(r#"sink gone: source "s" has several A and none of them is sink 0"#)
        );
        assert_eq!(
            why(&["B"], 0xffff, None),
            gone("sink gone: sink 65535 was stored without a module")
        );
        let targets = SinkTargets::new(Arc::default());
        assert_eq!(
            targets.bind("s", FIRST_A).map(|target| target.key),
            Err(gone(r#"source gone: no source "s" is configured"#))
        );
    }

    #[test]
    fn a_row_of_a_source_that_cannot_be_read_waits() {
        let waits = Err(UnboundReason::Waits("the source cannot be read"));
        let configured = Sources::from_iter([source("s", &["A"])]);
        let loading = SinkTargets::new(Arc::new(SourceSet::loading(&configured)));
        assert_eq!(loading.bind("acme.s", FIRST_A).map(|target| target.key), waits);
        assert_eq!(loading.bind("s", FIRST_A).map(|target| target.key), Ok(0));
        let no_source = gone(r#"source gone: no source "other" is configured"#);
        assert_eq!(loading.bind("other", FIRST_A).map(|at| at.key), Err(no_source));
        let name = SourceName::new("acme", "s").unwrap();
        let unreadable = BTreeMap::from([(name, "why".to_owned())]);
        let read = SourceSet::new(&configured, BTreeMap::new(), unreadable);
        let read = SinkTargets::new(Arc::new(read));
        assert_eq!(read.bind("acme.s", FIRST_A).map(|target| target.key), waits);
        let no_source = gone(r#"source gone: no source "acme.t" is configured"#);
        assert_eq!(read.bind("acme.t", FIRST_A).map(|at| at.key), Err(no_source));
    }

    #[test]
    fn the_change_of_one_source_adds_and_removes_only_its_targets() {
        let configured = Arc::new(Sources::from_iter([source("kept", &["A"])]));
        let table = SourceTable::from(configured);
        let mut targets = SinkTargets::new(table.now());
        let name = SourceName::new("acme", "s").unwrap();
        let (spec, source) = (SourceSpec::open(Vec::new()), source("acme.s", &["A", "B"]));
        let stored = Arc::new(StoredSource { name: name.clone(), revision: 1, spec, source });
        for (source, expected) in [(Some(&stored), (0, 2, 3)), (None, (2, 0, 1))] {
            table.publish_one(&name, source);
            let TargetChanges { removed, added, .. } = targets.follow(table.now()).unwrap();
            let owned = targets.by_tenant["default"].len();
            assert_eq!((removed.len(), added.len(), owned), expected);
            assert_eq!(targets.bind("acme.s", FIRST_A).is_ok(), source.is_some());
        }
    }

    #[test]
    fn only_what_was_changed_gets_new_keys() {
        let (kept, changed) = (source("kept", &["A"]), source("changed", &["A", "B"]));
        let first = set([Arc::clone(&kept), changed]);
        let mut targets = SinkTargets::new(Arc::clone(&first));
        let key = |targets: &SinkTargets, id: &str| targets.bind(id, FIRST_A).unwrap().key;
        assert_eq!((key(&targets, "changed"), key(&targets, "kept")), (0, 2));
        assert!(targets.follow(first).is_none());
        let second = set([kept, source("changed", &["A"]), source("new", &["A"])]);
        let changes = targets.follow(second).unwrap();
        let keys = |list: &[Arc<SinkTarget>]| list.iter().map(|it| it.key).collect::<Vec<_>>();
        assert_eq!((keys(&changes.removed), keys(&changes.added)), (vec![0, 1], vec![3, 4]));
        assert_eq!((key(&targets, "changed"), key(&targets, "kept")), (3, 2));
        assert_eq!(targets.all().map(|it| it.key).collect::<Vec<_>>(), [3, 2, 4]);
        assert_eq!(targets.count, 3);
    }

    #[test]
    fn a_moved_sink_succeeds_itself_and_a_removed_one_has_no_successor() {
        let before = [source("gone", &["A"]), source("s", &["A", "B", "C", "C"])];
        let mut targets = SinkTargets::new(set(before));
        let removed = targets.follow(set([source("s", &["C", "A"])])).unwrap().removed;
        let successors = removed.iter().map(|old| targets.successor(old).map(|it| it.index));
        assert_eq!(successors.collect::<Vec<_>>(), [None, Some(1), None, Some(0), None]);
    }
}
