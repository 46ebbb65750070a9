//! `ankusa inspect` and `ankusa salvage` on a store that a node cannot open, and a node on the salvaged store.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use crate::common::node::{run, sink};
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, request, until};

const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/data-9bb1919.tar.gz");
const SOURCES: &str = "/v1/tenants/acme/sources";

fn command(node: &TestNode, args: &[&str]) -> Command {
    let mut command = node.command();
    command.args(args).arg("--config").arg(node.config_file());
    command
}

fn contents(store: &Path) -> BTreeSet<(PathBuf, Vec<u8>)> {
    let paths = fs::read_dir(store).unwrap().map(|entry| entry.unwrap().path());
    let files = paths.filter(|path| !path.ends_with("reserve"));
    files.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

fn body(n: usize) -> String {
    format!("<hook {n}>").repeat(50)
}

async fn send(node: &TestNode, n: usize) -> Value {
    let hook = request("POST", "/webhooks/demo", &[("x-id", &n.to_string())], body(n).as_bytes());
    node.ask(&hook).await.unwrap().value()
}

/// Salvages the node's store, puts the new one in its place, and returns the report.
async fn replace_store(node: &TestNode) -> Value {
    let (store, new) = (node.path("data/default/store"), node.path("new"));
    let salvaged = run(command(node, &["salvage", "--json", "--to", new.to_str().unwrap()])).await;
    assert_eq!(salvaged.code, Some(0), "{salvaged:?}");
    fs::rename(&store, node.path("old")).unwrap();
    fs::rename(new, store).unwrap();
    assert_eq!(run(command(node, &["recount"])).await.code, Some(0));
    salvaged.value()
}

#[tokio::test]
async fn one_flipped_byte_in_the_wal_loses_one_hook_and_the_others_are_delivered() {
    let worker = Worker::start(Answer::status(200)).await;
    let mut node = TestNode::start(json!({
        "node": {"roles": ["edge"]},
        "history": true,
        "source_store": {"type": "persistent"},
        "sources": {"demo": {"dedupe": {"header": "x-id"}, "sinks": [sink(&worker)]}},
    }))
    .await;
    let source = json!({"name": "orders", "sinks": [sink(&worker)]}).to_string();
    assert_eq!(Client::once(node.admin_port, "POST", SOURCES, &[], &source).await.status, 201);
    let mut ids = Vec::new();
    for n in 0..20 {
        ids.push(send(&node, n).await["id"].as_str().unwrap().to_owned());
    }
    let busy = run(command(&node, &["inspect"])).await;
    assert!(busy.code == Some(1) && busy.err.contains("a node has the store open"), "{busy:?}");
    node.kill();
    let intact = run(command(&node, &["inspect"])).await;
    assert!(intact.code == Some(0) && intact.out.contains("\nhooks: 20\n"), "{intact:?}");

    let store = node.path("data/default/store");
    for (path, mut bytes) in contents(&store) {
        if let Some(at) = bytes.windows(8).position(|window| window == b"<hook 4>") {
            bytes[at] ^= 1;
            fs::write(path, bytes).unwrap();
        }
    }
    node.spawn();
    assert_eq!(node.exit().await.code(), Some(1));
    until("the error names both commands", async || {
        let log = node.log();
        let error = log.lines().find(|line| line.contains("cannot start"))?;
        (error.contains("`ankusa inspect") && error.contains("`ankusa salvage")).then_some(())
    })
    .await;

    let before = contents(&store);
    let lost = ids.remove(4);
    let table = run(command(&node, &["inspect"])).await;
    assert!(table.code == Some(1) && table.out.contains("\nlost seqs: 5\n"), "{table:?}");
    assert!(ids.iter().all(|id| table.out.contains(id)) && !table.out.contains(&lost));
    let lines = run(command(&node, &["inspect", "--json", store.to_str().unwrap()])).await;
    let hooks = lines.out.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    assert_eq!(hooks.map(|hook| hook["id"].as_str().unwrap().to_owned()).collect::<Vec<_>>(), ids);
    let first = run(command(&node, &["inspect", "--id", &ids[0], "--body"])).await;
    assert_eq!((first.code, first.out), (Some(0), body(0)));
    assert_eq!(run(command(&node, &["inspect", "--id", &lost])).await.code, Some(1));
    let report = replace_store(&node).await;
    assert_eq!(
        [&report["hooks"], &report["lost"], &report["undecided"]],
        [&json!(19), &json!([[5, 5]]), &json!([])]
    );
    let bytes =
        |files: BTreeSet<(PathBuf, Vec<u8>)>| files.into_iter().map(|it| it.1).collect::<Vec<_>>();
    assert!(bytes(contents(&node.path("old"))) == bytes(before), "the old store has changed");

    node.boot().await;
    node.assert_sound().await;
    let status = node.ctl(&["status"]).await.out;
    assert!(
        status.contains("1 damaged hook (salvage-") && status.contains("received from 20"),
        "{status}"
    );
    assert_eq!(node.admin(&format!("{SOURCES}/orders")).await.status, 200);
    assert_eq!(node.admin("/v1/history").await.value()["missing"][0]["lost"], true);
    for args in [&["search", &lost][..], &["search", "evt_lost"], &["export", "--since", "1h"]] {
        let told = node.ctl(args).await;
        assert!(told.code == Some(1) && told.err.contains("a salvage could not"), "{told:?}");
    }
    assert_eq!(send(&node, 0).await["duplicate"], true);
    ids.push(send(&node, 4).await["id"].as_str().unwrap().to_owned());
    let (seq, resent) = node.dump().await.envelopes().pop_last().unwrap();
    assert!(seq > 20 && resent.body == body(4), "seq {seq}");

    assert_eq!(node.stop().await, Some(0));
    node.configure(json!({"node": {"roles": ["edge", "dispatch"]}}));
    node.boot().await;
    node.drained().await;
    let delivered = worker.seen().into_iter().map(|seen| seen.header("x-ankusa-id").unwrap());
    assert_eq!(delivered.collect::<BTreeSet<_>>(), ids.into_iter().collect());
}

#[tokio::test]
async fn a_released_store_without_its_manifest_is_salvaged_completely() {
    let node = TestNode::new(json!({}));
    let unpacked = Command::new("tar").args(["xzf", RELEASED, "-C"]).arg(node.path("")).status();
    assert!(unpacked.unwrap().success());
    let store = node.path("data/default/store");
    let manifest = fs::read_to_string(store.join("CURRENT")).unwrap();
    fs::remove_file(store.join(manifest.trim_end())).unwrap();
    let refused = run(command(&node, &["recount"])).await;
    assert!(refused.err.contains("`ankusa salvage"), "{refused:?}");
    let report = replace_store(&node).await;
    let counts = ["hooks", "quarantined", "dedupe_keys"].map(|key| report[key].as_u64().unwrap());
    assert_eq!(counts, [325, 1, 100], "{report}");
    for key in ["lost", "possibly_lost", "undecided", "rebuilt"] {
        assert_eq!(report[key], json!([]), "{report}");
    }
    node.assert_left_sound().await;
}
