//! `ankusa ctl rate-limits` and `ankusa ctl quarantine`: the subcommands and their requests.

use std::process::ExitCode;

use ankusa_actors::admin;
use ankusa_actors::api::TenantPath;
use ankusa_actors::api::limits::{DeleteRateLimit, GetRateLimit, ListRateLimits, SetRateLimit};
use ankusa_actors::edge::LimitSource;
use ankusa_actors::model::gcra::Rate;
use ankusa_actors::model::input::size_bytes;
use ankusa_actors::model::rate_limit::{MAX_HOOKS, RateLimit, TenantLimit};
use clap::{Args, Subcommand};
use hyper::Method;
use serde_json::{Value, json};

use super::call::ApiCall;
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs, counted};
use super::error::CtlError;
use super::named::SelectedNames;
use super::render::OutputShape;
use super::replays::{JobArgs, release};
use super::time::TimeArg;
use super::untyped::{UntypedCall, with_query};
use super::warn_of_no_effect;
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

#[derive(Debug, Subcommand)]
pub(super) enum QuarantineVerb {
    /// List quarantined hooks, newest first
    List(QuarantineList),
    /// Verify quarantined hooks again with the current secrets, deliver those that pass, and wait until that is done
    Release(JobArgs),
    /// Permanently delete quarantined hooks, oldest first
    Purge {
        #[command(flatten)]
        filter: QuarantineFilter,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

#[derive(Debug, Args)]
pub(super) struct QuarantineList {
    /// List only this source's
    #[arg(long, value_name = "ID")]
    source: Option<String>,
    /// Select by the provider's event id, the hook id, or 6 or more characters of its start or end
    #[arg(long, value_name = "ID")]
    key: Option<String>,
    /// List only hooks received at or after this time, such as 2026-12-25T10:00Z or 2h
    #[arg(long, visible_alias = "from", value_name = "TIME", allow_hyphen_values = true)]
    since: Option<TimeArg>,
    /// List only hooks received up to this time
    #[arg(long, visible_alias = "to", value_name = "TIME", allow_hyphen_values = true)]
    until: Option<TimeArg>,
    /// Maximum number of hooks to list
    #[arg(long, default_value_t = 100, value_name = "N")]
    limit: u32,
}

impl QuarantineList {
    pub(super) fn named(&self) -> SelectedNames<'_> {
        SelectedNames::of_hooks(self.source.as_deref(), None, None).during(self.since, self.until)
    }

    fn call(&self) -> UntypedCall {
        let query = [
            ("source_id", self.source.clone()),
            ("key", self.key.clone()),
            ("since", self.since.map(|time| time.to_string())),
            ("until", self.until.map(|time| time.to_string())),
            ("limit", Some(self.limit.to_string())),
        ];
        let call = UntypedCall::get(with_query("/v1/quarantine", query));
        call.shape(OutputShape::Rows("entries")).verdict(warn_if_incomplete)
    }
}

/// Reports a search of the quarantine that stopped early. It is a failure if it has found nothing.
fn warn_if_incomplete(listed: &Value) -> Option<ExitCode> {
    let listed: admin::QuarantineList = super::reply::read(listed).ok()?;
    let at = listed.stopped_at?;
    super::print_error(format_args!(
        "incomplete: older hooks were not searched; continue with --until {at}"
    ));
    if listed.entries.is_empty() { Some(ExitCode::FAILURE) } else { None }
}

#[derive(Clone, Debug, Args)]
pub(super) struct QuarantineFilter {
    /// Match only this source
    #[arg(long, value_name = "ID")]
    source: Option<String>,
    /// Match only the hook with this id, as `ctl quarantine list` shows it
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// Match only hooks received at or after this time: 2026-12-25T10:00:00Z, 2026-12-25, an age such as 1h, or Unix milliseconds
    #[arg(long, visible_alias = "from", value_name = "TIME", allow_hyphen_values = true)]
    since: Option<TimeArg>,
    /// Match only hooks received up to this time, written like --since
    #[arg(long, visible_alias = "to", value_name = "TIME", allow_hyphen_values = true)]
    until: Option<TimeArg>,
    /// Maximum number of hooks to delete
    #[arg(long, default_value_t = 1_000, value_name = "N")]
    limit: u32,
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
                let plan = async || Ok(unset_plan(client, tenant).await?);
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

impl QuarantineVerb {
    pub(super) async fn run(&self, client: &NodeClient, json: bool) -> Result<ExitCode, String> {
        match self {
            Self::List(args) => args.call().show(client, json).await,
            Self::Release(job) => release(client, job, json).await,
            Self::Purge { filter, confirm } => {
                let filter =
                    QuarantineFilter { until: confirm.end(filter.until), ..filter.clone() };
                let plan = async || filter.plan(client).await;
                if let Some(code) = confirm.check(client, json, plan).await? {
                    return Ok(code);
                }
                filter.purge(false).verdict(warn_if_none_deleted).show(client, json).await
            }
        }
    }
}

fn warn_if_none_deleted(purged: &Value) -> Option<ExitCode> {
    if purged["deleted"] == 0 {
        warn_of_no_effect("", "quarantined hook");
    }
    None
}

impl QuarantineFilter {
    pub(super) fn named(&self) -> SelectedNames<'_> {
        SelectedNames::of_hooks(self.source.as_deref(), None, None).during(self.since, self.until)
    }

    fn purge(&self, dry_run: bool) -> UntypedCall {
        let query = [
            ("source_id", self.source.clone()),
            ("id", self.id.clone()),
            ("since", self.since.map(|time| time.to_string())),
            ("until", self.until.map(|time| time.to_string())),
            ("limit", Some(self.limit.to_string())),
            ("dry_run", dry_run.then(|| "true".to_owned())),
        ];
        UntypedCall::new(Method::DELETE, with_query("/v1/quarantine", query))
    }

    async fn plan(&self, client: &NodeClient) -> Result<ActionPlan, String> {
        let found = Value::Object(self.purge(true).object(client).await?);
        let hooks: u64 = super::reply::read(&found["deleted"])?;
        let action = format!("permanently delete {}", counted(hooks, "quarantined hook"));
        Ok(ActionPlan::new(action, json!({"matched": hooks, "bytes": found["bytes"]})))
    }
}
