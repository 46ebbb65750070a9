//! The log half of a commit, and the three loops that the intake actor runs.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::{Instant, sleep, timeout};

use super::IntakeHandle;
use super::handle::Target;
use crate::model::ids::Seq;
use crate::ports::{IntakeClass, IntakeError, IntakeEvent, IntakeHalf};
use crate::queue::LoggedHook;

/// The delay after a pass of the reconciler that had nothing to do.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(100);

/// The delay between two checks that the log is reachable.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// One attempt to publish a group. Dropping it records its result, so an attempt that a crash interrupts has failed.
pub(super) struct Publish {
    intake: IntakeHandle,
    first: Seq,
    hooks: Arc<[LoggedHook]>,
    is_retry: bool,
    started: Instant,
    result: Option<Result<u64, IntakeError>>,
}

impl Publish {
    pub(super) fn new(
        intake: &IntakeHandle,
        first: Seq,
        hooks: Arc<[LoggedHook]>,
        is_retry: bool,
    ) -> Self {
        Self {
            intake: intake.clone(),
            first,
            hooks,
            is_retry,
            started: Instant::now(),
            result: None,
        }
    }

    async fn run(mut self) {
        if super::ACK_BEFORE_LOG {
            // Widens the window in which a drill can observe the broken rule.
            sleep(Duration::from_millis(250)).await;
        }
        let result = self.attempt().await;
        self.result = Some(result);
    }

    async fn attempt(&self) -> Result<u64, IntakeError> {
        let Target { partition, producer } = self.intake.target().ok_or_else(not_running)?;
        let records = self.hooks.iter().map(|hook| producer.record(hook.seq, hook.value.clone()));
        let records = records.collect::<Result<_, _>>();
        let records =
            records.map_err(|it| IntakeError::new(IntakeClass::Permanent, it.to_string()));
        within_limit(&self.intake, self.intake.setup().log.publish(*partition, records?)).await
    }
}

impl Drop for Publish {
    fn drop(&mut self) {
        let result = self.result.take().unwrap_or_else(|| Err(not_running()));
        let failure = result.as_ref().err().map(|error| error.class);
        self.intake.published(self.first, self.is_retry, result);
        self.intake.emit(IntakeEvent::Published { failure, took: self.started.elapsed() });
        if self.is_retry && failure.is_none() {
            let records = self.hooks.len() as u64;
            self.intake.emit(IntakeEvent::Reconciled { half: IntakeHalf::Log, records });
        }
    }
}

fn not_running() -> IntakeError {
    IntakeError::new(IntakeClass::Unavailable, "the intake actor is not running")
}

async fn within_limit<T>(
    intake: &IntakeHandle,
    call: impl Future<Output = Result<T, IntakeError>>,
) -> Result<T, IntakeError> {
    let limit = intake.settings().publish_timeout;
    timeout(limit, call).await.unwrap_or_else(|_elapsed| {
        let detail = format!("no response within {} ms", limit.as_millis());
        Err(IntakeError::new(IntakeClass::Unavailable, detail))
    })
}

/// Publishes new groups as they arrive, without waiting for earlier ones. Returns when `groups` is closed and every
/// publish has ended.
pub(super) async fn publish_new(mut groups: UnboundedReceiver<Publish>) {
    let mut in_flight = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(()) = in_flight.next() => {}
            Some(group) = groups.recv() => in_flight.push(group.run()),
            else => return,
        }
    }
}

/// Publishes failed groups again, until the log confirms them.
pub(super) async fn reconcile(intake: IntakeHandle) {
    loop {
        let due = intake.take_due();
        if due.is_empty() {
            sleep(RECONCILE_INTERVAL).await;
        }
        join_all(due.into_iter().map(Publish::run)).await;
    }
}

/// Checks that the log is reachable, and follows the end of the partition.
pub(super) async fn poll(intake: IntakeHandle) {
    loop {
        if let Some(target) = intake.target() {
            let positions = async { intake.setup().log.positions(target.partition).await };
            intake.poll(within_limit(&intake, positions)).await;
        }
        sleep(POLL_INTERVAL).await;
    }
}
