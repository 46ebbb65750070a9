//! Tests of the actors, on simulated ports and virtual time.
#![allow(
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::disallowed_methods
)]

mod admin;
mod archive;
mod backup;
mod catch_up;
mod claim_reads;
mod commit;
mod common;
mod costs;
mod dedupe;
mod direct;
mod disk_space;
mod dispatch;
mod edge;
mod edge_answers;
mod failed_writes;
mod filters;
mod full_disk;
mod history;
mod keys;
mod limits;
mod machine;
mod memory_path;
mod migrate;
mod model_based;
mod monitor;
mod owed;
mod pull;
mod quarantine;
mod queue_batcher;
mod queue_fence;
mod queue_writer;
mod recount;
mod recovery;
mod redeliveries;
mod restore;
mod route_store;
mod scrubber;
mod secrets;
mod shared_sources;
mod shutdown;
mod source_store;
mod store;
mod supervision;
mod tree;
