//! The operations on rate limits.
