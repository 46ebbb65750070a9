//! A bucket policy may allow `backup/` and deny `lineage/` and `erased/`, which release be13d78f did not use. Backups and
//! erases then continue with less protection, and the node reports what is denied.

use bytes::Bytes;
use tracing::warn;

use super::erase_markers::ERASED_DIRECTORY;
use super::{BackupError, BackupHandle, Target, TargetName};
use crate::model::backup::LATEST_KEY;
use crate::model::backup::lineage::LINEAGE_DIRECTORY;
use crate::ports::BlobError;

/// The object that a check reads and writes. Every reader of these directories ignores it.
const PROBE: &str = "_probe";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Access {
    Records,
    ListMarkers,
    WriteMarkers,
}

impl Access {
    /// The directory, and the effect of a denial.
    const fn facts(self) -> (&'static str, &'static str) {
        match self {
            Self::Records => (
                LINEAGE_DIRECTORY,
                "a replaced node is detected only by the next backup of its replacement",
            ),
            Self::ListMarkers | Self::WriteMarkers => {
                (ERASED_DIRECTORY, "an older copy of the store does not learn of erases")
            }
        }
    }
}

pub(super) const fn is_forbidden(error: &BackupError) -> bool {
    matches!(
        error,
        BackupError::Unreachable { error: BlobError::Forbidden(_), .. }
            | BackupError::Upload { error: BlobError::Forbidden(_), .. }
    )
}

impl Target {
    /// Whether the policy caused `error`. Invalid credentials also give 403, but for `LATEST` too.
    pub(crate) async fn is_denied_by_policy(&self, error: &BlobError) -> bool {
        matches!(error, BlobError::Forbidden(_)) && self.read(LATEST_KEY, 1).await.is_ok()
    }

    fn describe_denial(&self, verbs: &str, access: Access) -> String {
        let ((directory, effect), name) = (access.facts(), self.name.as_str());
        format!(
            "the {name} backup store denies {verbs} under {}, so {effect}",
            self.sibling(directory).root
        )
    }

    /// Describes the permissions that are missing outside `backup/`. Writes and deletes are tried only if `may_write`.
    #[doc(hidden)]
    pub async fn missing_permissions(&self, may_write: bool) -> Vec<String> {
        let mut missing = Vec::new();
        for access in [Access::Records, Access::WriteMarkers] {
            let (directory, blob) = (self.sibling(access.facts().0), &self.blob);
            let Ok(key) = directory.blob_key(PROBE) else { continue };
            let mut results = vec![
                ("list", blob.list(&directory.root, self.deadline()).await.err()),
                ("read", blob.get_range(&key, 0, 1, self.deadline()).await.err()),
            ];
            if may_write {
                results.push((
                    "write",
                    blob.put(&key, Bytes::new().into(), self.deadline()).await.err(),
                ));
                // Markers are never deleted.
                let deleted = blob.delete(&key, self.deadline()).await;
                results.push(("delete", deleted.err().filter(|_| access == Access::Records)));
            }
            results.retain(|(_, error)| matches!(error, Some(BlobError::Forbidden(_))));
            let verbs: Vec<_> = results.iter().map(|(verb, _)| *verb).collect();
            match verbs.as_slice() {
                [] => {}
                ["delete"] => missing.push(format!(
                    "the {} backup store denies delete for {key}, so old records remain",
                    self.name.as_str()
                )),
                verbs => missing.push(self.describe_denial(&verbs.join(", "), access)),
            }
        }
        missing
    }
}

impl BackupHandle {
    pub(crate) fn note_access(&self, target: &Target, access: Access, is_denied: bool) {
        self.standing.send_if_modified(|standing| {
            if !is_denied {
                return standing.denied.remove(&(target.name, access));
            }
            let is_new = standing.denied.insert((target.name, access));
            if is_new {
                warn!(
                    "{}; `ankusa blob-check` names the permissions",
                    target.describe_denial("access", access)
                );
            }
            is_new
        });
    }

    pub(crate) fn is_denied(&self, target: TargetName, access: Access) -> bool {
        self.standing.borrow().denied.contains(&(target, access))
    }

    /// Describes each denial.
    pub(crate) fn denials(&self) -> Vec<String> {
        let mut denials = Vec::new();
        for target in self.targets() {
            let all = [Access::Records, Access::ListMarkers, Access::WriteMarkers].into_iter();
            let denied = all.filter(|access| self.is_denied(target.name, *access));
            denials.extend(denied.map(|access| target.describe_denial("access", access)));
        }
        denials.dedup();
        denials
    }
}
