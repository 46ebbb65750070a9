//! Commands that root runs on the data of a node with its own user.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

use super::ankusa;
use crate::common::node::run;
use crate::common::{TestNode, report_skip, require_root};

fn owned_by_root(path: &Path) -> Vec<PathBuf> {
    let found = fs::symlink_metadata(path).unwrap();
    let mut paths = if found.uid() == 0 { vec![path.to_owned()] } else { Vec::new() };
    if found.is_dir() {
        paths.extend(fs::read_dir(path).unwrap().flat_map(|it| owned_by_root(&it.unwrap().path())));
    }
    paths
}

#[tokio::test]
async fn new_files_go_to_the_user_of_the_node_and_other_files_keep_their_owner() {
    offline_commands(&[]).await;
}

#[tokio::test]
async fn root_hands_the_files_over_if_it_cannot_change_its_user() {
    offline_commands(&["setpriv", "--bounding-set", "-setuid,-setgid"]).await;
}

async fn offline_commands(wrapper: &[&str]) {
    if !require_root() {
        return;
    }
    let mut node = TestNode::new(json!({"storage": {"type": "local"}}));
    fs::create_dir(node.path("backups")).unwrap();
    let store = json!({"type": "local", "local": {"root": node.path("backups")}});
    node.configure(json!({"backup": {"enabled": true, "store": store}}));
    node.boot().await;
    assert_eq!(node.ctl(&["backup", "now"]).await.code, Some(0));
    node.stop().await;
    let foreign = node.file("foreign", "");
    symlink(node.path(""), node.path("data/default/store/link")).unwrap();
    let mut chown = Command::new("chown");
    chown.args(["-hR", "65534:65534", "data", "backups"]).current_dir(node.path(""));
    assert!(chown.status().unwrap().success());

    let check = async |line: &str, written: &str| {
        let mut command = Command::new("env");
        command.args(wrapper).arg(node.command().get_program()).args(line.split(' '));
        command.env("ANKUSA_CONFIG", "ankusa.yml").current_dir(node.path(""));
        let result = run(command).await;
        assert_eq!(result.code, Some(0), "{line}: {result:?}");
        for directory in ["data", "backups", written] {
            assert_eq!(owned_by_root(&node.path(directory)), [] as [PathBuf; 0], "{line}");
        }
    };
    let left = node.file("data/default/store/left-by-root", "");
    assert_eq!(
        ankusa(&node, &["backup", "list", "--config", "ankusa.yml"], &[]).await.code,
        Some(0)
    );
    assert_eq!(owned_by_root(&node.path("data")), [left]);
    check("recount", "data").await;
    check("init --config new.yml --data-dir data", "new.secrets").await;
    assert_eq!(fs::metadata(node.path("new.yml")).unwrap().uid(), 65534);
    check("salvage --to new/store", "new").await;
    fs::create_dir(node.path("empty")).unwrap();
    check("restore --to empty", "empty").await;
    for line in ["blob-check", "backup rehearse", "backup verify", "restore"] {
        fs::remove_dir_all(node.path("data")).unwrap();
        fs::create_dir(node.path("data")).unwrap();
        std::os::unix::fs::chown(node.path("data"), Some(65534), Some(65534)).unwrap();
        check(line, "data").await;
    }
    check("restore --to .", "CURRENT").await;
    assert_eq!([foreign, node.path("")].map(|path| fs::metadata(path).unwrap().uid()), [0, 0]);
}

#[tokio::test]
async fn a_node_that_root_starts_reads_the_files_of_root_and_leaves_none_even_if_it_is_killed() {
    if !require_root() {
        return;
    }
    let mut node = TestNode::new(json!({"sources": {"demo": {"sinks": [{"type": "log"}]}}}));
    node.configure(json!({
        "storage": {"type": "local", "local": {"root": node.path("volume")}},
        "wal": {"type": "dual"},
        "intake": {"type": "bucket", "node_id": "a"},
        "backup": {"enabled": true},
    }));
    let directories = ["data", "volume"].map(|name| node.path(name));
    for directory in &directories {
        fs::create_dir(directory).unwrap();
        chown(directory, Some(65534), Some(65534)).unwrap();
    }
    fs::set_permissions(node.path(""), fs::Permissions::from_mode(0o700)).unwrap();
    node.config_file();
    let checked = ankusa(&node, &["intake", "check", "--config", "ankusa.yml"], &[]).await;
    assert_eq!(checked.code, Some(0), "{checked:?}");
    let serve = async |node: &mut TestNode| {
        node.boot().await;
        node.accepted(b"{}").await;
        assert_eq!(node.ctl(&["reload"]).await.code, Some(0));
        assert_eq!(node.ctl(&["backup", "now"]).await.code, Some(0));
        node.kill();
    };
    serve(&mut node).await;
    assert_eq!(directories.map(|it| owned_by_root(&it)).concat(), [] as [PathBuf; 0]);

    // A node that has run as root still writes to root's directories, and its store stays root's.
    let current = "data/default/store/CURRENT";
    for (of_root, owner) in [("volume/backup", 65534), (current, 0)] {
        chown(node.path(of_root), Some(0), Some(0)).unwrap();
        serve(&mut node).await;
        assert_eq!(fs::metadata(node.path(current)).unwrap().uid(), owner);
    }
}

/// Returns a node whose new data directory belongs to `uid`, and that backs up to root's directory `volume`.
fn in_directory_of(uid: u32) -> Option<TestNode> {
    if !require_root() {
        return None;
    }
    let mut node = TestNode::new(json!({"backup": {"enabled": true}}));
    node.configure(json!({"storage": {"type": "local", "local": {"root": node.path("volume")}}}));
    for name in ["data", "volume"] {
        fs::create_dir(node.path(name)).unwrap();
        fs::set_permissions(node.path(name), fs::Permissions::from_mode(0o755)).unwrap();
    }
    chown(node.path("data"), Some(uid), Some(uid)).unwrap();
    node.config_file();
    Some(node)
}

#[tokio::test]
async fn a_new_store_goes_only_to_a_service_and_backups_survive_a_change_of_owner() {
    for (uid, owner) in [(65534, 65534), (54321, 0)] {
        let Some(mut node) = in_directory_of(uid) else { return };
        chown(node.path("volume"), Some(uid), Some(uid)).unwrap();
        node.boot().await;
        assert_eq!(fs::metadata(node.path("data/default/store")).unwrap().uid(), owner);
        assert_eq!(node.ctl(&["backup", "now"]).await.code, Some(0));
        // A temporary file may disappear meanwhile, which fails the command.
        Command::new("chown").args(["-R", "0:0"]).arg(node.path("volume")).status().unwrap();
        assert_eq!(node.ctl(&["backup", "now"]).await.code, Some(0));
    }
}

#[tokio::test]
async fn blob_check_warns_about_a_bare_mount_point_and_leaves_it_empty() {
    let Some(node) = in_directory_of(65534) else { return };
    let told = ankusa(&node, &["blob-check", "--config", "ankusa.yml"], &[]).await;
    assert!(told.code == Some(0) && told.err.contains("mount its volume"), "{told:?}");
    assert_eq!(fs::read_dir(node.path("volume")).unwrap().count(), 0);
}

#[tokio::test]
async fn a_new_installation_says_how_to_get_a_configuration() {
    let (node, path) = (TestNode::new(json!({})), ankusa_node::config::DEFAULT_PATH);
    if Path::new("/etc/ankusa").exists() {
        return report_skip("new-installation", "/etc/ankusa exists on this machine");
    }
    for verb in ["start", "check-config", "blob-check"] {
        let told = ankusa(&node, &[verb, "--config", path], &[]).await;
        assert!(told.code == Some(78) && told.err.contains("ankusa init --config"), "{told:?}");
    }
}
