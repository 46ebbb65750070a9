//! `ankusa ctl routes`: manages the route guard's allowlist and tests requests against it.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::{Value, json};

use super::super::print;
use super::call::{PageArgs, in_path, with_query};
use super::client::Client;
use super::confirm::{Confirm, Plan};
use super::sources::{read, render_value, request_json, warn_of_ignored};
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
        confirm: Confirm,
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
    client: &Client,
    verb: &RoutesVerb,
    json: bool,
) -> Result<ExitCode, String> {
    let result = match verb {
        RoutesVerb::List(args) => {
            let listed =
                request_json(client, Method::GET, &page(args), None, None).await?.into_json()?;
            let text = if json { with_newline(&listed.to_string()) } else { list(&listed) };
            return Ok(print(&text));
        }
        RoutesVerb::Get { id } => {
            request_json(client, Method::GET, &of(id), None, None).await?.into_json()?
        }
        RoutesVerb::Put(PutArgs { id, file }) => {
            let route = read(file)?;
            warn_of_ignored(&route, "id", id);
            let route = Value::Object(route);
            request_json(client, Method::PUT, &of(id), None, Some(&route)).await?.into_json()?
        }
        RoutesVerb::Delete { id, confirm } => {
            if let Some(code) = confirm.check(client, json, async || plan(client, id).await).await?
            {
                return Ok(code);
            }
            request_json(client, Method::DELETE, &of(id), None, None).await?.into_json()?;
            json!({"deleted": id})
        }
        RoutesVerb::Test(TestArgs { method, path: tested_path, ip }) => {
            let question = json!({"method": method, "path": tested_path, "ip": ip});
            request_json(client, Method::POST, "/admin/routes/test", None, Some(&question))
                .await?
                .into_json()?
        }
    };
    let printed = print(&render_value(&result, json));
    let is_denied = result.get("decision").and_then(Value::as_str) == Some("deny");
    Ok(if is_denied { ExitCode::FAILURE } else { printed })
}

async fn plan(client: &Client, id: &str) -> Result<Plan, String> {
    let route = request_json(client, Method::GET, &of(id), None, None).await?;
    // A route that cannot be read can still be deleted.
    let path = if route.is_corrupt() { Value::Null } else { route.into_json()?["path"].clone() };
    Ok(Plan::new(format!("delete route {id} ({})", cell(&path)), json!({"id": id, "path": path})))
}

fn of(id: &str) -> String {
    format!("/admin/routes/{}", in_path(id))
}

fn page(PageArgs { limit, cursor }: &PageArgs) -> String {
    let limit = Some(limit.to_string());
    with_query("/admin/routes", [("limit", limit), ("cursor", cursor.clone())])
}

/// Formats the routes as a table of their main fields.
fn list(listed: &Value) -> String {
    let row = |route: &Value| {
        let columns = ["id", "path", "methods", "enabled", "ip_rules", "revision"];
        let mut row = super::render::pick(route, &columns);
        row["ip_rules"] = json!(route["ip_rules"].as_array().map_or(0, Vec::len));
        row
    };
    let routes = listed.get("routes").and_then(Value::as_array).into_iter().flatten();
    let rows: Vec<Value> = routes.map(row).collect();
    let next_cursor = listed.get("next_cursor").cloned().unwrap_or_default();
    table("routes", &json!({"routes": rows, "next_cursor": next_cursor}))
}
