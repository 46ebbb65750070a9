//! Prepares the object stores of a tree: drops the unselected blocks, and fills in unset keys from cloud SDK variables.
//!
//! The values become part of the configuration, so the boot probe, the logs and `print-config` all see them.

use figment::value::{Dict, Value};
use serde::Deserialize;

use crate::blob::azure::AzureSpec;
use crate::blob::environment::Environment;
use crate::blob::gcs::GcsSpec;
use crate::blob::oci::{OciAuth, OciSpec};
use crate::blob::s3::S3Spec;
use crate::config::error::ConfigError;
use crate::config::key::{child, element};
use crate::config::sections::object_store::{STORES, of_azure};

/// Calls `visit` with each configured store and its key.
fn for_each_store(root: &mut Value, mut visit: impl FnMut(&str, &mut Dict)) {
    for pattern in STORES {
        let key = pattern.trim_end_matches("[]");
        match value_at(root, key) {
            Some(Value::Dict(_, store)) => visit(key, store),
            Some(Value::Array(_, stores)) => {
                for (at, store) in stores.iter_mut().enumerate() {
                    if let Value::Dict(_, store) = store {
                        visit(&element(key, at), store);
                    }
                }
            }
            _unset => {}
        }
    }
}

fn value_at<'v>(root: &'v mut Value, key: &str) -> Option<&'v mut Value> {
    let mut value = root;
    for name in key.split('.') {
        let Value::Dict(_, dict) = value else { return None };
        value = dict.get_mut(name)?;
    }
    Some(value)
}

/// Drops the unselected blocks from every store in a tree that has passed the schema. Also checks `type` and `sse`, for
/// which serde's errors would not name the offending key.
pub(super) fn select(root: &mut Value) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    for_each_store(root, |key, store| select_block(store, key, &mut errors));
    errors
}

fn select_block(store: &mut Dict, key: &str, errors: &mut Vec<ConfigError>) {
    let Some(kind) = store.get("type").and_then(Value::as_str).map(str::to_owned) else {
        errors.push(ConfigError::at(child(key, "type"), "is required"));
        return;
    };
    store.retain(|name, _| {
        !matches!(name, "local" | "s3" | "gcs" | "azure" | "oci") || name == kind
    });

    if let Some(Value::Dict(_, block)) = store.get(&kind)
        && let Some(Value::Dict(_, sse)) = block.get("sse")
    {
        check_sse(sse, &child(&child(key, &kind), "sse"), errors);
    }
}

fn check_sse(sse: &Dict, key: &str, errors: &mut Vec<ConfigError>) {
    let has_key_id = sse.contains_key("key_id");
    match sse.get("type").and_then(Value::as_str) {
        None => errors.push(ConfigError::at(child(key, "type"), "is required")),
        Some("kms") if !has_key_id => {
            errors.push(ConfigError::at(child(key, "key_id"), "is required with type kms"));
        }
        Some("aes256") if has_key_id => {
            errors.push(ConfigError::at(child(key, "key_id"), "is only valid with type kms"));
        }
        Some(_) => {}
    }
}

/// Fills in the unset keys of every store in a tree whose unselected blocks have been dropped.
pub(super) fn complete(root: &mut Value, environment: &Environment) -> Vec<ConfigError> {
    let mut errors = Vec::new();
    for_each_store(root, |key, store| {
        for (kind, block) in store {
            let Value::Dict(_, block) = block else { continue };
            if let Err(why) = complete_block(kind, block, environment) {
                errors.push(ConfigError::at(child(&child(key, kind), "endpoint"), why));
            }
        }
    });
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
        if let Ok(value) = value {
            block.insert(key.to_owned(), value);
        }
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
        "oci" if !has("auth") => {
            let Ok(spec) = OciSpec::deserialize(&written) else { return Ok(()) };
            // Released configurations use a complete API key even if they also have `key_id`.
            let api_key = [&spec.tenancy_ocid, &spec.user_ocid, &spec.key_fingerprint];
            if spec.key_id.is_some() && api_key.contains(&&None) {
                set("auth", Value::serialize(OciAuth::SessionToken));
            }
        }
        _other => {}
    }
    Ok(())
}
