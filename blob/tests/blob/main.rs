//! Tests of each adapter against real servers and fakes.
#![allow(unreachable_pub, clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod azure;
mod bucket_log;
mod gcs;
mod local_fs;
mod oci;
mod probe;
mod s3;
mod support;
mod transport;
