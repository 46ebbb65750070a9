//! The live stream of hook events behind `GET /v1/tail`.
//!
//! Without a reader, an event costs two atomic loads. With readers, it goes into a ring buffer that never blocks the
//! sender: a reader that falls behind loses the oldest events and receives their number instead.

use std::sync::Arc;

use ankusa_actors::api::tail::{TailEvent, TailEventKind};
use ankusa_actors::ports::{HookDetails, HookEvent};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use tokio::sync::broadcast::{self, error::RecvError};

/// The maximum number of concurrent readers.
pub(crate) const MAX_READERS: i64 = 16;

/// The number of events by which a reader can fall behind without losing any.
const BUFFER_EVENTS: usize = 4_096;

/// The most characters kept of a reason, an event type or an event id, which bounds the buffer's memory.
const MAX_TEXT_CHARS: usize = 300;

/// The sending side of the stream.
#[derive(Debug)]
pub struct Tail {
    sender: broadcast::Sender<Arc<TailEvent>>,
    readers: Gauge,
    dropped: Counter,
}

fn shortened(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}

impl Tail {
    pub(super) fn new(readers: Gauge, dropped: Counter) -> Self {
        let sender = broadcast::Sender::new(BUFFER_EVENTS);
        Self { sender, readers, dropped }
    }

    pub(super) fn wants_details(&self) -> bool {
        self.readers.get() > 0
    }

    pub(super) fn send(
        &self,
        event: &HookEvent<'_>,
        details: Option<&HookDetails>,
        now_ms: impl FnOnce() -> u64,
    ) {
        if self.readers.get() == 0 {
            return;
        }
        // Sending fails only if the last reader has just left.
        let _ = self.sender.send(Arc::new(TailEvent {
            at: Some(now_ms()),
            event: event.step.into(),
            source_id: Some(event.source_id.to_owned()),
            id: event.id,
            sink: event.attempt.map(|(sink, _)| sink.to_owned()),
            attempt: event.attempt.map(|(_, number)| number),
            reason: event.reason.map(shortened),
            event_type: details.and_then(|details| details.event_type.as_deref()).map(shortened),
            event_id: details.and_then(|details| details.event_id.as_deref()).map(shortened),
            status: details.and_then(|details| details.status),
            duration_ms: details.and_then(|details| details.duration_ms),
            events: None,
        }));
    }

    /// Starts reading the events of one source, or of all. Returns `None` if there are [`MAX_READERS`] already.
    pub(crate) fn read(&self, source_id: Option<String>) -> Option<TailReader> {
        let reader = TailReader {
            receiver: self.sender.subscribe(),
            source_id,
            readers: self.readers.clone(),
            dropped: self.dropped.clone(),
        };

        // A reader over the limit is counted too, and dropping it undoes that.
        let readers_before = self.readers.inc();
        if readers_before < MAX_READERS { Some(reader) } else { None }
    }
}

/// One reader of the stream.
#[derive(Debug)]
pub(crate) struct TailReader {
    receiver: broadcast::Receiver<Arc<TailEvent>>,
    source_id: Option<String>,
    readers: Gauge,
    dropped: Counter,
}

impl TailReader {
    /// Waits for the next event. Cancel safe.
    pub(crate) async fn next(&mut self) -> Option<Arc<TailEvent>> {
        loop {
            match self.receiver.recv().await {
                Ok(event) => {
                    if self.source_id.is_none() || self.source_id == event.source_id {
                        return Some(event);
                    }
                }
                Err(RecvError::Lagged(events)) => {
                    self.dropped.inc_by(events);
                    let (event, events) = (TailEventKind::Dropped, Some(events));
                    return Some(Arc::new(TailEvent { event, events, ..TailEvent::default() }));
                }
                Err(RecvError::Closed) => return None,
            }
        }
    }
}

impl Drop for TailReader {
    fn drop(&mut self) {
        self.readers.dec();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]

    use ankusa_actors::ports::HookStep;
    use serde_json::json;

    use super::*;

    fn tail() -> Tail {
        Tail::new(Gauge::default(), Counter::default())
    }

    fn rejected(source_id: &str) -> HookEvent<'_> {
        HookEvent { step: HookStep::Rejected, source_id, id: None, attempt: None, reason: None }
    }

    #[test]
    fn no_event_is_built_after_the_last_reader_has_left() {
        let tail = tail();
        drop(tail.read(None));
        tail.send(&rejected("a"), None, || panic!("the clock was read"));
    }

    #[tokio::test]
    async fn a_slow_reader_loses_the_oldest_events_and_receives_their_number() {
        let tail = tail();
        let mut reader = tail.read(None).unwrap();
        (0..BUFFER_EVENTS as u64 + 3).for_each(|at| tail.send(&rejected("a"), None, || at));
        assert_eq!(json!(*reader.next().await.unwrap()), json!({"event": "dropped", "events": 3}));
        assert_eq!(reader.next().await.unwrap().at, Some(3));
        assert_eq!(tail.dropped.get(), 3);
    }

    #[tokio::test]
    async fn details_are_built_only_for_a_reader_and_are_shortened() {
        let tail = tail();
        assert!(!tail.wants_details());
        let mut reader = tail.read(None).unwrap();
        assert!(tail.wants_details());

        let details = HookDetails { event_type: Some("x".repeat(1_000)), ..HookDetails::default() };
        tail.send(&rejected("a"), Some(&details), || 7);
        let event_type = "x".repeat(MAX_TEXT_CHARS);
        let event =
            json!({"at": 7, "event": "rejected", "source_id": "a", "event_type": event_type});
        assert_eq!(json!(*reader.next().await.unwrap()), event);
    }

    #[test]
    fn a_reader_over_the_limit_is_rejected_until_another_leaves() {
        let tail = tail();
        let mut readers: Vec<_> = (0..MAX_READERS).map(|_| tail.read(None).unwrap()).collect();
        assert!(tail.read(None).is_none());
        readers.pop();
        assert!(tail.read(None).is_some());
    }
}
