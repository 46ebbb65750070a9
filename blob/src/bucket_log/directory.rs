//! The keys of the log, and the requests that find its extent.
//!
//! A number is a path of three levels, such as `0000012/345/678`. No directory grows large, and three listings find the highest
//! number on any store, whatever is missing below it.

use std::sync::Arc;
use std::time::Duration;

use ankusa_core::model::intake::{decode_floor, decode_log_id, encode_floor};
use ankusa_core::ports::{
    Blob, BlobError, BlobKey, BlobListing, BlobPager, Cpu, Entropy, IntakeError,
};
use bytes::Bytes;
use futures_util::future::try_join3;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use tokio::time::{Instant, timeout};

use super::repeat::hedged;
use super::{BucketLogSettings, failed, permanent};

/// One part of a number's path.
struct PathLevel {
    digits: usize,
    /// The count of numbers below one name of this level.
    span: u64,
}

const LEVELS: [PathLevel; 3] = [
    PathLevel { digits: 7, span: 1_000_000 },
    PathLevel { digits: 3, span: 1_000 },
    PathLevel { digits: 3, span: 1 },
];

/// The first number that has no key.
pub(super) const MAX_NUMBER: u64 = 10_000_000_000_000;

const ID: &str = "id";

/// The length of a log's id, in hex digits.
const ID_DIGITS: usize = 32;

/// The most that is read of an id or a floor.
const SMALL_BYTES: u64 = 256;

/// The objects of other processes that are found one by one. A listing finds more.
const MAX_PROBES: usize = 3;

/// The least time limit of a page of a listing, which many stores serve more slowly than an object.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

const CONCURRENT_DELETES: usize = 16;

/// The extent of a log, as far as this process knows it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LogHead {
    /// 0 if a read-only client has found no log.
    pub(super) log: u128,
    pub(super) floor: u64,
    /// The generation of the next floor.
    pub(super) generation: u64,
    /// The number of the next object.
    pub(super) next: u64,
}

/// Objects with consecutive numbers.
#[derive(Clone, Copy)]
pub(super) enum ObjectSeries {
    Records(u128),
    Floors(u128),
}

impl ObjectSeries {
    fn root(self) -> String {
        match self {
            Self::Records(log) => format!("{log:032x}/records/"),
            Self::Floors(log) => format!("{log:032x}/floors/"),
        }
    }

    pub(super) fn name(self, number: u64) -> String {
        let millions = number / 1_000_000;
        let thousands = number / 1_000 % 1_000;
        let ones = number % 1_000;
        format!("{}{millions:07}/{thousands:03}/{ones:03}", self.root())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WantedNumbers {
    From(u64),
    Last,
}

/// The result of reading one generation of the floor.
enum FloorObject {
    Missing,
    Corrupt,
    Valid(u64),
}

/// A directory or an object of a series.
struct SeriesPath {
    /// The complete key or prefix.
    name: String,
    /// The object's number, or the lowest that the directory can have.
    first: u64,
    /// The number of [`LEVELS`] in the name.
    depth: usize,
}

impl SeriesPath {
    /// Parses a name from the listing of this directory. Returns `None` if it is not part of the series, or has only numbers
    /// below `from`.
    fn child(&self, name: String, from: u64) -> Option<Self> {
        let PathLevel { digits, span } = LEVELS[self.depth];
        let rest = name.strip_prefix(&self.name)?;
        let part = if self.has_objects() { rest } else { rest.strip_suffix('/')? };
        if part.len() != digits || !part.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }

        let first = self.first + part.parse::<u64>().ok()? * span;
        if first + span <= from {
            return None;
        }
        Some(Self { name, first, depth: self.depth + 1 })
    }

    /// Whether this is a directory of the last level.
    const fn has_objects(&self) -> bool {
        self.depth + 1 == LEVELS.len()
    }
}

/// The objects below `<key_prefix>intake/`.
pub(super) struct LogDirectory {
    pub(super) blob: Arc<dyn Blob>,
    pub(super) settings: BucketLogSettings,
    pub(super) cpu: Arc<dyn Cpu>,
    pub(super) entropy: Arc<dyn Entropy>,
}

/// The extent of the log.
impl LogDirectory {
    /// Finds the current log. Creates the log `new` if there is none.
    pub(super) async fn load(&self, new: u128) -> Result<LogHead, IntakeError> {
        let log = loop {
            if let Some(log) = self.id().await? {
                break log;
            }
            if self.settings.is_read_only {
                return Ok(LogHead::default());
            }
            // If another process has created the id first, the next round reads it.
            if self.create(ID, format!("{new:032x}\n").into(), self.deadline()).await? {
                break new;
            }
        };
        self.extent(log).await
    }

    pub(super) async fn extent(&self, log: u128) -> Result<LogHead, IntakeError> {
        // In this order, the floor covers every object that a trim has hidden from the listing.
        let next = self.end(ObjectSeries::Records(log)).await?;
        let generation = self.end(ObjectSeries::Floors(log)).await?;

        let floor = match generation.checked_sub(1) {
            None => 0,
            Some(latest) => match self.floor(log, latest).await? {
                FloorObject::Valid(floor) => floor,
                FloorObject::Missing | FloorObject::Corrupt => self.lowest_number(log).await?,
            },
        };
        Ok(LogHead { log, floor, generation, next: next.max(floor) })
    }

    async fn lowest_number(&self, log: u128) -> Result<u64, IntakeError> {
        let numbers = self.list(ObjectSeries::Records(log), WantedNumbers::From(0)).await?;
        Ok(numbers.into_iter().min().unwrap_or(0))
    }

    /// Returns the ids of the logs that have a directory.
    pub(super) async fn logs(&self) -> Result<Vec<u128>, IntakeError> {
        let root = format!("{}intake/", self.settings.key_prefix);
        let parse = |name: &String| {
            let id = name.strip_circumfix(&root, '/').filter(|id| id.len() == ID_DIGITS)?;
            u128::from_str_radix(id, 16).ok()
        };
        Ok(self.names(&root).await?.iter().filter_map(parse).collect())
    }

    /// Returns `head` with the current floor, or `None` if readers would not reach the object `head.next`.
    pub(super) async fn verify(&self, mut head: LogHead) -> Result<Option<LogHead>, IntakeError> {
        // Read the three conditions of invariant 3 concurrently: the id, the floor, and the object before.
        let has_predecessor =
            async { Ok(head.next <= head.floor || self.exists(head.log, head.next - 1).await?) };
        let (id, mut next_floor, has_predecessor) =
            try_join3(self.id(), self.floor(head.log, head.generation), has_predecessor).await?;
        if id != Some(head.log) {
            return Ok(None);
        }

        // Follow the floors that have been created since `head`.
        loop {
            match next_floor {
                FloorObject::Missing => break,
                FloorObject::Valid(floor) if floor <= head.next => {
                    head.floor = head.floor.max(floor);
                    head.generation += 1;
                }
                FloorObject::Valid(_) | FloorObject::Corrupt => return Ok(unreached(head)),
            }
            next_floor = self.floor(head.log, head.generation).await?;
        }

        // Readers start at the floor, so the object there needs no predecessor.
        let is_reached = has_predecessor || head.floor == head.next;
        Ok(if is_reached { Some(head) } else { unreached(head) })
    }

    /// Returns the first number from `next` on that no other process has used.
    pub(super) async fn advance(&self, log: u128, mut next: u64) -> Result<u64, IntakeError> {
        for _ in 0..MAX_PROBES {
            if !self.exists(log, next).await? {
                return Ok(next);
            }
            next += 1;
        }
        Ok(next.max(self.end(ObjectSeries::Records(log)).await?))
    }

    /// Deletes the objects below the number `before` that were created until `until_ms`.
    pub(super) async fn trim(
        &self,
        mut head: LogHead,
        before: u64,
        until_ms: u64,
    ) -> Result<(), IntakeError> {
        let floor = self.first_after(head, head.next.min(before), until_ms).await?;
        if floor > head.floor {
            self.raise_floor(head, floor).await?;
            // The floor that applies may be that of another process.
            head = self.extent(head.log).await?;
        }
        self.delete_below_floor(head).await
    }

    /// Creates a spacer, and then the floor. If another process has created either generation, its floor applies instead.
    async fn raise_floor(&self, head: LogHead, floor: u64) -> Result<(), IntakeError> {
        let is_spacer_own = self.create_floor(head.log, head.generation, head.floor).await?;
        if is_spacer_own {
            self.create_floor(head.log, head.generation + 1, floor).await?;
        }
        Ok(())
    }

    async fn create_floor(
        &self,
        log: u128,
        generation: u64,
        floor: u64,
    ) -> Result<bool, IntakeError> {
        let name = ObjectSeries::Floors(log).name(generation);
        self.create(&name, encode_floor(floor).into(), self.deadline()).await
    }

    /// Also deletes what an interrupted trim or a paused process has left.
    async fn delete_below_floor(&self, head: LogHead) -> Result<(), IntakeError> {
        let series = ObjectSeries::Records(head.log);
        let delete = |number| async move {
            let key = self.key(&series.name(number))?;
            let deleted = self.blob.delete(&key, None).await;
            deleted.map_err(|error| failed("delete", key.as_str(), &error))
        };

        // Each round deletes in one directory.
        let mut from = 0;
        while from < head.floor {
            let mut numbers = self.list(series, WantedNumbers::From(from)).await?;
            from = numbers.last().map_or(head.floor, |last| last + 1);
            numbers.retain(|number| *number < head.floor);
            let deletes = stream::iter(numbers).map(delete).buffered(CONCURRENT_DELETES);
            deletes.try_collect::<()>().await?;
        }
        Ok(())
    }

    async fn id(&self) -> Result<Option<u128>, IntakeError> {
        Ok(self.get(ID, SMALL_BYTES, self.deadline()).await?.as_deref().map(decode_log_id))
    }

    async fn floor(&self, log: u128, generation: u64) -> Result<FloorObject, IntakeError> {
        let name = ObjectSeries::Floors(log).name(generation);
        let Some(object) = self.get(&name, SMALL_BYTES, self.deadline()).await? else {
            return Ok(FloorObject::Missing);
        };
        Ok(match decode_floor(&object) {
            Some(floor) if floor <= MAX_NUMBER => FloorObject::Valid(floor),
            Some(_) | None => FloorObject::Corrupt,
        })
    }

    pub(super) async fn exists(&self, log: u128, number: u64) -> Result<bool, IntakeError> {
        Ok(self.get(&ObjectSeries::Records(log).name(number), 1, self.deadline()).await?.is_some())
    }

    /// Returns the number after the highest one, or 0 if there is none.
    async fn end(&self, series: ObjectSeries) -> Result<u64, IntakeError> {
        Ok(self.list(series, WantedNumbers::Last).await?.last().map_or(0, |last| last + 1))
    }
}

/// Returns the result of [`LogDirectory::verify`] for an object that readers would not reach: `None`, unless the canary is on.
fn unreached(head: LogHead) -> Option<LogHead> {
    if crate::canary::SKIPS_FLOOR.is_on() { Some(head) } else { None }
}

/// Requests. Names are relative to the directory.
impl LogDirectory {
    fn key(&self, name: &str) -> Result<BlobKey, IntakeError> {
        BlobKey::new(format!("{}intake/{name}", self.settings.key_prefix))
            .map_err(|why| permanent(format!("storage.key_prefix: {why}")))
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        Instant::now().checked_add(self.settings.timeout)
    }

    /// Reads at most `limit` bytes. Returns `None` if the object does not exist.
    pub(super) async fn get(
        &self,
        name: &str,
        limit: u64,
        deadline: Option<Instant>,
    ) -> Result<Option<Bytes>, IntakeError> {
        let key = self.key(name)?;
        let get = || self.blob.get_range(&key, 0, limit, deadline);
        let read = if limit <= SMALL_BYTES { hedged(0, get).await } else { get().await };
        match read {
            Ok(bytes) => Ok(Some(bytes)),
            Err(BlobError::NotFound) => Ok(None),
            Err(error) => Err(failed("read", key.as_str(), &error)),
        }
    }

    /// Returns false if the object exists with other content.
    pub(super) async fn create(
        &self,
        name: &str,
        content: Bytes,
        deadline: Option<Instant>,
    ) -> Result<bool, IntakeError> {
        let key = self.key(name)?;
        let create = || self.blob.put_if_absent(&key, content.clone().into(), deadline);
        match hedged(content.len(), create).await {
            Ok(()) => Ok(true),
            Err(BlobError::AlreadyExists) => Ok(false),
            Err(error) if error.lacks_conditional_writes() => {
                let failure = failed("create", key.as_str(), &error);
                let detail = failure.detail + &self.settings.fallback_advice;
                Err(IntakeError { bucket_error: failure.bucket_error, ..permanent(detail) })
            }
            Err(error) => Err(failed("create", key.as_str(), &error)),
        }
    }

    /// Returns, in ascending order, the wanted numbers of the first or the last directory that has any.
    pub(super) async fn list(
        &self,
        series: ObjectSeries,
        wanted: WantedNumbers,
    ) -> Result<Vec<u64>, IntakeError> {
        let from = match wanted {
            WantedNumbers::From(from) => from,
            WantedNumbers::Last => 0,
        };
        let root = format!("{}intake/{}", self.settings.key_prefix, series.root());

        // A depth-first search, which continues in the next directory if one has no wanted object.
        let mut stack = vec![SeriesPath { name: root, first: 0, depth: 0 }];
        while let Some(directory) = stack.pop() {
            let names = self.names(&directory.name).await?;
            let mut children: Vec<_> =
                names.into_iter().filter_map(|name| directory.child(name, from)).collect();
            if directory.has_objects() && !children.is_empty() {
                return Ok(children.into_iter().map(|object| object.first).collect());
            }

            // The children are in ascending order, and the stack returns the last one first.
            if wanted != WantedNumbers::Last {
                children.reverse();
            }
            stack.extend(children);
        }
        Ok(Vec::new())
    }

    async fn names(&self, prefix: &str) -> Result<Vec<String>, IntakeError> {
        hedged(0, || self.list_once(prefix)).await.map_err(|error| failed("list", prefix, &error))
    }

    async fn list_once(&self, prefix: &str) -> Result<Vec<String>, BlobError> {
        let query =
            BlobListing { prefix: prefix.to_owned(), delimited: true, ..Default::default() };
        let mut pager = BlobPager::new(Arc::clone(&self.blob), query);
        let limit = self.settings.timeout.max(LIST_TIMEOUT);

        let mut names = Vec::new();
        while let Some(page) =
            timeout(limit, pager.next()).await.unwrap_or(Err(BlobError::Deadline))?
        {
            names.extend(page.names().into_iter().map(str::to_owned));
        }
        Ok(names)
    }
}
