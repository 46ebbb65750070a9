//! The options that start a job, and the requests that they stand for.

use ankusa_actors::api::history::HookCriteria;
use ankusa_actors::api::{TenantName, TimeText};
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::input::duration_ms;
use ankusa_actors::model::replay::{JobKind, JobRequest, NumberOrText};
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};

use super::search::{SearchJob, SearchReplay};
use crate::cli::ctl::confirm::ConfirmArgs;
use crate::cli::ctl::limits::hook_rate;
use crate::cli::ctl::named::SelectedNames;
use crate::cli::ctl::search::SearchCriteria;
use crate::cli::ctl::time::TimeArg;

/// The kind `resend` has a command of its own.
const KINDS: [JobKind; 5] =
    [JobKind::Dlq, JobKind::Archive, JobKind::Quarantine, JobKind::Lifecycle, JobKind::Search];

#[derive(Debug, Args)]
pub(in crate::cli::ctl) struct StartArgs {
    /// The hooks to send: dead letters, archived hooks, quarantined hooks, lifecycle events, or the result of
    /// `ctl search` with the same options
    #[arg(value_parser = PossibleValuesParser::new(KINDS.map(JobKind::as_str)).map(kind_named))]
    kind: JobKind,
    #[command(flatten)]
    pub(super) job: JobArgs,
    /// Send dead letters or archived hooks only to these sinks of --source: comma-separated names, or such as http:0.
    /// For search, select the hooks of this sink and send them to it
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    sink: Vec<String>,
    /// Like --sink, but a number is an index from 0, and needs no --source
    #[arg(long, value_name = "SINKS", value_delimiter = ',', value_parser = index_or_id)]
    sinks: Vec<NumberOrText>,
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
pub(in crate::cli::ctl) struct WatchArg {
    /// Show a progress bar until the job stops. Exits 0 if it is done without an error or a gap within the retention. Ctrl-C leaves it running
    #[arg(long)]
    pub(super) watch: bool,
}

#[derive(Debug, Args)]
pub(in crate::cli::ctl) struct PaceArgs {
    /// Maximum hooks per second, from 1 to 100000, or such as 600/min. A new job's default is 1000
    #[arg(long, value_name = "N", value_parser = whole_rate)]
    pub(super) rate: Option<u64>,
    /// Wait while deliveries lag by more than this, from 100ms to 10m. A new job's default is 2s
    #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
    pub(super) max_lag: Option<u64>,
}

#[derive(Debug, Args)]
pub(in crate::cli::ctl) struct JobArgs {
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

pub(in crate::cli::ctl) fn hook_id(text: &str) -> Result<HookId, String> {
    let id = HookId::parse_typed(text);
    id.ok_or_else(|| {
        "a hook id is the UUIDv7 returned when the hook was accepted; `ankusa ctl hook EVENT_ID` and `ankusa ctl quarantine list` show it"
            .to_owned()
    })
}

fn index_or_id(text: &str) -> Result<NumberOrText, String> {
    match text.parse::<u16>() {
        Ok(index) => Ok(NumberOrText::Number(index.into())),
        Err(_) if text.bytes().all(|byte| byte.is_ascii_digit()) => {
            Err("an index must be from 0 to 65535; for a name of digits, use --sink".to_owned())
        }
        Err(_) => Ok(NumberOrText::Text(text.to_owned())),
    }
}

pub(in crate::cli::ctl) fn whole_rate(text: &str) -> Result<u64, String> {
    let rate = hook_rate(text)?;
    // Only a whole number is printed without a fraction.
    rate.to_string()
        .parse()
        .map_err(|_| format!("{rate} per second is not a whole number of hooks"))
}

/// `name` is that of one of the [`KINDS`].
fn kind_named(name: String) -> JobKind {
    KINDS.into_iter().find(|kind| kind.as_str() == name).unwrap_or_default()
}

/// Returns the request for a job that selects the hooks of a search.
pub(in crate::cli::ctl) fn job_of_search(kind: JobKind, criteria: &HookCriteria) -> JobRequest {
    let HookCriteria {
        time,
        source_id,
        tenant_id,
        event_type,
        key,
        outcome,
        sink,
        status,
        text,
        filter,
    } = criteria.clone();
    let instant = |time: TimeText| NumberOrText::Text(time.into());
    JobRequest {
        kind,
        source_id,
        since: time.since.map(instant),
        until: time.until.map(instant),
        filter: filter.map(Into::into),
        tenant_id: tenant_id.map(|TenantName(name)| name),
        event_type,
        key,
        outcome: outcome.map(|outcome| outcome.as_str().to_owned()),
        sink,
        status,
        text,
        ..JobRequest::default()
    }
}

impl StartArgs {
    pub(in crate::cli::ctl) fn named(&self) -> SelectedNames<'_> {
        self.criteria.add_to(SelectedNames {
            tenant: self.tenant.as_deref(),
            sink: self.sink.first().map(String::as_str),
            to_sink: self.to_sink.as_deref(),
            // Lifecycle events outlive their source.
            selects_hooks: self.kind != JobKind::Lifecycle,
            ..self.job.named()
        })
    }

    /// Whether the kind is `search`, or an option needs that kind. A job would ignore the option, and send too much.
    pub(super) fn is_search(&self) -> bool {
        self.kind == JobKind::Search
            || self.to_sink.is_some()
            || self.criteria.terms() != HookCriteria::default()
    }

    /// Returns the command for the kind `search`, or a usage error.
    pub(super) fn search_replay(&self) -> Result<SearchReplay<'_>, &'static str> {
        let JobArgs { source, id, since, until, force, clock_error, pace, confirm } = &self.job;
        if self.kind != JobKind::Search {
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
        let terms = self.criteria.terms();
        if id.is_some() && terms.key.is_some() {
            return Err("--id cannot be used with --key");
        }
        let criteria = HookCriteria {
            time: TimeArg::range(*since, until.and_then(TimeArg::unless_now)),
            source_id: source.clone(),
            tenant_id: self.tenant.clone().map(TenantName),
            key: id.map(|id| id.to_string()).or(terms.key.clone()),
            sink: self.sink.first().cloned(),
            filter: self.filter.clone(),
            ..terms
        };
        let job =
            self.as_job.then_some(SearchJob { max_lag_ms: pace.max_lag, watch: self.watch.watch });
        Ok(SearchReplay { criteria, sink, rate: pace.rate, job, confirm })
    }

    pub(super) fn request(&self) -> JobRequest {
        // A sink's name can consist of digits.
        let names = self.sink.iter().cloned().map(NumberOrText::Text);
        let sinks = Vec::from_iter(self.sinks.iter().cloned().chain(names));
        JobRequest {
            sinks: (!sinks.is_empty()).then_some(sinks),
            filter: self.filter.clone().map(Into::into),
            tenant: self.tenant.clone(),
            ..self.job.request(self.kind)
        }
    }
}

impl JobArgs {
    pub(in crate::cli::ctl) fn named(&self) -> SelectedNames<'_> {
        SelectedNames::of_hooks(self.source.as_deref(), None, None).during(self.since, self.until)
    }

    pub(super) fn request(&self, kind: JobKind) -> JobRequest {
        // Anyone can add hooks to the quarantine, so the end of a forced release must not move.
        let end = if self.force {
            self.confirm.end(self.until)
        } else {
            self.until.and_then(TimeArg::unless_now)
        };
        let [start, end] =
            [self.since, end].map(|time| time.map(|time| NumberOrText::Number(time.0)));

        let request = JobRequest {
            kind,
            source_id: self.source.clone(),
            id: self.id.map(|id| id.to_string()),
            force: self.force.then_some(true),
            clock_error_ms: self.clock_error,
            rate: self.pace.rate,
            max_lag_ms: self.pace.max_lag.map(NumberOrText::Number),
            ..JobRequest::default()
        };
        if kind == JobKind::Archive {
            // Only an archive job requires an end.
            let end = end.unwrap_or_else(|| NumberOrText::Text("now".to_owned()));
            JobRequest { from: start, to: Some(end), ..request }
        } else {
            JobRequest { since: start, until: end, ..request }
        }
    }
}
