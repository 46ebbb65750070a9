//! `ankusa check-config --production`: the points of the production checklist that need neither a person nor a connection.
//!
//! To add a point, add an `if` to [`node`] or [`source`]. Within a level, findings are printed in the order of their checks.

mod findings;
mod node;
mod secret;
mod source;

use std::path::Path;
use std::process::ExitCode;

use ankusa_actors::model::retry::Retries;
use ankusa_actors::model::units::DAY_MS;
use serde_json::json;

use self::findings::{Finding, Findings, Level};
use crate::cli::print_result;
use crate::config::key::child;
use crate::config::{Config, LifecycleConfig, Role, SourceStoreType, WalType};
use crate::sinks::SystemLookup;
use crate::sources::denied_workers;

/// Exits 1 if hooks could be lost. `text` is the file, as far as it can be read again.
pub(super) fn run(config: &Config, file: &Path, text: &str, json: bool) -> ExitCode {
    let mut findings = check(config, file, text);
    check_worker_names(config, &mut findings);

    let mut unchecked =
        vec!["the object stores: run `ankusa blob-check` and `ankusa backup rehearse`".to_owned()];
    unchecked.extend(node::check_old_versions(config, &mut findings));
    if config.source_store.kind != SourceStoreType::Static {
        unchecked.push("runtime sources".to_owned());
    }
    findings.all.sort_by_key(|finding| finding.level);
    let is_ok = !findings.has_loss();

    let report = if json {
        format!("{}\n", json!({"ok": is_ok, "findings": findings.all, "unchecked": unchecked}))
    } else {
        to_text(config, &findings, &unchecked)
    };
    let printed = print_result(&report);
    if is_ok { printed } else { ExitCode::FAILURE }
}

fn check(config: &Config, file: &Path, text: &str) -> Findings {
    let mut findings = Findings::default();
    node::check_host(config, &mut findings);
    node::check_directories(config, file, &mut findings);

    // These points concern only a node that queues hooks.
    if config.has_store() && config.wal.kind != WalType::None {
        node::check_durability(config, &mut findings);
        node::check_backups(config, &mut findings);
        node::check_object_stores(config, &mut findings);
        node::check_request_costs(config, &mut findings);
        node::check_retention(config, &mut findings);
        node::check_quarantine(config, &mut findings);
        if config.has_role(Role::Edge) && node::is_one_of_several(config, text) {
            node::check_several_nodes(config, &mut findings);
        }
    }

    for (id, spec) in &config.sources {
        source::check(config, &child("sources", id), spec, &mut findings);
    }
    if let Some(lifecycle) = &config.lifecycle {
        source::check_braces(LifecycleConfig::KEY, &lifecycle.sinks, &mut findings);
    }
    node::check_paging(config, text, &mut findings);
    node::check_access(config, text, &mut findings);
    findings
}

/// This is only advice, because the node's host may resolve a name differently.
fn check_worker_names(config: &Config, findings: &mut Findings) {
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return;
    };
    for worker in runtime.block_on(denied_workers::find(config, &SystemLookup, |_| true)) {
        findings.advice(&worker.key, worker.message);
    }
    // A lookup that has timed out is still running.
    runtime.shutdown_background();
}

fn to_text(config: &Config, findings: &Findings, unchecked: &[String]) -> String {
    let mut text = String::new();
    for Finding { level, key, message } in &findings.all {
        let level = if *level == Level::Loss { "LOSS" } else { "advice" };
        text += &format!("{level}: {key}: {message}\n");
    }

    if !findings.entries.is_empty() {
        text += "for the settings of `ankusa init`, merge these keys into their sections, check again, and reload or restart:\n";
        for (parent, entries) in &findings.entries {
            text += &format!("  {parent}: {{{}}}\n", entries.join(", "));
        }
    }
    for what in unchecked {
        text += &format!("not checked: {what}\n");
    }

    if findings.has_loss() {
        text += "not ready for production: hooks could be lost for each reason marked LOSS\n";
    } else {
        text += &format!("production OK: {}\n", super::summary(config));
    }
    text
}

fn outlasts_a_weekend(mut retries: Retries) -> bool {
    // A worker that is down does not run, so only the backoff applies.
    retries.slow_repeats = false;
    retries.horizon_ms() >= 2 * DAY_MS
}
