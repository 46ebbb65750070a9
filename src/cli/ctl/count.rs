//! Counts the hooks that a replay or a purge would select, for `--dry-run`.

use std::collections::HashSet;

use ankusa_actors::admin::QuarantineList;
use ankusa_actors::api::history::ExportQuery;
use ankusa_actors::history::CoveredNodes;
use ankusa_actors::model::reason::INTERACTIVE;
use ankusa_actors::model::replay::JobKind;
use hyper::StatusCode;
use serde::Deserialize;
use serde_json::Value;

use super::super::http::read_body;
use super::super::print_error;
use super::client::NodeClient;
use super::named::{KnownSink, known_sinks};
use super::untyped::{UntypedCall, given_parameters, with_query};
use super::{export, render};

/// Entries counted per request: the most that the node lists.
const PAGE_ROWS: usize = 1_000;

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

/// The fields of a request for a replay job, and those that only `ctl dlq` has.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct ReplaySelection {
    pub(super) kind: Option<JobKind>,
    pub(super) source_id: Option<String>,
    pub(super) id: Option<String>,
    #[serde(alias = "from")]
    pub(super) since: Option<u64>,
    /// A time, or `now`. Like the job, that includes the hooks from before a step of the clock.
    #[serde(alias = "to")]
    pub(super) until: Value,
    pub(super) filter: Option<String>,
    pub(super) sinks: Vec<Value>,
    pub(super) tenant_id: Option<String>,
    pub(super) reason: Option<String>,
    /// A sink that need not exist.
    pub(super) gone_sink: Option<String>,
}

/// The hooks that a replay would select on one node.
#[derive(Default)]
pub(super) struct ReplayCount {
    /// `None` for lifecycle events, which the node does not list.
    pub(super) matched: Option<u64>,
    /// The nodes that an archive replay covers, if the node has peers.
    pub(super) fleet: Option<CoveredNodes>,
}

#[derive(Deserialize)]
struct DeadLetters {
    total: i64,
    entries: Vec<DeadLetter>,
    next_cursor: Option<String>,
}

#[derive(Deserialize)]
struct DeadLetter {
    id: Option<String>,
    source_id: Option<String>,
    sink: Option<String>,
}

impl DeadLetter {
    fn is_of(&self, sink: &KnownSink) -> bool {
        self.source_id.as_ref() == Some(&sink.entry.source_id)
            && self.sink.as_ref() == Some(&sink.entry.sink)
    }
}

fn text(ms: Option<u64>) -> Option<String> {
    ms.map(|ms| ms.to_string())
}

impl ReplaySelection {
    pub(super) fn of(request: &Value) -> Result<Self, String> {
        Self::deserialize(request).map_err(|error| error.to_string())
    }

    pub(super) async fn count(&self, client: &NodeClient) -> Result<ReplayCount, String> {
        let local = |hooks| ReplayCount { matched: Some(hooks), fleet: None };
        match self.kind {
            Some(JobKind::Dlq) => self.replayed_dead_letters(client).await.map(local),
            Some(JobKind::Quarantine) => self.quarantined(client).await.map(local),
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

    pub(super) async fn replayed_dead_letters(&self, client: &NodeClient) -> Result<u64, String> {
        let matched = self.dead_letters(client).await?;
        Ok(matched.saturating_sub(self.unnamed_interactions(client).await))
    }

    /// Counts the matching dead letters that a replay leaves out.
    pub(super) async fn unnamed_interactions(&self, client: &NodeClient) -> u64 {
        if self.id.is_some() || self.reason.is_some() {
            return 0;
        }
        let interactive = Self { reason: Some(INTERACTIVE.to_owned()), ..self.clone() };
        interactive.dead_letters(client).await.unwrap_or(0)
    }

    pub(super) async fn dead_letters(&self, client: &NodeClient) -> Result<u64, String> {
        let since = text(self.since);
        let until = text(self.until.as_u64());

        // The total in a listing takes only the tenant into account. With any other criterion, the rows must be counted.
        let narrowing = [&self.source_id, &self.id, &since, &until, &self.reason];
        let uses_total = narrowing.iter().all(|value| value.is_none()) && self.sinks.is_empty();

        // The requests below do not select by sink or by id, so the entries are compared here.
        let sinks = self.selected_sinks(client).await?;
        let is_selected = |dead: &&DeadLetter| {
            let has_sink = self.sinks.is_empty()
                || sinks.iter().any(|sink| dead.is_of(sink))
                || self.gone_sink == dead.sink;
            has_sink && (self.id.is_none() || self.id == dead.id)
        };

        let mut matched = 0;
        let mut cursor = None;
        loop {
            let query = [
                ("source_id", self.source_id.clone()),
                ("tenant_id", self.tenant_id.clone()),
                ("since", since.clone()),
                ("until", until.clone()),
                ("reason", self.reason.clone()),
                ("limit", Some(if uses_total { 1 } else { PAGE_ROWS }.to_string())),
                ("cursor", cursor),
            ];
            let page: DeadLetters =
                UntypedCall::get(with_query("/v1/dlq", query)).fetch(client).await?;

            // A wrong counter can be negative.
            if uses_total && let Ok(total) = u64::try_from(page.total) {
                return Ok(total);
            }
            matched += page.entries.iter().filter(is_selected).count() as u64;
            cursor = page.next_cursor;
            if cursor.is_none() {
                return Ok(matched);
            }
        }
    }

    /// Returns those of the node's sinks that `sinks` names.
    async fn selected_sinks(&self, client: &NodeClient) -> Result<Vec<KnownSink>, String> {
        if self.sinks.is_empty() {
            return Ok(Vec::new());
        }
        let mut known = known_sinks(client, None).await?;
        known.retain(|sink| self.sinks.iter().any(|typed| sink.matches(typed)));
        Ok(known)
    }

    /// The listing has no cursor, so each page ends at the time of the previous page's oldest hook.
    async fn quarantined(&self, client: &NodeClient) -> Result<u64, String> {
        // Two pages overlap at that time, so the hooks are counted by id.
        let mut ids = HashSet::new();
        let mut until = self.until.as_u64();
        loop {
            let query = [
                ("source_id", self.source_id.clone()),
                ("since", text(self.since)),
                ("until", text(until)),
                ("limit", Some(PAGE_ROWS.to_string())),
            ];
            let call = UntypedCall::get(with_query("/v1/quarantine", query));
            let QuarantineList { entries, .. } = call.fetch(client).await?;
            let selected = entries.iter().filter(|entry| self.id.is_none() || self.id == entry.id);
            ids.extend(selected.filter_map(|entry| entry.id.clone()));

            let oldest = entries.last().and_then(|entry| entry.received_at);
            if entries.len() < PAGE_ROWS || oldest.is_none() || oldest == until {
                return Ok(ids.len() as u64);
            }
            until = oldest;
        }
    }
}
