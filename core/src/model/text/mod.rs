//! Parsers and encoders of text that belong to no single format.

pub(super) mod date;
pub mod digest;
pub mod input;
pub(super) mod json_lookup;
pub mod key_path;
pub mod percent;
