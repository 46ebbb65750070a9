//! The keys of store format 8, and their fixed-width values. Each key is a struct; its encoded form is used only between
//! this module and the database.
//!
//! 1. Integers are big-endian and unsigned, so keys sort by their fields. This must not change.
//! 2. A fixed-width key encodes into an array and never allocates. Its width is asserted at compile time.
//! 3. A tag is never reused.
//! 4. A decoder returns `None` for any other width or tag, and never panics.
//!
//! In comments, `?D` is the key whose tag, its first byte, is the letter `D`.

use std::ops::Range;

mod audit;
mod dead;
mod dedupe;
mod default;
mod deliveries;
mod early;
mod format;
mod lanes;
pub mod meta;
mod obligations;
mod quarantine;
mod raw;
mod sentinel;
mod tenants;

pub use audit::{AuditEntityKey, AuditKey, AuditPendingKey};
pub use dead::{DeadByTenantKey, DeadKey, DeadValue};
pub use dedupe::{DedupeKey, DedupeValue, ExpiryKey, Held};
pub use default::{
    RateLimitKey, ReplayKey, RouteKey, SourceKey, SourceRevisionKey, erase_progress_key,
    erased_key, imported_key, read_tolerant, read_u64, u32_value, u64_value,
};
pub use deliveries::{
    ActiveKey, ClaimedKey, DeliveryKey, DueKey, DueKind, DueValue, HookKey, SizeValue,
};
pub use early::{EarlyClaimedKey, EarlyDueKey};
pub use format::{decimal_value, migrating_key};
pub use lanes::{LaneHeadKey, LaneHeadValue, LaneKey, LaneMarkerKey, LaneMemberKey};
pub use meta::{
    META_ARCHIVE_RECONCILE, META_ARCHIVE_UPLOAD, META_AUDIT_KEY, META_AUDIT_SEQ, META_AUDIT_USAGE,
    META_FORMAT_VERSION, META_INCARNATION, META_INCARNATION_PENDING, META_LIFECYCLE_CURSOR,
    META_MIGRATION, META_NEXT_ORD, META_NEXT_SEQ, META_READY_PROBE, META_ROUTE_RULES,
    META_SOURCE_CHANGE, META_STORE_ID, META_SYNCED_THROUGH, META_UNBOUND_ROWS,
};
pub use obligations::{
    ArchiveKey, ArchiveValue, ClaimRefKey, ClearedKey, ClearedKind, LeaseKey, LegacyLocationKey,
    SegmentKey,
};
pub use quarantine::{QuarantineKey, QuarantinePart};
pub use sentinel::is_sentinel;
pub use tenants::{CounterKey, TenantKey, TenantNameKey};

/// Returns the range of keys that consist of `prefix` and at most `width` more bytes.
fn starting_with(prefix: &[u8], width: usize) -> Range<Vec<u8>> {
    prefix.to_vec()..after_all(prefix, width)
}

/// Returns an exclusive upper bound for the keys that start with `prefix`.
fn after_all(prefix: &[u8], width: usize) -> Vec<u8> {
    // Increment the last byte that is not FF, and drop the bytes after it.
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if let Some(next) = last.checked_add(1) {
            end.push(next);
            return end;
        }
    }
    // The prefix is all FFs, so use a key that is one byte longer than the longest real key.
    vec![0xff; prefix.len() + width + 1]
}

#[cfg(test)]
mod tests;
