//! The settings of sources and their sinks, their stored forms, and their secrets.

pub mod catch_up;
pub mod compared_settings;
pub mod kek;
pub mod reply;
pub mod retry;
pub mod secret_fields;
pub mod shared_source;
pub mod sink_binding;
pub mod sink_change;
pub mod sink_lineage;
mod sink_pairing;
pub mod sink_policy;
pub mod sink_spec;
pub mod source;
pub mod stored_secrets;
pub mod stored_source;
