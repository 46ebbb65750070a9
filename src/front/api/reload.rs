//! The active configuration, and the routes that show and reload it. The `reloader` actor does the work.

use std::sync::Arc;

use ankusa_actors::api::ApiError;
use ankusa_actors::api::config::{
    Configuration, GetConfig, ReloadConfig, ReloadQuery, ReloadReport, ReloadStatus,
};
use ankusa_actors::model::audit::Caller;
use ankusa_actors::supervision::{Crash, Slot};
use tokio::sync::{oneshot, watch};

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::table::Table;
use crate::config::{Config, redacted};

pub(crate) enum ReloaderMsg {
    /// Read the file and apply it. `force` also applies an ambiguous change of sinks.
    Reload { force: bool, caller: Caller, reply: oneshot::Sender<Result<Reloaded, ReloadError>> },
    /// Return what a reload would, and apply nothing.
    DryRun { force: bool, reply: oneshot::Sender<Result<Reloaded, ReloadError>> },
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

    /// Like [`Self::reload`], without any effect.
    async fn dry_run(&self, force: bool) -> Option<Result<Reloaded, ReloadError>> {
        let (reply, result) = oneshot::channel();
        self.reloader.cast(ReloaderMsg::DryRun { force, reply });
        result.await.ok()
    }
}

pub(super) fn routes() -> Table<Api> {
    Table::new().add(show).add(reload)
}

async fn show(api: Api, _: ApiRequest<GetConfig>) -> Handled<GetConfig> {
    let sections = redacted(&api.sources.config.now()).as_object().cloned().unwrap_or_default();
    Ok(Reply::json(Configuration(sections)))
}

async fn reload(api: Api, request: ApiRequest<ReloadConfig>) -> Handled<ReloadConfig> {
    let ReloadQuery { force, dry_run } = request.query;
    let config = &api.sources.config;
    let result = if dry_run {
        config.dry_run(force).await
    } else {
        config.reload(force, api.admin.audit.caller().clone()).await
    };
    let Reloaded { changed, warnings } =
        result.unwrap_or(Err(ReloadError::Unavailable("the reloader is restarting")))?;

    let status = match (changed.is_empty(), dry_run) {
        (true, _) => ReloadStatus::Unchanged,
        (false, true) => ReloadStatus::WouldReload,
        (false, false) => ReloadStatus::Reloaded,
    };
    Ok(Reply::json(ReloadReport { status, changed, warnings }))
}

impl From<ReloadError> for ApiError {
    fn from(error: ReloadError) -> Self {
        let message = format!("nothing was changed: {error}");
        match error {
            ReloadError::Invalid(_) => Self::InvalidConfig { message },
            ReloadError::RestartRequired(keys) => Self::RestartRequired { message, keys },
            ReloadError::AmbiguousSinks(_) => Self::RedirectsDeliveries { message },
            ReloadError::NoFile => Self::NoConfigFile { message },
            ReloadError::Queue(error) => error,
            ReloadError::Unavailable(_) => Self::ReloadUnavailable { message },
        }
    }
}
