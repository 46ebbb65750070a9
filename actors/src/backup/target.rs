//! One object store that holds backups. Every call has its own deadline, and keys are relative to the backup root.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join3;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::warn;

use super::standing::read_lineage;
use super::{BackupError, BackupSettings};
use crate::model::backup::{
    BackupId, LATEST_KEY, MANIFEST_MAX_BYTES, MANIFEST_NAME, Manifest, ManifestError, Parsed,
    SigningKeys, TargetName,
};
use crate::ports::{Blob, BlobBody, BlobError, BlobKey, BlobListing, BlobPager, Cpu};
use crate::store::StoreHandle;

/// A store that fails more slowly would delay the final backup.
const QUICK_FAILURE: Duration = Duration::from_secs(3);

/// Cheap to clone.
#[derive(Clone)]
pub struct Target {
    pub name: TargetName,
    /// `<storage.key_prefix>backup/`.
    pub(super) root: String,
    pub(super) blob: Arc<dyn Blob>,
    pub(super) cpu: Arc<dyn Cpu>,
    pub(super) keys: SigningKeys,
    timeout: Duration,
}

/// One backup. The facts from its manifest are null if that is invalid.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ListedBackup {
    pub target: TargetName,
    pub id: BackupId,
    pub latest: bool,
    pub created_at_ms: Option<u64>,
    pub files: Option<usize>,
    pub bytes: Option<u64>,
    pub store_id: Option<String>,
    /// Why this backup cannot be restored with the present configuration.
    pub error: Option<String>,
    /// The current store does not descend from this backup. No purge deletes it.
    pub diverged: bool,
    /// Why the backup is kept: `scheduled` or `extra`, followed by `hourly`, `daily`, `until` a time, or `damaged`.
    pub kept_as: Option<String>,
}

/// The size of every object of a target, by relative key.
pub(super) type ObjectSizes = BTreeMap<String, u64>;

/// The backups that have a manifest in `objects`, oldest first.
pub(super) fn backup_ids(objects: &ObjectSizes) -> impl DoubleEndedIterator<Item = BackupId> {
    objects
        .keys()
        .filter_map(|key| key.strip_suffix(MANIFEST_NAME)?.strip_suffix('/')?.parse().ok())
}

pub(super) fn manifest_key(id: BackupId) -> String {
    format!("{id}/{MANIFEST_NAME}")
}

/// The position in the intake log from which a restore of this backup reads.
fn replay_start(manifest: &Manifest) -> u64 {
    manifest.intake_offset.map_or(0, |offset| offset.saturating_add(1))
}

impl Target {
    pub(super) fn new(
        name: TargetName,
        blob: &Arc<dyn Blob>,
        settings: &BackupSettings,
        cpu: &Arc<dyn Cpu>,
    ) -> Self {
        Self {
            name,
            root: format!("{}backup/", settings.key_prefix),
            blob: Arc::clone(blob),
            cpu: Arc::clone(cpu),
            keys: settings.signing_keys.clone(),
            timeout: settings.timeout,
        }
    }

    /// The same store, with keys relative to another directory of the prefix.
    pub(super) fn sibling(&self, directory: &str) -> Self {
        let prefix = self.root.strip_suffix("backup/").unwrap_or_default();
        Self { root: format!("{prefix}{directory}"), ..self.clone() }
    }

    pub(super) fn full_key(&self, relative: &str) -> String {
        format!("{}{relative}", self.root)
    }

    pub(super) fn blob_key(&self, relative: &str) -> Result<BlobKey, BlobError> {
        BlobKey::new(self.full_key(relative))
            .map_err(|why| BlobError::Misconfigured(why.to_string()))
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        Some(Instant::now() + self.timeout)
    }

    pub(super) fn unreachable(&self, relative: &str, error: BlobError) -> BackupError {
        BackupError::Unreachable { key: self.full_key(relative), error }
    }

    pub(super) fn invalid(&self, relative: &str, why: ManifestError) -> BackupError {
        BackupError::ManifestInvalid { key: self.full_key(relative), why }
    }

    pub fn no_backup(&self) -> BackupError {
        BackupError::NoBackup { key: self.full_key(LATEST_KEY) }
    }

    /// Reads the first `limit` bytes of an object; `None` if it does not exist.
    pub(super) async fn read(
        &self,
        relative: &str,
        limit: u64,
    ) -> Result<Option<Bytes>, BackupError> {
        let read = async {
            self.blob.get_range(&self.blob_key(relative)?, 0, limit, self.deadline()).await
        };
        match read.await {
            Ok(object) => Ok(Some(object)),
            Err(BlobError::NotFound) => Ok(None),
            Err(error) => Err(self.unreachable(relative, error)),
        }
    }

    pub(super) async fn put(&self, relative: &str, body: BlobBody) -> Result<(), BackupError> {
        let put =
            async { self.blob.put_in_steps(&self.blob_key(relative)?, body, self.timeout).await };
        put.await.map_err(|error| BackupError::Upload { key: self.full_key(relative), error })
    }

    pub(super) async fn put_latest(&self, id: BackupId) -> Result<(), BackupError> {
        self.put(LATEST_KEY, id.to_string().into_bytes().into()).await
    }

    pub(super) async fn delete(&self, relative: &str) -> Result<(), BackupError> {
        let delete = async { self.blob.delete(&self.blob_key(relative)?, self.deadline()).await };
        delete.await.map_err(|error| self.unreachable(relative, error))
    }

    /// Whether a read, a listing and a write end within `limit`. An error counts only if it comes quickly.
    pub(super) async fn responds_within(&self, limit: Duration) -> bool {
        let probes = self.sibling("_probe/");
        let began = Instant::now();
        let requests = join3(
            self.read(LATEST_KEY, 1),
            self.objects(),
            probes.put("stop", Bytes::new().into()),
        );
        let Ok((read, listed, written)) = timeout(limit, requests).await else { return false };
        let has_succeeded = read.is_ok() && listed.is_ok() && written.is_ok();
        let responds = has_succeeded || began.elapsed() < QUICK_FAILURE;

        if written.is_ok() {
            let _ = timeout_at(began + limit, probes.delete("stop")).await;
        }
        responds
    }

    /// Lists the target. A listing that breaks off is an error.
    pub(super) async fn objects(&self) -> Result<ObjectSizes, BackupError> {
        self.objects_after(None).await
    }

    pub(super) async fn objects_after(
        &self,
        key: Option<&str>,
    ) -> Result<ObjectSizes, BackupError> {
        let start_after = key.map(|key| self.full_key(key));
        let query =
            BlobListing { prefix: self.root.clone(), start_after, ..BlobListing::default() };
        let mut pager = BlobPager::new(Arc::clone(&self.blob), query);

        let mut objects = ObjectSizes::new();
        loop {
            let page =
                timeout(self.timeout, pager.next()).await.unwrap_or(Err(BlobError::Deadline));
            let Some(page) = page.map_err(|error| self.unreachable("", error))? else {
                return Ok(objects);
            };
            for entry in &page.entries {
                if let Some(relative) = entry.key.strip_prefix(&self.root) {
                    objects.insert(relative.to_owned(), entry.bytes);
                }
            }
        }
    }

    /// Reads a manifest without checking its signature.
    pub(super) async fn manifest(&self, id: BackupId) -> Result<Parsed, BackupError> {
        let key = manifest_key(id);
        let object = self.read(&key, MANIFEST_MAX_BYTES + 1).await?;
        let object = object.ok_or_else(|| self.invalid(&key, ManifestError::NotFound))?;
        let decoded = self.cpu.run_blocking(move || Manifest::decode(&object, Some(id))).await;
        let decoded = decoded.ok_or(BackupError::Interrupted("a background task failed"))?;
        decoded.map_err(|why| self.invalid(&key, why))
    }

    /// Reads a manifest and checks its signature.
    pub(crate) async fn trusted_manifest(&self, id: BackupId) -> Result<Manifest, BackupError> {
        let parsed = self.manifest(id).await?;
        parsed.check_signature(&self.keys).map_err(|why| self.invalid(&manifest_key(id), why))?;
        if parsed.is_signed() && self.keys.is_empty() {
            warn!(%id, "the backup's signature is unverified: backup.signing_key is not set");
        }
        Ok(parsed.manifest)
    }

    /// Returns the lowest position in the intake log that a restore of one of the backups would read; `u64::MAX` if
    /// there is no valid backup.
    pub(crate) async fn first_needed_position(&self) -> Result<u64, BackupError> {
        let objects = self.objects().await?;
        let mut first = u64::MAX;
        for id in backup_ids(&objects).collect::<Vec<_>>() {
            match self.manifest(id).await {
                Ok(parsed) => first = first.min(replay_start(&parsed.manifest)),
                Err(BackupError::ManifestInvalid { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(first)
    }

    /// Returns the position in the intake log from which a restore of the newest backup reads; 0 without one.
    ///
    /// # Errors
    /// Its manifest is unreadable or invalid. A repair, another key or another release may restore that backup later.
    pub(crate) async fn latest_position(&self, store: &StoreHandle) -> Result<u64, BackupError> {
        let lineage = read_lineage(store)?;
        for id in backup_ids(&self.objects().await?).rev().collect::<Vec<_>>() {
            match self.trusted_manifest(id).await {
                Ok(manifest) => return Ok(replay_start(&manifest)),
                Err(BackupError::ManifestInvalid { why: ManifestError::NotFound, .. }) => {}
                Err(error) if error.is_damage() && lineage.distrusts(id) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(0)
    }

    /// Describes every backup that has a manifest, newest first.
    ///
    /// # Errors
    /// `backup_unreachable`. An invalid manifest is reported in its row.
    pub async fn list(&self) -> Result<Vec<ListedBackup>, BackupError> {
        // The list is most needed when LATEST is invalid.
        let latest = self.head(0).await?.latest();
        let mut ids: Vec<_> = backup_ids(&self.objects().await?).chain(latest).collect();
        ids.sort_unstable_by(|a, b| b.cmp(a));
        ids.dedup();

        let mut rows = Vec::new();
        for id in ids {
            rows.push(self.describe_backup(id, latest == Some(id)).await?);
        }
        Ok(rows)
    }

    async fn describe_backup(
        &self,
        id: BackupId,
        is_latest: bool,
    ) -> Result<ListedBackup, BackupError> {
        let mut row = ListedBackup {
            target: self.name,
            id,
            latest: is_latest,
            created_at_ms: None,
            files: None,
            bytes: None,
            store_id: None,
            error: None,
            diverged: false,
            kept_as: None,
        };
        match self.manifest(id).await {
            Ok(parsed) => {
                row.error = parsed.check_signature(&self.keys).err().map(|why| why.to_string());
                row.created_at_ms = Some(parsed.manifest.created_at_ms);
                row.files = Some(parsed.manifest.files.len());
                row.bytes = Some(parsed.manifest.bytes());
                row.store_id = parsed.manifest.store_id;
            }
            Err(BackupError::ManifestInvalid { why, .. }) => row.error = Some(why.to_string()),
            Err(error) => return Err(error),
        }
        Ok(row)
    }
}
