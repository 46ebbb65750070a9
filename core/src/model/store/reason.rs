//! Classifies dead-letter reasons, so that operators can filter by them.
//!
//! A dead row stores a human-readable message. The class is derived from that message, so it also works for rows written by
//! earlier releases or by the Elixir implementation.

use crate::model::transform::REASON_PREFIX;

/// The name of the class of failed templates. [`ReasonClass::of`] counts them as [`ReasonClass::Sink`].
pub const TRANSFORM: &str = "transform";

/// The same for the interactive hooks that were not delivered, and the beginning of their reasons.
pub const INTERACTIVE: &str = "interactive";
pub const INTERACTIVE_PREFIX: &str = "interactive: ";

/// The beginning of the reasons of [`ReasonClass::Filter`].
pub const FILTER_PREFIX: &str = "filter: ";

/// Returns the name under which operators see and select a stored reason.
pub fn class_name(reason: &str) -> &'static str {
    if reason.starts_with(REASON_PREFIX) {
        TRANSFORM
    } else if reason.starts_with(INTERACTIVE_PREFIX) {
        INTERACTIVE
    } else {
        ReasonClass::of(reason).as_str()
    }
}

/// Every result of [`class_name`].
pub fn class_names() -> impl Iterator<Item = &'static str> {
    ReasonClass::ALL.into_iter().map(ReasonClass::as_str).chain([TRANSFORM, INTERACTIVE])
}

/// A class of reasons.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReasonClass {
    /// The source is no longer configured.
    SourceGone,
    /// The source no longer has a matching sink.
    SinkGone,
    /// The source or the sink is disabled.
    Disabled,
    /// The hook or the row cannot be read, or is missing.
    Unreadable,
    /// The last attempt timed out, or was cancelled.
    Timeout,
    /// The sink panicked.
    Panicked,
    /// The sink's filter could not decide the hook, so nothing was sent.
    Filter,
    /// Any other error from the sink.
    Sink,
}

/// The message prefixes of each class, as written by this implementation and by the Elixir one.
const PREFIXES: [(ReasonClass, &[&str]); 7] = [
    (ReasonClass::SourceGone, &["source gone: ", "{:source_gone,"]),
    (ReasonClass::SinkGone, &["sink gone: ", "{:sink_gone,"]),
    (ReasonClass::Disabled, &["source disabled: ", "sink disabled: "]),
    (
        ReasonClass::Unreadable,
        &[
            "undecodable",
            "unsupported_envelope_version",
            "unsupported_delivery_row_version",
            "its row is missing",
            "corrupt: ",
            ":undecodable",
            "{:unsupported_envelope_version",
            "{:unsupported_delivery_row_version",
        ],
    ),
    (
        ReasonClass::Timeout,
        &["attempt timed out after ", "attempt cancelled after ", "{:attempt_timeout,"],
    ),
    (ReasonClass::Panicked, &["the sink panicked"]),
    (ReasonClass::Filter, &[FILTER_PREFIX]),
];

impl ReasonClass {
    pub const ALL: [Self; 8] = [
        Self::SourceGone,
        Self::SinkGone,
        Self::Disabled,
        Self::Unreadable,
        Self::Timeout,
        Self::Panicked,
        Self::Filter,
        Self::Sink,
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::SourceGone => "source_gone",
            Self::SinkGone => "sink_gone",
            Self::Disabled => "disabled",
            Self::Unreadable => "unreadable",
            Self::Timeout => "timeout",
            Self::Panicked => "panicked",
            Self::Filter => "filter",
            Self::Sink => "sink",
        }
    }

    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|class| class.as_str() == name)
    }

    /// Classifies the stored reason of a dead row.
    pub fn of(reason: &str) -> Self {
        for (class, prefixes) in PREFIXES {
            if prefixes.iter().any(|prefix| reason.starts_with(prefix)) {
                return class;
            }
        }
        Self::Sink
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_has_a_class() {
        for (reason, class) in [
            (r#"source gone: no source "s" is configured"#, ReasonClass::SourceGone),
            (r#"{:source_gone, "s"}"#, ReasonClass::SourceGone),
            (r#"sink gone: source "s" has no A"#, ReasonClass::SinkGone),
            ("{:sink_gone, 1, Ankusa.Sink.Http}", ReasonClass::SinkGone),
            ("undecodable: undecodable envelope: truncated", ReasonClass::Unreadable),
            ("unsupported_envelope_version: 9", ReasonClass::Unreadable),
            ("unsupported_delivery_row_version: 9", ReasonClass::Unreadable),
            ("its row is missing", ReasonClass::Unreadable),
            ("corrupt: the hook with seq 1 is damaged on the disk", ReasonClass::Unreadable),
            ("attempt timed out after 30000 ms", ReasonClass::Timeout),
            ("no answer from worker:80 within 5000 ms", ReasonClass::Sink),
            ("{:attempt_timeout, 30000}", ReasonClass::Timeout),
            ("the sink panicked", ReasonClass::Panicked),
            ("filter: the body cannot be parsed", ReasonClass::Filter),
            ("worker answered 410", ReasonClass::Sink),
            ("the source gone: is a sink's own words", ReasonClass::Sink),
            ("", ReasonClass::Sink),
        ] {
            assert_eq!(ReasonClass::of(reason), class, "{reason:?}");
        }
    }

    #[test]
    fn a_class_is_read_by_its_name() {
        for class in ReasonClass::ALL {
            assert_eq!(ReasonClass::parse(class.as_str()), Some(class));
        }
        assert_eq!(ReasonClass::parse("Sink"), None);
    }
}
