//! Tests of the configuration file and the command line.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod admin_token;
mod backup;
mod brokers;
mod catch_up;
mod claim_check;
mod claim_expiry;
mod command_line;
mod conventions;
mod defaults;
mod delay;
mod destinations;
mod direct;
mod file;
mod filters;
mod history;
mod input;
mod intake;
mod interactive;
mod json_schema;
mod lifecycle;
mod misread;
mod provider_events;
mod provider_warnings;
mod pull_port;
mod pull_sink;
mod remote_keys;
mod secrets;
mod sink_auth;
mod source_store;
mod store_environment;
mod time_limits;
mod traces;
mod warnings;
