//! Warnings about a valid broker sink.

use ankusa_actors::model::sink_policy::timeout_conflict;
use ankusa_actors::model::sink_spec::BrokerSinkSpec;

/// Returns the warnings, each of which starts with a key of the sink.
pub(super) fn warnings(
    sink: &BrokerSinkSpec,
    attempt_timeout_ms: u64,
) -> impl Iterator<Item = String> {
    let (timeout_key, timeout_ms) = sink.broker.timeout_ms();
    let conflict = timeout_conflict(timeout_ms, attempt_timeout_ms);
    let (size_key, max_bytes) = sink.broker.max_message_bytes();
    let gap = (sink.inline_max_bytes > max_bytes).then(|| {
        format!(
            "inline_max_bytes ({}) exceeds {size_key} ({max_bytes}): a body between the two sizes is dead-lettered \
             instead of being sent as a claim",
            sink.inline_max_bytes
        )
    });
    conflict
        .map(|text| {
            text.replace(" timeout_ms", &format!(" {timeout_key}")).replacen(
                "timeout_ms",
                timeout_key,
                1,
            )
        })
        .into_iter()
        .chain(gap)
}
