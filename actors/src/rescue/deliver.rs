//! Runs the actors of a copy, and a [drain](crate::drain) on them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::{ArchiveSearchError, CopyRecord, Report, RescueError, Turn};
use crate::admin::Admin;
use crate::drain::{
    Drain, DrainError, DrainedStore, Leftovers, MissingSink, PausedSinks, SinkPauses,
    stopped_by_corruption,
};
use crate::model::batch::Batch;
use crate::model::fleet::Outcome;
use crate::node::{Node, Ports};
use crate::ports::{DeliveryResult, Event, Events, KvError};
use crate::restore::search::SearchPass;
use crate::store::restore_record::RestoreHealth;
use crate::survivors::Survivors;
use crate::tree::no_front;

const POLL: Duration = Duration::from_millis(200);

/// The orders are applied this often without a change, because a shared source can gain a sink.
const APPLY_EVERY: Duration = Duration::from_secs(1);

/// The time limit of the search of the archive in one turn. The next turn continues it.
const SEARCH_LIMIT: Duration = Duration::from_secs(60);

/// The most missing sinks that an outcome names.
const MAX_RENAMES: usize = 4;

/// Counts the successful deliveries.
struct CountingEvents {
    inner: Arc<dyn Events>,
    delivered: watch::Sender<u64>,
}

impl Events for CountingEvents {
    fn emit(&self, event: &Event<'_>) {
        if matches!(event, Event::Delivered { result: DeliveryResult::Ok, .. }) {
            self.delivered.send_modify(|delivered| *delivered += 1);
        }
        self.inner.emit(event);
    }
}

struct RunningCopy<'a> {
    turn: &'a Turn<'a>,
    admin: Admin,
    record: CopyRecord,
    delivered: watch::Receiver<u64>,
}

impl Turn<'_> {
    /// The outcome has no position, and lacks the gaps of the copy.
    pub(super) async fn deliver(
        &self,
        ports: Ports,
        record: CopyRecord,
    ) -> Result<Report, RescueError> {
        let (counter, delivered) = watch::channel(record.delivered);
        let events = Arc::new(CountingEvents { inner: ports.events, delivered: counter });
        let ports = Ports { events, ..ports };
        let settings = self.settings.clone();
        let sources = self.sources.clone();
        let front = self.pull_port.clone().unwrap_or_else(no_front);
        let node = Node::start_with(ports, settings, self.options.clone(), sources, front);
        let mut node = node.await.map_err(DrainError::Start)?;

        let admin = node.handles().admin.clone();
        let running = RunningCopy { turn: self, admin, record, delivered };
        let mut is_corrupt = false;
        let report = tokio::select! {
            biased;
            () = self.stopped() => Err(RescueError::Interrupted),
            () = node.gave_up() => Err(DrainError::TreeFailed.into()),
            Err(error) = self.apply_orders(&running.admin, &running.record.paused) => Err(error.into()),
            error = stopped_by_corruption(&running.admin, &mut is_corrupt) => Err(error.into()),
            report = running.run() => report,
        };
        node.end_long_deliveries().await;
        node.close().await;

        // The bucket may have the same corruption, so a copy that is still useful is kept.
        is_corrupt |= running.admin.store.take_corruption().is_some();
        if report.is_err() && is_corrupt {
            self.scratch.discard().await?;
        }
        report
    }

    /// Applies the rescuer's orders to the running copy whenever they change. Returns only with an error.
    async fn apply_orders(&self, copy: &Admin, of_peer: &PausedSinks) -> Result<(), DrainError> {
        let mut changes = self.orders.clone();
        loop {
            let orders = changes.borrow_and_update().clone();
            orders.apply(copy, of_peer).await?;
            if let Ok(Err(_closed)) = timeout(APPLY_EVERY, changes.changed()).await {
                sleep(APPLY_EVERY).await;
            }
        }
    }
}

#[async_trait]
impl DrainedStore for RunningCopy<'_> {
    /// The copy's own rows mix the pauses of both nodes.
    async fn pauses(&self) -> Result<SinkPauses, KvError> {
        Ok(SinkPauses {
            of_node: self.record.paused.clone(),
            of_rescuer: self.turn.orders.borrow().paused.clone(),
            rescuer_serves_pull: self.turn.scope.serves_pull,
        })
    }

    fn delivered(&self) -> Option<u64> {
        Some(*self.delivered.borrow())
    }

    /// Also stores the copy's record, with the number of deliveries so far.
    async fn record_progress(&self) -> Result<(), KvError> {
        let delivered = *self.delivered.borrow();
        let record = CopyRecord { is_released: true, delivered, ..self.record.clone() };
        self.turn.progress.send_replace(());
        record.save(&self.admin.store, Batch::default()).await
    }

    fn is_erasing(&self) -> Result<bool, KvError> {
        self.turn.orders.borrow().is_erasing(&self.admin)
    }
}

impl RunningCopy<'_> {
    async fn run(&self) -> Result<Report, RescueError> {
        let Self { turn, admin, record, .. } = self;
        let mut drain = Drain::new(admin, &turn.scope, turn.patience);

        let is_run_by_operator = turn.patience.is_none();
        if !record.is_released || is_run_by_operator {
            drain.recount().await?;
            drain.make_backlog_due(|| turn.progress.send_replace(())).await?;
            self.record_progress().await?;
        }

        // An error of the search is returned last, so that the other hooks are delivered anyway.
        let searched = self.search_archive().await;
        drain.deliver(self).await?;

        // A worker can be slower than the patience.
        while admin.dispatch.stop_attempts().await.map_err(DrainError::Dispatch)? > 0 {
            sleep(POLL).await;
        }
        self.record_progress().await?;

        let leftovers = drain.leftovers_in(self).await?;
        if let Some(error) = leftovers.count_error {
            return Err(RescueError::Uncounted(error));
        }
        searched?;

        let delayed = drain.count_delayed(self).await.map_or(0, |delays| delays.delayed);
        let outcome =
            Outcome { delayed: delayed.min(leftovers.failing), ..self.outcome(&leftovers) };
        Ok(Report { outcome, leftovers: Some(leftovers) })
    }

    /// A replay job counts as deliveries, because a peer of release 0.4.0 must see that hooks are left.
    fn outcome(&self, left: &Leftovers) -> Outcome {
        let renames = left.missing_sinks.iter().map(MissingSink::as_rename);
        let renames: BTreeSet<_> = renames.collect();
        Outcome {
            delivered: *self.delivered.borrow(),
            failing: left.failing + left.replaying,
            held: left.held,
            paused: left.paused + left.replay_paused,
            to_pull: left.to_pull,
            dead: left.dead,
            renamed_sinks: renames.into_iter().take(MAX_RENAMES).collect(),
            quarantined: left.quarantined,
            unarchived: left.unarchived,
            ..Outcome::default()
        }
    }

    /// Queues the archived hooks that neither the restore nor the log has supplied.
    async fn search_archive(&self) -> Result<(), ArchiveSearchError> {
        let settings = &self.turn.settings;
        let Admin { store, archive: compactor, sources, clock, committer, .. } = &self.admin;
        let Some(archive) = compactor.archive().filter(|_| settings.roles.storage) else {
            return Ok(());
        };

        let survivors = Survivors::running(committer, sources.table(), settings.value_version);
        let clock = &**clock;
        let report = &watch::Sender::default();
        let pass = SearchPass { store, archive, compactor, clock, report, survivors, seqs: None };
        timeout(SEARCH_LIMIT, pass.run()).await??;

        if RestoreHealth::read(store)?.is_some_and(|restore| restore.is_archive_pending) {
            return Err(ArchiveSearchError::UnreadSegments);
        }
        Ok(())
    }
}
