//! The operations that search and export hooks.
