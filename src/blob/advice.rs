//! Advice for operators: one sentence for each kind of object store error.

use ankusa_actors::ports::BlobError;

/// The start of the `misconfigured` message of a store that rejects `If-None-Match`.
pub(super) const NO_CONDITIONAL_WRITES: &str = "the store has no conditional writes";

pub(super) const fn lacks_conditional_writes(error: &BlobError) -> bool {
    let BlobError::Misconfigured(message) = error else { return false };
    starts_with(message.as_bytes(), NO_CONDITIONAL_WRITES.as_bytes())
}

/// `str::starts_with` is not `const`.
const fn starts_with(text: &[u8], prefix: &[u8]) -> bool {
    match (text, prefix) {
        (_, []) => true,
        ([a, text @ ..], [b, prefix @ ..]) => *a == *b && starts_with(text, prefix),
        ([], _) => false,
    }
}

/// Returns the advice for an error. It is printed after the error, which describes what happened.
pub const fn what_to_do(error: &BlobError) -> &'static str {
    match error {
        BlobError::NotFound => {
            "there is no such object; `ankusa ctl blob ls` shows those there are"
        }
        BlobError::AlreadyExists => {
            "another object has this key and was left as it is; take another key, or replace it by putting it without \
             if_absent"
        }
        BlobError::Integrity(_) => {
            "the bytes are not those that were sent; what was to be written can be written again, what was read is not to \
             be trusted"
        }
        BlobError::Throttled { .. } => {
            "the store wants to be left alone; try again after the time it names"
        }
        BlobError::Deadline => {
            "the store did not answer in time; try again, and if that goes on look at how slow it is or raise \
             op_deadline_ms"
        }
        BlobError::BreakerOpen => {
            "the circuit breaker is open because the store failed repeatedly; see the log for the cause, and retry after \
             breaker_open_ms"
        }
        BlobError::Forbidden(_) => {
            "check the credentials, or the owner of the folder, and what they allow: writing, reading, listing and deleting \
             objects are all needed"
        }
        BlobError::ClockSkew { .. } => "set this host's clock",
        BlobError::WrongRegion { .. } => "set region to the one that is named",
        BlobError::Misconfigured(_) if lacks_conditional_writes(error) => {
            "the archive and --if-absent need a store that supports If-None-Match; use another provider or a newer version"
        }
        BlobError::Misconfigured(_) => {
            "check the name of the bucket or folder, the endpoint and the region"
        }
        BlobError::Transport(_) => {
            "the store could not be reached or failed, a local one its disk; look at endpoint, network or disk and try \
             again"
        }
    }
}
