//! The format of a backup. All keys are under `<storage.key_prefix>backup/`:
//!
//! | Key | Content |
//! |---|---|
//! | `sst/<16 hex digits>-<name>` | A *shared* file: an immutable `.sst` or `.blob`, used by every backup that lists it. Earlier releases also wrote `sst/<name>` |
//! | `<id>/<name>` | A *private* file of one backup: `CURRENT`, the RocksDB manifest, its options and WAL |
//! | `<id>/manifest.json` | The [`Manifest`]: every file with its size and SHA-256 |
//! | `LATEST` | The id of the newest complete backup, for readers that do not know the [`lineage`] |

mod id;
pub mod lineage;
mod manifest;
mod origin;
mod signature;

pub(super) use id::parse_ulid;
pub use id::{BackupId, random_token};
pub use manifest::{
    BackupFile, CURRENT, FileKind, MANIFEST_MAX_BYTES, Manifest, ManifestError, Parsed,
};
pub use origin::{RestoredFrom, TargetName};
pub use signature::{SIGNING_KEY_MIN_BYTES, SigningKeys};

/// Keys relative to the backup root.
pub const LATEST_KEY: &str = "LATEST";
pub const SHARED_DIRECTORY: &str = "sst/";
pub const MANIFEST_NAME: &str = "manifest.json";
