//! The position of a search in payloads. The node keeps nothing between two requests.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::archive::{CatalogueSurvey, SegmentRank};
use crate::model::ids::{HookId, Seq};

/// The most remembered ids that a cursor carries, so that it fits in a URL. It keeps the oldest: the scan reaches their
/// originals last.
const MAX_REMEMBERED: usize = 100;

/// The hooks that remain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ScanPosition {
    /// The local hooks below this seq, and every segment.
    Local(Seq),
    /// The hooks below this id in the segment of this rank, and every segment of a lower rank.
    Segment(SegmentRank, HookId),
}

impl ScanPosition {
    /// The id below which hooks remain in the segment of this rank, if the scan is inside that segment.
    pub(super) fn below_in(self, segment: SegmentRank) -> Option<HookId> {
        match self {
            Self::Segment(rank, below) if rank == segment => Some(below),
            Self::Segment(..) | Self::Local(_) => None,
        }
    }

    /// Whether the scan will reach the segment of this rank later.
    pub(super) fn precedes(self, segment: SegmentRank) -> bool {
        match self {
            Self::Local(_) => true,
            Self::Segment(rank, _) => segment < rank,
        }
    }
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
    pub(super) position: ScanPosition,
    /// The ids that were reported, and that may occur again.
    pub(super) remembered: BTreeSet<HookId>,
    /// The reader's backoff. The text omits it if it is 0.
    pub(super) backoff: u16,
}

impl PayloadCursor {
    /// The receive time that the scan has reached in the archive, in Unix milliseconds.
    pub fn reached_ms(&self) -> Option<u64> {
        match self.position {
            ScanPosition::Local(_) => None,
            ScanPosition::Segment(_, below) => Some(below.at_ms()),
        }
    }

    /// Whether the catalogue has changed in a way that the scan cannot follow.
    pub(super) fn is_outdated_by(&self, survey: &CatalogueSurvey) -> bool {
        survey.other_rows > self.other_rows
            || self.met_at.is_some_and(|seq| seq > survey.archived_through.plus(1))
    }
}

impl fmt::Display for PayloadCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "p{}.{}.{}.", self.store, self.other_rows, self.met_at.unwrap_or_default())?;
        match self.position {
            ScanPosition::Local(below) => write!(f, "{below}")?,
            ScanPosition::Segment((newest, hash), below) => write!(f, "{newest}_{hash}_{below}")?,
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

/// Parses `p<store>.<other_rows>.<met_at>.<position>[.s<backoff>][.<remembered id>...]`.
fn parse(text: &str) -> Option<PayloadCursor> {
    let mut parts = text.strip_prefix('p')?.split('.').peekable();
    let mut number = || parts.next()?.parse::<u64>().ok();
    let store = number()?;
    let other_rows = number()?;
    // 0 means that the scan has not met the Compactor.
    let met_at = Some(Seq(number()?)).filter(|seq| *seq >= Seq::FIRST);

    let position = match parts.next()?.split('_').collect::<Vec<_>>().as_slice() {
        [below] => ScanPosition::Local(Seq(below.parse().ok()?)),
        [newest, hash, below] => ScanPosition::Segment(
            (HookId::parse(newest)?, hash.parse().ok()?),
            HookId::parse(below)?,
        ),
        _other => return None,
    };

    let backoff = match parts.next_if(|part| part.starts_with('s')) {
        Some(part) => part.strip_prefix('s')?.parse().ok()?,
        None => 0,
    };
    let remembered = parts.map(HookId::parse).collect::<Option<_>>()?;
    Some(PayloadCursor { store, other_rows, met_at, position, remembered, backoff })
}
