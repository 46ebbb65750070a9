//! Section `history`. Its struct is [`ankusa_actors::history::HistoryConfig`].

use super::Warnings;
use crate::config::schema::{HISTORY, Kind, MAX_DAYS, MIB, over_zero};
use crate::config::{Config, WalType};

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("retention_days", over_zero(MAX_DAYS)),
    ("max_bytes", Kind::Whole { min: MIB, max: 1 << 50 }),
];

pub(super) fn warnings(config: &Config, warnings: &mut Warnings) {
    if config.history.is_none() {
        return;
    }
    if config.wal.kind == WalType::None {
        warnings.warn(HISTORY, "has no effect: wal.type is none, so no hook is stored");
    } else if !config.has_store() {
        let text = "has no effect: a node with only the role claim_check opens no store";
        warnings.warn(HISTORY, text);
    }
}
