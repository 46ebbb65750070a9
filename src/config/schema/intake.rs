//! The schema of the section `intake`.

use super::{GIB, Kind, MAX_BUDGET_BYTES, over_zero};

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("intake.node_id", Kind::TextOrNull),
    ("intake.type", Kind::Word(&["kafka"])),
    ("intake.fleet", Kind::Text),
    ("intake.topic", Kind::TextOrNull),
    ("intake.kafka.brokers[]", Kind::Text),
    ("intake.kafka.ssl", Kind::Flag),
    ("intake.kafka.tls.ca_file", Kind::TextOrNull),
    ("intake.kafka.tls.cert_file", Kind::TextOrNull),
    ("intake.kafka.tls.key_file", Kind::TextOrNull),
    ("intake.kafka.sasl.mechanism", Kind::TextOrNull),
    ("intake.kafka.sasl.username", Kind::TextOrNull),
    ("intake.kafka.sasl.password", Kind::SecretOrNull),
    ("intake.publish_timeout_ms", Kind::Whole { min: 100, max: 14_999 }),
    ("intake.reconcile_deadline_ms", Kind::Whole { min: 1_000, max: 600_000 }),
    ("intake.breaker_failures", over_zero(100)),
    ("intake.retry_after_s", over_zero(300)),
    ("intake.probe_ms", Kind::Whole { min: 100, max: 60_000 }),
    ("intake.offset_flush_ms", Kind::Whole { min: 100, max: 60_000 }),
    ("intake.pending.max_records", over_zero(10_000_000)),
    ("intake.pending.max_bytes", over_zero(MAX_BUDGET_BYTES)),
    ("intake.max_record_bytes", over_zero(GIB / 2)),
    ("intake.recover_on_boot", Kind::Flag),
    ("intake.verify_topic", Kind::Flag),
];
