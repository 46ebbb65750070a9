//! The vocabulary of bulk operations. An operation applies an [`Action`] to what a [`Selection`] matches in a [`Place`].
//!
//! [`BULK_KINDS`] lists the valid pairs of place and action. A selection has no place of its own, so the same one can be applied
//! to several.

mod selection;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use selection::{Criterion, Purgeable, SearchTerms, Selection, UnknownState};

use super::replay::InvalidField;

/// Where an operation finds its hooks or deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// The delivery rows, in any state.
    Queue,
    DeadLetters,
    Quarantine,
    Archive,
    /// The matches of a search.
    History,
    /// The lifecycle events in the audit trail.
    Lifecycle,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send a hook again, in the way that each of its deliveries allows.
    Resend,
    /// Queue a copy.
    Redeliver,
    /// Make a dead letter pending again.
    Replay,
    /// Make a waiting delivery due now.
    Retry,
    /// Verify a quarantined hook again, and commit it.
    Release,
    Purge,
    /// Remove every copy of a hook, and its bytes.
    Erase,
}

/// The thing that an operation counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "CountUnit")]
pub enum Unit {
    #[default]
    Hook,
    /// One hook for one sink. A dead letter is a delivery.
    Delivery,
    Event,
}

impl Unit {
    /// Formats a count with its noun: `1 delivery`, `2 deliveries`.
    pub fn counted(self, count: u64) -> String {
        let (one, several) = match self {
            Self::Hook => ("hook", "hooks"),
            Self::Delivery => ("delivery", "deliveries"),
            Self::Event => ("event", "events"),
        };
        format!("{count} {}", if count == 1 { one } else { several })
    }
}

/// A valid pair of place and action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BulkKind {
    pub place: Place,
    pub action: Action,
    pub unit: Unit,
    /// The criteria that it can select by.
    criteria: &'static [Criterion],
}

pub const BULK_KINDS: [BulkKind; 12] = {
    use Action::{Erase, Purge, Redeliver, Release, Replay, Resend, Retry};
    use Criterion::{Filter, Ids, Reason, Search, Since, Sinks, Source, States, Tenant, Until};
    use Place::{Archive, DeadLetters, History, Lifecycle, Quarantine, Queue};
    use Unit::{Delivery, Event, Hook};

    const fn kind(place: Place, action: Action, unit: Unit, by: &'static [Criterion]) -> BulkKind {
        BulkKind { place, action, unit, criteria: by }
    }
    [
        kind(Queue, Retry, Delivery, &[Source, Sinks]),
        kind(Queue, Purge, Delivery, &[Ids, Tenant, Source, Sinks, Until, States]),
        kind(Queue, Resend, Hook, &[Ids, Tenant, Source, Sinks, Since, Until, Search]),
        kind(DeadLetters, Replay, Delivery, &[Ids, Tenant, Source, Sinks, Since, Until, Reason]),
        kind(DeadLetters, Purge, Delivery, &[Ids, Tenant, Source, Sinks, Since, Until, Reason]),
        kind(Quarantine, Release, Hook, &[Ids, Source, Since, Until]),
        kind(Quarantine, Purge, Hook, &[Ids, Source, Since, Until]),
        kind(Archive, Redeliver, Hook, &[Source, Sinks, Since, Until, Filter]),
        kind(History, Resend, Hook, &[Ids, Tenant, Source, Sinks, Since, Until, Search, Filter]),
        kind(History, Redeliver, Hook, &[Ids, Tenant, Source, Sinks, Since, Until, Search, Filter]),
        kind(History, Erase, Hook, &[Ids, Tenant, Source, Sinks, Since, Until, Search, Filter]),
        kind(Lifecycle, Redeliver, Event, &[Tenant, Since, Until]),
    ]
};

impl BulkKind {
    /// Returns `None` if the action does not apply to the place.
    pub fn of(place: Place, action: Action) -> Option<Self> {
        BULK_KINDS.into_iter().find(|kind| (kind.place, kind.action) == (place, action))
    }

    /// Rejects a criterion that the operation would ignore, because it would then act on more than was selected.
    ///
    /// # Errors
    /// The first such criterion.
    pub fn check(&self, selection: &Selection) -> Result<(), InvalidField> {
        match selection.criteria().find(|criterion| !self.criteria.contains(criterion)) {
            Some(ignored) => Err(InvalidField::new(ignored.field(), "does not apply here")),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_text() -> Selection {
        let search = SearchTerms { text: Some("ann".to_owned()), ..SearchTerms::default() };
        Selection { search, ..Selection::of_source("shop") }
    }

    #[test]
    fn a_criterion_that_would_be_ignored_is_rejected() {
        let purge = BulkKind::of(Place::Quarantine, Action::Purge).unwrap();
        assert_eq!(purge.check(&Selection::of_source("shop")), Ok(()));
        assert_eq!(purge.check(&with_text()).unwrap_err().field, "search");
        assert_eq!(BulkKind::of(Place::Archive, Action::Purge), None);
    }
}
