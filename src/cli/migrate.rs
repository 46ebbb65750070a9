//! `ankusa migrate`: brings a stopped node's store up to date, as its next boot would.

use std::process::ExitCode;

use ankusa_actors::migrate::Step;
use ankusa_actors::model::backup::CURRENT;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::model::ops::STORE_FORMAT;
use ankusa_actors::ports::{Engine, OpenError};
use clap::Args;
use serde_json::{Map, Value, json};

use super::node_user::Opens;
use super::{ConfigFile, print_error, print_result, run_offline, run_to_completion};
use crate::config::{Config, Needs};
use crate::node::open::upgrade::{Upgraded, not_imported};
use crate::node::open::{Opened, Purpose, open, store_path};
use crate::offline::{CommandError, stored_settings};
use crate::telemetry;

#[derive(Debug, Args)]
pub(super) struct MigrateArgs {
    #[command(flatten)]
    config: ConfigFile,
    /// Check the store and list the steps, without changing any file
    #[arg(long)]
    dry_run: bool,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &MigrateArgs) -> ExitCode {
    let config = match args.config.load_to_write(Needs::Migration, Opens::Own) {
        Ok(config) => config,
        Err(code) => return code,
    };
    telemetry::logs::start(&config.log);

    match migrate(&config, args.dry_run) {
        Ok((done, warnings)) if args.json => {
            print_result(&format!("{}\n", to_json(&done, &warnings, args.dry_run)))
        }
        Ok((done, warnings)) => print_result(&to_text(&done, &warnings, args.dry_run)),
        Err(why) => {
            print_error(why);
            ExitCode::FAILURE
        }
    }
}

/// Returns the result and its warnings.
fn migrate(config: &Config, dry_run: bool) -> Result<(Upgraded, Vec<String>), CommandError> {
    let purpose = if dry_run { Purpose::Inspect } else { Purpose::Migrate };
    let store = run_offline(open(config, &store_path(config), purpose))?;

    let settings = store.upgrade().stored_settings();
    let done = upgrade(&store, dry_run)?;
    let mut warnings = done.imported.warnings.clone();
    warnings.extend(done.ignored.iter().copied().map(not_imported));

    // Check the stored sources and rate limits. A store with a torn write can be read only after the upgrade has opened it.
    let settings = settings.or_else(|_| store.upgrade().stored_settings()).map_err(describe);
    let checked = settings.and_then(|rows| run_offline(stored_settings::warnings(config, &rows)));
    match checked {
        Ok(found) => warnings.extend(found),
        Err(why) => {
            warnings.push(format!("the stored sources and rate limits were not checked: {why}"))
        }
    }
    Ok((done, warnings))
}

fn upgrade(store: &Opened, dry_run: bool) -> Result<Upgraded, CommandError> {
    let planned = store.upgrade().dry_run();
    let needs_open = match &planned {
        Ok(planned) => !planned.migrated.plan.steps.is_empty(),
        // Only an open can tell a torn write from corruption.
        Err(error) => error.class == FailureClass::Corruption,
    };
    if dry_run || !needs_open {
        return planned.map_err(describe);
    }

    let has_store = store.path().join(CURRENT).exists();
    let upgrade = async {
        let (kv, upgraded) = store.open_and_upgrade().await?;
        // `close` seals the store as cleanly closed. After a crash it must stay unsealed, so that the next boot still recounts it.
        let is_adopted = upgraded.migrated.plan.steps.contains(&Step::Adopt);
        if store.last_open().closed_cleanly || is_adopted {
            store.close(kv).await;
        }
        Ok(upgraded)
    };
    let mut done = run_to_completion(upgrade)?.map_err(describe)?;

    // An import creates a store of format 1, but there was none before.
    if !has_store {
        done.migrated.plan.format = None;
    }
    Ok(done)
}

fn describe(error: OpenError) -> CommandError {
    CommandError::of_engine(error, None)
}

fn to_json(done: &Upgraded, warnings: &[String], dry_run: bool) -> Value {
    let Upgraded { imported, migrated, .. } = done;
    let records =
        imported.records.iter().map(|(file, count)| (file.name().to_owned(), json!(count)));
    json!({
        "dry_run": dry_run,
        "from_format": migrated.plan.format,
        "to_format": STORE_FORMAT,
        "imported": records.collect::<Map<_, _>>(),
        "steps": migrated.plan.steps.iter().map(|step| step.name()).collect::<Vec<_>>(),
        "unbound_deliveries": (!dry_run).then_some(migrated.unbound),
        "counters_corrected": (!dry_run).then_some(migrated.counters_corrected),
        "warnings": warnings,
    })
}

fn to_text(done: &Upgraded, warnings: &[String], dry_run: bool) -> String {
    let Upgraded { imported, migrated, .. } = done;
    let mut lines = Vec::new();
    for (file, count) in &imported.records {
        lines.push(format!("import    {}: {count} records", file.path()));
    }
    for step in &migrated.plan.steps {
        lines.push(format!("{:<9} {}", step.name(), step.effect()));
    }
    lines.extend(warnings.iter().map(|warning| format!("warning: {warning}")));

    let from = match migrated.plan.format {
        Some(format) => format!("format {format}"),
        None => "0.3 files".to_owned(),
    };
    lines.push(if migrated.plan.steps.is_empty() {
        format!("The store is up to date (format {STORE_FORMAT}).")
    } else if dry_run {
        format!("Would migrate from {from} to format {STORE_FORMAT}. Nothing was changed.")
    } else {
        format!("Migrated from {from} to format {STORE_FORMAT}.")
    });
    lines.join("\n") + "\n"
}
