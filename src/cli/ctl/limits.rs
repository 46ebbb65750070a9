//! `ankusa ctl rate-limits` and `ankusa ctl quarantine`: the subcommands and their requests.

use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::{Number, Value};

use super::call::{Call, of_tenant, with_query};
use super::render::Shape;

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
    Purge(QuarantineFilter),
}

#[derive(Debug, Args)]
pub(super) struct QuarantineFilter {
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
    pub(super) fn call(&self) -> Call {
        let of = |method, tenant: &str| Call::new(method, of_tenant(tenant) + "/rate-limit");
        match self {
            Self::List => Call::get("/v1/rate-limits").shape(Shape::Rows("tenants")),
            Self::Get { tenant } => of(Method::GET, tenant),
            Self::Set(args) => of(Method::PUT, &args.tenant).body(args.limit()),
            Self::Unset { tenant } => of(Method::DELETE, tenant),
        }
    }
}

impl SetArgs {
    fn limit(&self) -> Value {
        let fields = [
            ("rate", self.rate.and_then(Number::from_f64)),
            ("burst", self.burst.map(Number::from)),
            ("bytes_rate", self.bytes_rate.map(Number::from)),
            ("bytes_burst", self.bytes_burst.map(Number::from)),
            ("overload_share_percent", self.share.map(Number::from)),
        ];
        fields.into_iter().filter_map(|(name, number)| Some((name, number?))).collect()
    }
}

impl QuarantineVerb {
    pub(super) fn call(&self) -> Call {
        match self {
            Self::List { limit } => {
                let target = with_query("/v1/quarantine", [("limit", Some(limit.to_string()))]);
                Call::get(target).shape(Shape::Rows("entries"))
            }
            Self::Purge(QuarantineFilter { source, id, since, until, limit }) => {
                let query = [
                    ("source_id", source.clone()),
                    ("id", id.clone()),
                    ("since", since.map(|ms| ms.to_string())),
                    ("until", until.map(|ms| ms.to_string())),
                    ("limit", Some(limit.to_string())),
                ];
                Call::new(Method::DELETE, with_query("/v1/quarantine", query))
            }
        }
    }
}
