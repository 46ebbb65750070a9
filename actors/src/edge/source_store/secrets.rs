//! The source store's use of the key-encryption keys.

use std::sync::Arc;

use tracing::warn;

use super::rewrap::{CIPHER_FAILED, Undecryptable};
use super::{SourceStoreError, SourceStoreHandle, SourceStoreState};
use crate::model::kek::Keyring;
use crate::model::source::SourceSpec;
use crate::model::stored_secrets::{self, IS_ENVELOPE};
use crate::model::stored_source::{self, SourceName};
use crate::ports::{Entropy, Event};

/// The encryption of stored secrets. By default there is none.
#[derive(Clone, Debug, Default)]
pub struct SecretsSetup {
    pub keys: Option<Keyring>,
    /// Start even if a source cannot be decrypted. It is then unusable, like a corrupt one.
    pub allow_undecryptable: bool,
}

/// The means to encrypt secrets.
pub(super) struct Encryption {
    pub(super) keys: Keyring,
    /// The source of IVs.
    pub(super) entropy: Arc<dyn Entropy>,
}

/// The stored form of a source's spec.
pub(super) struct EncodedSpec {
    pub(super) value: Vec<u8>,
    /// It has a secret in plaintext.
    pub(super) is_stale: bool,
}

/// The boot error for sources that no key decrypts.
#[derive(Debug, thiserror::Error)]
#[error(
    "source_store_load_failed: {first} (undecryptable sources: {count}). Add the key as secrets.kek or \
     secrets.kek_previous. If it is lost, set secrets.allow_undecryptable and replace these sources"
)]
pub(super) struct BootRefused {
    first: Undecryptable,
    count: usize,
}

impl SourceStoreHandle {
    /// Returns a handle whose actor uses these keys. `entropy` provides the IVs.
    #[must_use]
    pub(crate) fn with_secrets(mut self, setup: &SecretsSetup, entropy: &Arc<dyn Entropy>) -> Self {
        self.encryption = setup
            .keys
            .clone()
            .map(|keys| Arc::new(Encryption { keys, entropy: Arc::clone(entropy) }));
        self.allow_undecryptable = setup.allow_undecryptable;
        self
    }

    pub(super) fn keys(&self) -> Option<&Keyring> {
        self.encryption.as_deref().map(|encryption| &encryption.keys)
    }

    /// Encodes a spec, and encrypts its secrets if there is a key.
    pub(super) fn encode(&self, spec: &SourceSpec) -> Result<EncodedSpec, SourceStoreError> {
        let mut json = serde_json::to_value(spec).unwrap_or_default();
        if let Some(key) = stored_secrets::find_envelope(&json) {
            return Err(SourceStoreError::Invalid(format!("{key}: {IS_ENVELOPE}")));
        }

        let plain = stored_source::encode(spec);
        let Some(Encryption { keys, entropy }) = self.encryption.as_deref() else {
            return Ok(EncodedSpec {
                value: plain,
                is_stale: stored_secrets::has_plaintext(&mut json),
            });
        };
        let value = stored_secrets::encrypt(&plain, keys, || entropy.bits())
            .ok_or_else(|| SourceStoreError::Unavailable(CIPHER_FAILED.to_owned()))?;
        Ok(EncodedSpec { value, is_stale: false })
    }

    /// Fails if there is a source that no key decrypts, unless that is allowed.
    pub(super) fn check_decrypted(
        &self,
        undecryptable: &[Undecryptable],
    ) -> Result<(), BootRefused> {
        match undecryptable.first() {
            Some(first) if !self.allow_undecryptable => {
                Err(BootRefused { first: first.clone(), count: undecryptable.len() })
            }
            Some(_) | None => Ok(()),
        }
    }

    pub(super) fn warn_of_stale(&self, sources: usize) {
        match (sources, self.keys()) {
            (0, _) => {}
            (sources, None) => {
                warn!(sources, "runtime sources have secrets in plaintext; set secrets.kek");
            }
            (sources, Some(_)) => warn!(
                sources,
                "runtime sources have secrets in plaintext or under a previous key; run `ankusa ctl secrets rewrap`"
            ),
        }
    }
}

impl SourceStoreState {
    pub(super) fn set_stale(&mut self, name: &SourceName, is_stale: bool) {
        if is_stale {
            self.stale.insert(name.clone());
        } else {
            self.stale.remove(name);
        }
        self.report_stale();
    }

    pub(super) fn report_stale(&self) {
        self.args.events.emit(&Event::SourcesNeedingRewrap { sources: self.stale.len() });
    }
}
