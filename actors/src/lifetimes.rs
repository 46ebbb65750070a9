//! The settings that decide how long a hook is retried, and how long each kind of data is kept.
//!
//! The node publishes them on one channel, first as of the boot and then after each reload. An actor reads them from its receiver
//! before each decision, so no restart of an actor brings earlier values back.

use crate::model::retry::Retries;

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
