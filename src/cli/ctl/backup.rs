//! `ankusa ctl backup`.

use std::process::ExitCode;

use ankusa_actors::model::backup::BackupId;
use ankusa_actors::model::input::duration_ms;
use clap::Subcommand;
use hyper::Method;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::super::backup::{bytes_bar, parse_id, show, show_list, show_verification};
use super::super::{print_remark, print_result};
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs, counted};
use super::jobs::{last_line, object, request};
use super::render;
use super::reply::{self, Reply, number};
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
        confirm: ConfirmArgs,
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
        confirm: ConfirmArgs,
    },
}

/// A row of `/v1/backup/list`.
#[derive(Deserialize)]
struct Listed {
    id: BackupId,
    #[serde(default)]
    diverged: bool,
}

fn parse_keep(text: &str) -> Result<u64, String> {
    let keep_ms = duration_ms(text)?;
    if !(1..=MAX_KEEP_MS).contains(&keep_ms) {
        return Err(format!("{text:?} must be more than 0 and at most 1000d"));
    }
    Ok(keep_ms)
}

impl BackupVerb {
    /// Returns the method and the target of the verb's request.
    fn request(&self) -> (Method, String) {
        match self {
            Self::Now { keep: None } => (Method::POST, "/v1/backup/now".to_owned()),
            Self::Now { keep: Some(keep_ms) } => {
                (Method::POST, format!("/v1/backup/now?keep_ms={keep_ms}"))
            }
            Self::Status => (Method::GET, "/v1/backup".to_owned()),
            Self::List => (Method::GET, "/v1/backup/list".to_owned()),
            Self::Verify => (Method::POST, "/v1/backup/verify".to_owned()),
            Self::TakeOver { .. } => (Method::POST, "/v1/backup/take-over".to_owned()),
            Self::Discard { ids, all, .. } => {
                let ids = ids.iter().map(BackupId::to_string).collect::<Vec<_>>().join(",");
                let ids = if *all { "all" } else { &ids };
                (Method::POST, format!("/v1/backup/discard?ids={ids}"))
            }
        }
    }

    /// Returns the label of the progress bar, if the response is the lines of a job.
    const fn activity(&self) -> Option<&'static str> {
        match self {
            Self::Now { .. } | Self::TakeOver { .. } | Self::Discard { .. } => Some("uploading"),
            Self::Verify => Some("verifying"),
            Self::Status | Self::List => None,
        }
    }
}

/// Returns the exit code if the verb must not proceed.
async fn confirm(
    client: &NodeClient,
    verb: &BackupVerb,
    json: bool,
) -> Result<Option<ExitCode>, String> {
    match verb {
        BackupVerb::TakeOver { confirm } => {
            let action =
                "make this store the current one, and end the backups of every other copy of it";
            confirm.check(client, json, async || Ok(ActionPlan::new(action, json!({})))).await
        }
        BackupVerb::Discard { ids, confirm, .. } => {
            let Some(listed) = request(client, Method::GET, "/v1/backup/list", json).await? else {
                return Ok(Some(ExitCode::FAILURE));
            };
            // The plan is made also if it is not shown, because it checks the ids.
            let plan = discard_plan(&Value::Object(object(listed).await?), ids)?;
            confirm.check(client, json, async || Ok(plan)).await
        }
        BackupVerb::Now { .. } | BackupVerb::Status | BackupVerb::List | BackupVerb::Verify => {
            Ok(None)
        }
    }
}

/// Selects the backups to discard from the list. Without `ids`, it is every diverged one.
fn discard_plan(listed: &Value, ids: &[BackupId]) -> Result<ActionPlan, String> {
    let mut diverged: Vec<Reply<Listed>> = reply::read(&listed["backups"])?;
    diverged.retain(|row| row.diverged && (ids.is_empty() || ids.contains(&row.id)));
    if let Some(id) = ids.iter().find(|id| diverged.iter().all(|row| row.id != **id)) {
        return Err(format!(
            "{id} is not a diverged backup in a target that can be listed, so nothing was deleted; \
             see `ankusa ctl backup list`"
        ));
    }

    let action = format!("delete {}", counted(diverged.len() as u64, "diverged backup"));
    Ok(ActionPlan::new(action, json!({"backups": diverged})))
}

pub(super) async fn run(
    client: &NodeClient,
    verb: &BackupVerb,
    json: bool,
) -> Result<ExitCode, String> {
    if let Some(code) = confirm(client, verb, json).await? {
        return Ok(code);
    }

    let (method, target) = verb.request();
    let Some(response) = request(client, method, &target, json).await? else {
        return Ok(ExitCode::FAILURE);
    };
    let mut report = match verb.activity().map(bytes_bar) {
        None => object(response).await?,
        Some(bar) => {
            let draw = |line: &Map<String, Value>| {
                bar.set_length(number(line, "bytes_total"));
                bar.set_position(number(line, "bytes_done"));
            };
            last_line(response, draw).await?
        }
    };
    report.retain(|name, _| !["bytes_done", "bytes_total", "done"].contains(&name.as_str()));
    let report = Value::Object(report);

    // A job reports a failure in its last line, after the status has been sent.
    if report.get("error").is_some() {
        if json {
            print_remark(&format!("{report}\n"));
        }
        return Err(render::cell(&report["message"]));
    }

    Ok(match verb {
        BackupVerb::Discard { .. } if !json => print_result(&super::table(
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
