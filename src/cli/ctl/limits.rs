//! `ankusa ctl rate-limits`.

use std::process::ExitCode;

use ankusa_actors::api::TenantPath;
use ankusa_actors::api::limits::{DeleteRateLimit, GetRateLimit, ListRateLimits, SetRateLimit};
use ankusa_actors::edge::LimitSource;
use ankusa_actors::model::gcra::Rate;
use ankusa_actors::model::input::size_bytes;
use ankusa_actors::model::rate_limit::{MAX_HOOKS, RateLimit, TenantLimit};
use clap::{Args, Subcommand};
use serde_json::json;

use super::call::ApiCall;
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs};
use super::error::CtlError;
use super::render::OutputShape;
use crate::config::per_second;

#[derive(Debug, Subcommand)]
pub(super) enum RateLimitsVerb {
    /// List the default limit and every per-tenant limit
    List,
    /// Show a tenant's effective limit and its origin
    Get {
        /// The tenant whose limit is shown
        tenant: String,
    },
    /// Override a tenant's limit. Applies immediately, starts with a full burst allowance and persists across restarts
    Set(SetArgs),
    /// Remove a tenant's override, so that the configured limit applies again
    Unset {
        /// The tenant whose override is removed
        tenant: String,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

#[derive(Debug, Args)]
pub(super) struct SetArgs {
    /// The tenant whose limit is overridden
    tenant: String,
    /// Sustained rate, in hooks per second, or such as 100/min
    #[arg(long, value_name = "N", value_parser = limit_rate)]
    rate: Option<Rate>,
    /// Burst size, in hooks
    #[arg(long, value_name = "N")]
    burst: Option<u64>,
    /// Sustained rate, in body bytes per second, such as 8000000 or 8MB
    #[arg(long, value_name = "BYTES", value_parser = byte_rate)]
    bytes_rate: Option<u64>,
    /// Burst size, in body bytes
    #[arg(long, value_name = "BYTES", value_parser = byte_count)]
    bytes_burst: Option<u64>,
    /// The tenant's maximum share of the batcher capacity that other tenants are not using, in percent
    #[arg(long, value_name = "PERCENT")]
    share: Option<u32>,
}

impl RateLimitsVerb {
    pub(super) fn tenant(&self) -> Option<&str> {
        match self {
            Self::Get { tenant } | Self::Set(SetArgs { tenant, .. }) => Some(tenant),
            Self::List | Self::Unset { .. } => None,
        }
    }

    pub(super) async fn run(&self, client: &NodeClient, json: bool) -> Result<ExitCode, CtlError> {
        match self {
            Self::List => {
                let call = ApiCall::<ListRateLimits>::new();
                call.show(client, OutputShape::Rows("tenants"), json).await
            }
            Self::Get { tenant } => {
                let call = ApiCall::<GetRateLimit>::at(&TenantPath::new(tenant));
                call.show(client, OutputShape::Facts, json).await
            }
            Self::Set(args) => {
                let call = ApiCall::<SetRateLimit>::at(&TenantPath::new(&args.tenant));
                call.body(&args.limit()).show(client, OutputShape::Facts, json).await
            }
            Self::Unset { tenant, confirm } => {
                let plan = async || unset_plan(client, tenant).await;
                if let Some(code) = confirm.check(client, json, plan).await? {
                    return Ok(code);
                }
                ApiCall::<DeleteRateLimit>::at(&TenantPath::new(tenant)).send(client).await?;
                Ok(ExitCode::SUCCESS)
            }
        }
    }
}

async fn unset_plan(client: &NodeClient, tenant: &str) -> Result<ActionPlan, CtlError> {
    let limit = ApiCall::<GetRateLimit>::at(&TenantPath::new(tenant)).fetch(client).await?;
    if limit.source != LimitSource::Override {
        return Err(format!("tenant {tenant} has no override").into());
    }
    Ok(ActionPlan::new(format!("remove the rate limit override of tenant {tenant}"), json!(limit)))
}

fn byte_count(text: &str) -> Result<u64, String> {
    text.parse().or_else(|_| size_bytes(text))
}

fn byte_rate(text: &str) -> Result<u64, String> {
    byte_count(text.trim_suffix("/s"))
}

pub(super) fn hook_rate(text: &str) -> Result<f64, String> {
    per_second(text).ok_or_else(|| "write a rate such as 100, 100/s or 600/min".to_owned())
}

fn limit_rate(text: &str) -> Result<Rate, String> {
    let bounds = || format!("must be 0.000001 to {MAX_HOOKS} per second");
    Rate::from_f64(hook_rate(text)?).ok_or_else(bounds)
}

impl SetArgs {
    fn limit(&self) -> TenantLimit {
        let Self { rate, burst, bytes_rate, bytes_burst, share, .. } = *self;
        let limit = RateLimit { rate, burst, bytes_rate, bytes_burst };
        TenantLimit { limit, overload_share_percent: share }
    }
}
