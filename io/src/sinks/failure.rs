//! Converts HTTP client errors to causes and dead-letter reasons. No other module interprets these errors.
//!
//! A stored row keeps only the reason, so [`FailureCause::of_reason`] has to know each wording.

use std::error::Error;
use std::io;
use std::iter::successors;

use ankusa_actors::model::failure_cause::{FailureCause, Obstacle};
use rustls::{AlertDescription, CertificateError};
use tokio::time::error::Elapsed;

use super::egress::ResolveError;
use super::proxy::ProxyError;

/// A request that got no response.
#[derive(Clone)]
pub(super) struct RequestFailure {
    pub(super) cause: FailureCause,
    pub(super) reason: String,
}

impl RequestFailure {
    /// Interprets the error of a request to `authority` (`host:port`).
    pub(super) fn of(error: &(dyn Error + 'static), authority: &str, tls: bool) -> Self {
        let causes = || successors(Some(error), |error| (*error).source());

        // The outermost cause of a known type decides.
        for cause in causes() {
            // The client's only timeout is the connect timeout.
            if cause.is::<Elapsed>() {
                return Self::connect_timeout(authority);
            }
            if cause.is::<ProxyError>() {
                return Self::unreachable(Obstacle::Proxy, cause.to_string());
            }
            if let Some(error) = cause.downcast_ref::<ResolveError>() {
                let obstacle = match error {
                    ResolveError::Denied { .. } => Obstacle::AddressDenied,
                    ResolveError::Failed { .. } | ResolveError::NoAddress { .. } => Obstacle::Dns,
                };
                return Self::unreachable(obstacle, error.to_string());
            }
            if let Some(error) = cause.downcast_ref::<hyper::Error>()
                && let Some(failure) = Self::of_http(error, authority)
            {
                return failure;
            }
            if let Some(error) = cause.downcast_ref::<io::Error>() {
                // An error that has passed through the HTTP layer is of an established connection, so the handler may have run.
                let has_connected = causes().any(|cause| cause.is::<hyper::Error>());
                if has_connected && resembles_connect_failure(error) {
                    return Self::closed(authority);
                }
                return Self::of_io(error, authority, tls);
            }
        }

        let root = causes().last().map(ToString::to_string).unwrap_or_default();
        Self {
            cause: FailureCause::Unknown,
            reason: format!("request to {authority} failed: {root}"),
        }
    }

    fn of_http(error: &hyper::Error, authority: &str) -> Option<Self> {
        if error.is_incomplete_message() {
            Some(Self::closed(authority))
        } else if error.is_parse_too_large() {
            Some(Self::broken(format!("{authority} answered with more headers than are read")))
        } else if error.is_parse() {
            Some(Self::broken(format!(
                "{authority} answered something that is not HTTP/1.1: {error}"
            )))
        } else {
            None
        }
    }

    // The standard library may add more error kinds.
    #[allow(clippy::wildcard_enum_match_arm)]
    fn of_io(mut error: &io::Error, authority: &str, tls: bool) -> Self {
        // The TLS layer may wrap the OS error in another `io::Error`.
        while let Some(inner) = error.get_ref().and_then(|inner| inner.downcast_ref()) {
            error = inner;
        }

        match error.kind() {
            io::ErrorKind::ConnectionRefused => Self::unreachable(
                Obstacle::Connection,
                format!("connection refused by {authority}"),
            ),
            io::ErrorKind::ConnectionReset => {
                Self::broken(format!("connection reset by {authority}"))
            }
            io::ErrorKind::HostUnreachable | io::ErrorKind::NetworkUnreachable => {
                Self::unreachable(Obstacle::Connection, format!("no route to {authority}"))
            }
            io::ErrorKind::TimedOut => Self::connect_timeout(authority),
            // An error without an OS error code comes from the TLS library.
            _other if tls && error.raw_os_error().is_none() => Self::unreachable(
                tls_obstacle(error),
                format!("TLS with {authority} failed: {error}"),
            ),
            io::ErrorKind::BrokenPipe
            | io::ErrorKind::ConnectionAborted
            | io::ErrorKind::UnexpectedEof => Self::closed(authority),
            _other => Self {
                cause: FailureCause::Unknown,
                reason: format!("connection to {authority} failed: {error}"),
            },
        }
    }

    pub(super) const fn unreachable(obstacle: Obstacle, reason: String) -> Self {
        Self { cause: FailureCause::Unreachable(obstacle), reason }
    }

    const fn broken(reason: String) -> Self {
        Self { cause: FailureCause::BrokenResponse, reason }
    }

    fn connect_timeout(authority: &str) -> Self {
        Self::unreachable(Obstacle::Connection, format!("connection to {authority} timed out"))
    }

    fn closed(authority: &str) -> Self {
        Self::broken(format!("{authority} closed the connection without an answer"))
    }
}

/// Whether [`RequestFailure::of_io`] would describe this error as a failure to connect, although it can occur later too.
fn resembles_connect_failure(error: &io::Error) -> bool {
    use io::ErrorKind::{HostUnreachable, NetworkUnreachable, TimedOut, UnexpectedEof};

    match tls_error(error) {
        // With TLS 1.3, a server rejects a client's certificate only after the handshake.
        Some(tls_error) => !matches!(tls_error, rustls::Error::AlertReceived(_)),
        None => {
            matches!(error.kind(), UnexpectedEof | TimedOut | HostUnreachable | NetworkUnreachable)
        }
    }
}

fn tls_obstacle(error: &io::Error) -> Obstacle {
    use rustls::Error::{AlertReceived, InvalidCertificate};

    match tls_error(error) {
        Some(InvalidCertificate(CertificateError::UnknownIssuer)) => Obstacle::UnknownIssuer,
        Some(InvalidCertificate(_)) => Obstacle::InvalidCertificate,
        Some(AlertReceived(AlertDescription::CertificateRequired)) => {
            Obstacle::ClientCertificateRequired
        }
        Some(_) | None => Obstacle::Connection,
    }
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Also checks that a stored row with this reason would show the same cause.
    fn io_reason(error: &io::Error, authority: &str, tls: bool) -> String {
        let RequestFailure { cause, reason } = RequestFailure::of_io(error, authority, tls);
        assert_eq!(FailureCause::of_reason(&reason), cause, "{reason}");
        reason
    }

    #[test]
    fn os_errors_become_reasons() {
        let reason = |tls, code| io_reason(&io::Error::from_raw_os_error(code), "w:443", tls);
        for (code, expected) in [
            (libc::ECONNREFUSED, "connection refused by w:443"),
            (libc::ECONNRESET, "connection reset by w:443"),
            (libc::EHOSTUNREACH, "no route to w:443"),
            (libc::ENETUNREACH, "no route to w:443"),
            (libc::ETIMEDOUT, "connection to w:443 timed out"),
            (libc::EPIPE, "w:443 closed the connection without an answer"),
            (libc::ECONNABORTED, "w:443 closed the connection without an answer"),
            (libc::EMFILE, "connection to w:443 failed: Too many open files (os error 24)"),
        ] {
            assert_eq!([reason(false, code), reason(true, code)], [expected; 2]);
        }
    }

    #[test]
    fn only_an_alert_is_a_tls_failure_on_an_established_connection() {
        let of_tls = |error| io::Error::new(io::ErrorKind::InvalidData, error);
        let alert = rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired);
        assert!(!resembles_connect_failure(&of_tls(alert)));
        assert!(resembles_connect_failure(&of_tls(rustls::Error::DecryptError)));
        assert!(resembles_connect_failure(&io::Error::from_raw_os_error(libc::ETIMEDOUT)));
    }

    #[test]
    fn tls_errors_are_distinguished_from_wrapped_os_errors() {
        let expired = rustls::Error::InvalidCertificate(CertificateError::Expired);
        let bad_certificate = || io::Error::new(io::ErrorKind::InvalidData, expired.clone());
        let reset = || io::Error::from_raw_os_error(libc::ECONNRESET);
        let twice = |error: io::Error| io::Error::other(io::Error::other(error));
        for (error, expected) in [
            (bad_certificate(), "TLS with w:443 failed: invalid peer certificate: Expired"),
            (twice(bad_certificate()), "TLS with w:443 failed: invalid peer certificate: Expired"),
            (twice(reset()), "connection reset by w:443"),
        ] {
            assert_eq!(io_reason(&error, "w:443", true), expected);
        }
        let ended = io::Error::from(io::ErrorKind::UnexpectedEof);
        assert_eq!(
            io_reason(&ended, "w:80", false),
            "w:80 closed the connection without an answer"
        );
    }
}
