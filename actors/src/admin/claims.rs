//! The claim check's part of `ctl status`.

use serde_json::{Value, json};

use super::Admin;
use crate::model::counters::Field;

impl Admin {
    /// The leases on packs, the uploads in progress and the error of the latest one. Null without claim stores.
    pub(super) fn claims(&self) -> Value {
        let Some(check_in) = &self.check_in else { return Value::Null };
        let status = check_in.status();
        json!({
            "leases": self.counter(Field::ClaimLeases).ok(),
            "uploads": status.uploads.values().sum::<usize>(),
            "last_error": status.error,
        })
    }
}
