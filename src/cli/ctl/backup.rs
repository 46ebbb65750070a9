//! `ankusa ctl backup`.

use std::process::ExitCode;

use ankusa_actors::api::backup::{
    BackUpNow, BackUpNowQuery, BackupRunLine, DiscardBackups, DiscardBackupsQuery, GetBackup,
    ListBackups, MAX_KEEP_MS, TakeOverBackups, VerifyBackups,
};
use ankusa_actors::api::{JobEnd, Lines, Operation};
use ankusa_actors::backup::{BackupList, ListedBackup, Progress};
use ankusa_actors::model::backup::BackupId;
use ankusa_actors::model::input::duration_ms;
use clap::Subcommand;
use indicatif::ProgressBar;
use serde_json::json;

use super::super::backup::{bytes_bar, parse_id, show_list, show_verification};
use super::super::print_remark;
use super::call::{ApiCall, JOB_TIMEOUT};
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs, counted};
use super::error::CtlError;
use super::job_lines::last_line;
use super::render::{self, OutputShape};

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

fn parse_keep(text: &str) -> Result<u64, String> {
    let keep_ms = duration_ms(text)?;
    if !(1..=MAX_KEEP_MS).contains(&keep_ms) {
        return Err(format!("{text:?} must be more than 0 and at most 1000d"));
    }
    Ok(keep_ms)
}

pub(super) async fn run(
    client: &NodeClient,
    verb: &BackupVerb,
    json: bool,
) -> Result<ExitCode, CtlError> {
    match verb {
        BackupVerb::Now { keep } => {
            let call = ApiCall::<BackUpNow>::new().query(&BackUpNowQuery { keep_ms: *keep });
            back_up(client, call, json).await
        }
        BackupVerb::Status => {
            ApiCall::<GetBackup>::new().show(client, OutputShape::Facts, json).await
        }
        BackupVerb::List => Ok(show_list(&list(client).await?, json)),
        BackupVerb::Verify => verify(client, json).await,
        BackupVerb::TakeOver { confirm } => {
            let action =
                "make this store the current one, and end the backups of every other copy of it";
            if confirm.needs_plan()
                && let Some(code) = confirm.decide(client, json, ActionPlan::new(action, json!({})))
            {
                return Ok(code);
            }
            back_up(client, ApiCall::<TakeOverBackups>::new(), json).await
        }
        BackupVerb::Discard { ids, confirm, .. } => discard(client, ids, confirm, json).await,
    }
}

async fn list(client: &NodeClient) -> Result<BackupList, CtlError> {
    Ok(ApiCall::<ListBackups>::new().timeout(JOB_TIMEOUT).fetch(client).await?.into_typed())
}

async fn back_up<O: Operation<Response = Lines<BackupRunLine>>>(
    client: &NodeClient,
    call: ApiCall<O>,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let bar = bytes_bar("uploading");
    let last = last_line(client, call, |line| &line.end, move |line| draw(&bar, line.progress));
    let last = last.await?;

    let run = last.run.as_ref().ok_or_else(|| failure(&last.end, json))?;
    Ok(render::print(run, OutputShape::Facts, json))
}

async fn verify(client: &NodeClient, json: bool) -> Result<ExitCode, CtlError> {
    let bar = bytes_bar("verifying");
    let call = ApiCall::<VerifyBackups>::new();
    let last = last_line(client, call, |line| &line.end, move |line| draw(&bar, line.progress));
    let last = last.await?;

    let results = last.results.as_ref().ok_or_else(|| failure(&last.end, json))?;
    Ok(show_verification(results, json))
}

/// Without `ids`, it discards every diverged backup.
async fn discard(
    client: &NodeClient,
    ids: &[BackupId],
    confirm: &ConfirmArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    // The plan is made also if it is not shown, because it checks the ids.
    let plan = discard_plan(list(client).await?.backups, ids)?;
    if confirm.needs_plan()
        && let Some(code) = confirm.decide(client, json, plan)
    {
        return Ok(code);
    }

    let named = Vec::from_iter(ids.iter().map(BackupId::to_string)).join(",");
    let query = DiscardBackupsQuery { ids: if ids.is_empty() { "all".to_owned() } else { named } };
    let call = ApiCall::<DiscardBackups>::new().query(&query);
    let bar = bytes_bar("uploading");
    let last = last_line(client, call, |line| &line.end, move |line| draw(&bar, line.progress));
    let last = last.await?;

    let discarded = last.discarded.as_ref().ok_or_else(|| failure(&last.end, json))?;
    let key = if json { "discarded" } else { "discarded backups" };
    Ok(render::print(&json!({key: discarded}), OutputShape::Rows(key), json))
}

fn discard_plan(mut backups: Vec<ListedBackup>, ids: &[BackupId]) -> Result<ActionPlan, CtlError> {
    backups.retain(|backup| backup.diverged && (ids.is_empty() || ids.contains(&backup.id)));
    if let Some(id) = ids.iter().find(|id| backups.iter().all(|backup| backup.id != **id)) {
        return Err(CtlError::Other(format!(
            "{id} is not a diverged backup in a target that can be listed, so nothing was deleted; \
             see `ankusa ctl backup list`"
        )));
    }

    let action = format!("delete {}", counted(backups.len() as u64, "diverged backup"));
    Ok(ActionPlan::new(action, json!({"backups": backups})))
}

fn draw(bar: &ProgressBar, progress: Progress) {
    bar.set_length(progress.bytes_total);
    bar.set_position(progress.bytes_done);
}

/// Returns the error in a job's last line. With `json`, it is also printed as the result.
fn failure(end: &JobEnd, json: bool) -> CtlError {
    if json {
        print_remark(&format!("{}\n", json!(end)));
    }
    render::printable(end.message.as_deref().unwrap_or_default()).into()
}
