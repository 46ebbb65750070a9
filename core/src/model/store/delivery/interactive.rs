//! The marks on the row of an interactive hook.

use super::DeliveryRow;
use super::extra_keys::encode_pair;
use crate::model::reason::INTERACTIVE_PREFIX;

const BY_HAND: &str = "by_hand";

impl DeliveryRow {
    /// Whether this is the dead letter of an interactive hook.
    #[doc(hidden)]
    pub fn is_dead_interaction(&self) -> bool {
        self.error.as_ref().is_some_and(|reason| reason.starts_with(INTERACTIVE_PREFIX))
    }

    /// Whether an operator has named this hook in a replay, so that it runs although it is interactive or superseded.
    #[doc(hidden)]
    pub fn is_by_hand(&self) -> bool {
        self.extra_value(BY_HAND).is_some()
    }

    /// Any other row has no key for it.
    #[doc(hidden)]
    #[must_use]
    pub fn with_by_hand(self, is_by_hand: bool) -> Self {
        self.with_extra(BY_HAND, is_by_hand.then(|| encode_pair(BY_HAND, |value| value.bool(true))))
    }
}

#[cfg(test)]
#[test]
fn the_mark_keeps_its_bytes_and_leaves_none_behind() {
    let row = DeliveryRow::pending("M", "s", 1, 2);
    let marked = row.clone().with_by_hand(true);
    assert_eq!(marked.unknown, [(b"w\x07by_hand".to_vec(), b"w\x04true".to_vec())]);
    assert_eq!(marked.with_by_hand(false), row);
}
