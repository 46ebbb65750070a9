//! `ankusa healthcheck`: a readiness probe of the local node for container managers. Prints nothing if the node is ready.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::process::ExitCode;
use std::time::Duration;

use hyper::{Method, StatusCode};
use tokio::net::{TcpStream, UnixStream};

use super::http::{RequestError, send_empty};
use super::{ConfigFile, print_error, run_to_completion};
use crate::config::{Config, Role};

/// Shorter than the three-second timeout of the container image's health check.
const LIMIT: Duration = Duration::from_millis(2_500);

pub(super) fn run(file: &ConfigFile) -> ExitCode {
    let config = match file.load() {
        Ok(config) => config,
        Err(code) => return code,
    };
    let status = match run_to_completion(ready(&config)) {
        Ok(status) => status,
        Err(error) => Err(RequestError::Broken(error.to_string())),
    };
    match status {
        Ok(StatusCode::OK) => ExitCode::SUCCESS,
        Ok(status) => {
            print_error(format_args!("not ready: {status}"));
            ExitCode::FAILURE
        }
        Err(error) => {
            print_error(format_args!("not ready: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Requests `/ready` from the ingest port. Without the `edge` role it uses the admin port or, if that is disabled, the
/// control socket. If the chosen port uses TLS, it also uses the control socket: whether this command trusts the
/// certificate is unrelated to the node's health.
async fn ready(config: &Config) -> Result<StatusCode, RequestError> {
    let tcp = |ip, port| TcpStream::connect(SocketAddr::new(reachable(ip), port));
    let (http, admin) = (&config.http, &config.admin);
    let answer = if config.has_role(Role::Edge) && http.tls.cert_file.is_none() {
        let connection = connected(tcp(http.ip, http.port)).await?;
        send_empty(connection, Method::GET, "/ready", LIMIT).await?
    } else if !config.has_role(Role::Edge) && admin.enabled && admin.tls.cert_file.is_none() {
        let connection = connected(tcp(admin.ip, admin.port)).await?;
        send_empty(connection, Method::GET, "/ready", LIMIT).await?
    } else {
        let connection = connected(UnixStream::connect(config.control_socket())).await?;
        send_empty(connection, Method::GET, "/ready", LIMIT).await?
    };
    Ok(answer.status())
}

async fn connected<T>(
    connecting: impl Future<Output = std::io::Result<T>>,
) -> Result<T, RequestError> {
    let connected = tokio::time::timeout(LIMIT, connecting).await;
    let connected = connected.map_err(|_| RequestError::Timeout(LIMIT))?;
    connected.map_err(|error| RequestError::Broken(error.to_string()))
}

/// Returns the address at which this machine can reach a listener bound to `ip`.
fn reachable(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(ip) if ip.is_unspecified() => IpAddr::V4(Ipv4Addr::LOCALHOST),
        IpAddr::V6(ip) if ip.is_unspecified() => IpAddr::V6(Ipv6Addr::LOCALHOST),
        IpAddr::V4(_) | IpAddr::V6(_) => ip,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listener_on_every_address_is_asked_on_loopback() {
        for (listening, asked) in [
            ("0.0.0.0", "127.0.0.1"),
            ("::", "::1"),
            ("10.0.0.1", "10.0.0.1"),
            ("fd00::1", "fd00::1"),
        ] {
            assert_eq!(reachable(listening.parse().unwrap()).to_string(), asked);
        }
    }
}
