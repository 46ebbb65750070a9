//! The dry run of a replay job: the node checks the request, and counts its matches with the dry run of the same selection.

use std::collections::BTreeSet;

use ankusa_actors::api::dead_letters::{DeadLetterFilter, DlqReplayQuery};
use ankusa_actors::api::history::{ExportQuery, HookCriteria};
use ankusa_actors::api::quarantine::QuarantineFilter;
use ankusa_actors::api::replays::{CreateReplay, CreateReplayQuery};
use ankusa_actors::api::{TimeRange, TimeText};
use ankusa_actors::history::CoveredNodes;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::replay::{JobKind, JobRequest, NumberOrText};
use hyper::StatusCode;

use crate::cli::ctl::call::ApiCall;
use crate::cli::ctl::client::NodeClient;
use crate::cli::ctl::error::{ClientError, CtlError};
use crate::cli::ctl::named::known_sinks;
use crate::cli::ctl::{dlq, export, quarantine};
use crate::cli::print_error;

/// The matches that a replay would have on one node.
#[derive(Default)]
pub(super) struct ReplayCount {
    /// `None` for lifecycle events, which the node does not list.
    pub(super) matched: Option<u64>,
    /// The nodes that an archive replay covers, if the node has peers.
    pub(super) fleet: Option<CoveredNodes>,
}

/// Warns if the node would reject the request, or is unreachable, or the token may not start a job. Scripts rely on a dry run
/// exiting 0 in all of these cases.
pub(super) async fn warn_of_rejection(client: &NodeClient, request: &JobRequest) {
    let call = ApiCall::<CreateReplay>::new().query(&CreateReplayQuery { dry_run: true });
    match call.body(request).send(client).await {
        Ok(_) => {}
        Err(
            why @ ClientError::Rejected {
                status: StatusCode::BAD_REQUEST | StatusCode::CONFLICT,
                ..
            },
        ) => {
            print_error(format_args!("warning: the node at {client} would reject this: {why}"));
        }
        Err(why) => print_error(format_args!("warning: cannot check the request: {why}")),
    }
}

pub(super) async fn count(
    client: &NodeClient,
    request: &JobRequest,
) -> Result<ReplayCount, CtlError> {
    let local = |matched| ReplayCount { matched: Some(matched), fleet: None };
    let criteria = criteria_of(request);
    match request.kind {
        JobKind::Dlq => dead_letters(client, request).await.map(local),
        JobKind::Quarantine => {
            let TimeRange { since, until } = criteria.time;
            let filter = QuarantineFilter { source_id: criteria.source_id, since, until };
            quarantine::count(client, &filter, request.id.as_deref()).await.map(local)
        }
        JobKind::Archive => {
            let query = ExportQuery { criteria, archived_only: true, ..ExportQuery::default() };
            let (hooks, fleet) = export::count(client, query).await?;
            Ok(ReplayCount { matched: Some(hooks), fleet })
        }
        JobKind::Lifecycle | JobKind::Search | JobKind::Resend => Ok(ReplayCount::default()),
    }
}

/// Returns the source, the times and the payload filter of a job. Like the job, it leaves the end `now` open, which includes the hooks
/// from before a step of the clock.
pub(super) fn criteria_of(request: &JobRequest) -> HookCriteria {
    let JobRequest { since, until, from, to, .. } = request;
    let [since, until] = [since.as_ref().or(from.as_ref()), until.as_ref().or(to.as_ref())]
        .map(|time| time.and_then(NumberOrText::number).map(TimeText::of_ms));
    HookCriteria {
        time: TimeRange { since, until },
        source_id: request.source_id.clone(),
        filter: request.filter.as_ref().and_then(|filter| filter.as_str()).map(str::to_owned),
        ..HookCriteria::default()
    }
}

/// A request names at most one sink, so each sink has its own dry run.
async fn dead_letters(client: &NodeClient, request: &JobRequest) -> Result<u64, CtlError> {
    let HookCriteria { time: TimeRange { since, until }, source_id, .. } = criteria_of(request);
    let filter = DeadLetterFilter { source_id, since, until, ..DeadLetterFilter::default() };
    let invalid = || CtlError::from("--id is not the id of a hook");
    let id =
        request.id.as_deref().map(|id| HookId::parse_typed(id).ok_or_else(invalid)).transpose()?;

    let mut matched = 0;
    for sink in sink_ids(client, request).await? {
        let filter = DeadLetterFilter { sink, ..filter.clone() };
        let query = DlqReplayQuery { filter, id, ..DlqReplayQuery::default() };
        matched += dlq::count_replay(client, &query).await?;
    }
    Ok(matched)
}

/// Returns the id of each selected sink, or only `None` for all sinks. An index stands for a sink of any type at that position.
async fn sink_ids(
    client: &NodeClient,
    request: &JobRequest,
) -> Result<BTreeSet<Option<String>>, CtlError> {
    let Some(sinks) = &request.sinks else { return Ok([None].into()) };
    let mut ids = BTreeSet::new();
    for typed in sinks {
        match typed {
            NumberOrText::Text(id) => ids.extend([Some(id.clone())]),
            NumberOrText::Number(index) => {
                let known = known_sinks(client, request.source_id.as_deref()).await?;
                let at_index = known.iter().filter(|sink| sink.index as u64 == *index);
                ids.extend(at_index.map(|sink| Some(format!("{}:{index}", sink.entry.kind))));
            }
        }
    }
    Ok(ids)
}
