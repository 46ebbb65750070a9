//! `ankusa ctl replays`, and `ctl quarantine release`, which starts a job and waits for it.

mod args;
mod preview;
mod search;
mod start;
mod watch;

use std::cmp::Reverse;
use std::process::ExitCode;

use ankusa_actors::api::replays::{GetReplay, ListReplays, Replay, ReplayPath, UpdateReplay};
use ankusa_actors::model::replay::{JobChange, NumberOrText, RequestedState};
use clap::Subcommand;
use serde_json::json;

use self::args::{PaceArgs, WatchArg};
use super::call::ApiCall;
use super::client::NodeClient;
use super::error::CtlError;
use super::node_results::NodeResults;
use super::render::{self, OutputShape};
use super::reply::Reply;

pub(super) use self::args::{JobArgs, StartArgs, hook_id, job_of_search, whole_rate};
pub(super) use self::start::{create, release, start_on_all};
pub(super) use self::watch::{explain, wait_for_job};

/// The fields that `replays list` shows without `--json`. The first is only for several nodes.
const COLUMNS: &[&str] = &[
    "node",
    "id",
    "kind",
    "state",
    "created_at",
    "unit",
    "moved",
    "skipped",
    "queued_deliveries",
    "delivered",
    "dead",
    "paused_deliveries",
    "filter",
];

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

pub(super) async fn run(
    client: &NodeClient,
    verb: &ReplaysVerb,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let to_state = |state| JobChange { state: Some(state), ..JobChange::default() };
    let (job, watch) = match verb {
        ReplaysVerb::Start(args) => return start::run(client, args, json).await,
        ReplaysVerb::List => {
            let shape = OutputShape::Columns("replays", &COLUMNS[1..]);
            return ApiCall::<ListReplays>::new().show(client, shape, json).await;
        }
        ReplaysVerb::Show { id, watch } => (read_job(client, id).await?, watch.watch),
        ReplaysVerb::Pause { id } => {
            (update(client, id, &to_state(RequestedState::Paused)).await?, false)
        }
        ReplaysVerb::Cancel { id } => {
            (update(client, id, &to_state(RequestedState::Cancelled)).await?, false)
        }
        ReplaysVerb::Resume { id, pace, watch } => {
            let change = JobChange {
                rate: pace.rate,
                max_lag_ms: pace.max_lag.map(NumberOrText::Number),
                ..to_state(RequestedState::Running)
            };
            (update(client, id, &change).await?, watch.watch)
        }
    };
    show_or_follow(client, job, watch, json).await
}

async fn read_job(client: &NodeClient, id: &str) -> Result<Reply<Replay>, CtlError> {
    Ok(ApiCall::<GetReplay>::at(&ReplayPath { id: id.to_owned() }).fetch(client).await?)
}

async fn update(
    client: &NodeClient,
    id: &str,
    change: &JobChange,
) -> Result<Reply<Replay>, CtlError> {
    let call = ApiCall::<UpdateReplay>::at(&ReplayPath { id: id.to_owned() });
    Ok(call.body(change).fetch(client).await?)
}

async fn show_or_follow(
    client: &NodeClient,
    job: Reply<Replay>,
    watch: bool,
    json: bool,
) -> Result<ExitCode, CtlError> {
    if watch {
        watch::follow(client, job, json).await
    } else {
        Ok(job.print(OutputShape::Facts, json))
    }
}

/// Lists the jobs of several nodes in one table, newest first.
pub(super) async fn list_on_all(nodes: &[NodeClient], json: bool) -> ExitCode {
    NodeResults::of_call(nodes, &ApiCall::<ListReplays>::new()).await.show(json, |all| {
        let mut rows = all.rows(|list| list.replays.as_slice());
        rows.sort_by_key(|job| Reverse(job.row.created_at));
        render::response(OutputShape::Columns("replays", COLUMNS), &json!({"replays": rows}))
    })
}
