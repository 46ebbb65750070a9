//! The active configuration, and the routes that show and reload it. The `reloader` actor does the work.

use std::sync::Arc;

use ankusa_actors::api::ApiError;
use ankusa_actors::model::audit::Caller;
use ankusa_actors::supervision::{Crash, Slot};
use axum::Json;
use axum::extract::{RawQuery, State};
use axum::http::StatusCode;
use serde_json::{Value, json};
use tokio::sync::{oneshot, watch};

use super::query::Fields;
use super::refusal::Refusal;
use super::router::{Api, failed, unavailable};
use super::table::{GET, POST, Table};
use crate::config::{Config, redacted};

pub(crate) enum ReloaderMsg {
    /// Read the file and apply it. `force` also applies an ambiguous change of sinks.
    Reload { force: bool, caller: Caller, reply: oneshot::Sender<Result<Reloaded, ReloadError>> },
    /// Panic, for a drill.
    Crash,
}

impl Crash for ReloaderMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

/// The result of a successful reload.
pub(crate) struct Reloaded {
    /// The keys whose values changed; a source counts as one key.
    pub(crate) changed: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

/// The reason that a reload changed nothing. Its text contains no secret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReloadError {
    #[error("{}", .0.replace('\n', "; "))]
    Invalid(String),
    #[error("these keys change only with a restart: {}{}", .0.join(", "), seed_note(.0))]
    RestartRequired(Vec<String>),
    #[error(
        "{}; or force the reload",
        .0.join("; ")
    )]
    AmbiguousSinks(Vec<String>),
    #[error("the node was not started from a regular configuration file")]
    NoFile,
    #[error("cannot check the pending deliveries of a changed source: {0}")]
    Queue(ApiError),
    #[error("{0}")]
    Unavailable(&'static str),
}

/// Returns the limit of a restart, if `keys` include the seed of the routes.
fn seed_note(keys: &[String]) -> &'static str {
    if keys.iter().any(|key| key.starts_with("routes.seed")) {
        ". A restart only creates the missing routes of routes.seed: change an existing route with \
         `ankusa ctl routes put ID FILE`, and remove one with `ankusa ctl routes delete ID`"
    } else {
        ""
    }
}

/// The handle to the active configuration. Cheap to clone; survives restarts.
#[derive(Clone)]
pub(crate) struct LiveConfig {
    pub(crate) reloader: Slot<ReloaderMsg>,
    pub(crate) active: watch::Receiver<Arc<Config>>,
}

impl LiveConfig {
    pub(crate) fn now(&self) -> Arc<Config> {
        Arc::clone(&self.active.borrow())
    }

    /// Requests a reload. Returns `None` if the reloader is not running, or crashed before it replied.
    pub(crate) async fn reload(
        &self,
        force: bool,
        caller: Caller,
    ) -> Option<Result<Reloaded, ReloadError>> {
        let (reply, result) = oneshot::channel();
        self.reloader.cast(ReloaderMsg::Reload { force, caller, reply });
        result.await.ok()
    }
}

pub(super) fn routes() -> Table<Api> {
    let table = Table::new().row(GET, "/v1/config", show, "config:read", &[200]);
    table.row(POST, "/v1/config/reload", reload, "config:write", &[200, 400, 409, 503])
}

async fn show(State(api): State<Api>) -> Json<Value> {
    Json(redacted(&api.sources.config.now()))
}

async fn reload(State(api): State<Api>, RawQuery(query): RawQuery) -> Result<Json<Value>, Refusal> {
    let force = Fields::read(query.as_deref(), &["force"])?.flag("force")?;

    let result = api.sources.config.reload(force, api.admin.audit.caller().clone()).await;
    let result = result.unwrap_or(Err(ReloadError::Unavailable("the reloader is restarting")));
    let Reloaded { changed, warnings } = result.map_err(refusal)?;

    let status = if changed.is_empty() { "unchanged" } else { "reloaded" };
    Ok(Json(json!({"status": status, "changed": changed, "warnings": warnings})))
}

fn refusal(error: ReloadError) -> Refusal {
    let message = format!("nothing was changed: {error}");
    let body = |name: &str| json!({"error": name, "message": message});
    match error {
        ReloadError::Invalid(_) => Refusal::new(StatusCode::BAD_REQUEST, &body("invalid_config")),
        ReloadError::RestartRequired(keys) => {
            let mut body = body("restart_required");
            body["keys"] = json!(keys);
            Refusal::new(StatusCode::CONFLICT, &body)
        }
        ReloadError::AmbiguousSinks(_) => {
            Refusal::new(StatusCode::CONFLICT, &body("redirects_deliveries"))
        }
        ReloadError::NoFile => Refusal::new(StatusCode::CONFLICT, &body("no_config_file")),
        ReloadError::Queue(error) => failed(error).into(),
        ReloadError::Unavailable(_) => unavailable(&body("reload_unavailable")).into(),
    }
}
