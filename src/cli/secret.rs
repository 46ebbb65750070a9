//! `ankusa secret`.

use std::process::ExitCode;

use aws_lc_rs::error::Unspecified;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;

use super::{print_error, print_result};

/// Standard Webhooks specifies keys of 24 to 64 bytes.
const KEY_BYTES: usize = 32;

pub(super) const NO_RANDOMNESS: &str = "cannot read random bytes from the operating system";

#[derive(Debug, Subcommand)]
pub(super) enum SecretCommand {
    /// Print a random secret for a sink, in the whsec_ form that the Standard Webhooks libraries accept
    New,
}

pub(super) fn run(SecretCommand::New: &SecretCommand) -> ExitCode {
    let Ok(secret) = whsec() else {
        print_error(NO_RANDOMNESS);
        return ExitCode::FAILURE;
    };
    print_result(&format!("{secret}\n"))
}

pub(super) fn whsec() -> Result<String, Unspecified> {
    Ok(format!("whsec_{}", STANDARD.encode(random_key()?)))
}

pub(super) fn random_key() -> Result<[u8; KEY_BYTES], Unspecified> {
    let mut key = [0; KEY_BYTES];
    aws_lc_rs::rand::fill(&mut key).map(|()| key)
}
