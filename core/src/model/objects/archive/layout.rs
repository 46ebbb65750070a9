//! Object keys.
//!
//! ```text
//! <key_prefix>archive/v1/dt=<day>/<node>/seg-<first seq>-<last seq>.seg   and .idx
//! <key_prefix>archive/v1/dt=<day>/<node>/_manifest.json
//! <key_prefix>seg/<first seq>-<last seq>.seg                              and .idx; read, never written
//! <key_prefix>archive/stores/<store id>/<node>                            empty: the store has archived under this name
//! ```
//!
//! Seqs have 20 digits, so a listing returns segments in seq order.

use std::fmt;
use std::str::FromStr;

use time::{Date, Month, UtcDateTime};

use crate::model::ids::Seq;

const DATED: &str = "archive/v1/";
const UNDATED: &str = "seg/";
const MAX_NODE_CHARS: usize = 63;
const SEQ_DIGITS: usize = 20;

/// Separates a node name from the number of an alternate directory. [`node_name`] never produces it.
const ALTERNATE: char = '~';

/// A UTC day, written `YYYY-MM-DD`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Day(Date);

impl Day {
    /// The day of a time in Unix milliseconds, at most 9999-12-31.
    pub fn of_ms(ms: u64) -> Self {
        let time = UtcDateTime::from_unix_timestamp((ms / 1_000).cast_signed());
        Self(time.map_or(Date::MAX, UtcDateTime::date))
    }

    /// The first millisecond of the day.
    pub fn start_ms(self) -> u64 {
        u64::try_from(self.0.midnight().as_utc().unix_timestamp()).unwrap_or(0) * 1_000
    }

    #[must_use]
    pub fn previous(self) -> Self {
        self.0.previous_day().map_or(self, Self)
    }

    fn parse(text: &str) -> Option<Self> {
        let (year, rest) = text.split_once('-')?;
        let (month, day) = rest.split_once('-')?;
        let month = Month::try_from(month.parse::<u8>().ok()?).ok()?;
        let date = Date::from_calendar_date(year.parse().ok()?, month, day.parse().ok()?).ok()?;

        // A day has one spelling, although the number parser also accepts `2024-1-+2`.
        let parsed = Self(date);
        if parsed.to_string() == text { Some(parsed) } else { None }
    }
}

impl FromStr for Day {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text).ok_or("expected a UTC date as YYYY-MM-DD")
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Converts a node id or host name into the directory name used in keys.
pub fn node_name(id: &str) -> String {
    let safe = |c: char| if c.is_ascii_alphanumeric() || ".-".contains(c) { c } else { '_' };
    let name: String = id.chars().map(safe).take(MAX_NODE_CHARS).collect();
    if name.chars().all(|c| c == '.') { "node".to_owned() } else { name }
}

/// Whether `directory` is the directory name of `node` or one of its alternates.
pub fn is_same_node(directory: &str, node: &str) -> bool {
    directory.strip_prefix(node).is_some_and(|rest| rest.is_empty() || rest.starts_with(ALTERNATE))
}

/// The keys under one `storage.key_prefix`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    pub key_prefix: String,
}

impl Layout {
    /// The prefix of every day.
    pub fn days(&self) -> String {
        format!("{}{DATED}", self.key_prefix)
    }

    /// The prefix of every node's directory of one day.
    pub fn day(&self, day: Day) -> String {
        format!("{}dt={day}/", self.days())
    }

    /// The prefix of the segments that releases before the dated layout wrote.
    pub fn undated(&self) -> String {
        format!("{}{UNDATED}", self.key_prefix)
    }

    /// The prefix of the node names that one store has registered.
    pub fn names(&self, store_id: &str) -> String {
        format!("{}archive/stores/{store_id}/", self.key_prefix)
    }

    /// Parses a prefix returned by a delimited listing of [`Layout::days`].
    pub fn parse_day(&self, prefix: &str) -> Option<Day> {
        Day::parse(prefix.strip_prefix(&self.days())?.strip_prefix("dt=")?.strip_suffix('/')?)
    }

    /// The directory of a node and day. `alternate` 1 is the node's name itself; 2 is `<node>~2`, and so on.
    pub fn directory(&self, day: Day, node: &str, alternate: u32) -> Directory {
        let node =
            if alternate > 1 { format!("{node}{ALTERNATE}{alternate}") } else { node.into() };
        Directory { prefix: format!("{}{node}/", self.day(day)), day, node }
    }
}

/// The objects of one node and day.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    /// Ends with `/`.
    pub prefix: String,
    pub day: Day,
    pub node: String,
}

impl Directory {
    /// Parses `.../dt=<day>/<node>/`.
    pub fn parse(prefix: &str) -> Option<Self> {
        let mut parts = prefix.strip_suffix('/')?.rsplit('/');
        let node = parts.next()?.to_owned();
        let day = Day::parse(parts.next()?.strip_prefix("dt=")?)?;
        Some(Self { prefix: prefix.to_owned(), day, node })
    }

    pub fn manifest_key(&self) -> String {
        format!("{}_manifest.json", self.prefix)
    }

    pub fn segment(&self, first: Seq, last: Seq) -> SegmentName {
        SegmentName {
            stem: format!("{}seg-{:020}-{:020}", self.prefix, first.0, last.0),
            first,
            last,
        }
    }

    /// A key below every segment that starts after `seq`, and above all other objects of the directory.
    pub fn key_after(&self, seq: Seq) -> String {
        format!("{}seg-{:020}", self.prefix, seq.plus(1).0)
    }
}

/// The name that a segment and its index share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentName {
    /// The key without its extension.
    stem: String,
    pub first: Seq,
    pub last: Seq,
}

impl SegmentName {
    /// Parses the key of a segment or an index, in either layout.
    pub fn parse(key: &str) -> Option<Self> {
        let stem = key.strip_suffix(".seg").or_else(|| key.strip_suffix(".idx"))?;
        let file = stem.rsplit('/').next()?;
        let (first, last) = file.trim_prefix("seg-").split_once('-')?;
        let first = parse_seq(first)?;
        let last = parse_seq(last)?;
        if first > last {
            return None;
        }
        Some(Self { stem: stem.to_owned(), first, last })
    }

    pub fn key(&self) -> String {
        format!("{}.seg", self.stem)
    }

    pub fn index_key(&self) -> String {
        format!("{}.idx", self.stem)
    }

    /// `None` in the undated layout.
    pub fn directory(&self) -> Option<Directory> {
        Directory::parse(&self.stem[..=self.stem.rfind('/')?])
    }
}

fn parse_seq(digits: &str) -> Option<Seq> {
    if digits.len() != SEQ_DIGITS {
        return None;
    }
    digits.parse().ok().map(Seq)
}
