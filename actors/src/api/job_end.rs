//! The end of a job that streams its progress.

use std::ops::Not;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ApiError;
use crate::backup::BackupError;

/// The status of a job's response. It is sent before the job can fail.
pub(super) const JOB_STATUSES: &[(u16, &str)] = &[(
    200,
    "JSON lines with running totals. The last line has `\"done\": true` or `error`. A client that disconnects cancels the job.",
)];

/// The members of a job's last line. An earlier line has none of them.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct JobEnd {
    /// True in the last line of a job that has finished.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub done: bool,
    /// The error's code, in the last line of a job that has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The column family of a corrupt row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub family: Option<String>,
    /// The key of a corrupt object or row.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The kind of corruption.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
}

impl JobEnd {
    pub fn done() -> Self {
        Self { done: true, ..Self::default() }
    }

    pub const fn is_last_line(&self) -> bool {
        self.done || self.error.is_some()
    }
}

impl From<ApiError> for JobEnd {
    #[allow(clippy::wildcard_enum_match_arm, reason = "a job ends with no other error")]
    fn from(error: ApiError) -> Self {
        let end = Self { error: Some(error.to_string()), ..Self::default() };
        match error {
            ApiError::ArchiveCorrupt { key, reason, message } => {
                Self { key: Some(key), reason: Some(reason), message: Some(message), ..end }
            }
            ApiError::CorruptValue { family, key, reason } => {
                Self { family: Some(family), key: Some(key), reason: Some(reason), ..end }
            }
            ApiError::ArchiveUnavailable { message } | ApiError::StoreUnavailable { message } => {
                Self { message: Some(message), ..end }
            }
            _ => end,
        }
    }
}

impl From<BackupError> for JobEnd {
    fn from(error: BackupError) -> Self {
        Self { error: Some(error.code()), message: Some(error.to_string()), ..Self::default() }
    }
}
