//! The body of a message. `text` is for people, and the other members are for templates.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::Serialize;

use super::periods::Periods;
use super::plain_text::{plain, plain_step};
use super::record::{Notice, ReportedEntry};
use crate::health::{Incident, Severity, about, count};
use crate::model::digest::sha256_hex;
use crate::model::units::millis;

/// The limits of the parts of a message. Their sum keeps `text` within the 2,000 characters of Discord.
pub(super) const MAX_TITLE_BYTES: usize = 300;
pub(super) const MAX_NAME_BYTES: usize = 100;
const MAX_EFFECTS: usize = 3;
const MAX_EFFECTS_BYTES: usize = 780;
const MAX_NEXT_BYTES: usize = 560;

/// The part of [`MAX_EFFECTS_BYTES`] that is kept for each later effect.
const RESERVED_EFFECT_BYTES: usize = 180;

/// The length of an id, in hexadecimal digits.
const ID_DIGITS: usize = 16;

/// Returns a short hash, which shows nothing of `text`.
pub(super) fn short_hash(text: &str) -> String {
    sha256_hex(text.as_bytes())[..ID_DIGITS].to_owned()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum MessageEvent {
    /// The entry has begun as a warning, or is only a warning now.
    Warning,
    Critical,
    Reminder,
    /// The entry has ended, or is below the URL's least severity now.
    Resolved,
    Test,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Message {
    pub(super) text: String,
    pub(super) event: MessageEvent,
    /// The same in all messages about one entry of one node.
    pub(super) id: String,
    node: String,
    severity: Severity,
    thing: String,
    title: String,
    effects: Vec<String>,
    next: String,
    kinds: BTreeSet<&'static str>,
}

/// The facts that all messages of one moment share.
pub(super) struct MessageContext<'a> {
    pub(super) node: &'a str,
    pub(super) now_ms: u64,
    pub(super) periods: &'a Periods,
}

impl Message {
    /// Builds the message that brings a URL up to date. `incident` is the entry as the list shows it now.
    pub(super) fn new(
        entry: &ReportedEntry,
        notice: &Notice,
        incident: Option<&Incident>,
        is_dismissed: bool,
        context: &MessageContext<'_>,
    ) -> Self {
        let event = match notice.due {
            None => MessageEvent::Resolved,
            Some(Severity::Warning) => MessageEvent::Warning,
            Some(Severity::Critical) if notice.is_confirmed => MessageEvent::Reminder,
            Some(Severity::Critical) => MessageEvent::Critical,
        };
        let mut message = Self {
            text: String::new(),
            event,
            id: entry.id.clone(),
            node: context.node.chars().take(MAX_NAME_BYTES).collect(),
            severity: entry.severity,
            thing: entry.thing.clone(),
            title: entry.title.clone(),
            effects: Vec::new(),
            next: String::new(),
            kinds: BTreeSet::new(),
        };
        if let Some(incident) = incident.filter(|_| entry.is_open) {
            message.describe(incident);
        }

        let mut lines = vec![message.heading(entry, notice, is_dismissed, context.now_ms)];
        lines.extend(message.effects.iter().cloned());
        if !message.next.is_empty() {
            lines.push(format!("Next: {}", message.next));
        }
        lines.extend(remark(entry, notice, context.periods));
        message.text = lines.join("\n");
        message
    }

    pub(super) fn test(node: &str, severity: Severity) -> Self {
        let title = "This is a test message, and nothing needs attention";
        Self {
            text: format!("Test on {node}: {title}"),
            event: MessageEvent::Test,
            id: short_hash(node),
            node: node.to_owned(),
            severity,
            thing: "the test".to_owned(),
            title: title.to_owned(),
            effects: Vec::new(),
            next: String::new(),
            kinds: BTreeSet::new(),
        }
    }

    /// Turns a critical message into the end of the alert that it would otherwise join.
    pub(super) fn into_restart(self) -> Self {
        let text = format!("Replaced by a new alert on {}: {}", self.node, self.title);
        Self { text, event: MessageEvent::Resolved, ..self }
    }

    pub(super) fn encode(&self) -> Bytes {
        // Strings always serialize.
        serde_json::to_vec(self).unwrap_or_default().into()
    }

    fn describe(&mut self, incident: &Incident) {
        self.title = plain(&incident.title, MAX_TITLE_BYTES);

        // A short effect leaves its space to the others, because an error is at the end of its line.
        let effects = &incident.effects[..incident.effects.len().min(MAX_EFFECTS)];
        let mut bytes_left = MAX_EFFECTS_BYTES;
        for (index, effect) in effects.iter().enumerate() {
            let reserved = RESERVED_EFFECT_BYTES * (effects.len() - index - 1);
            let line = plain(effect, bytes_left - reserved);
            bytes_left -= line.len();
            self.effects.push(line);
        }

        self.next = plain_step(&incident.next, MAX_NEXT_BYTES);
        self.kinds = incident.all_kinds.iter().map(|kind| kind.name()).collect();
    }

    /// Returns the first line, which is all that a phone may show.
    fn heading(
        &self,
        entry: &ReportedEntry,
        notice: &Notice,
        is_dismissed: bool,
        now_ms: u64,
    ) -> String {
        let Self { node, title, .. } = self;
        let lasted = |until_ms: u64| about(until_ms.saturating_sub(entry.began_ms));
        let was_critical = notice.shown == Some(Severity::Critical);

        match self.event {
            MessageEvent::Critical => format!("CRITICAL on {node}: {title}"),
            MessageEvent::Reminder => {
                format!("Still CRITICAL on {node} after {}: {title}", lasted(now_ms))
            }
            MessageEvent::Resolved if !entry.is_open => {
                let lasted = lasted(entry.lowered_ms.unwrap_or(now_ms));
                if is_dismissed {
                    format!(
                        "Dismissed on {node} after {lasted}, which repairs nothing. It was reported as: {title}"
                    )
                } else {
                    format!("Resolved on {node} after {lasted}. It was reported as: {title}")
                }
            }
            MessageEvent::Warning if !was_critical => format!("Warning on {node}: {title}"),
            MessageEvent::Warning | MessageEvent::Resolved => {
                let cause = if is_dismissed { ", after a dismissal" } else { "" };
                format!("No longer critical on {node}{cause}: {title}")
            }
            MessageEvent::Test => format!("Test on {node}: {title}"),
        }
    }
}

/// Returns a line that stands for the messages that the URL did not get, or will not get.
fn remark(entry: &ReportedEntry, notice: &Notice, periods: &Periods) -> Option<String> {
    if notice.due.is_none() {
        let text = "The message about its beginning may not have arrived.";
        return notice.shown.is_none().then(|| text.to_owned());
    }
    (entry.returns > 0).then(|| {
        format!(
            "It has come back {}, so its end is reported after {} without it.",
            count(entry.returns.into(), "time"),
            about(millis(periods.quiet(entry.returns)))
        )
    })
}
