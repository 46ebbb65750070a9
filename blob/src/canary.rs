//! The canaries of the object stores.

use ankusa_core::canary::Canary;

/// A log in a bucket confirms an object without checking that its number has not been trimmed.
pub(crate) const SKIPS_FLOOR: Canary = Canary::new("canary-skips-floor");
