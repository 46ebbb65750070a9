//! Formats one hook for a person.

use std::fmt::Write;

use ankusa_actors::api::deliveries::ExplainedDelivery;
use ankusa_actors::api::hooks::{Hook, HookHeader};
use ankusa_actors::history::{AttemptEntry, DeliveryEntry};
use serde_json::{Value, json};

use crate::cli::ctl::render::{self, printable};
use crate::cli::ctl::search::provider_event_id;
use crate::cli::ctl::{facts, table};

/// The facts that come first, in this order.
const LEADING_FACTS: [&str; 7] =
    ["outcome", "event_type", "event_id", "source_id", "received_at", "verification", "id"];

/// The members that are not printed as facts, because they have a form of their own.
const SECTIONS: [&str; 4] = ["deliveries", "history", "headers", "masked"];

const ATTEMPT_COLUMNS: [&str; 7] =
    ["number", "at", "took_ms", "status", "reply", "error", "response"];

const SKIPPED: &str =
    "another copy of the store has made these attempts; if the worker lacks the hook, resend it";

/// Formats what happened to a hook and its deliveries, followed by its other facts and its headers.
pub(super) fn hook_text(hook: &Hook) -> String {
    let mut others = json!(hook).as_object().cloned().unwrap_or_default();
    others.retain(|name, _| !SECTIONS.contains(&name.as_str()));
    if let Some(key) = &hook.metadata.dedupe_key {
        others.insert("event_id".to_owned(), provider_event_id(key).into());
    }
    if let Some(history) = &hook.history {
        others.insert("idempotency_key".to_owned(), json!(history.idempotency_key));
        others.insert("outcome".to_owned(), json!(history.outcome));
    }
    let leading = LEADING_FACTS.into_iter().filter_map(|name| others.shift_remove_entry(name));

    let mut text = facts(&leading.collect()) + "\n";
    let recorded = hook.history.as_ref().map_or_default(|history| history.deliveries.as_slice());
    text += &deliveries_text(recorded, &hook.deliveries);
    text += &(facts(&others.into()) + "\n");
    for HookHeader { name, value } in &hook.metadata.headers {
        let _ = writeln!(text, "{}: {}", printable(name), printable(value));
    }

    if let Some(masked @ [_, ..]) = hook.masked.as_deref() {
        let _ = writeln!(
            text,
            "\nMasked without --with-credentials: {}",
            printable(&masked.join(", "))
        );
    }
    text
}

/// A delivery that is `recorded` in history and still `queued` is shown once, with the facts of both.
fn deliveries_text(recorded: &[DeliveryEntry], queued: &[ExplainedDelivery]) -> String {
    let mut queued = Vec::from_iter(queued);
    let mut sections = Vec::new();
    for delivery in recorded {
        let is_same = |row: &&ExplainedDelivery| {
            row.entry.sink == delivery.sink && row.entry.seq == delivery.seq
        };
        let row = queued.iter().position(is_same).map(|at| queued.remove(at));
        sections.push(recorded_facts(delivery, row) + &attempts_text(&delivery.attempts));
    }
    sections.extend(queued.into_iter().map(queued_facts));

    if sections.is_empty() {
        return "no unfinished or dead deliveries\n\n".to_owned();
    }
    sections.join("\n") + "\n"
}

fn recorded_facts(delivery: &DeliveryEntry, row: Option<&ExplainedDelivery>) -> String {
    present_facts(json!({
        "sink": delivery.sink,
        "wait": row.map(|row| &row.wait),
        "replayed_to": delivery.replayed_to,
        "replay_id": delivery.replay_id,
        "outcome": delivery.outcome,
        "superseded_by": delivery.superseded_by,
        "skipped": delivery.skipped.then_some(SKIPPED),
        "ended_at": delivery.ended_at,
        "last_error": delivery.last_error,
        "state": row.map(|row| row.entry.state),
        "next_attempt_at": row.map(|row| row.entry.next_attempt_at),
        "held_by": row.map(|row| row.entry.held_by),
    }))
}

/// Omits the fields that repeat the hook's, and the end of the wait, which its sentence has.
fn queued_facts(ExplainedDelivery { entry, wait, .. }: &ExplainedDelivery) -> String {
    present_facts(json!({
        "sink": entry.sink,
        "wait": wait,
        "destination": entry.destination,
        "state": entry.state,
        "attempts": entry.attempts,
        "next_attempt_at": entry.next_attempt_at,
        "held_by": entry.held_by,
        "replay_id": entry.replay_id,
        "last_error": entry.last_error,
        "response": entry.response,
    }))
}

fn present_facts(mut all: Value) -> String {
    if let Value::Object(members) = &mut all {
        members.retain(|_, value| !value.is_null());
    }
    facts(&all)
}

fn attempts_text(attempts: &[AttemptEntry]) -> String {
    if attempts.is_empty() {
        return String::new();
    }
    let has_reply = attempts.iter().any(|attempt| attempt.reply.is_some());
    let columns =
        Vec::from_iter(ATTEMPT_COLUMNS.into_iter().filter(|name| has_reply || *name != "reply"));
    let rows = attempts.iter().map(|attempt| render::pick(&json!(attempt), &columns));
    let mut text = table("attempts", &json!({"attempts": Vec::from_iter(rows)}));

    if attempts
        .array_windows()
        .any(|[earlier, later]| later.number.saturating_sub(earlier.number) > 1)
    {
        text += "Some attempts are not shown: history keeps the first and the last nine.\n";
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hook_reports_the_attempts_that_history_has_dropped() {
        let attempt = |number: u32| {
            let attempt = json!({"number": number, "at": 1, "took_ms": 1, "is_delivered": false});
            serde_json::from_value(attempt).unwrap()
        };
        for (second, has_note) in [(2, false), (3, true)] {
            assert_eq!(
                attempts_text(&[1, second].map(attempt)).contains("are not shown"),
                has_note
            );
        }
    }
}
