//! The claim check's part of `ctl status`.

use serde_json::{Value, json};

use super::Admin;
use crate::model::counters::Field;

impl Admin {
    /// The leases on packs, the uploads in progress and the error of the latest one. Null without claim stores.
    pub(super) fn claims(&self) -> Value {
        let Some(status) = self.handles.check_in.as_ref().map(|it| it.status()) else {
            return Value::Null;
        };
        json!({
            "leases": self.counter(Field::ClaimLeases).ok(),
            "uploads": status.uploads.values().sum::<usize>(),
            "last_error": status.error,
        })
    }
}
