//! `ankusa ctl deliveries`.

use std::process::ExitCode;

use ankusa_actors::api::deliveries::{DeliveriesQuery, DeliveryPage, ListDeliveries};
use ankusa_actors::api::{Paging, TenantName};
use ankusa_actors::dispatch::DeliveryStatus;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};

use super::call::{ApiCall, JOB_TIMEOUT, PageArgs};
use super::client::NodeClient;
use super::error::CtlError;
use super::named::SelectedNames;
use super::render::{self, OutputShape};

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

impl DeliveriesArgs {
    pub(super) fn named(&self) -> SelectedNames<'_> {
        SelectedNames::of_hooks(
            self.source.as_deref(),
            self.tenant.as_deref(),
            self.sink.as_deref(),
        )
    }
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
