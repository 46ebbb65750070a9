//! Events of single hooks, for live readers such as `ctl tail`.

use crate::model::dedupe::event_id;
use crate::model::envelope::Envelope;
use crate::model::filter::Selector;
use crate::model::ids::HookId;

/// One step of one hook. Every field is borrowed or `Copy`, so an event costs no allocation unless it is read.
#[derive(Clone, Copy, Debug)]
pub struct HookEvent<'a> {
    pub step: HookStep,
    /// Empty if the request names no known source.
    pub source_id: &'a str,
    /// `None` if the request was rejected.
    pub id: Option<HookId>,
    /// The sink's label and the number of the attempt, for the steps of a delivery.
    pub attempt: Option<(&'a str, u32)>,
    /// The cause of a rejection, a quarantine or a failure.
    pub reason: Option<&'a str>,
}

/// The facts of a [`HookEvent`] that take work to find, so that they are built only while a reader wants them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HookDetails {
    pub event_type: Option<String>,
    /// The provider's id of the event.
    pub event_id: Option<String>,
    /// The status of the handler's response.
    pub status: Option<u16>,
    /// The duration of the attempt.
    pub duration_ms: Option<u64>,
}

impl HookDetails {
    /// Reads the event's type and id, which can parse the body. `selector` is that of the hook's source.
    pub fn of(hook: &Envelope, selector: &Selector) -> Self {
        let key = hook.dedupe_key.as_deref();
        let event_id = key.map(|key| String::from_utf8_lossy(event_id(key)).into_owned());
        Self { event_type: selector.event_type(hook), event_id, ..Self::default() }
    }

    /// Adds the result of an attempt.
    #[must_use]
    pub fn attempted(self, status: Option<u16>, duration_ms: u64) -> Self {
        Self { status, duration_ms: Some(duration_ms), ..self }
    }
}

/// The kind of a [`HookEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookStep {
    /// The hook is synced.
    Accepted,
    Duplicate,
    Quarantined,
    Rejected,
    Delivered,
    /// An attempt failed and will be retried.
    Failed,
    /// An attempt failed and the delivery is now a dead letter.
    Dead,
}
