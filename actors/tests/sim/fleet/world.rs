//! Hosts that share one bucket and one topic. As in [`crate::replacement`], each process has a runtime of its own, and the
//! processes run in slices of time. So every request in the bucket's journal belongs to a known process.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::dispatch::SinkSelection;
use ankusa_actors::edge::{Outgoing, RateLimitsConfig, RequestHead};
use ankusa_actors::fleet::RetireError;
use ankusa_actors::health::Item;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::model::fleet::STATUS_KEY;
use ankusa_actors::node::Handles;
use ankusa_actors::ports::sim::{Fault, SimBlob, SimEntropy, SimLog, SimOp};
use ankusa_drills_replacement::{Host, Link, Outage, Program, Rng, SharedLedger};
use futures_util::FutureExt;
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::files::SourceFile;
use super::ledger::{Fate, Ledger, SOURCES, TARGET_MS, name};
use super::programs::{Context, SimRescuer, sources};
use super::steps::{Act, NODES, Setup, Step};
use crate::common::{EPOCH_MS, attention, millis, seeds};
use crate::replacement::boot::Volume;
use crate::replacement::clock::HostClock;
use crate::replacement::cluster::{connect, runtime};
use crate::replacement::links::Connection;
use crate::replacement::logging;

const SLICES_MS: [u64; 3] = [40, 150, 250];

/// The time between two readings of the attention lists. A service manager restarts a failed node as often.
const CHECK_MS: u64 = TARGET_MS / 30;

/// The time for which the operator waits for a command.
const COMMAND_MS: u64 = 10_000;

struct Process {
    runtime: Runtime,
    main: JoinHandle<Result<(), String>>,
    clock: Arc<HostClock>,
    stop: watch::Sender<bool>,
}

struct Machine {
    file: SourceFile,
    volume: Arc<Volume>,
    bucket: Arc<Connection<SimBlob>>,
    rescuer: SimRescuer,
    node: Option<Process>,
    handles: Arc<OnceLock<Handles>>,
    /// The process of a turn, and the peer that it rescues.
    child: Option<(Process, Host)>,
    should_run: bool,
    frozen_at_ms: Option<u64>,
    is_disk_broken: bool,
    cut: Option<Outage>,
    clock_offset_ms: i64,
}

impl Machine {
    fn processes(&self) -> impl Iterator<Item = &Process> {
        self.node.iter().chain(self.child.as_ref().map(|it| &it.0))
    }

    fn serving(&self) -> Option<(&Runtime, &Handles)> {
        let node =
            self.node.as_ref().filter(|it| !*it.stop.borrow() && self.frozen_at_ms.is_none())?;
        Some((&node.runtime, self.handles.get()?))
    }

    fn has_failed(&self) -> bool {
        self.serving().is_none() || self.is_disk_broken || self.cut.is_some()
    }

    fn kill_child(&mut self) {
        self.rescuer.copies.lock().unwrap().values().for_each(|copy| copy.disk.kill());
        self.child = None;
    }

    fn kill(&mut self) {
        self.kill_child();
        self.volume.disk.kill();
        (self.node, self.handles, self.frozen_at_ms) = Default::default();
        self.rescuer.request.lock().unwrap().take();
    }
}

/// The requests of all hosts to the bucket.
#[derive(Clone, Copy, Debug, Default)]
pub struct Requests {
    pub all: usize,
    /// The reads and writes of statuses, and the listings of the prefixes.
    pub of_peers: usize,
}

pub struct World {
    /// Only its journal is used.
    pub journal: SharedLedger,
    pub requests: Requests,
    /// The rescuer of each turn so far.
    pub turns: Vec<Host>,
    /// The items of every reading so far.
    pub items: Arc<Mutex<Vec<Item>>>,
    setup: Setup,
    hosts: Vec<Machine>,
    bucket: Arc<SimBlob>,
    outage: Option<Outage>,
    topic: Arc<SimLog>,
    entropy: Arc<SimEntropy>,
    rng: Rng,
    now_ms: Arc<AtomicU64>,
    ledger: Arc<Mutex<Ledger>>,
    is_logged: bool,
}

impl World {
    /// Returns once the nodes serve.
    pub fn start(setup: Setup) -> Self {
        let (bucket, topic) = (SimBlob::empty(), Arc::<SimLog>::default());
        let now_ms = Arc::new(AtomicU64::new(0));
        let clock = Arc::clone(&now_ms);
        let journal = SharedLedger::new(move || clock.load(Ordering::Relaxed));
        journal.enter().note(format!("{setup:?}"));
        topic.change_topic(|topic| topic.partitions = setup.partitions);
        let machine = |_| Machine {
            file: SourceFile::default(),
            volume: Arc::default(),
            bucket: connect(&bucket, 0, Link::Primary, false, &journal),
            rescuer: SimRescuer::default(),
            node: None,
            handles: Arc::default(),
            child: None,
            should_run: true,
            frozen_at_ms: None,
            is_disk_broken: false,
            cut: None,
            clock_offset_ms: 0,
        };
        let mut world = Self {
            hosts: (0..setup.nodes).map(machine).collect(),
            journal,
            requests: Requests::default(),
            turns: Vec::new(),
            items: Arc::default(),
            setup,
            bucket,
            outage: None,
            topic,
            entropy: SimEntropy::seeded(setup.seed).into(),
            rng: Rng(!setup.seed),
            now_ms,
            ledger: Arc::new(Ledger::new(setup.nodes).into()),
            is_logged: seeds::single().is_some() && setup.nodes <= NODES,
        };
        world.start_nodes();
        while world.hosts.iter().any(Machine::has_failed) {
            assert!(world.now_ms() < TARGET_MS, "{}", world.journal.enter().journal());
            world.run_slice(SLICES_MS[0]);
        }
        world
    }

    pub fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap()
    }

    pub fn now_ms(&self) -> u64 {
        self.now_ms.load(Ordering::Relaxed)
    }

    pub fn has_failed(&self, host: Host) -> bool {
        self.hosts[host].has_failed()
    }

    fn note(&self, line: String) {
        self.journal.enter().note(line);
    }

    fn spawn<F>(&self, host: Host, program: impl FnOnce(Context) -> F) -> Process
    where
        F: Future<Output = Result<(), String>> + Send + 'static,
    {
        let (runtime, machine, stop) = (runtime(), &self.hosts[host], watch::Sender::new(false));
        let entered = runtime.enter();
        let clock = Arc::new(HostClock::new(EPOCH_MS + self.now_ms(), machine.clock_offset_ms));
        let main = runtime.spawn(program(Context {
            setup: self.setup,
            host,
            file: machine.file,
            bucket: Arc::clone(&machine.bucket),
            topic: Arc::clone(&self.topic),
            clock: Arc::clone(&clock),
            entropy: Arc::clone(&self.entropy),
            ledger: Arc::clone(&self.ledger),
            rescuer: machine.rescuer.clone(),
            stop: stop.subscribe(),
        }));
        drop(entered);
        Process { runtime, main, clock, stop }
    }

    fn start_nodes(&mut self) {
        for host in 0..self.hosts.len() {
            let Machine { node: None, should_run: true, volume, handles, .. } = &self.hosts[host]
            else {
                continue;
            };
            let process = self.spawn(host, |context| {
                let mut boot = context.boot(Arc::clone(volume), context.options(&name(host)));
                boot.handles = Arc::clone(handles);
                boot.run(Program::Node)
            });
            self.hosts[host].node = Some(process);
        }
    }

    pub fn runs_a_turn(&self, host: Host) -> bool {
        self.hosts[host].child.is_some()
    }

    fn start_child(&mut self, host: Host) {
        let Some(request) = self.hosts[host].rescuer.request.lock().unwrap().take() else { return };
        let peer = (0..self.hosts.len()).find(|it| name(*it) == request.job.node).unwrap();
        self.note(format!("host {host} starts a turn for node {peer}"));
        let (other, mut ledger) = (&self.hosts[peer], self.ledger());
        ledger.accuses(host, peer, "a rescue");
        ledger.cover("rescue_of_ended_node", other.node.is_none());
        ledger.cover("rescue_of_frozen_node", other.frozen_at_ms.is_some());
        ledger.cover("rescue_of_cut_off_node", other.serving().is_some() && other.cut.is_some());
        ledger.cover("rescue_of_dead_disk", other.serving().is_some() && other.is_disk_broken);
        ledger.cover(
            "rescue_with_other_clock",
            other.clock_offset_ms != self.hosts[host].clock_offset_ms,
        );
        ledger.cover("two_nodes_down", self.hosts.iter().filter(|it| it.has_failed()).count() == 2);
        drop(ledger);
        self.turns.push(host);
        self.hosts[host].kill_child();
        self.hosts[host].child = Some((self.spawn(host, |it| it.run_turn(request)), peer));
    }

    /// Runs the node and the child of a host until `work` is done in each.
    fn run_host<F: Future>(&mut self, host: Host, work: impl Fn() -> F) {
        for is_child in [false, true] {
            let Some(process) = self.hosts[host].processes().nth(is_child.into()) else { return };
            let records =
                || (0..self.setup.partitions).map(|it| self.topic.records(it).len()).sum::<usize>();
            let before = is_child.then(records);
            let run = || process.runtime.block_on(async { drop(work().await) });
            if self.is_logged {
                logging::as_host(host, &self.journal, run)
            } else {
                run()
            }
            if before.is_some_and(|it| it != records()) {
                self.ledger().object("own_prefix", format!("the rescue on host {host} publishes"));
            }
            self.check_requests(host, is_child);
            let machine = &mut self.hosts[host];
            let process = if is_child {
                machine.child.as_mut().map(|it| &mut it.0)
            } else {
                machine.node.as_mut()
            };
            if let Some(process) = process.filter(|it| it.main.is_finished()) {
                let result = (&mut process.main).now_or_never().unwrap().unwrap();
                if is_child {
                    machine.kill_child();
                } else {
                    machine.kill();
                    self.note(format!("node {host} exits: {result:?}"));
                }
            }
        }
    }

    fn check_requests(&mut self, host: Host, is_child: bool) {
        for line in self.bucket.take_journal() {
            let (verb, key) = line.split_once(' ').unwrap();
            self.requests.all += 1;
            self.requests.of_peers += usize::from(key.is_empty() || key.contains(STATUS_KEY));
            let is_write = verb.starts_with("put") || verb == "delete";
            let Machine { node, is_disk_broken, .. } = &self.hosts[host];
            if is_write && key.contains(STATUS_KEY) && !*is_disk_broken {
                self.ledger().wrote_status(host, node.iter().any(|it| *it.stop.borrow()));
            }
            // A rescue writes only segments.
            let own_prefix = name(host) + if is_child { "/archive/" } else { "/" };
            // An erase also blanks its hooks in the segments that a node has inherited.
            let may_blank = !is_child
                && verb.starts_with("put")
                && key.contains("/archive/")
                && self.ledger().has_erase();
            if is_write && !key.starts_with(&own_prefix) && !may_blank {
                self.ledger().object("own_prefix", format!("host {host}: {line}"));
            }
        }
    }

    fn run_slice(&mut self, ms: u64) {
        for host in 0..self.hosts.len() {
            if self.hosts[host].frozen_at_ms.is_none() {
                self.start_child(host);
                self.run_host(host, || millis(ms));
            }
        }
        self.ledger().now_ms = self.now_ms.fetch_add(ms, Ordering::Relaxed) + ms;
    }

    /// Passes at most `ms`. Returns whether `is_done` has ended the wait.
    pub fn pass_until(&mut self, ms: u64, is_done: impl Fn(&Self) -> bool) -> bool {
        let end_ms = self.now_ms() + ms;
        while self.now_ms() < end_ms && !is_done(self) {
            let has_failed: Vec<_> = self.hosts.iter().map(Machine::has_failed).collect();
            let is_running: Vec<_> = self.hosts.iter().map(|it| it.serving().is_some()).collect();
            self.ledger().observe(&is_running, &has_failed, self.outage.is_none());
            let slice = self.rng.pick(&SLICES_MS).min(end_ms - self.now_ms());
            self.run_slice(slice);
            if self.now_ms() % CHECK_MS < slice {
                self.start_nodes();
                self.ledger().check_deliveries();
                (0..self.hosts.len()).for_each(|host| self.read_items(host));
            }
        }
        is_done(self)
    }

    pub fn pass(&mut self, ms: u64) {
        self.pass_until(ms, |_| false);
    }

    fn read_items(&self, host: Host) {
        let Some((runtime, Handles { admin, .. })) = self.hosts[host].serving() else { return };
        let (admin, ledger, all) =
            (admin.clone(), Arc::clone(&self.ledger), Arc::clone(&self.items));
        runtime.spawn(async move {
            let items = attention(&admin).await;
            ledger.lock().unwrap().check_items(host, &items);
            all.lock().unwrap().extend(items);
        });
    }

    /// Runs a command of the operator. Returns `None` without a response.
    pub fn ctl<F>(&mut self, host: Host, command: impl FnOnce(Admin) -> F) -> Option<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let (runtime, Handles { admin, .. }) = self.hosts[host].serving()?;
        let task = runtime.spawn(command(admin.clone()));
        self.pass_until(COMMAND_MS, |_| task.is_finished());
        task.abort();
        task.now_or_never()?.ok()
    }

    pub fn apply(&mut self, step: Step) {
        self.note(format!("STEP {step:?}"));
        let (now_ms, turns) = (self.now_ms(), self.turns.len());
        match step {
            Step::Wait(ms) => return self.pass(ms),
            Step::AwaitRescue => {
                self.pass_until(TARGET_MS / 2, |it| it.turns.len() > turns);
                return;
            }
            Step::On(host, act) => self.act(host, act),
            Step::OnRescuer(act) => self.act(self.turns.last().copied().unwrap_or(0), act),
            Step::WorkerDown => self.ledger().worker_since_ms = None,
            Step::WorkerUp => _ = self.ledger().worker_since_ms.get_or_insert(now_ms),
            Step::Bucket(outage) => {
                self.ledger().cover("bucket_outage", outage.is_some());
                self.outage = outage;
            }
        }
        for machine in &self.hosts {
            *machine.bucket.outage.lock().unwrap() = machine.cut.or(self.outage);
        }
        self.ledger().last_step_ms = self.now_ms();
    }

    fn act(&mut self, host: Host, act: Act) {
        self.cover(host, act);
        let now_ms = self.now_ms();
        let machine = &mut self.hosts[host];
        machine.should_run &= ![Act::Lose, Act::Kill, Act::Stop].contains(&act);
        match act {
            Act::Lose => {
                machine.kill();
                (machine.volume, machine.rescuer, machine.is_disk_broken) = Default::default();
                self.ledger().lost_volume(host);
            }
            Act::Kill => machine.kill(),
            Act::Stop => machine.node.iter().for_each(|it| _ = it.stop.send_replace(true)),
            Act::Freeze if machine.node.is_some() => _ = machine.frozen_at_ms.get_or_insert(now_ms),
            Act::BreakDisk => {
                machine.is_disk_broken = true;
                machine.volume.disk.fail_writes(FailureClass::IoError);
                if self.setup.seed % 4 < 2 {
                    let fault = Fault::refuse(SimOp::Read, FailureClass::IoError);
                    machine.volume.disk.fail(fault.until_healed());
                }
            }
            Act::Cut(outage) => machine.cut = Some(outage),
            Act::Start => {
                machine.should_run = true;
                self.start_nodes();
            }
            Act::Return => {
                (machine.should_run, machine.is_disk_broken, machine.cut) = (true, false, None);
                machine.volume.disk.heal();
                if let Some(ms) = machine.frozen_at_ms.take() {
                    self.run_host(host, || {
                        tokio::time::advance(Duration::from_millis(now_ms - ms))
                    });
                }
                self.start_nodes();
            }
            Act::KillTurn => machine.kill_child(),
            Act::SetClock(offset_ms) => {
                machine.clock_offset_ms = offset_ms;
                machine.processes().for_each(|it| it.clock.set_offset(offset_ms));
                self.ledger().set_clock(host, offset_ms);
            }
            Act::Reload(file) => self.reload(host, file),
            Act::Freeze => {}
            _ if machine.serving().is_none() => {}
            Act::Send(hooks, fate) => (0..hooks).for_each(|_| self.send(host, fate)),
            Act::Erase(tenant) => self.erase(host, tenant),
            Act::Pause(source) => {
                self.ledger().pausing(host, source);
                if self.set_paused(host, source, true) {
                    self.ledger().paused(host, source);
                }
            }
            Act::Resume => {
                self.ledger().resuming(host);
                if SOURCES.into_iter().all(|source| self.set_paused(host, source, false)) {
                    self.ledger().resumed(host);
                }
            }
            Act::Retire(peer) => _ = self.retire(host, peer, false),
            Act::ForceRetire(peer) => _ = self.retire(host, peer, true),
        }
    }

    fn cover(&self, host: Host, act: Act) {
        let (machine, mut ledger) = (&self.hosts[host], self.ledger());
        let is_rescuing = machine.child.is_some() && !machine.has_failed();
        let is_rescued = self.hosts.iter().flat_map(|it| &it.child).any(|it| it.1 == host);
        ledger.cover("rescuer_killed", is_rescuing && matches!(act, Act::Kill | Act::Lose));
        ledger.cover("turn_killed", is_rescuing && act == Act::KillTurn);
        ledger.cover("erase_during_rescue", is_rescuing && matches!(act, Act::Erase(_)));
        ledger.cover("pause_during_rescue", is_rescuing && matches!(act, Act::Pause(_)));
        ledger.cover("return_during_rescue", is_rescued && act == Act::Return);
        ledger.cover("host_lost", act == Act::Lose && !machine.has_failed());
        ledger.cover("scale_down", act == Act::Stop && !machine.has_failed());
    }

    fn send(&self, host: Host, fate: Fate) {
        let ((runtime, handles), mut ledger) = (self.hosts[host].serving().unwrap(), self.ledger());
        let number = ledger.send(host, fate);
        let hook = &ledger.hooks[number];
        let head = RequestHead {
            method: "POST".to_owned(),
            path: format!("/webhooks/{}/{}", hook.tenant, hook.source),
            query: (fate == Fate::Interactive).then(|| "command=1".to_owned()),
            headers: vec![("x-id".into(), number.to_string().into())],
            content_length: None,
            remote: None,
            peer: None,
        };
        let (handles, ledger) = (handles.clone(), Arc::clone(&self.ledger));
        runtime.spawn(async move {
            ledger.lock().unwrap().arrived(number);
            let Ok(admitted) = handles.ingest.admit(&head) else { return };
            let Outgoing { answer, durability, .. } =
                handles.receive(admitted, head, number.to_string().into()).await;
            tracing::info!(
                number,
                status = answer.status(),
                durability,
                "the provider has a response"
            );
            if answer.status() == Some(201) && fate != Fate::Interactive {
                ledger.lock().unwrap().acked(number, durability);
            }
        });
    }

    /// A node that boots, stops or is frozen cannot reload, so the step has no effect on its host.
    fn reload(&mut self, host: Host, file: SourceFile) {
        let machine = &mut self.hosts[host];
        if let Some((runtime, Handles { admin, .. })) = machine.serving() {
            let _entered = runtime.enter();
            admin.reconfigure(&sources(host, file, &self.ledger), &RateLimitsConfig::default());
        } else if machine.node.is_some() {
            return;
        }
        machine.file = file;
        self.ledger().reloaded(host, file);
    }

    fn set_paused(&mut self, host: Host, source: &str, is_paused: bool) -> bool {
        let sinks = SinkSelection { source_id: source.to_owned(), sink_id: String::new() };
        self.ctl(host, |admin| async move { admin.set_paused(sinks, is_paused).await.is_ok() })
            == Some(true)
    }

    fn erase(&mut self, host: Host, tenant: &'static str) {
        let hooks = self.ledger().erasing(host, tenant);
        let begun = self.ctl(host, |admin| async move { admin.erase_tenant(tenant).await.ok() });
        if begun.flatten() == Some(true) {
            self.ledger().erased(host, hooks);
        }
    }

    pub fn retire(&mut self, host: Host, peer: Host, is_forced: bool) -> bool {
        let result =
            self.ctl(host, |admin| async move { admin.fleet.retire(&name(peer), is_forced).await });
        self.note(format!("retiring node {peer}: {result:?}"));
        let mut ledger = self.ledger();
        ledger.cover("retire_refused", result == Some(Err(RetireError::HasHooks)));
        ledger
            .cover(if is_forced { "retired_by_force" } else { "retired" }, result == Some(Ok(())));
        // The node publishes the retirement once it reaches the bucket again.
        if matches!(result, None | Some(Ok(()) | Err(RetireError::Unavailable(_)))) {
            ledger.retired(peer, is_forced);
        }
        result == Some(Ok(()))
    }
}
