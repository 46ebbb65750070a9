//! The messages of `Type=notify`, received on a socket of the test.

use rustix::process::Signal;
use serde_json::json;
use tokio::net::UnixDatagram;

use crate::common::{TestNode, in_time};

fn spawn(node: &mut TestNode) -> UnixDatagram {
    let path = node.path("notify.sock");
    let socket = UnixDatagram::bind(&path).unwrap();
    node.variables.push(("NOTIFY_SOCKET", path.display().to_string()));
    node.variables.push(("WATCHDOG_USEC", "300000".to_owned()));
    node.spawn();
    socket
}

/// Returns the messages up to the first that contains `text`.
async fn receive_until(socket: &UnixDatagram, text: &str) -> String {
    let (mut all, mut buffer) = (String::new(), [0; 1_024]);
    in_time(text, async {
        while !all.contains(text) {
            let length = socket.recv(&mut buffer).await.unwrap();
            all.push_str(std::str::from_utf8(&buffer[..length]).unwrap());
        }
    })
    .await;
    all
}

#[tokio::test]
async fn systemd_sees_the_start_the_pings_and_the_stop() {
    let mut node = TestNode::new(json!({"sources": {"demo": {"sinks": [{"type": "log"}]}}}));
    let socket = spawn(&mut node);
    assert!(receive_until(&socket, "READY=1").await.starts_with("STATUS=starting"));
    node.accepted(b"{}").await;
    assert_eq!(receive_until(&socket, "WATCHDOG=1").await, "STATUS=ready\nWATCHDOG=1\n");
    node.signal(Signal::TERM);
    receive_until(&socket, "STOPPING=1").await;
    assert_eq!(node.exit().await.code(), Some(0));
}

#[tokio::test]
async fn a_failing_disk_changes_the_status_and_the_pings_continue() {
    let mut node = TestNode::new(json!({}));
    let socket = spawn(&mut node);
    receive_until(&socket, "READY=1").await;
    node.limit_file_size(Some(0));
    receive_until(&socket, "STATUS=not ready").await;
    for _ in 0..3 {
        receive_until(&socket, "WATCHDOG=1").await;
    }
    node.limit_file_size(None);
    assert!(!receive_until(&socket, "STATUS=ready").await.contains("READY=1"));
}
