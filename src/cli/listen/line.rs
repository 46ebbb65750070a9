//! The line that is printed for each attempt.

use ankusa_actors::model::input::format_instant;
use ankusa_actors::ports::{Attempted, Outcome};
use serde_json::json;

pub(in crate::cli) struct AttemptLine<'a> {
    /// The end of the attempt, in Unix milliseconds.
    pub(in crate::cli) at_ms: u64,
    pub(in crate::cli) node: &'a str,
    pub(in crate::cli) id: &'a str,
    pub(in crate::cli) event_type: Option<&'a str>,
    pub(in crate::cli) attempt: u32,
    pub(in crate::cli) attempted: &'a Attempted,
    pub(in crate::cli) duration_ms: u64,
}

impl AttemptLine<'_> {
    fn outcome_and_error(&self) -> (&'static str, Option<&str>) {
        match &self.attempted.outcome {
            Outcome::Ok => ("delivered", None),
            Outcome::Permanent(reason) => ("rejected", Some(reason.as_str())),
            Outcome::Retry(reason)
            | Outcome::RetryAfter { reason, .. }
            | Outcome::Deferred { reason, .. } => ("failed", Some(reason.as_str())),
        }
    }

    pub(in crate::cli) fn text(&self) -> String {
        let (outcome, error) = self.outcome_and_error();
        let Self { id, attempt, duration_ms, .. } = self;
        let at = format_instant(self.at_ms);
        let event_type = self.event_type.unwrap_or("-");
        let status = self.attempted.status.map_or_else(|| "-".to_owned(), |code| code.to_string());
        let error = error.map(|error| format!(": {error}")).unwrap_or_default();
        format!(
            "{at} {id} {event_type} {outcome} {status} in {duration_ms} ms, attempt {attempt}{error}"
        )
        .replace('\n', " ")
    }

    pub(super) fn json(&self) -> String {
        let (outcome, error) = self.outcome_and_error();
        json!({
            "at": self.at_ms,
            "node": self.node,
            "id": self.id,
            "event_type": self.event_type,
            "outcome": outcome,
            "status": self.attempted.status,
            "duration_ms": self.duration_ms,
            "attempt": self.attempt,
            "error": error,
            "response": self.attempted.response,
        })
        .to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_one_line_with_its_reason() {
        let line = AttemptLine {
            at_ms: 0,
            node: "http://a",
            id: "ID",
            event_type: Some("a\nb"),
            attempt: 2,
            attempted: &Attempted::from((Outcome::Retry("timed out".to_owned()), None)),
            duration_ms: 7,
        };
        let expected = "1970-01-01T00:00:00.000Z ID a b failed - in 7 ms, attempt 2: timed out";
        assert_eq!(line.text(), expected);
    }
}
