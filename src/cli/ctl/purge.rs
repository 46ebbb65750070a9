//! `ankusa ctl purge`.

use std::process::ExitCode;

use ankusa_actors::dispatch::Purgeable;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use serde_json::{Map, Value, json};

use super::call::{Call, of_tenant, with_query};
use super::chunked;
use super::client::Client;
use super::confirm::{Confirm, Plan};
use super::named::{Named, known_sinks, sinks_of};

#[derive(Debug, Args)]
pub(super) struct PurgeArgs {
    /// The tenant whose deliveries are deleted. With --source, the default is the source's owner
    #[arg(required_unless_present = "source")]
    tenant: Option<String>,
    /// Delete only the deliveries of this source
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    source: Option<String>,
    /// Delete only the deliveries of this sink: its name, or its type and position, such as http:0
    #[arg(long, value_name = "ID", requires = "source", value_parser = NonEmptyStringValueParser::new())]
    sink: Option<String>,
    /// Comma-separated states to delete: pending (waiting for an attempt), inflight (claimed), dead (dead letters)
    #[arg(long, required = true, value_name = "STATES")]
    state: String,
    #[command(flatten)]
    confirm: Confirm,
}

impl PurgeArgs {
    pub(super) fn named(&self) -> Named<'_> {
        Named::of(self.source.as_deref(), self.tenant.as_deref(), self.sink.as_deref())
    }

    async fn tenant(&self, client: &Client) -> Result<String, String> {
        if let Some(tenant) = &self.tenant {
            return Ok(tenant.clone());
        }
        let sinks = Call::get(with_query("/v1/sinks", [("source_id", self.source.clone())]));
        let unknown =
            |why| format!("cannot find the owner of the source ({why}); give the TENANT too");
        let sinks = sinks_of(&sinks.fetch(client).await.map_err(unknown)?)?;
        let owner = sinks.into_iter().next().map(|sink| sink.entry.tenant_id);
        owner.ok_or_else(|| unknown("it has no sink".to_owned()))
    }

    /// Returns the number of selected deliveries in each state.
    async fn count(&self, client: &Client, tenant: &str) -> Result<Map<String, Value>, String> {
        if self.source.is_none() {
            return Call::get(of_tenant(tenant) + "/queue").object(client).await;
        }
        let mut sink = self.sink.clone();
        if let Some(typed) = &sink {
            let known = known_sinks(client, self.source.as_deref()).await.unwrap_or_default();
            let known = known.iter().find(|it| it.matches(&json!(typed)));
            sink = known.map(|it| it.entry.sink.clone()).or(sink);
        }
        let (mut counts, mut cursor) = (Map::new(), None);
        loop {
            let query = [
                ("tenant_id", Some(tenant.to_owned())),
                ("source_id", self.source.clone()),
                ("sink", sink.clone()),
                ("limit", Some("1000".to_owned())),
                ("cursor", cursor),
            ];
            let page =
                Value::from(Call::get(with_query("/v1/deliveries", query)).object(client).await?);
            for entry in page["deliveries"].as_array().into_iter().flatten() {
                let count =
                    counts.entry(entry["state"].as_str().unwrap_or_default()).or_insert(json!(0));
                *count = json!(count.as_u64().unwrap_or(0) + 1);
            }
            cursor = page["next_cursor"].as_str().map(str::to_owned);
            if cursor.is_none() {
                return Ok(counts);
            }
        }
    }
}

pub(super) async fn run(client: &Client, args: &PurgeArgs, json: bool) -> Result<ExitCode, String> {
    let tenant = args.tenant(client).await?;
    if let Some(code) =
        args.confirm.check(client, json, async || plan(client, args, &tenant).await).await?
    {
        return Ok(code);
    }
    let path = of_tenant(&tenant) + "/purge";
    let (state, source, sink) = (Some(args.state.clone()), &args.source, &args.sink);
    let target = |cursor| {
        with_query(
            &path,
            [
                ("state", state.clone()),
                ("source_id", source.clone()),
                ("sink", sink.clone()),
                ("cursor", cursor),
            ],
        )
    };
    chunked::run(client, chunked::PURGE, target, json).await
}

async fn plan(client: &Client, args: &PurgeArgs, tenant: &str) -> Result<Plan, String> {
    let counters = args.count(client, tenant).await?;
    let count = |name| counters.get(name).and_then(Value::as_u64).unwrap_or(0);
    let mut rows = Map::new();
    for name in args.state.split(',') {
        let rows_in_state = match Purgeable::parse(name) {
            Some(Purgeable::Pending) => count("pending") + count("scheduled"),
            Some(Purgeable::Inflight) => count("inflight"),
            Some(Purgeable::Dead) => count("dead"),
            None => return Err(format!("--state: {name:?} is not pending, inflight or dead")),
        };
        rows.insert(name.to_owned(), json!(rows_in_state));
    }
    let listed: Vec<String> = rows.iter().map(|(name, rows)| format!("{rows} {name}")).collect();
    let source =
        args.source.as_ref().map(|source| format!(", source {source}")).unwrap_or_default();
    let sink = args.sink.as_ref().map(|sink| format!(", sink {sink}")).unwrap_or_default();
    let action = format!(
        "permanently delete deliveries of tenant {tenant}{source}{sink} ({}) and any that reach these states meanwhile",
        listed.join(", ")
    );
    Ok(Plan::new(action, json!({"tenant_id": tenant, "matched": rows})))
}
