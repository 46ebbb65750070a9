//! The simulated process of a node. It can end at any moment, and the next one starts on the same [`Bench`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ankusa_actors::intake::recovery::RecoveryRequest;
use ankusa_actors::node::{Node, Ports, recover};
use ankusa_actors::ports::Engine;
use ankusa_actors::ports::sim::{SimCpu, SimDisk, SimEngine};
use tokio::sync::watch;

use crate::common::harsh::delay_commits;
use crate::common::{Bench, millis, secs};
use crate::simulation::Plugged;

pub struct Process {
    engine: SimEngine,
    node: Option<Node>,
    is_in: Arc<AtomicBool>,
}

impl Process {
    /// A process whose node has not started.
    pub fn new(bench: &Bench) -> Self {
        delay_commits(&bench.disk, Duration::ZERO);
        Self { engine: SimEngine::on(&bench.disk), node: None, is_in: Arc::new(true.into()) }
    }

    /// The engine of this process, which cannot open the store after [`Self::end`].
    pub fn plugged(&self) -> Arc<dyn Engine> {
        Arc::new(Plugged { engine: self.engine.clone(), is_in: Arc::clone(&self.is_in) })
    }

    pub fn node(&self) -> &Node {
        self.node.as_ref().unwrap()
    }

    /// Starts the node in this process.
    pub async fn start(&mut self, bench: &Bench) -> Result<(), String> {
        self.node = Some(bench.try_start_on(self.plugged()).await?);
        Ok(())
    }

    /// Starts the node in a new process.
    pub async fn try_boot(&mut self, bench: &Bench) -> Result<(), String> {
        *self = Self::new(bench);
        self.start(bench).await
    }

    /// Like [`Self::try_boot`], but retries a failed boot on a healed disk.
    pub async fn boot(&mut self, bench: &Bench) {
        for _ in 0..3 {
            if self.try_boot(bench).await.is_ok() {
                return;
            }
            bench.disk.heal();
            secs(1).await;
        }
        panic!("a healed disk does not boot");
    }

    /// Starts the node in a new process, after the recovery from its intake log if it has one.
    pub async fn boot_with_recovery(&mut self, bench: &Bench) {
        self.recover(bench, RecoveryRequest::at_boot()).await;
        self.start(bench).await.unwrap();
        secs(1).await;
    }

    /// Recovers the store in a new process, if the node has an intake log.
    pub async fn recover(&mut self, bench: &Bench, request: RecoveryRequest) {
        *self = Self::new(bench);
        if bench.options.intake.is_some() {
            let ports = Ports {
                engine: self.plugged(),
                clock: bench.clock.clone(),
                cpu: Arc::new(SimCpu::busy_percent(0)),
                entropy: bench.entropy.clone(),
                events: bench.events.clone(),
            };
            let inputs = (ports, bench.settings.clone(), bench.options.clone());
            let progress = watch::Sender::default();
            recover(inputs, bench.sources.clone(), &request, &progress, std::future::pending())
                .await
                .unwrap();
        }
    }

    /// Stops the node gracefully.
    pub async fn stop(&mut self) {
        self.node.take().unwrap().stop(Duration::from_secs(120)).await;
    }

    /// Ends the process abruptly. `how` applies the effect on the disk.
    pub async fn end(&mut self, bench: &Bench, how: impl FnOnce(&SimDisk)) {
        self.is_in.store(false, Ordering::Relaxed);
        how(&bench.disk);
        if let Some(node) = self.node.take() {
            node.stop(Duration::ZERO).await;
        }
        millis(1).await;
    }

    /// Ends the process, loses all but `keeping` of its unsynced batches, and boots another.
    pub async fn cut_power(&mut self, bench: &Bench, keeping: u64) {
        self.end(bench, |disk| disk.cut_power_keeping(keeping)).await;
        self.boot(bench).await;
    }

    /// Advances time by `ms`, or until the root supervisor fails. Returns whether it has failed.
    pub async fn fails_within(&mut self, ms: u64) -> bool {
        tokio::select! {
            biased;
            () = self.node.as_mut().unwrap().gave_up() => true,
            () = millis(ms) => false,
        }
    }
}
