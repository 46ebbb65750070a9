//! `ankusa init --add`.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

use serde_json::{Value, json};

use crate::common::node::run;
use crate::common::{TestNode, Told};

/// Runs the binary in the node's directory.
async fn ankusa(node: &TestNode, line: &str) -> Told {
    let mut command = node.command();
    command.current_dir(node.path("")).args(line.split(' '));
    run(command).await
}

fn read(node: &TestNode, name: &str) -> String {
    fs::read_to_string(node.path(name)).unwrap()
}

fn entries(node: &TestNode, directory: &str) -> usize {
    fs::read_dir(node.path(directory)).unwrap().count()
}

#[tokio::test]
async fn a_source_is_added_and_the_file_keeps_its_lines_mode_owner_and_link() {
    let node = TestNode::new(json!({}));
    ankusa(&node, "init --provider stripe --worker https://worker.example/a").await;
    let before =
        read(&node, "ankusa.yml") + "        concurrency: 8\n# Last.\nlog: {level: info}\n";
    let worker_secret = read(&node, "ankusa.secrets/worker-secret");
    let file = node.file("real.yml", &before);
    fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
    // Only root can give a file away.
    let _ = chown(&file, Some(65_534), Some(65_534));
    let access = || file.metadata().map(|found| (found.mode(), found.uid(), found.gid())).unwrap();
    let access_before = access();
    fs::remove_file(node.path("ankusa.yml")).unwrap();
    symlink("real.yml", node.path("ankusa.yml")).unwrap();

    let added =
        ankusa(&node, "init --add --provider eu=stripe,gitea --worker http://127.0.0.1:8080/b")
            .await;
    assert_eq!(added.code, Some(0), "{added:?}");
    for text in ["/webhooks/eu\n", "/ankusa.secrets/eu-stripe-secret\n", "allow_http: true"] {
        assert!(added.out.contains(text), "{text}: {added:?}");
    }

    assert!(node.path("ankusa.yml").is_symlink());
    assert_eq!(access(), access_before);
    assert_eq!(read(&node, "ankusa.secrets/worker-secret"), worker_secret);
    let after = read(&node, "real.yml");
    let mut lines = after.lines();
    assert!(before.lines().all(|old| lines.any(|new| new == old)), "{after}");

    // Only Stripe issues its secret.
    let checked =
        ankusa(&node, "check-config --production --json --config ankusa.yml").await.value();
    let keys = checked["findings"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(|finding| finding["key"].as_str());
    let placeholders: Vec<_> = keys.filter(|key| key.ends_with(".verify.secret")).collect();
    assert_eq!(placeholders, ["sources.eu.verify.secret", "sources.stripe.verify.secret"]);
}

#[tokio::test]
async fn a_file_with_a_worker_gets_no_source_without_one() {
    let node = TestNode::new(json!({}));
    ankusa(&node, "init --provider none --worker https://worker.example/a").await;
    let before = read(&node, "ankusa.yml");

    let failed = ankusa(&node, "init --add --provider github").await;
    assert!(failed.code == Some(1) && failed.err.contains("add --worker URL"), "{failed:?}");
    assert_eq!(read(&node, "ankusa.yml"), before);
}

#[tokio::test]
async fn a_file_of_init_is_short_and_says_that_it_can_be_committed_until_it_has_a_credential() {
    let node = TestNode::new(json!({}));
    ankusa(&node, "init --provider github --worker http://127.0.0.1:8080/a").await;
    let text = read(&node, "ankusa.yml");
    let lines =
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    assert!(lines.count() <= 20 && text.contains("you can commit it"), "{text}");

    let added =
        ankusa(&node, "init --add --provider shop=none --worker http://127.0.0.1:8080/b").await;
    assert!(added.err.contains("warning: Do not commit"), "{added:?}");
    ankusa(&node, "init --config strava.yml --provider strava").await;
    ankusa(&node, "init --config query.yml --worker https://worker.example/?token=a").await;
    for name in ["ankusa.yml", "strava.yml", "query.yml"] {
        let text = read(&node, name);
        assert!(text.contains("Do not commit") && !text.contains("you can commit"), "{text}");
    }
    assert!(read(&node, "ankusa.yml").contains("\n    provider: none\n"));
}

#[tokio::test]
async fn a_file_that_needs_the_variables_of_its_node_gets_a_directory_for_the_new_secrets() {
    let node = TestNode::new(json!({}));
    let old = "sources:\n  old: {verify: {type: svix, secret: '${UNSET_SECRET}'}, sinks: [{type: log}]}\n";
    node.file("ankusa.yml", old);
    let added = ankusa(&node, "init --add --provider bearer").await;
    assert_eq!(added.code, Some(0), "{added:?}");
    assert!(added.out.contains("only logged") && !added.out.contains("Worker's"), "{added:?}");

    let file: Value = serde_saphyr::from_str(&read(&node, "ankusa.yml")).unwrap();
    assert_eq!(file["sources"]["bearer"]["provider"], "bearer");
    let secret = node.path("ankusa.secrets/bearer-token").canonicalize().unwrap();
    assert_eq!(
        file["sources"]["bearer"]["verify"]["secret"],
        format!("${{file:{}}}", secret.display())
    );
    assert_eq!(secret.metadata().unwrap().mode() & 0o777, 0o600);
}

#[tokio::test]
async fn a_file_that_cannot_get_the_source_stays_unchanged_and_nothing_is_left() {
    let node = TestNode::new(json!({}));
    let line = "init --add --provider github --worker http://127.0.0.1:8080/hooks";
    assert!(ankusa(&node, line).await.err.contains("does not exist"));

    for (text, cause) in [
        ("sources:\n  github: {sinks: [{type: log}]}\n", "--provider github_2="),
        ("sources: {old: {sinks: [{type: log}]}}\n", "use --print"),
        ("sources: [\n", "line"),
        ("no_such_section: {}\n", "no_such_section"),
        ("egress: {allow_http: true}\n", r#"egress: {allow: ["127.0.0.1"]}"#),
        ("x-token: '${file:/nowhere/ankusa.secrets/token}'\n", "where the node runs"),
        // The source reads its event type from this header.
        ("http: {store_headers: {hash: [x-github-event]}}\n", "the result would be invalid"),
    ] {
        node.file("ankusa.yml", text);
        let failed = ankusa(&node, line).await;
        assert!(failed.code == Some(1) && failed.err.contains(cause), "{text}: {failed:?}");
        assert_eq!((read(&node, "ankusa.yml").as_str(), entries(&node, "")), (text, 1));
    }
}
