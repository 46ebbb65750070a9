//! Encrypts every stored secret with the current key, on a running node or on a stopped node's store.
//!
//! Each batch is atomic and synced, so an interruption leaves every row under its old key or the new one. Revisions do not
//! change. The replaced values are then compacted out of the store's files, even if no row changed: an interrupted run, or
//! a source that was replaced or deleted, may have left some.

use std::path::PathBuf;

use ractor::ActorRef;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tracing::info;

use super::secrets::Encryption;
use super::{LOAD_AGAIN, SourceStoreHandle, SourceStoreMsg, SourceStoreState, rows};
use crate::audit::AuditHandle;
use crate::model::audit::Entry;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::kek::{EnvelopeError, Keyring};
use crate::model::keys::{SourceKey, is_sentinel};
use crate::model::stored_secrets::{self, Protection};
use crate::model::stored_source::SourceName;
use crate::ports::{Engine, Entropy, Kv, KvError, Lane, Page};
use crate::store::{OfflineError, StoreHandle, after, close_offline, open_offline};

/// The result of a rewrap. In a dry run, `rewrapped` counts the sources that would change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Rewrapped {
    pub dry_run: bool,
    /// The id of the current key.
    pub key: String,
    pub rewrapped: u64,
    /// Sources that needed no change.
    pub current: u64,
    /// Corrupt rows, which are left as they are.
    pub unreadable: u64,
    /// Directories that preserve earlier files of the store, with the replaced values.
    pub preserved: Vec<String>,
}

impl Rewrapped {
    fn note_preserved(&mut self, directories: &[PathBuf]) {
        self.preserved = directories.iter().map(|path| path.display().to_string()).collect();
    }
}

/// A source with a secret that no configured key decrypts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot decrypt a secret of the stored source {source_id}: {reason}")]
pub struct Undecryptable {
    pub source_id: String,
    pub reason: EnvelopeError,
}

/// The reason that a rewrap stopped. Earlier batches remain, and it is safe to run it again.
#[derive(Debug, thiserror::Error)]
pub enum RewrapError {
    #[error("there is no key to encrypt with: set secrets.kek or secrets.kek_provider")]
    NoKek,
    #[error("this node has no runtime sources: source_store.type is static")]
    ReadOnly,
    #[error(transparent)]
    Undecryptable(#[from] Undecryptable),
    #[error("{0}")]
    Unavailable(String),
    #[error("the rows are encrypted, but the store's files may still hold the old values: {0}")]
    NotCompacted(KvError),
    #[error(transparent)]
    Offline(#[from] OfflineError),
}

impl From<KvError> for RewrapError {
    fn from(error: KvError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// A rewrap between two batches.
pub(crate) struct RewrapProgress {
    pub(super) report: Rewrapped,
    /// The first key of the next batch; `None` after the last one.
    pub(super) next: Option<Vec<u8>>,
}

impl RewrapProgress {
    fn new(keys: &Keyring, dry_run: bool) -> Self {
        let key = keys.current_id().to_owned();
        let report = Rewrapped { dry_run, key, ..Rewrapped::default() };
        Self { report, next: Some(SourceKey::all().start) }
    }

    /// Counts the rows of `page`, and returns the batch that replaces its stale ones, and their names. Both are empty in a dry
    /// run.
    fn advance(
        &mut self,
        page: &Page,
        keys: &Keyring,
        entropy: &dyn Entropy,
    ) -> Result<(Batch, Vec<SourceName>), RewrapError> {
        let mut batch = Batch::default();
        let mut names = Vec::new();
        for (key, value) in &page.pairs {
            let Some(name) = rows::name_of(key) else {
                if !is_sentinel(Cf::Default, key, value) {
                    self.report.unreadable += 1;
                }
                continue;
            };

            let row = stored_secrets::decrypt(value, Some(keys))
                .map_err(|reason| Undecryptable { source_id: name.source_id(), reason })?;
            match row.protection {
                Protection::Current => self.report.current += 1,
                Protection::Unreadable => self.report.unreadable += 1,
                Protection::Stale => self.report.rewrapped += 1,
            }

            if row.protection == Protection::Stale && !self.report.dry_run {
                let value = stored_secrets::encrypt(&row.json, keys, || entropy.bits());
                let value = value.ok_or_else(|| RewrapError::Unavailable(CIPHER_FAILED.into()))?;
                batch.put(Cf::Default, key, &value);
                names.push(name);
            }
        }

        self.next = key_after(page);
        Ok((batch, names))
    }
}

/// Returns the first key of the next page, if there is one.
fn key_after(page: &Page) -> Option<Vec<u8>> {
    page.pairs.last().filter(|_| page.more).map(|(last, _)| after(last))
}

pub(super) const CIPHER_FAILED: &str = "cannot encrypt the source's secrets";

impl SourceStoreHandle {
    /// Rewraps the sources of a running node. Other changes are applied between the batches, and dropping the future stops
    /// it after the current one.
    ///
    /// # Errors
    /// See [`RewrapError`].
    pub async fn rewrap(
        &self,
        store: &StoreHandle,
        dry_run: bool,
    ) -> Result<Rewrapped, RewrapError> {
        if !self.takes_changes() {
            return Err(RewrapError::ReadOnly);
        }

        let mut progress = RewrapProgress::new(self.keys().ok_or(RewrapError::NoKek)?, dry_run);
        let ended = || RewrapError::Unavailable("the source store is not running".to_owned());
        while progress.next.is_some() {
            let audit = self.audit.clone();
            let message = |reply| SourceStoreMsg::Rewrap(Box::new(progress), audit, reply);
            progress = self.slot().call(message).await.ok_or_else(ended)??;
        }

        let mut report = progress.report;
        if !dry_run {
            let compacted = store.rewrite_files(Cf::Default).await;
            let preserved = compacted.map_err(RewrapError::NotCompacted)?;
            report.note_preserved(&preserved);
            let Rewrapped { key, rewrapped, current, unreadable, .. } = &report;
            info!(%key, rewrapped, current, unreadable, "rewrapped the stored secrets");
        }
        Ok(report)
    }

    /// Encrypts the secrets that were stored before the node had a key. The actor must not be running.
    ///
    /// Sources in Redis are left to a rewrap, because another node may not have the key yet.
    pub(crate) async fn encrypt_plaintext(&self, store: &StoreHandle) -> Result<(), RewrapError> {
        let Some(Encryption { keys, entropy }) = self.encryption.as_deref() else { return Ok(()) };
        if !self.takes_changes() || self.shared.is_some() {
            return Ok(());
        }

        let mut progress = RewrapProgress::new(keys, false);
        while let Some(from) = progress.next.take() {
            let page = store.scan(rows::page(from..SourceKey::all().end)).await?;
            let has_plaintext =
                |(_, value): &(_, Vec<u8>)| stored_secrets::row_has_plaintext(value);
            if page.pairs.iter().any(has_plaintext) {
                let (batch, _) = progress.advance(&page, keys, entropy.as_ref())?;
                store.apply_synced(batch, Lane::Background).await?;
            }
            progress.next = key_after(&page);
        }

        let sources = progress.report.rewrapped;
        if sources > 0 {
            store.rewrite_files(Cf::Default).await.map_err(RewrapError::NotCompacted)?;
            info!(sources, "encrypted the secrets of the runtime sources");
        }
        Ok(())
    }
}

impl SourceStoreState {
    /// Rewraps the next page of rows, in one durable batch with its audit row.
    pub(super) async fn rewrap_batch(
        &mut self,
        myself: &ActorRef<SourceStoreMsg>,
        mut progress: RewrapProgress,
        audit: Option<AuditHandle>,
    ) -> Result<RewrapProgress, RewrapError> {
        self.load().await?;

        let Some(from) = progress.next.take() else { return Ok(progress) };
        let page = self.args.store.scan(rows::page(from..SourceKey::all().end)).await?;
        let Encryption { keys, entropy } =
            self.args.handle.encryption.as_deref().ok_or(RewrapError::NoKek)?;
        let (batch, names) = progress.advance(&page, keys, entropy.as_ref())?;
        if names.is_empty() {
            return Ok(progress);
        }

        let detail = json!({"key": progress.report.key, "rewrapped": names.len()});
        let entries = vec![Entry::new("secrets.rewrap", "secrets").detail(detail)];
        let written =
            self.writer.commit_or_sync(audit.as_ref(), batch, entries, Lane::Background).await;
        if written.is_err() {
            myself.send_after(LOAD_AGAIN, || SourceStoreMsg::Load);
        }
        written?;

        for name in &names {
            self.stale.remove(name);
        }
        self.report_stale();
        Ok(progress)
    }
}

/// Opens a stopped node's store as a boot does, rewraps its sources and closes it.
///
/// # Errors
/// See [`RewrapError`].
pub async fn rewrap_offline(
    engine: &dyn Engine,
    keys: &Keyring,
    entropy: &dyn Entropy,
    dry_run: bool,
) -> Result<Rewrapped, RewrapError> {
    let kv = open_offline(engine).await?;
    let done = rewrap_all(kv.as_ref(), keys, entropy, dry_run).await;
    close_offline(engine, kv).await;
    done
}

async fn rewrap_all(
    kv: &dyn Kv,
    keys: &Keyring,
    entropy: &dyn Entropy,
    dry_run: bool,
) -> Result<Rewrapped, RewrapError> {
    let mut progress = RewrapProgress::new(keys, dry_run);
    while let Some(from) = progress.next.take() {
        let page = kv.scan(rows::page(from..SourceKey::all().end)).await?;
        let (batch, _) = progress.advance(&page, keys, entropy)?;
        if !batch.is_empty() {
            kv.apply(batch, Lane::Background).await?;
            kv.sync().await?;
        }
    }

    let mut report = progress.report;
    if !dry_run {
        let preserved = kv.rewrite_files(Cf::Default).await.map_err(RewrapError::NotCompacted)?;
        report.note_preserved(&preserved);
    }
    Ok(report)
}
