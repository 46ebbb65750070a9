//! The dry run of a replay job: the node checks the request, and counts its matches with the dry run of the same selection.

use std::collections::BTreeSet;

use ankusa_actors::api::TimeText;
use ankusa_actors::api::dead_letters::{DeadLetterFilter, DlqReplayQuery};
use ankusa_actors::api::history::ExportQuery;
use ankusa_actors::api::quarantine::QuarantineFilter;
use ankusa_actors::history::CoveredNodes;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::replay::JobKind;
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::Value;

use super::super::http::read_body;
use super::super::print_error;
use super::client::NodeClient;
use super::error::CtlError;
use super::named::known_sinks;
use super::untyped::{UntypedCall, given_parameters};
use super::{dlq, export, quarantine, render};

/// Warns if the node would reject this request for a job, or if the node is unreachable, or the token may not start a job.
/// Scripts rely on a dry run exiting 0 in all of these cases.
pub(super) async fn check(client: &NodeClient, request: &Value) {
    let response = async {
        let call = UntypedCall::post("/v1/replays?dry_run=true").body(request.clone());
        read_body(call.send(client).await?).await.map_err(|error| error.to_string())
    };

    let why = match response.await {
        Ok((status, _)) if status.is_success() => return,
        Ok((status, body)) => {
            let error: Value = serde_json::from_slice(&body).unwrap_or_default();
            let is_rejected = [StatusCode::BAD_REQUEST, StatusCode::CONFLICT].contains(&status);
            let why = render::error_response(status, &error);
            if is_rejected {
                print_error(format_args!("warning: the node at {client} would reject this: {why}"));
                return;
            }
            why
        }
        Err(why) => why,
    };
    print_error(format_args!("warning: cannot check the request: {why}"));
}

/// The fields of a request by which a job selects.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct ReplaySelection {
    kind: Option<JobKind>,
    source_id: Option<String>,
    id: Option<String>,
    #[serde(alias = "from")]
    since: Option<u64>,
    /// A time, or `now`. Like the job, that includes the hooks from before a step of the clock.
    #[serde(alias = "to")]
    until: Value,
    filter: Option<String>,
    sinks: Vec<Value>,
}

/// The matches that a replay would have on one node.
#[derive(Default)]
pub(super) struct ReplayCount {
    /// `None` for lifecycle events, which the node does not list.
    pub(super) matched: Option<u64>,
    /// The nodes that an archive replay covers, if the node has peers.
    pub(super) fleet: Option<CoveredNodes>,
}

fn text(ms: Option<u64>) -> Option<String> {
    ms.map(|ms| ms.to_string())
}

impl ReplaySelection {
    pub(super) fn of(request: &Value) -> Result<Self, String> {
        Self::deserialize(request).map_err(|error| error.to_string())
    }

    /// The noun for one match.
    pub(super) fn noun(&self) -> &'static str {
        if self.kind == Some(JobKind::Dlq) { "dead letter" } else { "hook" }
    }

    pub(super) async fn count(&self, client: &NodeClient) -> Result<ReplayCount, CtlError> {
        let local = |hooks| ReplayCount { matched: Some(hooks), fleet: None };
        match self.kind {
            Some(JobKind::Dlq) => self.dead_letters(client).await.map(local),
            Some(JobKind::Quarantine) => {
                quarantine::count(client, &self.source_and_times(), self.id.as_deref())
                    .await
                    .map(local)
            }
            Some(JobKind::Archive) => {
                let query = [
                    ("source_id", self.source_id.clone()),
                    ("since", text(self.since)),
                    ("until", text(self.until.as_u64())),
                    ("filter", self.filter.clone()),
                ];
                let criteria = super::reply::read(&given_parameters(query).into_iter().collect())?;
                let query = ExportQuery { criteria, archived_only: true, ..ExportQuery::default() };
                let (hooks, fleet) = export::count(client, query).await?;
                Ok(ReplayCount { matched: Some(hooks), fleet })
            }
            Some(JobKind::Lifecycle | JobKind::Search | JobKind::Resend) | None => {
                Ok(ReplayCount::default())
            }
        }
    }

    /// A request names at most one sink, so each sink has its own dry run.
    async fn dead_letters(&self, client: &NodeClient) -> Result<u64, CtlError> {
        let QuarantineFilter { source_id, since, until } = self.source_and_times();
        let filter = DeadLetterFilter { source_id, since, until, ..DeadLetterFilter::default() };
        let invalid = || CtlError::from("--id is not the id of a hook");
        let id =
            self.id.as_deref().map(|id| HookId::parse_typed(id).ok_or_else(invalid)).transpose()?;

        let mut matched = 0;
        for sink in self.sink_ids(client).await? {
            let query =
                DlqReplayQuery { filter: filter.clone(), sink, id, ..DlqReplayQuery::default() };
            matched += dlq::count_replay(client, &query).await?;
        }
        Ok(matched)
    }

    /// Returns the id of each selected sink, or only `None` for all sinks. An index stands for a sink of any type at that position.
    async fn sink_ids(&self, client: &NodeClient) -> Result<BTreeSet<Option<String>>, CtlError> {
        let mut ids = BTreeSet::new();
        for typed in &self.sinks {
            if let Some(id) = typed.as_str() {
                ids.insert(Some(id.to_owned()));
                continue;
            }
            let known = known_sinks(client, self.source_id.as_deref()).await?;
            let at_index = known.iter().filter(|sink| sink.matches(typed));
            ids.extend(at_index.map(|sink| Some(format!("{}:{typed}", sink.entry.kind))));
        }
        if self.sinks.is_empty() {
            ids.insert(None);
        }
        Ok(ids)
    }

    fn source_and_times(&self) -> QuarantineFilter {
        QuarantineFilter {
            source_id: self.source_id.clone(),
            since: self.since.map(TimeText::of_ms),
            until: self.until.as_u64().map(TimeText::of_ms),
        }
    }
}
