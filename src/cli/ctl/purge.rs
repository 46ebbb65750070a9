//! `ankusa ctl purge`.

use std::process::ExitCode;

use ankusa_actors::dispatch::Purgeable;
use clap::Args;
use serde_json::{Map, Value, json};

use super::call::{Call, of_tenant, with_query};
use super::chunked;
use super::client::Client;
use super::confirm::{Confirm, Plan};

#[derive(Debug, Args)]
pub(super) struct PurgeArgs {
    /// The tenant whose deliveries are deleted
    pub(super) tenant: String,
    /// Comma-separated states to delete: pending (waiting for an attempt), inflight (claimed), dead (dead letters)
    #[arg(long, required = true, value_name = "STATES")]
    state: String,
    #[command(flatten)]
    confirm: Confirm,
}

pub(super) async fn run(client: &Client, args: &PurgeArgs, json: bool) -> Result<ExitCode, String> {
    if let Some(code) = args.confirm.check(client, json, async || plan(client, args).await).await? {
        return Ok(code);
    }
    let path = of_tenant(&args.tenant) + "/purge";
    let target =
        |cursor| with_query(&path, [("state", Some(args.state.clone())), ("cursor", cursor)]);
    chunked::run(client, chunked::PURGE, target, json).await
}

async fn plan(
    client: &Client,
    PurgeArgs { tenant, state, .. }: &PurgeArgs,
) -> Result<Plan, String> {
    let counters = Call::get(of_tenant(tenant) + "/queue").object(client).await?;
    let count = |name| counters.get(name).and_then(Value::as_u64).unwrap_or(0);
    let mut rows = Map::new();
    for name in state.split(',') {
        let rows_in_state = match Purgeable::parse(name) {
            Some(Purgeable::Pending) => count("pending") + count("scheduled"),
            Some(Purgeable::Inflight) => count("inflight"),
            Some(Purgeable::Dead) => count("dead"),
            None => return Err(format!("--state: {name:?} is not pending, inflight or dead")),
        };
        rows.insert(name.to_owned(), json!(rows_in_state));
    }
    let listed: Vec<String> = rows.iter().map(|(name, rows)| format!("{rows} {name}")).collect();
    let action = format!(
        "permanently delete deliveries of tenant {tenant} ({}) and any that reach these states meanwhile",
        listed.join(", ")
    );
    Ok(Plan::new(action, json!({"tenant_id": tenant, "matched": rows})))
}
