//! Reads the delivery rows in seq order, and the facts about them that only their hooks have.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use bytes::Bytes;

use crate::model::cf::Cf;
use crate::model::delivery::{DeliveryRow, RowState};
use crate::model::envelope::Envelope;
use crate::model::forward::TEST_HOOK_HEADER;
use crate::model::ids::{Seq, TenantOrd};
use crate::model::keys::{
    DeliveryKey, HookKey, META_NEXT_SEQ, TenantNameKey, is_sentinel, read_u64,
};
use crate::ports::{KvError, Moment, Page};
use crate::store::damage::{is_corruption, or_empty};
use crate::store::{after, scan};

/// Rows read at a time.
pub(crate) const CHUNK: usize = 1_024;

/// The rows that a walk has not reached yet. Their order never changes, so a walk visits each row once however often it
/// is rescheduled. It ends with the hooks that existed when it began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowCursor {
    from: DeliveryKey,
    end: Seq,
}

/// A chunk of rows, and the cursor of the rest.
pub(crate) type RowChunk = (Vec<(DeliveryKey, DeliveryRow)>, Option<RowCursor>);

impl RowCursor {
    pub(crate) const fn over(seqs: Range<Seq>) -> Self {
        Self { from: DeliveryKey { seq: seqs.start, sink: 0 }, end: seqs.end }
    }

    pub(crate) const fn of_hook(seq: Seq) -> Self {
        Self::over(seq..seq.plus(1))
    }

    /// The seq of the next row.
    pub(crate) const fn seq(self) -> Seq {
        self.from.seq
    }

    /// The cursor that resumes at this row.
    pub(crate) const fn at(self, from: DeliveryKey) -> Self {
        Self { from, ..self }
    }

    /// Excludes the hooks from `end` on.
    pub(crate) fn before(self, end: Seq) -> Self {
        Self { end: self.end.min(end), ..self }
    }

    pub(crate) fn contains(self, key: DeliveryKey) -> bool {
        self.from <= key && key.seq < self.end
    }

    /// Like [`Self::read`], and skips a hook whose rows are corrupt.
    pub(crate) fn read_past_damage(self, store: &dyn Moment) -> Result<RowChunk, KvError> {
        // Halve the range until it can be read, or has only the corrupt hook left.
        let mut part = self;
        let (rows, next_in_part) = loop {
            let read = part.read(store);
            if !is_corruption(&read) {
                break read?;
            }
            let hooks = part.end.0.saturating_sub(self.from.seq.0);
            if hooks <= 1 {
                break RowChunk::default();
            }
            part.end = self.from.seq.plus(hooks / 2);
        };

        let next = match next_in_part {
            Some(next) => Some(self.at(next.from)),
            None if part.end < self.end => Some(self.at(DeliveryKey { seq: part.end, sink: 0 })),
            None => None,
        };
        Ok((rows, next))
    }

    pub(crate) fn read(self, store: &dyn Moment) -> Result<RowChunk, KvError> {
        let end = DeliveryKey { seq: self.end, sink: 0 };
        let range = self.from.encode().to_vec()..end.encode().to_vec();
        let page = store.scan(scan(Cf::Deliveries, range, CHUNK + 1))?;
        let real = page.pairs.iter().filter(|(key, row)| !is_sentinel(Cf::Deliveries, key, row));
        let mut rows: Vec<_> = real
            .filter_map(|(key, row)| Some((DeliveryKey::decode(key)?, decode_row(row))))
            .collect();

        // The scan has read one row more than a chunk, which is the start of the next.
        let next = rows.pop_if(|_| page.more).map(|(key, _)| self.at(key));
        Ok((rows, next))
    }
}

impl fmt::Display for RowCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.from.seq, self.from.sink, self.end)
    }
}

impl FromStr for RowCursor {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.splitn(3, '.');
        let mut part = || parts.next().unwrap_or_default();
        let from = DeliveryKey { seq: Seq(part().parse()?), sink: part().parse()? };
        Ok(Self { from, end: Seq(part().parse()?) })
    }
}

/// Decodes a row. An undecodable one appears as the dead letter that its claim makes it.
pub(crate) fn decode_row(value: &[u8]) -> DeliveryRow {
    DeliveryRow::decode(value).unwrap_or_else(|error| DeliveryRow {
        module: None,
        source_id: None,
        state: RowState::Dead,
        error: Some(format!("{}: {error}", error.as_str())),
        ..DeliveryRow::pending("", "", 0, 0)
    })
}

/// The key at which a forward scan continues after this page; `None` if the page reached the end of its range.
pub(crate) fn next_page_start(page: &Page) -> Option<Vec<u8>> {
    let (last_key, _) = page.pairs.last()?;
    page.more.then(|| after(last_key))
}

pub(crate) fn next_seq(store: &dyn Moment) -> Result<Seq, KvError> {
    let stored = store.get(Cf::Default, META_NEXT_SEQ)?;
    Ok(stored.as_deref().and_then(read_u64).map_or(Seq::FIRST, Seq))
}

/// Returns `None` if the hook is missing, corrupt or undecodable.
pub(crate) fn read_hook(store: &dyn Moment, seq: Seq) -> Result<Option<Envelope>, KvError> {
    let value = or_empty(store.get(Cf::Hooks, &HookKey(seq).encode()))?;
    Ok(value.and_then(|value| Envelope::decode_shared(&Bytes::from(value)).ok()))
}

pub(crate) fn tenant_of(store: &dyn Moment, hook: &Envelope) -> Result<Option<TenantOrd>, KvError> {
    let stored = store.get(Cf::Tenants, &TenantNameKey(hook.tenant()).encode())?;
    Ok(stored.as_deref().and_then(TenantNameKey::read_value))
}

/// A row's source; empty if it is unknown. Rows in an early format have it only in their hooks.
pub(crate) fn source_of(
    store: &dyn Moment,
    seq: Seq,
    row: &DeliveryRow,
) -> Result<String, KvError> {
    match &row.source_id {
        Some(id) => Ok(id.clone()),
        None => Ok(read_hook(store, seq)?.map(|hook| hook.source_id).unwrap_or_default()),
    }
}

/// Whether a stored hook is one of `ankusa send`. Ingest has removed any mark without proof.
pub(crate) fn is_test_hook(hook: &Envelope) -> bool {
    hook.header(TEST_HOOK_HEADER).is_some()
}
