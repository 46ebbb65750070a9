//! Passes the log lines of the host that is running on this thread to the ledger.

use std::cell::RefCell;
use std::fmt::{Debug, Write};
use std::sync::Once;

use ankusa_drills_replacement::{Host, SharedLedger};
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};

thread_local! {
    static RUNNING: RefCell<Option<(Host, SharedLedger)>> = const { RefCell::new(None) };
}

/// Runs `work` as `host`.
pub fn as_host<T>(host: Host, ledger: &SharedLedger, work: impl FnOnce() -> T) -> T {
    // With a subscriber per thread, another test's thread could disable a callsite for all.
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| tracing::subscriber::set_global_default(ToLedger).unwrap());
    RUNNING.set(Some((host, ledger.clone())));
    let result = work();
    RUNNING.set(None);
    result
}

struct ToLedger;

fn is_logged(metadata: &Metadata<'_>) -> bool {
    metadata.is_event() && *metadata.level() <= Level::INFO
}

impl Subscriber for ToLedger {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if is_logged(metadata) { Interest::sometimes() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        is_logged(metadata) && RUNNING.with_borrow(Option::is_some)
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = event.metadata().level().to_string();
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => write!(line, " {value:?}").unwrap(),
            name => write!(line, " {name}={value:?}").unwrap(),
        });
        if let Some((host, ledger)) = RUNNING.with_borrow(Clone::clone) {
            ledger.enter().logged(host, &line);
        }
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
