//! The task that owns the head of the log, and creates one object at a time. The verification of an object overlaps the next
//! create.
//!
//! A create is repeated with the same bytes while its publishes wait. After that its records are dropped, so an outage takes no
//! memory, and an object that the store never accepts blocks no other. A spacer then gets the number or finds it taken. It does not
//! matter which object stays there: the failed publishes are repeated, and a record may be in the log twice.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ankusa_core::model::intake::{LogObject, LogRecord};
use ankusa_core::ports::{Appended, Clock, IntakeClass, IntakeError, panics};
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::directory::{LogDirectory, LogHead, MAX_NUMBER, ObjectSeries};
use super::pace::CreatePace;
use super::repeat::retried;
use super::{STRIDE, interrupted, permanent};

/// The size of a full batch. A single record may be larger.
const BATCH_BYTES: usize = 4 << 20;

/// The size of a batch after a failure, unless one publish is larger. It doubles with each success, so that a slow link still makes progress.
const FIRST_BATCH_BYTES: usize = 64 << 10;

/// The time after which a process that creates nothing verifies its head, and the time between later verifications. No ack
/// depends on them, because each create has its own.
const VERIFY_AFTER: Duration = Duration::from_secs(5);
const VERIFY_EVERY: Duration = Duration::from_secs(15);

pub(super) type Reply<T> = oneshot::Sender<Result<T, IntakeError>>;
type Replied = oneshot::Receiver<Result<Appended, IntakeError>>;

pub(super) enum WriterRequest {
    Append(Vec<PublishPiece>),
    /// Return the head.
    Known(Reply<LogHead>),
    /// Return it with the objects that other processes have created.
    Probe(Reply<LogHead>),
    /// Return it with the current floor.
    Verify(Reply<LogHead>),
    /// Find it again.
    Load(Reply<LogHead>),
    /// The caller is about to create this number.
    Reserve(u64),
    /// Return whether a loss has been found since the last such request.
    TakeLoss(oneshot::Sender<bool>),
}

/// The records of one publish that go into one object.
pub(super) struct PublishPiece {
    records: Vec<LogRecord>,
    bytes: usize,
    /// The publish has no other piece.
    is_whole: bool,
    began: Instant,
    reply: Reply<Appended>,
}

impl PublishPiece {
    /// Splits a publish into pieces that each fit an object. Returns them, and the receiver of each one's result.
    pub(super) fn split(records: Vec<LogRecord>) -> Result<(Vec<Self>, Vec<Replied>), IntakeError> {
        let mut pieces: Vec<Self> = Vec::new();
        let mut replies = Vec::new();
        for record in records {
            let bytes = LogObject::size_of(&record);
            if bytes > LogObject::MAX_BYTES - FIRST_BATCH_BYTES {
                return Err(too_large());
            }

            match pieces.last_mut() {
                Some(last) if fits(last.records.len() + 1, last.bytes + bytes, BATCH_BYTES) => {
                    last.records.push(record);
                    last.bytes += bytes;
                }
                Some(_) | None => {
                    let (reply, replied) = oneshot::channel();
                    pieces.push(Self {
                        records: vec![record],
                        bytes,
                        is_whole: false,
                        began: Instant::now(),
                        reply,
                    });
                    replies.push(replied);
                }
            }
        }

        if let [only] = &mut pieces[..] {
            only.is_whole = true;
        }
        Ok((pieces, replies))
    }
}

const fn fits(records: usize, bytes: usize, max_bytes: usize) -> bool {
    records <= LogObject::MAX_RECORDS && bytes <= max_bytes
}

fn too_large() -> IntakeError {
    permanent("a record exceeds the limits of an object")
}

/// The pieces that go into one object.
struct ObjectBatch {
    records: Vec<LogRecord>,
    callers: Vec<PieceCaller>,
    /// Whether the first piece is a whole publish.
    starts_whole: bool,
    /// The time at which the last piece began.
    began: Instant,
}

/// The caller that waits for one piece of a batch.
struct PieceCaller {
    records: u64,
    reply: Reply<Appended>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct ObjectId {
    log: u128,
    number: u64,
}

#[derive(PartialEq, Eq)]
enum ObjectKind {
    Records,
    /// An empty batch, under a number that a late write may still replace.
    Spacer,
}

/// An object with records that this process has created.
struct CreatedObject {
    /// The head before the object and its spacer.
    before: LogHead,
    number: u64,
}

/// The outcome of the check that follows a create.
struct ObjectVerification {
    /// The head before the object and its spacer.
    head: LogHead,
    /// The result of [`LogDirectory::verify`].
    result: Result<Option<LogHead>, IntakeError>,
}

pub(super) struct BucketLogWriter {
    directory: Arc<LogDirectory>,
    clock: Arc<dyn Clock>,
    /// Identifies this writer in its objects.
    token: u128,
    /// `None` until it is loaded, and after it has proven to be outdated.
    head: Option<LogHead>,
    /// The last head that has proven to be outdated.
    outdated: Option<LogHead>,
    /// The id for a missing log. It is the same for every attempt.
    new_log: u128,
    /// The object that needs no spacer: this process created the one before, and has sent nothing since.
    unsent: Option<ObjectId>,
    /// The number of the latest [`WriterRequest::Reserve`], which only gets a spacer.
    reserved: Option<u64>,
    pieces: VecDeque<PublishPiece>,
    /// The callers that wait for the head, and whether one of them needs a probe or the current floor.
    readers: Vec<Reply<LogHead>>,
    must_probe: bool,
    must_verify: bool,
    /// The current limit of a batch.
    max_bytes: usize,
    pace: CreatePace,
    next_verify: Instant,
    verifications: JoinSet<ObjectVerification>,
    /// The head of an object that failed its verification, until the cause is known.
    unverified: Option<LogHead>,
    /// The object before one of those was lost.
    has_loss: bool,
}

impl BucketLogWriter {
    pub(super) fn new(directory: Arc<LogDirectory>, clock: Arc<dyn Clock>) -> Self {
        Self {
            token: directory.entropy.bits(),
            new_log: directory.entropy.bits(),
            pace: CreatePace::new(directory.settings.interval, Instant::now()),
            directory,
            clock,
            head: None,
            outdated: None,
            unsent: None,
            reserved: None,
            pieces: VecDeque::new(),
            readers: Vec::new(),
            must_probe: false,
            must_verify: false,
            max_bytes: BATCH_BYTES,
            next_verify: Instant::now(),
            verifications: JoinSet::new(),
            unverified: None,
            has_loss: false,
        }
    }

    pub(super) async fn run(mut self, mut requests: mpsc::UnboundedReceiver<WriterRequest>) {
        while panics(self.serve(&mut requests)).await {
            // The calls in progress fail, and the outcome of a create is unknown. Evidence of a loss is kept.
            self.head = None;
            self.readers.clear();
        }
    }

    async fn serve(&mut self, requests: &mut mpsc::UnboundedReceiver<WriterRequest>) {
        loop {
            if self.pieces.is_empty() && self.readers.is_empty() {
                let Some(request) = requests.recv().await else { return };
                self.receive(request);
            }
            self.gather(requests).await;
            self.collect_verifications();

            if !self.pieces.is_empty() {
                self.write().await;
            }
            if !self.readers.is_empty() {
                self.serve_readers(requests).await;
            }
        }
    }

    /// Updates the head by the verifications that have finished. They have already replied to their callers.
    fn collect_verifications(&mut self) {
        while let Some(joined) = self.verifications.try_join_next() {
            let Ok(ObjectVerification { head, result: Ok(verified) }) = joined else { continue };
            if verified.is_none() && self.unverified.is_none() {
                self.unverified = Some(head);
            }
            self.learn(verified);
        }
    }

    /// A publish interrupts a poll, and its create then serves as the probe. A load continues, because the publish needs it too.
    async fn serve_readers(&mut self, requests: &mut mpsc::UnboundedReceiver<WriterRequest>) {
        let yields_to_publish = self.head.is_some() && !self.must_verify;
        let has_publish = !self.pieces.is_empty();

        // Requests that arrive meanwhile are received afterwards, because a read that has begun is too old for them.
        let mut later = Vec::new();
        let publish_arrives = async {
            while !has_publish && !matches!(later.last(), Some(WriterRequest::Append(_))) {
                later.push(requests.recv().await?);
            }
            Some(())
        };
        tokio::select! {
            biased;
            head = self.refresh() => self.reply_to_readers(&head),
            Some(()) = publish_arrives, if yields_to_publish => self.readers.retain(|reader| !reader.is_closed()),
        }

        for request in later {
            self.receive(request);
        }
    }

    fn reply_to_readers(&mut self, head: &Result<LogHead, IntakeError>) {
        self.must_verify = false;
        for reader in self.readers.drain(..) {
            let _ = reader.send(head.clone());
        }
    }

    fn receive(&mut self, request: WriterRequest) {
        match request {
            WriterRequest::Append(pieces) => self.pieces.extend(pieces),
            WriterRequest::Known(reply) => self.readers.push(reply),
            WriterRequest::Probe(reply) => {
                self.must_probe = true;
                self.readers.push(reply);
            }
            WriterRequest::Verify(reply) => {
                self.must_verify = true;
                self.readers.push(reply);
            }
            WriterRequest::Load(reply) => {
                self.head = None;
                self.readers.push(reply);
            }
            WriterRequest::Reserve(number) => self.reserved = Some(number),
            WriterRequest::TakeLoss(reply) => {
                // If the caller has gone, the loss is kept for the next one.
                if reply.send(self.has_loss).is_ok() {
                    self.has_loss = false;
                }
            }
        }
    }

    /// Receives requests until the next create is due, if there is one.
    async fn gather(&mut self, requests: &mut mpsc::UnboundedReceiver<WriterRequest>) {
        loop {
            while let Ok(request) = requests.try_recv() {
                self.receive(request);
            }

            // The records of a caller that has gone are not written.
            self.pieces.retain(|piece| !piece.reply.is_closed());
            let bytes: usize = self.pieces.iter().map(|piece| piece.bytes).sum();
            let next_create = self.pace.next_create();
            if bytes == 0 || bytes >= self.max_bytes || next_create <= Instant::now() {
                return;
            }

            let Ok(Some(request)) = timeout_at(next_create, requests.recv()).await else {
                return;
            };
            self.receive(request);
        }
    }

    /// Applies a result of [`LogDirectory::verify`]: a newer floor, or `None` if the head is outdated.
    fn learn(&mut self, verified: Option<LogHead>) {
        let Some(head) = &mut self.head else { return };
        match verified {
            Some(verified) if verified.log == head.log && verified.generation > head.generation => {
                head.floor = verified.floor;
                head.generation = verified.generation;
            }
            Some(_) => {}
            None => self.outdated = self.head.take(),
        }
    }

    /// Returns the head, and loads it first if it is not known.
    async fn loaded(&mut self, retry_until: Instant) -> Result<LogHead, IntakeError> {
        if let Some(head) = self.head {
            return Ok(head);
        }
        let head = retried(retry_until, || self.directory.load(self.new_log)).await?;

        // In a log that this process has just created, nothing has been sent under the first number.
        if head.log == self.new_log {
            self.unsent = Some(ObjectId { log: head.log, number: 0 });
        }
        self.new_log = self.directory.entropy.bits();

        // After a failed verification, only this floor shows whether a trim has deleted the object before, or it was lost.
        if let Some(unverified) = self.unverified
            && unverified.log == head.log
            && head.floor < unverified.next
            && !self.directory.exists(head.log, unverified.next - 1).await?
        {
            self.has_loss = true;
        }
        self.unverified = None;

        self.must_probe = false;
        self.next_verify = Instant::now() + VERIFY_AFTER;
        self.head = Some(head);
        Ok(head)
    }

    /// Returns the head for the readers, after the verification and the probe that are due.
    async fn refresh(&mut self) -> Result<LogHead, IntakeError> {
        if let Some(head) = self.head
            && (self.must_verify || self.next_verify <= Instant::now())
        {
            let verified = self.directory.verify(head).await?;
            self.learn(verified);
            self.next_verify = Instant::now() + VERIFY_EVERY;
        }

        // The verification may have discarded the head. This load is not retried.
        let mut head = self.loaded(Instant::now()).await?;

        if self.must_probe {
            match self.directory.advance(head.log, head.next).await {
                Ok(next) => head.next = next,
                Err(error) => {
                    // The bucket may return from an outage with another log.
                    self.next_verify = self.next_verify.min(Instant::now() + VERIFY_AFTER);
                    return Err(error);
                }
            }
            self.head = Some(head);
            self.must_probe = false;
        }
        Ok(head)
    }

    /// Removes the first piece, whatever its size, and those after it that fit the same object.
    fn take_batch(&mut self) -> Option<ObjectBatch> {
        let first = self.pieces.front()?;
        let mut batch = ObjectBatch {
            records: Vec::new(),
            callers: Vec::new(),
            starts_whole: first.is_whole,
            began: first.began,
        };

        let mut bytes = 0;
        while let Some(piece) = self.pieces.pop_front_if(|piece| {
            let records = batch.records.len() + piece.records.len();
            bytes == 0 || fits(records, bytes + piece.bytes, self.max_bytes)
        }) {
            bytes += piece.bytes;
            batch.began = piece.began;
            batch
                .callers
                .push(PieceCaller { records: piece.records.len() as u64, reply: piece.reply });
            batch.records.extend(piece.records);
        }
        Some(batch)
    }

    /// Creates the next object, and starts its verification.
    async fn write(&mut self) {
        let Some(ObjectBatch { records, mut callers, starts_whole, began }) = self.take_batch()
        else {
            return;
        };

        // The last attempt needs time to fail, so that the caller gets the cause instead of its own timeout.
        let retry_until = began + self.directory.settings.timeout / 5 * 4;
        let CreatedObject { before, number } =
            match self.create(records, retry_until, &mut callers).await {
                Ok(created) => created,
                Err(error) => return self.fail_batch(callers, error),
            };

        // The create has served as a probe, and it gets its own verification.
        self.max_bytes = BATCH_BYTES.min(self.max_bytes * 2);
        self.must_probe = false;
        self.next_verify = Instant::now() + VERIFY_AFTER;

        // A caller can only tell that a read has passed the spacer if its positions are consecutive.
        let first = if starts_whole { before.next } else { number };

        // Only the verification confirms the publishes (invariant 3).
        let directory = Arc::clone(&self.directory);
        self.verifications.spawn(async move {
            let result = retried(retry_until, || directory.verify(before)).await;
            confirm(&result, first, number, callers);
            ObjectVerification { head: before, result }
        });
    }

    fn fail_batch(&mut self, callers: Vec<PieceCaller>, error: IntakeError) {
        self.max_bytes = FIRST_BATCH_BYTES;
        for caller in callers {
            let _ = caller.reply.send(Err(error.clone()));
        }

        // The readers also get an outage of the bucket. An interrupted create is no evidence of one.
        if error.class == IntakeClass::Unavailable && error != interrupted() {
            self.reply_to_readers(&Err(error));
        }
    }

    /// Creates an object with `records` at the first free number that is safe, after a spacer if necessary.
    async fn create(
        &mut self,
        mut records: Vec<LogRecord>,
        retry_until: Instant,
        callers: &mut [PieceCaller],
    ) -> Result<CreatedObject, IntakeError> {
        let least = self.directory.settings.timeout;
        let mut head = while_awaited(callers, least, self.loaded(retry_until)).await?;
        let mut before = head;
        self.pace.count(Instant::now());

        // Each round tries to create one number.
        while head.next < MAX_NUMBER {
            if callers.iter().all(|caller| caller.reply.is_closed()) {
                return Err(interrupted());
            }
            let LogHead { log, next: number, .. } = head;

            let is_spacer = self.begin_object(ObjectId { log, number }) == ObjectKind::Spacer;
            let mut no_records = Vec::new();
            let content =
                self.encode(head, if is_spacer { &mut no_records } else { &mut records }).await?;

            let directory = &self.directory;
            let name = ObjectSeries::Records(log).name(number);
            let create = retried(retry_until, || directory.create(&name, content.clone(), None));
            let is_own = while_awaited(callers, least, create).await?;
            head.next += 1;
            self.head = Some(head);

            if is_own {
                self.unsent = Some(ObjectId { log, number: head.next });
                if !is_spacer {
                    return Ok(CreatedObject { before, number });
                }
            } else {
                // The number has other content. Start again behind the objects that exist.
                let advance = retried(retry_until, || directory.advance(log, number + 1));
                head.next = while_awaited(callers, least, advance).await?;
                self.head = Some(head);
                before = head;
            }
        }
        Err(permanent("the log has no numbers left; delete its object `id` to start a new one"))
    }

    /// Records that bytes are about to be sent under this number, and returns what they may contain (invariant 4).
    fn begin_object(&mut self, object: ObjectId) -> ObjectKind {
        let was_unsent = self.unsent.take() == Some(object);
        if was_unsent && self.reserved != Some(object.number) {
            return ObjectKind::Records;
        }

        // In the place of lost objects, a spacer and its successor can hide that the log has become shorter.
        if let Some(outdated) = self.outdated
            && outdated.log == object.log
            && object.number < outdated.next
        {
            self.outdated = None;
            self.has_loss = true;
        }
        ObjectKind::Spacer
    }

    /// Encodes the object `head.next`. `records` is unchanged after a success.
    async fn encode(
        &self,
        head: LogHead,
        records: &mut Vec<LogRecord>,
    ) -> Result<Bytes, IntakeError> {
        let object = LogObject {
            log: head.log,
            number: head.next,
            writer: self.token,
            created_at_ms: self.clock.now_ms(),
            records: std::mem::take(records),
        };
        let keys = self.directory.settings.signing_keys.clone();
        let encoded = self.directory.cpu.run_blocking(move || (object.encode(&keys), object)).await;
        let (content, object) = encoded.ok_or_else(interrupted)?;
        *records = object.records;
        content.map(Bytes::from).ok_or_else(too_large)
    }
}

/// Runs `step` while a caller waits, and at least for `least`. A create that is cut short costs the next publish a spacer, so on a
/// slow bucket no publish would ever end in time.
async fn while_awaited<T>(
    callers: &mut [PieceCaller],
    least: Duration,
    step: impl Future<Output = Result<T, IntakeError>>,
) -> Result<T, IntakeError> {
    let abandoned = async {
        sleep(least).await;
        for caller in callers {
            caller.reply.closed().await;
        }
    };
    tokio::select! {
        biased;
        result = step => result,
        () = abandoned => Err(interrupted()),
    }
}

/// Replies to the publishes of the object `number`. They share all positions from the object `first` on, so that none is left
/// for a read to explain.
fn confirm(
    verified: &Result<Option<LogHead>, IntakeError>,
    first: u64,
    number: u64,
    callers: Vec<PieceCaller>,
) {
    let outcome = match verified {
        Ok(Some(_reached)) => Ok(()),
        Ok(None) => {
            let detail = "the log was trimmed, damaged or replaced during the call";
            Err(IntakeError::new(IntakeClass::Unavailable, detail))
        }
        Err(error) => Err(error.clone()),
    };

    // Each caller gets the positions of its records. The first also gets those before the object, and the last those that the
    // object leaves unused.
    let count = callers.len();
    let mut start = first * STRIDE;
    let mut end = number * STRIDE;
    for (index, caller) in callers.into_iter().enumerate() {
        let is_last = index + 1 == count;
        end = if is_last { (number + 1) * STRIDE } else { end + caller.records };
        let appended =
            outcome.clone().map(|()| Appended { highest: end - 1, positions: end - start });
        let _ = caller.reply.send(appended);
        start = end;
    }
}
