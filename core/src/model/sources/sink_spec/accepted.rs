//! An HTTP sink's `accepted_responses`: the error responses with which a handler only declines a hook that it has no use for.

use serde::{Deserialize, Serialize};

use super::{FAILURE_STATUSES, SinkSpecError};

/// The maximum number of entries per sink.
const MAX_ENTRIES: usize = 8;

/// The maximum length of `contains`, in bytes.
const MAX_TEXT_BYTES: usize = 256;

/// A response that counts as a delivery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AcceptedResponse {
    #[serde(default)]
    status: u16,
    /// It is required, because a proxy can return the same status for a hook that never reached the handler.
    #[serde(default)]
    contains: String,
}

impl AcceptedResponse {
    pub fn matches(&self, status: u16, body_start: &[u8]) -> bool {
        status == self.status && String::from_utf8_lossy(body_start).contains(&self.contains)
    }

    pub const fn status(&self) -> u16 {
        self.status
    }

    pub(super) fn check_all(entries: &[Self]) -> Result<(), SinkSpecError> {
        if entries.len() > MAX_ENTRIES {
            let problem = format!("must have at most {MAX_ENTRIES} entries");
            return Err(SinkSpecError::new("accepted_responses", problem));
        }

        for (index, entry) in entries.iter().enumerate() {
            let key = |name| format!("accepted_responses[{index}].{name}");
            if !FAILURE_STATUSES.contains(&entry.status) {
                return Err(SinkSpecError::new(key("status"), "must be 300 to 599"));
            }
            if entry.contains.trim().is_empty() || entry.contains.len() > MAX_TEXT_BYTES {
                let problem = format!(
                    "must be 1 to {MAX_TEXT_BYTES} bytes of the handler's response, because a proxy can return that status too"
                );
                return Err(SinkSpecError::new(key("contains"), problem));
            }
        }
        Ok(())
    }
}
