//! The operations on quarantined hooks.
