//! The keys of the log, and the requests that find its extent.
//!
//! A number is a path of three levels, such as `0000012/345/678`. No directory grows large, and three listings find the highest
//! number on any store, whatever is missing below it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join3;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use tokio::time::{Instant, timeout};

use super::repeat::hedged;
use super::{BucketLogSettings, failed, permanent};
use crate::model::intake::{decode_floor, decode_log_id, encode_floor};
use crate::ports::{Blob, BlobError, BlobKey, BlobListing, BlobPager, Cpu, Entropy, IntakeError};

/// The digits of each level, and the numbers below one of its names.
const LEVELS: [(usize, u64); 3] = [(7, 1_000_000), (3, 1_000), (3, 1)];

/// The first number that has no key.
pub(super) const MAX_NUMBER: u64 = 10_000_000_000_000;

const ID: &str = "id";

/// The most that is read of an id or a floor.
const SMALL_BYTES: u64 = 256;

/// The objects of other processes that are found one by one. A listing finds more.
const MAX_PROBES: usize = 3;

/// The least time limit of a page of a listing, which many stores serve more slowly than an object.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

const CONCURRENT_DELETES: usize = 16;

/// The extent of a log, as far as this process knows it.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Head {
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
pub(super) enum Series {
    Records(u128),
    Floors(u128),
}

impl Series {
    fn root(self) -> String {
        match self {
            Self::Records(log) => format!("{log:032x}/records/"),
            Self::Floors(log) => format!("{log:032x}/floors/"),
        }
    }

    pub(super) fn name(self, number: u64) -> String {
        let levels = (number / 1_000_000, number / 1_000 % 1_000, number % 1_000);
        format!("{}{:07}/{:03}/{:03}", self.root(), levels.0, levels.1, levels.2)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Wanted {
    From(u64),
    Last,
}

pub(super) struct Directory {
    pub(super) blob: Arc<dyn Blob>,
    pub(super) settings: BucketLogSettings,
    pub(super) cpu: Arc<dyn Cpu>,
    pub(super) entropy: Arc<dyn Entropy>,
}

/// The extent of the log.
impl Directory {
    /// Finds the current log. Creates the log `new` if there is none.
    pub(super) async fn load(&self, new: u128) -> Result<Head, IntakeError> {
        let log = loop {
            if let Some(log) = self.id().await? {
                break log;
            }
            if self.settings.is_read_only {
                return Ok(Head::default());
            } else if self.create(ID, format!("{new:032x}\n").into(), self.deadline()).await? {
                break new;
            }
        };
        self.extent(log).await
    }

    pub(super) async fn extent(&self, log: u128) -> Result<Head, IntakeError> {
        // In this order, the floor covers every object that a trim has hidden from the listing.
        let next = self.end(Series::Records(log)).await?;
        let generation = self.end(Series::Floors(log)).await?;
        let floor = match generation.checked_sub(1) {
            Some(last) => self.floor(log, last).await?.flatten(),
            None => Some(0),
        };
        let floor = match floor {
            Some(floor) => floor,
            None => self
                .list(Series::Records(log), Wanted::From(0))
                .await?
                .into_iter()
                .min()
                .unwrap_or(0),
        };
        Ok(Head { log, floor, generation, next: next.max(floor) })
    }

    /// Returns the ids of the logs that have a directory.
    pub(super) async fn logs(&self) -> Result<Vec<u128>, IntakeError> {
        let root = format!("{}intake/", self.settings.key_prefix);
        let parse = |name: &String| {
            let id = name.strip_prefix(&root)?.strip_suffix('/').filter(|id| id.len() == 32)?;
            u128::from_str_radix(id, 16).ok()
        };
        Ok(self.names(&root).await?.iter().filter_map(parse).collect())
    }

    /// Returns `head` with the current floor, or `None` if readers would not reach the object `head.next`.
    pub(super) async fn verify(&self, mut head: Head) -> Result<Option<Head>, IntakeError> {
        let has_tail =
            async { Ok(head.next <= head.floor || self.exists(head.log, head.next - 1).await?) };
        let (id, mut raised, has_tail) =
            try_join3(self.id(), self.floor(head.log, head.generation), has_tail).await?;
        if id != Some(head.log) {
            return Ok(None);
        }
        let unreached = |head| crate::canary::SKIPS_FLOOR.is_on().then_some(head);
        while let Some(floor) = raised {
            let Some(floor) = floor.filter(|floor| *floor <= head.next) else {
                return Ok(unreached(head));
            };
            (head.floor, head.generation) = (head.floor.max(floor), head.generation + 1);
            raised = self.floor(head.log, head.generation).await?;
        }
        Ok(if has_tail || head.floor == head.next { Some(head) } else { unreached(head) })
    }

    /// Returns the first number from `next` on that no other process has used.
    pub(super) async fn advance(&self, log: u128, mut next: u64) -> Result<u64, IntakeError> {
        for _ in 0..MAX_PROBES {
            if !self.exists(log, next).await? {
                return Ok(next);
            }
            next += 1;
        }
        Ok(next.max(self.end(Series::Records(log)).await?))
    }

    /// Deletes the objects below the number `before` that were created until `until_ms`.
    pub(super) async fn trim(
        &self,
        mut head: Head,
        before: u64,
        until_ms: u64,
    ) -> Result<(), IntakeError> {
        let floor = self.first_after(head, head.next.min(before), until_ms).await?;
        if floor > head.floor {
            self.raise_floor(head, floor).await?;
            head = self.extent(head.log).await?;
        }
        self.delete_below_floor(head).await
    }

    /// Creates a spacer, and then the floor. If another process has created either generation, its floor applies instead.
    async fn raise_floor(&self, head: Head, floor: u64) -> Result<(), IntakeError> {
        for (generation, floor) in (head.generation..).zip([head.floor, floor]) {
            let name = Series::Floors(head.log).name(generation);
            if !self.create(&name, encode_floor(floor).into(), self.deadline()).await? {
                break;
            }
        }
        Ok(())
    }

    /// Also deletes what an interrupted trim or a paused process has left.
    async fn delete_below_floor(&self, head: Head) -> Result<(), IntakeError> {
        let (series, mut from) = (Series::Records(head.log), 0);
        let delete = |number| async move {
            let key = self.key(&series.name(number))?;
            let deleted = self.blob.delete(&key, None).await;
            deleted.map_err(|error| failed("delete", key.as_str(), &error))
        };
        while from < head.floor {
            let mut numbers = self.list(series, Wanted::From(from)).await?;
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

    /// The inner `None` is a damaged object.
    async fn floor(&self, log: u128, generation: u64) -> Result<Option<Option<u64>>, IntakeError> {
        let name = Series::Floors(log).name(generation);
        let object = self.get(&name, SMALL_BYTES, self.deadline()).await?;
        Ok(object.map(|object| decode_floor(&object).filter(|floor| *floor <= MAX_NUMBER)))
    }

    pub(super) async fn exists(&self, log: u128, number: u64) -> Result<bool, IntakeError> {
        Ok(self.get(&Series::Records(log).name(number), 1, self.deadline()).await?.is_some())
    }

    async fn end(&self, series: Series) -> Result<u64, IntakeError> {
        Ok(self.list(series, Wanted::Last).await?.last().map_or(0, |last| last + 1))
    }
}

/// Requests. Names are relative to the directory.
impl Directory {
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
            Err(error) if error.lacks_conditional_writes() => Err(permanent(
                failed("create", key.as_str(), &error).detail + &self.settings.fallback_advice,
            )),
            Err(error) => Err(failed("create", key.as_str(), &error)),
        }
    }

    /// Returns, in ascending order, the wanted numbers of the first or the last directory that has any.
    pub(super) async fn list(
        &self,
        series: Series,
        wanted: Wanted,
    ) -> Result<Vec<u64>, IntakeError> {
        let from = if let Wanted::From(from) = wanted { from } else { 0 };
        let mut stack =
            vec![(format!("{}intake/{}", self.settings.key_prefix, series.root()), 0, 0)];
        while let Some((prefix, base, level)) = stack.pop() {
            let ((digits, span), is_leaf) = (LEVELS[level], level + 1 == LEVELS.len());
            let parse = |name: String| {
                let part =
                    name.strip_prefix(&prefix)?.strip_suffix(if is_leaf { "" } else { "/" })?;
                let is_number = part.len() == digits && part.bytes().all(|it| it.is_ascii_digit());
                let first = base + part.parse::<u64>().ok().filter(|_| is_number)? * span;
                (first + span > from).then_some((name, first, level + 1))
            };
            let mut found: Vec<_> =
                self.names(&prefix).await?.into_iter().filter_map(parse).collect();
            if is_leaf && !found.is_empty() {
                return Ok(found.into_iter().map(|(_, number, _)| number).collect());
            } else if wanted != Wanted::Last {
                found.reverse();
            }
            stack.extend(found);
        }
        Ok(Vec::new())
    }

    async fn names(&self, prefix: &str) -> Result<Vec<String>, IntakeError> {
        hedged(0, || self.list_once(prefix)).await.map_err(|error| failed("list", prefix, &error))
    }

    async fn list_once(&self, prefix: &str) -> Result<Vec<String>, BlobError> {
        let query =
            BlobListing { prefix: prefix.to_owned(), delimited: true, ..Default::default() };
        let (mut pager, mut names) = (BlobPager::new(Arc::clone(&self.blob), query), Vec::new());
        let limit = self.settings.timeout.max(LIST_TIMEOUT);
        while let Some(page) =
            timeout(limit, pager.next()).await.unwrap_or(Err(BlobError::Deadline))?
        {
            names.extend(page.names().into_iter().map(str::to_owned));
        }
        Ok(names)
    }
}
