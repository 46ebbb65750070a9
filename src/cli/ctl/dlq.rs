//! `ankusa ctl dlq`.

use std::cmp::Reverse;
use std::process::ExitCode;

use ankusa_actors::api::TenantName;
use ankusa_actors::api::bulk::MAX_DELETE_LIMIT;
use ankusa_actors::api::dead_letters::{
    DeadLetterFilter, DeadLetterPage, DeadLettersQuery, DlqPurgeQuery, DlqReplayQuery,
    ListDeadLetters, PurgeDeadLetters, PurgedDeadLetters, ReplayDeadLetters, ReplayedDeadLetters,
};
use ankusa_actors::model::ids::HookId;
use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use serde_json::json;

use super::super::print_error;
use super::call::{ApiCall, PageArgs};
use super::chunked::{Chunked, ChunkedRun, Totals};
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs, counted};
use super::error::CtlError;
use super::named::SelectedNames;
use super::node_results::NodeResults;
use super::render::{self, OutputShape};
use super::replays::hook_id;
use super::reply::Reply;
use super::time::TimeArg;
use super::{usage, warn_of_no_effect};

#[derive(Clone, Debug, Args)]
pub(super) struct DlqFilterArgs {
    /// Match only this source
    #[arg(long, value_name = "ID")]
    source: Option<String>,
    /// Match only this tenant
    #[arg(long, value_name = "ID")]
    tenant: Option<String>,
    /// Match only this sink: its name, or its type and position, such as http:0
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    sink: Option<String>,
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
    /// Deliver them to the sink of their source that has this name, instead of the one that failed
    #[arg(long, value_name = "NAME", requires = "source", value_parser = NonEmptyStringValueParser::new())]
    to_sink: Option<String>,
    /// Count the dead letters that match, and change nothing
    #[arg(long)]
    dry_run: bool,
}

impl DlqVerb {
    pub(super) fn named(&self) -> SelectedNames<'_> {
        let (filter, to_sink) = match self {
            Self::List { filter, .. } | Self::Purge { filter, .. } => (filter, None),
            Self::Replay(args) => (&args.filter, args.to_sink.as_deref()),
        };
        let DlqFilterArgs { source, tenant, sink, .. } = filter;
        let named = SelectedNames::of_hooks(source.as_deref(), tenant.as_deref(), sink.as_deref());
        SelectedNames { to_sink, ..named }.during(filter.since, filter.until)
    }
}

impl DlqFilterArgs {
    fn filter(&self, until: Option<TimeArg>) -> DeadLetterFilter {
        DeadLetterFilter {
            source_id: self.source.clone(),
            tenant_id: self.tenant.clone().map(TenantName),
            sink: self.sink.clone(),
            since: self.since.map(TimeArg::text),
            until: until.map(TimeArg::text),
            reason: self.reason.clone(),
        }
    }

    fn list(&self, page: &PageArgs) -> ApiCall<ListDeadLetters> {
        ApiCall::new()
            .query(&DeadLettersQuery { filter: self.filter(self.until), page: page.paging() })
    }
}

impl ReplayArgs {
    fn query(&self) -> DlqReplayQuery {
        DlqReplayQuery {
            filter: self.filter.filter(self.filter.until.and_then(TimeArg::unless_now)),
            to_sink: self.to_sink.clone(),
            id: self.id,
            ..DlqReplayQuery::default()
        }
    }
}

pub(super) async fn run(
    client: &NodeClient,
    verb: &DlqVerb,
    json: bool,
) -> Result<ExitCode, CtlError> {
    match verb {
        DlqVerb::List { filter, page } => {
            filter.list(page).show(client, OutputShape::Rows("entries"), json).await
        }
        DlqVerb::Replay(args) if args.dry_run => {
            let matched = count_replay(client, &args.query()).await?;
            let action = format!("replay {}", counted(matched, "dead letter"));
            Ok(ActionPlan::new(action, json!({"matched": matched})).print(client, json))
        }
        DlqVerb::Replay(args) => {
            Ok(render::print(&replay(client, &args.query(), "").await?, OutputShape::Facts, json))
        }
        DlqVerb::Purge { filter, confirm } => {
            purge(client, &filter.filter(confirm.end(filter.until)), confirm, json).await
        }
    }
}

pub(super) async fn list_on_all(
    nodes: &[NodeClient],
    filter: &DlqFilterArgs,
    page: &PageArgs,
    json: bool,
) -> ExitCode {
    if page.cursor.is_some() {
        return usage("a cursor belongs to one node: use --cursor with that node's --url only");
    }
    NodeResults::of_call(nodes, &filter.list(page)).await.show(json, merged_table)
}

fn merged_table(pages: &NodeResults<'_, Reply<DeadLetterPage>>) -> String {
    let total: u64 = pages.results().map(|(_, page)| page.total).sum();
    let mut rows = pages.rows(|page| page.entries.as_slice());
    rows.sort_by_key(|entry| Reverse(entry.row.dead_lettered_at));

    let mut merged = json!({"entries": rows, "total": total});
    if pages.results().any(|(_, page)| page.total_is_partial) {
        merged["total_is_partial"] = true.into();
    }

    let mut text = super::table("entries", &merged);
    for (node, page) in pages.results() {
        if let Some(cursor) = &page.next_cursor {
            text += &format!("next_cursor of {node}: {}\n", render::printable(cursor));
        }
    }
    text
}

pub(super) async fn replay_on_all(nodes: &[NodeClient], args: &ReplayArgs, json: bool) -> ExitCode {
    let query = args.query();
    if args.dry_run {
        let plan = async |node: &NodeClient| {
            Ok(json!({"matched": count_replay(node, &query).await?, "dry_run": true}))
        };
        return NodeResults::of(nodes, plan).await.show(json, NodeResults::sections);
    }
    let replay = async |node: &NodeClient| replay(node, &query, &format!("{node}: ")).await;
    NodeResults::of(nodes, replay).await.show(json, NodeResults::sections)
}

async fn replay_totals(
    run: ChunkedRun<'_>,
    query: &DlqReplayQuery,
) -> Result<ReplayedDeadLetters, CtlError> {
    run.totals(|step| {
        ApiCall::<ReplayDeadLetters>::new().query(&DlqReplayQuery { step, ..query.clone() })
    })
    .await
}

/// Returns the number of dead letters that a replay would make pending again.
pub(super) async fn count_replay(
    client: &NodeClient,
    query: &DlqReplayQuery,
) -> Result<u64, CtlError> {
    Ok(replay_totals(ChunkedRun::dry(client), query).await?.replayed.moved)
}

/// `label` names the node if there are several.
async fn replay(
    client: &NodeClient,
    query: &DlqReplayQuery,
    label: &str,
) -> Result<Totals<ReplayedDeadLetters>, CtlError> {
    let totals = replay_totals(ChunkedRun::real(client, label), query).await?;

    if totals.progress().is_none() {
        warn_of_no_effect(label, "dead letter");
    }
    if totals.replayed.skipped > 0 {
        print_error(format_args!(
            "warning: {label}skipped {}: unreadable, or with --sink, of a sink that was renamed or removed, \
             or of the sink `*`, which needs a replay without --sink; \
             see `ankusa ctl dlq list`",
            counted(totals.replayed.skipped, "dead letter")
        ));
    }
    if let Some(left) = totals.interactive {
        print_error(format_args!(
            "note: {label}left out {} of interactive hooks, which only --id or --reason interactive sends",
            counted(left, "dead letter")
        ));
    }
    Ok(Totals(totals))
}

async fn purge(
    client: &NodeClient,
    filter: &DeadLetterFilter,
    confirm: &ConfirmArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let call = |step| {
        let query = DlqPurgeQuery {
            filter: filter.clone(),
            tenant: None,
            id: None,
            limit: Some(MAX_DELETE_LIMIT),
            step,
        };
        ApiCall::<PurgeDeadLetters>::new().query(&query)
    };
    if confirm.needs_plan() {
        let plan = purge_plan(&ChunkedRun::dry(client).totals(call).await?);
        if let Some(code) = confirm.decide(client, json, plan) {
            return Ok(code);
        }
    }

    let totals = ChunkedRun::real(client, "").totals(call).await?;
    let PurgedDeadLetters { deleted, unarchived, .. } = totals;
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
    Ok(render::print(&Totals(totals), OutputShape::Facts, json))
}

fn purge_plan(totals: &PurgedDeadLetters) -> ActionPlan {
    let PurgedDeadLetters { deleted, bytes, unarchived, .. } = *totals;
    let mut action = format!("delete {}", counted(deleted, "dead letter"));
    if unarchived > 0 {
        action += &format!(", and keep {unarchived} whose hooks are not archived");
    }
    let matched = deleted + unarchived;
    ActionPlan::new(
        action,
        json!({"matched": matched, "deleted": deleted, "bytes": bytes, "unarchived": unarchived}),
    )
}

impl Chunked for ReplayedDeadLetters {
    fn take_cursor(&mut self) -> Option<String> {
        self.next_cursor.take()
    }

    fn add(&mut self, earlier: &Self) {
        self.replayed.moved += earlier.replayed.moved;
        self.replayed.skipped += earlier.replayed.skipped;
        self.interactive =
            self.interactive.into_iter().chain(earlier.interactive).reduce(u64::saturating_add);
    }

    fn progress(&self) -> Option<String> {
        let (moved, skipped) = (self.replayed.moved, self.replayed.skipped);
        (moved + skipped > 0)
            .then(|| format!("{} replayed, {skipped} skipped", counted(moved, "dead letter")))
    }
}

impl Chunked for PurgedDeadLetters {
    fn take_cursor(&mut self) -> Option<String> {
        self.next_cursor.take()
    }

    fn add(&mut self, earlier: &Self) {
        self.deleted += earlier.deleted;
        self.bytes += earlier.bytes;
        self.unarchived += earlier.unarchived;
    }

    fn progress(&self) -> Option<String> {
        let Self { deleted, unarchived, .. } = *self;
        (deleted + unarchived > 0).then(|| {
            format!("{} deleted, {unarchived} not archived", counted(deleted, "dead letter"))
        })
    }
}
