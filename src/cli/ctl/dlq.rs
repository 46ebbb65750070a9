//! `ankusa ctl dlq`.

use std::process::ExitCode;

use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::replay::JobKind;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::{Value, json};

use super::super::{print_error, print_result};
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs, counted};
use super::count::ReplaySelection;
use super::named::SelectedNames;
use super::render::{self, OutputShape};
use super::replays::hook_id;
use super::reply::number;
use super::time::TimeArg;
use super::untyped::{LONG_TIMEOUT, PageArgs, UntypedCall, in_path, with_query};
use super::{chunked, warn_of_no_effect, with_newline};

/// Dead letters deleted per request: the most that the node allows.
const REQUEST_ROWS: u32 = 10_000;

#[derive(Clone, Debug, Args)]
pub(super) struct DlqFilterArgs {
    /// Match only this source
    #[arg(long, value_name = "ID")]
    source: Option<String>,
    /// Match only this tenant
    #[arg(long, value_name = "ID")]
    tenant: Option<String>,
    /// Match only deliveries dead-lettered at or after this time: 2026-12-25T10:00:00Z, 2026-12-25, an age such as 1h, or Unix milliseconds
    #[arg(long, visible_alias = "from", value_name = "TIME", allow_hyphen_values = true)]
    since: Option<TimeArg>,
    /// Match only deliveries dead-lettered up to this time, written like --since
    #[arg(long, visible_alias = "to", value_name = "TIME", allow_hyphen_values = true)]
    until: Option<TimeArg>,
    /// Match only this class of reason: source_gone, sink_gone, disabled, unreadable, timeout, panicked, transform, filter, interactive or sink
    #[arg(long, value_name = "CLASS")]
    reason: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(super) enum DlqVerb {
    /// List dead letters, newest first
    List {
        #[command(flatten)]
        filter: DlqFilterArgs,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Deliver the dead letters that match the filter again, oldest first, with their attempt counts reset. Interactive hooks need --id or --reason interactive
    Replay(ReplayArgs),
    /// Delete the dead letters that match the filter and whose hooks are archived. Safe to rerun after an interruption
    Purge {
        #[command(flatten)]
        filter: DlqFilterArgs,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

#[derive(Debug, Args)]
pub(super) struct ReplayArgs {
    #[command(flatten)]
    filter: DlqFilterArgs,
    /// Match only the dead letters of the hook with this id
    #[arg(long, value_name = "ID", value_parser = hook_id)]
    id: Option<HookId>,
    /// Match only this sink: its name, or its type and position, such as http:0
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    sink: Option<String>,
    /// Deliver them to the sink of their source that has this name, instead of the one that failed
    #[arg(long, value_name = "NAME", requires = "source", value_parser = NonEmptyStringValueParser::new())]
    to_sink: Option<String>,
    /// Count the dead letters that match, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
}

impl DlqVerb {
    pub(super) fn named(&self) -> SelectedNames<'_> {
        let (filter, sink, to_sink) = match self {
            Self::List { filter, .. } | Self::Purge { filter, .. } => (filter, None, None),
            Self::Replay(args) => (&args.filter, args.sink.as_deref(), args.to_sink.as_deref()),
        };
        let named =
            SelectedNames::of_hooks(filter.source.as_deref(), filter.tenant.as_deref(), sink);
        SelectedNames { to_sink, ..named }.during(filter.since, filter.until)
    }
}

impl ReplayArgs {
    fn filter(&self) -> DlqFilterArgs {
        let until = self.filter.until.and_then(TimeArg::unless_now);
        DlqFilterArgs { until, ..self.filter.clone() }
    }

    pub(super) fn target(&self, cursor: Option<String>) -> String {
        let mut target = self.filter().target("/v1/dlq/replay", None, cursor);
        if let Some(id) = self.id {
            target += &format!("&id={id}");
        }
        if let Some(sink) = &self.sink {
            target += &format!("&sink={}", in_path(sink));
        }
        if let Some(to) = &self.to_sink {
            target += &format!("&to_sink={}", in_path(to));
        }
        target
    }

    pub(super) fn selection(&self) -> ReplaySelection {
        ReplaySelection {
            id: self.id.map(|id| id.to_string()),
            sinks: self.sink.iter().map(|sink| json!(sink)).collect(),
            gone_sink: if self.to_sink.is_some() { self.sink.clone() } else { None },
            ..self.filter().selection()
        }
    }

    async fn plan(&self, client: &NodeClient) -> Result<ActionPlan, String> {
        let matched = self.selection().replayed_dead_letters(client).await?;
        let action = format!("replay {}", counted(matched, "dead letter"));
        Ok(ActionPlan::new(action, json!({"matched": matched})))
    }
}

impl DlqFilterArgs {
    fn selection(&self) -> ReplaySelection {
        ReplaySelection {
            kind: Some(JobKind::Dlq),
            source_id: self.source.clone(),
            tenant_id: self.tenant.clone(),
            since: self.since.map(|time| time.0),
            until: json!(self.until.map(|time| time.0)),
            reason: self.reason.clone(),
            ..ReplaySelection::default()
        }
    }

    pub(super) fn target(&self, path: &str, limit: Option<u32>, cursor: Option<String>) -> String {
        with_query(
            path,
            [
                ("source_id", self.source.clone()),
                ("tenant_id", self.tenant.clone()),
                ("since", self.since.map(|time| time.to_string())),
                ("until", self.until.map(|time| time.to_string())),
                ("reason", self.reason.clone()),
                ("limit", limit.map(|limit| limit.to_string())),
                ("cursor", cursor),
            ],
        )
    }
}

pub(super) async fn run(
    client: &NodeClient,
    verb: &DlqVerb,
    json: bool,
) -> Result<ExitCode, String> {
    match verb {
        DlqVerb::List { filter, page } => {
            let target = filter.target("/v1/dlq", Some(page.limit), page.cursor.clone());
            UntypedCall::get(target).shape(OutputShape::Rows("entries")).show(client, json).await
        }
        DlqVerb::Replay(args) => {
            let plan = async || args.plan(client).await;
            if let Some(code) = ConfirmArgs::unasked(args.dry_run).check(client, json, plan).await?
            {
                return Ok(code);
            }
            let code =
                chunked::run(client, chunked::REPLAY, |cursor| args.target(cursor), json).await?;
            if let left @ 1.. = args.selection().unnamed_interactions(client).await {
                print_error(format_args!(
                    "note: left out {}, which only --id or --reason interactive sends",
                    counted(left, "interactive hook")
                ));
            }
            Ok(code)
        }
        DlqVerb::Purge { filter, confirm } => {
            let bounded = DlqFilterArgs { until: confirm.end(filter.until), ..filter.clone() };
            let plan = async || purge_plan(client, &bounded).await;
            if let Some(code) = confirm.check(client, json, plan).await? {
                return Ok(code);
            }
            purge(client, &bounded, json).await
        }
    }
}

/// Counts the dead letters that match. Only the purge itself checks which of them are archived.
async fn purge_plan(client: &NodeClient, filter: &DlqFilterArgs) -> Result<ActionPlan, String> {
    let matched = filter.selection().dead_letters(client).await?;
    let letters = counted(matched, "dead letter");
    let action = format!("delete {letters}, except those whose hooks are not archived");
    Ok(ActionPlan::new(action, json!({"matched": matched})))
}

/// Repeats `DELETE /v1/dlq` until every matching dead letter has been checked.
async fn purge(
    client: &NodeClient,
    filter: &DlqFilterArgs,
    json: bool,
) -> Result<ExitCode, String> {
    let mut deleted = 0;
    let mut bytes = 0;
    let mut unarchived = 0;
    let mut cursor = None;
    loop {
        let target = filter.target("/v1/dlq", Some(REQUEST_ROWS), cursor);
        let call = UntypedCall::new(Method::DELETE, target).timeout(LONG_TIMEOUT);
        let response = call.object(client).await.map_err(|why| match deleted {
            0 => why,
            rows => format!("{why}; {rows} dead letters were deleted before that"),
        })?;
        deleted += number(&response, "deleted");
        bytes += number(&response, "bytes");
        unarchived += number(&response, "unarchived");

        cursor = response.get("next_cursor").and_then(Value::as_str).map(str::to_owned);
        if cursor.is_none() {
            break;
        }
        print_error(format_args!("so far: {deleted} deleted, {unarchived} not archived"));
    }

    if deleted == 0 && unarchived == 0 {
        warn_of_no_effect("", "dead letter");
    }
    if unarchived > 0 {
        print_error(format_args!(
            "kept {unarchived} dead letters whose hooks are not archived. Archive them with `ankusa ctl archive flush`, \
             send them with `ankusa ctl resend --outcome dead`, or delete them permanently with `ankusa ctl purge TENANT \
             --state dead`"
        ));
    }

    let totals = json!({"deleted": deleted, "bytes": bytes, "unarchived": unarchived});
    let text = if json {
        with_newline(&totals.to_string())
    } else {
        render::response(OutputShape::Facts, &totals)
    };
    Ok(print_result(&text))
}
