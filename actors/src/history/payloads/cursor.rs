//! The position of a search in payloads. The node keeps nothing between two requests.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::archive::{Rank, Survey};
use crate::model::ids::{HookId, Seq};

/// The most remembered ids that a cursor carries, so that it fits in a URL. It keeps the oldest: the scan reaches their
/// originals last.
const MAX_REMEMBERED: usize = 100;

/// The hooks that remain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position {
    /// The local hooks below this seq, and every segment.
    Local(Seq),
    /// The hooks below this id in the segment of this rank, and every segment of a lower rank.
    Segment(Rank, HookId),
}

/// The position at which a search in payloads continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PayloadCursor {
    /// Identifies the store's last restore. Seqs from before a restore can belong to other hooks after it.
    pub(super) store: u64,
    /// The number of catalogue rows that the Compactor did not write, as of the last page.
    pub(super) other_rows: u64,
    /// The seq at which the scan met the Compactor.
    pub(super) met_at: Option<Seq>,
    pub(super) position: Position,
    /// The ids that were reported, and that may occur again.
    pub(super) remembered: BTreeSet<HookId>,
    /// The reader's backoff. The text omits it if it is 0.
    pub(super) backoff: u16,
}

impl PayloadCursor {
    /// The receive time that the scan has reached in the archive, in Unix milliseconds.
    #[doc(hidden)]
    pub fn reached_ms(&self) -> Option<u64> {
        match self.position {
            Position::Local(_) => None,
            Position::Segment(_, below) => Some(below.at_ms()),
        }
    }

    /// Whether the catalogue has changed in a way that the scan cannot follow.
    pub(super) fn is_outdated_by(&self, survey: &Survey) -> bool {
        survey.other_rows > self.other_rows
            || self.met_at.is_some_and(|seq| seq > survey.archived_through.plus(1))
    }
}

impl fmt::Display for PayloadCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p{}.{}.{}.", self.store, self.other_rows, self.met_at.unwrap_or_default())?;
        match self.position {
            Position::Local(below) => write!(f, "{below}")?,
            Position::Segment((newest, hash), below) => write!(f, "{newest}_{hash}_{below}")?,
        }
        if self.backoff > 0 {
            write!(f, ".s{}", self.backoff)?;
        }
        self.remembered.iter().take(MAX_REMEMBERED).try_for_each(|id| write!(f, ".{id}"))
    }
}

impl FromStr for PayloadCursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse(text).ok_or("not a cursor of a search in payloads")
    }
}

fn parse(text: &str) -> Option<PayloadCursor> {
    let mut parts = text.strip_prefix('p')?.split('.').peekable();
    let mut number = || parts.next()?.parse::<u64>().ok();
    let (store, other_rows, met_at) = (number()?, number()?, Seq(number()?));
    let position = match parts.next()?.split('_').collect::<Vec<_>>().as_slice() {
        [below] => Position::Local(Seq(below.parse().ok()?)),
        [newest, hash, below] => {
            Position::Segment((HookId::parse(newest)?, hash.parse().ok()?), HookId::parse(below)?)
        }
        _other => return None,
    };
    let backoff = parts.next_if(|it| it.starts_with('s')).and_then(|it| it.strip_prefix('s'));
    let backoff = backoff.map_or(Ok(0), str::parse).ok()?;
    let remembered = parts.map(HookId::parse).collect::<Option<_>>()?;
    let met_at = Some(met_at).filter(|seq| *seq >= Seq::FIRST);
    Some(PayloadCursor { store, other_rows, met_at, position, remembered, backoff })
}
