//! `ankusa ctl purge`.

use std::process::ExitCode;

use ankusa_actors::api::bulk::{
    DeliveriesByState, PurgeDeliveries, PurgeQuery, PurgedDeliveries, StepQuery,
};
use ankusa_actors::api::deliveries::{ListSinks, SinksQuery};
use ankusa_actors::api::hooks::{GetHook, HookMetadata, HookQuery};
use ankusa_actors::api::{CommaList, HookPath, TenantPath};
use ankusa_actors::model::bulk::{Purgeable, Unit};
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use serde_json::json;

use super::super::print_error;
use super::call::ApiCall;
use super::chunked::{Chunked, ChunkedRun, Totals};
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs};
use super::error::CtlError;
use super::named::SelectedNames;
use super::render::{self, OutputShape};
use super::warn_of_no_effect;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("narrowed").args(["source", "id"]).multiple(true)))]
pub(super) struct PurgeArgs {
    /// The tenant whose deliveries are deleted. With --source or --id, the default is the owner
    #[arg(required_unless_present = "narrowed")]
    tenant: Option<String>,
    /// Delete only the deliveries of this source
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    source: Option<String>,
    /// Delete only the deliveries of this sink: its name, or its type and position, such as http:0
    #[arg(long, value_name = "ID", requires = "narrowed", value_parser = NonEmptyStringValueParser::new())]
    sink: Option<String>,
    /// Delete only the deliveries of this hook, by default in every state
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    id: Option<String>,
    /// Comma-separated states to delete: pending (waiting for an attempt), inflight (claimed), dead (dead letters)
    #[arg(long, required_unless_present = "id", value_name = "STATES")]
    state: Option<String>,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

impl PurgeArgs {
    pub(super) fn named(&self) -> SelectedNames<'_> {
        SelectedNames::of_hooks(
            self.source.as_deref(),
            self.tenant.as_deref(),
            self.sink.as_deref(),
        )
    }

    /// Only `--id` has a default.
    fn states(&self) -> Result<Vec<Purgeable>, CtlError> {
        let Some(names) = &self.state else { return Ok(Purgeable::ALL.into()) };
        let states: Result<_, _> = names.split(',').map(str::parse::<Purgeable>).collect();
        Ok(states.map_err(|unknown| format!("--state: {unknown}"))?)
    }
}

/// The deliveries that the arguments select, with the names that they leave out.
struct PurgeScope {
    tenant: String,
    query: PurgeQuery,
}

impl PurgeScope {
    async fn find(client: &NodeClient, args: &PurgeArgs) -> Result<Self, CtlError> {
        let mut query = PurgeQuery {
            state: CommaList(args.states()?),
            source_id: args.source.clone(),
            sink: args.sink.clone(),
            id: None,
            step: StepQuery::default(),
        };
        let Some(id) = &args.id else {
            let tenant = match &args.tenant {
                Some(tenant) => tenant.clone(),
                None => owner(client, args.source.clone()).await?,
            };
            return Ok(Self { tenant, query });
        };

        let call = ApiCall::<GetHook>::at(&HookPath::new(id));
        let call = call.query(&HookQuery { with_source_id: true, ..HookQuery::default() });
        let HookMetadata { id, tenant_id, source_id, .. } =
            call.fetch(client).await?.into_typed().metadata;
        for (noun, typed, actual) in
            [("tenant", &args.tenant, &tenant_id), ("source", &args.source, &source_id)]
        {
            if typed.as_ref().is_some_and(|typed| typed != actual) {
                return Err(format!("the hook belongs to the {noun} {actual}").into());
            }
        }
        query.id = Some(id);
        query.source_id = Some(source_id);
        Ok(Self { tenant: tenant_id, query })
    }

    fn call(&self, step: StepQuery) -> ApiCall<PurgeDeliveries> {
        ApiCall::at(&TenantPath::new(&self.tenant))
            .query(&PurgeQuery { step, ..self.query.clone() })
    }

    fn plan(&self, matched: DeliveriesByState) -> ActionPlan {
        let Self { tenant, query: PurgeQuery { source_id, sink, id, .. } } = self;
        let mut selection = format!("tenant {tenant}");
        for (noun, name) in
            [("source", source_id), ("sink", sink), ("hook", &id.map(|id| id.to_string()))]
        {
            selection.extend(name.as_ref().map(|name| format!(", {noun} {name}")));
        }

        let others = if id.is_some() { "" } else { " and any that reach these states meanwhile" };
        let action =
            format!("permanently delete deliveries of {selection} ({}){others}", by_state(matched));
        ActionPlan::new(action, json!({"tenant_id": tenant, "matched": matched}))
    }
}

/// Formats counts such as `0 pending, 2 dead`.
fn by_state(counts: DeliveriesByState) -> String {
    let listed = Purgeable::ALL
        .into_iter()
        .filter_map(|state| Some(format!("{} {state}", counts.of(state)?)));
    Vec::from_iter(listed).join(", ")
}

/// Returns the tenant that owns a source.
async fn owner(client: &NodeClient, source_id: Option<String>) -> Result<String, CtlError> {
    let unknown =
        |why: String| format!("cannot find the owner of the source ({why}); give the TENANT too");
    let call = ApiCall::<ListSinks>::new().query(&SinksQuery { source_id, tenant_id: None });
    let listed = call.fetch(client).await.map_err(|error| unknown(error.to_string()))?;
    let owner = listed.sinks.first().map(|sink| sink.tenant_id.clone());
    Ok(owner.ok_or_else(|| unknown("it has no sink".to_owned()))?)
}

pub(super) async fn run(
    client: &NodeClient,
    args: &PurgeArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let scope = PurgeScope::find(client, args).await?;
    let call = |step| scope.call(step);
    if args.confirm.needs_plan() {
        let plan = scope.plan(ChunkedRun::dry(client).totals(call).await?.purged);
        if let Some(code) = args.confirm.decide(client, json, plan) {
            return Ok(code);
        }
    }

    let totals = ChunkedRun::real(client, "").totals(call).await?;
    if totals.purged.total() == 0 {
        warn_of_no_effect("", "delivery");
    }
    if let Some(inflight @ 1..) = totals.purged.inflight {
        print_error(format_args!("warning: {inflight} in flight may still have reached the sink"));
    }
    Ok(render::print(&Totals(totals), OutputShape::Facts, json))
}

impl Chunked for PurgedDeliveries {
    fn take_cursor(&mut self) -> Option<String> {
        self.next_cursor.take()
    }

    fn add(&mut self, earlier: &Self) {
        let sum = |state| Some(self.purged.of(state)? + earlier.purged.of(state).unwrap_or(0));
        self.purged = DeliveriesByState::from_fn(sum);
    }

    fn progress(&self) -> Option<String> {
        let total = self.purged.total();
        (total > 0).then(|| {
            format!("{} deleted ({})", Unit::Delivery.counted(total), by_state(self.purged))
        })
    }
}
