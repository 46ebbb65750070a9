//! Shared by the drills of `wal.type: dual`: the intake topic, the node's configuration, and the final check.

use ankusa_drills_brokers::Kafka;
use ankusa_drills_check::judge_receipts;
use serde_json::{Value, json};

use crate::harness::backup::SIGNING_KEY;
use crate::harness::drill::{Broken, CannotInject, OrCannot, Report};
use crate::harness::journal::Journal;
use crate::harness::load::LoadPlan;

const TOPIC: &str = "intake";

/// Starts one broker with an intake topic.
pub(super) async fn start_kafka(partitions: i32) -> Result<Kafka, CannotInject> {
    let kafka = Kafka::start().await.or_cannot("start Kafka")?;
    kafka.create_intake_topic(TOPIC, partitions).await.or_cannot("create the intake topic")?;
    Ok(kafka)
}

/// Configures the intake log, with a gate that opens within two seconds, and backups to the `storage` bucket.
pub(super) fn config(kafka: &Kafka, node_id: &str) -> Value {
    let mut intake = kafka.intake(TOPIC, node_id);
    intake["publish_timeout_ms"] = json!(500);
    intake["probe_ms"] = json!(200);
    json!({
        "wal": {"type": "dual"},
        "intake": intake,
        "backup": {
            "enabled": true,
            "interval_ms": 2_000,
            "max_age_ms": 600_000,
            "keep_days": 1,
            "signing_key": SIGNING_KEY,
        },
    })
}

/// Checks that the sink received every acked hook with its exact bytes, and no rejected one.
pub(super) fn judge(journal: &Journal, report: &mut Report) {
    let requests = journal.requests(&LoadPlan::new(report.seed));
    if let Some(broken) = Broken::by(judge_receipts(&requests, &journal.deliveries())) {
        report.violated("at the end", &broken);
    }
}
