//! Object store tests: each adapter against real servers and fakes, and whole nodes that use them.
#![allow(unreachable_pub, clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod archive;
mod azure;
mod credentials;
mod ctl;
mod gcs;
mod local_fs;
mod oci;
mod probe;
mod s3;
mod support;
mod transport;

#[allow(dead_code, unused_imports)] // The `node` binary uses the rest.
#[path = "../node/common/mod.rs"]
mod common;
