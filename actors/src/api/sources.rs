//! The operations on sources.
