//! Loads the key-encryption keys, at a boot and for offline commands that decrypt. Nothing else runs `secrets.kek_provider`.
//!
//! The provider's output is never shown, not even its standard error: a client that fails may echo its credentials.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use ankusa_actors::edge::source_store::SecretsSetup;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};
use tracing::info;

use crate::config::SecretsConfig;
use crate::node::SetupError;

/// The maximum size of the provider's output, in bytes.
const MAX_OUTPUT_BYTES: u64 = 64 << 10;

#[derive(Debug, thiserror::Error)]
pub(crate) enum KekProviderError {
    #[error("is empty")]
    Empty,
    #[error("cannot start the command: {0}")]
    Start(#[source] io::Error),
    #[error("did not finish within secrets.kek_provider_timeout_ms ({0})")]
    Timeout(u64),
    #[error("cannot read the command's output: {0}")]
    Read(#[from] io::Error),
    #[error("printed more than {MAX_OUTPUT_BYTES} bytes")]
    TooLong,
    #[error("failed ({0}); its output is not shown, so run it yourself")]
    Failed(ExitStatus),
    /// It keeps no source error, because that would contain the output.
    #[error("printed binary data; print keys as base64")]
    Binary,
}

/// Returns the configured keys, and runs the provider if there is one.
///
/// # Errors
/// The provider failed, or printed something other than keys.
pub(crate) async fn load(config: &SecretsConfig) -> Result<SecretsSetup, SetupError> {
    let mut provided = None;
    if let Some(command) = config.provider_command() {
        provided = Some(run_provider(&command, config.kek_provider_timeout_ms).await?);
    }

    let keys = config.keyring(provided.as_deref())?;
    Ok(SecretsSetup { keys, allow_undecryptable: config.allow_undecryptable })
}

/// Like [`load`], and logs which encryption is active.
pub(super) async fn at_boot(config: &SecretsConfig) -> Result<SecretsSetup, SetupError> {
    let setup = load(config).await?;
    let origin = if config.kek_provider.is_some() { " from secrets.kek_provider" } else { "" };
    let secrets = match &setup.keys {
        Some(keys) => format!("envelope-encrypted with key {}{origin}", keys.current_id()),
        None => "are stored in plaintext (no secrets.kek is configured)".to_owned(),
    };
    info!("store files rely on volume encryption; secrets {secrets}");
    Ok(setup)
}

/// Runs the command within the timeout, and returns its standard output.
async fn run_provider(command: &[&str], timeout_ms: u64) -> Result<String, KekProviderError> {
    let (program, arguments) = command.split_first().ok_or(KekProviderError::Empty)?;
    let mut child = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        // A group of its own, so that a timeout also ends the programs that a shell has started.
        .process_group(0)
        .spawn()
        .map_err(KekProviderError::Start)?;

    let finished =
        tokio::time::timeout(Duration::from_millis(timeout_ms), read_output(&mut child)).await;

    // Only a child that has not been reaped has an id, so the group cannot be another process's.
    if let Some(group) = child.id().and_then(|id| Pid::from_raw(i32::try_from(id).ok()?)) {
        let _ = kill_process_group(group, Signal::KILL);
    }

    finished.unwrap_or(Err(KekProviderError::Timeout(timeout_ms)))
}

async fn read_output(child: &mut Child) -> Result<String, KekProviderError> {
    let mut bytes = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        stdout.take(MAX_OUTPUT_BYTES + 1).read_to_end(&mut bytes).await?;
    }
    if bytes.len() as u64 > MAX_OUTPUT_BYTES {
        return Err(KekProviderError::TooLong);
    }

    let status = child.wait().await?;
    if !status.success() {
        return Err(KekProviderError::Failed(status));
    }
    String::from_utf8(bytes).map_err(|_| KekProviderError::Binary)
}
