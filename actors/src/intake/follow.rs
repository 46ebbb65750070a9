//! Reads the records that this process did not publish, and applies those of its node id.
//!
//! A node that was replaced, but still reaches the log, keeps acking hooks after its replacement's recovery has ended. They
//! get new seqs here and no new record, so two running stores never pass a hook back and forth.
//!
//! The rest of a recovery that did not fit the volume takes the same way, at the pace at which deliveries free space.

use std::ops::Range;

use tokio::time::sleep;
use tracing::{info, warn};

use super::actor::IntakeArgs;
use super::gap::{Cause, Gap};
use super::pages::Pages;
use super::recovery::end_recovery;
use super::stored::Successors;
use crate::model::batch::Batch;
use crate::model::ids::Seq;
use crate::model::intake::{Content, LogRecord, Record};
use crate::model::ops::Ops;
use crate::model::quarantine::HeldKey;
use crate::ports::{Lane, LogPage, LogRead};
use crate::queue::dual::publish::POLL_INTERVAL;
use crate::queue::dual::{Fact, Hold, Unread};
use crate::store::restore_record::LogFacts;
use crate::survivors::{Admitted, Survivors};

/// The size of one commit of hooks; a single hook may be larger.
const COMMIT_BYTES: usize = 2 << 20;

/// The reason that the cursor cannot advance now.
type Blocked = String;

const NOT_ACCEPTING: &str = "the store does not accept hooks";

pub(super) async fn follow(args: IntakeArgs) {
    let (mut previous, mut is_failing) = (None::<(Unread, u64)>, false);
    let pages = Pages::default();
    let mut survivors = Survivors::running(&args.committer, &args.sources, args.version)
        .checking(args.archive.as_ref());
    loop {
        while args.handle.unpublished().is_some() && !args.rejoin(&pages, &mut survivors).await {
            sleep(args.handle.settings().probe).await;
        }
        sleep(POLL_INTERVAL).await;
        // The Writer may have loaded the store only now.
        if args.handle.unpublished().is_some() {
            continue;
        }
        if args.handle.is_replay_done() == Some(true) {
            args.end_replay().await;
        }
        if args.handle.hold() == Some(Hold::LogReplaced) {
            args.refill().await;
        }
        // By now, most of this process's publishes below the previous end are confirmed and need no read.
        let current = args.handle.unread().map(|unread| (unread, args.clock.now_ms()));
        let Some((due, due_ms)) = std::mem::replace(&mut previous, current) else { continue };
        let result = args.catch_up(due.epoch, due.extent.end, &pages, &mut survivors).await;
        if let Err(reason) = &result
            && !is_failing
            && (reason != NOT_ACCEPTING || args.handle.is_replay_done().is_none())
        {
            warn!(
                reason,
                "cannot apply the records of other processes from the intake log; retrying"
            );
        }
        is_failing = result.is_err();
        if !is_failing {
            args.note(Fact::CaughtUp(args.handle.is_reachable(due.epoch).then_some(due_ms)));
        }
    }
}

impl IntakeArgs {
    /// Completes a recovery. The store reports a failure, and the next poll repeats the call.
    async fn end_replay(&self) -> Option<()> {
        self.save().await?;
        let (facts, mut batch) = (LogFacts::read(&self.store).ok()?, Batch::default());
        facts.replayed().write(&mut batch);
        end_recovery(&mut batch);
        self.store.apply_synced(batch, Lane::Commit).await.ok()?;
        self.handle.end_replay();
        info!("replayed the rest of the intake log");
        Some(())
    }

    /// Moves the cursor to `end`, unless the log is replaced.
    pub(super) async fn catch_up(
        &self,
        epoch: u64,
        end: u64,
        pages: &Pages,
        survivors: &mut Survivors,
    ) -> Result<(), Blocked> {
        let due =
            || self.handle.unread().filter(|unread| unread.epoch == epoch && unread.next < end);
        while let Some(Unread { partition, next, extent, .. }) = due() {
            self.note(Fact::Behind);
            if self.backup.is_superseded() {
                return Err("this store is not the current one, which delivers them".to_owned());
            }
            if extent.earliest > next {
                self.skip(epoch, next..extent.earliest, Cause::Expired).await;
                continue;
            }
            let read = pages.read(&*self.handle.setup().log, partition, next).await;
            let mut page = match read.map_err(|error| error.to_string())? {
                LogRead::Page(page) => page,
                LogRead::Damaged { next: after, cause } => {
                    self.skip(epoch, next..after, Cause::Damaged(cause)).await;
                    continue;
                }
            };
            page.records.retain(|(position, _)| *position < end);
            page.next = page.next.min(end);
            self.apply(epoch, page, survivors).await?;
        }
        Ok(())
    }

    /// Reports a gap, and moves the cursor over it.
    async fn skip(&self, epoch: u64, Range { start, end }: Range<u64>, cause: Cause) {
        self.report(Gap { wanted: start, earliest: end, cause }).await;
        self.handle.pass(epoch, end, self.handle.assigned().plus(1));
    }

    /// Applies a page in order, and moves the cursor over the part that is durable.
    async fn apply(
        &self,
        epoch: u64,
        mut page: LogPage,
        survivors: &mut Survivors,
    ) -> Result<(), Blocked> {
        let successors = Successors::read(&self.store).map_err(|error| error.to_string())?;
        let node = &self.handle.settings().node_id;
        if self.backup.settings().is_some()
            && page.records.iter().any(|(_, record)| record.is_of(node) && successors.wrote(record))
        {
            // A replaced store that is cut off from the bucket cannot know that it is not current.
            self.backup.secure().await.map_err(|error| error.to_string())?;
        }
        let state = self.handle.log_state();
        let is_new =
            |_, it: &LogRecord| it.is_of(node) && self.own_seq(it).is_none() && !state.has_had(it);
        if let Some((Gap { wanted, earliest, cause }, _)) = Gap::cut(&mut page, is_new) {
            self.skip(epoch, wanted..earliest, cause).await;
            return Ok(());
        }
        let (foreign, own_seq) = self.select(page.records);
        let mut foreign = foreign.into_iter().peekable();
        let has_foreign = foreign.peek().is_some();
        while let Some((position, _)) = foreign.peek() {
            self.handle.pass(epoch, *position, own_seq);
            let (mut hooks, mut quarantined, mut bytes) = (Vec::new(), Vec::new(), 0);
            while bytes < COMMIT_BYTES
                && let Some((position, content)) = foreign.next()
            {
                bytes += content.value().len();
                match content {
                    Content::Hook(record) => hooks.push((position, record)),
                    Content::Quarantined(record) => quarantined.push(record),
                }
            }
            if !quarantined.is_empty() {
                self.pen.adopt(quarantined).await.map_err(|error| error.to_string())?;
            }
            if let Some(position) = self.requeue(hooks, survivors).await? {
                self.handle.pass(epoch, position, own_seq);
                return Err(NOT_ACCEPTING.to_owned());
            }
        }
        self.handle.pass(epoch, page.next, own_seq);
        if has_foreign {
            // A crash before the offset is stored would apply them again.
            self.save().await;
        }
        Ok(())
    }

    /// Returns the seq of a record of this process.
    fn own_seq(&self, record: &LogRecord) -> Option<Seq> {
        record.origin().filter(|(writer, _)| *writer == self.handle.writer()).map(|(_, seq)| seq)
    }

    /// Returns the records that this store has never had, and the highest seq of this process among the others.
    fn select(&self, records: Vec<(u64, LogRecord)>) -> (Vec<(u64, Content)>, Seq) {
        let (node, state) = (&self.handle.settings().node_id, self.handle.log_state());
        let (mut foreign, mut own_seq) = (Vec::new(), Seq(0));
        for (position, record) in records.into_iter().filter(|(_, record)| record.is_of(node)) {
            if let Some(seq) = self.own_seq(&record) {
                own_seq = own_seq.max(seq);
            } else if !state.has_had(&record) {
                foreign.extend(record.content().map(|content| (position, content)));
            }
        }
        (foreign, own_seq)
    }

    /// Commits hooks. Returns the position of the first one whose commit is not confirmed.
    async fn requeue(
        &self,
        hooks: Vec<(u64, Record)>,
        survivors: &mut Survivors,
    ) -> Result<Option<u64>, Blocked> {
        if hooks.is_empty() {
            return Ok(None);
        }
        if self.sources.now().is_loading {
            return Err("the sources are loading".to_owned());
        }
        let (positions, records): (Vec<u64>, Vec<Record>) = hooks.into_iter().unzip();
        // The other process may have released a hook from its pen. The record protects it until the commit.
        let keys = records.iter().map(|record| HeldKey::of_hook(&record.envelope)).collect();
        self.pen.remove(keys).await.map_err(|error| error.to_string())?;
        let admitted = async {
            let found = survivors.of_records(records).await?;
            survivors.admit(found, &*self.clock, &mut Ops::default()).await
        };
        let Admitted { outcomes: done, unsure } =
            admitted.await.map_err(|error| error.to_string())?;
        let hooks = done.iter().filter(|outcome| outcome.is_stored()).count() as u64;
        if hooks > 0 && self.handle.is_replay_done().is_none() {
            warn!(
                hooks,
                "queued hooks that another process with this intake.node_id has accepted; stop that process"
            );
        }
        if hooks + unsure > 0 {
            self.update_report(|facts| {
                facts.hooks += hooks;
                facts.unsure_deliveries += unsure;
            })
            .await;
        }
        Ok(positions.get(done.len()).copied())
    }
}
