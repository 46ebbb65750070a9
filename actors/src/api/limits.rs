//! The operations on the rate limits of tenants.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::{
    InvalidRateLimit, InvalidTenant, RateLimitNotFound, RoleNotEnabled, StoreUnavailable,
    TooManyRateLimits,
};
use super::{Json, Method, Operation, Route, TenantPath};
use crate::edge::LimitSource;
use crate::model::gcra::Rate;
use crate::model::rate_limit::{RateLimit, TenantLimit};

const LIMIT: &str = "/v1/tenants/{tenant}/rate-limit";

/// List the tenants' rate limits.
///
/// Lists the default limit and every tenant that has its own.
#[derive(JsonSchema)]
pub struct ListRateLimits;

impl Operation for ListRateLimits {
    const ROUTE: Route = Route::new(Method::Get, "/v1/rate-limits")
        .scope("rate_limits:read")
        .statuses(&[(200, "The limits, by tenant.")])
        .errors(&[RoleNotEnabled]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<RateLimitList>;
}

/// Get a tenant's rate limit.
#[derive(JsonSchema)]
pub struct GetRateLimit;

impl Operation for GetRateLimit {
    const ROUTE: Route = Route::new(Method::Get, LIMIT)
        .scope("rate_limits:read")
        .statuses(&[(200, "The effective limit and its origin.")])
        .errors(&[InvalidTenant, RoleNotEnabled]);

    type Path = TenantPath;
    type Query = ();
    type Body = ();
    type Response = Json<TenantRateLimit>;
}

/// Override a tenant's rate limit.
///
/// The limit is durable and in effect by the time the response is sent, and starts with a full burst allowance. The body needs at least
/// one of: `rate` with `burst`, `bytes_rate` with `bytes_burst`, and `overload_share_percent`. Values may use the other spellings of
/// the configuration, such as `100/min` or `8MB`.
#[derive(JsonSchema)]
pub struct SetRateLimit;

impl Operation for SetRateLimit {
    const ROUTE: Route = Route::new(Method::Put, LIMIT)
        .scope("rate_limits:write")
        .statuses(&[(200, "The new limit.")])
        .errors(&[
            InvalidTenant,
            InvalidRateLimit,
            RoleNotEnabled,
            TooManyRateLimits,
            StoreUnavailable,
        ]);

    type Path = TenantPath;
    type Query = ();
    type Body = Json<TenantLimit>;
    type Response = Json<TenantRateLimit>;
}

/// Remove a tenant's rate limit override.
///
/// The configured limit applies again, starting with a full burst allowance.
#[derive(JsonSchema)]
pub struct DeleteRateLimit;

impl Operation for DeleteRateLimit {
    const ROUTE: Route = Route::new(Method::Delete, LIMIT)
        .scope("rate_limits:write")
        .statuses(&[(204, "The override was removed.")])
        .errors(&[InvalidTenant, RateLimitNotFound, RoleNotEnabled, StoreUnavailable]);

    type Path = TenantPath;
    type Query = ();
    type Body = ();
    type Response = ();
}

#[derive(Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct RateLimitList {
    /// The limit of every other tenant. Null if there is none.
    pub default: Option<EffectiveRateLimit>,
    pub tenants: Vec<TenantRateLimit>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantRateLimit {
    pub tenant: String,
    #[serde(flatten)]
    pub limit: EffectiveRateLimit,
    /// The percentage that the tenant may use of the batcher capacity that others leave free.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overload_share_percent: Option<u32>,
    pub source: LimitSource,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EffectiveRateLimit {
    /// Hooks per second. Null if they are not limited.
    #[schemars(with = "Option<f64>")]
    pub rate: Option<Rate>,
    /// The burst size, in hooks.
    pub burst: Option<u64>,
    /// Body bytes per second. Absent if they are not limited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_rate: Option<u64>,
    /// The burst size, in body bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_burst: Option<u64>,
}

impl From<RateLimit> for EffectiveRateLimit {
    fn from(RateLimit { rate, burst, bytes_rate, bytes_burst }: RateLimit) -> Self {
        let (bytes_rate, bytes_burst) = bytes_rate.zip(bytes_burst).unzip();
        Self { rate, burst, bytes_rate, bytes_burst }
    }
}
