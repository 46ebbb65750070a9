//! Backups: checkpoints of the store in one or two object stores. [`crate::model::backup`] describes the format.
//!
//! * A **target** is an object store that receives backups: the primary, and optionally a secondary.
//! * A **run** takes one checkpoint and publishes it to each target. The [`actor`] schedules runs.
//! * The [`verifier`] reads the latest backup back on a timer.
//! * A restore precedes the supervision tree. It uses [`Target::download`].
//!
//! Invariants:
//!
//! 1. `LATEST` names only a complete backup: it is written after the files and the manifest.
//! 2. A published checkpoint contains no hook that was, or may still be, answered 503.
//! 3. An object that a manifest lists is never overwritten with other content, and is deleted only after that manifest.
//! 4. A node writes to a target only after reading that the latest backup there is its own, or that there is none.
//! 5. A target that cannot be read is an error, never an empty target.

pub mod actor;
mod checkpoint;
mod config;
mod download;
mod error;
mod handle;
mod inventory;
mod report;
mod restored;
mod run;
mod sha256;
mod target;
pub mod verifier;

pub use checkpoint::CheckpointSource;
pub use config::{BackupSettings, BackupSetup};
pub use download::Progress;
pub use error::BackupError;
pub use handle::{BackupHandle, BackupStatus, RunReport};
pub use report::{Verification, list_backups, verification_report};
pub(crate) use restored::descend_from;
pub use restored::{RestoredFrom, restore_order};
pub use target::{ListedBackup, Target, TargetName};
