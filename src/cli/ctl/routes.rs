//! `ankusa ctl routes`: manages the route guard's allowlist and tests requests against it.

use std::path::PathBuf;
use std::process::ExitCode;

use ankusa_actors::api::ApiError;
use ankusa_actors::api::route_guard::{
    DeleteRoute, GetRoute, ListRoutes, ReplaceRoute, RoutePage, RoutePath, RouteQuery,
    RouteReplacement, TestRoute, TestedRequest,
};
use ankusa_actors::model::route::{Access, RouteEntry};
use clap::{Args, Subcommand};
use serde_json::json;

use super::super::print_result;
use super::call::{ApiCall, PageArgs};
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs};
use super::error::CtlError;
use super::render::{self, OutputShape};
use super::sources::{read_part, warn_of_ignored};
use super::{cell, table};
use crate::config::{DefinitionKind, References};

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
) -> Result<ExitCode, CtlError> {
    match verb {
        RoutesVerb::List(page) => list(client, page, json).await,
        RoutesVerb::Get { id } => {
            let call = ApiCall::<GetRoute>::at(&RoutePath { id: id.clone() });
            call.show(client, OutputShape::Facts, json).await
        }
        RoutesVerb::Put(args) => put(client, args, json).await,
        RoutesVerb::Delete { id, confirm } => {
            let route = RoutePath { id: id.clone() };
            let plan = async || delete_plan(client, &route).await;
            if let Some(code) = confirm.check(client, json, plan).await? {
                return Ok(code);
            }
            ApiCall::<DeleteRoute>::at(&route).send(client).await?;
            Ok(render::print(&json!({"deleted": id}), OutputShape::Facts, json))
        }
        RoutesVerb::Test(args) => test(client, args, json).await,
    }
}

async fn list(client: &NodeClient, page: &PageArgs, json: bool) -> Result<ExitCode, CtlError> {
    let limit = Some(page.limit as usize);
    let query = RouteQuery { enabled: None, limit, cursor: page.cursor.clone() };
    let listed = ApiCall::<ListRoutes>::new().query(&query).fetch(client).await?;
    if json {
        return Ok(listed.print(OutputShape::Facts, json));
    }
    Ok(print_result(&route_table(&listed)))
}

async fn put(client: &NodeClient, args: &PutArgs, json: bool) -> Result<ExitCode, CtlError> {
    let route = read_part(&args.file, DefinitionKind::Route, References::Keep)?;
    warn_of_ignored(&route, "id", &args.id);

    let call = ApiCall::<ReplaceRoute>::at(&RoutePath { id: args.id.clone() });
    call.body(&RouteReplacement(route)).show(client, OutputShape::Facts, json).await
}

async fn test(client: &NodeClient, args: &TestArgs, json: bool) -> Result<ExitCode, CtlError> {
    let TestArgs { method, path, ip } = args;
    let request = TestedRequest { method: method.clone(), path: path.clone(), ip: ip.clone() };
    let tested = ApiCall::<TestRoute>::new().body(&request).fetch(client).await?;

    let printed = tested.print(OutputShape::Facts, json);
    Ok(if tested.decision == Access::Deny { ExitCode::FAILURE } else { printed })
}

async fn delete_plan(client: &NodeClient, route: &RoutePath) -> Result<ActionPlan, CtlError> {
    let path = match ApiCall::<GetRoute>::at(route).fetch(client).await {
        Ok(found) => Some(found.into_typed().path),
        // A route that cannot be read can still be deleted.
        Err(error) if matches!(error.api(), Some(ApiError::CorruptValue { .. })) => None,
        Err(error) => return Err(error.into()),
    };
    let action = format!("delete route {} ({})", route.id, cell(&json!(path)));
    Ok(ActionPlan::new(action, json!({"id": route.id, "path": path})))
}

/// Formats the routes as a table of their main fields.
fn route_table(page: &RoutePage) -> String {
    let row = |route: &RouteEntry| {
        json!({
            "id": route.id,
            "path": route.path,
            "methods": route.methods,
            "enabled": route.enabled,
            "ip_rules": route.ip_rules.len(),
            "revision": route.revision,
        })
    };
    let rows = Vec::from_iter(page.routes.iter().map(row));
    table("routes", &json!({"routes": rows, "next_cursor": page.next_cursor}))
}
