//! One run of a node under the recorder: start, load, an optional fsync failure, and shutdown.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ankusa_drills_replay::control::Word;
use tokio::time::sleep;

use super::recorder::Recorder;
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::journal::{Journal, Tally};
use crate::harness::load::{Load, LoadPlan};
use crate::harness::node::{NodeSetup, NotReady, limits};
use crate::harness::scratch::Scratch;
use crate::harness::worker::Worker;

/// The minimum duration of an fsync, in microseconds.
const SYNC_DELAY_US: u64 = 2_000;

/// The errno of the failing fsync.
const EIO: u64 = 5;

/// Interval for polling the load's progress.
const LOOK_AGAIN: Duration = Duration::from_millis(2);

/// Timeout for the recorded node to deliver everything.
const DRAINED_WITHIN: Duration = Duration::from_secs(30);

/// The workload and faults of a recorded run.
#[derive(Clone, Debug)]
pub struct Session {
    pub seed: u64,
    /// The requests of the plan that are sent.
    pub numbers: Range<u64>,
    pub clients: usize,
    /// One fsync fails once half of them are sent.
    pub fails_sync: bool,
    pub ends: Ends,
}

/// The way that a session ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ends {
    /// The node drains and is stopped gracefully.
    Stopped,
    /// The node is killed right after the last response.
    Killed,
}

/// The result of a session, apart from its log.
#[derive(Clone, Copy, Debug)]
pub struct Recorded {
    pub tally: Tally,
    /// The node drained and exited cleanly. Always true if it was killed.
    pub ended_well: bool,
}

/// The reason that recording failed.
#[derive(Debug)]
pub enum NotRecorded {
    /// The node did not start on the disk's contents.
    Down(NotReady),
    CannotInject(CannotInject),
}

impl From<CannotInject> for NotRecorded {
    fn from(error: CannotInject) -> Self {
        Self::CannotInject(error)
    }
}

impl Session {
    /// Runs the session.
    ///
    /// # Errors
    /// The node does not start, or the session cannot be recorded.
    pub async fn record(
        &self,
        scratch: &Scratch,
        recorder: &Recorder,
    ) -> Result<Recorded, NotRecorded> {
        recorder.set(Word::SyncDelayUs, SYNC_DELAY_US)?;
        let journal =
            Arc::new(Journal::marking(recorder.log()).or_cannot("open the operation log")?);
        let worker = Worker::start(self.seed, Arc::clone(&journal)).await?;
        let setup = NodeSetup::with_lanes(scratch.path(), recorder.root(), &worker.url())?
            .with_config(&limits())?
            .with_environment(recorder.environment());
        let node = setup.start().await.map_err(|error| match error {
            NotReady::CannotStart(error) => {
                CannotInject(format!("cannot start the node under the recorder: {error}")).into()
            }
            down @ (NotReady::Ended { .. } | NotReady::TooLate { .. }) => NotRecorded::Down(down),
        })?;
        let next = Arc::new(AtomicU64::new(self.numbers.start));
        let (port, plan) = (setup.http_port(), LoadPlan::new(self.seed).with_forgeries());
        let load = Load::start(self.clients, port, plan, &next, self.numbers.end, &journal);
        let fail_sync_halfway = async {
            if !self.fails_sync {
                return Ok(());
            }
            let half = self.numbers.start + (self.numbers.end - self.numbers.start) / 2;
            while next.load(Ordering::SeqCst) < half {
                sleep(LOOK_AGAIN).await;
            }
            recorder.set(Word::SyncErrno, EIO)?;
            recorder.set(Word::FailSync, 1)
        };
        // Concurrently, because only `finish` ends if the node dies.
        tokio::join!(load.finish(), fail_sync_halfway).1?;
        let ended_well = match self.ends {
            Ends::Killed => {
                node.kill()?;
                true
            }
            Ends::Stopped => {
                let drained = node.drain(DRAINED_WITHIN).await?;
                node.stop().await? == "exit status: 0" && drained
            }
        };
        let tally = journal.tally();
        if !journal.is_whole() {
            Err(CannotInject("a mark could not be written to the operation log".to_owned()))?;
        }
        if next.load(Ordering::SeqCst) < self.numbers.end || tally.acked == 0 {
            let (acked, numbers) = (tally.acked, &self.numbers);
            Err(CannotInject(format!("the recorded node acked {acked} of the hooks {numbers:?}")))?;
        }
        Ok(Recorded { tally, ended_well })
    }
}
