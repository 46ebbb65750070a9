//! The values that `ankusa init` writes into the files of secrets.

use std::io;

use aws_lc_rs::error::Unspecified;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::cli::secret::{NO_RANDOMNESS, random_key, whsec};
use crate::sources::provider_block::{
    PLACEHOLDER_MARK, ProviderSource, SINK_SECRET, placeholder_key,
};

/// The variable of `secrets.kek`.
pub(super) const KEK: &str = "KEK";

/// Returns a value for a variable of the configuration that has these `sources`.
pub(super) fn fresh(variable: &str, sources: &[ProviderSource]) -> io::Result<String> {
    let value = generate(variable).map_err(|_| io::Error::other(NO_RANDOMNESS))?;

    // A placeholder stays random, so that it verifies no forged hook.
    let is_placeholder = !variable.ends_with("_VERIFY_TOKEN")
        && sources
            .iter()
            .any(|source| source.has_issued_secret() && source.variables().contains(&variable));
    if !is_placeholder {
        return Ok(value);
    }
    Ok(match value.strip_prefix("whsec_") {
        Some(key) => format!("whsec_{PLACEHOLDER_MARK}{key}"),
        None => format!("{PLACEHOLDER_MARK}{value}"),
    })
}

/// The end of the name selects the form.
fn generate(variable: &str) -> Result<String, Unspecified> {
    if variable == SINK_SECRET || variable.ends_with("_WHSEC") {
        whsec()
    } else if let Some(key) = placeholder_key(variable) {
        Ok(key.to_owned())
    } else if variable == KEK {
        Ok(STANDARD.encode(random_key()?))
    } else if variable.ends_with("_LOGIN") {
        let user = if variable.ends_with("OKTA_LOGIN") { "okta" } else { "hooks" };
        Ok(format!("{user}:{}", hex::encode(random_key()?)))
    } else {
        Ok(hex::encode(random_key()?))
    }
}
