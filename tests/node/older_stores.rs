//! Stores of the Elixir implementation and 0.3 directories: migrated at boot and by `ankusa migrate`, or left unchanged.

#[path = "../fixtures/older_stores.rs"]
mod fixtures;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::digest::sha256_hex;
use ankusa_actors::ports::Clock;
use ankusa_node::host::HostClock;
use rocksdb::{DB, Options};
use serde_json::{Value, json};

use crate::common::node::{run, sink};
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, Told, request, until};

const HOOKS: u64 = 30;
const INSTANCE: &str = "data/default";

/// A stopped node whose source `demo` is ordered by `x-order`, in the Elixir implementation's spelling.
fn node(worker: &Worker) -> TestNode {
    let mut sink = sink(worker);
    sink["ordered"] = json!(true);
    sink["ordering_key"] = json!({"header": "x-order"});
    TestNode::new(json!({
        "node": {"roles": ["edge", "dispatch", "storage"]},
        "source_store": {"type": "persistent"},
        "sources": {"demo": {"sinks": [sink]}},
    }))
}

/// Writes a database with only the column families of `format`, and `stamp` instead of its own.
fn write_store(node: &TestNode, format: u64, stamp: Option<&str>) {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    let families = Cf::ALL.into_iter().take([6, 7, 9][usize::try_from(format.min(3)).unwrap() - 1]);
    let db =
        DB::open_cf(&options, node.path(INSTANCE).join("store"), families.map(Cf::name)).unwrap();
    for (cf, key, value) in fixtures::rows(format, HOOKS, HostClock.now_ms()) {
        db.put_cf(db.cf_handle(cf.name()).unwrap(), key, value).unwrap();
    }
    if let Some(stamp) = stamp {
        db.put("m:format_version", stamp).unwrap();
    }
}

/// Adds rows to the `default` column family.
fn put_rows(node: &TestNode, rows: &[(&str, Value)]) {
    let (options, store) = (Options::default(), node.path(INSTANCE).join("store"));
    let db = DB::open_cf(&options, &store, DB::list_cf(&options, &store).unwrap()).unwrap();
    for (key, value) in rows {
        db.put(key, value.to_string()).unwrap();
    }
}

fn write_files(node: &TestNode, files: &BTreeMap<String, Vec<u8>>) {
    for (path, content) in files {
        let path = node.path(INSTANCE).join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
}

/// The digest of every file below `directory`.
fn snapshot(directory: &Path) -> BTreeMap<PathBuf, String> {
    let paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let digests = |path: PathBuf| match fs::read(&path) {
        Ok(content) => BTreeMap::from([(path, sha256_hex(&content))]),
        Err(_) => snapshot(&path),
    };
    paths.flat_map(digests).collect()
}

async fn ankusa(node: &TestNode, args: &[&str]) -> Told {
    let mut command = node.command();
    command.args(args).arg("--config").arg(node.config_file());
    run(command).await
}

/// Asserts that each command exits 1 with `error`, and changes no file.
async fn assert_refused(node: &TestNode, commands: &[&str], error: &str) {
    let before = snapshot(&node.path(INSTANCE));
    for command in commands {
        let refused = ankusa(node, &command.split(' ').collect::<Vec<_>>()).await;
        assert!(refused.code == Some(1) && refused.err.contains(error), "{command}: {refused:?}");
        assert_eq!(snapshot(&node.path(INSTANCE)), before, "{command}");
    }
}

/// The numbers of the delivered hooks, in the order of delivery.
fn delivered(worker: &Worker) -> Vec<u64> {
    let number = |body: &[u8]| std::str::from_utf8(&body[5..]).unwrap().parse().unwrap();
    worker.seen().iter().map(|seen| number(&seen.body)).collect()
}

async fn replay_and_expect(node: &TestNode, worker: &Worker, hooks: BTreeSet<u64>) {
    assert_eq!(node.admin_with("POST", "/v1/dlq/replay", &[]).await.status, 200);
    node.drained().await;
    assert_eq!(BTreeSet::from_iter(delivered(worker)), hooks);
}

/// Checks the rows that every fixture has besides its deliveries.
async fn assert_source_and_quarantine(node: &TestNode) {
    let source = node.admin("/v1/tenants/acme/sources/orders").await.value();
    assert_eq!(source["sinks"][0]["ordered"], json!({"by": {"header": "x-order"}}), "{source}");
    let pen = node.admin("/v1/quarantine").await.value();
    let id = pen["entries"][0]["id"].as_str().unwrap();
    assert_eq!(node.admin(&format!("/v1/hooks/{id}/body")).await.text(), "forged");
}

#[tokio::test]
async fn a_store_of_format_1_is_unchanged_by_a_dry_run_and_delivered_after_a_migration() {
    let worker = Worker::start(Answer::status(204)).await;
    let mut node = node(&worker);
    assert!(ankusa(&node, &["migrate"]).await.err.contains("there is no store"));
    write_store(&node, 1, None);
    assert_refused(&node, &["recount"], "store format 1 is older than 8; run `ankusa migrate`")
        .await;
    let before = snapshot(&node.path(INSTANCE));
    let planned = ankusa(&node, &["migrate", "--dry-run", "--json"]).await.value();
    assert_eq!(snapshot(&node.path(INSTANCE)), before);
    assert_eq!((&planned["from_format"], &planned["steps"][0]), (&json!(1), &json!("format_2")));
    let done = ankusa(&node, &["migrate", "--json"]).await.value();
    assert_eq!((&done["steps"], &done["counters_corrected"]), (&planned["steps"], &json!(0)));
    assert_eq!(ankusa(&node, &["migrate"]).await.out, "The store is up to date (format 8).\n");

    node.boot().await;
    assert!(ankusa(&node, &["migrate"]).await.err.contains("stop it first"));
    assert_source_and_quarantine(&node).await;
    replay_and_expect(&node, &worker, (1..=HOOKS).collect()).await;
    assert_eq!(node.stop().await, Some(0));
}

#[tokio::test]
async fn a_new_hook_does_not_overtake_a_busy_lane_of_the_elixir_implementation() {
    let worker = Worker::start(Answer::status(204)).await;
    let mut node = node(&worker);
    write_store(&node, 8, None);
    node.configure(json!({"node": {"roles": ["edge"]}}));
    node.boot().await;
    let new = request("POST", "/webhooks/demo", &[("x-order", "order-2")], b"hook 32");
    assert_eq!(node.ask(&new).await.unwrap().status, 201);
    assert_eq!(node.counter("pending").await, 28, "lane members are counted once");
    assert_source_and_quarantine(&node).await;
    assert_eq!(node.stop().await, Some(0));

    node.configure(json!({"node": {"roles": ["edge", "dispatch", "storage"]}}));
    node.boot().await;
    node.drained().await;
    let lane: Vec<_> = delivered(&worker).into_iter().filter(|n| n % 3 == 2).collect();
    assert_eq!(lane, [2, 5, 8, 11, 14, 17, 23, 26, 29, 32]);
    for seen in worker.seen() {
        assert_eq!(seen.header("x-ankusa-ordering-key"), Some(seen.header("x-order").unwrap()));
    }
    assert_eq!(node.stop().await, Some(0));
}

#[tokio::test]
async fn a_healthy_store_of_any_format_is_not_reported_as_corrupt() {
    let worker = Worker::start(Answer::status(204)).await;
    for format in 1..=8 {
        let node = node(&worker);
        write_store(&node, format, None);
        let listed = ankusa(&node, &["inspect"]).await;
        let is_complete = listed.out.contains(&format!("\nhooks: {HOOKS}\n"))
            && listed.out.contains("quarantined hooks: 1, and 0 lost");
        assert!(listed.code == Some(0) && is_complete, "format {format}: {listed:?}");
        if format == 8 {
            let counted = ankusa(&node, &["recount"]).await;
            assert!(counted.err.contains("do not indicate corruption"), "{counted:?}");
        }
    }
    let node = node(&worker);
    write_store(&node, 1, Some("8"));
    let listed = ankusa(&node, &["inspect"]).await;
    assert!(listed.out.contains("does not list every column family"), "{listed:?}");
}

#[tokio::test]
async fn a_salvaged_store_of_the_elixir_implementation_is_migrated_and_delivered() {
    for format in [1, 4, 8] {
        let worker = Worker::start(Answer::status(204)).await;
        let mut node = node(&worker);
        write_store(&node, format, None);
        let (old, new) = (node.path(INSTANCE).join("store"), node.path("salvaged"));
        let salvaged = ankusa(&node, &["salvage", "--to", new.to_str().unwrap()]).await;
        assert_eq!(salvaged.code, Some(0), "{salvaged:?}");
        fs::remove_dir_all(&old).unwrap();
        fs::rename(&new, &old).unwrap();
        let planned = ankusa(&node, &["migrate", "--dry-run", "--json"]).await.value();
        assert_eq!(planned["steps"], json!(["bind", "adopt"]));
        node.boot().await;
        assert_source_and_quarantine(&node).await;
        replay_and_expect(&node, &worker, (1..=HOOKS).collect()).await;
        assert_eq!(node.stop().await, Some(0));
    }
}

#[tokio::test]
async fn every_stored_setting_that_cannot_be_applied_is_named() {
    let worker = Worker::start(Answer::status(204)).await;
    let mut node = node(&worker);
    write_store(&node, 1, None);
    let (log, unsigned) =
        (json!({"type": "log"}), json!({"type": "http", "url": sink(&worker)["url"]}));
    put_rows(
        &node,
        &[
            (
                "s:acme\0capped",
                json!({"max_headers": 32, "retry": {"max_attempts": 3}, "sinks": [log]}),
            ),
            ("s:acme\0spelled", json!({"forward_headers": "x-a,x-b", "sinks": [log]})),
            ("s:acme\0unsigned", json!({"sinks": [unsigned, unsigned]})),
            ("r:acme", json!({"rate": 50, "burst": 50, "scope": "fleet"})),
        ],
    );
    let planned = ankusa(&node, &["migrate", "--dry-run", "--json"]).await.value();
    let names = [
        ["tenant acme", "scope: ", "ignored"],
        ["acme.capped", "max_headers: ", "retry: "],
        ["acme.unsigned", "sinks[0].secret", "sinks[1].secret"],
    ];
    let warnings = planned["warnings"].as_array().unwrap();
    assert_eq!(warnings.len(), names.len(), "{planned}");
    for (warning, names) in warnings.iter().zip(names) {
        assert!(names.iter().all(|name| warning.as_str().unwrap().contains(name)), "{warning}");
    }
    assert_eq!(
        ankusa(&node, &["migrate", "--json"]).await.value()["warnings"],
        planned["warnings"]
    );

    node.boot().await;
    node.post("/webhooks/acme.spelled", b"{}").await.id();
    assert_eq!(node.post("/webhooks/acme.capped", b"{}").await.status, 503);
    assert!(node.admin("/v1/tenants/acme/sources/capped").await.text().contains("max_headers"));
    assert_eq!(node.stop().await, Some(0));
    let log = node.log();
    assert!(log.contains("scope: unknown key") && !log.contains("ignoring a replay job"), "{log}");
}

#[tokio::test]
async fn a_dry_run_checks_the_sources_and_limits_in_0_3_files() {
    let worker = Worker::start(Answer::status(204)).await;
    let mut node = node(&worker);
    let source = json!({"tenant": "acme", "name": "a", "spec": {"max_headers": 1}});
    let files = [
        ("sources.json", json!({"version": 1, "sources": [source]})),
        ("rate_limits.json", json!({"version": 1, "tenants": {"acme": {"rate": "x"}}})),
    ];
    write_files(
        &node,
        &files.map(|(path, it)| (path.to_owned(), it.to_string().into_bytes())).into(),
    );
    let planned = ankusa(&node, &["migrate", "--dry-run"]).await.out;
    assert!(
        planned.contains("max_headers: ") && planned.contains("does not start: rate: "),
        "{planned}"
    );
    node.configure(json!({"source_store": {"type": "static"}}));
    let planned = ankusa(&node, &["migrate", "--dry-run"]).await.out;
    assert!(planned.contains("not used unless source_store.type is persistent"), "{planned}");
}

#[tokio::test]
async fn a_dry_run_of_a_recovery_neither_imports_nor_migrates() {
    let worker = Worker::start(Answer::status(204)).await;
    let mut node = node(&worker);
    fs::create_dir(node.path("bucket")).unwrap();
    let bucket = json!({"type": "local", "local": {"root": node.path("bucket")}});
    node.configure(json!({
        "wal": {"type": "dual"},
        "intake": {"type": "bucket", "node_id": "node-a"},
        "backup": {"enabled": true, "store": bucket, "signing_key": "k".repeat(32)},
    }));

    // Without a store, the dry run uses a copy that it deletes afterwards.
    write_files(&node, &fixtures::files(HOOKS, HostClock.now_ms()));
    let before = snapshot(&node.path(INSTANCE));
    let counted = ankusa(&node, &["recover", "--dry-run"]).await;
    assert_eq!(counted.code, Some(0), "{counted:?}");
    assert_eq!(snapshot(&node.path(INSTANCE)), before);

    fs::remove_dir_all(node.path(INSTANCE)).unwrap();
    write_store(&node, 1, None);
    assert_refused(&node, &["recover --dry-run"], "run `ankusa migrate` first").await;
    assert_eq!(ankusa(&node, &["migrate"]).await.code, Some(0));
    assert_eq!(ankusa(&node, &["recover", "--dry-run"]).await.code, Some(0));
}

#[tokio::test]
async fn a_rejected_store_keeps_every_byte() {
    let worker = Worker::start(Answer::status(204)).await;
    let commands = ["start", "migrate", "migrate --dry-run", "recount"];
    for (stamp, error) in [("9", "store format 9 is newer"), ("v8?", "no readable format stamp")] {
        let node = node(&worker);
        write_store(&node, 1, Some(stamp));
        assert_refused(&node, &commands, error).await;
    }
    let node = node(&worker);
    write_store(&node, 1, None);
    let (options, store) = (Options::default(), node.path(INSTANCE).join("store"));
    let mut db = DB::open_cf(&options, &store, DB::list_cf(&options, &store).unwrap()).unwrap();
    db.create_cf("later", &options).unwrap();
    drop(db);
    assert_refused(&node, &commands[..2], "column family \"later\" is unknown").await;
}

#[tokio::test]
async fn a_0_3_directory_is_imported_at_boot_unless_its_wal_is_corrupt() {
    let worker = Worker::start(Answer::status(204)).await;
    let (mut node, files) = (node(&worker), fixtures::files(HOOKS, HostClock.now_ms()));
    let mut corrupt = files.clone();
    corrupt.get_mut("wal/ankusa.wal").unwrap()[5_000..5_004].fill(0xee);
    write_files(&node, &corrupt);
    assert_refused(&node, &["start", "migrate", "migrate --dry-run"], "damaged_legacy_wal").await;

    write_files(&node, &files);
    let planned = ankusa(&node, &["migrate", "--dry-run", "--json"]).await.value();
    assert_eq!((&planned["from_format"], &planned["imported"]["wal"]), (&Value::Null, &json!(27)));
    node.boot().await;
    let kept = snapshot(&node.path(INSTANCE).join("segments"));
    assert!(kept.keys().any(|path| path.to_str().unwrap().contains("index.log.migrated-")));
    assert!(!node.path(INSTANCE).join("wal").exists());
    assert_source_and_quarantine(&node).await;
    assert_eq!(node.admin("/v1/tenants/acme/rate-limit").await.value()["burst"], 900);
    let index = String::from_utf8_lossy(&files["segments/index.log"]).into_owned();
    let id = &index[index.find("-7000-8000-").unwrap() - 13..][..36];
    assert_eq!(node.admin(&format!("/v1/hooks/{id}/body")).await.text(), "hook 1");
    replay_and_expect(&node, &worker, (6..=HOOKS).chain([2, 4, 99_999]).collect()).await;
    assert_eq!(node.stop().await, Some(0));

    // Files that appear later would reuse the store's seqs.
    write_files(&node, &files);
    node.boot().await;
    let is_logged = async || node.log().contains("wal is from an Elixir 0.3 node").then_some(());
    until("the files are reported", is_logged).await;
    assert!(node.path(INSTANCE).join("wal").exists());
    assert_eq!(node.counter("pending").await, 0);
}

#[tokio::test]
async fn ordering_key_is_validated_and_workers_receive_the_key() {
    let worker = Worker::start(Answer::status(204)).await;
    let mut node = node(&worker);
    node.boot().await;
    let put = async |ordered: Value, key: Value| {
        let mut sink = sink(&worker);
        (sink["ordered"], sink["ordering_key"]) = (ordered, key);
        let source = json!({"name": "s", "sinks": [sink]}).to_string();
        Client::once(node.admin_port, "POST", "/v1/tenants/acme/sources", &[], &source).await
    };
    for (ordered, key, error) in [
        (json!(false), json!({"json": "a.b"}), "sinks[0].ordering_key: needs ordered: true"),
        (json!({"by": "source"}), json!({"json": "a.b"}), "needs ordered: true"),
        (json!(true), json!("source"), "{header: NAME} or {json: PATH}"),
    ] {
        let refused = put(ordered, key).await;
        assert!(refused.status >= 400 && refused.text().contains(error), "{}", refused.text());
    }
    let created = put(json!(true), json!({"json": "a.b"})).await;
    assert_eq!(created.status, 201, "{}", created.text());
    let hashed = |key: &str| format!("sha256:{}", sha256_hex(key.as_bytes()));
    for (value, key) in [
        (json!("x y"), "x y".to_owned()),
        (json!(7), "7".to_owned()),
        (Value::Null, "acme/acme.s".to_owned()),
        (json!("k".repeat(129)), hashed(&"k".repeat(129))),
        (json!("a\r\nb"), hashed("a\r\nb")),
    ] {
        node.post("/webhooks/acme.s", json!({"a": {"b": value}}).to_string().as_bytes()).await.id();
        node.drained().await;
        assert_eq!(worker.last().header("x-ankusa-ordering-key"), Some(key));
    }
    let revision = (Cf::Default, b"v:acme\0s".to_vec(), b"1".to_vec());
    assert!(node.dump().await.rows.contains(&revision));
}
