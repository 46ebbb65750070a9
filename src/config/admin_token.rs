//! `ANKUSA_ADMIN_TOKEN`: a token for a container whose file has none.
//!
//! It applies only where the node would otherwise refuse to start, so it never changes a working setup.

use super::error::Findings;
use super::{Config, ConfigError, Environment, TokenConfig};

const VARIABLE: &str = "ANKUSA_ADMIN_TOKEN";

/// Shorter admin tokens can be guessed.
pub(crate) const MIN_TOKEN_BYTES: usize = 16;

/// Adds the token, or warns that it is ignored. `text` is the configuration file.
pub(super) fn apply(
    config: &mut Config,
    text: &str,
    environment: &Environment,
    findings: &mut Findings,
) -> Result<(), ConfigError> {
    let value = environment.get(VARIABLE);
    if matches!(value, Ok(None | Some(""))) || is_referenced(text) {
        return Ok(());
    }
    let admin = &mut config.admin;
    if !admin.tokens.is_empty() {
        findings.warn(VARIABLE, "is ignored: the file sets admin.tokens");
    } else if !admin.enabled {
        findings.warn(VARIABLE, "is ignored: admin.enabled is false");
    } else if admin.ip.is_loopback() {
        let text = "is ignored: admin.ip is loopback, so the admin port needs no token; to require one, set admin.tokens";
        findings.warn(VARIABLE, text);
    } else {
        let token = value.map_err(|text| ConfigError::at("environment", text))?;
        let token = token.unwrap_or_default().trim();
        if token.len() < MIN_TOKEN_BYTES {
            return Err(ConfigError::at(
                VARIABLE,
                format!("must be at least {MIN_TOKEN_BYTES} bytes long"),
            ));
        }
        let (name, scopes) = ("environment".to_owned(), vec!["*".to_owned()]);
        admin.tokens.push(TokenConfig { name, token: token.into(), scopes });
    }
    Ok(())
}

/// Whether a line other than a comment has a placeholder for exactly this variable.
fn is_referenced(text: &str) -> bool {
    let opening = format!("${{{VARIABLE}");
    let continues_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    lines.any(|line| line.split(&opening).skip(1).any(|rest| !rest.starts_with(continues_name)))
}
