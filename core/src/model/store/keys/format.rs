//! The metadata of migrations, in the `default` column family.

use super::meta::META_MIGRATING;

/// The last key that the unfinished migration to format `to` has converted.
pub fn migrating_key(to: u64) -> Vec<u8> {
    [META_MIGRATING, &decimal_value(to)].concat()
}

/// Encodes the format stamp or a source's revision.
pub fn decimal_value(value: u64) -> Vec<u8> {
    value.to_string().into_bytes()
}
