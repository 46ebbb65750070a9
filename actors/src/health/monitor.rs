//! Keeps the part of the health that needs a memory: it times unfinished work, and stores the tallies of requests.
//!
//! A reading of the health never waits for this actor, and reports if it has stopped.
//!
//! * **Owns:** the rows of the tallies, of resent hooks and of `expect_every_ms`, and [its memory](crate::monitor): the timers, the
//!   uptime record and the reports of other actors. It publishes the memory, which therefore survives its restart.
//! * **Talks to:** the store and the keeper of the missing hooks; dispatch and the backlog counter, through [`HealthReader::read`].
//! * **Supervised by:** `front`, one_for_one: it keeps measuring while the core is down.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::resent::{ResentSearch, SearchPosition};
use super::{Health, HealthReader, Probe, ReadyChecks, silence};
use crate::edge::Ingest;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::erase::{EraseKey, Erased};
use crate::model::ids::Seq;
use crate::model::keys::meta::{
    META_COLLISIONS, META_FITS, META_OWED, META_REPLIES, META_REQUESTS, rows_under,
};
use crate::model::keys::{DedupeKey, Held, META_NEXT_SEQ, read_u64};
use crate::model::units::{DAY_MS, millis};
use crate::monitor::MonitorMemory;
use crate::ports::{Clock, Engine, KvError, Lane, Moment, Pair};
use crate::store::losses::{Dismissal, LossKey};
use crate::store::scan;
use crate::store::uptime::{FailedCheck, Uptime, UptimeFile};
use crate::supervision::{Crash, Tasks, told_to_crash};
use crate::tallies::missing_hooks::{IdentifiedHook, KeptHook};
use crate::tallies::ready_peer::ReadyPeerEvidence;
use crate::tallies::{RowChanges, Tallies};

/// The longest time between two writes of the tallies. A crash loses at most their changes in this time.
const TICK: Duration = Duration::from_secs(2);

/// The time between two readings, which is the resolution of the timers.
const CHECK_EVERY: Duration = Duration::from_secs(10);

/// The time limit of each use of the store, so that a disk that hangs does not stop the timers.
const STORE_WAIT: Duration = Duration::from_secs(2);

/// While the disk is too full for hooks, the tallies are written this rarely, and only with this much free space.
const SAVE_EVERY_IF_FULL: Duration = Duration::from_secs(60);
const MIN_FREE_BYTES: u64 = 1 << 20;

/// A path or a sender is forgotten this long after its last request.
const REMEMBER_MS: u64 = 7 * DAY_MS;

/// A dismissal is deleted once its finding has been absent for this long.
const UNUSED_FOR: Duration = Duration::from_secs(3_600);

pub(crate) enum MonitorMsg {
    Tick,
    /// Panic, for a drill.
    Crash,
}

impl Crash for MonitorMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct MonitorArgs {
    pub(crate) reader: HealthReader,
    pub(crate) memory: watch::Sender<MonitorMemory>,
    pub(crate) ingest: Arc<Ingest>,
    pub(crate) stopping: watch::Receiver<bool>,
    pub(crate) engine: Arc<dyn Engine>,
}

pub(crate) struct MonitorState {
    reader: HealthReader,
    memory: watch::Sender<MonitorMemory>,
    ingest: Arc<Ingest>,
    stopping: watch::Receiver<bool>,
    /// The changes whose write has not succeeded yet.
    unwritten: RowChanges,
    next_check: Instant,
    next_save_if_full: Instant,
    /// The last reading of the wall clock, in Unix milliseconds, and its time.
    clock_ms: u64,
    clock_read_at: Instant,
    /// The dismissals without a finding, and the time since which they have had none.
    unused_dismissals: BTreeMap<LossKey, Instant>,
    tasks: Tasks,
    uptime_file: UptimeFile,
    /// The time for which the next tick is set.
    next_tick: Instant,
    /// The last durable seq at the previous tick.
    synced_seq: u64,
    resent: ResentSearch,
}

/// The occasion of a write. A tick postpones the changes that are not urgent, and a stop writes all.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WriteOccasion {
    Tick,
    Stop,
}

pub(crate) struct Monitor;

impl Actor for Monitor {
    type Msg = MonitorMsg;
    type State = MonitorState;
    type Arguments = MonitorArgs;

    /// Loads the tallies before the ingest port starts to change them.
    async fn pre_start(
        &self,
        myself: ActorRef<MonitorMsg>,
        args: MonitorArgs,
    ) -> Result<MonitorState, ActorProcessingErr> {
        // A restart keeps the earlier time, so that a monitor that crashes before each check is reported as stopped.
        args.memory.send_modify(|memory| {
            memory.checked.get_or_insert(Instant::now());
        });

        let mut state = MonitorState::new(args, &myself);
        state.load().await;
        state.record_uptime(|_, _| {}).await;

        state.next_tick = Instant::now();
        myself.cast(MonitorMsg::Tick)?;
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<MonitorMsg>,
        message: MonitorMsg,
        state: &mut MonitorState,
    ) -> Result<(), ActorProcessingErr> {
        let MonitorMsg::Tick = message else { told_to_crash() };
        state.tick().await;
        state.schedule_tick(myself);
        Ok(())
    }

    /// Ingest stops earlier and the store later, so this stores the last request of each source.
    async fn post_stop(
        &self,
        _myself: ActorRef<MonitorMsg>,
        state: &mut MonitorState,
    ) -> Result<(), ActorProcessingErr> {
        let is_requested = *state.stopping.borrow();
        state.record_uptime(|uptime, _| uptime.stop(is_requested)).await;
        state.record_clock_step().await;
        state.maintain(WriteOccasion::Stop).await;
        state.save(WriteOccasion::Stop).await;
        Ok(())
    }
}

impl MonitorState {
    fn new(args: MonitorArgs, myself: &ActorRef<MonitorMsg>) -> Self {
        let MonitorArgs { reader, memory, ingest, stopping, engine } = args;
        let now = Instant::now();
        Self {
            clock_ms: reader.clock.now_ms(),
            clock_read_at: now,
            reader,
            memory,
            ingest,
            stopping,
            unwritten: RowChanges::new(),
            next_check: now,
            next_save_if_full: now,
            unused_dismissals: BTreeMap::new(),
            tasks: Tasks::of(myself),
            uptime_file: UptimeFile::new(engine),
            next_tick: now,
            synced_seq: 0,
            resent: ResentSearch::default(),
        }
    }

    async fn tick(&mut self) {
        // Measure this before any wait: a late tick shows that the process was frozen.
        let late = self.next_tick.elapsed();

        let ready =
            timeout(STORE_WAIT, ReadyChecks::read(&self.reader.ready, Probe::Skip)).await.ok();
        let is_ready = ready.as_ref().is_some_and(|ready| ready.cause().is_none());
        let keys_are_durable = self.commits_advance() && is_ready;
        self.record_uptime(|uptime, now_ms| {
            uptime.woken(late, now_ms);
            record_readiness(uptime, ready.as_ref(), now_ms);
        })
        .await;

        self.load().await;
        self.record_clock_step().await;

        if Instant::now() >= self.next_check {
            self.maintain(WriteOccasion::Tick).await;
            if keys_are_durable {
                let reader = self.reader.clone();
                let pass = self.reader.store.read_live(move |store| settle_copies(&reader, store));
                let _ = timeout(STORE_WAIT, pass).await;
            }
            self.check().await;
        }

        if keys_are_durable {
            self.find_resent().await;
        }
        self.save(WriteOccasion::Tick).await;
    }

    /// Queues the record of the quarantined hooks whose events the node has kept. The next call repeats a search that fails.
    async fn find_resent(&mut self) {
        let Some(quarantine_version) = self.reader.quarantine.version() else { return };
        let position = SearchPosition { quarantine_version, synced_seq: self.synced_seq };
        if !self.reader.roles.has_store() || self.resent.completed_at == Some(position) {
            return;
        }

        let sources = self.reader.sources.table().now();
        let mut search = std::mem::take(&mut self.resent);
        let pass = self.reader.store.read_live(move |store| {
            let rows = search.run(store, &sources, position)?;
            Ok((search, rows))
        });
        if let Ok(Ok((search, rows))) = timeout(STORE_WAIT, pass).await {
            self.resent = search;
            self.unwritten.extend(rows);
        }
    }

    /// The next tick comes after [`TICK`], or as soon as a request has changed a tally that must be stored.
    fn schedule_tick(&mut self, myself: ActorRef<MonitorMsg>) {
        let tallies = self.reader.sources.table().tallies().clone();
        self.next_tick = Instant::now() + TICK;
        self.tasks.spawn("tick", async move {
            let _ = timeout(TICK, tallies.save_now.notified()).await;
            let _ = myself.cast(MonitorMsg::Tick);
        });
    }

    /// Returns false if a commit may hang. Its dedupe keys are readable, but can still be rolled back.
    fn commits_advance(&mut self) -> bool {
        let before = std::mem::replace(&mut self.synced_seq, self.reader.mark.get().0);
        self.synced_seq != before || self.reader.ledger.open_groups() == 0
    }

    /// Applies `change` to the uptime record, and writes and publishes the result. `change` also gets the current time.
    async fn record_uptime(&mut self, change: impl FnOnce(&mut Uptime, u64)) {
        let published = self.memory.borrow().uptime.clone();
        let now_ms = self.reader.clock.now_ms();
        if !self.reader.roles.has_store() {
            return;
        }

        // Only the first call in a process reads the file, so that a restart of this actor does not count as a crash.
        let mut uptime = match published {
            Some(uptime) => uptime,
            None => Uptime::start(&self.uptime_file.engine.read_uptime().await, now_ms),
        };
        change(&mut uptime, now_ms);
        check_ready_peers(&self.reader, &mut uptime, now_ms);

        self.uptime_file.write(&uptime).await;
        self.memory.send_modify(|memory| memory.uptime = Some(uptime));
    }

    /// Loads the stored tallies, unless an earlier call has succeeded.
    async fn load(&mut self) {
        let HealthReader { store, sources, clock, .. } = &self.reader;
        if self.memory.borrow().has_loaded || !self.reader.roles.has_store() {
            return;
        }

        let tallies = sources.table().tallies().clone();
        let ingest = Arc::clone(&self.ingest);
        let clock = Arc::clone(clock);
        let next_seq = store.get(Cf::Default, META_NEXT_SEQ).ok().flatten();
        let has_hooks =
            next_seq.as_deref().and_then(read_u64).is_some_and(|seq| seq > Seq::FIRST.0);
        let load = store
            .read_live(move |store| load_tallies(store, &tallies, &ingest, &*clock, has_hooks));

        let error = match timeout(STORE_WAIT, load).await {
            Ok(Ok(mut deletions)) => {
                self.unwritten.append(&mut deletions);
                None
            }
            Ok(Err(error)) => Some(error.to_string()),
            Err(_elapsed) => Some("no response".to_owned()),
        };
        self.memory.send_modify(|memory| {
            memory.has_loaded = error.is_none();
            memory.load_error = error;
        });
    }

    /// Records a step back of the wall clock, after which hooks have receive times outside of the gaps that last.
    async fn record_clock_step(&mut self) {
        let coverage = self.reader.coverage();
        let now = Instant::now();
        let elapsed_ms = millis(self.clock_read_at.elapsed());

        // The step has happened at some time since the last reading. These are the widest bounds.
        let before_ms = self.clock_ms + elapsed_ms;
        let after_ms = coverage.now_ms.saturating_sub(elapsed_ms);
        let has_stepped =
            self.reader.roles.has_store() && coverage.now_ms + millis(TICK) < before_ms;
        if has_stepped {
            let recorded = timeout(STORE_WAIT, coverage.record_step(before_ms, after_ms)).await;
            if !matches!(recorded, Ok(Ok(()))) {
                // Keep the old reading, so that the next call finds the step again.
                return;
            }
        }

        self.clock_ms = coverage.now_ms;
        self.clock_read_at = now;
    }

    /// Drops old tallies, and writes the times of `expect_every_ms`. The next call repeats a write that fails.
    async fn maintain(&mut self, occasion: WriteOccasion) {
        let store = &self.reader.store;
        let reader = self.reader.clone();
        let pass = async {
            let batch = store.read_live(move |store| {
                forget(&reader, store)?;
                silence::changes(&reader, store, occasion == WriteOccasion::Stop)
            });
            if let Ok(batch) = batch.await
                && !batch.is_empty()
                && store.state().takes_hooks()
            {
                // The store reports its own failures.
                let _ = store.apply(batch, Lane::Background).await;
            }
        };
        let _ = timeout(STORE_WAIT, pass).await;
    }

    /// Writes the tallies that have changed. The next call repeats a write that fails.
    async fn save(&mut self, occasion: WriteOccasion) {
        let is_final = occasion == WriteOccasion::Stop;
        let store = &self.reader.store;
        let now = Instant::now();
        let state = store.state();

        // The refusals of a full disk must survive a restart too, but the last space is for deliveries.
        if !state.takes_hooks() {
            let has_space =
                state.open && state.room.is_some_and(|disk| disk.free_bytes >= MIN_FREE_BYTES);
            let is_due = is_final || now >= self.next_save_if_full;
            if !has_space || !is_due {
                return;
            }
        }

        // Until a failed write has succeeded, further changes wait in the tallies.
        if self.unwritten.is_empty() || is_final {
            let tallies = self.reader.sources.table().tallies().clone();
            self.unwritten.extend(tallies.missing_hooks.take_changes(is_final).await);

            let take_changes = move || {
                let mut changes = RowChanges::new();
                tallies.take_changes(is_final, &mut changes);
                changes
            };
            let changes = self.reader.cpu.run_blocking(take_changes).await;
            self.unwritten.extend(changes.unwrap_or_default());
        }

        let batch = batch_of(&self.unwritten);
        if batch.is_empty() {
            return;
        }
        if !state.takes_hooks() {
            self.next_save_if_full = now + SAVE_EVERY_IF_FULL;
        }

        // A node that refuses every hook has no other fsync.
        if let Ok(Ok(())) = timeout(STORE_WAIT, store.apply_synced(batch, Lane::Background)).await {
            self.unwritten.clear();
        }
    }

    /// Reads the health, publishes its timers, and deletes the dismissals that have long had no effect.
    async fn check(&mut self) {
        let Health { mut findings, dismissals, unknown, backlogs, .. } =
            self.reader.read(Probe::Skip).await;
        let now = Instant::now();
        self.next_check = now + CHECK_EVERY;

        // A dismissal is also in use while the store has undelivered hooks of its group.
        let sources = self.reader.sources.table().now();
        let groups = backlogs.iter().flat_map(|backlogs| backlogs.hook_groups(&sources));
        findings.dismissals_used.extend(groups.map(|(_, group)| group.key.clone()));

        // An incomplete reading may lack the finding of any dismissal.
        let earlier = std::mem::take(&mut self.unused_dismissals);
        if unknown.is_empty() {
            for key in dismissals.into_keys().filter(|key| !findings.dismissals_used.contains(key))
            {
                let since = earlier.get(&key).copied().unwrap_or(now);
                if now >= since + UNUSED_FOR {
                    self.unwritten.insert(key.dismissal(), None);
                }
                self.unused_dismissals.insert(key, since);
            }
        }

        let timers = Arc::new(findings.timers);
        self.memory.send_modify(|memory| {
            memory.checked = Some(now);
            memory.timers = timers;
        });
    }
}

/// `ready` is `None` if the checks did not finish in time.
fn record_readiness(uptime: &mut Uptime, ready: Option<&ReadyChecks>, now_ms: u64) {
    match ready {
        Some(ready) if ready.is_stopping => uptime.stop(true),
        Some(ready) if ready.is_unavailable => uptime.observe(ready.cause(), now_ms),
        Some(_) => uptime.observe(None, now_ms),
        None => uptime.observe(Some(FailedCheck { check: "ready", reason: "timeout" }), now_ms),
    }
}

/// Reads the rows of the tallies into memory. Returns the deletions of those that cannot be decoded.
fn load_tallies(
    store: &dyn Moment,
    tallies: &Tallies,
    ingest: &Ingest,
    clock: &dyn Clock,
    has_hooks: bool,
) -> Result<RowChanges, KvError> {
    let mut rows = read_rows(store, META_REQUESTS)?;
    if rows.is_empty() && has_hooks {
        ingest.assume_paths();
    }
    rows.extend(read_rows(store, META_FITS)?);
    rows.extend(read_rows(store, META_COLLISIONS)?);
    rows.extend(read_rows(store, META_REPLIES)?);

    let mut deletions = RowChanges::new();
    for (key, value) in rows {
        if !tallies.load(&key, &value) {
            deletions.insert(key, None);
        }
    }

    // The missing hooks come last, because they adopt the failures in the other rows.
    let rows = read_rows(store, META_OWED)?;
    let all_dismissals = Dismissal::read_all(store)?;
    let dismissals: Vec<_> = all_dismissals
        .iter()
        .filter_map(|(key, dismissal)| super::missing_hooks_dismissal(key, dismissal.seen))
        .collect();
    tallies.load_missing_hooks(rows, &dismissals, clock.now_ms());
    Ok(deletions)
}

fn read_rows(store: &dyn Moment, prefix: &[u8]) -> Result<Vec<Pair>, KvError> {
    Ok(store.scan(scan(Cf::Default, rows_under(prefix), usize::MAX))?.pairs)
}

fn batch_of(changes: &RowChanges) -> Batch {
    let mut batch = Batch::default();
    for (key, value) in changes {
        match value {
            Some(value) => batch.put(Cf::Default, key, value),
            None => batch.delete(Cf::Default, key),
        }
    }
    batch
}

/// Decides during which unready periods and refusals a peer was ready.
fn check_ready_peers(reader: &HealthReader, uptime: &mut Uptime, now_ms: u64) {
    let tallies = reader.sources.table().tallies();
    let Some(fleet) = reader.fleet.now() else {
        // The stored refusals may still be pending, if the node had peers before.
        tallies.missing_hooks.check_ready_peers(
            false,
            &ReadyPeerEvidence { now_ms, ..ReadyPeerEvidence::default() },
        );
        return;
    };

    let evidence = fleet.evidence(now_ms, |time| uptime.has_run_for(time));
    uptime.check_ready_peers(&evidence);
    tallies.missing_hooks.check_ready_peers(true, &evidence);
}

/// Removes the missing hooks that the dedupe index has: the node has refused only a copy.
fn settle_copies(reader: &HealthReader, store: &dyn Moment) -> Result<(), KvError> {
    let tallies = reader.sources.table().tallies();

    let all_missing = tallies.missing_hooks.all();
    for (target, missing) in &all_missing {
        let source_id = &target.source_id;
        for IdentifiedHook { tenant, event_id, first_refused_ms } in missing.identified() {
            let Some(key) = DedupeKey::new(tenant, source_id, event_id.as_bytes()) else {
                continue;
            };
            let held = Held::read(store.get(Cf::Index, &key.encode())?.as_deref());
            if held.live_at(first_refused_ms).is_some() {
                tallies.missing_hooks.settle(KeptHook {
                    source_id,
                    tenant,
                    event_id: Some(event_id),
                });
            }
        }
    }
    Ok(())
}

/// Drops the tallies of removed sources and erased tenants, and those that have had no request for a week.
fn forget(reader: &HealthReader, store: &dyn Moment) -> Result<(), KvError> {
    reader.sources.table().prune_tallies();

    let tallies = reader.sources.table().tallies();
    let oldest_ms = reader.clock.retention_ms().saturating_sub(REMEMBER_MS);
    tallies.senders.retain(|_, sender| sender.last_ms() >= oldest_ms);

    let mut erased = Erased::default();
    for (key, value) in store.scan(scan(Cf::Default, EraseKey::all(), usize::MAX))?.pairs {
        if let Some(key) = EraseKey::decode(&key) {
            erased.raise(key.tenant(), key.erases_through(&value).unwrap_or(Erased::EVERYTHING));
        }
    }

    tallies.paths.retain(|_, path| {
        let requests = &path.requests;
        let is_erased = erased.covers(&path.tenant, requests.last_accepted_ms.unwrap_or(0));
        requests.last_ms() >= oldest_ms && !is_erased
    });
    tallies.missing_hooks.erase(erased);
    Ok(())
}
