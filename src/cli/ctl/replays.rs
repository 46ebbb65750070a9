//! `ankusa ctl replays`, and `ctl quarantine release`, which starts a job and waits for it.

use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::api::replays::Replay;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::input::{duration_ms, format_instant};
use ankusa_actors::model::replay::{JobCounts, JobKind, JobStatus, SkipReason};
use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use hyper::Method;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde_json::{Map, Value, json};

use super::super::{print_error, print_result};
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs, counted};
use super::job_preview::{ReplayCount, ReplaySelection};
use super::jobs::show;
use super::limits::hook_rate;
use super::named::{SelectedNames, look_up};
use super::render::{self, OutputShape};
use super::replay_search::{SearchJob, SearchReplay};
use super::reply::{self, Reply, elements};
use super::search::SearchCriteria;
use super::time::TimeArg;
use super::untyped::{UntypedCall, given_parameters, in_path, of_tenant, with_query};
use super::{gaps, job_preview, other_nodes, usage};

/// The time between two requests of `--watch`.
const POLL: Duration = Duration::from_millis(200);

/// The kind that sends the result of a search. It is a job only with `--job`.
const SEARCH: &str = JobKind::Search.as_str();

/// The names in `skipped_by` that are no [`SkipReason`], and their explanations.
const OTHER_SKIPS: [(&str, &str); 9] = [
    (
        "delivered",
        "another sink lacks them, so the sinks that have them got no copy; name such a sink with --sink",
    ),
    ("still_queued", "still queued for the sink, or just delivered"),
    ("purged", "purged, and sent only by id or with --outcome purged"),
    (
        "filter",
        "the sink's filter cannot decide them, or does not select them; `ankusa ctl try ID` shows why",
    ),
    ("interactive", "interactive, and sent only by id"),
    ("superseded", "superseded by a newer hook, and sent only by id"),
    ("paused", "the sink is paused, and gets them after `ankusa ctl sinks resume`"),
    (
        "waits_for_other_sink",
        "still waiting for --sink, and only a dead letter can be taken over; repeat the command with --outcome dead, or leave out --sink to send copies",
    ),
    (
        "filtered",
        "no sink has selected them; after you correct a filter or add the first sink, add --outcome filtered",
    ),
];

/// The fields that `replays list` shows without `--json`.
pub(super) const COLUMNS: [&str; 9] =
    ["id", "kind", "state", "created_at", "moved", "skipped", "delivered", "dead", "filter"];

#[derive(Debug, Subcommand)]
pub(super) enum ReplaysVerb {
    /// Start a job, or show the running or paused job that has the same kind and filter
    Start(Box<StartArgs>),
    /// List the jobs, newest first
    List,
    /// Show one job
    Show {
        /// The job's id
        id: String,
        #[command(flatten)]
        watch: WatchArg,
    },
    /// Stop queueing a job's hooks until it is resumed. Hooks that are already queued are still delivered
    Pause {
        /// The job's id
        id: String,
    },
    /// Continue a paused job, or change the pace of a running one
    Resume {
        /// The job's id
        id: String,
        #[command(flatten)]
        pace: PaceArgs,
        #[command(flatten)]
        watch: WatchArg,
    },
    /// End a job. Hooks that are already queued are still delivered
    Cancel {
        /// The job's id
        id: String,
    },
}

#[derive(Debug, Args)]
pub(super) struct StartArgs {
    /// The hooks to send: dead letters, archived hooks, quarantined hooks, lifecycle events, or the result of
    /// `ctl search` with the same options
    #[arg(value_parser = PossibleValuesParser::new(JobKind::STORED.map(JobKind::as_str).into_iter().chain([SEARCH])))]
    kind: String,
    #[command(flatten)]
    pub(super) job: JobArgs,
    /// Send dead letters or archived hooks only to these sinks of --source: comma-separated names, or such as http:0.
    /// For search, select the hooks of this sink and send them to it
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    sink: Vec<String>,
    /// Like --sink, but a number is an index from 0, and needs no --source
    #[arg(long, value_name = "SINKS", value_delimiter = ',', value_parser = index_or_id)]
    sinks: Vec<Value>,
    /// Send only the archived or searched hooks that match this filter, such as '{json.customer: cus_9}'
    #[arg(long, value_name = "FILTER")]
    filter: Option<String>,
    /// Send only the lifecycle events or searched hooks of this tenant
    #[arg(long, value_name = "TENANT")]
    tenant: Option<String>,
    #[command(flatten)]
    pub(super) watch: WatchArg,
    /// Send the hooks to this sink of their source, instead of --sink
    #[arg(long, value_name = "ID", help_heading = "Options of the kind search")]
    to_sink: Option<String>,
    /// Send the hooks from a job on the node, which continues after this command and after a restart
    #[arg(long = "job", help_heading = "Options of the kind search")]
    as_job: bool,
    #[command(flatten, next_help_heading = "Options of the kind search")]
    criteria: SearchCriteria,
}

#[derive(Debug, Args)]
pub(super) struct WatchArg {
    /// Show a progress bar until the job stops. Exits 0 if it is done without an error or a gap within the retention. Ctrl-C leaves it running
    #[arg(long)]
    pub(super) watch: bool,
}

#[derive(Debug, Args)]
pub(super) struct PaceArgs {
    /// Maximum hooks per second, from 1 to 100000, or such as 600/min. A new job's default is 1000
    #[arg(long, value_name = "N", value_parser = whole_rate)]
    rate: Option<u64>,
    /// Wait while deliveries lag by more than this, from 100ms to 10m. A new job's default is 2s
    #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
    max_lag: Option<u64>,
}

#[derive(Debug, Args)]
pub(super) struct JobArgs {
    /// Match only this source
    #[arg(long, value_name = "ID")]
    source: Option<String>,
    /// Match only the hook with this id
    #[arg(long, value_name = "ID", value_parser = hook_id)]
    id: Option<HookId>,
    /// Match only hooks received (dlq: dead-lettered; lifecycle: changes made) at or after this time, such as 2026-12-25T10:00Z or 2h
    #[arg(long, visible_alias = "from", value_name = "TIME", allow_hyphen_values = true)]
    since: Option<TimeArg>,
    /// Match only hooks received (dlq: dead-lettered; lifecycle: changes made) up to this time. Default: now
    #[arg(long, visible_alias = "to", value_name = "TIME", allow_hyphen_values = true)]
    until: Option<TimeArg>,
    /// Release quarantined hooks without verification, and deliver them as flagged. Requires --source or --id
    #[arg(long)]
    pub(super) force: bool,
    /// Release quarantined hooks whose signed time is off by up to this much, such as 15m, because the host's clock was wrong. Signatures are still checked
    #[arg(long, value_name = "DURATION", value_parser = duration_ms, conflicts_with = "force")]
    clock_error: Option<u64>,
    #[command(flatten)]
    pace: PaceArgs,
    #[command(flatten)]
    pub(super) confirm: ConfirmArgs,
}

pub(super) fn hook_id(text: &str) -> Result<HookId, String> {
    let id = HookId::parse_typed(text);
    id.ok_or_else(|| {
        "a hook id is the UUIDv7 returned when the hook was accepted; `ankusa ctl hook EVENT_ID` and `ankusa ctl quarantine list` show it"
            .to_owned()
    })
}

fn index_or_id(text: &str) -> Result<Value, String> {
    match text.parse::<u16>() {
        Ok(index) => Ok(json!(index)),
        Err(_) if text.bytes().all(|byte| byte.is_ascii_digit()) => {
            Err("an index must be from 0 to 65535; for a name of digits, use --sink".to_owned())
        }
        Err(_) => Ok(json!(text)),
    }
}

pub(super) fn whole_rate(text: &str) -> Result<u64, String> {
    let rate = hook_rate(text)?;
    // Only a whole number is printed without a fraction.
    rate.to_string()
        .parse()
        .map_err(|_| format!("{rate} per second is not a whole number of hooks"))
}

pub(super) async fn run(
    client: &NodeClient,
    verb: &ReplaysVerb,
    json: bool,
) -> Result<ExitCode, String> {
    let patch = |id: &str, body: Value| UntypedCall::new(Method::PATCH, job_path(id)).body(body);
    let show_or_follow = async |call: UntypedCall, watch: &WatchArg| {
        if watch.watch { follow(client, call, json).await } else { call.show(client, json).await }
    };

    match verb {
        ReplaysVerb::Start(args) if args.is_search() => match args.search_replay() {
            Ok(replay) => replay.run(client, json).await,
            Err(why) => Ok(usage(why)),
        },
        ReplaysVerb::Start(args) => {
            start(client, args.request(), &args.job.confirm, args.watch.watch, json).await
        }
        ReplaysVerb::List => list(client, json).await,
        ReplaysVerb::Show { id, watch } => {
            show_or_follow(UntypedCall::get(job_path(id)), watch).await
        }
        ReplaysVerb::Pause { id } => patch(id, json!({"state": "paused"})).show(client, json).await,
        ReplaysVerb::Cancel { id } => {
            patch(id, json!({"state": "cancelled"})).show(client, json).await
        }
        ReplaysVerb::Resume { id, pace, watch } => {
            let body = json!({"state": "running", "rate": pace.rate, "max_lag_ms": pace.max_lag});
            show_or_follow(patch(id, body), watch).await
        }
    }
}

fn job_path(id: &str) -> String {
    format!("/v1/replays/{}", in_path(id))
}

/// Runs `ctl quarantine release`.
pub(super) async fn release(
    client: &NodeClient,
    job: &JobArgs,
    json: bool,
) -> Result<ExitCode, String> {
    start(client, job.request(JobKind::Quarantine.as_str()), &job.confirm, true, json).await
}

impl StartArgs {
    /// Returns indexes as numbers, and sink ids as strings. A sink's name can consist of digits.
    fn sinks(&self) -> Vec<Value> {
        self.sinks.iter().cloned().chain(self.sink.iter().map(|id| json!(id))).collect()
    }

    pub(super) fn named(&self) -> SelectedNames<'_> {
        self.criteria.add_to(SelectedNames {
            tenant: self.tenant.as_deref(),
            sink: self.sink.first().map(String::as_str),
            to_sink: self.to_sink.as_deref(),
            // Lifecycle events outlive their source.
            selects_hooks: self.kind != JobKind::Lifecycle.as_str(),
            ..self.job.named()
        })
    }

    /// Whether the kind is `search`, or an option needs that kind. A job would ignore the option, and send too much.
    pub(super) fn is_search(&self) -> bool {
        self.kind == SEARCH || self.to_sink.is_some() || !self.criteria.parameters().is_empty()
    }

    /// Returns the command for the kind `search`, or a usage error.
    fn search_replay(&self) -> Result<SearchReplay<'_>, &'static str> {
        let JobArgs { source, id, since, until, force, clock_error, pace, confirm } = &self.job;
        if self.kind != SEARCH {
            return Err(
                "--type, --key, --outcome, --status, --text and --to-sink need the kind search: ankusa ctl replays start search",
            );
        }
        if clock_error.is_some() {
            return Err("--clock-error needs the kind quarantine");
        }
        if *force || !self.sinks.is_empty() || self.sink.len() > 1 {
            return Err("the kind search takes one --sink, and no --sinks or --force");
        }
        if !self.as_job && (pace.max_lag.is_some() || self.watch.watch) {
            return Err("for the kind search, --max-lag and --watch need --job");
        }

        let sink = self.to_sink.as_ref().or(self.sink.first());
        let sink = sink.ok_or("name the sink that gets the hooks, with --sink or --to-sink")?;
        let mut parameters = given_parameters([
            ("since", since.map(|time| time.to_string())),
            ("until", until.and_then(TimeArg::unless_now).map(|time| time.to_string())),
            ("source_id", source.clone()),
            ("tenant_id", self.tenant.clone()),
            ("key", id.map(|id| id.to_string())),
            ("sink", self.sink.first().cloned()),
            ("filter", self.filter.clone()),
        ]);
        parameters.extend(self.criteria.parameters());
        let job =
            self.as_job.then_some(SearchJob { max_lag_ms: pace.max_lag, watch: self.watch.watch });
        Ok(SearchReplay { parameters, sink, rate: pace.rate, job, confirm })
    }

    pub(super) fn request(&self) -> Map<String, Value> {
        let sinks = self.sinks();
        let mut request = self.job.request(&self.kind);
        request.extend(without_nulls([
            ("sinks", if sinks.is_empty() { Value::Null } else { json!(sinks) }),
            ("filter", json!(self.filter)),
            ("tenant", json!(self.tenant)),
        ]));
        request
    }
}

fn without_nulls<const N: usize>(fields: [(&str, Value); N]) -> Map<String, Value> {
    let given = fields.into_iter().filter(|(_, value)| !value.is_null());
    given.map(|(name, value)| (name.to_owned(), value)).collect()
}

impl JobArgs {
    pub(super) fn named(&self) -> SelectedNames<'_> {
        SelectedNames::of_hooks(self.source.as_deref(), None, None).during(self.since, self.until)
    }

    fn request(&self, kind: &str) -> Map<String, Value> {
        let is_archive = kind == JobKind::Archive.as_str();
        let since_key = if is_archive { "from" } else { "since" };
        let until_key = if is_archive { "to" } else { "until" };

        // Anyone can add hooks to the quarantine, so the end of a forced release must not move.
        let end = if self.force {
            self.confirm.end(self.until)
        } else {
            self.until.and_then(TimeArg::unless_now)
        };
        let end = match end {
            Some(time) => json!(time.0),
            // Only an archive job requires an end.
            None if is_archive => json!("now"),
            None => Value::Null,
        };

        without_nulls([
            ("kind", json!(kind)),
            ("source_id", json!(self.source)),
            ("id", json!(self.id.map(|id| id.to_string()))),
            (since_key, json!(self.since.map(|time| time.0))),
            (until_key, end),
            ("force", json!(self.force.then_some(true))),
            ("clock_error_ms", json!(self.clock_error)),
            ("rate", json!(self.pace.rate)),
            ("max_lag_ms", json!(self.pace.max_lag)),
        ])
    }
}

/// Starts the job of `request`, unless this is a dry run or the user declines.
async fn start(
    client: &NodeClient,
    request: Map<String, Value>,
    confirm: &ConfirmArgs,
    watch: bool,
    json: bool,
) -> Result<ExitCode, String> {
    let is_forced = request.contains_key("force");
    let request = Value::Object(request);
    if confirm.is_dry_run() {
        job_preview::check(client, &request).await;
    } else if request["filter"].is_string() {
        warn_of_filter(client, &request).await;
    }

    if is_forced && may_sign_as_provider(client, &request).await {
        print_error(
            "warning: a sink with as_provider signs a forced hook only if the source's `verify` accepts it. A handler that \
             checks signatures rejects every other hook, and the node retries it. If the secret is wrong, correct it, and \
             release without --force",
        );
    }

    // Only a forced release needs a confirmation, because it can deliver forgeries.
    if confirm.is_dry_run() || (is_forced && confirm.needs_plan()) {
        let plan = start_plan(client, &request, is_forced).await?;
        if let Some(code) = confirm.decide(client, json, plan) {
            return Ok(code);
        }
    }

    let call = create(request);
    if watch {
        return follow(client, call, json).await;
    }
    let code = call.show(client, json).await?;
    if !json && code == ExitCode::SUCCESS && io::stderr().is_terminal() {
        print_error(
            "note: to see whether the job matches anything, run: ankusa ctl replays show ID --watch",
        );
    }
    Ok(code)
}

/// Whether the source of a release has a sink with `as_provider`. Also true if that is unknown: the token may lack a scope.
async fn may_sign_as_provider(client: &NodeClient, request: &Value) -> bool {
    let source = released_source(client, request).await.unwrap_or_default();
    let Some(sinks) = source["sinks"].as_array() else { return true };
    sinks.iter().any(|sink| sink["as_provider"] == true)
}

/// Returns the definition of the source that a release names, or else of its hook's source.
async fn released_source(client: &NodeClient, request: &Value) -> Option<Value> {
    let selection = match (request["source_id"].as_str(), request["id"].as_str()) {
        (None, Some(id)) => {
            &look_up(client, format!("/v1/hooks/{id}?with_source_id=true")).await.ok()?
        }
        _other => request,
    };
    let id = selection["source_id"].as_str()?;

    // Only a source of the API has a dot in its id.
    if let Some((tenant, name)) = id.split_once('.') {
        let path = format!("{}/sources/{}", of_tenant(tenant), in_path(name));
        return look_up(client, path).await.ok();
    }
    let config = look_up(client, "/v1/config".to_owned()).await.ok()?;
    config["sources"].get(id).cloned()
}

async fn start_plan(
    client: &NodeClient,
    request: &Value,
    is_forced: bool,
) -> Result<ActionPlan, String> {
    // The count needs a read scope, which the job does not.
    let selection = ReplaySelection::of(request)?;
    let ReplayCount { matched, fleet } = selection.count(client).await.unwrap_or_else(|why| {
        print_error(format_args!("warning: cannot count the matches: {why}"));
        ReplayCount::default()
    });
    other_nodes::report(fleet.as_slice());

    let mut action = format!("start the replay job {request}");
    if let Some(count) = matched {
        action += &format!(" for {}", counted(count, selection.noun()));
    }
    if is_forced {
        action += ", which delivers hooks that failed verification";
    }

    let mut facts = request.clone();
    facts["matched"] = json!(matched);
    Ok(ActionPlan::new(action, facts))
}

/// Prints the warnings of the first page of a search with the job's filter. It needs a read scope, which the job does not.
async fn warn_of_filter(client: &NodeClient, request: &Value) {
    // Each parameter of the search, and the field of the request that has its value.
    let names =
        [("filter", "filter"), ("source_id", "source_id"), ("since", "from"), ("until", "to")];
    let query = names.map(|(name, key)| (name, request.get(key).map(render::cell)));
    let page =
        UntypedCall::get(with_query("/v1/history", query)).object(client).await.unwrap_or_default();
    for warning in page.get("warnings").and_then(Value::as_array).into_iter().flatten() {
        print_error(format_args!("warning: {}", render::cell(warning)));
    }
}

pub(super) fn create(request: Value) -> UntypedCall {
    UntypedCall::post("/v1/replays").body(request).on_ok(warn_of_existing).verdict(warn_of_gaps)
}

fn warn_of_gaps(job: &Value) -> Option<ExitCode> {
    let job: Replay = reply::read(job).ok()?;
    gaps::report(job.missing.iter().map(|gap| (String::new(), gap)));
    other_nodes::report(job.fleet.as_slice());
    None
}

/// The node returns a live job with the same filter instead of a new one. No job extends past its creation.
fn warn_of_existing(body: &[u8]) {
    let Ok(job) = serde_json::from_slice::<Replay>(body) else { return };
    let ends = [job.filter.to, job.filter.until].into_iter().flatten();
    let end = format_instant(ends.fold(job.created_at, u64::min));
    let id = render::printable(&job.id);
    let state = job.state.as_str();
    print_error(format_args!(
        "warning: no job was started, because the existing job {id} has the same filter. It is {state}, and its range \
         ends at {end}"
    ));
}

async fn list(client: &NodeClient, json: bool) -> Result<ExitCode, String> {
    let call = UntypedCall::get("/v1/replays");
    if json {
        return call.show(client, json).await;
    }
    let all = Value::Object(call.object(client).await?);
    let row = |job| render::pick(job, &COLUMNS);
    let rows: Vec<Value> = elements(&all["replays"]).map(row).collect();
    Ok(print_result(&render::response(OutputShape::Rows("replays"), &json!({"replays": rows}))))
}

/// Sends `call`, which returns a job, waits until that job no longer runs, and prints it.
pub(super) async fn follow(
    client: &NodeClient,
    call: UntypedCall,
    json: bool,
) -> Result<ExitCode, String> {
    let first: Reply<Replay> = call.fetch(client).await?;
    let id = render::printable(&first.id);

    // Only the response that creates a job has its gaps.
    warn_of_gaps(&first.json);
    let missing = first.json.get("missing").cloned();
    let has_gap = !first.missing.iter().all(gaps::is_expired);

    let job = wait_for_job(client, first, &id).await?;
    explain(&job, &id);

    // Only a lifecycle job has all of its outcomes when it is done.
    let dead = job.counts.dead;
    let has_failed_deliveries = job.kind == JobKind::Lifecycle && dead > 0;
    if has_failed_deliveries {
        print_error(format_args!(
            "failed deliveries: {dead}; `ankusa ctl status` shows the last error"
        ));
    }

    let mut shown = job.json.as_object().cloned().unwrap_or_default();
    if let Some(missing) = missing {
        shown.insert("missing".to_owned(), missing);
    }
    if !json && let Some(label) = label_unfinished(&job.counts, &id) {
        shown.insert("delivered".to_owned(), label.into());
    }
    let printed = show(shown, json);

    let is_done = job.state == JobStatus::Done && job.error.is_none();
    Ok(if is_done && !has_failed_deliveries && !has_gap { printed } else { ExitCode::FAILURE })
}

/// Polls a job until it no longer runs. Draws a bar if standard error is a terminal.
pub(super) async fn wait_for_job(
    client: &NodeClient,
    mut job: Reply<Replay>,
    id: &str,
) -> Result<Reply<Replay>, String> {
    let style = ProgressStyle::with_template("[{bar:30}] {percent}% {msg} {elapsed}");
    let style = style.map_err(|error| error.to_string())?;
    let bar = ProgressBar::no_length().with_style(style).with_finish(ProgressFinish::AndClear);

    let mut reported = None;
    while job.state == JobStatus::Running {
        let JobCounts { scanned, total, moved, skipped, .. } = job.counts;
        let waiting = job.waiting.as_deref().map(render::printable);
        let why = waiting.as_ref().map(|why| format!(", waiting ({why})")).unwrap_or_default();
        bar.set_length(total.max(1));
        bar.set_position(scanned);
        bar.set_message(format!("{moved} moved, {skipped} skipped{why}"));

        // Without a bar, a job that cannot continue would look like a hang.
        if bar.is_hidden() && waiting.is_some() && waiting != reported && moved + skipped == 0 {
            print_error(format_args!("replay job {id} is running{why}"));
            reported = waiting;
        }

        tokio::time::sleep(POLL).await;
        job = UntypedCall::get(job_path(id)).fetch(client).await.map_err(|why| {
            format!("{why}; the job is not affected: ankusa ctl replays show {id} --watch")
        })?;
    }
    Ok(job)
}

/// A job is done once its deliveries are queued, so its count of delivered hooks can still rise.
fn label_unfinished(counts: &JobCounts, id: &str) -> Option<String> {
    let JobCounts { moved, delivered, dead, .. } = *counts;
    if delivered + dead >= moved {
        return None;
    }
    Some(format!("{delivered} so far; for the current count: ankusa ctl replays show {id}"))
}

/// Leaves out the causes that do not apply to a job with this `outcome`.
fn skip_explanation(reason: SkipReason, outcome: Option<&str>) -> &'static str {
    if reason == SkipReason::NoSink && outcome == Some("filtered") {
        "still excluded by the sink's filter, or the sink is disabled or gone; `ankusa ctl try ID` shows the test that a hook fails"
    } else {
        reason.explanation()
    }
}

/// Reports on standard error why a stopped job did not send everything.
pub(super) fn explain(job: &Replay, id: &str) {
    let noun = if job.kind == JobKind::Lifecycle { "event" } else { "hook" };
    for reason in SkipReason::ALL {
        if let hooks @ 1.. = job.counts.skipped_for(reason) {
            let explanation = skip_explanation(reason, job.filter.outcome.as_deref());
            print_error(format_args!("skipped {}: {explanation}", counted(hooks, noun)));
        }
    }
    if job.counts.skipped_for(SkipReason::Unverified) > 0 {
        print_error(
            "note: if the host's clock was wrong when they arrived, add its error, such as --clock-error 15m. Otherwise a \
             hook with an old timestamp may be a replayed request",
        );
    }
    for (reason, explanation) in OTHER_SKIPS {
        if let Some(&hooks) = job.counts.skipped_by.get(reason) {
            print_error(format_args!("skipped {}: {explanation}", counted(hooks, noun)));
        }
    }
    gaps::report_undecided(job.counts.skipped_by.get("undecided").copied().unwrap_or(0));

    if job.state == JobStatus::Paused {
        print_error(format_args!(
            "the job is paused; continue it with: ankusa ctl replays resume {id}"
        ));
    }

    // A resend prints its own counts, and a search job has retried the hooks that were still queued.
    let has_retried =
        job.kind == JobKind::Resend || job.counts.skipped_by.contains_key("still_queued");
    if job.state == JobStatus::Done && job.counts.moved == 0 && !has_retried {
        match job.counts.skipped {
            0 => print_error(format_args!("no {noun} matched the filter")),
            _ => {
                print_error(format_args!("warning: every {noun} was skipped, so nothing was sent"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_of_deliveries_that_can_still_rise_is_labelled() {
        for (delivered, is_labelled) in [(0, true), (1, false)] {
            let counts = JobCounts { moved: 1, delivered, ..JobCounts::default() };
            assert_eq!(
                label_unfinished(&counts, "7").is_some_and(|it| it.contains("so far")),
                is_labelled
            );
        }
    }

    #[test]
    fn a_hook_that_is_still_filtered_is_explained_by_its_filter() {
        let of_outcome = |name| skip_explanation(SkipReason::NoSink, Some(name));
        assert!(of_outcome("filtered").starts_with("still excluded by the sink's filter"));
        assert_eq!(of_outcome("dead"), SkipReason::NoSink.explanation());
    }
}
