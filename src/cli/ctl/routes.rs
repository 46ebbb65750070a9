//! `ankusa ctl routes`: manages the route guard's allowlist and tests requests against it.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::{Value, json};

use super::super::print_result;
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs};
use super::reply::elements;
use super::sources::{get_json, read, render_value, request_json, warn_of_ignored};
use super::untyped::{PageArgs, in_path, with_query};
use super::{cell, table, with_newline};

#[derive(Debug, Subcommand)]
pub(super) enum RoutesVerb {
    /// List routes by id
    List(PageArgs),
    /// Show a route
    Get {
        /// The route's id
        id: String,
    },
    /// Create or replace a route. Takes effect immediately
    Put(PutArgs),
    /// Delete a route. Requests that matched only this route are denied immediately
    Delete {
        /// The route's id
        id: String,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Show the route guard's decision for a request. Exits 0 if the request is allowed
    Test(TestArgs),
}

#[derive(Debug, Args)]
pub(super) struct PutArgs {
    /// The route's id, of the characters a-z 0-9 _ -
    id: String,
    /// A YAML or JSON file with path and, optionally, methods, enabled, ip_rules and metadata; `-` reads standard input
    file: PathBuf,
}

#[derive(Debug, Args)]
pub(super) struct TestArgs {
    /// The HTTP method, such as POST
    method: String,
    /// The request path, as a client sends it
    path: String,
    /// The client's IP address
    ip: String,
}

/// Sends the subcommand's request and prints the response.
pub(super) async fn run(
    client: &NodeClient,
    verb: &RoutesVerb,
    json: bool,
) -> Result<ExitCode, String> {
    let result = match verb {
        RoutesVerb::List(args) => {
            let listed = get_json(client, &page_target(args)).await?.into_json()?;
            let text = if json { with_newline(&listed.to_string()) } else { list(&listed) };
            return Ok(print_result(&text));
        }
        RoutesVerb::Get { id } => get_json(client, &route_path(id)).await?.into_json()?,
        RoutesVerb::Put(args) => put(client, args).await?,
        RoutesVerb::Delete { id, confirm } => {
            let plan = async || delete_plan(client, id).await;
            if let Some(code) = confirm.check(client, json, plan).await? {
                return Ok(code);
            }
            request_json(client, Method::DELETE, &route_path(id), None, None).await?.into_json()?;
            json!({"deleted": id})
        }
        RoutesVerb::Test(args) => test(client, args).await?,
    };

    let printed = print_result(&render_value(&result, json));
    let is_denied = result.get("decision").and_then(Value::as_str) == Some("deny");
    Ok(if is_denied { ExitCode::FAILURE } else { printed })
}

async fn put(client: &NodeClient, args: &PutArgs) -> Result<Value, String> {
    let route = read(&args.file)?;
    warn_of_ignored(&route, "id", &args.id);
    let route = Value::Object(route);
    request_json(client, Method::PUT, &route_path(&args.id), None, Some(&route)).await?.into_json()
}

async fn test(client: &NodeClient, args: &TestArgs) -> Result<Value, String> {
    let tested = json!({"method": args.method, "path": args.path, "ip": args.ip});
    request_json(client, Method::POST, "/admin/routes/test", None, Some(&tested)).await?.into_json()
}

async fn delete_plan(client: &NodeClient, id: &str) -> Result<ActionPlan, String> {
    let route = get_json(client, &route_path(id)).await?;
    // A route that cannot be read can still be deleted.
    let path = if route.is_corrupt() { Value::Null } else { route.into_json()?["path"].clone() };
    Ok(ActionPlan::new(
        format!("delete route {id} ({})", cell(&path)),
        json!({"id": id, "path": path}),
    ))
}

fn route_path(id: &str) -> String {
    format!("/admin/routes/{}", in_path(id))
}

fn page_target(page: &PageArgs) -> String {
    let query = [("limit", Some(page.limit.to_string())), ("cursor", page.cursor.clone())];
    with_query("/admin/routes", query)
}

/// Formats the routes as a table of their main fields.
fn list(listed: &Value) -> String {
    let row = |route: &Value| {
        let columns = ["id", "path", "methods", "enabled", "ip_rules", "revision"];
        let mut row = super::render::pick(route, &columns);
        row["ip_rules"] = json!(route["ip_rules"].as_array().map_or(0, Vec::len));
        row
    };
    let rows: Vec<Value> = elements(&listed["routes"]).map(row).collect();
    let next_cursor = listed.get("next_cursor").cloned().unwrap_or_default();
    table("routes", &json!({"routes": rows, "next_cursor": next_cursor}))
}
