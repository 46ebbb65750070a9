//! Recovers a [`FailureCause`] from a reason's words, where nothing else is known: for a stored row, for a report of an older
//! `ankusa listen`, and for a sink that passes on the error of another library.

use super::{FailureCause, Obstacle, RequestPart};
use crate::model::http_answer::{NO_ANSWER, NOT_SIGNED};
use crate::model::reason::{INTERACTIVE_PREFIX, ReasonClass, TRANSFORM, class_name};

/// The reason for [`Obstacle::Loop`].
pub const LOOP: &str = "loop: the sink's URL leads back to this node";

/// The beginning of the reasons for a program of `ankusa listen`.
pub const PROGRAM_FAILED: &str = "the program ";

/// These follow the reason for a redirect.
pub const LACKED_HOST: &str = "; the request lacked the public name in Host";
pub const LACKED_SCHEME: &str = "; the request lacked X-Forwarded-Proto: https";

/// This follows the reason for a 200 that no handler has sent.
pub const LACKED_OWN_HOST: &str = " as Caddy does if it has no site for the public name in Host";

/// The first beginning that fits applies.
const BEGINNINGS: [(&str, Obstacle); 8] = [
    ("egress denied: plain http", Obstacle::PlainHttpDenied),
    ("egress denied: ", Obstacle::AddressDenied),
    ("cannot resolve ", Obstacle::Dns),
    ("proxy: ", Obstacle::Proxy),
    ("auth: ", Obstacle::Credentials),
    (LOOP, Obstacle::Loop),
    ("connection refused by ", Obstacle::Connection),
    ("no route to ", Obstacle::Connection),
];

const TLS_ERRORS: [(&str, Obstacle); 3] = [
    ("UnknownIssuer", Obstacle::UnknownIssuer),
    ("invalid peer certificate", Obstacle::InvalidCertificate),
    ("CertificateRequired", Obstacle::ClientCertificateRequired),
];

const LACKED_PARTS: [(&str, RequestPart); 4] = [
    (LACKED_SCHEME, RequestPart::Scheme),
    (LACKED_HOST, RequestPart::Host),
    (LACKED_OWN_HOST, RequestPart::OwnHost),
    (NOT_SIGNED, RequestPart::Signature),
];

impl FailureCause {
    pub fn of_reason(reason: &str) -> Self {
        let reason = reason.trim_prefix(INTERACTIVE_PREFIX);
        let class = ReasonClass::of(reason);

        if reason.starts_with(PROGRAM_FAILED) {
            Self::ProgramFailed
        } else if let Some(status) = status_in(reason) {
            Self::Response { status, lacked: first_contained(&LACKED_PARTS, reason) }
        } else if let Some(obstacle) = obstacle_in(reason) {
            Self::Unreachable(obstacle)
        } else if reason.starts_with(NO_ANSWER) || class == ReasonClass::Timeout {
            Self::TimedOut
        } else if is_broken_response(reason) {
            Self::BrokenResponse
        } else if class_name(reason) == TRANSFORM {
            Self::Template
        } else if class == ReasonClass::Filter {
            Self::Filter
        } else if class == ReasonClass::Disabled {
            Self::Disabled
        } else {
            let mentioned =
                first_contained(&BEGINNINGS, reason).or(first_contained(&TLS_ERRORS, reason));
            mentioned.map_or(Self::Unknown, Self::Suspected)
        }
    }
}

fn status_in(reason: &str) -> Option<u16> {
    reason.strip_prefix("worker answered ")?.get(..3)?.parse().ok()
}

fn obstacle_in(reason: &str) -> Option<Obstacle> {
    if reason.starts_with("TLS with ") {
        return first_contained(&TLS_ERRORS, reason).or(Some(Obstacle::Connection));
    }
    if reason.starts_with("connection to ") && reason.ends_with(" timed out") {
        return Some(Obstacle::Connection);
    }
    let (_, obstacle) = BEGINNINGS.iter().find(|(start, _)| reason.starts_with(start))?;
    Some(*obstacle)
}

fn is_broken_response(reason: &str) -> bool {
    reason.starts_with("connection reset by ")
        || reason.ends_with(" closed the connection without an answer")
        || reason.contains(" answered something that is not HTTP")
        || reason.ends_with(" answered with more headers than are read")
}

fn first_contained<T: Copy>(table: &[(&str, T)], reason: &str) -> Option<T> {
    table.iter().find(|(words, _)| reason.contains(words)).map(|(_, value)| *value)
}

#[cfg(test)]
#[test]
fn a_stored_reason_shows_its_cause() {
    use FailureCause::{BrokenResponse, Response, Template, TimedOut, Unknown, Unreachable};

    for (reason, cause) in [
        ("connection refused by a:80", Unreachable(Obstacle::Connection)),
        ("interactive: connection to a:80 timed out", Unreachable(Obstacle::Connection)),
        ("cannot resolve a: it has no address", Unreachable(Obstacle::Dns)),
        (
            "TLS with a:443 failed: invalid peer certificate",
            Unreachable(Obstacle::InvalidCertificate),
        ),
        ("auth: the issuer returned 500", Unreachable(Obstacle::Credentials)),
        ("worker answered 302, and redirects are not followed", FailureCause::of_status(302)),
        (
            "worker answered 503; not signed as the provider, because it is flagged",
            Response { status: 503, lacked: Some(RequestPart::Signature) },
        ),
        ("a:80 closed the connection without an answer", BrokenResponse),
        ("connection reset by a:80", BrokenResponse),
        ("no answer from a:80 within 5000 ms", TimedOut),
        ("attempt timed out after 30000 ms", TimedOut),
        ("the program was stopped by the --timeout of 300 s", FailureCause::ProgramFailed),
        ("the program failed with exit status: 1", FailureCause::ProgramFailed),
        ("transform: body: line 2: undefined value", Template),
        ("nats: cannot resolve a", FailureCause::Suspected(Obstacle::Dns)),
        ("the broker rejected the message", Unknown),
    ] {
        assert_eq!(FailureCause::of_reason(reason), cause, "{reason}");
    }
}
