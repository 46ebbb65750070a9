//! The defaults of the node's own keys that depend on other keys. A written value wins over each of them.

use ankusa_actors::model::retry::RetryPolicy;
use figment::Figment;

use super::shape::{is_null, text::flag_of};
use crate::config::error::Findings;
use crate::config::schema::{ARCHIVE, HISTORY};
use crate::config::sections::{intake, wal};
use crate::config::{ClientAuth, Config, Role, SourceStoreType, WalType};

/// Applies these defaults. `written` has the file and the variables, without the layer of defaults.
pub(super) fn apply(config: &mut Config, written: &Figment, findings: &mut Findings) {
    config.http.max_body_bytes_is_set = written.contains("http.max_body_bytes");
    config.attempt_timeout_is_set = written.contains("dispatch.attempt_timeout_ms");
    config.storage.is_set = written.contains("storage");

    // The layer of defaults lacks this optional section.
    if let Some(pull) = &mut config.pull
        && !written.contains("pull.tls.client_auth")
    {
        pull.tls.client_auth = ClientAuth::Required;
    }

    if config.source_store.url.is_some() && !written.contains("source_store.type") {
        config.source_store.kind = SourceStoreType::Redis;
    }

    enable_configured_copies(config, written);
    intake::add_bucket_defaults(config, written);
    drop_unused_parts(config, written, findings);
    yield_to_written_retries(config, written);
}

/// Turns on the intake log and the backups if the file configures them.
fn enable_configured_copies(config: &mut Config, written: &Figment) {
    // A section whose keys are all commented out parses as null.
    let has_value = |key| written.find_value(key).is_ok_and(|value| !is_null(&value));

    if (has_value("intake.type") || has_value("intake.kafka")) && !written.contains("wal.type") {
        config.wal.kind = WalType::Dual;
    }
    if !written.contains("backup.enabled") {
        config.backup.enabled = has_value("backup") || config.wal.kind == WalType::Dual;
    }
}

/// Turns off the archive if the file asks for that, and the parts that need a queue if the node has none.
fn drop_unused_parts(config: &mut Config, written: &Figment, findings: &mut Findings) {
    let has_written_roles = written.contains("node.roles");
    if written.find_value(ARCHIVE).is_ok_and(|archive| flag_of(&archive) == Some(false)) {
        if !has_written_roles {
            config.node.roles.remove(&Role::Storage);
        } else if config.has_role(Role::Storage) {
            findings.warn(ARCHIVE, "has no effect: node.roles includes storage");
        }
    }
    wal::drop_queue_roles(config, has_written_roles, findings);

    let has_queue = config.has_store() && config.direct().is_none();
    if !has_queue && !written.contains(HISTORY) {
        config.history = None;
    }
}

/// Removes the defaults of `dispatch.retry` that would override a written key.
fn yield_to_written_retries(config: &mut Config, written: &Figment) {
    let is_written = |name| written.contains(format!("dispatch.retry.{name}"));

    // Written waits apply to every failure.
    if (is_written("base_ms") || is_written("max_ms")) && !is_written("slow_repeats") {
        config.dispatch.retry.slow_repeats = false;
    }

    // The default time limit must not end the retries before the attempts or the waits that the file asks for.
    let max_attempts = RetryPolicy::default().max_attempts;
    let waits_ms = RetryPolicy { max_attempts, ..config.dispatch.retry.into() }.horizon_ms();
    let outlasts_limit =
        config.dispatch.retry.max_elapsed_ms.is_some_and(|limit_ms| waits_ms > limit_ms);
    config.retry_max_elapsed_is_set = is_written("max_elapsed_ms");
    if !config.retry_max_elapsed_is_set && (is_written("max_attempts") || outlasts_limit) {
        config.dispatch.retry.max_elapsed_ms = None;
    }

    // Without a time limit, the number of attempts ends the retries.
    if config.dispatch.retry.max_elapsed_ms.is_none() && !is_written("max_attempts") {
        config.dispatch.retry.max_attempts = max_attempts;
    }
}
