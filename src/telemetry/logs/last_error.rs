//! Publishes the last error in the log while a boot is subscribed, so that every step that waits shows its cause.
//!
//! An *error* is an event of that level, a warning with the field `error`, or any event with the field `retried`, which is for
//! retries that are too frequent for a warning. `log.level` has no effect on this.

use std::fmt::Debug;
use std::sync::LazyLock;
use std::time::Instant;

use ankusa_actors::model::units::millis;
use serde::Serialize;
use tokio::sync::watch;
use tracing::field::Field;
use tracing::{Event, Level, Metadata};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::Context;
use tracing_subscriber::{Layer, Registry};

/// systemd discards a message above 4,096 bytes, and JSON can escape a character as six.
const MAX_CHARS: usize = 600;

static LAST: LazyLock<watch::Sender<Option<LoggedError>>> = LazyLock::new(Default::default);

struct LoggedError {
    text: String,
    at: Instant,
}

/// The last error and its age, as members of a report.
#[derive(Serialize)]
pub(crate) struct LastErrorReport {
    last_error: String,
    last_error_ago_ms: u64,
}

/// A subscription. Errors are recorded only while one exists.
pub(crate) struct LastError(watch::Receiver<Option<LoggedError>>);

impl LastError {
    pub(crate) fn subscribe() -> Self {
        Self(LAST.subscribe())
    }

    /// Returns `None` if there has been no error.
    pub(crate) fn report(&self) -> Option<LastErrorReport> {
        self.0.borrow().as_ref().map(|LoggedError { text, at }| LastErrorReport {
            last_error: text.clone(),
            last_error_ago_ms: millis(at.elapsed()),
        })
    }
}

pub(super) fn layer() -> impl Layer<Registry> {
    ErrorRecorder.with_filter(filter_fn(is_error).with_max_level_hint(Level::DEBUG))
}

fn is_error(event: &Metadata<'_>) -> bool {
    if !event.is_event() || !event.target().starts_with("ankusa") {
        return false;
    }
    let level = *event.level();
    let has = |name: &str| event.fields().field(name).is_some();
    level == Level::ERROR || (level == Level::WARN && has("error")) || has("retried")
}

struct ErrorRecorder;

impl Layer<Registry> for ErrorRecorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, Registry>) {
        if LAST.is_closed() {
            return;
        }

        let mut parts = Vec::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            if matches!(field.name(), "message" | "error" | "retried") {
                parts.push(format!("{value:?}"));
            }
        });
        let text = parts.join(": ").chars().take(MAX_CHARS).collect();
        LAST.send_replace(Some(LoggedError { text, at: Instant::now() }));
    }
}
