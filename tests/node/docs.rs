//! Checks the manual against the binary: the command reference and the supervision tree.
//!
//! The pages are read at run time, so that editing one does not rebuild this test binary.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::common::{TestNode, until};

/// Options of every `ctl` command, which the page describes once.
const CTL_OPTIONS: [&str; 9] = [
    "--socket",
    "--config",
    "--json",
    "--url",
    "--token",
    "--token-file",
    "--ca-file",
    "--cert-file",
    "--key-file",
];

/// The long options of each command, by its words after `ankusa`.
type Commands = BTreeMap<String, BTreeSet<String>>;

fn page(name: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(name)).unwrap()
}

/// Adds the command `path`, or its subcommands if it has any.
fn collect_from_help(path: &[&str], commands: &mut Commands) {
    let output = Command::new(env!("CARGO_BIN_EXE_ankusa")).args(path).arg("-h").output().unwrap();
    assert!(output.status.success(), "{path:?}");
    let help = String::from_utf8(output.stdout).unwrap();
    // Two spaces separate a command, an argument or an option from its description.
    for entry in help.lines().filter(|line| line.starts_with("  ")).map(str::trim) {
        assert!(entry.contains("  "), "ankusa {}: {entry} has no help", path.join(" "));
    }
    if let Some((_, list)) = help.split_once("\nCommands:\n") {
        let lines = list.lines().take_while(|line| !line.is_empty());
        for name in lines.filter_map(|line| line.split_whitespace().next()) {
            if name != "help" {
                collect_from_help(&[path, &[name]].concat(), commands);
            }
        }
        return;
    }
    let options = help
        .lines()
        .filter_map(|line| line.split_whitespace().find(|word| !word.ends_with(',')))
        .filter(|word| word.starts_with("--") && !["--help", "--env-file"].contains(word))
        .filter(|option| path[0] != "ctl" || !CTL_OPTIONS.contains(option));
    commands.insert(path.join(" "), options.map(str::to_owned).collect());
}

#[test]
fn the_cli_page_lists_every_command_and_option() {
    let mut documented = Commands::new();
    for row in page("cli.md").lines().filter_map(|line| line.strip_prefix("| `ankusa ")) {
        let (usage, rest) = row.split_once("` |").unwrap();
        let words: Vec<&str> =
            usage.split(' ').take_while(|word| word.starts_with(char::is_lowercase)).collect();
        let options = rest.split_once('|').unwrap().0.split('`').skip(1).step_by(2);
        documented.insert(words.join(" "), options.map(str::to_owned).collect());
    }
    let mut actual = Commands::new();
    collect_from_help(&[], &mut actual);
    assert!(actual.contains_key("ctl dlq list"), "the help was not parsed: {actual:?}");
    for command in actual.keys().chain(documented.keys()) {
        assert_eq!(documented.get(command), actual.get(command), "docs/cli.md: ankusa {command}");
    }
}

#[tokio::test]
async fn the_architecture_page_shows_the_tree_of_a_running_node() {
    let page = page("architecture.md");
    let diagram = page.split_once("```text\nnode ").unwrap().1.split_once("```").unwrap().0;
    let mut ancestors = vec!["node"];
    let mut documented = Vec::new();
    for line in diagram.lines().skip(1) {
        let (indent, child) = line.split_once("-- ").unwrap();
        let mut words = child.split_whitespace();
        let id = words.next().unwrap();
        let strategy = words.next().filter(|word| word.contains("_for_"));
        ancestors.truncate(indent.len() / 4 + 1);
        documented.push((id, *ancestors.last().unwrap(), strategy));
        ancestors.push(id);
    }

    let bucket = tempfile::tempdir().unwrap();
    let node = TestNode::start(json!({
        "storage": {"type": "local", "local": {"root": bucket.path()}},
        "intake": {"node_id": "node-a"},
        "source_store": {"type": "persistent"},
        "routes": {"enabled": true},
        "node": {"roles": ["edge", "dispatch", "storage", "claim_check"]},
        "claim_check": {"port": 0},
        "pull": {"port": 0},
        "lifecycle": {"sinks": [{"type": "log"}]},
        "backup": {"enabled": true, "verify_interval_ms": 3_600_000},
    }))
    .await;
    // The control socket reports readiness before the children that follow it have started.
    let tree = until("the last child has started", async || {
        let tree = node.ctl(&["tree", "--json"]).await.value();
        (tree["children"].as_array()?.last()?["id"] == "ingest").then_some(tree)
    })
    .await;
    let running: Vec<_> = tree["children"]
        .as_array()
        .unwrap()
        .iter()
        .map(|child| {
            let text = |key: &str| child[key].as_str();
            (text("id").unwrap(), text("parent").unwrap(), text("strategy"))
        })
        .collect();
    assert_eq!(documented, running, "docs/architecture.md");
}
