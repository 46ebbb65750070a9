//! `ankusa ctl retry`.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::slice::from_ref;

use ankusa_actors::api::ApiError;
use ankusa_actors::api::bulk::{RetriedDeliveries, RetryDeliveries, RetryQuery};
use ankusa_actors::api::deliveries::ListSinks;
use ankusa_actors::health::SinkState;
use ankusa_actors::model::bulk::Unit;
use ankusa_actors::model::ids::HookId;
use clap::Args;
use hyper::StatusCode;
use serde_json::json;

use super::super::print_error;
use super::call::ApiCall;
use super::chunked::{Chunked, ChunkedRun, Totals};
use super::client::NodeClient;
use super::error::{ClientError, CtlError};
use super::named::{KnownSink, SelectedNames, sinks_of};
use super::node_results::NodeResults;
use super::render::{self, OutputShape};
use super::search::{Unidentified, identify};

#[derive(Debug, Args)]
pub(super) struct RetryArgs {
    /// Retry only this source's. Default: every source
    #[arg(long, value_name = "ID")]
    source: Option<String>,
    /// Retry only this sink's: its name, or its type and position, such as http:0
    #[arg(long, value_name = "ID")]
    sink: Option<String>,
    /// Retry only this hook's: its id or, with history, a short id, an event id or an idempotency key
    #[arg(long, value_name = "ID")]
    id: Option<String>,
}

impl RetryArgs {
    pub(super) fn named(&self) -> SelectedNames<'_> {
        SelectedNames::of_hooks(self.source.as_deref(), None, self.sink.as_deref())
    }
}

pub(super) async fn run(
    client: &NodeClient,
    args: &RetryArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let id = retried_hook_id(client, args).await.map_err(|why| why.report(json))?;
    Ok(render::print(&retry(client, args, id, json, "").await?, OutputShape::Facts, json))
}

pub(super) async fn run_on_all(nodes: &[NodeClient], args: &RetryArgs, json: bool) -> ExitCode {
    let retry = async |node: &NodeClient| match retried_hook_id(node, args).await {
        Ok(id) => retry(node, args, id, false, &format!("{node}: ")).await,
        Err(Unidentified::HookNotFound { message }) => Err(not_found(args, message)),
        Err(ambiguous) => Err(ambiguous.report(false)),
    };
    let mut results = NodeResults::of(nodes, retry).await;

    // With --id, only one node has the hook.
    if results.results().next().is_some() {
        results.0.retain(|(_, result)| !result.as_ref().is_err_and(is_not_found));
    }
    results.show(json, NodeResults::sections)
}

/// The error with which the node would have responded to the hook's own id.
fn not_found(args: &RetryArgs, message: String) -> CtlError {
    let error =
        ApiError::HookNotFound { id: args.id.clone().unwrap_or_default(), message: Some(message) };
    ClientError::rejected(StatusCode::NOT_FOUND, json!(error).to_string().into()).into()
}

fn is_not_found(error: &CtlError) -> bool {
    matches!(error.api(), Some(ApiError::HookNotFound { .. }))
}

/// The sources for which a retry sends requests.
#[derive(Debug, PartialEq, Eq)]
struct RetryScope {
    /// `None` is the source of the hook that `--id` names.
    sources: BTreeSet<Option<String>>,
    /// The paused deliveries and the dead letters of the other sources, which no request will count.
    paused: u64,
    dead: u64,
}

/// Selects the sources with an active sink that may have waiting deliveries; the count of a backlog can lag.
fn waiting_sources(all: &[KnownSink], only: Option<&str>) -> RetryScope {
    let selected = all.iter().filter(|sink| only.is_none_or(|typed| sink.matches(typed)));
    let sinks = || selected.clone().map(|sink| &sink.entry);
    let sources: BTreeSet<_> = sinks()
        .filter(|sink| sink.state != SinkState::Paused && sink.state != SinkState::Disabled)
        .filter(|sink| sink.backlog != Some(0) || sink.consecutive_failures != Some(0))
        .map(|sink| Some(sink.source_id.clone()))
        .collect();

    let others = || sinks().filter(|sink| !sources.contains(&Some(sink.source_id.clone())));
    let paused_sinks = others().filter(|sink| sink.paused_at.is_some());
    let paused = paused_sinks.filter_map(|sink| sink.backlog).sum();
    let dead = others().filter_map(|sink| sink.dead).sum();
    RetryScope { sources, paused, dead }
}

/// Returns the hook id for `--id`, which can be any id of a hook.
async fn retried_hook_id(
    client: &NodeClient,
    args: &RetryArgs,
) -> Result<Option<String>, Unidentified> {
    let Some(typed) = args.id.as_deref().filter(|typed| HookId::parse_typed(typed).is_none())
    else {
        return Ok(args.id.clone());
    };
    Ok(identify(from_ref(client), typed, true).await?.or_else(|| args.id.clone()))
}

/// Repeats the request until every row has been examined. Messages name the node with `label`.
async fn retry(
    client: &NodeClient,
    args: &RetryArgs,
    id: Option<String>,
    json: bool,
    label: &str,
) -> Result<Totals<RetriedDeliveries>, CtlError> {
    // A request retries one source.
    let RetryScope { sources, paused, dead } = if args.source.is_some() || args.id.is_some() {
        RetryScope { sources: BTreeSet::from([args.source.clone()]), paused: 0, dead: 0 }
    } else {
        let listed = ApiCall::<ListSinks>::new().fetch(client).await?.into_typed();
        waiting_sources(&sinks_of(listed), args.sink.as_deref())
    };

    let mut totals = RetriedDeliveries { paused, dead, ..RetriedDeliveries::default() };
    for source_id in sources {
        let call = |step| {
            let query = RetryQuery {
                source_id: source_id.clone(),
                sink: args.sink.clone(),
                id: id.clone(),
                step,
            };
            ApiCall::<RetryDeliveries>::new().query(&query)
        };
        totals.add(&ChunkedRun::real(client, label).totals(call).await?);
    }

    // The response counts neither the end of a throttle's pause, nor that of an outage whose circuit breaker has not opened yet.
    if totals.made_due + totals.breakers_closed == 0 {
        print_error(format_args!(
            "warning: {label}no waiting delivery matched that had a retry scheduled; if hooks are queued for a failing or \
             throttling worker, the node tries them now, and only --id ends a hook's delay_ms"
        ));
    }
    if !json && totals.dead > 0 {
        print_error(format_args!(
            "{label}dead letters are not retried; deliver them with `ankusa ctl resend --outcome dead`"
        ));
    }
    Ok(Totals(totals))
}

impl Chunked for RetriedDeliveries {
    fn take_cursor(&mut self) -> Option<String> {
        self.next_cursor.take()
    }

    fn add(&mut self, earlier: &Self) {
        self.breakers_closed += earlier.breakers_closed;
        self.made_due += earlier.made_due;
        self.paused += earlier.paused;
        self.dead += earlier.dead;
    }

    fn progress(&self) -> Option<String> {
        (self.made_due > 0).then(|| format!("{} made due", Unit::Delivery.counted(self.made_due)))
    }
}

#[cfg(test)]
mod tests {
    use ankusa_actors::api::deliveries::{SinkEntry, SinkList};

    use super::*;

    #[test]
    fn a_retry_of_every_source_counts_the_deliveries_of_the_sources_that_it_skips() {
        let sinks = [
            ("a", SinkState::Failing, 1, 2),
            ("a", SinkState::Paused, 3, 0),
            ("b", SinkState::Paused, 4, 5),
            ("c", SinkState::Ok, 0, 6),
        ];
        let sinks = sinks.map(|(source, state, backlog, dead)| SinkEntry {
            source_id: source.to_owned(),
            kind: "http".to_owned(),
            state,
            paused_at: (state == SinkState::Paused).then_some(1),
            backlog: Some(backlog),
            dead: Some(dead),
            consecutive_failures: Some(0),
            ..SinkEntry::default()
        });
        let known = sinks_of(SinkList { sinks: sinks.into(), backlog_counted_at: None });

        let expected =
            RetryScope { sources: BTreeSet::from([Some("a".to_owned())]), paused: 4, dead: 11 };
        assert_eq!(waiting_sources(&known, None), expected);
        let expected = RetryScope { sources: BTreeSet::new(), paused: 3, dead: 0 };
        assert_eq!(waiting_sources(&known, Some("http:1")), expected);
    }
}
