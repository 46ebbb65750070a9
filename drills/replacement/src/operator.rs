//! Performs the steps of a sequence on a cluster, and enters them in the ledger.

mod advice;
mod damage;

use serde_json::json;

use crate::check::{Check, Verdict};
use crate::cluster::{Cluster, Ctl, Program, Signal, State, TopicChange, VolumeChange};
use crate::config::Config;
use crate::filters::Filtered;
use crate::generate::Rng;
use crate::ledger::{At, Erase, SharedLedger, StoreId};
use crate::load::{API_SOURCES, Kind, PLAIN, TENANTS, numbers_in};
use crate::sequence::{Host, Link, Outage, Sequence, Setup, Step};
use crate::{COPY_HOST, MAX_HOSTS};

/// The time between two polls of a host, in milliseconds.
const POLL_MS: u64 = 100;

/// The time after which the operator stops waiting for a command while faults are active, in milliseconds.
const COMMAND_MS: u64 = 4_000;

const LONG_LOAD_MS: u64 = 500;

struct Operator<'a, C> {
    cluster: &'a mut C,
    ledger: &'a SharedLedger,
    setup: Setup,
    has_filters: bool,
    has_pull: bool,
    has_hangs: bool,
    rng: Rng,
    is_paused: [bool; MAX_HOSTS],
    /// The file of each host, and the one with which its last program started.
    configs: [Config; MAX_HOSTS],
    launched: [Config; MAX_HOSTS],
    keys: usize,
    sources: Vec<&'static str>,
    salvaged: Vec<StoreId>,
    verdict: Verdict,
}

/// Performs a sequence on a cluster whose hosts are empty, heals everything, follows the nodes' advice, and checks the
/// ledger.
///
/// # Errors
/// The cluster could not perform an action.
pub fn run<C: Cluster>(
    sequence: &Sequence,
    cluster: &mut C,
    ledger: &SharedLedger,
) -> Result<Verdict, String> {
    let (setup, rng) = (sequence.setup, Rng(sequence.seed));
    let (is_paused, keys, sources, verdict) = Default::default();
    let has_filters = sequence.seed.is_multiple_of(2);
    // A lease lasts longer by the time that a clock is set back, which exceeds the patience of the operator.
    let has_pull = !sequence
        .steps
        .iter()
        .any(|(_, step)| matches!(step, Step::SetClock(_, ms) if ms.abs() > 60_000));
    let is_signed = sequence.steps.iter().any(|(_, step)| *step == Step::RotateKey);
    let configs =
        [Config { has_archive: setup.has_archive, keys: is_signed.into(), ..Config::default() };
            MAX_HOSTS];
    let mut operator = Operator {
        cluster,
        ledger,
        setup,
        has_filters,
        has_pull,
        has_hangs: false,
        rng,
        is_paused,
        configs,
        launched: configs,
        keys,
        sources,
        salvaged: Vec::new(),
        verdict,
    };
    for &(index, step) in &sequence.steps {
        // Removing a step then changes the hooks of no other.
        operator.rng = Rng(sequence.seed ^ (index as u64) << 32);
        ledger.enter().note(format!("== {index} {step:?}"));
        operator.perform(step)?;
    }
    operator.finish()?;
    let Operator { cluster, mut verdict, .. } = operator;
    let archive = cluster.objects(Link::Primary, "archive/")?;
    let archived = archive.iter().flat_map(|(_, bytes)| numbers_in(bytes)).collect();
    let floors = cluster.objects(Link::Primary, "intake/")?;
    verdict.count("log_trims", floors.iter().filter(|(key, _)| key.contains("/floors/")).count());
    let listed = cluster.backups()?;
    // After a dead end, every hook that remains would count as lost.
    if verdict.findings.is_empty() {
        let (ack_ms, restart_ms) = (C::ACK_MS, C::RESTART_MS);
        Check { ledger: &ledger.enter(), setup, archived, listed, ack_ms, restart_ms }
            .run(&mut verdict);
    }
    Ok(verdict)
}

impl<C: Cluster> Operator<'_, C> {
    fn perform(&mut self, step: Step) -> Result<(), String> {
        match step {
            Step::Load { hooks, ms } => self.load(hooks * C::LOAD, ms)?,
            Step::Start(host) => {
                self.signal(host, Signal::Kill)?;
                self.launch(host, Program::Node)?;
            }
            Step::Signal(host, signal) => self.signal(host, signal)?,
            Step::Volume(host, change) => self.change_volume(host, change)?,
            Step::SetClock(host, offset_ms) => {
                let mut ledger = self.ledger.enter();
                let (lowest, highest) = ledger.clock_offsets_ms;
                ledger.clock_offsets_ms = (lowest.min(offset_ms), highest.max(offset_ms));
                drop(ledger);
                self.cluster.set_clock(host, offset_ms)?;
            }
            Step::Cut(host, link, outage) => self.set_link(host, link, Some(outage))?,
            Step::Reconnect(host, link) => self.set_link(host, link, None)?,
            Step::LandWrites => self.cluster.land_writes(),
            Step::Topic(change) => {
                let began = self.ledger.enter().now();
                self.cluster.change_topic(change)?;
                self.ledger.enter().has_topic_changed = true;
                if change != TopicChange::AddPartition {
                    let mut ledger = self.ledger.enter();
                    let ended = ledger.now();
                    ledger.log_losses.push(began..ended);
                }
            }
            Step::DamageLog(damage) => self.damage_log(damage)?,
            Step::ChangeSource(host, source) => {
                self.sources.push(API_SOURCES[source]);
                let is_changed = self.command(host, Ctl::PutSource(API_SOURCES[source]));
                self.verdict.count("sources_changed", is_changed.into());
            }
            Step::Erase(host, tenant) => self.erase(host, TENANTS[tenant]),
            Step::Replay(host) => self.replay(host),
            Step::RestoreOlder(host) => self.restore_older(host)?,
            Step::BackUp(host) => drop(self.command(host, Ctl::BackUp)),
            Step::TakeOver(host) => self.take_over(host, COMMAND_MS),
            Step::Receiver(is_up) => self.ledger.enter().is_receiver_up = is_up,
            Step::FlipInVolume(host) => self.flip_in_volume(host)?,
            Step::FlipInBucket(bucket) => self.flip_in_bucket(bucket)?,
            Step::DamageLatestBackup => self.damage_latest_backup()?,
            Step::SetSinks(host, sinks) => self.configs[host].sinks = sinks,
            Step::Fill(host, is_full) => {
                let now = self.ledger.enter().now();
                self.ledger.enter().fills.extend(is_full.then_some((host, now)));
                self.cluster.set_full(host, is_full)?;
            }
            Step::Drain { host, has_outage } => self.drain_early(host, has_outage)?,
            Step::RotateKey => self.configs.iter_mut().for_each(|config| config.keys += 1),
            Step::DeleteBackups => self.delete_backups()?,
            Step::StartCopy => self.start_copy()?,
        }
        Ok(())
    }

    fn start_copy(&mut self) -> Result<(), String> {
        // A copy that has never met a running node cannot differ from a replacement.
        let has_run = self.ledger.enter().store_of(COPY_HOST).is_some();
        let may_start =
            has_run || (0..self.setup.hosts).any(|host| self.command(host, Ctl::BackUp));
        if may_start && self.has_ended(COPY_HOST) {
            self.launch(COPY_HOST, Program::Node)?;
            self.ledger.enter().launched_copy();
            self.wait(2 * COMMAND_MS, |this| this.state(COPY_HOST) != State::Busy);
        }
        Ok(())
    }

    fn set_link(&mut self, host: Host, link: Link, outage: Option<Outage>) -> Result<(), String> {
        self.has_hangs |= outage == Some(Outage::Hangs);
        self.cluster.set_link(host, link, outage)?;
        self.ledger.enter().set_link(host, link, outage.is_none());
        Ok(())
    }

    /// Enters the status of a node that may accept hooks without its log. Returns whether the node has shown that it has none.
    fn read_status(&mut self, host: Host) -> bool {
        let requested = self.ledger.enter().now();
        self.setup.accepts_without_log
            && self.is_serving(host)
            && self
                .ctl(host, Ctl::Status, COMMAND_MS)
                .is_ok_and(|status| self.ledger.enter().showed(host, requested, &status))
    }

    fn state(&mut self, host: Host) -> State {
        let state = self.cluster.state(host);
        self.ledger.enter().update_run(host, |run, now| match state {
            State::Busy if run.interrupted.is_empty() => run.busy = now,
            State::Busy | State::Serving => {}
            State::Ended(_) => run.ended = run.ended.min(now),
        });
        state
    }

    fn has_ended(&mut self, host: Host) -> bool {
        matches!(self.state(host), State::Ended(_))
    }

    /// Polls `is_met`. Returns false after `limit_ms`.
    fn wait(&mut self, limit_ms: u64, mut is_met: impl FnMut(&mut Self) -> bool) -> bool {
        for _ in 0..limit_ms / POLL_MS {
            if is_met(self) {
                return true;
            }
            self.cluster.pass(POLL_MS);
        }
        false
    }

    fn launch(&mut self, host: Host, program: Program) -> Result<(), String> {
        self.ledger.enter().launched(host, program.clone());
        self.launched[host] = self.configs[host];
        self.cluster.launch(host, program, self.configs[host])
    }

    /// Runs a program to its end, or kills it after `limit_ms`. Returns its error.
    fn complete(
        &mut self,
        host: Host,
        program: Program,
        limit_ms: u64,
    ) -> Result<Option<String>, String> {
        self.launch(host, program.clone())?;
        self.wait(limit_ms, |this| this.has_ended(host));
        if let State::Ended(error) = self.state(host) {
            if let (Program::Restore(id), None) = (&program, &error) {
                self.ledger.enter().restored(host, id);
            }
            return Ok(error);
        }
        self.signal(host, Signal::Kill)?;
        Ok(Some("it does not end".to_owned()))
    }

    fn signal(&mut self, host: Host, signal: Signal) -> Result<(), String> {
        if signal == Signal::Resume && self.is_paused[host] {
            self.ledger.enter().update_run(host, |run, now| run.resumed.push(now));
        }
        if signal != Signal::Stop {
            self.is_paused[host] = signal == Signal::Pause && !self.has_ended(host);
        }
        if matches!(signal, Signal::Pause | Signal::Stop) {
            self.ledger.enter().update_run(host, |run, now| run.interrupted.push(now));
        }
        self.cluster.signal(host, signal)?;
        self.state(host);
        Ok(())
    }

    fn change_volume(&mut self, host: Host, change: VolumeChange) -> Result<(), String> {
        if !self.ledger.enter().can_change(host, change) {
            return Ok(());
        }
        if change != VolumeChange::Snapshot {
            self.read_status(host);
            self.signal(host, Signal::Kill)?;
        }
        self.cluster.change_volume(host, change)?;
        self.ledger.enter().changed(host, change);
        self.verdict.count("rollbacks", (change == VolumeChange::RollBack).into());
        Ok(())
    }

    fn is_serving(&mut self, host: Host) -> bool {
        !self.is_paused[host] && self.state(host) == State::Serving
    }

    /// Returns whether the host serves, and performed the command.
    fn command(&mut self, host: Host, request: Ctl) -> bool {
        self.is_serving(host) && self.ctl(host, request, COMMAND_MS).is_ok()
    }

    fn ctl(
        &mut self,
        host: Host,
        request: Ctl,
        limit_ms: u64,
    ) -> Result<serde_json::Value, String> {
        let response = self.cluster.ctl(host, request.clone(), limit_ms);
        if let Err(error) = &response {
            self.ledger.enter().note(format!("host {host} fails {request:?}: {error}"));
        }
        response
    }

    fn load(&mut self, hooks: u64, ms: u64) -> Result<(), String> {
        for host in 0..self.setup.hosts {
            self.accept_gap(host, COMMAND_MS)?;
        }
        if ms >= LONG_LOAD_MS {
            let is_busy = |this: &mut Self, host: Host| {
                !this.is_paused[host] && this.state(host) == State::Busy
            };
            self.wait(C::BOOT_MS, |this| {
                (0..this.setup.hosts).all(|host: Host| !is_busy(this, host))
            });
        }
        for _ in 0..hooks {
            self.cluster.pass(ms / hooks);
            // A load balancer sends hooks to every host that serves, whatever the host reports.
            for host in 0..self.setup.hosts {
                self.read_status(host);
                if self.is_serving(host) {
                    let kind = Kind::draw(&mut self.rng, &mut self.keys, &self.sources);
                    for kind in [kind].into_iter().chain(self.additional(host)) {
                        let request = self.ledger.enter().send(host, kind);
                        request.into_iter().for_each(|request| self.cluster.send(host, request));
                    }
                }
            }
        }
        self.cluster.pass(self.rng.pick(&[1, 3, 8, 20]));
        Ok(())
    }

    /// Sometimes returns an additional hook for a source with filters or a pull sink. It uses a copy of the generator, so it
    /// changes no other choice.
    fn additional(&self, host: Host) -> Option<Kind> {
        let (mut rng, sinks) = (Rng(!self.rng.0), self.launched[host].sinks);
        match rng.below(6) {
            _ if !self.has_filters => None,
            0..3 => Some(Kind::Filtered(Filtered::draw(&mut rng, self.setup.has_archive, sinks))),
            3 if self.has_pull => Some(Kind::Pulled),
            _ => None,
        }
    }

    fn erase(&mut self, host: Host, tenant: &'static str) {
        let store = self.ledger.enter().store_of(host);
        let Some(store) = store.filter(|_| self.is_serving(host)) else { return };
        let (requested, mut begun, mut finished) =
            (self.ledger.enter().now(), At::NEVER, At::NEVER);
        if self.command(host, Ctl::Erase(tenant)) {
            begun = self.ledger.enter().now();
            let is_finished = |this: &mut Self| {
                let status = this.ctl(host, Ctl::EraseStatus(tenant), COMMAND_MS);
                status.is_ok_and(|status| status["state"] == "erased")
            };
            let limit_ms = self.rng.pick(&[POLL_MS, COMMAND_MS, COMMAND_MS]);
            if self.wait(limit_ms, is_finished) {
                finished = self.ledger.enter().now();
                self.ledger.enter().note(format!("the erase of {tenant} has finished"));
            }
        }
        self.ledger.enter().erases.push(Erase { tenant, store, requested, begun, finished });
    }

    fn replay(&mut self, host: Host) {
        let now_ms = self.ledger.enter().now().ms;
        let archive = json!({"kind": "archive", "source_id": PLAIN, "from": now_ms - 60_000, "to": now_ms - 2_000});
        let archive = self.setup.has_archive.then_some(archive);
        for job in [json!({"kind": "dlq"}), advice::release()].into_iter().chain(archive) {
            let is_started = self.command(host, Ctl::StartReplay(job));
            self.verdict.count("replays", is_started.into());
        }
    }

    fn restore_older(&mut self, host: Host) -> Result<(), String> {
        let backups = self.cluster.backups()?;
        let Some(id) = backups.iter().filter_map(|it| it["id"].as_str()).min() else {
            return Ok(());
        };
        self.change_volume(host, VolumeChange::Delete)?;
        if self.complete(host, Program::Restore(id.to_owned()), COMMAND_MS)?.is_some() {
            return self.change_volume(host, VolumeChange::Delete);
        }
        self.verdict.count("older_restores", 1);
        self.launch(host, Program::Node)
    }

    fn take_over(&mut self, host: Host, limit_ms: u64) {
        if self.is_serving(host) {
            self.ledger.enter().takes_over(host);
            let is_done = self.ctl(host, Ctl::TakeOver, limit_ms).is_ok();
            self.verdict.count("take_overs", is_done.into());
        }
    }
}
