//! `ankusa ctl purge`.

use std::process::ExitCode;

use ankusa_actors::dispatch::Purgeable;
use ankusa_actors::model::ids::DEFAULT_TENANT;
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use serde_json::{Map, Value, json};

use super::chunked;
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs};
use super::named::{SelectedNames, known_sinks, sinks_of};
use super::reply::{elements, number};
use super::untyped::{UntypedCall, in_path, of_tenant, with_query};

/// The default of `--state`, which only `--id` has.
const ALL_STATES: &str = "pending,inflight,dead";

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

    fn states(&self) -> &str {
        self.state.as_deref().unwrap_or(ALL_STATES)
    }
}

/// The deliveries that the arguments select, with the names that they leave out.
struct PurgeScope {
    tenant: String,
    source: Option<String>,
    /// The description of the hook of `--id`.
    hook: Option<Value>,
}

impl PurgeScope {
    async fn find(client: &NodeClient, args: &PurgeArgs) -> Result<Self, String> {
        let Some(id) = &args.id else {
            let tenant = match &args.tenant {
                Some(tenant) => tenant.clone(),
                None => owner(client, args.source.clone()).await?,
            };
            return Ok(Self { tenant, source: args.source.clone(), hook: None });
        };

        let hook = UntypedCall::get(format!("/v1/hooks/{}?with_source_id=true", in_path(id)))
            .object(client)
            .await?;
        let hook = Value::from(hook);
        let tenant = hook["tenant_id"].as_str().unwrap_or(DEFAULT_TENANT).to_owned();
        let source = hook["source_id"].as_str().unwrap_or_default().to_owned();
        for (noun, typed, actual) in
            [("tenant", &args.tenant, &tenant), ("source", &args.source, &source)]
        {
            if typed.as_ref().is_some_and(|typed| typed != actual) {
                return Err(format!("the hook belongs to the {noun} {actual}"));
            }
        }
        Ok(Self { tenant, source: Some(source), hook: Some(hook) })
    }

    /// Returns the id of the sink of `--sink`. A sink that the node does not know keeps the name that was typed.
    async fn sink_id(&self, client: &NodeClient, typed: Option<&String>) -> Option<String> {
        let typed = typed?;
        let known = known_sinks(client, self.source.as_deref()).await.unwrap_or_default();
        let found = known.iter().find(|sink| sink.matches(&json!(typed)));
        Some(found.map_or(typed, |sink| &sink.entry.sink).clone())
    }

    /// Returns the number of selected deliveries in each state.
    async fn count(
        &self,
        client: &NodeClient,
        args: &PurgeArgs,
    ) -> Result<Map<String, Value>, String> {
        if self.source.is_none() {
            return UntypedCall::get(of_tenant(&self.tenant) + "/queue").object(client).await;
        }

        // The counters are those of the entire tenant, so count the listed rows.
        let sink = self.sink_id(client, args.sink.as_ref()).await;
        let mut counts = Map::new();
        let mut add = |state: &str| {
            counts.insert(state.to_owned(), json!(number(&counts, state) + 1));
        };

        if let Some(hook) = &self.hook {
            states_of(hook, sink.as_deref()).into_iter().for_each(add);
            return Ok(counts);
        }

        let mut cursor = None;
        loop {
            let query = [
                ("tenant_id", Some(self.tenant.clone())),
                ("source_id", self.source.clone()),
                ("sink", sink.clone()),
                ("limit", Some("1000".to_owned())),
                ("cursor", cursor),
            ];
            let page = Value::from(
                UntypedCall::get(with_query("/v1/deliveries", query)).object(client).await?,
            );

            for delivery in elements(&page["deliveries"]) {
                add(delivery["state"].as_str().unwrap_or_default());
            }
            cursor = page["next_cursor"].as_str().map(str::to_owned);
            if cursor.is_none() {
                return Ok(counts);
            }
        }
    }
}

/// Returns the state of each unfinished or dead delivery of a hook, for all sinks or for one.
fn states_of<'a>(hook: &'a Value, sink: Option<&str>) -> Vec<&'a str> {
    let is_selected = |delivery: &&Value| sink.is_none_or(|sink| delivery["sink"] == sink);
    let rows = || elements(&hook["deliveries"]).filter(is_selected);
    let mut states: Vec<&str> = rows().filter_map(|row| row["state"].as_str()).collect();

    // The deliveries of a replayed copy are only in the history.
    for delivery in elements(&hook["history"]["deliveries"]).filter(is_selected) {
        let is_counted = rows().any(|row| row["seq"] == delivery["seq"]);
        match delivery["outcome"].as_str() {
            Some("pending" | "retrying") if !is_counted => states.push("pending"),
            Some("dead") if !is_counted => states.push("dead"),
            Some(_) | None => {}
        }
    }
    states
}

/// Returns the tenant that owns a source.
async fn owner(client: &NodeClient, source: Option<String>) -> Result<String, String> {
    let sinks = UntypedCall::get(with_query("/v1/sinks", [("source_id", source)]));
    let unknown = |why| format!("cannot find the owner of the source ({why}); give the TENANT too");
    let sinks = sinks_of(sinks.fetch(client).await.map_err(unknown)?);
    let owner = sinks.into_iter().next().map(|sink| sink.entry.tenant_id);
    owner.ok_or_else(|| unknown("it has no sink".to_owned()))
}

pub(super) async fn run(
    client: &NodeClient,
    args: &PurgeArgs,
    json: bool,
) -> Result<ExitCode, String> {
    let scope = PurgeScope::find(client, args).await?;
    let plan = async || plan(client, args, &scope).await;
    if let Some(code) = args.confirm.check(client, json, plan).await? {
        return Ok(code);
    }

    let path = of_tenant(&scope.tenant) + "/purge";
    let target = |cursor| {
        let query = [
            ("state", Some(args.states().to_owned())),
            ("source_id", scope.source.clone()),
            ("sink", args.sink.clone()),
            ("id", args.id.clone()),
            ("cursor", cursor),
        ];
        with_query(&path, query)
    };
    chunked::run(client, chunked::PURGE, target, json).await
}

async fn plan(
    client: &NodeClient,
    args: &PurgeArgs,
    scope: &PurgeScope,
) -> Result<ActionPlan, String> {
    let counters = scope.count(client, args).await?;
    let count = |name| number(&counters, name);
    let mut rows = Map::new();
    for name in args.states().split(',') {
        let rows_in_state = match Purgeable::parse(name) {
            Some(Purgeable::Pending) => count("pending") + count("scheduled"),
            Some(Purgeable::Inflight) => count("inflight"),
            Some(Purgeable::Dead) => count("dead"),
            None => return Err(format!("--state: {name:?} is not pending, inflight or dead")),
        };
        rows.insert(name.to_owned(), json!(rows_in_state));
    }

    let tenant = &scope.tenant;
    let mut selection = format!("tenant {tenant}");
    for (noun, name) in [("source", &scope.source), ("sink", &args.sink), ("hook", &args.id)] {
        selection.extend(name.as_ref().map(|name| format!(", {noun} {name}")));
    }
    let listed: Vec<String> = rows.iter().map(|(name, rows)| format!("{rows} {name}")).collect();
    let others = if args.id.is_some() { "" } else { " and any that reach these states meanwhile" };
    let action =
        format!("permanently delete deliveries of {selection} ({}){others}", listed.join(", "));
    Ok(ActionPlan::new(action, json!({"tenant_id": tenant, "matched": rows})))
}
