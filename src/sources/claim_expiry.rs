//! The rule of `claim_check.bucket_expiry_days`. A bucket's lifecycle rule ignores leases, so it must keep a pack through
//! its hook's retries and the grace period. A hook that waits longer, such as a dead letter, gets a new pack.

use ankusa_actors::model::retry::Retries;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::units::DAY_MS;

use super::{SourceOrigin, SourceRules};
use crate::config::key::{child, element};
use crate::config::{Config, ConfigError, Role, WalType};

const KEY: &str = "claim_check.bucket_expiry_days";

#[derive(Clone, Copy)]
pub(super) struct ClaimExpiry {
    days: u64,
    retry: Retries,
    /// Whether this node keeps deliveries, and so retries them.
    has_queue: bool,
    grace_days: u64,
}

impl ClaimExpiry {
    pub(super) fn of(config: &Config) -> Option<Self> {
        let has_queue = config.has_role(Role::Dispatch) && config.wal.kind != WalType::None;
        Some(Self {
            days: config.claim_check.bucket_expiry_days?.into(),
            retry: config.retries(),
            has_queue,
            grace_days: config.claim_check.redeem_grace_ms.div_ceil(DAY_MS),
        })
    }

    /// Describes the days that a pack is needed for under `retry`, if they exceed the expiry.
    fn excess(&self, retry: Retries) -> Option<String> {
        let Self { days, has_queue, grace_days, retry: _ } = *self;
        let grace = format!("{grace_days} for claim_check.redeem_grace_ms");
        if !has_queue {
            return if grace_days > days { Some(grace) } else { None };
        }

        let retry_days = retry.horizon_ms().div_ceil(DAY_MS);
        let needed = retry_days.saturating_add(grace_days);
        if needed <= days {
            return None;
        }
        Some(format!("{needed} ({retry_days} for retries, {grace})"))
    }
}

impl SourceRules {
    /// Checks the expiry against `dispatch.retry`.
    pub(crate) fn node_claim_expiry(&self) -> Option<ConfigError> {
        let expiry = self.reloadable.borrow().claim_expiry?;
        let least = format!(">= {}", expiry.excess(expiry.retry)?);
        Some(ConfigError::must(KEY, least, expiry.days.to_string()))
    }

    /// Finds a sink that uses claims, and whose own `retry` outlasts the expiry. `key` is as for [`Self::check`].
    pub(crate) fn source_claim_expiry(
        &self,
        key: &str,
        source: &SourceSpec,
    ) -> Option<ConfigError> {
        let expiry = self.reloadable.borrow().claim_expiry?;
        let origin = SourceOrigin::of_key(key);
        for (at, spec) in source.sinks.iter().enumerate() {
            let Ok(sink) = self.sink(spec, spec.definition(), origin, Default::default(), None)
            else {
                continue;
            };
            let uses_claims = sink.inline_max_bytes().is_some();

            // `node_claim_expiry` checks the retries of a sink that has none of its own.
            let retry = sink.policy().retries(expiry.retry);
            if uses_claims
                && retry != expiry.retry
                && let Some(least) = expiry.excess(retry)
            {
                let text = format!(
                    "outlasts {KEY} ({}): shorten the retries, or raise the expiry to {least}",
                    expiry.days
                );
                let key = child(&element(&child(key, "sinks"), at), "retry");
                return Some(ConfigError::at(key, text));
            }
        }
        None
    }
}
