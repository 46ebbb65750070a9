//! `ankusa ctl rate-limits` and `ankusa ctl quarantine`: the subcommands and their requests.

use bytes::Bytes;
use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::{Map, Number, Value};

use super::verbs::{Shape, of_tenant, with_query};

#[derive(Debug, Subcommand)]
pub(super) enum RateLimitsVerb {
    /// List the default limit and every per-tenant limit
    List,
    /// Show a tenant's effective limit and its origin
    Get { tenant: String },
    /// Override a tenant's limit. Applies immediately, starts with a full burst allowance and persists across restarts
    Set(SetArgs),
    /// Remove a tenant's override, so that the configured limit applies again
    Unset { tenant: String },
}

#[derive(Debug, Args)]
pub(super) struct SetArgs {
    /// The tenant whose limit is overridden
    tenant: String,
    /// Sustained rate, in hooks per second
    #[arg(long, value_name = "N")]
    rate: Option<f64>,
    /// Burst size, in hooks
    #[arg(long, value_name = "N")]
    burst: Option<u64>,
    /// Sustained rate, in body bytes per second
    #[arg(long, value_name = "BYTES")]
    bytes_rate: Option<u64>,
    /// Burst size, in body bytes
    #[arg(long, value_name = "BYTES")]
    bytes_burst: Option<u64>,
    /// The tenant's maximum share of the batcher capacity that other tenants are not using, in percent
    #[arg(long, value_name = "PERCENT")]
    share: Option<u32>,
}

#[derive(Debug, Subcommand)]
pub(super) enum QuarantineVerb {
    /// List quarantined hooks, newest first
    List {
        /// Maximum number of hooks to list
        #[arg(long, default_value_t = 100, value_name = "N")]
        limit: u32,
    },
    /// Permanently delete quarantined hooks, oldest first
    Purge(HeldArgs),
}

#[derive(Debug, Args)]
pub(super) struct HeldArgs {
    /// Match only this source
    #[arg(long, value_name = "ID")]
    source: Option<String>,
    /// Match only the hook with this id
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Match only hooks received at or after this time, in Unix milliseconds
    #[arg(long, value_name = "MS")]
    since: Option<u64>,
    /// Match only hooks received up to this time, in Unix milliseconds
    #[arg(long, value_name = "MS")]
    until: Option<u64>,
    /// Maximum number of hooks to delete
    #[arg(long, default_value_t = 1_000, value_name = "N")]
    limit: u32,
}

impl RateLimitsVerb {
    pub(super) const fn method(&self) -> Method {
        match self {
            Self::List | Self::Get { .. } => Method::GET,
            Self::Set(_) => Method::PUT,
            Self::Unset { .. } => Method::DELETE,
        }
    }

    pub(super) fn path_and_query(&self) -> String {
        match self {
            Self::List => "/v1/rate-limits".to_owned(),
            Self::Get { tenant } | Self::Unset { tenant } | Self::Set(SetArgs { tenant, .. }) => {
                format!("{}/rate-limit", of_tenant(tenant))
            }
        }
    }

    /// Returns the request body: the limit as JSON for `set`, otherwise empty.
    pub(super) fn body(&self) -> Bytes {
        let Self::Set(SetArgs { tenant: _, rate, burst, bytes_rate, bytes_burst, share }) = self
        else {
            return Bytes::new();
        };
        let fields = [
            ("rate", rate.and_then(Number::from_f64)),
            ("burst", burst.map(Number::from)),
            ("bytes_rate", bytes_rate.map(Number::from)),
            ("bytes_burst", bytes_burst.map(Number::from)),
            ("overload_share_percent", share.map(Number::from)),
        ];
        let given =
            fields.into_iter().filter_map(|(name, number)| Some((name.to_owned(), number?)));
        let limit: Map<String, Value> =
            given.map(|(name, number)| (name, Value::Number(number))).collect();
        Bytes::from(Value::Object(limit).to_string())
    }

    pub(super) const fn shape(&self) -> Shape {
        match self {
            Self::List => Shape::Rows("tenants"),
            Self::Get { .. } | Self::Set(_) | Self::Unset { .. } => Shape::Facts,
        }
    }
}

impl QuarantineVerb {
    pub(super) const fn method(&self) -> Method {
        match self {
            Self::List { .. } => Method::GET,
            Self::Purge(_) => Method::DELETE,
        }
    }

    pub(super) fn path_and_query(&self) -> String {
        match self {
            Self::List { limit } => {
                with_query("/v1/quarantine", [("limit", Some(limit.to_string()))])
            }
            Self::Purge(HeldArgs { source, id, since, until, limit }) => with_query(
                "/v1/quarantine",
                [
                    ("source_id", source.clone()),
                    ("id", id.clone()),
                    ("since", since.map(|ms| ms.to_string())),
                    ("until", until.map(|ms| ms.to_string())),
                    ("limit", Some(limit.to_string())),
                ],
            ),
        }
    }

    pub(super) const fn shape(&self) -> Shape {
        match self {
            Self::List { .. } => Shape::Rows("entries"),
            Self::Purge(_) => Shape::Facts,
        }
    }
}
