//! The web console: static files, compiled into the binary and served at `/ui` on the admin port.
//!
//! The files contain no data, so they need no token. The page calls the admin API like any other client.

use axum::Router;
use axum::http::HeaderName;
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
    X_FRAME_OPTIONS,
};
use axum::response::Redirect;
use axum::routing::{MethodRouter, get};

/// Allows only the console's own files and API. Trusted Types without a policy make every API that parses a string as
/// HTML or script throw, so that a hook's text cannot become markup even through a bug in a view.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
    require-trusted-types-for 'script'; trusted-types 'none'";

const HEADERS: [(HeaderName, &str); 6] = [
    (CONTENT_SECURITY_POLICY, POLICY),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (X_FRAME_OPTIONS, "DENY"),
    (REFERRER_POLICY, "same-origin"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    // A browser must not mix the modules of two releases.
    (CACHE_CONTROL, "no-cache"),
];

/// Lists each file's path on the admin port, and its text.
macro_rules! assets {
    ($($name:literal),* $(,)?) => {
        &[$((concat!("/ui/", $name), include_str!(concat!("assets/", $name)))),*]
    };
}

const SCRIPTS: &[(&str, &str)] = assets![
    "actions.js",
    "api.js",
    "app.js",
    "body.js",
    "chart.js",
    "destinations.js",
    "dom.js",
    "drafts.js",
    "erase.js",
    "events.js",
    "format.js",
    "incident.js",
    "inflate.js",
    "jobs.js",
    "purge.js",
    "reload.js",
    "resend-without-job.js",
    "resend.js",
    "selection.js",
    "source-deletion.js",
    "source-editor.js",
    "source-trial.js",
    "timeline.js",
    "triage.js",
    "widgets.js",
    "zone.js",
    "views/audit.js",
    "views/backups.js",
    "views/dead-letters.js",
    "views/deliveries.js",
    "views/hook.js",
    "views/hooks.js",
    "views/new-source.js",
    "views/overview.js",
    "views/quarantine.js",
    "views/sign-in.js",
    "views/sinks.js",
    "views/source.js",
    "views/sources.js",
    "views/tail.js",
    "views/traffic.js",
    "views/tree.js",
];

/// All URLs in the console are relative, so that it also works under a proxy's path prefix.
pub(super) fn routes() -> Router {
    let routes = Router::new()
        .route("/", get(async || Redirect::temporary("ui")))
        .route("/ui", file("text/html; charset=utf-8", include_str!("assets/index.html")))
        .route("/ui/", get(async || Redirect::temporary("../ui")))
        .route("/ui/style.css", file("text/css; charset=utf-8", include_str!("assets/style.css")))
        .route("/ui/icon.svg", file("image/svg+xml", include_str!("assets/icon.svg")));
    SCRIPTS.iter().fold(routes, |routes, &(path, text)| {
        routes.route(path, file("text/javascript; charset=utf-8", text))
    })
}

fn file(content_type: &'static str, text: &'static str) -> MethodRouter {
    get(move || std::future::ready((HEADERS, [(CONTENT_TYPE, content_type)], text)))
}
