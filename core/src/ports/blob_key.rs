//! Object keys, restricted to names that every object store and file system accepts.

use std::fmt;

/// The longest key, in bytes: the limit of S3, GCS and OCI.
pub(crate) const BLOB_KEY_MAX_BYTES: usize = 1_024;

/// The longest part between two slashes, in bytes: the file name limit, less space for the suffix of an unfinished write.
pub const BLOB_KEY_PART_MAX_BYTES: usize = 230;

/// The suffix of an unfinished write's file, followed by a number. No key may end that way.
const UNFINISHED: &str = ".tmp.";

/// A full key: parts joined by `/`, each a valid file name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlobKey(String);

/// The reason that a key is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlobKeyError {
    #[error("a key must be 1 to {BLOB_KEY_MAX_BYTES} bytes long")]
    Length,
    #[error("each part of a key must be at most {BLOB_KEY_PART_MAX_BYTES} bytes long")]
    PartLength,
    #[error("no part of a key may be empty, '.' or '..', and a key must not begin or end with '/'")]
    Part,
    #[error("a key must not contain control characters")]
    Control,
    #[error("keys that end with {UNFINISHED}<number> are reserved for unfinished writes")]
    Unfinished,
}

impl BlobKey {
    /// # Errors
    /// The text is not a valid key.
    pub fn new(key: impl Into<String>) -> Result<Self, BlobKeyError> {
        let key = key.into();
        if key.is_empty() || key.len() > BLOB_KEY_MAX_BYTES {
            return Err(BlobKeyError::Length);
        }
        if key.chars().any(char::is_control) {
            return Err(BlobKeyError::Control);
        }

        for part in key.split('/') {
            if matches!(part, "" | "." | "..") {
                return Err(BlobKeyError::Part);
            }
            if part.len() > BLOB_KEY_PART_MAX_BYTES {
                return Err(BlobKeyError::PartLength);
            }
        }

        // Check every part: a directory with such a name would be swept as an unfinished write.
        if key.split('/').any(is_unfinished) {
            return Err(BlobKeyError::Unfinished);
        }
        Ok(Self(key))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the parts between the slashes.
    pub fn parts(&self) -> impl Iterator<Item = &str> {
        self.0.split('/')
    }
}

impl fmt::Display for BlobKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns whether `name` is the name of a temporary file from an unfinished write.
pub fn is_unfinished(name: &str) -> bool {
    name.rsplit_once(UNFINISHED).is_some_and(|(_, number)| {
        !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_key_is_what_every_store_and_file_system_takes() {
        let odd = "archive/v1/dt=2026-11-30/näh + %2F &<>\"'#?:\\*~/seg-1.seg";
        for key in ["a", "a/b", "a.tmp", "a.tmp.", "a.tmp.x1", "..a", "a..", "...", odd] {
            assert_eq!(BlobKey::new(key).unwrap().as_str(), key);
        }
        let long = "k".repeat(BLOB_KEY_PART_MAX_BYTES + 1);
        let deep = "d/".repeat(BLOB_KEY_MAX_BYTES / 2) + "x";
        let wrong = [
            ("", BlobKeyError::Length),
            (&deep, BlobKeyError::Length),
            (&long, BlobKeyError::PartLength),
            ("/a", BlobKeyError::Part),
            ("a/", BlobKeyError::Part),
            ("a//b", BlobKeyError::Part),
            ("a/../b", BlobKeyError::Part),
            ("..", BlobKeyError::Part),
            ("./a", BlobKeyError::Part),
            ("a\0b", BlobKeyError::Control),
            ("a\nb", BlobKeyError::Control),
            ("a\u{85}", BlobKeyError::Control),
            ("a/b.tmp.17", BlobKeyError::Unfinished),
            ("a.tmp.0/b", BlobKeyError::Unfinished),
        ];
        for (key, why) in wrong {
            assert_eq!(BlobKey::new(key), Err(why), "{key:?}");
        }
    }
}
