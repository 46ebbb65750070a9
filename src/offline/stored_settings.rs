//! Finds the stored sources and rate limits that a node would not apply as written, for `ankusa migrate`. It decodes and
//! builds them as a boot does.

use std::sync::Arc;

use ankusa_actors::model::keys::{RateLimitKey, SourceKey};
use ankusa_actors::model::rate_limit::TenantLimit;
use ankusa_actors::model::stored_secrets::decrypt;
use ankusa_actors::model::stored_source::SourceName;
use ankusa_actors::ports::Clock;
use ankusa_actors::sources::{BuildSource, decode_stored};

use crate::config::{Config, SourceStoreType};
use crate::host::HostClock;
use crate::node::SetupError;
use crate::node::boot::keys;
use crate::node::open::upgrade::SettingRows;
use crate::sources::SourceRules;

/// Returns one warning for each source or limit that has a problem.
///
/// # Errors
/// The configuration lacks something that the check needs.
pub(crate) async fn warnings(
    config: &Config,
    rows: &SettingRows,
) -> Result<Vec<String>, SetupError> {
    // Check the rate limits, and collect the sources.
    let mut sources = Vec::new();
    let mut warnings = Vec::new();
    for (key, value) in rows {
        if let Some(SourceKey { tenant, name }) = SourceKey::decode(key) {
            sources.extend(SourceName::new(tenant, name).map(|name| (name, value.as_slice())));
        } else if let Some(RateLimitKey(tenant)) = RateLimitKey::decode(key) {
            warnings.extend(limit_warning(tenant, value));
        }
    }

    if sources.is_empty() {
        return Ok(warnings);
    }
    if config.source_store.kind != SourceStoreType::Persistent {
        warnings.push(format!(
            "the stored sources ({}) are not used unless source_store.type is persistent",
            sources.len()
        ));
        return Ok(warnings);
    }

    // Loading the keys can run `secrets.kek_provider`, so do it only if a source needs them.
    let is_encrypted = sources.iter().any(|(_, value)| decrypt(value, None).is_err());
    let keyring = if is_encrypted { keys::load(&config.secrets).await?.keys } else { None };
    let clock: Arc<dyn Clock> = Arc::new(HostClock);
    let rules = SourceRules::new(config, &clock)?;

    for (name, value) in sources {
        let id = name.source_id();
        match decrypt(value, keyring.as_ref()) {
            Ok(row) => {
                if let Some(why) = source_problems(&rules, &name, &row.json) {
                    warnings.push(format!(
                        "source {id} is unusable, and its hooks get 503 until it is put again: {why}"
                    ));
                }
            }
            Err(reason) => warnings.push(format!(
                "source {id} has a secret that cannot be decrypted ({reason}); set secrets.kek to the key that \
                 encrypted it"
            )),
        }
    }
    Ok(warnings)
}

fn limit_warning(tenant: &str, value: &[u8]) -> Option<String> {
    let problems = TenantLimit::stored_problems(value);
    if problems.is_empty() {
        return None;
    }

    let tenant = tenant.escape_debug();
    let effect = if TenantLimit::stored(value).is_some() {
        "is not applied as written"
    } else {
        "is invalid, so a node with the role edge does not start"
    };
    Some(format!("the rate limit of tenant {tenant} {effect}: {}", problems.join("; ")))
}

/// Describes the reasons that a stored source cannot be built.
fn source_problems(rules: &SourceRules, name: &SourceName, json: &[u8]) -> Option<String> {
    let spec = match decode_stored(rules, name, json) {
        Ok(spec) => spec,
        Err(problem) => return Some(problem),
    };
    let first = rules.build(&name.source_id(), &spec).err()?;

    // A build stops at its first error. A check finds the others.
    let mut errors = Vec::new();
    rules.check("", &spec, &mut errors);
    let others = errors.iter().map(ToString::to_string).filter(|error| *error != first);
    Some(others.fold(first.clone(), |all, error| format!("{all}; {error}")))
}
