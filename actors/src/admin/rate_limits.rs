//! `/v1/rate-limits` and `/v1/tenants/{tenant}/rate-limit`: reads and overrides the rate limits of tenants.

use super::Admin;
use crate::api::ApiError;
use crate::api::limits::{RateLimitList, TenantRateLimit};
use crate::edge::{MAX_OVERRIDES, SetError};
use crate::model::rate_limit::TenantLimit;

impl From<SetError> for ApiError {
    fn from(error: SetError) -> Self {
        match error {
            SetError::Store(error) => error.into(),
            SetError::TooMany => Self::TooManyRateLimits { max: MAX_OVERRIDES },
        }
    }
}

impl Admin {
    /// The default, and every tenant that has a limit of its own.
    ///
    /// # Errors
    /// `role_not_enabled`.
    pub fn rate_limits(&self) -> Result<RateLimitList, ApiError> {
        self.must_be_edge()?;
        let limits = &self.limits;
        let tenants = limits.named().into_iter().map(|tenant| self.describe_limit(&tenant));
        Ok(RateLimitList {
            default: limits.of_others().map(Into::into),
            tenants: tenants.collect(),
        })
    }

    /// The effective limit of one tenant, and its origin.
    ///
    /// # Errors
    /// `role_not_enabled`.
    pub fn rate_limit(&self, tenant: &str) -> Result<TenantRateLimit, ApiError> {
        self.must_be_edge()?;
        Ok(self.describe_limit(tenant))
    }

    /// Sets a durable override that takes effect immediately, and refills the tenant's bucket.
    ///
    /// # Errors
    /// `role_not_enabled`, `invalid_rate_limit` or `too_many_rate_limits`. After a store error, the limit may still take
    /// effect later.
    pub async fn set_rate_limit(
        &self,
        tenant: &str,
        limit: TenantLimit,
    ) -> Result<TenantRateLimit, ApiError> {
        self.must_be_edge()?;
        let limits = &self.limits;

        if limit.is_none() {
            let message =
                "must have rate and burst, bytes_rate and bytes_burst, or overload_share_percent";
            return Err(ApiError::InvalidRateLimit { message: message.to_owned() });
        }
        let checked = limit.limits(limits.max_body_bytes());
        checked.map_err(|error| ApiError::InvalidRateLimit { message: error.to_string() })?;

        limits.set(tenant, Some(limit)).await?;
        Ok(self.describe_limit(tenant))
    }

    /// Deletes an override, so that the configured limit applies again, and refills the tenant's bucket.
    ///
    /// # Errors
    /// `role_not_enabled`, `rate_limit_not_found`, or a store error.
    pub async fn delete_rate_limit(&self, tenant: &str) -> Result<(), ApiError> {
        self.must_be_edge()?;
        let had_one = self.limits.set(tenant, None).await?;
        if had_one { Ok(()) } else { Err(ApiError::RateLimitNotFound) }
    }

    fn describe_limit(&self, tenant: &str) -> TenantRateLimit {
        let (TenantLimit { limit, overload_share_percent }, source) = self.limits.of_tenant(tenant);
        let tenant = tenant.to_owned();
        TenantRateLimit { tenant, limit: limit.into(), overload_share_percent, source }
    }
}
