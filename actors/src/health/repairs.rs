//! The repair for each cause of a failed attempt.

use crate::model::failure_cause::{FailureCause, Obstacle, RequestPart};

pub(super) const UNSIGNED: &str = "The node does not sign a hook that the source's `verify` rejects, so a working handler fails it. If \
    `verify` is wrong, correct it, {apply}, and run `ankusa ctl resend ID`. Otherwise, or if the \
    source checks a token, read the hook with `ankusa ctl hook ID --body`, handle it yourself, and {dismiss}.";

const IGNORED: &str = "The worker has accepted other hooks since, so the sink's URL works. If it ignores these hooks on purpose, add \
    its response to the sink's accepted_responses, and {apply}. Otherwise add a handler for them.";

const UNDECIDED: &str = "The worker never got these hooks, because the sink's filter could not decide them. If it should get one, run \
    `ankusa ctl resend ID`, and otherwise `ankusa ctl purge --id ID`. To let the filter decide such hooks, add a test of \
    content_type or of a header, and {apply}.";

const OTHER_HOST: &str = "The worker gets the public name in Host. If it accepts only its own name, allow the public one there, \
    or set the sink's `keep_host: false` and {apply_sink}.";

const NO_CREDENTIALS: &str = "The sink sends no signature or credentials. If the worker needs them, set the source's verify, or the \
    sink's secret or auth, and {apply_sink}.";

/// The facts about a sink that decide between repairs.
#[derive(Clone, Copy)]
pub(super) struct SinkEvidence {
    /// The worker has accepted a provider's hook since it first failed these.
    pub(super) accepts_others: bool,
    pub(super) gets_public_host: bool,
    pub(super) gets_no_credentials: bool,
}

/// Returns the repair for a failure that a setting may cause, or `None` if the worker itself must be repaired.
pub(super) fn repair(cause: FailureCause, sink: SinkEvidence) -> Option<String> {
    let usual = of_cause(cause, sink);

    // Django, Rails and routers reject a host that they do not know with these statuses.
    let may_be_host =
        matches!(cause, FailureCause::Response { status: 400 | 403 | 404 | 421, lacked: None });
    if may_be_host && sink.gets_public_host && !sink.accepts_others {
        return Some(format!("{} {OTHER_HOST}", usual.unwrap_or("Check the worker's log.")));
    }
    usual.map(str::to_owned)
}

const fn of_cause(cause: FailureCause, sink: SinkEvidence) -> Option<&'static str> {
    match cause {
        FailureCause::Unreachable(obstacle) | FailureCause::Suspected(obstacle) => {
            of_obstacle(obstacle)
        }
        FailureCause::Response { lacked: Some(part), .. } => Some(of_lacked_part(part)),
        FailureCause::Response { status: 404 | 405, .. } if sink.accepts_others => Some(IGNORED),
        FailureCause::Response { status: 401 | 403, .. } if sink.gets_no_credentials => {
            Some(NO_CREDENTIALS)
        }
        FailureCause::Response { status, .. } => of_status(status),
        FailureCause::Template => Some("Correct the sink's transform, and {apply}."),
        FailureCause::Filter => Some(UNDECIDED),
        FailureCause::Disabled => Some("Enable the source and the sink, and {apply}."),
        FailureCause::ProgramFailed => Some("Repair the program of `ankusa listen`."),
        FailureCause::BrokenResponse | FailureCause::TimedOut | FailureCause::Unknown => None,
    }
}

const fn of_obstacle(obstacle: Obstacle) -> Option<&'static str> {
    Some(match obstacle {
        Obstacle::PlainHttpDenied => {
            "Use an https URL or set egress.allow_http, add the worker's address to egress.allow if it is private, and \
             run `ankusa ctl reload`."
        }
        Obstacle::AddressDenied => {
            "Add the worker's IP address or its network to egress.allow, and run `ankusa ctl reload`."
        }
        Obstacle::Proxy => "Check egress.proxy, and that the proxy permits the worker's address.",
        Obstacle::Credentials => {
            "Check the sink's auth, and this host's access to its token service."
        }
        Obstacle::Dns => "Check the host name in the sink's URL, and this host's DNS.",
        Obstacle::UnknownIssuer => {
            "Name the authority of the worker's certificate in the sink's tls.ca_file, and {apply_sink}."
        }
        Obstacle::InvalidCertificate => {
            "Give the worker a current certificate for the host name in the sink's URL."
        }
        Obstacle::ClientCertificateRequired => {
            "Set the sink's tls.cert_file and tls.key_file, and {apply_sink}."
        }
        Obstacle::Loop => {
            "Write the handler's own address as the sink's URL, instead of the public one, and {apply_sink}."
        }
        Obstacle::Connection => return None,
    })
}

/// The sink's `headers` also repair the waiting hooks, whereas a change of the proxy repairs only new ones.
const fn of_lacked_part(part: RequestPart) -> &'static str {
    match part {
        RequestPart::Signature => UNSIGNED,
        RequestPart::OwnHost => {
            "Add the public name to the address of the worker's site in Caddy, or set the sink's `keep_host: false` and \
             {apply_sink}. If the handler has got these hooks, let it return 204 instead, and purge them."
        }
        RequestPart::Scheme => {
            "The worker redirects to https. Add `x-forwarded-proto: https` to the sink's headers, or use the worker's own https \
             address, and {apply_sink}."
        }
        RequestPart::Host => {
            "The worker redirects to another host name. Add that name as `host` to the sink's headers, and {apply_sink}."
        }
    }
}

const fn of_status(status: u16) -> Option<&'static str> {
    Some(match status {
        300..=399 => {
            "Write the redirect's target as the sink's URL, unless your proxy routes that URL to this node, and \
             {apply_sink}."
        }
        401 | 403 => "Check that the worker has the secret or the credentials that the sink uses.",
        404 | 405 => "Check that the worker serves the path of the sink's URL.",
        413 => "Raise the worker's limit on the size of a body.",
        _other => return None,
    })
}
