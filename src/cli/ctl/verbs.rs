//! The `ctl` subcommands and the HTTP request for each.

use std::time::Duration;

use bytes::Bytes;
use clap::{Args, Subcommand};
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode};
use url::form_urlencoded::{Serializer, byte_serialize};

use super::archive::{ArchiveVerb, HookArgs};
use super::backup::BackupVerb;
use super::blob::BlobVerb;
use super::limits::{QuarantineVerb, RateLimitsVerb};
use super::routes::RoutesVerb;
use super::sources::SourcesVerb;

/// The default timeout for the start of a response.
pub(super) const LIMIT: Duration = Duration::from_secs(10);
/// The timeout for requests that make the node open its store or work through its queues before it responds.
const LONG_LIMIT: Duration = Duration::from_secs(180);
/// The timeout for a recount, which reads every row and may have to wait for an earlier recount.
const RECOUNT_LIMIT: Duration = Duration::from_secs(3_600);

#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Show the node's roles, uptime, store state, seqs, synced mark and queue counters
    Status,
    /// Show the supervision tree with states, restarts and last failures
    Tree,
    /// Show the readiness checks. Exits 0 if the node is ready
    Ready,
    /// Print the Prometheus metrics
    Metrics,
    /// List stored hooks in seq order, without their bodies
    Hooks(HooksArgs),
    /// Show one hook by its id, from the local store, the quarantine pen or the archive
    Hook(HookArgs),
    /// Show, flush, reconcile or verify the archive
    #[command(subcommand)]
    Archive(ArchiveVerb),
    /// Take, show, list or verify backups
    #[command(subcommand)]
    Backup(BackupVerb),
    /// Show the queue counters of the node or of one tenant
    Stats {
        /// Show only this tenant's counters
        tenant: Option<String>,
    },
    /// List the queue counters of each tenant
    Tenants(PageArgs),
    /// List, replay or purge dead letters
    #[command(subcommand)]
    Dlq(DlqVerb),
    /// Show or change per-tenant rate limits
    #[command(subcommand)]
    RateLimits(RateLimitsVerb),
    /// List or purge hooks that were quarantined because they failed verification
    #[command(subcommand)]
    Quarantine(QuarantineVerb),
    /// List, show, create, replace or delete sources at runtime
    #[command(subcommand)]
    Sources(SourcesVerb),
    /// Manage the route guard's allowlist for the ingest port. Requires routes.enabled
    #[command(subcommand)]
    Routes(RoutesVerb),
    /// List, upload, download or delete objects in the node's object stores
    #[command(subcommand)]
    Blob(BlobVerb),
    /// Permanently delete a tenant's deliveries, and hooks left with no delivery or archive obligation. Safe to rerun
    /// after an interruption
    Purge(PurgeArgs),
    /// Check the queue counters of the running node against its rows. Exits 0 if they are correct, 3 if not
    Recount {
        /// Repair wrong counters, and exit 0 after the repair
        #[arg(long)]
        repair: bool,
    },
    /// Print every row of the store as JSON lines
    Dump,
    /// Manage the local store
    #[command(subcommand)]
    Store(StoreVerb),
    /// Show the progress of the store's background scrub and any corrupt files that it found
    Scrub {
        /// Start a scrub now, unless one is in progress
        #[arg(long)]
        now: bool,
    },
    /// Panic a child of the supervision tree, for drills. Requires control.allow_crash
    Crash {
        /// The child's name, as shown by `ctl tree`
        child: String,
    },
    /// Start a graceful stop, like SIGTERM
    Stop,
}

#[derive(Debug, Args)]
pub(super) struct HooksArgs {
    /// List only hooks with a higher seq
    #[arg(long, default_value_t = 0, value_name = "SEQ")]
    after: u64,
    /// Maximum number of hooks to list
    #[arg(long, default_value_t = 100, value_name = "N")]
    limit: u32,
}

#[derive(Debug, Args)]
pub(super) struct PageArgs {
    /// Maximum number of entries to list
    #[arg(long, default_value_t = 100, value_name = "N")]
    pub(super) limit: u32,
    /// Continue from the next_cursor of the previous page
    #[arg(long, value_name = "CURSOR")]
    pub(super) cursor: Option<String>,
}

#[derive(Debug, Args)]
pub(super) struct PurgeArgs {
    /// The tenant whose deliveries are deleted
    pub(super) tenant: String,
    /// Comma-separated states to delete: pending (waiting for an attempt), inflight (claimed), dead (dead letters)
    #[arg(long, required = true, value_name = "STATES")]
    pub(super) state: String,
}

#[derive(Debug, Args)]
pub(super) struct DlqFilterArgs {
    /// Match only this source
    #[arg(long, value_name = "ID")]
    source: Option<String>,
    /// Match only this tenant
    #[arg(long, value_name = "ID")]
    tenant: Option<String>,
    /// Match only deliveries dead-lettered at or after this time, in Unix milliseconds
    #[arg(long, value_name = "MS")]
    since: Option<u64>,
    /// Match only deliveries dead-lettered up to this time, in Unix milliseconds
    #[arg(long, value_name = "MS")]
    until: Option<u64>,
    /// Match only this class of reason: source_gone, sink_gone, disabled, unreadable, timeout, panicked or sink
    #[arg(long, value_name = "CLASS")]
    reason: Option<String>,
}

#[derive(Debug, Subcommand)]
pub(super) enum DlqVerb {
    /// List dead letters, newest first
    List {
        #[command(flatten)]
        filter: DlqFilterArgs,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Deliver the dead letters that match the filter again, oldest first, with their attempt counts reset
    Replay(DlqFilterArgs),
    /// Delete the dead letters that match the filter and whose hooks are archived. Safe to rerun after an interruption
    Purge(DlqFilterArgs),
}

#[derive(Debug, Subcommand)]
pub(super) enum StoreVerb {
    /// Close and reopen the store
    Reopen,
}

/// The layout in which a response is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// One object, printed as one line per value.
    Facts,
    /// A list of similar objects under this key, printed as a table.
    Rows(&'static str),
    /// The supervision tree.
    Tree,
    /// Text of any length, copied to standard output as it arrives.
    Lines,
}

impl Verb {
    pub(super) const fn method(&self) -> Method {
        match self {
            Self::RateLimits(verb) => verb.method(),
            Self::Quarantine(verb) => verb.method(),
            Self::Status
            | Self::Tree
            | Self::Ready
            | Self::Metrics
            | Self::Hooks(_)
            | Self::Stats { .. }
            | Self::Tenants(_)
            | Self::Dlq(DlqVerb::List { .. })
            | Self::Sources(_)
            | Self::Routes(_)
            | Self::Blob(_)
            | Self::Hook(_)
            | Self::Archive(_)
            | Self::Backup(_)
            | Self::Scrub { now: false }
            | Self::Dump => Method::GET,
            Self::Store(StoreVerb::Reopen)
            | Self::Dlq(DlqVerb::Replay(_))
            | Self::Purge(_)
            | Self::Recount { .. }
            | Self::Scrub { now: true }
            | Self::Crash { .. }
            | Self::Stop => Method::POST,
            Self::Dlq(DlqVerb::Purge(_)) => Method::DELETE,
        }
    }

    pub(super) fn path_and_query(&self) -> String {
        match self {
            Self::Status => "/v1/status".to_owned(),
            Self::Tree => "/v1/tree".to_owned(),
            Self::Ready => "/ready".to_owned(),
            Self::Metrics => "/metrics".to_owned(),
            Self::Hooks(HooksArgs { after, limit }) => with_query(
                "/v1/hooks",
                [("after", Some(after.to_string())), ("limit", Some(limit.to_string()))],
            ),
            Self::Stats { tenant: None } => "/v1/queue".to_owned(),
            Self::Stats { tenant: Some(tenant) } => format!("{}/queue", of_tenant(tenant)),
            Self::Tenants(PageArgs { limit, cursor }) => with_query(
                "/v1/queue/tenants",
                [("limit", Some(limit.to_string())), ("cursor", cursor.clone())],
            ),
            Self::Dlq(DlqVerb::List { filter, page }) => {
                filter.path_and_query("/v1/dlq", Some(page.limit), page.cursor.as_deref())
            }
            Self::RateLimits(verb) => verb.path_and_query(),
            Self::Quarantine(verb) => verb.path_and_query(),
            // These subcommands build their own requests.
            Self::Sources(_)
            | Self::Routes(_)
            | Self::Blob(_)
            | Self::Hook(_)
            | Self::Archive(_)
            | Self::Backup(_)
            | Self::Purge(_)
            | Self::Dlq(DlqVerb::Replay(_) | DlqVerb::Purge(_)) => String::new(),
            Self::Recount { repair } => {
                with_query("/v1/recount", [("repair", Some(repair.to_string()))])
            }
            Self::Dump => "/v1/dump".to_owned(),
            Self::Store(StoreVerb::Reopen) => "/v1/store/reopen".to_owned(),
            Self::Scrub { .. } => "/v1/scrub".to_owned(),
            Self::Crash { child } => with_query("/v1/crash", [("child", Some(child.clone()))]),
            Self::Stop => "/v1/stop".to_owned(),
        }
    }

    pub(super) const fn shape(&self) -> Shape {
        match self {
            Self::Status
            | Self::Ready
            | Self::Stats { .. }
            | Self::Purge(_)
            | Self::Sources(_)
            | Self::Routes(_)
            | Self::Blob(_)
            | Self::Hook(_)
            | Self::Archive(_)
            | Self::Backup(_)
            | Self::Store(_)
            | Self::Scrub { .. }
            | Self::Crash { .. }
            | Self::Stop => Shape::Facts,
            Self::RateLimits(verb) => verb.shape(),
            Self::Quarantine(verb) => verb.shape(),
            Self::Tree => Shape::Tree,
            Self::Metrics | Self::Dump => Shape::Lines,
            Self::Hooks(_) => Shape::Rows("hooks"),
            Self::Tenants(_) => Shape::Rows("tenants"),
            Self::Dlq(_) => Shape::Rows("entries"),
            Self::Recount { .. } => Shape::Rows("miscounts"),
        }
    }

    pub(super) const fn limit(&self) -> Duration {
        match self {
            Self::Store(_) | Self::Stop | Self::Dlq(DlqVerb::Purge(_)) => LONG_LIMIT,
            Self::Recount { .. } => RECOUNT_LIMIT,
            Self::Status
            | Self::Tree
            | Self::Ready
            | Self::Metrics
            | Self::Hooks(_)
            | Self::Stats { .. }
            | Self::Tenants(_)
            | Self::Dlq(_)
            | Self::RateLimits(_)
            | Self::Quarantine(_)
            | Self::Purge(_)
            | Self::Sources(_)
            | Self::Routes(_)
            | Self::Blob(_)
            | Self::Hook(_)
            | Self::Archive(_)
            | Self::Backup(_)
            | Self::Dump
            | Self::Scrub { .. }
            | Self::Crash { .. } => LIMIT,
        }
    }

    /// Builds the request, with a JSON body or an empty one.
    pub(super) fn request(&self) -> Result<Request<Full<Bytes>>, String> {
        let request = Request::builder().method(self.method()).uri(self.path_and_query());
        let request = request.header(HOST, "localhost");
        let request = if let Self::RateLimits(verb) = self {
            request.header(CONTENT_TYPE, "application/json").body(Full::new(verb.body()))
        } else {
            request.body(Full::default())
        };
        request.map_err(|error| error.to_string())
    }

    /// Returns whether the non-2xx `status` is a valid negative result for this subcommand rather than an error.
    pub(super) fn answers_with(&self, status: StatusCode) -> bool {
        matches!(self, Self::Ready) && status == StatusCode::SERVICE_UNAVAILABLE
    }
}

impl DlqFilterArgs {
    pub(super) fn path_and_query(
        &self,
        path: &str,
        limit: Option<u32>,
        cursor: Option<&str>,
    ) -> String {
        with_query(
            path,
            [
                ("source_id", self.source.clone()),
                ("tenant_id", self.tenant.clone()),
                ("since", self.since.map(|ms| ms.to_string())),
                ("until", self.until.map(|ms| ms.to_string())),
                ("reason", self.reason.clone()),
                ("limit", limit.map(|limit| limit.to_string())),
                ("cursor", cursor.map(str::to_owned)),
            ],
        )
    }
}

impl PurgeArgs {
    /// Returns the target of the purge request that continues at `cursor`.
    pub(super) fn path_and_query(&self, cursor: Option<&str>) -> String {
        with_query(
            &format!("{}/purge", of_tenant(&self.tenant)),
            [("state", Some(self.state.clone())), ("cursor", cursor.map(str::to_owned))],
        )
    }
}

/// Returns the path of a tenant. The name is encoded, so it is always a single path segment.
pub(super) fn of_tenant(tenant: &str) -> String {
    format!("/v1/tenants/{}", in_path(tenant))
}

/// Percent-encodes `name` as one path segment.
pub(super) fn in_path(name: &str) -> String {
    let encoded: String = byte_serialize(name.as_bytes()).collect();
    encoded.replace('+', "%20")
}

pub(super) fn with_query<const N: usize>(
    path: &str,
    fields: [(&str, Option<String>); N],
) -> String {
    let mut query = Serializer::new(String::new());
    for (name, value) in fields {
        if let Some(value) = value {
            query.append_pair(name, &value);
        }
    }
    format!("{path}?{}", query.finish())
}
