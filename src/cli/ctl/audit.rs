//! `ankusa ctl audit`.

use std::process::ExitCode;

use clap::Args;
use hyper::Method;
use serde_json::{Value, json};

use super::super::print_result;
use super::call::{PageArgs, with_query};
use super::client::NodeClient;
use super::jobs::{object, request};
use super::named::{ListedField, SelectedNames};
use super::render::{self, OutputShape};
use super::time::TimeArg;

/// The fields in the table. `--json` has all of them.
const COLUMNS: [&str; 8] =
    ["seq", "at", "actor", "action", "tenant", "resource", "result", "detail"];

#[derive(Debug, Args)]
pub(super) struct AuditArgs {
    /// List only changes at or after this time: RFC 3339, Unix milliseconds, or an age such as 2h
    #[arg(long, visible_alias = "from", value_name = "TIME")]
    since: Option<TimeArg>,
    /// List only changes at or before this time
    #[arg(long, visible_alias = "to", value_name = "TIME")]
    until: Option<TimeArg>,
    /// List only this actor's: a token's name, uid:N, anonymous, sighup or system
    #[arg(long, value_name = "NAME")]
    actor: Option<String>,
    /// List only this action, such as source.update
    #[arg(long, value_name = "ACTION")]
    action: Option<String>,
    /// List only this tenant's
    #[arg(long, value_name = "ID")]
    tenant: Option<String>,
    #[command(flatten)]
    page: PageArgs,
}

impl AuditArgs {
    pub(super) fn named(&self) -> SelectedNames<'_> {
        SelectedNames::default()
            .during(self.since, self.until)
            .with(ListedField::ACTOR, self.actor.as_deref())
            .with(ListedField::ACTION, self.action.as_deref())
            .with(ListedField::TENANT, self.tenant.as_deref())
    }
}

/// Follows the cursors until the page is full, because the node examines a bounded number of rows per request.
pub(super) async fn list(
    client: &NodeClient,
    args: &AuditArgs,
    json: bool,
) -> Result<ExitCode, String> {
    let limit = usize::try_from(args.page.limit).unwrap_or(usize::MAX);
    let mut rows = Vec::new();
    let mut cursor = args.page.cursor.clone();
    loop {
        let query = [
            ("since", args.since.map(|time| time.to_string())),
            ("until", args.until.map(|time| time.to_string())),
            ("actor", args.actor.clone()),
            ("action", args.action.clone()),
            ("tenant", args.tenant.clone()),
            ("limit", Some(limit.saturating_sub(rows.len()).to_string())),
            ("cursor", cursor),
        ];
        let target = with_query("/v1/audit", query);
        let Some(response) = request(client, Method::GET, &target, json).await? else {
            return Ok(ExitCode::FAILURE);
        };

        let mut page = object(response).await?;
        cursor = page.get("next_cursor").and_then(Value::as_str).map(str::to_owned);
        if let Some(Value::Array(found)) = page.shift_remove("entries") {
            rows.extend(found);
        }
        if cursor.is_none() || rows.len() >= limit {
            break;
        }
    }

    if json {
        return Ok(print_result(&format!("{}\n", json!({"entries": rows, "next_cursor": cursor}))));
    }
    let shown: Vec<_> = rows.iter().map(|row| render::pick(row, &COLUMNS)).collect();
    let mut table = json!({"entries": shown});
    if let Some(cursor) = cursor {
        table["next_cursor"] = json!(cursor);
    }
    Ok(print_result(&render::response(OutputShape::Rows("entries"), &table)))
}
