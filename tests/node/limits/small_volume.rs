//! A node on a small volume, whose archive has more hooks than fit.

use std::process::{Command, Stdio};

use serde_json::json;

use crate::common::node::demo;
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, report_skip, until};

const MIB: usize = 1 << 20;

/// Starts the node in a mount namespace, where its data directory is a tmpfs of 256 MiB. Returns false if that is not allowed.
async fn boot_on_small_volume(node: &mut TestNode) -> bool {
    let on_small_volume = |program: &str| {
        let script = r#"mount -t tmpfs -o size=256m,mode=0700 tmpfs "$0" && exec "$@""#;
        let mut command = Command::new("unshare");
        command.args(["-Urm", "sh", "-c", script]).arg(node.path("data")).arg(program);
        command.env_clear().env("PATH", "/usr/bin:/bin").stderr(Stdio::piped());
        command
    };
    std::fs::create_dir_all(node.path("data/default")).unwrap();
    if !on_small_volume("true").output().unwrap().status.success() {
        return false;
    }
    let command = on_small_volume(env!("CARGO_BIN_EXE_ankusa"));

    // The test cannot see the tmpfs, so the socket is outside it, with a link at the usual path.
    let socket = node.path("control.sock");
    std::os::unix::fs::symlink(&socket, node.socket()).unwrap();
    node.configure(json!({"control": {"socket": socket}}));

    node.spawn_as(command);
    node.until_ready().await;
    true
}

#[tokio::test]
async fn the_default_archive_deletes_delivered_hooks_instead_of_rejecting_new_ones() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = TestNode::new(json!({"sources": demo(&worker)}));
    if !boot_on_small_volume(&mut node).await {
        return report_skip("user-namespaces", "the test of a small volume needs `unshare -Urm`");
    }

    // Segments are not compressed, so these take more than the volume has.
    let body = vec![b'x'; 4 * MIB];
    for _ in 0..70 {
        node.accepted(&body).await;
        assert_eq!(node.ctl(&["archive", "flush"]).await.code, Some(0));
        until("the archive has left space", async || {
            let store = &node.status().await["store"];
            (store["free_bytes"].as_u64()? > 2 * store["resume_free_bytes"].as_u64()?).then_some(())
        })
        .await;
    }

    let status = node.ctl(&["status"]).await.out;
    assert!(status.contains("Disk space was short, so the archive has deleted"), "{status}");
    let verified = node.ctl(&["archive", "verify"]).await;
    assert_eq!(verified.code, Some(0), "{verified:?}");
}
