//! The cause of a failed attempt, as a value. Dispatch derives from it whether the handler may have run, and the health derives
//! the repair.

mod reasons;

use serde::{Deserialize, Serialize};

pub use self::reasons::{LACKED_HOST, LACKED_OWN_HOST, LACKED_SCHEME, LOOP, PROGRAM_FAILED};

/// `ankusa listen` sends it to the node, so the serialized names must not change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureCause {
    /// The request did not reach the worker.
    Unreachable(Obstacle),
    /// The worker, or a proxy in front of it, has responded.
    Response {
        status: u16,
        lacked: Option<RequestPart>,
    },
    /// The worker has closed the connection, or has sent something that is not HTTP.
    BrokenResponse,
    TimedOut,
    /// The program of `ankusa listen` has not exited with 0, has timed out, or could not start.
    ProgramFailed,
    /// The sink's `transform` has failed, so nothing was sent.
    Template,
    /// The sink's filter could not decide the hook, so nothing was sent.
    Filter,
    /// The source or the sink is disabled.
    Disabled,
    /// The error of a broker's client mentions this obstacle. That suggests a repair, but does not show what was sent.
    Suspected(Obstacle),
    /// There is no evidence, as from a broker or a pull consumer.
    #[default]
    Unknown,
}

/// The reason that a request did not reach its worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Obstacle {
    /// The egress rules deny the scheme.
    PlainHttpDenied,
    AddressDenied,
    Dns,
    /// `egress.proxy` has failed, or has rejected the tunnel.
    Proxy,
    /// The sink's `auth` has no token or keys.
    Credentials,
    UnknownIssuer,
    InvalidCertificate,
    ClientCertificateRequired,
    /// The sink's URL leads back to the hook's source on this node.
    Loop,
    /// Any other failure to connect.
    Connection,
}

/// A part of the provider's request that the node's request lacked, and that explains the worker's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RequestPart {
    Signature,
    /// The public name in `Host`.
    Host,
    /// The host of the sink's URL in `Host`, which `keep_host` has replaced.
    OwnHost,
    /// `X-Forwarded-Proto: https`.
    Scheme,
}

impl FailureCause {
    pub const fn of_status(status: u16) -> Self {
        Self::Response { status, lacked: None }
    }
}
