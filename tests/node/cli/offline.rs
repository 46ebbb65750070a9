//! Offline commands in a shell that lacks the service's variables.

use std::fs;

use serde_json::json;

use super::ankusa;
use crate::common::TestNode;

const KEY: &str = "0123456789abcdef0123456789abcdef";

#[tokio::test]
async fn offline_commands_need_only_their_own_secrets_and_read_them_from_a_file() {
    let verify = json!({"type": "github", "secret": "${PROVIDER_SECRET}"});
    let mut node = TestNode::new(json!({
        "sources": {"demo": {"verify": verify, "sinks": [{"type": "log"}]}},
        "backup": {"enabled": true, "signing_key": "${BACKUP_KEY}"},
    }));
    node.variables = vec![("PROVIDER_SECRET", "s3cr3t".to_owned()), ("BACKUP_KEY", KEY.to_owned())];
    node.boot().await;
    assert_eq!(node.ctl(&["backup", "now"]).await.code, Some(0));
    assert_eq!(node.stop().await, Some(0));
    fs::write(node.path("keys"), format!("# The key\nBACKUP_KEY=\"{KEY}\"\n")).unwrap();
    let prefixed = format!("BACKUP_KEY={KEY}\nANKUSA_STORAGE_KEY_PREFIX=b/");
    fs::write(node.path("prefixed"), prefixed).unwrap();
    fs::write(node.path("wrong"), format!("BACKUP_KEY: {KEY}\n")).unwrap();

    let shell = [("ANKUSA_CONFIG", "ankusa.yml")];
    for (line, code, error) in [
        ("recount", 0, "is not set. This command does not need it"),
        ("migrate --dry-run", 0, "/data/default/store\n"),
        ("blob-check", 0, "claims use no key prefix"),
        ("backup verify", 78, "${BACKUP_KEY} is not set\nnote: --env-file"),
        ("backup verify --env-file keys", 0, "/segments, key prefix \"\"\n"),
        ("restore --to other --env-file prefixed", 1, "/segments, key prefix \"b/\"\n"),
        ("--env-file keys restore --to restored", 0, ""),
        ("backup rehearse --env-file keys", 78, "${PROVIDER_SECRET} is not set"),
        ("backup list --env-file wrong", 78, "--env-file wrong: line 1 is skipped"),
    ] {
        let result = ankusa(&node, &line.split(' ').collect::<Vec<_>>(), &shell).await;
        let is_explained = result.err.contains(error) && !result.err.contains(KEY);
        assert!(result.code == Some(code) && is_explained, "{line}: {result:?}");
    }
    let stale = [shell[0], ("BACKUP_KEY", "too short")];
    let result = ankusa(&node, &["backup", "verify", "--env-file", "keys"], &stale).await;
    assert_eq!(result.code, Some(0), "{result:?}");
}

#[tokio::test]
async fn a_restore_warns_if_it_lacks_the_variables_of_the_service() {
    let node = TestNode::new(json!({"backup": {"enabled": true}}));
    node.config_file();
    let prefixed = "ANKUSA_STORAGE_KEY_PREFIX=b/\n";
    for (text, line, prefix, warns) in [
        ("#NAME=\n", "restore", "", false),
        (prefixed, "restore", "", true),
        (prefixed, "restore", "b/", false),
        (prefixed, "restore --env-file environment", "", false),
    ] {
        fs::write(node.path("environment"), text).unwrap();
        let shell = [("ANKUSA_CONFIG", "ankusa.yml"), ("ANKUSA_STORAGE_KEY_PREFIX", prefix)];
        let result = ankusa(&node, &line.split(' ').collect::<Vec<_>>(), &shell).await;
        assert_eq!(result.err.contains("pass --env-file environment"), warns, "{line}: {result:?}");
    }
}
