//! Control socket routes that stop the node, or crash one of its actors for a drill.

use std::time::Duration;

use ankusa_actors::api::ApiError;
use ankusa_actors::api::process::{ActorCrash, CrashActor, CrashStatus, StopBegun, StopNode};
use ankusa_actors::model::audit::Entry;
use ankusa_actors::supervision::{Board, CrashOutcome, ROOT_ID};

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Control;
use super::table::Table;

/// The longest wait for a crash. Together with the wait for the audit row, it is within the timeout of `ctl`.
const CRASH_WITHIN: Duration = Duration::from_secs(5);

/// The actor that serves these routes, and its supervisors. Their crash ends the connection, so no response can follow it.
const SERVING_ACTORS: [&str; 3] = ["control", "front", ROOT_ID];

pub(super) fn control_routes() -> Table<Control> {
    Table::new().add(stop).add(crash)
}

async fn stop(control: Control, _: ApiRequest<StopNode>) -> Handled<StopNode> {
    control.api.admin.audit.record(Entry::new("node.stop", "node")).await;
    control.stop.send_replace(true);
    Ok(Reply::json(StopBegun { status: "stopping" }))
}

async fn crash(control: Control, request: ApiRequest<CrashActor>) -> Handled<CrashActor> {
    if !control.allow_crash {
        let message = "set control.allow_crash: true to allow this".to_owned();
        return Err(ApiError::CrashNotAllowed { message });
    }

    let name = request.query.child;
    let admin = &control.api.admin;
    let child = admin.board.id_of(&name).ok_or(ApiError::NoSuchChild { child: name })?.to_string();

    // Recorded first, because the crash can take this listener or the trail with it.
    admin.audit.record(Entry::new("node.crash", child.as_str())).await;

    let status = match crash_actor(&admin.board, &child).await {
        CrashOutcome::Crashed => CrashStatus::Crashed,
        CrashOutcome::Pending => CrashStatus::Pending,
        CrashOutcome::NotRunning => return Err(ApiError::NoSuchChild { child }),
    };
    Ok(Reply::json(ActorCrash { status, child }))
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
