//! The `intake` part of `/v1/wal` and `ctl status`. It exists only in dual mode.

use serde_json::{Value, json};

use super::Admin;
use crate::queue::dual::RecordHold;

impl Admin {
    /// Adds the member `intake` to `object`.
    pub(super) fn with_intake(&self, mut object: Value) -> Value {
        let Some(intake) = self.ledger.intake() else { return object };
        let status = intake.status();
        let log = intake.log_state();
        object["intake"] = json!({
            "type": intake.setup().log.kind(),
            "node": intake.settings().node_id,
            "cluster_id": log.identity.cluster,
            "topic_id": log.identity.topic,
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
            "hold": intake.hold().map(RecordHold::as_str),
            "is_bypassed": intake.is_bypassed(),
            "only_local_since_ms": intake.only_local_since_ms(),
            "retention": intake.retention().as_str(),
            "gaps": log.gaps,
            "last_gap_at": log.last_gap_ms,
            "error": status.error.map(|error| error.to_string()),
        });
        object
    }
}
