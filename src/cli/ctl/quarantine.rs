//! `ankusa ctl quarantine`.

use std::process::ExitCode;

use ankusa_actors::api::TimeText;
use ankusa_actors::api::bulk::{MAX_DELETE_LIMIT, StepQuery};
use ankusa_actors::api::quarantine::{
    ListQuarantine, PurgeQuarantine, PurgedQuarantine, QuarantineFilter, QuarantineList,
    QuarantinePurgeQuery, QuarantineQuery,
};
use clap::{Args, Subcommand};
use serde_json::json;

use super::super::print_error;
use super::call::{ApiCall, LONG_TIMEOUT};
use super::chunked::{Chunked, ChunkedRun};
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs, counted};
use super::error::CtlError;
use super::named::SelectedNames;
use super::render::OutputShape;
use super::replays::{JobArgs, release};
use super::reply::Reply;
use super::time::TimeArg;
use super::warn_of_no_effect;

#[derive(Debug, Subcommand)]
pub(super) enum QuarantineVerb {
    /// List quarantined hooks, newest first
    List(QuarantineListArgs),
    /// Verify quarantined hooks again with the current secrets, deliver those that pass, and wait until that is done
    Release(JobArgs),
    /// Permanently delete quarantined hooks, oldest first
    Purge(QuarantinePurgeArgs),
}

#[derive(Debug, Args)]
pub(super) struct QuarantineListArgs {
    /// List only this source's
    #[arg(long, value_name = "ID")]
    source: Option<String>,
    /// Select by the provider's event id, the hook id, or 6 or more characters of its start or end
    #[arg(long, value_name = "ID")]
    key: Option<String>,
    /// List only hooks received at or after this time, such as 2026-12-25T10:00Z or 2h
    #[arg(long, visible_alias = "from", value_name = "TIME", allow_hyphen_values = true)]
    since: Option<TimeArg>,
    /// List only hooks received up to this time
    #[arg(long, visible_alias = "to", value_name = "TIME", allow_hyphen_values = true)]
    until: Option<TimeArg>,
    /// Maximum number of hooks to list
    #[arg(long, default_value_t = 100, value_name = "N")]
    limit: u32,
}

#[derive(Debug, Args)]
pub(super) struct QuarantinePurgeArgs {
    /// Match only this source
    #[arg(long, value_name = "ID")]
    source: Option<String>,
    /// Match only the hook with this id, as `ctl quarantine list` shows it
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Match only hooks received at or after this time: 2026-12-25T10:00:00Z, 2026-12-25, an age such as 1h, or Unix milliseconds
    #[arg(long, visible_alias = "from", value_name = "TIME", allow_hyphen_values = true)]
    since: Option<TimeArg>,
    /// Match only hooks received up to this time, written like --since
    #[arg(long, visible_alias = "to", value_name = "TIME", allow_hyphen_values = true)]
    until: Option<TimeArg>,
    /// Maximum number of hooks to delete
    #[arg(long, default_value_t = 1_000, value_name = "N")]
    limit: u32,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

impl QuarantineVerb {
    pub(super) fn named(&self) -> SelectedNames<'_> {
        match self {
            Self::Release(job) => job.named(),
            Self::List(QuarantineListArgs { source, since, until, .. })
            | Self::Purge(QuarantinePurgeArgs { source, since, until, .. }) => {
                SelectedNames::of_hooks(source.as_deref(), None, None).during(*since, *until)
            }
        }
    }

    pub(super) async fn run(&self, client: &NodeClient, json: bool) -> Result<ExitCode, CtlError> {
        match self {
            Self::List(args) => list(client, args, json).await,
            Self::Release(job) => release(client, job, json).await,
            Self::Purge(args) => purge(client, args, json).await,
        }
    }
}

fn filter(
    source: Option<&String>,
    since: Option<TimeArg>,
    until: Option<TimeArg>,
) -> QuarantineFilter {
    QuarantineFilter {
        source_id: source.cloned(),
        since: since.map(TimeArg::text),
        until: until.map(TimeArg::text),
    }
}

async fn list(
    client: &NodeClient,
    args: &QuarantineListArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let filter = filter(args.source.as_ref(), args.since, args.until);
    let mut query =
        QuarantineQuery { filter, key: args.key.clone(), limit: Some(args.limit.into()) };
    let mut listed = ApiCall::<ListQuarantine>::new().query(&query).fetch(client).await?;

    // One request searches only some of the hooks for a key. The next begins with the millisecond in which it has stopped.
    while let Some(until) = listed.stopped_at.map(TimeText::of_ms)
        && query.filter.until.as_ref() != Some(&until)
    {
        query.filter.until = Some(until);
        let older = ApiCall::<ListQuarantine>::new().query(&query).fetch(client).await?;
        listed =
            Reply::substitute(joined(listed.into_typed(), older.into_typed(), args.limit as usize));
    }
    let printed = listed.print(OutputShape::Rows("entries"), json);

    // The hooks of one millisecond exceed the limits of a request.
    let Some(at) = listed.stopped_at else { return Ok(printed) };
    print_error(format_args!(
        "incomplete: older hooks were not searched; continue with --until {}",
        at.saturating_sub(1)
    ));
    Ok(if listed.entries.is_empty() { ExitCode::FAILURE } else { printed })
}

/// Appends the next page of a search, which can repeat the last hooks of `newer`.
fn joined(newer: QuarantineList, older: QuarantineList, limit: usize) -> QuarantineList {
    let mut entries = newer.entries;
    for entry in older.entries {
        if entries.iter().all(|known| known.id != entry.id) {
            entries.push(entry);
        }
    }

    let more = older.more || entries.len() > limit;
    entries.truncate(limit);
    QuarantineList { entries, more, stopped_at: older.stopped_at.filter(|_| !more) }
}

async fn purge(
    client: &NodeClient,
    args: &QuarantinePurgeArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let filter = filter(args.source.as_ref(), args.since, args.confirm.end(args.until));
    let call = |dry_run| {
        let query = QuarantinePurgeQuery {
            filter: filter.clone(),
            id: args.id.clone(),
            limit: Some(args.limit.into()),
            step: StepQuery { cursor: None, dry_run },
        };
        ApiCall::<PurgeQuarantine>::new().query(&query).timeout(LONG_TIMEOUT)
    };
    if args.confirm.needs_plan() {
        let PurgedQuarantine { deleted, bytes, .. } = call(true).fetch(client).await?.into_typed();
        let action = format!("permanently delete {}", counted(deleted, "quarantined hook"));
        let plan = ActionPlan::new(action, json!({"matched": deleted, "bytes": bytes}));
        if let Some(code) = args.confirm.decide(client, json, plan) {
            return Ok(code);
        }
    }

    let purged = call(false).fetch(client).await?;
    if purged.deleted == 0 {
        warn_of_no_effect("", "quarantined hook");
    }
    Ok(purged.print(OutputShape::Facts, json))
}

/// Returns the number of quarantined hooks that match. A purge selects the same ones as a release, and keeps none of them, so its
/// dry run counts them.
pub(super) async fn count(
    client: &NodeClient,
    filter: &QuarantineFilter,
    id: Option<&str>,
) -> Result<u64, CtlError> {
    let call = |step| {
        let (filter, id) = (filter.clone(), id.map(str::to_owned));
        ApiCall::<PurgeQuarantine>::new().query(&QuarantinePurgeQuery {
            filter,
            id,
            limit: Some(MAX_DELETE_LIMIT),
            step,
        })
    };
    Ok(ChunkedRun::dry(client).totals(call).await?.deleted)
}

impl Chunked for PurgedQuarantine {
    fn take_cursor(&mut self) -> Option<String> {
        self.next_cursor.take()
    }

    fn add(&mut self, earlier: &Self) {
        self.deleted += earlier.deleted;
        self.bytes += earlier.bytes;
    }

    fn progress(&self) -> Option<String> {
        (self.deleted > 0).then(|| format!("{} deleted", counted(self.deleted, "quarantined hook")))
    }
}
