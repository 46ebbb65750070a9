//! The effect of cloud SDK variables on object stores: values for unset keys, and warnings about ignored variables.
//!
//! The values become part of the configuration, so the boot probe, the logs and `print-config` all see them.

use figment::value::{Dict, Value};
use serde::Deserialize;

use super::Config;
use super::error::ConfigError;
use super::key::{child, element};
use super::object_stores::{Block, ObjectStore};
use super::schema::STORES;
use crate::blob::azure::{self, AzureSpec};
use crate::blob::environment::{CredentialReport, Environment};
use crate::blob::gcs::{self, GcsSpec};
use crate::blob::oci;
use crate::blob::s3::{self, S3Spec};

pub(super) const PROXY_VARIABLES: [&str; 6] =
    ["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy", "ALL_PROXY", "all_proxy"];

/// Fills in the unset keys of every store in a tree whose unselected blocks have been dropped.
pub(super) fn complete(root: &mut Value, environment: &Environment) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    for pattern in STORES {
        let key = pattern.trim_end_matches("[]");
        let found = key.split('.').try_fold(&mut *root, |value, name| {
            let Value::Dict(_, dict) = value else { return None };
            dict.get_mut(name)
        });
        let stores: Vec<(String, &mut Value)> = match found {
            Some(Value::Array(_, stores)) => {
                stores.iter_mut().enumerate().map(|(at, store)| (element(key, at), store)).collect()
            }
            store => store.map(|store| (key.to_owned(), store)).into_iter().collect(),
        };
        for (key, store) in stores {
            let Value::Dict(_, store) = store else { continue };
            for (kind, block) in store {
                let Value::Dict(_, block) = block else { continue };
                if let Err(why) = complete_block(kind, block, environment) {
                    errors.push(ConfigError::at(child(&child(&key, kind), "endpoint"), why));
                }
            }
        }
    }
    errors
}

/// A block that does not deserialize is skipped: the caller reports it.
///
/// # Errors
/// The endpoint from the environment is invalid.
fn complete_block(kind: &str, block: &mut Dict, environment: &Environment) -> Result<(), String> {
    let written = Value::from(block.clone());
    let has = |key: &str| written.find_ref(key).is_some();
    let mut set = |key: &str, value: Result<Value, figment::Error>| {
        block.extend(value.map(|value| (key.to_owned(), value)));
    };
    match kind {
        "s3" => {
            let Ok(mut spec) = S3Spec::deserialize(&written) else { return Ok(()) };
            spec.locate(has("region"), environment)?;
            set("region", Value::serialize(spec.region));
            set("region_is_inferred", Value::serialize(spec.region_is_inferred));
            set("endpoint", Value::serialize(spec.endpoint));
        }
        "gcs" if !has("auth") => {
            let Ok(spec) = GcsSpec::deserialize(&written) else { return Ok(()) };
            set("auth", Value::serialize(spec.inferred_auth(environment)));
        }
        "azure" if !has("auth") => {
            let Ok(spec) = AzureSpec::deserialize(&written) else { return Ok(()) };
            set("auth", Value::serialize(spec.inferred_auth(&of_azure(environment))));
        }
        _other => {}
    }
    Ok(())
}

pub(super) fn of_azure(environment: &Environment) -> azure::Environment {
    azure::Environment::of(|name| environment.get(name))
}

impl ObjectStore {
    /// Describes the credential source of a remote store.
    pub fn credentials(&self, environment: &Environment) -> Option<CredentialReport> {
        let mut report = match &self.block {
            Block::Local(_) => return None,
            Block::S3(spec) => s3::credentials::report(spec, environment),
            Block::Gcs(spec) => gcs::report(spec, environment),
            Block::Azure(spec) => azure::report(spec, &of_azure(environment)),
            Block::Oci(spec) => oci::report(spec),
        };
        if self.block.transport()?.proxy.is_none()
            && let Some((variable, _)) = environment.first(&PROXY_VARIABLES)
        {
            report.warnings.push(format!(
                "{variable} is ignored and connections are direct; set proxy: \"${{{variable}}}\" to use \
                 it, or proxy: \"\" to silence this warning"
            ));
        }
        Some(report)
    }
}

impl Config {
    /// Returns the warnings about the environment of each configured store, prefixed with the store's key.
    pub fn store_warnings(&self, environment: &super::Environment) -> Vec<String> {
        let (environment, mut warnings) = (environment.of_stores(), Vec::new());
        for named in self.object_stores() {
            let key = child(&named.key, named.store.block.as_str());
            let report = named.store.credentials(&environment);
            for text in report.into_iter().flat_map(|report| report.warnings) {
                let warning = format!("{key}: {text}");
                if !warnings.contains(&warning) {
                    warnings.push(warning);
                }
            }
        }
        warnings
    }
}
