//! The extent of a peer's data that a copy contains.

use std::fmt;
use std::sync::Arc;

use futures_util::future::join_all;
use tokio::time::timeout;

use super::RescueError;
use crate::backup::Target;
use crate::intake::IntakeSetup;
use crate::model::intake::IntakeMeta;
use crate::node::NodeOptions;
use crate::ports::{Cpu, IntakeClass, IntakeError, LogRead};
use crate::survivors::BOOT_PATIENCE;

const PAGE_RECORDS: usize = 500;

/// Names the latest backup of the targets that respond.
pub(super) async fn latest_backup(targets: &[Target]) -> Result<String, RescueError> {
    let mut latest = None;
    let mut otherwise = Ok("none".to_owned());
    for read in join_all(targets.iter().map(|target| timeout(BOOT_PATIENCE, target.latest()))).await
    {
        match read {
            Ok(Ok(id)) => latest = latest.max(id),
            // The restore can fall back.
            Ok(Err(error)) if error.is_damage() => otherwise = Ok("corrupt".to_owned()),
            Ok(Err(error)) => otherwise = Err(error.into()),
            Err(_) => otherwise = Err(RescueError::BackupTimeout),
        }
    }
    latest.map_or(otherwise, |id| Ok(id.to_string()))
}

/// A backup, and a position in the log that follows it. Its text is `<backup>/<partition>/<next>`.
pub(super) struct CopyPosition {
    backup: String,
    partition: u32,
    /// The first position of the log that was not read.
    next: u64,
}

impl fmt::Display for CopyPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.backup, self.partition, self.next)
    }
}

impl CopyPosition {
    pub(super) fn new(backup: &str, meta: &IntakeMeta) -> Self {
        let partition = meta.partition.unwrap_or(0);
        Self { backup: backup.to_owned(), partition, next: meta.marks.next() }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(3, '/');
        let backup = parts.next()?.to_owned();
        let partition = parts.next()?.parse().ok()?;
        let next = parts.next()?.parse().ok()?;
        Some(Self { backup, partition, next })
    }

    /// Returns `None` if the peer has written since. Otherwise moves past the records of the nodes that share its partition.
    pub(super) async fn if_current(
        self,
        backup: &str,
        IntakeSetup { log, settings }: &IntakeSetup,
    ) -> Result<Option<Self>, IntakeError> {
        if self.backup != backup || self.partition >= log.partitions().await? {
            return Ok(None);
        }
        let extent = log.positions(self.partition).await?;
        if !(extent.earliest..=extent.end).contains(&self.next) {
            return Ok(None);
        }

        let mut next = self.next;
        while next < extent.end {
            let LogRead::Page(page) = log.read_on(self.partition, next, PAGE_RECORDS).await? else {
                return Ok(None);
            };
            if page.records.iter().any(|(_, record)| record.is_of(&settings.node_id)) {
                return Ok(None);
            }
            if page.next <= next {
                return Err(IntakeError::new(IntakeClass::Unavailable, "a read returned nothing"));
            }
            next = page.next;
        }
        Ok(Some(Self { next, ..self }))
    }
}

/// Returns the size of the peer's latest backup, or 0 if the primary does not show it. The restore reports the cause.
pub async fn backup_bytes(options: &NodeOptions, cpu: &Arc<dyn Cpu>) -> u64 {
    let read = async {
        let target = options.backup.as_ref()?.targets(cpu).into_iter().next()?;
        let latest = target.latest().await.ok()??;
        let manifest = target.trusted_manifest(latest).await.ok()?;
        Some(manifest.bytes())
    };
    timeout(BOOT_PATIENCE, read).await.ok().flatten().unwrap_or(0)
}
