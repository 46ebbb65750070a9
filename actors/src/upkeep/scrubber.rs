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

pub enum ScrubberMsg {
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
pub struct ScrubberArgs {
    pub config: StoreConfig,
    pub events: Arc<dyn Events>,
    pub store: StoreHandle,
    pub handle: ScrubHandle,
}

/// A round in progress.
struct Round {
    number: u64,
    began: Instant,
    saved: Instant,
    /// It reads the whole store, and began after a read met corruption.
    is_recheck: bool,
    cf: Cf,
    from: Vec<u8>,
}

pub struct ScrubberState {
    args: ScrubberArgs,
    round: Option<Round>,
    rounds: u64,
    /// The timer of the next periodic round.
    timer: Option<JoinHandle<Result<(), MessagingErr<ScrubberMsg>>>>,
}

pub struct Scrubber;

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
        let schedule = self.args.handle.schedule.as_ref().filter(|_| !is_new);
        schedule.map_or(FIRST_AFTER.min(self.interval()), |it| it.first_wait(self.interval()))
    }

    /// The cursor is the index of the column family in one byte, and then the key.
    fn stored_cursor(&self) -> Option<(Cf, Vec<u8>)> {
        let cursor = self.args.handle.schedule.as_ref()?.position()?;
        let (cf, from) = cursor.split_first()?;
        Some((*Cf::ALL.get(usize::from(*cf))?, from.to_vec()))
    }

    /// Stores the cursor, or after a round its success. The first finding stores the cursor before it, and ends that.
    async fn save(&mut self, is_first_finding: bool) {
        let ScrubHandle { schedule: Some(schedule), snapshot, .. } = &self.args.handle else {
            return;
        };
        let is_clean = snapshot.borrow().findings.is_empty();
        match &mut self.round {
            Some(round) if is_first_finding || is_clean && round.saved.elapsed() >= SAVE_EVERY => {
                round.saved = Instant::now();
                let cf = u8::try_from(round.cf.index()).unwrap_or(0);
                schedule.save_position(&[&[cf], round.from.as_slice()].concat()).await;
            }
            None if is_clean => schedule.succeeded().await,
            Some(_) | None => {}
        }
    }

    async fn begin(&mut self, cursor: Option<(Cf, Vec<u8>)>, myself: &ActorRef<ScrubberMsg>) {
        if self.round.is_some() || self.args.config.scrub_bytes_per_s == 0 {
            return;
        }
        // The end of this round schedules the next, so a manual round replaces the pending timer.
        if let Some(timer) = self.timer.take() {
            timer.abort();
        }
        self.rounds += 1;
        let (number, now, [first, ..]) = (self.rounds, Instant::now(), Cf::ALL);
        let is_recheck = cursor.is_none() && self.args.store.corruption().is_some();
        let (first, from) = cursor.unwrap_or((first, Vec::new()));
        self.round = Some(Round { number, began: now, saved: now, is_recheck, cf: first, from });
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
        let page = PAGE_BYTES.min(rate);
        let (cf, from) = (round.cf, round.from.clone());
        // If the store is closed or closing, resume once it has reopened.
        let Ok(read) = self.args.store.verify(cf, from, page).await else {
            myself.send_after(RETRY, move || ScrubberMsg::Read(number));
            return;
        };
        let bytes = read.bytes;
        self.args.events.emit(&Event::ScrubRead { bytes });
        let is_clean = self.args.handle.snapshot.borrow().findings.is_empty();
        self.save(is_clean && read.damage.is_some()).await;
        self.publish_progress(cf, read.clone());
        match (read.next, Cf::ALL.get(cf.index() + 1)) {
            (Some(next), _) => self.advance(cf, next),
            (None, Some(next)) => self.advance(*next, Vec::new()),
            (None, None) => {
                self.end();
                self.save(false).await;
                self.timer = Some(myself.send_after(self.interval(), || ScrubberMsg::Begin));
                return;
            }
        }
        let wait_ms = bytes.saturating_mul(1_000) / rate;
        myself.send_after(Duration::from_millis(wait_ms), move || ScrubberMsg::Read(number));
    }

    fn advance(&mut self, cf: Cf, from: Vec<u8>) {
        if let Some(round) = &mut self.round {
            (round.cf, round.from) = (cf, from);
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

    fn end(&mut self) {
        let Some(round) = self.round.take() else { return };
        self.args.handle.snapshot.send_modify(|snapshot| {
            snapshot.reading = None;
            let findings = snapshot.findings.len();
            let took = round.began.elapsed();
            let last = LastScrub { took, rows: snapshot.rows, bytes: snapshot.bytes, findings };
            info!(rows = last.rows, bytes = last.bytes, findings, "scrub complete");
            snapshot.last = Some(last);
        });
        if round.is_recheck && self.args.handle.snapshot.borrow().findings.is_empty() {
            self.args.store.set_corruption(None);
        }
        self.args.events.emit(&Event::ScrubFinished);
    }
}
