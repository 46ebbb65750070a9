//! Reads objects concurrently, within a bound on memory: first the start of many, then all of those that fit a page.

use bytes::Bytes;
use futures_util::future::try_join_all;

use super::directory::{Directory, Head, Series, Wanted};
use super::{STRIDE, interrupted};
use crate::model::intake::{BadObject, LogObject};
use crate::ports::{IntakeError, LogPage, LogRead};

/// The most objects of one page, and the bytes that are first read of each.
const PAGE_OBJECTS: u64 = 64;
const START_BYTES: usize = 128 << 10;

/// A page ends with the object that reaches this size.
const PAGE_BYTES: usize = 16 << 20;

const MAX_UNREADABLE: usize = 8;

const MISSING: BadObject = "an object is missing";

impl Directory {
    /// `from` is within `head`. `max_records` only scales the number of objects.
    pub(super) async fn read(
        &self,
        head: Head,
        from: u64,
        max_records: usize,
    ) -> Result<LogRead, IntakeError> {
        let (first, log) = (from / STRIDE, head.log);
        let last = first + (max_records as u64 / 8).clamp(1, PAGE_OBJECTS);
        let numbers = first..head.next.min(last);
        let mut starts = try_join_all(numbers.map(|number| self.start(log, number))).await?;
        let mut bytes = 0;
        starts.retain(|start| {
            let fits = bytes < PAGE_BYTES;
            bytes += start.as_ref().and_then(|it| LogObject::length(it).ok()).unwrap_or(0);
            fits
        });
        let objects =
            (first..last).zip(starts).map(|(number, start)| self.object(log, number, start));
        let objects = try_join_all(objects).await?;
        if let Some(&Err(cause)) = objects.first() {
            let mut next = first + objects.iter().take_while(|it| it.is_err()).count() as u64;
            if matches!(objects[..], [.., Err(MISSING)]) && next == last {
                // Any number of objects may be missing.
                let found = self.list(Series::Records(log), Wanted::From(next)).await?;
                next = found.into_iter().fold(head.next, u64::min);
            }
            return Ok(LogRead::Damaged { next: next * STRIDE, cause });
        }
        let mut page = LogPage { records: Vec::new(), next: from };
        for LogObject { number, records, .. } in objects.into_iter().map_while(Result::ok) {
            let records = (number * STRIDE..).zip(records);
            page.records.extend(records.filter(|(position, _)| *position >= from));
            page.next = (number + 1) * STRIDE;
        }
        Ok(LogRead::Page(page))
    }

    /// Returns the first number from the floor on whose object was created after `until_ms`, or else `end`.
    pub(super) async fn first_after(
        &self,
        head: Head,
        mut end: u64,
        until_ms: u64,
    ) -> Result<u64, IntakeError> {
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
            if let Ok(object) = self.object(log, number, self.start(log, number).await?).await? {
                return Ok(object.created_at_ms);
            }
            let later = self.list(Series::Records(log), Wanted::From(number + 1)).await?;
            let Some(&next) = later.first() else { break };
            number = next;
        }
        Ok(0)
    }

    async fn start(&self, log: u128, number: u64) -> Result<Option<Bytes>, IntakeError> {
        self.get(&Series::Records(log).name(number), START_BYTES as u64, None).await
    }

    /// Completes an object. One that seems damaged is read again too, because a range has no checksum in transit.
    async fn object(
        &self,
        log: u128,
        number: u64,
        mut read: Option<Bytes>,
    ) -> Result<Result<LogObject, BadObject>, IntakeError> {
        let mut rereads = 0;
        loop {
            let Some(bytes) = read else { return Ok(Err(MISSING)) };
            let length = LogObject::length(&bytes).unwrap_or(0).max(START_BYTES);
            let keys = self.settings.signing_keys.clone();
            let decoded = self.cpu.run_blocking(move || LogObject::decode(&bytes, &keys)).await;
            match decoded.ok_or_else(interrupted)? {
                Ok(object) if (object.log, object.number) == (log, number) => {
                    return Ok(Ok(object));
                }
                Ok(_) => return Ok(Err("an object belongs under another key")),
                Err(cause) if rereads == 2 => return Ok(Err(cause)),
                Err(_) => rereads += 1,
            }
            read = self.get(&Series::Records(log).name(number), length as u64, None).await?;
        }
    }
}
