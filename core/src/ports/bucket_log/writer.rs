//! The task that owns the head of the log, and creates one object at a time. The verification of an object overlaps the next
//! create.
//!
//! A create is repeated with the same bytes while its publishes wait. After that its records are dropped, so an outage takes no
//! memory, and an object that the store never accepts blocks no other. A spacer then gets the number or finds it taken. It does not
//! matter which object stays there: the failed publishes are repeated, and a record may be in the log twice.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::directory::{Directory, Head, MAX_NUMBER, Series};
use super::repeat::retried;
use super::{STRIDE, interrupted, permanent};
use crate::model::intake::{LogObject, LogRecord};
use crate::ports::{Appended, Clock, IntakeClass, IntakeError, panics};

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

pub(super) enum Request {
    Append(Vec<Piece>),
    /// Return the head.
    Known(Reply<Head>),
    /// Return it with the objects that other processes have created.
    Probe(Reply<Head>),
    /// Return it with the current floor.
    Verify(Reply<Head>),
    /// Find it again.
    Load(Reply<Head>),
    /// The caller is about to create this number.
    Reserve(u64),
    TakeLoss(oneshot::Sender<bool>),
}

/// The records of one publish that go into one object.
pub(super) struct Piece {
    records: Vec<LogRecord>,
    bytes: usize,
    /// The publish has no other piece.
    is_whole: bool,
    began: Instant,
    reply: Reply<Appended>,
}

impl Piece {
    pub(super) fn split(records: Vec<LogRecord>) -> Result<(Vec<Self>, Vec<Replied>), IntakeError> {
        let (mut pieces, mut replies) = (Vec::<Self>::new(), Vec::new());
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

pub(super) struct Writer {
    directory: Arc<Directory>,
    clock: Arc<dyn Clock>,
    token: u128,
    /// `None` until it is loaded, and after it has proven to be outdated.
    head: Option<Head>,
    /// The last head that has proven to be outdated.
    outdated: Option<Head>,
    /// The id for a missing log. It is the same for every attempt.
    new_log: u128,
    /// The log and the number that need no spacer: this process created the object before, and has sent nothing since.
    unsent: Option<(u128, u64)>,
    reserved: Option<u64>,
    pieces: VecDeque<Piece>,
    /// The callers that wait for the head, and whether one of them needs a probe or the current floor.
    readers: Vec<Reply<Head>>,
    must_probe: bool,
    must_verify: bool,
    max_bytes: usize,
    next_create: Instant,
    next_verify: Instant,
    /// Each returns the head of its object, and the result of [`Directory::verify`].
    verifications: JoinSet<(Head, Result<Option<Head>, IntakeError>)>,
    /// The head of an object that failed its verification, until the cause is known.
    unverified: Option<Head>,
    /// The object before one of those was lost.
    has_loss: bool,
}

impl Writer {
    pub(super) fn new(directory: Arc<Directory>, clock: Arc<dyn Clock>) -> Self {
        Self {
            token: directory.entropy.bits(),
            new_log: directory.entropy.bits(),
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
            next_create: Instant::now(),
            next_verify: Instant::now(),
            verifications: JoinSet::new(),
            unverified: None,
            has_loss: false,
        }
    }

    pub(super) async fn run(mut self, mut requests: mpsc::UnboundedReceiver<Request>) {
        while panics(self.serve(&mut requests)).await {
            // The calls in progress fail, and the outcome of a create is unknown. Evidence of a loss is kept.
            self.head = None;
            self.readers.clear();
        }
    }

    async fn serve(&mut self, requests: &mut mpsc::UnboundedReceiver<Request>) {
        loop {
            if self.pieces.is_empty() && self.readers.is_empty() {
                let Some(request) = requests.recv().await else { return };
                self.receive(request);
            }
            self.gather(requests).await;
            while let Some(verified) = self.verifications.try_join_next() {
                if let Ok((head, Ok(verified))) = verified {
                    self.unverified = self.unverified.or(verified.is_none().then_some(head));
                    self.learn(verified);
                }
            }
            if !self.pieces.is_empty() {
                self.write().await;
            }
            if !self.readers.is_empty() {
                self.serve_readers(requests).await;
            }
        }
    }

    /// A publish interrupts a poll, and its create then serves as the probe. A load continues, because the publish needs it too.
    async fn serve_readers(&mut self, requests: &mut mpsc::UnboundedReceiver<Request>) {
        let (yields, is_idle) = (self.head.is_some() && !self.must_verify, self.pieces.is_empty());
        // A read that has begun is too old for these.
        let mut later = Vec::new();
        let publish = async {
            while is_idle && !matches!(later.last(), Some(Request::Append(_))) {
                later.push(requests.recv().await?);
            }
            Some(())
        };
        tokio::select! {
            biased;
            head = self.refresh() => self.reply_to_readers(&head),
            Some(()) = publish, if yields => self.readers.retain(|reader| !reader.is_closed()),
        }
        later.into_iter().for_each(|request| self.receive(request));
    }

    fn reply_to_readers(&mut self, head: &Result<Head, IntakeError>) {
        self.must_verify = false;
        self.readers.drain(..).for_each(|reader| drop(reader.send(head.clone())));
    }

    fn receive(&mut self, request: Request) {
        self.must_probe |= matches!(request, Request::Probe(_));
        self.head.take_if(|_| matches!(request, Request::Load(_)));
        self.must_verify |= matches!(request, Request::Verify(_));
        match request {
            Request::Append(pieces) => self.pieces.extend(pieces),
            Request::Reserve(number) => self.reserved = Some(number),
            Request::TakeLoss(reply) => self.has_loss &= reply.send(self.has_loss).is_err(),
            Request::Known(reply)
            | Request::Probe(reply)
            | Request::Verify(reply)
            | Request::Load(reply) => {
                self.readers.push(reply);
            }
        }
    }

    /// Receives requests until the next create is due, if there is one.
    async fn gather(&mut self, requests: &mut mpsc::UnboundedReceiver<Request>) {
        loop {
            while let Ok(request) = requests.try_recv() {
                self.receive(request);
            }
            self.pieces.retain(|piece| !piece.reply.is_closed());
            let bytes: usize = self.pieces.iter().map(|piece| piece.bytes).sum();
            if bytes == 0 || bytes >= self.max_bytes || self.next_create <= Instant::now() {
                return;
            }
            let Ok(Some(request)) = timeout_at(self.next_create, requests.recv()).await else {
                return;
            };
            self.receive(request);
        }
    }

    fn learn(&mut self, verified: Option<Head>) {
        match (&mut self.head, verified) {
            (Some(head), Some(it)) if head.log == it.log && head.generation < it.generation => {
                (head.floor, head.generation) = (it.floor, it.generation);
            }
            (_, Some(_)) => {}
            (head, None) => self.outdated = head.take().or(self.outdated),
        }
    }

    async fn loaded(&mut self, retry_until: Instant) -> Result<Head, IntakeError> {
        if let Some(head) = self.head {
            return Ok(head);
        }
        let head = retried(retry_until, || self.directory.load(self.new_log)).await?;
        if head.log == std::mem::replace(&mut self.new_log, self.directory.entropy.bits()) {
            self.unsent = Some((head.log, 0));
        }
        // Only this floor shows whether a trim has deleted the object.
        if let Some(Head { log, next, .. }) =
            self.unverified.filter(|it| it.log == head.log && head.floor < it.next)
        {
            self.has_loss |= !self.directory.exists(log, next - 1).await?;
        }
        self.unverified = None;
        (self.must_probe, self.next_verify) = (false, Instant::now() + VERIFY_AFTER);
        Ok(*self.head.insert(head))
    }

    async fn refresh(&mut self) -> Result<Head, IntakeError> {
        if let Some(head) =
            self.head.filter(|_| self.must_verify || self.next_verify <= Instant::now())
        {
            let verified = self.directory.verify(head).await?;
            self.learn(verified);
            self.next_verify = Instant::now() + VERIFY_EVERY;
        }
        let mut head = self.loaded(Instant::now()).await?;
        if self.must_probe {
            let next = self.directory.advance(head.log, head.next).await;
            // The bucket may return from an outage with another log.
            head.next = next.inspect_err(|_| {
                self.next_verify = self.next_verify.min(Instant::now() + VERIFY_AFTER)
            })?;
            (self.head, self.must_probe) = (Some(head), false);
        }
        Ok(head)
    }

    /// Creates the next object, and starts its verification.
    async fn write(&mut self) {
        let (mut records, mut bytes, mut replies) = (Vec::new(), 0, Vec::new());
        let Some(&Piece { is_whole, mut began, .. }) = self.pieces.front() else { return };
        while let Some(piece) = self.pieces.pop_front_if(|piece| {
            bytes == 0
                || fits(records.len() + piece.records.len(), bytes + piece.bytes, self.max_bytes)
        }) {
            (bytes, began) = (bytes + piece.bytes, piece.began);
            replies.push((piece.records.len() as u64, piece.reply));
            records.extend(piece.records);
        }
        // The last attempt needs time to fail, so that the caller gets the cause instead of its own timeout.
        let retry_until = began + self.directory.settings.timeout / 5 * 4;
        match self.create(records, retry_until, &mut replies).await {
            Ok((head, number)) => {
                self.max_bytes = BATCH_BYTES.min(self.max_bytes * 2);
                (self.must_probe, self.next_verify) = (false, Instant::now() + VERIFY_AFTER);
                let directory = Arc::clone(&self.directory);
                // A caller can only tell that a read has passed the spacer if its positions are consecutive.
                let first = if is_whole { head.next } else { number };
                self.verifications.spawn(async move {
                    let verified = retried(retry_until, || directory.verify(head)).await;
                    confirm(&verified, (first, number), replies);
                    (head, verified)
                });
            }
            Err(error) => {
                self.max_bytes = FIRST_BATCH_BYTES;
                replies.into_iter().for_each(|(_, reply)| drop(reply.send(Err(error.clone()))));
                if error.class == IntakeClass::Unavailable && error != interrupted() {
                    self.reply_to_readers(&Err(error));
                }
            }
        }
    }

    /// Returns the head before the new object and its spacer, and the number of the object.
    async fn create(
        &mut self,
        mut records: Vec<LogRecord>,
        retry_until: Instant,
        callers: &mut [(u64, Reply<Appended>)],
    ) -> Result<(Head, u64), IntakeError> {
        let least = self.directory.settings.timeout;
        let mut head = while_awaited(callers, least, self.loaded(retry_until)).await?;
        let mut before = head;
        self.next_create = Instant::now() + self.directory.settings.interval;
        while head.next < MAX_NUMBER {
            if callers.iter().all(|(_, reply)| reply.is_closed()) {
                return Err(interrupted());
            }
            let (Head { log, next: number, .. }, mut none) = (head, Vec::new());
            let is_spacer =
                self.unsent.take() != Some((log, number)) || self.reserved == Some(number);
            // In the place of lost objects, a spacer and its successor can hide that the log has become shorter.
            self.has_loss |= is_spacer
                && self.outdated.take_if(|it| it.log == log && number < it.next).is_some();
            let content =
                self.encode(head, if is_spacer { &mut none } else { &mut records }).await?;
            let (directory, name) = (&self.directory, Series::Records(log).name(number));
            let create = retried(retry_until, || directory.create(&name, content.clone(), None));
            let is_own = while_awaited(callers, least, create).await?;
            head.next += 1;
            (self.head, self.unsent) = (Some(head), is_own.then_some((log, head.next)));
            if !is_own {
                let advance = retried(retry_until, || directory.advance(log, number + 1));
                head.next = while_awaited(callers, least, advance).await?;
                (self.head, before) = (Some(head), head);
            } else if !is_spacer {
                return Ok((before, number));
            }
        }
        Err(permanent("the log has no numbers left; delete its object `id` to start a new one"))
    }

    /// Encodes the object `head.next`. `records` is unchanged after a success.
    async fn encode(&self, head: Head, records: &mut Vec<LogRecord>) -> Result<Bytes, IntakeError> {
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
    callers: &mut [(u64, Reply<Appended>)],
    least: Duration,
    step: impl Future<Output = Result<T, IntakeError>>,
) -> Result<T, IntakeError> {
    let abandoned = async {
        sleep(least).await;
        for (_, reply) in callers {
            reply.closed().await;
        }
    };
    tokio::select! {
        biased;
        result = step => result,
        () = abandoned => Err(interrupted()),
    }
}

/// Replies to the publishes of the object `number`, each with its number of records. They share all positions from the object
/// `first` on, so that none is left for a read to explain.
fn confirm(
    verified: &Result<Option<Head>, IntakeError>,
    (first, number): (u64, u64),
    replies: Vec<(u64, Reply<Appended>)>,
) {
    let detail = "the log was trimmed, damaged or replaced during the call";
    let outdated = || IntakeError::new(IntakeClass::Unavailable, detail);
    let result = verified.clone().and_then(|head| head.ok_or_else(outdated));
    let (mut start, mut end, count) = (first * STRIDE, number * STRIDE, replies.len());
    for (index, (records, reply)) in replies.into_iter().enumerate() {
        end = if index + 1 == count { (number + 1) * STRIDE } else { end + records };
        let _ = reply
            .send(result.clone().map(|_| Appended { highest: end - 1, positions: end - start }));
        start = end;
    }
}
