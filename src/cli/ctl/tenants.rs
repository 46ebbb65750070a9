//! `ankusa ctl tenants`.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use hyper::{Method, StatusCode};
use serde_json::{Map, Value, json};
use tokio::time::sleep;

use super::super::output::prompt;
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs};
use super::jobs;
use super::named::SelectedNames;
use super::render::{self, OutputShape};
use super::reply::number;
use super::untyped::{PageArgs, UntypedCall, of_tenant, with_query};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(super) struct TenantsArgs {
    #[command(flatten)]
    page: PageArgs,
    #[command(subcommand)]
    verb: Option<TenantsVerb>,
}

#[derive(Debug, Subcommand)]
enum TenantsVerb {
    /// List the queue counters of each tenant. The default
    List(PageArgs),
    /// Permanently delete a tenant's sources, routes, rate limit, hooks and dedupe keys from this node, and block access
    /// to its archived hooks. Cannot be cancelled
    Erase(EraseArgs),
    /// Show the progress or the time of a tenant's erase
    EraseStatus {
        /// The tenant
        tenant: String,
    },
}

#[derive(Debug, Args)]
struct EraseArgs {
    /// The tenant to erase
    tenant: String,
    /// Exit once the erase has begun, instead of waiting for its end
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

pub(super) async fn run(
    client: &NodeClient,
    args: &TenantsArgs,
    json: bool,
) -> Result<ExitCode, String> {
    let list = |PageArgs { limit, cursor }: &PageArgs| {
        let query = [("limit", Some(limit.to_string())), ("cursor", cursor.clone())];
        UntypedCall::get(with_query("/v1/queue/tenants", query)).shape(OutputShape::Rows("tenants"))
    };
    let call = match &args.verb {
        None => list(&args.page),
        Some(TenantsVerb::List(page)) => list(page),
        Some(TenantsVerb::Erase(args)) => return erase(client, args, json).await,
        Some(TenantsVerb::EraseStatus { tenant }) => status(tenant),
    };
    call.show(client, json).await
}

fn status(tenant: &str) -> UntypedCall {
    UntypedCall::get(of_tenant(tenant) + "/erase")
}

async fn erase(client: &NodeClient, args: &EraseArgs, json: bool) -> Result<ExitCode, String> {
    let tenant = &args.tenant;
    // The erase proceeds anyway: it also blocks access to hooks that other nodes archived.
    SelectedNames::of(None, Some(tenant), None).check_names(std::slice::from_ref(client)).await;

    // A plan must not promise an erase that the node would reject. Other errors are no verdict: a token that only reads
    // may still see the plan.
    if args.confirm.needs_plan() {
        let target = with_query(&of_tenant(tenant), [("dry_run", Some("true".to_owned()))]);
        let response = client.send_empty(Method::DELETE, &target, jobs::JOB_TIMEOUT).await?;
        if response.status() == StatusCode::CONFLICT {
            jobs::successful(response, json).await?;
            return Ok(ExitCode::FAILURE);
        }
    }
    let plan = async || plan(client, tenant).await;
    if let Some(code) = args.confirm.check(client, json, plan).await? {
        return Ok(code);
    }

    let target = with_query(&of_tenant(tenant), [("confirm", Some(tenant.clone()))]);
    let Some(response) = jobs::request(client, Method::DELETE, &target, json).await? else {
        return Ok(ExitCode::FAILURE);
    };
    let mut state = jobs::object(response).await?;
    if !args.no_wait {
        state = wait_for_erase(client, tenant, state).await?;
    }
    Ok(jobs::show(state, json))
}

/// Polls an erase from `state` until it ends, and prints each new error of a stage.
async fn wait_for_erase(
    client: &NodeClient,
    tenant: &str,
    mut state: Map<String, Value>,
) -> Result<Map<String, Value>, String> {
    let mut shown_error = None;
    while state.get("state").is_some_and(|state| state == "erasing") {
        if let Some(error) = state.get("last_error").and_then(Value::as_str)
            && shown_error.as_deref() != Some(error)
        {
            let stage = state.get("stage").and_then(Value::as_str).unwrap_or_default();
            let line = format!("stage {stage}: {error}");
            prompt(&format!("{}\n", render::printable(&line)));
            shown_error = Some(error.to_owned());
        }

        sleep(POLL_INTERVAL).await;
        state = status(tenant).object(client).await.map_err(|error| {
            format!("{error}; the erase has begun and continues, see `ctl tenants erase-status`")
        })?;
    }
    Ok(state)
}

async fn plan(client: &NodeClient, tenant: &str) -> Result<ActionPlan, String> {
    let counters = UntypedCall::get(of_tenant(tenant) + "/queue");
    // A tenant without hooks can still have sources.
    let has_hooks = counters.send(client).await?.status() != StatusCode::NOT_FOUND;
    let counters = if has_hooks { counters.object(client).await? } else { Map::new() };
    let count = |name| number(&counters, name);
    let unfinished = count("pending") + count("scheduled") + count("inflight");
    let dead = count("dead");

    let action = format!(
        "permanently erase tenant {tenant}: its sources, routes, rate limit, dedupe keys, quarantined hooks and \
         deliveries ({unfinished} unfinished, {dead} dead)"
    );
    let matched = json!({"unfinished": unfinished, "dead": dead});
    Ok(ActionPlan::new(action, json!({"tenant": tenant, "matched": matched})))
}
