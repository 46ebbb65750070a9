//! The operations on one hook.
