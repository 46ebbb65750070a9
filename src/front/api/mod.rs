//! The admin API: its listeners, its [`router`], and one module of handlers per area.

pub mod admin;
mod archive;
mod asyncapi;
mod audit;
pub mod auth;
mod backup;
pub mod blob;
mod caller;
pub mod control;
mod deliveries;
mod erase;
pub(crate) mod hosts;
mod jobs;
mod limits;
mod query;
mod queue;
mod refusal;
pub(crate) mod reload;
mod replays;
pub mod route_guard;
pub mod router;
mod secrets;
pub mod sources;
pub mod spool;
mod storeless;
pub mod table;
mod tail;
