//! The operations on the configuration.
