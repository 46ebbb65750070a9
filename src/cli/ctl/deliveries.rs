//! `ankusa ctl deliveries` and `ctl retry`.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::slice::from_ref;

use ankusa_actors::api::deliveries::{DeliveriesQuery, DeliveryPage, ListDeliveries};
use ankusa_actors::api::{Paging, TenantName};
use ankusa_actors::dispatch::DeliveryStatus;
use ankusa_actors::health::SinkState;
use ankusa_actors::model::ids::HookId;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use hyper::Method;
use serde_json::{Map, Value, json};

use super::super::print_error;
use super::call::{ApiCall, JOB_TIMEOUT, PageArgs};
use super::client::NodeClient;
use super::error::CtlError;
use super::jobs::{RequestFailed, object, request, show};
use super::named::{KnownSink, SelectedNames, sinks_of};
use super::render::{self, OutputShape};
use super::reply::number;
use super::search::{Unidentified, identify};
use super::untyped::{UntypedCall, with_query};

/// The fields in the tables. `--json` has all of them.
const DELIVERY_COLUMNS: [&str; 8] =
    ["id", "source_id", "sink", "state", "attempts", "next_attempt_at", "held_by", "last_error"];

#[derive(Debug, Args)]
pub(super) struct DeliveriesArgs {
    /// List only deliveries in this state
    #[arg(long, value_parser = state_parser())]
    state: Option<DeliveryStatus>,
    /// List only this source's
    #[arg(long, value_name = "ID")]
    source: Option<String>,
    /// List only this tenant's
    #[arg(long, value_name = "ID")]
    tenant: Option<String>,
    /// List only this sink's, as `ctl sinks` shows it
    #[arg(long, value_name = "ID")]
    sink: Option<String>,
    #[command(flatten)]
    page: PageArgs,
}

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

impl DeliveriesArgs {
    pub(super) fn named(&self) -> SelectedNames<'_> {
        SelectedNames::of_hooks(
            self.source.as_deref(),
            self.tenant.as_deref(),
            self.sink.as_deref(),
        )
    }
}

impl RetryArgs {
    pub(super) fn named(&self) -> SelectedNames<'_> {
        SelectedNames::of_hooks(self.source.as_deref(), None, self.sink.as_deref())
    }
}

fn take_cursor(response: &mut Map<String, Value>) -> Option<String> {
    response.shift_remove("next_cursor")?.as_str().map(str::to_owned)
}

fn state_parser() -> impl TypedValueParser<Value = DeliveryStatus> {
    let names = PossibleValuesParser::new(["pending", "scheduled", "inflight", "dead"]);
    names.try_map(|name| serde_json::from_value::<DeliveryStatus>(name.into()))
}

/// Follows the cursors until the page is full, because the node examines a bounded number of rows per request.
pub(super) async fn list(
    client: &NodeClient,
    args: &DeliveriesArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let mut query = DeliveriesQuery {
        state: args.state,
        source_id: args.source.clone(),
        tenant_id: args.tenant.clone().map(TenantName),
        sink: args.sink.clone(),
        page: args.page.paging(),
    };

    let mut listed = DeliveryPage { deliveries: Vec::new(), next_cursor: None };
    loop {
        let call = ApiCall::<ListDeliveries>::new().query(&query).timeout(JOB_TIMEOUT);
        let DeliveryPage { deliveries, next_cursor } = call.fetch(client).await?.into_typed();
        listed.deliveries.extend(deliveries);
        listed.next_cursor.clone_from(&next_cursor);

        let missing = i64::from(args.page.limit) - listed.deliveries.len() as i64;
        if next_cursor.is_none() || missing <= 0 {
            return Ok(render::print(
                &listed,
                OutputShape::Columns("deliveries", &DELIVERY_COLUMNS),
                json,
            ));
        }
        query.page = Paging { limit: Some(missing), cursor: next_cursor };
    }
}

pub(super) async fn retry(
    client: &NodeClient,
    args: &RetryArgs,
    json: bool,
) -> Result<ExitCode, String> {
    let totals = retry_totals(client, args, json, "").await?;
    Ok(totals.map_or(ExitCode::FAILURE, |totals| show(totals, json)))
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
    let selected = all.iter().filter(|sink| only.is_none_or(|typed| sink.matches(&json!(typed))));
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
    json: bool,
) -> Result<Option<String>, RequestFailed> {
    let Some(typed) = args.id.as_deref().filter(|typed| HookId::parse_typed(typed).is_none())
    else {
        return Ok(args.id.clone());
    };
    let id = identify(from_ref(client), typed, true).await;
    let failed = |why: Unidentified| {
        let code =
            matches!(why, Unidentified::HookNotFound { .. }).then(|| "hook_not_found".to_owned());
        RequestFailed { code, text: why.report(json).to_string() }
    };
    Ok(id.map_err(failed)?.or_else(|| args.id.clone()))
}

/// Repeats the request until every row has been examined. With `json`, an error response is printed and becomes `None`.
/// Messages name the node with `label`.
pub(super) async fn retry_totals(
    client: &NodeClient,
    args: &RetryArgs,
    json: bool,
    label: &str,
) -> Result<Option<Map<String, Value>>, RequestFailed> {
    let id = retried_hook_id(client, args, json).await?;

    // A request retries one source.
    let RetryScope { sources, paused, dead } = if args.source.is_some() || args.id.is_some() {
        RetryScope { sources: BTreeSet::from([args.source.clone()]), paused: 0, dead: 0 }
    } else {
        let sinks = sinks_of(UntypedCall::get("/v1/sinks").fetch(client).await?);
        waiting_sources(&sinks, args.sink.as_deref())
    };

    let initial = [("breakers_closed", 0), ("made_due", 0), ("paused", paused), ("dead", dead)];
    let mut totals = Map::from_iter(initial.map(|(name, count)| (name.to_owned(), json!(count))));
    for source in sources {
        let mut cursor = None;
        loop {
            let query = [
                ("source_id", source.clone()),
                ("sink", args.sink.clone()),
                ("id", id.clone()),
                ("cursor", cursor),
            ];
            let target = with_query("/v1/deliveries/retry", query);
            let Some(response) = request(client, Method::POST, &target, json).await? else {
                return Ok(None);
            };

            // Every field other than the cursor is a count.
            let mut counts = object(response).await?;
            cursor = take_cursor(&mut counts);
            for name in counts.keys() {
                totals.insert(name.clone(), (number(&totals, name) + number(&counts, name)).into());
            }
            if cursor.is_none() {
                break;
            }
            print_error(format_args!("{label}made due so far: {}", number(&totals, "made_due")));
        }
    }

    // The response counts neither the end of a throttle's pause, nor that of an outage whose circuit breaker has not opened yet.
    if number(&totals, "made_due") + number(&totals, "breakers_closed") == 0 {
        print_error(format_args!(
            "warning: {label}no waiting delivery matched that had a retry scheduled; if hooks are queued for a failing or \
             throttling worker, the node tries them now, and only --id ends a hook's delay_ms"
        ));
    }
    if !json && number(&totals, "dead") > 0 {
        print_error(format_args!(
            "{label}dead letters are not retried; deliver them with `ankusa ctl resend --outcome dead`"
        ));
    }
    Ok(Some(totals))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_retry_of_every_source_counts_the_deliveries_of_the_sources_that_it_skips() {
        let sinks = [
            ("a", "failing", 1, 2),
            ("a", "paused", 3, 0),
            ("b", "paused", 4, 5),
            ("c", "ok", 0, 6),
        ];
        let sinks = sinks.map(|(source, state, backlog, dead)| {
            let paused_at = (state == "paused").then_some(1);
            json!({"source_id": source, "type": "http", "state": state, "paused_at": paused_at, "backlog": backlog, "dead": dead,
                "consecutive_failures": 0, "tenant_id": "t", "sink": "", "attention": []})
        });
        let expected =
            RetryScope { sources: BTreeSet::from([Some("a".to_owned())]), paused: 4, dead: 11 };
        let report = sinks_of(serde_json::from_value(json!({"sinks": sinks})).unwrap());
        assert_eq!(waiting_sources(&report, None), expected);
        let expected = RetryScope { sources: BTreeSet::new(), paused: 3, dead: 0 };
        assert_eq!(waiting_sources(&report, Some("http:1")), expected);
    }
}
