//! The operations on the archive.
