//! The end of a sequence: the operator heals every fault, and then does only what the nodes and the manual advise.
//!
//! 1. Each remaining volume is started. A store that is not current is drained, or takes over.
//! 2. If no store is current, a replacement is started.
//! 3. Each backup that is listed as diverged is restored and drained.
//!
//! On every node the operator also accepts a reported gap, creates missing sources, resumes paused replay jobs, and replays the
//! dead letters and the quarantined hooks. A store with a damaged file is salvaged first. If the latest backup is damaged, an
//! older one is restored.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::Operator;
use crate::check::CATCH_UP_MS;
use crate::cluster::{Cluster, Ctl, Program, Signal, State, VolumeChange};
use crate::filters::Sinks;
use crate::sequence::{Host, Link, Step};

/// The time after an outage in which a request may still hang, in milliseconds.
const HANG_MS: u64 = 15_000;

/// The reasons with which the restore of a damaged or deleted backup fails.
const BAD_BACKUP: [&str; 5] = [
    "manifest_invalid",
    "checksum_mismatch",
    "checkpoint_incomplete",
    "download_failed",
    "not_found",
];

/// The results of a drain after which the operator starts a node on the store. Only a node can release hooks that do not verify,
/// or create the source of a dead letter. A paused job is usually such a release, which has more hooks to examine.
const NEEDS_NODE: [&str; 4] = [
    "still has quarantined",
    "still has dead",
    "still has a paused replay job",
    "warning: not delivered",
];

/// A resumed job pauses itself again if its sink's circuit breaker is still open, but it progresses each time.
const MAX_RESUMES: usize = 20;

/// Ends the operator's work early.
enum Halt {
    /// A healthy host does not do what its advice promises.
    Stuck(String),
    Cluster(String),
}

impl From<String> for Halt {
    fn from(error: String) -> Self {
        Self::Cluster(error)
    }
}

/// The job that delivers the quarantined hooks.
pub(super) fn release() -> Value {
    json!({"kind": "quarantine", "source_id": "strict", "force": true, "max_lag_ms": 600_000})
}

impl<C: Cluster> Operator<'_, C> {
    pub(super) fn finish(&mut self) -> Result<(), String> {
        self.ledger.enter().note("== heal".to_owned());
        for host in 0..self.setup.hosts {
            Link::ALL.into_iter().try_for_each(|link| self.perform(Step::Reconnect(host, link)))?;
            self.perform(Step::SetClock(host, 0))?;
            self.perform(Step::Fill(host, false))?;
            self.perform(Step::SetSinks(host, Sinks::Original))?;
            self.signal(host, Signal::Resume)?;
        }
        self.cluster.land_writes();
        let healed_ms = self.ledger.enter().cuts.iter().map(|cut| cut.3.ms).max();
        if let Some(healed_ms) = healed_ms.filter(|_| self.has_hangs && self.setup.is_dual) {
            let now_ms = self.ledger.enter().now().ms;
            self.cluster.pass((healed_ms + HANG_MS).saturating_sub(now_ms));
        }
        match self.follow_advice() {
            Ok(()) => {}
            Err(Halt::Stuck(detail)) => self.verdict.violated("stuck", detail),
            Err(Halt::Cluster(error)) => return Err(error),
        }
        (0..self.setup.hosts).try_for_each(|host| self.signal(host, Signal::Kill))
    }

    fn follow_advice(&mut self) -> Result<(), Halt> {
        let mut hosts: Vec<_> = (0..self.setup.hosts).collect();
        hosts.retain(|host| self.ledger.enter().store_of(*host).is_some());
        for &host in &hosts {
            self.salvage(host)?;
            if self.launched[host] != self.configs[host] {
                self.stop(host)?;
            }
        }
        // One node at a time. The first keeps running, so its hooks must arrive without a restart.
        hosts.sort_by_key(|host| !self.is_serving(*host));
        hosts.iter().skip(1).try_for_each(|host| self.stop(*host))?;
        let mut has_current = false;
        for (index, &host) in hosts.iter().enumerate() {
            self.boot(host)?;
            self.wait_for_back_fill(host)?;
            let mut is_current = self.is_current(host)?;
            self.verdict.count("fenced_stores", (!is_current).into());
            if !is_current
                && !has_current
                && index + 1 == hosts.len()
                && self.setup.prefers_take_over
            {
                self.take_over(host, C::PATIENCE_MS);
                is_current = self.is_current(host)?;
            }
            has_current |= is_current;
            if is_current {
                self.deliver_backlog(host)?;
            } else {
                self.perform_on_healthy(host, Ctl::StartReplay(release()))?;
                self.wait_for_replays(host)?;
                self.stop(host)?;
                self.drain(host, None)?;
            }
        }
        if !has_current {
            self.retire(0)?;
            self.boot(0)?;
            // It is current in only one bucket if each has another branch.
            if !self.is_current(0)? {
                self.take_over(0, C::PATIENCE_MS);
            }
            self.deliver_backlog(0)?;
        }
        self.drain_diverged()
    }

    /// Runs `ankusa recover --allow-gap` and starts the node again, if its boot has failed with that advice.
    pub(super) fn accept_gap(&mut self, host: Host, limit_ms: u64) -> Result<bool, String> {
        let is_advised =
            matches!(self.state(host), State::Ended(Some(error)) if error.contains("--allow-gap"));
        if !is_advised || self.complete(host, Program::AcceptGap, limit_ms)?.is_some() {
            return Ok(false);
        }
        self.verdict.count("gaps_accepted", 1);
        self.launch(host, Program::Node).map(|()| true)
    }

    /// Salvages the host's store if it may still have a damaged file. Returns whether it has done so.
    fn salvage(&mut self, host: Host) -> Result<bool, Halt> {
        let Some(store) = self.ledger.enter().store_of(host) else { return Ok(false) };
        if self.salvaged.contains(&store) || !self.ledger.enter().has_damaged_file(store) {
            return Ok(false);
        }

        self.salvaged.push(store);
        self.signal(host, Signal::Kill)?;
        self.verdict.count("salvages", 1);
        let error = self.complete(host, Program::Salvage, C::PATIENCE_MS)?;
        error.map_or(Ok(true), |error| {
            Err(Halt::Stuck(format!("host {host} is not salvaged: {error}")))
        })
    }

    fn is_of_damaged_backup(&self, error: &str) -> bool {
        let ledger = self.ledger.enter();
        (!ledger.backup_damage.is_empty() || !ledger.flips.is_empty())
            && BAD_BACKUP.iter().any(|reason| error.contains(reason))
    }

    /// Whether injected damage explains the error of a command that has read the backup `id`.
    fn damage_explains(&self, id: &str, error: &str) -> bool {
        let ledger = self.ledger.enter();
        let is_unreadable = BAD_BACKUP.iter().any(|reason| error.contains(reason));

        // A backup also contains the damage that its volume had.
        if ledger.backup_may_have_flip(id) {
            return is_unreadable || error.contains("ankusa salvage");
        }
        is_unreadable && !ledger.backup_damage.is_empty()
    }

    /// Deletes a damaged manifest, if the error of a boot advises that.
    fn delete_manifest(&mut self, error: &str) -> Result<bool, String> {
        if !error.contains("or delete it if its backup") || !self.is_of_damaged_backup(error) {
            return Ok(false);
        }
        let objects = self.cluster.objects(Link::Primary, "backup/")?;
        let Some((key, _)) = objects.iter().find(|(key, _)| error.contains(key)) else {
            return Ok(false);
        };
        self.verdict.count("manifests_deleted", 1);
        self.cluster.set_object(Link::Primary, key, None).map(|()| true)
    }

    /// Restores the newest backup that is intact. Without one, deletes them all, so that a node starts empty.
    fn restore_intact(&mut self, host: Host) -> Result<(), String> {
        let backups = self.cluster.backups()?;
        let ids: BTreeSet<_> = backups.iter().filter_map(|it| it["id"].as_str()).collect();
        self.verdict.count("damaged_restores", 1);
        for id in ids.into_iter().rev() {
            self.retire(host)?;
            if self.complete(host, Program::Restore(id.to_owned()), C::PATIENCE_MS)?.is_none() {
                return Ok(());
            }
        }
        self.retire(host)?;
        self.delete_backups()
    }

    fn boot(&mut self, host: Host) -> Result<(), Halt> {
        // A process from before the healing may still fail or stop.
        self.wait(C::PATIENCE_MS, |this| this.state(host) != State::Busy);
        if self.has_ended(host) {
            self.launch(host, Program::Node)?;
        }
        let (mut is_restored, mut is_salvaged) = (false, false);
        loop {
            self.wait(C::PATIENCE_MS, |this| this.state(host) != State::Busy);
            match self.state(host) {
                // A restored store has the damage of its backup, and may meet it only in a later compaction.
                State::Serving if self.salvage(host)? => self.launch(host, Program::Node)?,
                State::Serving => return Ok(()),
                State::Ended(_) if self.accept_gap(host, C::PATIENCE_MS)? => {}
                State::Ended(Some(error)) if !is_salvaged && error.contains("ankusa salvage") => {
                    is_salvaged = true;
                    self.salvage(host)?;
                    self.launch(host, Program::Node)?;
                }
                State::Ended(Some(error)) if self.delete_manifest(&error)? => {
                    self.launch(host, Program::Node)?;
                }
                State::Ended(Some(error)) if !is_restored && self.is_of_damaged_backup(&error) => {
                    is_restored = true;
                    self.restore_intact(host)?;
                    self.launch(host, Program::Node)?;
                }
                state @ (State::Busy | State::Ended(_)) => {
                    return Err(Halt::Stuck(format!("host {host} does not start: {state:?}")));
                }
            }
        }
    }

    fn stop(&mut self, host: Host) -> Result<(), Halt> {
        self.signal(host, Signal::Stop)?;
        let has_ended = self.wait(C::PATIENCE_MS, |this| this.has_ended(host));
        has_ended.ok_or_else(|| Halt::Stuck(format!("host {host} does not stop")))
    }

    /// Without any command, a store with hooks that are only on its host backs them up, or reports that it needs a drain.
    fn wait_for_back_fill(&mut self, host: Host) -> Result<(), Halt> {
        let is_settled = |this: &mut Self| {
            if !this.is_serving(host) || this.read_status(host) {
                return true;
            }
            let items = this.ctl(host, Ctl::Attention, C::PATIENCE_MS);
            let needs_drain = items.is_ok_and(|it| it.to_string().contains("`ankusa drain`"));
            this.verdict.count("local_hooks_need_drain", needs_drain.into());
            needs_drain
        };
        if !self.setup.accepts_without_log || self.wait(C::PATIENCE_MS, is_settled) {
            return Ok(());
        }
        Err(Halt::Stuck(format!("host {host} neither back-fills nor advises a drain")))
    }

    /// Requests a backup, which is the last step of the manual's procedure.
    fn is_current(&mut self, host: Host) -> Result<bool, Halt> {
        let mut result = Ok(Value::Null);
        let is_known = self.wait(C::PATIENCE_MS, |this| {
            // The presence check can still end a process that was running before the healing.
            if this.has_ended(host) && this.boot(host).is_err() {
                return false;
            }
            result = this.ctl(host, Ctl::BackUp, C::PATIENCE_MS);
            result.as_ref().err().is_none_or(|error| error.contains("ctl backup take-over"))
        });
        is_known
            .then_some(result.is_ok())
            .ok_or_else(|| Halt::Stuck(format!("host {host} takes no backup: {result:?}")))
    }

    fn perform_on_healthy(&mut self, host: Host, request: Ctl) -> Result<Value, Halt> {
        let response = self.ctl(host, request.clone(), C::PATIENCE_MS);
        response.map_err(|error| Halt::Stuck(format!("host {host} fails {request:?}: {error}")))
    }

    /// Repeats a request until its response passes `is_met`, and returns that response.
    fn wait_for(
        &mut self,
        host: Host,
        request: &Ctl,
        is_met: fn(&Value) -> bool,
    ) -> Result<Value, Halt> {
        let mut response = Value::Null;
        self.wait(C::PATIENCE_MS, |this| {
            response =
                this.ctl(host, request.clone(), C::PATIENCE_MS).unwrap_or_else(Value::String);
            is_met(&response)
        });
        if is_met(&response) {
            Ok(response)
        } else {
            Err(Halt::Stuck(format!("host {host} does not finish: {response}")))
        }
    }

    /// Waits until no job is running, and returns the ids of the paused ones.
    fn wait_for_replays(&mut self, host: Host) -> Result<Vec<String>, Halt> {
        let are_done = |listed: &Value| {
            listed["replays"]
                .as_array()
                .is_some_and(|jobs| jobs.iter().all(|job| job["state"] != "running"))
        };
        let listed = self.wait_for(host, &Ctl::Replays, are_done)?;

        let jobs = listed["replays"].as_array().into_iter().flatten();
        let paused = jobs.filter(|job| job["state"] == "paused");
        Ok(paused.filter_map(|job| job["id"].as_str().map(str::to_owned)).collect())
    }

    /// Runs every job to its end, including those that paused themselves while the receiver was down.
    fn finish_replays(&mut self, host: Host) -> Result<(), Halt> {
        for _ in 0..MAX_RESUMES {
            let paused = self.wait_for_replays(host)?;
            if paused.is_empty() {
                return Ok(());
            }

            self.verdict.count("replays_resumed", paused.len());
            for id in paused {
                self.perform_on_healthy(host, Ctl::ResumeReplay(id))?;
            }
        }
        Err(Halt::Stuck(format!("host {host} keeps pausing a replay job")))
    }

    /// Runs a job to its end, and returns the status once the queue is empty.
    fn deliver_job(&mut self, host: Host, job: Value) -> Result<Value, Halt> {
        // An unfinished job would be returned instead of a new one.
        self.finish_replays(host)?;
        self.perform_on_healthy(host, Ctl::StartReplay(job))?;
        self.finish_replays(host)?;
        self.wait_for(host, &Ctl::Status, |status| {
            ["pending", "scheduled", "inflight"].iter().all(|name| status["queue"][name] == 0)
        })
    }

    /// Lets a node deliver everything, and stops it.
    fn deliver_backlog(&mut self, host: Host) -> Result<(), Halt> {
        self.ledger.enter().is_receiver_up = true;
        self.cluster.pass(if self.setup.is_dual { CATCH_UP_MS } else { 0 });
        // A restored node searches the archive by itself, but only every few minutes.
        if self.setup.has_archive {
            self.perform_on_healthy(host, Ctl::Reconcile)?;
        }
        if self.deliver_job(host, release())?["queue"]["dead"] != 0 {
            for source in self.sources.iter().copied().collect::<BTreeSet<_>>() {
                self.perform_on_healthy(host, Ctl::PutSource(source))?;
            }
            self.deliver_job(host, json!({"kind": "dlq"}))?;
            self.verdict.count("missing_sources", 1);
        }
        if self.perform_on_healthy(host, Ctl::Attention)?.to_string().contains("hooks_damaged") {
            let mut ledger = self.ledger.enter();
            let now = ledger.now();
            ledger.damage_reports.push(now);
        }
        self.read_status(host);
        // The check looks for unmatched hooks in the archive alone.
        if self.has_filters && self.setup.has_archive {
            // The first attempt fails if another store has just written the same key.
            let flushed = self.perform_on_healthy(host, Ctl::Flush);
            flushed.or_else(|_| self.perform_on_healthy(host, Ctl::Flush))?;
        }
        self.stop(host)?;
        self.ledger.enter().is_receiver_up = false;
        Ok(())
    }

    fn drain(&mut self, host: Host, backup: Option<String>) -> Result<(), Halt> {
        self.ledger.enter().is_receiver_up = true;
        let error = self.complete(host, Program::Drain(backup.clone()), C::PATIENCE_MS)?;
        self.ledger.enter().is_receiver_up = false;
        self.verdict.count("drains", 1);
        let Some(error) = error else { return Ok(()) };
        // A store that crashed while it lost the race for a record leaves a manifest, whose files the winner deletes.
        let is_published = |id: &String| {
            self.ledger.enter().backups.iter().any(|it| it.id == *id && it.published.is_some())
        };
        if error.contains("not_found") && backup.as_ref().is_some_and(|id| !is_published(id)) {
            self.verdict.count("unpublished_backups", 1);
            return Ok(());
        }
        if backup.as_ref().is_some_and(|id| self.damage_explains(id, &error)) {
            self.verdict.count("damaged_diverged_backups", 1);
            return Ok(());
        }
        if !NEEDS_NODE.iter().any(|text| error.contains(text)) {
            return Err(Halt::Stuck(format!("host {host} does not drain: {error}")));
        }
        if let Some(id) = backup
            && let Some(error) = self.complete(host, Program::Restore(id), C::PATIENCE_MS)?
        {
            return Err(Halt::Stuck(format!("a diverged backup cannot be restored: {error}")));
        }
        self.boot(host)?;
        self.deliver_backlog(host)
    }

    pub(super) fn retire(&mut self, host: Host) -> Result<(), String> {
        self.ledger.enter().retired(host);
        self.cluster.change_volume(host, VolumeChange::Delete)
    }

    fn diverged(&mut self) -> Result<BTreeSet<String>, String> {
        let diverged = self.cluster.backups()?.into_iter().filter(|it| it["diverged"] == true);
        Ok(diverged.filter_map(|backup| backup["id"].as_str().map(str::to_owned)).collect())
    }

    fn drain_diverged(&mut self) -> Result<(), Halt> {
        let mut ids = self.diverged()?;
        self.verdict.count("diverged_backups", ids.len());
        while let Some(id) = ids.pop_last() {
            self.retire(0)?;
            let runs = self.ledger.enter().runs.len();
            self.drain(0, Some(id))?;
            // A node that was started on the backup has taken over, with the backup's ancestors.
            if self.ledger.enter().runs.len() > runs + 1 {
                ids = &ids & &self.diverged()?;
            }
        }
        Ok(())
    }
}
