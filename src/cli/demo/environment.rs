//! The variables that the demo runs with. The shell may have those of a real node, whose data the demo must not reach.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use crate::config::{Config, Environment};

/// The demo's data directory. It is in `ANKUSA_DATA_DIR`, which is the only writable place of the image, or else in the
/// working directory.
const DIRECTORY: &str = "ankusa-demo";

const DATA_DIR_VARIABLE: &str = "ANKUSA_DATA_DIR";

/// The variables that apply. Others could select a real bucket, real sources or real backups.
const PASSED: [&str; 6] = [
    "PORT",
    "ANKUSA_HTTP_PORT",
    "ANKUSA_ADMIN_PORT",
    "ANKUSA_ADMIN_IP",
    "ANKUSA_ADMIN_TOKEN",
    "ANKUSA_LOG_LEVEL",
];

/// Returns the demo's environment, for a process whose variables `lookup` returns.
pub(super) fn isolated(lookup: impl Fn(&'static str) -> Option<OsString>) -> Environment {
    let data_dir = PathBuf::from(lookup(DATA_DIR_VARIABLE).unwrap_or_default()).join(DIRECTORY);
    let passed = PASSED.into_iter().filter_map(|name| Some((name, lookup(name)?)));
    passed.chain([(DATA_DIR_VARIABLE, data_dir.into_os_string())]).collect()
}

/// Returns the control socket of a demo that was started with this process's directory and variables.
pub(in crate::cli) fn control_socket() -> Option<PathBuf> {
    // An empty file has the defaults, as the demo has for the keys of the socket.
    Config::locate_socket(Path::new("/dev/null"), &isolated(std::env::var_os)).ok()
}
