//! Tests a store's actual behaviour, including conditional writes, instead of relying on its documentation.
//!
//! Each key is written once, and only the store's conditional create prevents two nodes from owning the same key. A store
//! that accepts the request but ignores the condition silently loses data, weeks later. The probe therefore tests it with
//! a randomly named object.

use ankusa_core::ports::{
    Blob, BlobBody, BlobError, BlobKey, BlobKeyError, Entropy, MultipartConditions,
};
use bytes::Bytes;
use tokio::time::Instant;

use super::SINGLE_CREATE_MAX_BYTES;

/// The directory of the probe object, below the key prefix.
pub const PROBE_FOLDER: &str = "_probe/";

/// One step of the probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Check {
    /// Create the object.
    Create,
    /// Create it again with different bytes, which must be rejected.
    CreateAgain,
    /// Read the entire object.
    Get,
    /// Read ranges within the object and past its end.
    Range,
    /// List it.
    List,
    /// Delete it, and check that it is gone.
    Delete,
}

impl Check {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::CreateAgain => "create again",
            Self::Get => "get",
            Self::Range => "range",
            Self::List => "list",
            Self::Delete => "delete",
        }
    }
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The store behaved correctly.
    Kept,
    /// The store misbehaved, as the text explains.
    Broken(&'static str),
    /// A request failed.
    Failed(BlobError),
}

/// The overall result of a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Safe,
    /// The store must not be used.
    Unsafe {
        check: Check,
        why: &'static str,
    },
    /// The probe could not be completed.
    Unknown {
        check: Check,
        error: BlobError,
    },
}

impl Verdict {
    /// Whether the store accepted or applied the second create. Unlike the other findings, no faulty read can cause this one.
    pub fn overwrites(&self) -> bool {
        matches!(self, Self::Unsafe { why: IGNORES_THE_CONDITION | REPLACED_DESPITE_REJECTION, .. })
    }
}

/// The checks that ran, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report(pub Vec<(Check, Finding)>);

impl Report {
    /// Returns the overall result. A broken check takes precedence over any failed request.
    pub fn verdict(&self) -> Verdict {
        let mut verdict = Verdict::Safe;
        for (check, finding) in &self.0 {
            match finding {
                Finding::Broken(why) => return Verdict::Unsafe { check: *check, why },
                // Report the first failure, but continue to search for a broken check.
                Finding::Failed(error) if verdict == Verdict::Safe => {
                    verdict = Verdict::Unknown { check: *check, error: error.clone() };
                }
                Finding::Failed(_) | Finding::Kept => {}
            }
        }
        verdict
    }
}

/// Returns a new random key for a probe.
///
/// # Errors
/// The prefix is too long for a valid key.
pub fn probe_key(prefix: &str, entropy: &dyn Entropy) -> Result<BlobKey, BlobKeyError> {
    BlobKey::new(format!("{prefix}{PROBE_FOLDER}{:032x}", entropy.bits()))
}

/// Probes `store` with the object `key`, which no other client may use. Deletes the object afterwards, if possible.
pub async fn probe(store: &dyn Blob, key: &BlobKey, deadline: Instant) -> Report {
    let probe = Probe { store, key, deadline };

    // Every other check needs the object.
    let created = probe.create().await;
    if created != Finding::Kept {
        // The create may have succeeded although its response was lost.
        let _ = store.delete(key, Some(deadline)).await;
        return Report(vec![(Check::Create, created)]);
    }

    // The reads follow the second create, so that they also detect an object that it replaced.
    let mut checks = vec![(Check::Create, created)];
    checks.push((Check::CreateAgain, probe.create_again().await));
    checks.push((Check::Get, probe.get().await));
    checks.push((Check::Range, probe.range().await));
    checks.push((Check::List, probe.list().await));
    checks.push((Check::Delete, probe.delete().await));
    Report(checks)
}

/// Returns a warning unless [`Blob::probe_multipart_create`] found nothing wrong. Its result is not part of the [`Verdict`],
/// because the adapter works around a store that does not enforce the condition.
pub fn multipart_warning(probed: &Result<MultipartConditions, BlobError>) -> Option<String> {
    match probed {
        Ok(MultipartConditions::NotUsed | MultipartConditions::Enforced) => None,
        Ok(MultipartConditions::NotEnforced) => Some(format!(
            "the store does not enforce If-None-Match on multipart uploads; conditional writes of up to {} MiB are sent \
             as one PUT, and larger ones are not protected from a concurrent writer",
            SINGLE_CREATE_MAX_BYTES >> 20
        )),
        Err(error) => Some(format!("conditional multipart uploads could not be tested: {error}")),
    }
}

const IGNORES_THE_CONDITION: &str = "the store ignores If-None-Match: a second create replaced the first, so two nodes could own \
     one key";
const REPLACED_DESPITE_REJECTION: &str = "the store rejected a second create but still replaced the object, so two nodes could own one key";
const PHANTOM_OBJECT: &str =
    "the store reports that an object exists although it was never written";
const OTHER_BYTES: &str =
    "the store returned corrupt data: the bytes read differ from those written";
const OTHER_RANGE: &str = "the store returned the wrong bytes for a range request";
const GONE: &str = "the store cannot find an object after acknowledging its write";
const NOT_LISTED: &str =
    "the store does not list an object with the correct size after acknowledging its write";
const NOT_DELETED: &str = "the store still returns an object after acknowledging its deletion";

/// The store and the object under test.
struct Probe<'a> {
    store: &'a dyn Blob,
    key: &'a BlobKey,
    deadline: Instant,
}

impl Probe<'_> {
    /// Returns the content of the first create.
    fn bytes(&self) -> Bytes {
        Bytes::from(format!("the first object at {}", self.key))
    }

    /// Returns the content of the second create, which must never be stored.
    fn other_bytes(&self) -> Bytes {
        Bytes::from(format!("another object at {}!", self.key))
    }

    async fn put(&self, bytes: Bytes) -> Result<(), BlobError> {
        self.store.put_if_absent(self.key, BlobBody::from(bytes), Some(self.deadline)).await
    }

    async fn create(&self) -> Finding {
        match self.put(self.bytes()).await {
            Ok(()) => Finding::Kept,
            Err(BlobError::AlreadyExists) => Finding::Broken(PHANTOM_OBJECT),
            Err(error) => Finding::Failed(error),
        }
    }

    async fn create_again(&self) -> Finding {
        match self.put(self.other_bytes()).await {
            Err(BlobError::AlreadyExists) => Finding::Kept,
            Ok(()) => Finding::Broken(IGNORES_THE_CONDITION),
            Err(error) => Finding::Failed(error),
        }
    }

    async fn get(&self) -> Finding {
        match self.store.get(self.key, Some(self.deadline)).await {
            Ok(bytes) if bytes == self.bytes() => Finding::Kept,
            Ok(bytes) if bytes == self.other_bytes() => Finding::Broken(REPLACED_DESPITE_REJECTION),
            Ok(_) => Finding::Broken(OTHER_BYTES),
            Err(BlobError::NotFound) => Finding::Broken(GONE),
            Err(error) => Finding::Failed(error),
        }
    }

    async fn range(&self) -> Finding {
        let content = self.bytes();
        let size = u64::try_from(content.len()).unwrap_or(u64::MAX);
        let within_object = (4, 5, content.slice(4..9));
        let across_end = (10, size, content.slice(10..));
        let after_end = (size, 5, Bytes::new());

        for (offset, length, expected) in [within_object, across_end, after_end] {
            match self.store.get_range(self.key, offset, length, Some(self.deadline)).await {
                Ok(bytes) if bytes == expected => {}
                Ok(_) => return Finding::Broken(OTHER_RANGE),
                Err(BlobError::NotFound) => return Finding::Broken(GONE),
                Err(error) => return Finding::Failed(error),
            }
        }
        Finding::Kept
    }

    async fn list(&self) -> Finding {
        let bytes = u64::try_from(self.bytes().len()).unwrap_or(u64::MAX);
        match self.store.list(self.key.as_str(), Some(self.deadline)).await {
            Ok(listed) => match listed.as_slice() {
                [entry] if entry.key == self.key.as_str() && entry.bytes == bytes => Finding::Kept,
                _other => Finding::Broken(NOT_LISTED),
            },
            Err(error) => Finding::Failed(error),
        }
    }

    async fn delete(&self) -> Finding {
        if let Err(error) = self.store.delete(self.key, Some(self.deadline)).await {
            return Finding::Failed(error);
        }
        match self.store.get(self.key, Some(self.deadline)).await {
            Err(BlobError::NotFound) => Finding::Kept,
            Ok(_) => Finding::Broken(NOT_DELETED),
            Err(error) => Finding::Failed(error),
        }
    }
}
