//! Offline commands that root runs on the data of a node with its own user.

use std::fs;
use std::os::unix::fs::{MetadataExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::json;

use super::ankusa;
use crate::common::TestNode;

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
    if !rustix::process::geteuid().is_root() {
        eprintln!("skipped: only root can change the owner of a file");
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
        let args: Vec<&str> = line.split(' ').collect();
        let result = ankusa(&node, &args, &[("ANKUSA_CONFIG", "ankusa.yml")]).await;
        assert_eq!(result.code, Some(0), "{line}: {result:?}");
        for directory in ["data", "backups", written] {
            assert_eq!(owned_by_root(&node.path(directory)), [] as [PathBuf; 0], "{line}");
        }
    };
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
