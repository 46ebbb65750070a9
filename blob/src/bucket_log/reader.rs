//! Reads objects concurrently, within a bound on memory: first the start of many, then all of those that fit a page.

use ankusa_core::model::intake::{BadObject, LogObject};
use ankusa_core::ports::{IntakeError, LogPage, LogRead};
use bytes::Bytes;
use futures_util::future::try_join_all;

use super::directory::{LogDirectory, LogHead, ObjectSeries, WantedNumbers};
use super::{STRIDE, interrupted};

/// The most objects of one page, and the bytes that are first read of each.
const PAGE_OBJECTS: u64 = 64;
const START_BYTES: usize = 128 << 10;

/// A page ends with the object that reaches this size.
const PAGE_BYTES: usize = 16 << 20;

/// A page has one object for this many of the records that the caller requests.
const RECORDS_PER_OBJECT: u64 = 8;

/// The most objects in a row that are tried in the search for a time.
const MAX_UNREADABLE: usize = 8;

/// The most reads of an object after its start.
const MAX_REREADS: usize = 2;

/// The result of reading one number.
enum StoredObject {
    Intact(LogObject),
    Missing,
    Corrupt(BadObject),
}

impl StoredObject {
    const fn problem(&self) -> Option<BadObject> {
        match self {
            Self::Intact(_) => None,
            Self::Missing => Some("an object is missing"),
            Self::Corrupt(cause) => Some(*cause),
        }
    }
}

impl LogDirectory {
    /// `from` is within `head`. `max_records` only scales the number of objects.
    pub(super) async fn read(
        &self,
        head: LogHead,
        from: u64,
        max_records: usize,
    ) -> Result<LogRead, IntakeError> {
        let log = head.log;
        let first = from / STRIDE;
        let end = first + (max_records as u64 / RECORDS_PER_OBJECT).clamp(1, PAGE_OBJECTS);

        // The start of each object has its length, which decides how many objects are completed.
        let numbers = first..head.next.min(end);
        let mut starts = try_join_all(numbers.map(|number| self.start(log, number))).await?;
        starts.truncate(objects_in_page(&starts));
        let reads = (first..end).zip(starts).map(|(number, start)| self.object(log, number, start));
        let objects = try_join_all(reads).await?;

        // Only a problem of the first object is reported. A later one ends the page, so the next read starts with it.
        let Some(cause) = objects.first().and_then(StoredObject::problem) else {
            return Ok(LogRead::Page(page_of(objects, from)));
        };

        let unreadable = objects.iter().map_while(StoredObject::problem).count();
        let mut next = first + unreadable as u64;
        if next == end && matches!(objects.last(), Some(StoredObject::Missing)) {
            // Any number of objects may be missing.
            let found = self.list(ObjectSeries::Records(log), WantedNumbers::From(next)).await?;
            next = found.into_iter().fold(head.next, u64::min);
        }
        Ok(LogRead::Damaged { next: next * STRIDE, cause })
    }

    /// Returns the first number from the floor on whose object was created after `until_ms`, or else `end`.
    pub(super) async fn first_after(
        &self,
        head: LogHead,
        mut end: u64,
        until_ms: u64,
    ) -> Result<u64, IntakeError> {
        // A binary search.
        let mut low = head.floor;
        while low < end {
            let middle = low.midpoint(end);
            if self.created_by_ms(head.log, middle).await? > until_ms {
                end = middle;
            } else {
                low = middle + 1;
            }
        }
        Ok(low)
    }

    /// The time of an object, or of the next readable one. If several in a row are unreadable, they count as old.
    async fn created_by_ms(&self, log: u128, mut number: u64) -> Result<u64, IntakeError> {
        for _ in 0..MAX_UNREADABLE {
            let start = self.start(log, number).await?;
            if let StoredObject::Intact(object) = self.object(log, number, start).await? {
                return Ok(object.created_at_ms);
            }
            let later =
                self.list(ObjectSeries::Records(log), WantedNumbers::From(number + 1)).await?;
            let Some(&next) = later.first() else { break };
            number = next;
        }
        Ok(0)
    }

    async fn start(&self, log: u128, number: u64) -> Result<Option<Bytes>, IntakeError> {
        self.get(&ObjectSeries::Records(log).name(number), START_BYTES as u64, None).await
    }

    /// Completes an object. One that seems corrupt is read again too, because a range has no checksum in transit.
    async fn object(
        &self,
        log: u128,
        number: u64,
        mut read: Option<Bytes>,
    ) -> Result<StoredObject, IntakeError> {
        let mut rereads = 0;
        loop {
            let Some(bytes) = read else { return Ok(StoredObject::Missing) };
            let length = LogObject::length(&bytes).unwrap_or(0).max(START_BYTES);

            let keys = self.settings.signing_keys.clone();
            let decoded = self.cpu.run_blocking(move || LogObject::decode(&bytes, &keys)).await;
            match decoded.ok_or_else(interrupted)? {
                Ok(object) if object.log == log && object.number == number => {
                    return Ok(StoredObject::Intact(object));
                }
                Ok(_) => return Ok(StoredObject::Corrupt("an object belongs under another key")),
                Err(cause) if rereads == MAX_REREADS => return Ok(StoredObject::Corrupt(cause)),
                Err(_) => rereads += 1,
            }

            // The bytes were only the start of a larger object, or they were corrupt.
            read = self.get(&ObjectSeries::Records(log).name(number), length as u64, None).await?;
        }
    }
}

/// Returns the number of objects up to the one that reaches [`PAGE_BYTES`], given the start of each.
fn objects_in_page(starts: &[Option<Bytes>]) -> usize {
    let mut bytes = 0;
    for (index, start) in starts.iter().enumerate() {
        if let Some(start) = start {
            bytes += LogObject::length(start).unwrap_or(0);
        }
        if bytes >= PAGE_BYTES {
            return index + 1;
        }
    }
    starts.len()
}

/// Returns the records from the position `from` on, up to the first object that is not intact.
fn page_of(objects: Vec<StoredObject>, from: u64) -> LogPage {
    let mut page = LogPage { records: Vec::new(), next: from };
    for object in objects {
        let StoredObject::Intact(LogObject { number, records, .. }) = object else { break };
        let records = (number * STRIDE..).zip(records);
        page.records.extend(records.filter(|(position, _)| *position >= from));
        page.next = (number + 1) * STRIDE;
    }
    page
}
