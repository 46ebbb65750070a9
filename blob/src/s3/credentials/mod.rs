//! The access keys of an S3 store. `source` selects where they come from.

mod container;
mod instance;
mod location;
mod profile;
mod source;
mod web_identity;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ankusa_core::model::verify::rfc3339_unix_s;
use ankusa_core::ports::{BlobError, Clock};
use async_trait::async_trait;
use tokio::time::Instant;

pub use instance::{parse_instance_keys, parse_role};
pub use source::report;
use source::{CredentialSource, RenewableSource, no_keys, select};
pub use web_identity::parse_sts_keys;

use super::signing::Keys;
use super::spec::S3Spec;
use crate::cached::{Expiry, Fetched};
pub use crate::environment::Environment;
use crate::refreshing::{Provider, Refreshing};
use crate::side::SideChannel;
use crate::spec_error::BlobSpecError;

/// Temporary keys are refreshed this long before they expire. Instances have new ones five minutes before.
const REFRESH_MARGIN: Duration = Duration::from_secs(240);

/// The keys of one store.
pub(super) enum CredentialChain {
    Fixed(Arc<Keys>),
    Fetched {
        keys: Refreshing<Arc<Keys>>,
        /// Whether the last keys came from a profile. The fetcher sets it.
        is_of_file: Arc<AtomicBool>,
    },
    /// No keys, with the reason.
    Unusable(String),
}

struct KeyFetcher {
    source: RenewableSource,
    side: SideChannel,
    is_of_file: Arc<AtomicBool>,
}

impl CredentialChain {
    /// # Errors
    /// The selected source is misconfigured.
    pub(super) fn new(
        spec: &S3Spec,
        environment: &Environment,
        clock: &Arc<dyn Clock>,
    ) -> Result<Self, BlobSpecError> {
        let source = match select(spec, environment)? {
            CredentialSource::Fixed { keys, .. } => return Ok(Self::Fixed(Arc::new(keys))),
            CredentialSource::Unusable(why) => return Ok(Self::Unusable(why)),
            // Every fetch reads the files again, so a repaired profile needs no restart.
            CredentialSource::UnusableProfile { profile, .. } => RenewableSource::Profile(profile),
            CredentialSource::Renewable(source) => source,
        };

        // Only STS is called through the store's proxy.
        let side = if matches!(source, RenewableSource::WebIdentity(_)) {
            SideChannel::remote(&spec.transport)?
        } else {
            SideChannel::new().map_err(|text| BlobSpecError::new("access_key_id", text))?
        };

        let is_of_file = Arc::<AtomicBool>::default();
        let fetcher = KeyFetcher { source, side, is_of_file: Arc::clone(&is_of_file) };
        Ok(Self::Fetched { keys: Refreshing::new(fetcher, REFRESH_MARGIN, clock), is_of_file })
    }

    /// Returns the keys to sign with.
    ///
    /// # Errors
    /// There are none; `transport` if a retry may succeed.
    pub(super) async fn get(&self, deadline: Instant) -> Result<Arc<Keys>, BlobError> {
        match self {
            Self::Fixed(keys) => Ok(Arc::clone(keys)),
            Self::Fetched { keys, .. } => keys.get(deadline).await,
            Self::Unusable(why) => Err(BlobError::Forbidden(why.clone())),
        }
    }

    /// Whether the keys were read from a file, which may have been rewritten since.
    pub(super) fn is_of_file(&self) -> bool {
        let Self::Fetched { is_of_file, .. } = self else { return false };
        is_of_file.load(Ordering::Relaxed)
    }

    /// Drops rejected keys. Returns whether new ones can be fetched.
    pub(super) async fn forget(&self) -> bool {
        let Self::Fetched { keys, .. } = self else { return false };
        keys.forget().await;
        true
    }
}

#[async_trait]
impl Provider<Arc<Keys>> for KeyFetcher {
    async fn fetch(
        &self,
        _: &dyn Clock,
        deadline: Instant,
    ) -> Result<Fetched<Arc<Keys>>, BlobError> {
        let side = &self.side;
        let Fetched { value, expires_at_ms } = match &self.source {
            RenewableSource::WebIdentity(identity) => identity.fetch(side, deadline).await?,
            RenewableSource::Container(container) => container.fetch(side, deadline).await?,
            RenewableSource::Profile(profile) => {
                profile.fetch().await?.ok_or_else(|| BlobError::Forbidden(no_keys(profile)))?
            }
            RenewableSource::Instance { role, fallback } => {
                role.fetch_or(fallback.as_ref(), side, deadline).await?
            }
        };

        // Only the keys of a profile have no expiry.
        self.is_of_file.store(expires_at_ms.is_none(), Ordering::Relaxed);
        Ok(Fetched { value: Arc::new(value), expires_at_ms })
    }

    /// AWS keeps accepting the keys of an instance while it cannot renew them.
    fn expiry(&self) -> Expiry {
        let is_instance = matches!(self.source, RenewableSource::Instance { .. });
        if is_instance { Expiry::Extensible } else { Expiry::Strict }
    }
}

/// The credential fields of an STS or instance response.
#[derive(Default)]
struct CredentialFields {
    access_key_id: Option<String>,
    secret_access_key: Option<String>,
    session_token: Option<String>,
    expiration: Option<String>,
}

impl CredentialFields {
    /// Returns the keys if they are complete.
    fn keys(self) -> Option<Fetched<Keys>> {
        let expires_at_s = rfc3339_unix_s(self.expiration?.trim().as_bytes())?;
        let value = Keys {
            access_key_id: self.access_key_id.filter(|id| !id.is_empty())?,
            secret_access_key: self.secret_access_key.filter(|secret| !secret.is_empty())?,
            session_token: Some(self.session_token.filter(|token| !token.is_empty())?),
        };
        let expires_at_ms = u64::try_from(expires_at_s).ok()?.saturating_mul(1_000);
        Some(Fetched { value, expires_at_ms: Some(expires_at_ms) })
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn keys_that_are_not_whole_are_none() {
        let fields = |without: &str| {
            let of = |name: &str, value: &str| (name != without).then(|| value.to_owned());
            CredentialFields {
                access_key_id: of("id", "a"),
                secret_access_key: of("secret", "s"),
                session_token: of("token", "t"),
                expiration: of("end", "1970-01-01T00:01:00Z"),
            }
        };
        let value = Keys {
            access_key_id: "a".into(),
            secret_access_key: "s".into(),
            session_token: Some("t".into()),
        };
        assert_eq!(fields("").keys(), Some(Fetched { value, expires_at_ms: Some(60_000) }));
        for lacking in ["id", "secret", "token", "end"] {
            assert_eq!(fields(lacking).keys(), None, "{lacking}");
        }
        assert_eq!(CredentialFields { expiration: Some("soon".into()), ..fields("") }.keys(), None);
    }
}
