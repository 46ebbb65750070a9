//! The `intake` part of `/v1/wal` and `ctl status`. It exists only in dual mode.

use super::Admin;
use crate::api::status::{IntakeGateState, IntakeLogState, IntakePending, IntakeReport};
use crate::queue::dual::RecordHold;

impl Admin {
    pub(super) fn intake_report(&self) -> Option<IntakeReport> {
        let intake = self.ledger.intake()?;
        let status = intake.status();
        let log = intake.log_state();
        Some(IntakeReport {
            kind: intake.setup().log.kind(),
            node: intake.settings().node_id.clone(),
            cluster_id: log.identity.cluster,
            topic_id: log.identity.topic,
            partition: status.partition,
            offset: status.marks.offset,
            watermark: status.marks.watermark.0,
            pending: IntakePending {
                records: status.pending.records,
                bytes: status.pending.bytes,
                carried: status.pending.carried,
                stuck: status.pending.stuck,
            },
            state: if status.is_down { IntakeLogState::Down } else { IntakeLogState::Up },
            gate: if status.is_gate_open { IntakeGateState::Open } else { IntakeGateState::Closed },
            hold: intake.hold().map(RecordHold::as_str),
            is_bypassed: intake.is_bypassed(),
            only_local_since_ms: intake.only_local_since_ms(),
            retention: intake.retention().as_str(),
            gaps: log.gaps,
            last_gap_at: log.last_gap_ms,
            error: status.error.map(|error| error.to_string()),
        })
    }
}
