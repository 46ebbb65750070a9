//! `ankusa ctl backup`.

use std::process::ExitCode;

use ankusa_actors::model::backup::BackupId;
use ankusa_actors::model::input::duration_ms;
use clap::Subcommand;
use hyper::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use super::super::backup::{bytes_bar, parse_id, show, show_list, show_verification};
use super::super::print;
use super::client::Client;
use super::confirm::{Confirm, Plan, counted};
use super::jobs::{last_line, object, request};
use super::render;
use super::reply::{self, Reply};
use crate::config::sections::backup::MAX_KEEP_MS;

#[derive(Debug, Subcommand)]
pub(super) enum BackupVerb {
    /// Take a backup that includes every hook accepted so far, and wait for it
    Now {
        /// Keep this backup for at least this time, such as 12h or 7d. At most 1000d
        #[arg(long, value_name = "DURATION", value_parser = parse_keep)]
        keep: Option<u64>,
    },
    /// Show the age of the last backup, the last error and the last verifications
    Status,
    /// List the backups in each target, newest first
    List,
    /// Read the latest backup of each target and check its signature and every checksum. Exits 1 if a check fails
    Verify,
    /// Make this node's store the current one, and take a backup. The store that was current takes no more backups; its existing ones stay, as diverged
    TakeOver {
        #[command(flatten)]
        confirm: Confirm,
    },
    /// Permanently delete diverged backups. `ankusa drain --backup ID` delivers their hooks first. Exits 1 if an ID is not a diverged backup
    Discard {
        /// The backups, as `backup list` shows them
        #[arg(value_name = "ID", value_parser = parse_id, required_unless_present = "all")]
        ids: Vec<BackupId>,
        /// Every diverged backup
        #[arg(long, conflicts_with = "ids")]
        all: bool,
        #[command(flatten)]
        confirm: Confirm,
    },
}

#[derive(Deserialize)]
struct Listed {
    id: BackupId,
    #[serde(default)]
    diverged: bool,
}

fn parse_keep(text: &str) -> Result<u64, String> {
    let keep_ms = Some(duration_ms(text)?).filter(|ms| (1..=MAX_KEEP_MS).contains(ms));
    keep_ms.ok_or_else(|| format!("{text:?} must be more than 0 and at most 1000d"))
}

/// Returns the exit code if the verb must not proceed.
async fn confirm(
    client: &Client,
    verb: &BackupVerb,
    json: bool,
) -> Result<Option<ExitCode>, String> {
    match verb {
        BackupVerb::TakeOver { confirm } => {
            let action =
                "make this store the current one, and end the backups of every other copy of it";
            confirm.check(client, json, async || Ok(Plan::new(action, json!({})))).await
        }
        BackupVerb::Discard { ids, confirm, .. } => {
            let Some(listed) = request(client, Method::GET, "/v1/backup/list", json).await? else {
                return Ok(Some(ExitCode::FAILURE));
            };
            let listed = Value::Object(object(listed).await?);
            let mut diverged: Vec<Reply<Listed>> = reply::read(&listed["backups"])?;
            diverged.retain(|row| row.diverged && (ids.is_empty() || ids.contains(&row.id)));
            if let Some(id) = ids.iter().find(|id| diverged.iter().all(|row| row.id != **id)) {
                return Err(format!(
                    "{id} is not a diverged backup in a target that can be listed, so nothing was deleted; \
                     see `ankusa ctl backup list`"
                ));
            }
            let action = format!("delete {}", counted(diverged.len() as u64, "diverged backup"));
            let plan = Plan::new(action, json!({"backups": diverged}));
            confirm.check(client, json, async || Ok(plan)).await
        }
        BackupVerb::Now { .. } | BackupVerb::Status | BackupVerb::List | BackupVerb::Verify => {
            Ok(None)
        }
    }
}

pub(super) async fn run(
    client: &Client,
    verb: &BackupVerb,
    json: bool,
) -> Result<ExitCode, String> {
    if let Some(code) = confirm(client, verb, json).await? {
        return Ok(code);
    }
    let with_query;
    let (method, target, activity) = match verb {
        BackupVerb::TakeOver { .. } => (Method::POST, "/v1/backup/take-over", Some("uploading")),
        BackupVerb::Discard { ids, all, .. } => {
            let ids = ids.iter().map(BackupId::to_string).collect::<Vec<_>>().join(",");
            with_query = format!("/v1/backup/discard?ids={}", if *all { "all" } else { &ids });
            (Method::POST, with_query.as_str(), Some("uploading"))
        }
        BackupVerb::Now { keep: Some(keep_ms) } => {
            with_query = format!("/v1/backup/now?keep_ms={keep_ms}");
            (Method::POST, with_query.as_str(), Some("uploading"))
        }
        BackupVerb::Now { keep: None } => (Method::POST, "/v1/backup/now", Some("uploading")),
        BackupVerb::Status => (Method::GET, "/v1/backup", None),
        BackupVerb::List => (Method::GET, "/v1/backup/list", None),
        BackupVerb::Verify => (Method::POST, "/v1/backup/verify", Some("verifying")),
    };
    let Some(response) = request(client, method, target, json).await? else {
        return Ok(ExitCode::FAILURE);
    };
    let mut report = match activity.map(bytes_bar) {
        None => object(response).await?,
        Some(bar) => {
            let draw = |number: &dyn Fn(&str) -> u64| {
                bar.set_length(number("bytes_total"));
                bar.set_position(number("bytes_done"));
            };
            last_line(response, draw).await?
        }
    };
    report.retain(|name, _| !["bytes_done", "bytes_total", "done"].contains(&name.as_str()));
    let report = Value::Object(report);
    if report.get("error").is_some() {
        if json {
            show(&report, true);
        }
        return Err(render::cell(&report["message"]));
    }
    Ok(match verb {
        BackupVerb::Discard { .. } if !json => print(&super::table(
            "discarded backups",
            &json!({"discarded backups": report["discarded"]}),
        )),
        BackupVerb::Now { .. }
        | BackupVerb::Status
        | BackupVerb::TakeOver { .. }
        | BackupVerb::Discard { .. } => show(&report, json),
        BackupVerb::List => show_list(&report, json)?,
        BackupVerb::Verify => show_verification(&report, json)?,
    })
}
