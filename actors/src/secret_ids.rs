//! Hides the [secret ids](SecretIds) of sources in the text that leaves the node: its log, metrics, spans and messages.
//!
//! The ids are process-wide, like the subscriber of the log, which cannot wait for an actor. None is ever removed, so a line about
//! a source that was just replaced is clean too.

use std::borrow::Cow;
use std::sync::{PoisonError, RwLock};

use crate::model::hook_secrets::SecretIds;
use crate::model::source::SourceSpec;

static KNOWN: RwLock<SecretIds> = RwLock::new(SecretIds::new());

/// Call it before anything can mention the source.
pub fn add(id: &str, source: &SourceSpec) {
    if source.accepts_unverified() {
        KNOWN.write().unwrap_or_else(PoisonError::into_inner).insert(id);
    }
}

pub fn hide(text: &str) -> Cow<'_, str> {
    KNOWN.read().unwrap_or_else(PoisonError::into_inner).hide(text)
}

pub fn reveal(text: &str) -> Cow<'_, str> {
    KNOWN.read().unwrap_or_else(PoisonError::into_inner).reveal(text)
}
