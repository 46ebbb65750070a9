//! The operations on backups.
