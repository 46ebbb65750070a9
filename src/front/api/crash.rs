//! The route that crashes an actor, for drills. It is served on the control socket only.

use std::time::Duration;

use ankusa_actors::api::ApiError;
use ankusa_actors::model::audit::Entry;
use ankusa_actors::supervision::{Board, CrashOutcome, ROOT_ID};
use axum::Json;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use serde::Deserialize;
use serde_json::json;

use super::caller::acting;
use super::queue::Answer;
use super::router::{Control, failed, refuse};
use super::table::{POST, Table};

/// The longest wait for a crash. Together with the wait for the audit row, it is within the timeout of `ctl`.
const CRASH_WITHIN: Duration = Duration::from_secs(5);

/// The actor that serves this route, and its supervisors. Their crash ends the connection, so no response can follow it.
const SERVING_ACTORS: [&str; 3] = ["control", "front", ROOT_ID];

pub(super) fn control_routes() -> Table<Control> {
    Table::new().local_row(POST, "/v1/crash", acting(crash), &[200, 400, 403, 404])
}

#[derive(Deserialize)]
struct CrashQuery {
    child: Option<String>,
}

async fn crash(State(control): State<Control>, Query(query): Query<CrashQuery>) -> Answer {
    if !control.allow_crash {
        let message = "set control.allow_crash: true to allow this";
        let body = json!({"error": "crash_not_allowed", "message": message});
        return Err(refuse(StatusCode::FORBIDDEN, &body));
    }

    let name = query.child.unwrap_or_default();
    let admin = &control.api.admin;
    let id =
        admin.board.id_of(&name).ok_or_else(|| failed(ApiError::NoSuchChild { child: name }))?;

    // Recorded first, because the crash can take this listener or the trail with it.
    admin.audit.record(Entry::new("node.crash", &*id)).await;

    let status = match crash_actor(&admin.board, &id).await {
        CrashOutcome::Crashed => "crashed",
        CrashOutcome::Pending => "pending",
        CrashOutcome::NotRunning => {
            return Err(failed(ApiError::NoSuchChild { child: id.to_string() }));
        }
    };
    Ok(Json(json!({"status": status, "child": &*id})))
}

async fn crash_actor(board: &Board, id: &str) -> CrashOutcome {
    if !SERVING_ACTORS.contains(&id) {
        board.crash_and_wait(id, CRASH_WITHIN).await
    } else if board.crash(id) {
        CrashOutcome::Pending
    } else {
        CrashOutcome::NotRunning
    }
}
