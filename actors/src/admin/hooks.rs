//! The description of one hook, and the list of the stored hooks.

mod texts;
mod view;

use bytes::Bytes;
use serde::Serialize;
use tracing::warn;

use self::texts::Texts;
pub use self::view::{HookView, Masking};
use super::Admin;
use crate::api::ApiError;
use crate::api::hooks::{Hook, HookList, HookMetadata, HookStorage, ListedHook};
use crate::archive::{FoundHook, HookLocation};
use crate::history::HookVerification;
use crate::model::cf::Cf;
use crate::model::digest::hex;
use crate::model::envelope::{Envelope, VerificationTerm};
use crate::model::hook_secrets::HookSecrets;
use crate::model::ids::{HookId, Seq};
use crate::model::keys::{HookKey, is_sentinel};
use crate::ports::{Direction, Scan};
use crate::sources::SourceSet;

/// The most hooks in one response.
const MAX_HOOKS: usize = 1_000;

/// Bytes of hook values read for one response.
const MAX_BYTES: usize = 64 << 20;

impl Admin {
    /// Describes a hook that was found, with its history and its deliveries.
    ///
    /// # Errors
    /// Its deliveries cannot be read.
    pub async fn describe_hook(
        &self,
        found: &FoundHook,
        masking: Masking,
    ) -> Result<Hook, ApiError> {
        let FoundHook { envelope, seq, location } = found;
        let sources = self.sources.table().now();

        // Corrupt history must not hide a hook that can be read.
        let history = self.history_of(envelope.id).await.unwrap_or_else(|error| {
            warn!(%error, hook = %envelope.id, "cannot read the history of a hook");
            None
        });

        // History has the type that the hook had when it arrived.
        let event_type = match &history {
            Some(entry) => entry.event_type.clone(),
            None => {
                let source = sources.sources.get(&envelope.source_id);
                source.and_then(|source| source.selector().event_type(envelope))
            }
        };

        // The seq of an archived hook may be another node's.
        let deliveries = match seq.filter(|_| *location == HookLocation::Local) {
            Some(seq) => self.deliveries_of(seq).await?,
            None => Vec::new(),
        };

        let (location, segment) = match location {
            HookLocation::Local => (HookStorage::Local, None),
            HookLocation::Quarantine => (HookStorage::Quarantine, None),
            HookLocation::Archive(key) => (HookStorage::Archive, Some(key.clone())),
        };
        let view = HookView::new(envelope, sources.secrets_of(&envelope.source_id), masking);
        Ok(view.mask(Hook {
            metadata: view.metadata(*seq),
            event_type,
            verification: verification_of(envelope),
            deliveries,
            location,
            segment,
            history,
            masked: None,
            as_provider: None,
        }))
    }

    /// Describes a hook that is no longer stored. Returns `None` if history lacks it too.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn describe_past_hook(
        &self,
        id: HookId,
        masking: Masking,
    ) -> Result<Option<Hook>, ApiError> {
        let Some(entry) = self.history_of(id).await? else { return Ok(None) };
        let source_id = entry.source_id.clone();
        let mut hook = Hook::from(entry);

        let sources = self.sources.table().now();
        if masking == Masking::CredentialsAndSourceId
            && let Some(hidden) = sources.secrets_of(&source_id).hidden_id(&source_id)
        {
            hook.replace_all(&source_id, &hidden);
        }
        Ok(Some(hook))
    }

    /// Hooks with a seq above `after`, ascending, at most `limit` (clamped to [`MAX_HOOKS`]), and none past the synced
    /// mark: clients never see a hook that a power failure could still lose.
    ///
    /// # Errors
    /// A value that does not decode is `corrupt_value`, never a shorter list.
    pub async fn hooks(&self, after: Seq, limit: usize) -> Result<HookList, ApiError> {
        let synced = self.mark.get();
        let scan = Scan {
            cf: Cf::Hooks,
            range: HookKey::between(after.plus(1), synced.plus(1)),
            direction: Direction::Forward,
            max_rows: limit.clamp(1, MAX_HOOKS),
            max_bytes: MAX_BYTES,
        };
        let page = self.store.scan(scan).await?;

        let rows =
            page.pairs.into_iter().filter(|(key, value)| !is_sentinel(Cf::Hooks, key, value));
        let sources = self.sources.table().now();
        let hooks: Result<Vec<_>, _> =
            rows.map(|(key, value)| summary_of_row(&sources, &key, value)).collect();
        Ok(HookList { hooks: hooks?, more: page.more })
    }
}

fn summary_of_row(sources: &SourceSet, key: &[u8], value: Vec<u8>) -> Result<ListedHook, ApiError> {
    let corrupt = |reason: String| ApiError::CorruptValue {
        family: Cf::Hooks.name().to_owned(),
        key: hex(key),
        reason,
    };
    let HookKey(seq) = HookKey::decode(key).ok_or_else(|| corrupt("not a key".to_owned()))?;
    let envelope = Envelope::decode_shared(&Bytes::from(value))
        .map_err(|error| corrupt(error.as_str().to_owned()))?;

    let secrets = sources.secrets_of(&envelope.source_id);
    Ok(HookView::new(&envelope, secrets, Masking::CredentialsAndSourceId).listed(seq))
}

fn verification_of(hook: &Envelope) -> Option<HookVerification> {
    let term = VerificationTerm::decode(hook.verification.as_deref()?).ok()?;
    Some(HookVerification { status: term.status, reason: term.reason_text })
}

/// A hook's metadata and headers, with the places of its masked secrets.
#[derive(Debug, Serialize)]
pub struct DescribedHook {
    #[serde(flatten)]
    metadata: HookMetadata,
    masked: Option<Vec<String>>,
}

/// Describes a hook without any secret, for a command that does not know the hook's source.
pub fn describe_hook(hook: &Envelope, seq: Option<Seq>) -> DescribedHook {
    let view =
        HookView::new(hook, HookSecrets::of_unknown_source(), Masking::CredentialsAndSourceId);
    DescribedHook { metadata: view.metadata(seq), masked: view.masked() }
}
