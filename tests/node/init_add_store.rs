//! `ankusa init --add --store`, and the restart that follows it.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};

use serde_json::{Value, json};

use crate::common::bucket::{Bucket, Conditions};
use crate::common::node::run;
use crate::common::{TestNode, Told};

/// No test may fall back on the role of the machine that runs it.
const NO_ROLE: &str = "AWS_EC2_METADATA_DISABLED=true\n";
const CREDENTIALS: &str = "AWS_ACCESS_KEY_ID=service\nAWS_SECRET_ACCESS_KEY=secret\n";

const NOBODY: u32 = 65_534;

/// Runs the binary in the node's directory, in a shell that has the `variables` of an environment file.
async fn in_shell(node: &TestNode, variables: &str, line: &str) -> Told {
    let mut command = node.command();
    command.envs(NO_ROLE.lines().chain(variables.lines()).filter_map(|line| line.split_once('=')));
    command.current_dir(node.path("")).args(line.split(' '));
    run(command).await
}

async fn add(node: &TestNode, store: &str) -> Told {
    in_shell(node, "", &format!("init --add --store {store}")).await
}

/// Returns a node with the file of `init`, whose service has the bucket's credentials.
async fn initialized() -> TestNode {
    let node = TestNode::new(json!({}));
    assert_eq!(in_shell(&node, "", "init --provider github").await.code, Some(0));
    node.file("environment", &format!("{NO_ROLE}{CREDENTIALS}"));
    node
}

fn text(node: &TestNode) -> String {
    fs::read_to_string(node.path("ankusa.yml")).unwrap()
}

/// Asserts that `attempt` fails with `cause`, and leaves the files as they were.
async fn assert_refused(node: &TestNode, attempt: impl Future<Output = Told>, cause: &str) {
    let state = || {
        let count = |directory| fs::read_dir(node.path(directory)).unwrap().count();
        (text(node), count(""), count("ankusa.secrets"))
    };
    let before = state();
    let failed = attempt.await;
    assert!(failed.code == Some(1) && failed.err.contains(cause), "{cause}: {failed:?}");
    assert_eq!(state(), before);
}

#[tokio::test]
async fn the_file_of_init_becomes_that_of_init_with_the_store() {
    let (node, bucket) = (initialized().await, Bucket::start(Conditions::Enforced).await);
    let url = bucket.url("eu/Node-B");
    let added = add(&node, &url).await;
    assert_eq!(added.code, Some(0), "{added:?}");
    for step in ["Restart", "rehearse --config ankusa.yml --env-file environment", "Renew"] {
        assert!(added.out.contains(step), "{added:?}");
    }
    assert!(bucket.contents().objects.is_empty());
    for key in ["ankusa.secrets/backup-key", "ankusa.secrets/kek"] {
        assert_eq!(node.path(key).metadata().unwrap().mode() & 0o777, 0o600);
    }
    assert_refused(&node, add(&node, &url), "storage already names the bucket s3://hooks").await;

    let changed = text(&node);
    fs::remove_file(node.path("ankusa.yml")).unwrap();
    fs::remove_dir_all(node.path("ankusa.secrets")).unwrap();
    in_shell(&node, "", &format!("init --provider github --store {url}")).await;
    assert_eq!(changed, text(&node));
}

#[tokio::test]
async fn the_keys_of_the_user_stay_unless_they_turn_the_store_off() {
    let node = initialized().await;
    let key = "k".repeat(32);
    let own = format!(
        "storage:\n  roll_ms: 5s # Mine.\nwal: {{type: disk}}\nintake: {{node_id: shop, when_down: reject}}\n\
         backup:\n  enabled: false\n  signing_key: {key}\n  interval_ms: 10s"
    );
    node.file("ankusa.yml", &text(&node).replace("\narchive: ", &format!("\n{own}\narchive: ")));

    let added = add(&node, "volume").await;
    assert!(added.out.contains(" wal.type, backup.enabled\n"), "{added:?}");
    assert!(
        text(&node).contains("5s # Mine.\n") && !node.path("ankusa.secrets/backup-key").exists()
    );
    let file: Value = serde_saphyr::from_str(&text(&node)).unwrap();
    assert_eq!([&file["intake"]["node_id"], &file["intake"]["when_down"]], ["shop", "reject"]);
    assert_eq!(
        file["backup"],
        json!({"enabled": true, "signing_key": key, "interval_ms": "10s", "keep_days": 7, "verify_interval_ms": "1d", "max_age_ms": "5m"})
    );
}

#[tokio::test]
async fn the_test_has_the_variables_of_the_service_and_not_those_of_the_shell() {
    let (node, bucket) = (initialized().await, Bucket::start(Conditions::Enforced).await);
    let line = format!("init --add --store {}", bucket.url("node-a"));
    let exported = CREDENTIALS.replace("AWS_SECRET", "export AWS_SECRET");
    let overriding = format!("{CREDENTIALS}ANKUSA_WAL_TYPE=disk");
    for (of_service, cause) in [
        ("", "Only this shell has AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY"),
        (&CREDENTIALS.replace("service", "revoked"), "InvalidAccessKeyId"),
        (&exported, "line 3 starts with `export`"),
        (&overriding, "ANKUSA_WAL_TYPE would override"),
    ] {
        node.file("environment", &format!("{NO_ROLE}{of_service}"));
        assert_refused(&node, in_shell(&node, CREDENTIALS, &line), cause).await;
    }

    node.file("other", NO_ROLE);
    let named = format!("{line} --env-file other");
    assert_refused(
        &node,
        in_shell(&node, CREDENTIALS, &named),
        "only the variables in other. Only",
    )
    .await;

    // Without a file, the node is started from a shell too.
    fs::remove_file(node.path("environment")).unwrap();
    let added = in_shell(&node, CREDENTIALS, &line).await;
    assert!(added.out.contains("the credentials of this shell"), "{added:?}");
}

#[tokio::test]
async fn a_name_that_has_objects_is_refused_and_its_neighbour_is_free() {
    let (node, bucket) = (initialized().await, Bucket::start(Conditions::Enforced).await);
    bucket.contents().objects.insert("node-a2/backup/LATEST".into(), "1".into());
    assert_refused(&node, add(&node, &bucket.url("node-a2")), "the name is in use").await;
    assert_refused(&node, add(&node, &bucket.url("node-a2")), "If this node wrote it").await;
    assert_eq!(add(&node, &bucket.url("node-a")).await.code, Some(0));
}

#[tokio::test]
async fn a_rehearsal_before_the_restart_names_the_restart() {
    let (node, bucket) = (initialized().await, Bucket::start(Conditions::Enforced).await);
    assert_eq!(add(&node, &bucket.url("node-a")).await.code, Some(0));
    let early = in_shell(&node, CREDENTIALS, "backup rehearse --config ankusa.yml").await;
    assert!(early.code == Some(1) && early.err.contains("no_backup"), "{early:?}");
    assert!(early.err.contains("has not been restarted"), "{early:?}");
}

#[tokio::test]
async fn a_node_that_could_not_start_or_would_lose_its_claims_gets_no_store() {
    let node = initialized().await;
    let plain = text(&node);
    for (line, cause) in [
        ("log: {level: '${UNSET}'}", "only the variables in environment"),
        ("intake: {max_record_bytes: 100000}", "could not start with the result"),
        ("backup: {store: {type: local, local: {root: /mnt/a}}}", "backup.store already names"),
    ] {
        node.file("ankusa.yml", &format!("{line}\n{plain}"));
        assert_refused(&node, add(&node, "volume"), cause).await;
    }

    node.file("ankusa.yml", &plain);
    assert_refused(&node, add(&node, "unmounted/volume"), "cannot create").await;
    fs::create_dir_all(node.path("data/default/segments/claims/default")).unwrap();
    assert_refused(&node, add(&node, "volume"), "claim_check: {store").await;
}

#[tokio::test]
async fn a_bucket_that_keeps_deleted_objects_needs_a_rule() {
    for (conditions, has_versions) in
        [(Conditions::Enforced, true), (Conditions::Rejected, true), (Conditions::Enforced, false)]
    {
        let (node, bucket) = (initialized().await, Bucket::start(conditions).await);
        bucket.contents().has_versions = has_versions;
        let shows_rule = |text: &str| {
            text.contains("NoncurrentVersionExpiration") && text.contains(r#"{"Prefix":"node-a/"}"#)
        };

        let added = add(&node, &bucket.url("node-a")).await;
        assert_eq!((added.code, shows_rule(&added.err)), (Some(0), has_versions), "{added:?}");
        let tested = in_shell(&node, CREDENTIALS, "blob-check").await;
        assert_eq!(shows_rule(&tested.out), has_versions, "{tested:?}");
        let checked = in_shell(&node, CREDENTIALS, "check-config --production").await;
        assert!(shows_rule(&checked.out), "{checked:?}");
    }
}

#[tokio::test]
async fn a_bucket_without_conditional_writes_gets_only_the_backups() {
    for conditions in [Conditions::Ignored, Conditions::Rejected] {
        let (node, bucket) = (initialized().await, Bucket::start(conditions).await);
        let added = add(&node, &bucket.url("node-a")).await;
        assert!(added.code == Some(0) && added.err.contains("only the backups"), "{added:?}");
        assert!(bucket.contents().objects.is_empty());

        let file: Value = serde_saphyr::from_str(&text(&node)).unwrap();
        assert_eq!(file["storage"], json!({"type": "local", "key_prefix": "node-a/"}));
        let s3 = json!({"bucket": "hooks", "endpoint": bucket.server.url("")});
        assert_eq!(file["backup"]["store"], json!({"type": "s3", "probe": false, "s3": s3}));
        assert_eq!(file["wal"], Value::Null);

        // With the probe, the node would exit.
        let checked =
            in_shell(&node, CREDENTIALS, "check-config --production --config ankusa.yml").await;
        assert!(checked.code == Some(1) && !checked.out.contains(".probe"), "{checked:?}");
        for loss in ["LOSS: wal.type: ", "LOSS: storage: archived"] {
            let line = checked.out.lines().find(|line| line.starts_with(loss)).unwrap();
            assert!(line.contains("with conditional writes") && !line.contains("dual"), "{line}");
        }
    }
}

#[tokio::test]
async fn root_tests_with_the_file_access_of_the_node_and_gives_it_the_key() {
    if !rustix::process::geteuid().is_root() {
        return;
    }
    let (node, bucket) = (TestNode::new(json!({})), Bucket::start(Conditions::Enforced).await);
    fs::set_permissions(node.path(""), Permissions::from_mode(0o755)).unwrap();
    fs::create_dir(node.path("data")).unwrap();
    chown(node.path("data"), Some(NOBODY), Some(NOBODY)).unwrap();
    in_shell(&node, "", "init --provider github").await;

    let profile = node.file("profile", &format!("[default]\n{}", CREDENTIALS.to_lowercase()));
    fs::set_permissions(&profile, Permissions::from_mode(0o600)).unwrap();
    node.file(
        "environment",
        &format!("{NO_ROLE}AWS_SHARED_CREDENTIALS_FILE={}", profile.display()),
    );
    assert_refused(&node, add(&node, &bucket.url("node-a")), "Permission denied").await;

    chown(&profile, Some(NOBODY), None).unwrap();
    let added = add(&node, &bucket.url("node-a")).await;
    assert_eq!(added.code, Some(0), "{added:?}");
    let key = node.path("ankusa.secrets/backup-key").metadata().unwrap();
    assert_eq!((key.uid(), key.mode() & 0o777), (NOBODY, 0o600));
}

/// Archives one hook in the `local` store, and restarts the node with `bucket`. Returns the hook's id too.
async fn changed_to(bucket: &Bucket, local: impl Fn(&TestNode) -> Value) -> (TestNode, String) {
    let mut node = TestNode::new(json!({"sources": {"demo": {"sinks": [{"type": "log"}]}}}));
    node.configure(json!({"storage": {"type": "local", "local": local(&node)}}));
    node.boot().await;
    let id = node.accepted(b"{}").await;
    node.drained().await;
    assert_eq!(node.ctl(&["archive", "flush"]).await.code, Some(0));
    assert_eq!(node.stop().await, Some(0));

    node.configure(json!({"storage": null}));
    node.configure(json!({
        "storage": bucket.storage("a/"),
        "intake": {"node_id": "a"},
        "backup": {"enabled": true, "signing_key": "k".repeat(32)},
    }));
    node.boot().await;
    (node, id)
}

#[tokio::test]
async fn the_restart_moves_the_archive_and_a_new_host_finds_it() {
    let bucket = Bucket::start(Conditions::Enforced).await;
    let (mut node, id) = changed_to(&bucket, |_| json!({})).await;
    node.logged("the archive has moved to the bucket").await;
    assert!(!node.log().contains("the archive was in"));
    assert_eq!(node.ctl(&["status", "--check"]).await.code, Some(0));
    let segment = node.ctl(&["--json", "hook", &id]).await.value()["segment"].take();
    let original = segment.as_str().unwrap().strip_prefix("a/").unwrap();
    assert!(!node.path("data/default/segments").join(original).exists());

    node.kill();
    fs::remove_dir_all(node.path("data")).unwrap();
    node.boot().await;
    assert!(node.ctl(&["export"]).await.out.contains(&id));
}

#[tokio::test]
async fn an_archive_outside_the_data_directory_is_not_moved() {
    let bucket = Bucket::start(Conditions::Enforced).await;
    let (node, _) = changed_to(&bucket, |node| json!({"root": node.path("mounted")})).await;
    node.logged("the archive lacks a segment").await;
    assert!(
        node.log().contains("the archive was in") && !node.log().contains("moving the archive")
    );
}
