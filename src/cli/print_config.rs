//! `ankusa print-config`: prints the effective configuration, as `GET /v1/config` returns it.

use std::process::ExitCode;

use super::{ConfigFile, print_result};
use crate::config::redacted;

pub(super) fn run(file: &ConfigFile) -> ExitCode {
    match file.load() {
        Ok(config) => print_result(&format!("{:#}\n", redacted(&config))),
        Err(code) => code,
    }
}
