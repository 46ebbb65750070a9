//! The mark on a row whose sink's filter was [undecided](crate::model::filter) when the row was created.

use super::DeliveryRow;
use super::extra_keys::encode_pair;

const KEY: &str = "undecided";

impl DeliveryRow {
    /// Whether the row may be attempted only if its sink's filter selects the hook by then.
    pub fn is_undecided(&self) -> bool {
        self.extra_value(KEY).is_some()
    }

    /// Any other row has no key for it.
    #[must_use]
    pub fn with_undecided(self, is_undecided: bool) -> Self {
        self.with_extra(KEY, is_undecided.then(|| encode_pair(KEY, |value| value.bool(true))))
    }
}

#[cfg(test)]
#[test]
fn the_mark_keeps_its_bytes_and_leaves_none_behind() {
    let row = DeliveryRow::pending("M", "s", 1, 2);
    let marked = row.clone().with_undecided(true);
    assert_eq!(marked.unknown, [(b"w\x09undecided".to_vec(), b"w\x04true".to_vec())]);
    assert_eq!(marked.with_undecided(false), row);
}
