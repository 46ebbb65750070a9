//! Finding the control socket and connecting to it.

use std::io::{Error, ErrorKind};
use std::path::{Path, PathBuf};

use tokio::net::UnixStream;

use super::super::{ConfigFile, demo, print_error};
use super::error::{ClientError, CtlError};
use crate::config::{Config, ConfigErrors, Environment};
use crate::node::boot::origin::{self, Origin};

/// Returns the socket of the configured node. A file that the user named must exist, or a typo would select another node.
///
/// Without a named or a default file, the first of these applies:
/// 1. The socket of `./ankusa.yml`, if it exists.
/// 2. The socket of the defaults and the environment, if it exists or there is no `./ankusa.yml`.
/// 3. The socket of `./ankusa.yml`.
///
/// If no node runs at that socket, a running `ankusa demo` takes its place. A note then prevents that its health is
/// taken for that of a stopped node.
pub(in crate::cli) fn path(file: &ConfigFile) -> Result<PathBuf, CtlError> {
    let locate = |path: &Path| Config::locate_socket(path, &Environment::of_the_process());
    let exists = |socket: &Result<PathBuf, _>| socket.as_ref().is_ok_and(|path| path.exists());

    let mut socket =
        locate(file.path()).or_else(|errors| origin_despite(errors, file).map(|node| node.socket));
    if file.lacks_default() && !exists(&socket) {
        // An empty file has the defaults.
        let of_defaults = locate(Path::new("/dev/null"));
        if !file.path().exists() || exists(&of_defaults) {
            socket = of_defaults;
        }
    }

    if file.lacks_default()
        && let Some(of_demo) = demo::control_socket().filter(|path| is_served(path))
        && !socket.as_deref().is_ok_and(is_served)
    {
        print_error("note: using the demo, because no other node of this directory is running");
        return Ok(of_demo);
    }

    socket.map_err(|errors| {
        format!("cannot determine the control socket's path; specify it with --socket\n{errors}")
            .into()
    })
}

/// The file of a socket remains after its node was killed.
fn is_served(socket: &Path) -> bool {
    std::os::unix::net::UnixStream::connect(socket).is_ok()
}

/// Returns the node that was started from a file that is now invalid, and prints the errors as a warning.
pub(in crate::cli) fn origin_despite(
    errors: ConfigErrors,
    file: &ConfigFile,
) -> Result<Origin, ConfigErrors> {
    let Some(node) = origin::find(file.path()) else { return Err(errors) };
    let path = file.path().display();
    print_error(format_args!(
        "warning: cannot load {path}; using the node that was started from it\n{errors}"
    ));
    Ok(node)
}

pub(in crate::cli) async fn connect(path: &Path) -> Result<UnixStream, ClientError> {
    let connected = UnixStream::connect(path).await;
    connected.map_err(|cause| ClientError::NoSocket { path: path.display().to_string(), cause })
}

pub(super) fn connect_error(at: &str, error: &Error) -> String {
    let is = |kind| error.kind() == kind;
    if is(ErrorKind::NotFound) {
        format!("no control socket at {at}: is the node running? Use --socket for another path")
    } else if is(ErrorKind::ConnectionRefused) {
        format!("connection refused at {at}: the node that created this socket is not running")
    } else if is(ErrorKind::PermissionDenied) {
        format!("permission denied for {at}: run this as the node's user")
    } else {
        format!("cannot connect to {at}: {error}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_keeps_one_from_connecting_is_told_with_the_way_out() {
        let told = |kind: ErrorKind| connect_error("/s", &Error::from(kind));
        let denied = "permission denied for /s: run this as the node's user";
        assert_eq!(told(ErrorKind::PermissionDenied), denied);
        assert_eq!(told(ErrorKind::TimedOut), "cannot connect to /s: timed out");
    }
}
