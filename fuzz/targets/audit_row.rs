//! The rows of the audit trail and of history: decoding never panics, and a decoded row survives re-encoding.
#![no_main]

use ankusa_actors::model::audit::{AuditRow, Usage};
use ankusa_actors::model::history::{Attempt, End, HistoryKey, Summary};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(row) = AuditRow::decode(bytes) {
        // A compact list of bytes grows when it is re-encoded, and may then exceed the limits.
        if let Ok(again) = AuditRow::decode(&row.encode()) {
            assert_eq!(again, row);
        }
    }
    if let Some(usage) = Usage::decode(bytes) {
        assert_eq!(usage.encode(), bytes);
    }
    if let Some(key) = HistoryKey::decode(bytes) {
        assert_eq!(key.encode(), bytes);
        assert!(HistoryKey::of_hook(key.id).contains(&key.encode()));
        assert!(HistoryKey::between(key.id.at_ms(), key.id.at_ms()).contains(&key.encode()));
    }
    if let Some(summary) = Summary::decode(bytes) {
        let encoded = summary.encode();
        assert_eq!(Summary::decode(&encoded).as_ref(), Some(&summary));
    }
    if let Some(attempt) = Attempt::decode(bytes) {
        let encoded = attempt.encode();
        assert_eq!(Attempt::decode(&encoded), Some(attempt));
    }
    assert!(End::successor_in(bytes).is_none_or(|id| id.len() < bytes.len()));
    if let Some(end) = End::decode(bytes) {
        assert_eq!(End::decode(&end.encode()), Some(end));
    }
});
