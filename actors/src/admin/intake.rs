//! The `intake` part of `/ready`, `/v1/wal` and `ctl status`. It exists only in dual mode.

use serde_json::{Value, json};

use super::Admin;

impl Admin {
    /// The check fails only while the log is unreachable. If it is reachable, the gate may need a request as its probe, so
    /// a load balancer must keep sending some.
    pub(super) fn intake_check(&self) -> Option<(&'static str, Option<&'static str>)> {
        Some(("intake", self.handles.ledger.intake()?.is_down().then_some("down")))
    }

    /// Adds the member `intake` to `object`.
    pub(super) fn with_intake(&self, mut object: Value) -> Value {
        let Some(intake) = self.handles.ledger.intake() else { return object };
        let status = intake.status();
        object["intake"] = json!({
            "node": intake.settings().node_id,
            "partition": status.partition,
            "offset": status.marks.offset,
            "watermark": status.marks.watermark.0,
            "pending": {
                "records": status.pending.records,
                "bytes": status.pending.bytes,
                "carried": status.pending.carried,
                "stuck": status.pending.stuck,
            },
            "state": if status.is_down { "down" } else { "up" },
            "gate": if status.is_gate_open { "open" } else { "closed" },
            "error": status.error.map(|error| error.to_string()),
        });
        object
    }
}
