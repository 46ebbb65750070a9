//! The settings that decide how long a hook is retried, and how long each kind of data is kept.
//!
//! An actor starts with its own part of them in its arguments. A reload publishes all of them here, and each actor reads them
//! again before its next decision, so no restart of an actor brings earlier values back.

use super::StoreHandle;
use crate::model::retry::Retries;

#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lifetimes {
    pub retry: Retries,
    pub archive_days: Option<u32>,
    pub catalogue_days: u32,
    pub quarantine_days: Option<u64>,
    pub dlq_days: Option<u64>,
    pub audit_days: u64,
    pub history_days: u32,
    pub history_max_bytes: u64,
    pub backup_count: usize,
    pub backup_days: Option<u32>,
}

impl StoreHandle {
    /// Returns a setting as of the last reload, or `at_boot` if there has been none.
    pub(crate) fn lifetime<T>(&self, at_boot: T, read: impl FnOnce(&Lifetimes) -> T) -> T {
        self.db.lifetimes.borrow().as_ref().map_or(at_boot, read)
    }

    pub(crate) fn set_lifetimes(&self, lifetimes: Lifetimes) {
        self.db.lifetimes.send_replace(Some(lifetimes));
    }
}
