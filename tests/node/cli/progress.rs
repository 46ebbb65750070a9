//! An export from a bucket whose first downloads hang or are throttled.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::json;

use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, in_time};

/// Serves no segment until one is read alone, which starts with a HEAD.
async fn failing_bucket(failure: fn() -> Answer) -> Worker {
    let (objects, fails) = (Mutex::new(BTreeMap::new()), AtomicBool::new(true));
    Worker::deciding(move |request| {
        let (mut objects, key) = (objects.lock().unwrap(), &request.target);
        let ok = Answer::status(200).header("etag", "\"1\"");
        match (request.method.as_str(), key.ends_with(".seg")) {
            ("PUT", _) => {
                objects.insert(key.clone(), request.body.clone());
                return ok;
            }
            ("HEAD", true) => fails.store(false, Ordering::Relaxed),
            ("GET", true) if fails.load(Ordering::Relaxed) => return failure(),
            _other => {}
        }
        match objects.get(key) {
            Some(object) => ok.body(object.clone()),
            None if key.contains('?') => {
                ok.body("<ListBucketResult><IsTruncated>false</IsTruncated></ListBucketResult>")
            }
            None => Answer::status(404).body("<Error><Code>NoSuchKey</Code></Error>"),
        }
    })
    .await
}

async fn with_three_segments(bucket: &Worker) -> TestNode {
    let s3 = json!({"bucket": "hooks", "endpoint": bucket.url(""), "access_key_id": "a", "secret_access_key": "b"});
    let node = TestNode::start(json!({
        "storage": {"type": "s3", "probe": false, "roll_bytes": 1, "s3": s3},
        "sources": {"demo": {"sinks": [{"type": "log"}]}},
    }))
    .await;
    for _ in 0..3 {
        node.accepted(b"{}").await;
    }
    assert_eq!(node.ctl(&["archive", "flush"]).await.code, Some(0));
    node
}

#[tokio::test]
async fn a_throttled_download_is_only_repeated_alone() {
    let bucket =
        failing_bucket(|| Answer::status(503).body("<Error><Code>SlowDown</Code></Error>")).await;
    let node = with_three_segments(&bucket).await;
    assert_eq!(node.ctl(&["export"]).await.out.lines().count(), 3);
    let seen = bucket.seen();
    let reads = seen.iter().filter(|it| it.target.ends_with(".seg") && it.method != "PUT");
    assert!(reads.take_while(|it| it.method != "HEAD").count() <= 3);
}

#[tokio::test]
async fn a_slow_export_shows_progress_and_leaves_the_connections_of_uploads_free() {
    let bucket = failing_bucket(Answer::never).await;
    let node = with_three_segments(&bucket).await;
    let (program, file) = (env!("CARGO_BIN_EXE_ankusa"), node.path("export"));
    let mut script = tokio::process::Command::new("script");
    script.args(["-qec", &format!("'{program}' ctl export > {file:?}"), "/dev/null"]);
    script.env("TERM", "xterm").env("ANKUSA_CONFIG", node.config_file());
    let output = in_time("the export", script.output()).await.unwrap();
    let screen = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && screen.contains(" s: 0 found"), "{screen}");
    let piped = node.ctl(&["export"]).await;
    assert_eq!((piped.out.lines().count(), piped.err.as_str()), (3, ""));
    assert_eq!(std::fs::read_to_string(file).unwrap(), piped.out);

    let seen = bucket.seen();
    let first = seen.iter().filter(|it| it.target.ends_with(".seg"));
    let (uploads, downloads): (Vec<_>, Vec<_>) =
        first.take_while(|it| it.method != "HEAD").partition(|it| it.method == "PUT");
    assert_eq!(downloads.len(), 3);
    assert!(downloads.iter().all(|it| uploads.iter().all(|put| put.connection != it.connection)));
}
