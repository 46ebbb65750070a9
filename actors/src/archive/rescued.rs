//! Archives the hooks that a lost node had not, from the copy of its store.
//!
//! The copy runs with the lost node's name and its rescuer's key prefix, so its segments are in directories of their own.

use tokio::sync::watch;

use super::bucket::ListedSegment;
use super::compactor::obligations;
use super::error::unless_corrupt;
use super::{Archive, ArchiveError, ArchiveHandle};
use crate::model::archive::is_same_node;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::ids::Seq;
use crate::model::keys::META_ARCHIVE_UPLOAD;
use crate::ports::Lane;

impl Archive {
    /// Archives each hook of the copy that no segment has. Returns the copy's last seq.
    ///
    /// # Errors
    /// The first failure. A repeated call continues.
    pub(crate) async fn flush_copy(&self, compactor: &ArchiveHandle) -> Result<Seq, ArchiveError> {
        self.end_upload_of_peer(compactor).await?;
        self.adopt_earlier_rescues(compactor).await?;

        let last_seq = compactor.synced_through();
        compactor.flush(&watch::Sender::default()).await?;
        Ok(last_seq)
    }

    /// The backup may have caught the lost node in an upload, which the Compactor would repeat under that node's prefix.
    async fn end_upload_of_peer(&self, compactor: &ArchiveHandle) -> Result<(), ArchiveError> {
        let Some(name) = self.upload_in_progress()? else { return Ok(()) };
        if name.key().starts_with(&self.bucket.layout.days()) {
            return Ok(());
        }

        let mut batch = Batch::default();
        batch.delete(Cf::Default, META_ARCHIVE_UPLOAD);
        self.store.apply(batch, Lane::Background).await?;

        // If the upload has finished, its hooks are archived. Otherwise an object is missing, and they keep their obligations.
        let segment = ListedSegment { name, bytes: None };
        match unless_corrupt(self.reconcile_segment(compactor, &segment, None).await) {
            Ok(_finished_or_not) => Ok(()),
            // The segment cannot be verified, so its hooks keep their obligations too.
            Err(error) if error.is_unknown_codec() => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Clears the obligations of the hooks that a rescue has archived from another copy, on any node.
    async fn adopt_earlier_rescues(&self, compactor: &ArchiveHandle) -> Result<(), ArchiveError> {
        let pending = obligations(&self.store, Seq::FIRST..=compactor.synced_through()).await?;
        let Some(first) = pending.first() else { return Ok(()) };
        let oldest = self.ids_of(std::slice::from_ref(first)).await?.pop();
        let since_ms = oldest.map_or(0, |(_, id)| id.at_ms());

        for (day, buckets) in self.days_under(&self.peer_prefixes().await?, since_ms).await? {
            for bucket in buckets {
                for directory in bucket.directories(day).await? {
                    if is_same_node(&directory.node, &self.config.node) {
                        // The hooks of a segment that cannot be read are archived again.
                        let _skipped = self.adopt_all(compactor, &directory, true).await?;
                    }
                }
            }
        }
        Ok(())
    }
}
