//! Slowly reads the entire store, to detect bit rot before a read needs the corrupt data.
//!
//! A round reads each column family in key order, a page at a time, limited to the configured bytes per second. Every
//! block's checksum is verified, and no block is cached. Corruption is logged, counted and reported per file. The round
//! then resumes after that file's key range, so rows of other files in that range wait for the next round.
//!
//! The node keeps running: corruption fails only the reads that encounter it. Data in the operating system's page cache is
//! not read from the disk again.
//!
//! The first round of a process is due one interval after the last that found nothing, and resumes an interrupted one. The
//! stored cursor never passes a finding, so a restart reports it again.
//!
//! * **Owns:** `m:ran:scrub` and the cursor of the round. Its progress is published through [`super::ScrubHandle`].
//! * **Talks to:** the store.
//! * **Supervised by:** `services`, one_for_one. A crash ends the round, and the next is scheduled as at startup.

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, MessagingErr};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{error, info};

use super::scrub_handle::{Finding, LastScrub, ScrubHandle, ScrubSnapshot};
use crate::model::cf::Cf;
use crate::model::ids::Seq;
use crate::model::keys::{META_NEXT_SEQ, read_u64};
use crate::ports::{Event, Events, Verified};
use crate::store::{StoreConfig, StoreHandle};
use crate::supervision::{Crash, told_to_crash};

/// The delay before the first round in a store that has never had a hook, unless the interval is shorter.
const FIRST_AFTER: Duration = Duration::from_secs(600);

/// The least time between two writes of the cursor.
const SAVE_EVERY: Duration = Duration::from_millis(500);

/// The most bytes read at a time. A reopen of the store waits for one such read.
const PAGE_BYTES: u64 = 1 << 20;

/// The delay before retrying when the store cannot be read.
const RETRY: Duration = Duration::from_secs(5);

/// The most corrupt files that are listed. Further ones are only logged and counted.
const FINDINGS_MAX: usize = 100;

pub(crate) enum ScrubberMsg {
    /// Start a round, unless one is in progress.
    Begin,
    /// Like `Begin`, but continue the round that an earlier process did not finish.
    Resume,
    /// Read the next page of the round with this number.
    Read(u64),
    /// Panic, for a drill.
    Crash,
}

impl Crash for ScrubberMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct ScrubberArgs {
    pub config: StoreConfig,
    pub events: Arc<dyn Events>,
    pub store: StoreHandle,
    pub handle: ScrubHandle,
}

/// A round in progress.
struct ScrubRound {
    number: u64,
    began: Instant,
    /// The time at which the cursor was last stored.
    saved: Instant,
    /// It reads the whole store, and began after a read met corruption.
    is_recheck: bool,
    cursor: ScrubCursor,
}

/// The first key that a round has not read.
#[derive(Clone)]
struct ScrubCursor {
    cf: Cf,
    from: Vec<u8>,
}

impl ScrubCursor {
    const fn start_of(cf: Cf) -> Self {
        Self { cf, from: Vec::new() }
    }

    /// The index of the column family in one byte, and then the key.
    fn encode(&self) -> Vec<u8> {
        let cf = u8::try_from(self.cf.index()).unwrap_or(0);
        [&[cf], self.from.as_slice()].concat()
    }

    fn decode(stored: &[u8]) -> Option<Self> {
        let (cf, from) = stored.split_first()?;
        Some(Self { cf: *Cf::ALL.get(usize::from(*cf))?, from: from.to_vec() })
    }
}

pub(crate) struct ScrubberState {
    args: ScrubberArgs,
    round: Option<ScrubRound>,
    rounds: u64,
    /// The timer of the next periodic round.
    timer: Option<JoinHandle<Result<(), MessagingErr<ScrubberMsg>>>>,
}

pub(crate) struct Scrubber;

impl Actor for Scrubber {
    type Msg = ScrubberMsg;
    type State = ScrubberState;
    type Arguments = ScrubberArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<ScrubberMsg>,
        args: ScrubberArgs,
    ) -> Result<ScrubberState, ActorProcessingErr> {
        // A round that a crash interrupted is over.
        args.handle.snapshot.send_modify(|snapshot| snapshot.reading = None);
        let mut state = ScrubberState { args, round: None, rounds: 0, timer: None };
        if state.args.config.scrub_bytes_per_s > 0 {
            state.timer = Some(myself.send_after(state.first_wait(), || ScrubberMsg::Resume));
        }
        Ok(state)
    }

    async fn handle(
        &self,
        myself: ActorRef<ScrubberMsg>,
        message: ScrubberMsg,
        state: &mut ScrubberState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ScrubberMsg::Begin => state.begin(None, &myself).await,
            ScrubberMsg::Resume => state.begin(state.stored_cursor(), &myself).await,
            ScrubberMsg::Read(number) => state.read(number, &myself).await,
            ScrubberMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

impl ScrubberState {
    const fn interval(&self) -> Duration {
        Duration::from_millis(self.args.config.scrub_interval_ms)
    }

    fn first_wait(&self) -> Duration {
        let next_seq = self.args.store.get(Cf::Default, META_NEXT_SEQ);
        let is_new =
            next_seq.is_ok_and(|row| row.as_deref().and_then(read_u64) <= Some(Seq::FIRST.0));
        match &self.args.handle.schedule {
            Some(schedule) if !is_new => schedule.first_wait(self.interval()),
            Some(_) | None => FIRST_AFTER.min(self.interval()),
        }
    }

    fn stored_cursor(&self) -> Option<ScrubCursor> {
        ScrubCursor::decode(&self.args.handle.schedule.as_ref()?.position()?)
    }

    fn has_findings(&self) -> bool {
        !self.args.handle.snapshot.borrow().findings.is_empty()
    }

    /// Stores the cursor of the page that was just read: at intervals, and for the last time at the round's first finding.
    async fn save_cursor(&mut self, page_is_corrupt: bool) {
        if self.has_findings() {
            return;
        }
        if let Some(schedule) = &self.args.handle.schedule
            && let Some(round) = &mut self.round
            && (page_is_corrupt || round.saved.elapsed() >= SAVE_EVERY)
        {
            round.saved = Instant::now();
            schedule.save_position(&round.cursor.encode()).await;
        }
    }

    async fn begin(&mut self, cursor: Option<ScrubCursor>, myself: &ActorRef<ScrubberMsg>) {
        if self.round.is_some() || self.args.config.scrub_bytes_per_s == 0 {
            return;
        }
        // The end of this round schedules the next, so a manual round replaces the pending timer.
        if let Some(timer) = self.timer.take() {
            timer.abort();
        }

        self.rounds += 1;
        let number = self.rounds;
        let now = Instant::now();
        let is_recheck = cursor.is_none() && self.args.store.corruption().is_some();
        let cursor = cursor.unwrap_or(ScrubCursor::start_of(Cf::ALL[0]));
        let first = cursor.cf;
        self.round = Some(ScrubRound { number, began: now, saved: now, is_recheck, cursor });

        let disk_bytes = self.args.store.stats().await.map_or(0, |stats| stats.disk_bytes);
        self.args.handle.snapshot.send_modify(|snapshot| {
            let last = snapshot.last.take();
            *snapshot = ScrubSnapshot { disk_bytes, last, ..ScrubSnapshot::default() };
            snapshot.reading = Some(first);
        });
        info!(disk_bytes, "scrub started");
        let _ = myself.cast(ScrubberMsg::Read(number));
    }

    async fn read(&mut self, number: u64, myself: &ActorRef<ScrubberMsg>) {
        let Some(round) = self.round.as_ref().filter(|round| round.number == number) else {
            return;
        };
        let rate = self.args.config.scrub_bytes_per_s;
        let ScrubCursor { cf, from } = round.cursor.clone();
        // If the store is closed or closing, resume once it has reopened.
        let Ok(read) = self.args.store.verify(cf, from, PAGE_BYTES.min(rate)).await else {
            myself.send_after(RETRY, move || ScrubberMsg::Read(number));
            return;
        };

        // Store the cursor before it advances, so that it never passes a finding.
        let bytes = read.bytes;
        self.args.events.emit(&Event::ScrubRead { bytes });
        self.save_cursor(read.damage.is_some()).await;
        self.publish_progress(cf, read.clone());

        let next = match read.next {
            Some(from) => Some(ScrubCursor { cf, from }),
            None => Cf::ALL.get(cf.index() + 1).copied().map(ScrubCursor::start_of),
        };
        let Some(next) = next else {
            self.end().await;
            self.timer = Some(myself.send_after(self.interval(), || ScrubberMsg::Begin));
            return;
        };
        self.advance(next);

        // Wait for as long as these bytes take at the configured rate.
        let wait_ms = bytes.saturating_mul(1_000) / rate;
        myself.send_after(Duration::from_millis(wait_ms), move || ScrubberMsg::Read(number));
    }

    fn advance(&mut self, cursor: ScrubCursor) {
        let cf = cursor.cf;
        if let Some(round) = &mut self.round {
            round.cursor = cursor;
        }
        self.args.handle.snapshot.send_modify(|snapshot| snapshot.reading = Some(cf));
    }

    fn publish_progress(&self, family: Cf, read: Verified) {
        let mut found = None;
        self.args.handle.snapshot.send_modify(|snapshot| {
            snapshot.rows += read.rows;
            snapshot.bytes += read.bytes;

            let Some(damage) = read.damage else { return };
            let file = damage.file.unwrap_or_default();
            let finding = Finding { family, file, detail: damage.detail };
            let is_known = |known: &Finding| known.family == family && known.file == finding.file;
            if !snapshot.findings.iter().any(is_known) {
                if snapshot.findings.len() < FINDINGS_MAX {
                    snapshot.findings.push(finding.clone());
                }
                found = Some(finding);
            }
        });

        if let Some(Finding { family, file, detail }) = found {
            let family = family.name();
            error!(family, file, detail, "scrub found a corrupt store file");
            self.args.store.set_corruption(Some(detail));
            self.args.events.emit(&Event::ScrubFound);
        }
    }

    async fn end(&mut self) {
        let Some(round) = self.round.take() else { return };
        self.args.handle.snapshot.send_modify(|snapshot| {
            snapshot.reading = None;
            let findings = snapshot.findings.len();
            let took = round.began.elapsed();
            let last = LastScrub { took, rows: snapshot.rows, bytes: snapshot.bytes, findings };
            info!(rows = last.rows, bytes = last.bytes, findings, "scrub complete");
            snapshot.last = Some(last);
        });

        let is_clean = !self.has_findings();
        if is_clean && round.is_recheck {
            self.args.store.set_corruption(None);
        }
        self.args.events.emit(&Event::ScrubFinished);
        if is_clean && let Some(schedule) = &self.args.handle.schedule {
            schedule.succeeded().await;
        }
    }
}
