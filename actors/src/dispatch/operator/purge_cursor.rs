//! The position of a purge, which the caller keeps as an opaque string.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use crate::model::bulk::Purgeable;
use crate::model::ids::{Seq, TenantOrd};
use crate::model::keys::{ClaimedKey, DeadByTenantKey, DueKey, LaneMemberKey};

/// The length of the longest index key in a cursor, plus a margin.
const MAX_KEY_BYTES: usize = 64;

/// The position between two chunks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PurgeCursor {
    /// Rows of later hooks are kept.
    pub(super) through: Seq,
    /// Unix milliseconds.
    pub(super) began_ms: u64,
    /// The first round is complete, so this one starts at `began_ms`: no row written earlier is left.
    pub(super) is_later_round: bool,
    /// This round has removed something.
    pub(super) removed: bool,
    pub(super) state: Purgeable,
    /// The first index key that has not been examined.
    pub(super) from: Vec<u8>,
}

impl PurgeCursor {
    pub(super) fn begin(tenant: TenantOrd, first: Purgeable, through: Seq, began_ms: u64) -> Self {
        Self {
            through,
            began_ms,
            is_later_round: false,
            removed: false,
            state: first,
            from: start(tenant, first),
        }
    }

    pub(super) fn next_round(self, tenant: TenantOrd, first: Purgeable) -> Self {
        let next = Self { is_later_round: true, removed: false, state: first, ..self };
        Self { from: next.start_of(tenant, first), ..next }
    }

    /// The key at which this round starts in a state.
    pub(super) fn start_of(&self, tenant: TenantOrd, state: Purgeable) -> Vec<u8> {
        if !self.is_later_round {
            return start(tenant, state);
        }
        match state {
            // Skip lane members: only a replay adds one with an old seq, and replayed rows are left to another purge.
            Purgeable::Pending => DueKey::due_between(tenant, self.began_ms, self.began_ms).start,
            // Claims are few, and not ordered by time.
            Purgeable::Inflight => start(tenant, state),
            Purgeable::Dead => {
                DeadByTenantKey::died_between(tenant, self.began_ms, self.began_ms).start
            }
        }
    }

    /// Whether the cursor is at the start of a round.
    pub(super) fn is_at_start_of(&self, tenant: TenantOrd, first: Purgeable) -> bool {
        self.state == first && self.from == self.start_of(tenant, first)
    }

    /// The state that is being scanned.
    pub(crate) fn state(&self) -> Purgeable {
        self.state
    }
}

/// The key ranges of a tenant's rows in a state, in purge order. Lane members come before heads, because deleting a head
/// would promote a member.
pub(super) fn ranges(tenant: TenantOrd, state: Purgeable) -> Vec<Range<Vec<u8>>> {
    match state {
        Purgeable::Pending => vec![LaneMemberKey::of_tenant(tenant), DueKey::of_tenant(tenant)],
        Purgeable::Inflight => vec![ClaimedKey::of_tenant(tenant)],
        Purgeable::Dead => vec![DeadByTenantKey::of_tenant(tenant)],
    }
}

/// The start of the first range.
fn start(tenant: TenantOrd, state: Purgeable) -> Vec<u8> {
    ranges(tenant, state).into_iter().next().map(|range| range.start).unwrap_or_default()
}

impl fmt::Display for PurgeCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { through, began_ms, is_later_round, removed, state, from, .. } = self;
        let round = u8::from(*is_later_round);
        let removed = u8::from(*removed);
        write!(f, "{}.{began_ms}.{round}.{removed}.{}.", through.0, state.as_str())?;
        f.write_str(&hex::encode(from))
    }
}

/// The text is not a valid purge cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a valid purge cursor")]
pub struct NoCursor;

impl FromStr for PurgeCursor {
    type Err = NoCursor;

    fn from_str(text: &str) -> Result<Self, NoCursor> {
        parse_cursor(text).ok_or(NoCursor)
    }
}

fn parse_cursor(text: &str) -> Option<PurgeCursor> {
    let mut parts = text.split('.');
    let cursor = PurgeCursor {
        through: Seq(parts.next()?.parse().ok()?),
        began_ms: parts.next()?.parse().ok()?,
        is_later_round: parse_flag(parts.next()?)?,
        removed: parse_flag(parts.next()?)?,
        state: parts.next()?.parse().ok()?,
        from: parse_key(parts.next()?)?,
    };

    // Accept only the canonical form.
    let is_canonical = parts.next().is_none() && cursor.to_string() == text;
    is_canonical.then_some(cursor)
}

fn parse_flag(text: &str) -> Option<bool> {
    match text {
        "0" => Some(false),
        "1" => Some(true),
        _neither => None,
    }
}

fn parse_key(hex: &str) -> Option<Vec<u8>> {
    if hex.len() > 2 * MAX_KEY_BYTES {
        return None;
    }
    hex::decode(hex).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor() -> PurgeCursor {
        PurgeCursor::begin(TenantOrd(7), Purgeable::Inflight, Seq(42), 1_700)
    }

    #[test]
    fn a_cursor_is_read_as_it_was_written() {
        let written = "42.1700.0.0.inflight.4600000007";
        assert_eq!(cursor().to_string(), written);
        assert_eq!(written.parse(), Ok(cursor()));
        let later =
            PurgeCursor { removed: true, ..cursor() }.next_round(TenantOrd(7), Purgeable::Dead);
        assert_eq!(later.to_string(), "42.1700.1.0.dead.580000000700000000000006a4");
        assert_eq!(later.to_string().parse(), Ok(later));
    }

    #[test]
    fn malformed_cursors_are_rejected() {
        for text in [
            "",
            "42",
            "42.1700.0.0.inflight",
            "42.1700.0.0.inflight.46.",
            "42.1700.2.0.inflight.46",
            "42.1700.0.0.asleep.46",
            "42.1700.0.0.inflight.4",
            "42.1700.0.0.inflight.4G",
            "42.1700.0.0.inflight.+6",
            "42.1700.0.0.inflight.AB",
            "042.1700.0.0.inflight.46",
            "+42.1700.0.0.inflight.46",
            "-1.1700.0.0.inflight.46",
            "42.99999999999999999999.0.0.inflight.46",
        ] {
            assert_eq!(text.parse::<PurgeCursor>(), Err(NoCursor), "{text:?}");
        }
        let long = format!("42.1700.0.0.inflight.{}", "46".repeat(MAX_KEY_BYTES + 1));
        assert_eq!(long.parse::<PurgeCursor>(), Err(NoCursor));
    }

    #[test]
    fn a_later_round_begins_with_what_was_written_since_the_purge_began() {
        let tenant = TenantOrd(7);
        let first = PurgeCursor::begin(tenant, Purgeable::Pending, Seq(42), 1_700);
        assert!(first.is_at_start_of(tenant, Purgeable::Pending));
        let later = first.next_round(tenant, Purgeable::Pending);
        assert!(later.is_at_start_of(tenant, Purgeable::Pending));
        let at = |at_ms| DueKey { tenant, at_ms, seq: Seq(1), sink: 0 }.encode().to_vec();
        assert!(at(1_699) < later.from && later.from < at(1_700));
        let moved = PurgeCursor { from: at(1_800), ..later };
        assert!(!moved.is_at_start_of(tenant, Purgeable::Pending));
    }
}
