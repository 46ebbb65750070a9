//! Writes one segment.
//!
//! 1. Read obligations in seq order until they reach `roll_bytes`.
//! 2. Encode their hooks, choose the key, and sync it to `m:archive_upload`.
//! 3. Create the segment object.
//! 4. Write the index.
//! 5. Rewrite the day manifest.
//! 6. Write the catalogue row,
//! 7. and in the same batch clear the obligations and `m:archive_upload`. Hooks with no delivery left are deleted.
//!
//! While `m:archive_upload` is set, step 1 reads exactly the range that the key names. A retry therefore writes the same
//! bytes under the same key, even after a power cut, and leaves no orphan.
//!
//! If another full segment waits, it is read and encoded while this one is written. That changes only memory: keys are
//! chosen, objects written and obligations cleared for one segment at a time.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::Instant;
use tracing::{debug, error};

use super::super::{Archive, ArchiveError};
use super::backlog::{Obligation, SegmentBacklog, obligations};
use super::directory::OpenDirectory;
use super::encode::{EncodeOutcome, EncodedSegment, UnreadableHook, encode};
use super::{CompactorState, SHORT_ROLL_MS};
use crate::model::archive::{Directory, FORMAT, SegmentName, SegmentRow};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::ids::{Seq, TenantOrd};
use crate::model::keys::{META_ARCHIVE_UPLOAD, SegmentKey};
use crate::model::ops::Ops;
use crate::ports::{ArchiveEvent, BlobError, Lane};
use crate::queue::reclaim;
use crate::spans;
use crate::store::Demand;
use crate::store::losses::{DAMAGED, Loss, LossKey, Losses};

/// The rule for a segment that is not full.
#[derive(Clone, Copy, Debug)]
pub(super) enum PartialRule {
    Wait,
    /// Write it after `roll_ms`.
    WhenDue,
    /// Write it if it starts at or below this seq. Later hooks, even a full segment of them, are left to the ticks.
    Flush(Seq),
}

/// The result of one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// No segment is ready.
    Idle,
    /// No segment was written, but the next step may write one.
    Replan,
    Wrote {
        hooks: u64,
        bytes: u64,
    },
}

/// The result of cataloguing a segment that reconcile found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Adopted {
    Catalogued,
    /// It is catalogued already, or the Compactor is writing it.
    Present,
    /// A longer upload of the same hooks is catalogued.
    Conflict,
}

/// Whether no create of this key with other bytes can still land. A range that has lost hooks in its middle, to an erase or to
/// corruption, has the same name and other bytes.
fn may_send(
    unconfirmed: &BTreeMap<String, String>,
    name: &SegmentName,
    encoded: &EncodedSegment,
) -> bool {
    unconfirmed.get(&name.key()).is_none_or(|sha256| *sha256 == encoded.sha256)
}

impl CompactorState {
    /// Writes at most one segment. An interrupted upload comes first.
    pub(super) async fn step(&mut self, partial: PartialRule) -> Result<Step, ArchiveError> {
        self.recover().await?;
        self.refill().await?;

        let retry = self.args.archive.upload_in_progress()?;
        let is_ready = self.is_backlog_ready(partial);
        let pending = match &retry {
            Some(name) => obligations(&self.args.archive.store, name.first..=name.last).await?,
            None if is_ready => self.backlog.pending.clone(),
            None => return Ok(Step::Idle),
        };
        spans::run(spans::archive(), self.archive(pending, retry)).await
    }

    fn is_backlog_ready(&self, partial: PartialRule) -> bool {
        let Archive { store, config, .. } = &self.args.archive;
        let is_full = self.backlog.is_full(config.roll_bytes);
        match partial {
            PartialRule::Wait => is_full,
            PartialRule::WhenDue => {
                // On a full disk no more hooks arrive to fill the segment, and its hooks hold space until it is written.
                // After a failed flush, a tick that wrote nothing would count as a success.
                let is_urgent = !store.state().accepting || self.failures > 0;
                is_full
                    || (is_urgent && self.backlog.first().is_some())
                    || self.backlog.has_waited(self.roll_ms())
            }
            PartialRule::Flush(through) => {
                self.backlog.first().is_some_and(|first| first <= through)
            }
        }
    }

    /// Returns the wait of the current backlog. A restart, a restore or a release from the quarantine begins the wait of an
    /// old hook again, and the health would report the archive as late meanwhile.
    fn roll_ms(&self) -> u64 {
        let roll_ms = self.args.archive.config.roll_ms;
        let now_ms = self.args.archive.clock.now_ms();
        let oldest_ms = self.args.handle.status.borrow().oldest_unarchived_ms;
        let is_overdue = oldest_ms.is_some_and(|ms| now_ms.saturating_sub(ms) >= roll_ms);
        let is_expedited = self.backlog.first().is_some_and(|first| first <= self.expedited);
        if is_overdue || is_expedited { roll_ms.min(SHORT_ROLL_MS) } else { roll_ms }
    }

    /// Steps 2 to 7. `retry` is the name of an upload that was interrupted.
    async fn archive(
        &mut self,
        pending: Vec<Obligation>,
        retry: Option<SegmentName>,
    ) -> Result<Step, ArchiveError> {
        let store = &self.args.archive.store;
        let bytes: u64 = pending.iter().map(|(_, value)| u64::from(value.size)).sum();
        spans::describe(|span| {
            span.count("ankusa.hooks", pending.len());
            span.count("ankusa.bytes", bytes);
        });
        if store.shared_volume.archive && !store.has_space_for(Demand::Segment(bytes)).await {
            return Err(ArchiveError::Interrupted("the store's volume has no space for a segment"));
        }

        // A segment that was encoded ahead has the hooks of the backlog, which a retry does not use.
        let copies = self.recent.take_through(pending.last().map_or(Seq(0), |(seq, _)| *seq));
        let encoded_ahead = self.backlog.encoded.take().filter(|_| retry.is_none());
        let codecs = self.args.archive.bucket.codecs.clone();
        let outcome = match encoded_ahead {
            Some(encoded) => EncodeOutcome::Segment(encoded),
            None => store.read_live(move |store| encode(store, &pending, &copies, &codecs)).await?,
        };

        match outcome {
            EncodeOutcome::Segment(encoded) => {
                let Some(name) = retry else { return self.write_and_encode_next(encoded).await };
                let is_same_range = encoded.first == name.first && encoded.last == name.last;
                if is_same_range && may_send(&self.unconfirmed, &name, &encoded) {
                    return self.write(&name, encoded).await;
                }
                // The range that the key names has lost hooks since.
                self.abandon_upload().await?;
            }
            EncodeOutcome::Empty => self.abandon_upload().await?,
            EncodeOutcome::Unreadable(hooks) => self.skip(&hooks).await?,
            EncodeOutcome::FaultyCodec => {
                return Err(ArchiveError::Interrupted(
                    "the segment codec does not decode its own frames, so the hooks stay in the local store",
                ));
            }
        }
        Ok(Step::Replan)
    }

    /// Writes the segment of the backlog under a new key, and meanwhile encodes the next one.
    async fn write_and_encode_next(
        &mut self,
        encoded: EncodedSegment,
    ) -> Result<Step, ArchiveError> {
        let archive = &self.args.archive;
        let mark = self.args.handle.mark.get();
        let next = self.backlog.successor();
        let codecs = archive.bucket.codecs.clone();
        let next =
            next.encode_ahead(archive.store.clone(), mark, archive.config.roll_bytes, codecs);
        let write = async {
            let name = self.begin_upload(&encoded).await?;
            self.write(&name, encoded).await
        };
        let (written, next) = tokio::join!(Box::pin(write), next);

        // Obligations that remain, after a failure or at a change of day, must be written first.
        if let Some(next) = next
            && self.backlog.pending.is_empty()
        {
            self.backlog = next;
        }
        written
    }

    /// Rereads the store after a start or a failed write, and deletes hooks that an interrupted clear left.
    pub(super) async fn recover(&mut self) -> Result<(), ArchiveError> {
        if !self.rows.is_settled() || self.must_reread {
            self.rows.begin_settling().await?;
            self.rows.settled();
            self.must_reread = false;
            self.backlog = SegmentBacklog::default();
            self.sweep.begin();
        }
        while self.sweep.is_under_way() {
            self.sweep.step(&mut self.rows).await?;
        }
        Ok(())
    }

    /// Step 1. Publishes the age of the oldest unarchived hook.
    async fn refill(&mut self) -> Result<(), ArchiveError> {
        let archive = &self.args.archive;
        let mark = self.args.handle.mark.get();
        self.backlog.fill(&archive.store, mark, archive.config.roll_bytes).await?;
        let oldest = self.backlog.first();
        if oldest == self.oldest {
            return Ok(());
        }

        let value = match oldest {
            Some(seq) => archive.store.read_hook(seq).await?,
            None => None,
        };
        let hook = value.and_then(|value| Envelope::decode_shared(&value.into()).ok());
        let received_at_ms = hook.map(|hook| hook.received_at_ms);
        self.args.handle.status.send_modify(|status| status.oldest_unarchived_ms = received_at_ms);
        self.oldest = oldest;
        Ok(())
    }

    /// Drops the obligations of hooks that can never be archived, so that they do not block the rest.
    async fn skip(&mut self, unreadable: &[UnreadableHook]) -> Result<(), ArchiveError> {
        let archive = &self.args.archive;
        let seqs: BTreeSet<Seq> = unreadable.iter().map(|hook| hook.seq).collect();
        let corrupt: BTreeSet<Seq> =
            unreadable.iter().filter(|hook| hook.is_corrupt()).map(|hook| hook.seq).collect();

        // A corrupt hook is recorded as a loss, in the batch that drops its obligation.
        let mut ops = Ops::default();
        let mut losses = Losses::default();
        for (seq, tenant) in self.still_pending(&seqs).await? {
            ops.drop_archive(seq, tenant);
            if corrupt.contains(&seq) {
                archive.store.set_corruption(Some(format!("the hook with seq {seq} is corrupt")));
                let first_ms = archive.store.received_after_ms(seq).await?;
                losses.add(
                    LossKey::new("", DAMAGED, "unarchived"),
                    Loss { first_ms, ..Loss::at(archive.clock.now_ms()) },
                );
            }
        }
        losses.write(&archive.store, ops.batch_mut())?;
        self.rows.apply(ops.finish()).await?;
        self.backlog.remove(|seq| seqs.contains(&seq));

        for UnreadableHook { seq, reason } in unreadable {
            error!(
                seq = seq.0,
                reason, "cannot archive an unreadable hook; dropped its archive obligation"
            );
        }
        self.emit(ArchiveEvent::Skipped { hooks: seqs.len() as u64 });
        Ok(())
    }

    /// Step 2: chooses the key and records it durably.
    async fn begin_upload(
        &mut self,
        encoded: &EncodedSegment,
    ) -> Result<SegmentName, ArchiveError> {
        let EncodedSegment { day, first, last, .. } = *encoded;
        let is_usable = |directory: &Directory| {
            may_send(&self.unconfirmed, &directory.segment(first, last), encoded)
        };
        let open = match self.directory.take() {
            Some(open) if open.accepts(day, first) && is_usable(&open.directory) => open,
            Some(_) | None => {
                OpenDirectory::choose(&self.args.archive, day, first, is_usable).await?
            }
        };
        let name = open.directory.segment(first, last);
        self.directory = Some(open);

        let mut batch = Batch::default();
        self.args.archive.register_name(&mut batch).await?;
        batch.put(Cf::Default, META_ARCHIVE_UPLOAD, name.key().as_bytes());
        self.rows.apply_synced(batch, Lane::Background).await?;
        Ok(name)
    }

    async fn abandon_upload(&mut self) -> Result<(), ArchiveError> {
        self.directory = None;
        let mut batch = Batch::default();
        batch.delete(Cf::Default, META_ARCHIVE_UPLOAD);
        Ok(self.rows.apply(batch).await?)
    }

    /// Steps 3 to 7.
    async fn write(
        &mut self,
        name: &SegmentName,
        encoded: EncodedSegment,
    ) -> Result<Step, ArchiveError> {
        let EncodedSegment { seqs, segment, sha256, index, index_object, .. } = encoded;
        let row = SegmentRow::new(name, &index, FORMAT, segment.len() as u64);
        let (Some(row), Some(directory)) = (row, name.directory()) else {
            self.abandon_upload().await?;
            return Ok(Step::Replan);
        };
        self.unconfirmed.insert(name.key(), sha256.clone());
        let codec = self.args.archive.bucket.codecs.written().name().to_owned();
        let row = SegmentRow { codec: Some(codec), sha256: Some(sha256), ..row };
        if crate::canary::CLEAR_BEFORE_PUT.is_on() {
            self.catalogue(row.first_seq, &row, &seqs, Ops::default()).await?;
        }

        // Steps 3 and 4: the segment, and then its index.
        let archive = self.args.archive.clone();
        let created = archive.bucket.create(&row.key, segment).await;
        if matches!(created, Err(ArchiveError::Bucket { error: BlobError::AlreadyExists, .. })) {
            // Another store wrote this key after the directory was listed. The next step chooses again.
            self.abandon_upload().await?;
        }
        created?;
        self.unconfirmed.clear();
        archive.bucket.put(&row.idx_key, index_object).await?;

        // Step 5. A retry may have to open the directory first.
        let open = match self.directory.take() {
            Some(open) if open.directory == directory => open,
            Some(_) | None => OpenDirectory::load(&archive, directory).await?,
        };
        let open = self.directory.insert(open);
        open.manifest.add(name, row.bytes, Some((&row.min_id, &row.max_id)));
        archive.bucket.put(&open.directory.manifest_key(), open.manifest.encode()).await?;

        // Steps 6 and 7.
        let mut ops = Ops::default();
        ops.batch_mut().delete(Cf::Default, META_ARCHIVE_UPLOAD);
        // The segment of another branch moves out of this one's slot. A corrupt row is replaced.
        if let Ok(Some(other)) = archive.row(row.first_seq)
            && other.key != row.key
            && let Some(slot) = archive.free_shared_slot(other.first_seq).await?
        {
            ops.batch_mut().put(Cf::Archive, &SegmentKey(slot).encode(), &other.encode());
        }
        self.catalogue(row.first_seq, &row, &seqs, ops).await?;

        let SegmentRow { count: hooks, bytes, .. } = row;
        debug!(key = row.key, hooks, bytes, "wrote a segment");
        self.emit(ArchiveEvent::Compacted { hooks, bytes });
        let written = Some((row, Instant::now()));
        self.args.handle.status.send_modify(|status| status.last_segment = written);
        Ok(Step::Wrote { hooks, bytes })
    }

    /// Catalogues a segment that a reconcile has found, and clears the obligations of the hooks in `settles`.
    pub(super) async fn adopt(
        &mut self,
        row: &SegmentRow,
        settles: &BTreeSet<Seq>,
    ) -> Result<Adopted, ArchiveError> {
        self.recover().await?;
        if self.args.archive.is_catalogued(row.first_seq, &row.key).await? {
            return Ok(Adopted::Present);
        }
        let Some(slot) = self.args.archive.slot_for(row).await? else {
            return Ok(Adopted::Conflict);
        };

        // A copy keeps the digest of its original, which marks it as this store's own.
        let sha256 = self.args.archive.row(slot)?.and_then(|original| original.sha256);
        let row = SegmentRow { sha256, ..row.clone() };
        self.catalogue(slot, &row, settles, Ops::default()).await?;
        Ok(Adopted::Catalogued)
    }

    /// Steps 6 and 7, in one batch with `ops`.
    async fn catalogue(
        &mut self,
        slot: Seq,
        row: &SegmentRow,
        seqs: &BTreeSet<Seq>,
        mut ops: Ops,
    ) -> Result<(), ArchiveError> {
        let pending = self.still_pending(seqs).await?;
        ops.batch_mut().put(Cf::Archive, &SegmentKey(slot).encode(), &row.encode());
        let markers = reclaim::clear_archive(&mut self.rows, ops, &pending).await?;
        self.backlog.remove(|seq| seqs.contains(&seq));

        // After a failure, the sweep of the next step deletes the hooks.
        if reclaim::reclaim(&mut self.rows, markers).await.is_err() {
            self.sweep.begin();
        }
        Ok(())
    }

    /// Rereads which of `seqs` have an obligation. Counters are blind merges, so clearing one twice would count it twice,
    /// and the last write of a killed Compactor can land after its successor has read the backlog.
    async fn still_pending(
        &self,
        seqs: &BTreeSet<Seq>,
    ) -> Result<Vec<(Seq, TenantOrd)>, ArchiveError> {
        let (Some(first), Some(last)) = (seqs.first(), seqs.last()) else { return Ok(Vec::new()) };
        let mut pending = obligations(&self.args.archive.store, *first..=*last).await?;
        pending.retain(|(seq, _)| seqs.contains(seq));
        Ok(pending.into_iter().map(|(seq, value)| (seq, value.tenant)).collect())
    }
}
