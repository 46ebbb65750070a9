//! A drill that fails keeps its evidence, and only a missing requirement skips one. A shell script stands in for the node.
#![allow(clippy::unwrap_used, clippy::panic)]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use ankusa_drills::harness::drill::{CannotInject, Drill, DrillOptions, Report, Verdict};
use ankusa_drills::harness::node::{Node, NodeSetup};
use ankusa_drills::harness::recorded::recorder::Recorder;
use ankusa_drills::harness::scratch::Scratch;
use ankusa_drills::harness::stage::{Stage, on_a_runtime};
use ankusa_drills::table::DRILLS;
use ankusa_drills_replay::{Op, decode};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

type DrillResult = Result<Report, CannotInject>;

fn execute(run: fn(&DrillOptions) -> DrillResult) -> DrillResult {
    let options = DrillOptions { keeps_evidence: true, ..DrillOptions::default() };
    Drill { run, ..DRILLS[0] }.execute(&options)
}

fn spawn(scratch: &Scratch, script: &str) -> Node {
    let setup = NodeSetup::new(scratch.path(), scratch.path(), "http://127.0.0.1:1/").unwrap();
    setup.through(["sh", "-c", script]).spawn().unwrap()
}

/// Waits without `Node::ended`, whose caller is responsible for the status.
fn wait_for_exit(node: &Node) {
    let stat = format!("/proc/{}/stat", node.pid().unwrap().as_raw_nonzero());
    while !fs::read_to_string(&stat).unwrap().contains(") Z ") {
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Returns the log of a kept directory, and removes the directory.
fn take_log(directory: &str) -> String {
    let log = fs::read_to_string(Path::new(directory).join("node.log")).unwrap();
    fs::remove_dir_all(directory).unwrap();
    log
}

#[track_caller]
fn assert_reports_death(report: &Report, status: &str) {
    assert_eq!(take_log(report.counts["evidence"].as_str().unwrap()), "last words\n");
    assert_eq!(report.verdict, Verdict::Violated);
    let [death] = &report.violations[..] else { panic!("{report}") };
    assert!(death.starts_with(&format!("a node died ({status}")), "{death}");
    assert!(death.ends_with("last words"), "{death}");
    assert!(report.invariants_violated.is_empty(), "a canary would count as detected");
}

#[test]
fn a_node_that_exits_before_its_kill_is_a_violation() {
    let result = execute(|_| {
        let scratch = Scratch::on_disk()?;
        let node = spawn(&scratch, "echo last words; exit 3");
        wait_for_exit(&node);
        node.kill()?;
        Ok(Report::new("test", 0))
    });
    assert_reports_death(&result.unwrap(), "exit status: 3");
}

#[test]
fn a_crash_that_the_drill_has_not_noticed_is_a_violation() {
    let result = execute(|_| {
        let scratch = Scratch::on_disk()?;
        wait_for_exit(&spawn(&scratch, "echo last words; kill -KILL $$"));
        Ok(Report::new("test", 0))
    });
    assert_reports_death(&result.unwrap(), "signal: 9");
}

#[test]
fn a_drill_that_waits_for_responses_ends_if_its_node_dies() {
    let result = execute(|options| {
        on_a_runtime(async {
            let scratch = Scratch::on_disk()?;
            let data_dir = scratch.subdirectory("data")?;
            let _node = spawn(&scratch, "echo last words; exit 3");
            let stage = Stage::new("test", options, scratch, &data_dir, 0..1).await?;
            stage.send(1, 1).await;
            Ok(stage.conclude(0))
        })
    });
    assert_reports_death(&result.unwrap(), "exit status: 3");
}

#[test]
fn a_drill_that_kills_its_nodes_passes_and_leaves_no_files() {
    let result = execute(|_| {
        let scratch = Scratch::on_disk()?;
        spawn(&scratch, "exec sleep 600").kill()?;
        drop(spawn(&scratch, "exec sleep 600"));
        let signalled = spawn(&scratch, "exec sleep 600");
        signalled.signal(Signal::KILL)?;
        wait_for_exit(&signalled);

        let mut report = Report::new("test", 0);
        report.count("directory", scratch.path().to_str());
        Ok(report)
    });
    let report = result.unwrap();
    assert_eq!(report.verdict, Verdict::Pass, "{report}");
    assert!(!Path::new(report.counts["directory"].as_str().unwrap()).exists());
}

#[test]
fn a_kill_during_a_large_write_leaves_a_whole_operation_log() {
    let scratch = Scratch::on_disk().unwrap();
    let recorder = Recorder::new(&scratch).unwrap();
    let script = r#"exec dd if=/dev/zero of="$DRILL_ROOT/file" bs=32M iflag=fullblock"#;
    let setup = NodeSetup::new(scratch.path(), recorder.root(), "http://127.0.0.1:1/").unwrap();
    let setup = setup.with_environment(recorder.environment()).through(["sh", "-c", script]);
    let node = setup.spawn().unwrap();

    // Only the record of a write is longer than a page, and the log grows while the kernel copies it.
    while fs::metadata(recorder.log()).map_or(0, |log| log.len()) <= 4096 {
        std::thread::sleep(Duration::from_millis(1));
    }
    node.kill().unwrap();

    let log = recorder.read_log().unwrap();
    let ops = decode(&log).unwrap();
    assert!(matches!(ops.last(), Some(Op::Write { bytes, .. }) if bytes.len() == 32 << 20));
}

#[test]
fn a_panic_keeps_the_current_directory_but_not_the_finished_ones() {
    let result = execute(|_| {
        let finished = Scratch::on_disk()?.path().to_owned();
        let scratch = Scratch::on_disk()?;
        fs::write(scratch.path().join("node.log"), "last words\n").unwrap();
        let _node = spawn(&scratch, "exec sleep 600");
        panic!("finished one exists: {}", finished.exists());
    });
    let error = result.unwrap_err().to_string();
    let (text, directory) = error.split_once("\nevidence: ").unwrap();
    assert_eq!(take_log(directory), "last words\n");
    assert!(text.starts_with("the drill panicked: finished one exists: false\n"), "{text}");
    assert!(text.ends_with("last words"), "{text}");
}

/// The command line, with a node that does not start and without `unshare`.
struct BrokenMachine(TempDir);

impl BrokenMachine {
    fn new() -> Self {
        let directory = TempDir::new().unwrap();
        let node = directory.path().join("node");
        fs::write(&node, "#!/bin/sh\necho last words\nexit 1\n").unwrap();
        fs::set_permissions(&node, fs::Permissions::from_mode(0o755)).unwrap();
        Self(directory)
    }

    fn run(&self, arguments: &[&str]) -> (Output, String) {
        let output = Command::new(env!("CARGO_BIN_EXE_ankusa-drills"))
            .args(arguments)
            .env("PATH", self.0.path())
            .env("ANKUSA_DRILLS_SCRATCH", self.0.path())
            .env("ANKUSA_DRILLS_NODE", self.0.path().join("node"))
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        (output, errors)
    }

    fn kept(&self) -> Vec<PathBuf> {
        let paths = fs::read_dir(self.0.path()).unwrap().map(|entry| entry.unwrap().path());
        paths.filter(|path| path.is_dir()).collect()
    }
}

#[test]
fn a_node_that_does_not_start_is_no_skip_and_leaves_its_log() {
    for verb in ["run", "ci"] {
        let machine = BrokenMachine::new();
        let (output, errors) = machine.run(&[verb, "pause"]);
        assert_eq!(output.status.code(), Some(2), "{errors}");
        assert!(errors.contains("last words") && !errors.contains("SKIPPED"), "{errors}");

        let [kept] = &machine.kept()[..] else { panic!("{errors}") };
        assert!(errors.contains(&format!("\nevidence: {}\n", kept.display())), "{errors}");
        assert_eq!(fs::read_to_string(kept.join("node.log")).unwrap(), "last words\n");
    }
}

#[test]
fn a_canary_run_keeps_no_files() {
    let machine = BrokenMachine::new();
    let (output, errors) = machine.run(&["run", "pause", "--expect-violation"]);
    assert_eq!((output.status.code(), machine.kept()), (Some(2), Vec::new()), "{errors}");
}

#[test]
fn a_missing_requirement_prints_one_line() {
    for (verb, code) in [("run", 2), ("ci", 0)] {
        let (output, errors) = BrokenMachine::new().run(&[verb, "full_disk", "--seed", "7"]);
        assert_eq!(output.status.code(), Some(code));
        assert_eq!(
            errors,
            "seed 7\nSKIPPED drill-full_disk: needs user namespaces (unshare -Urm)\n"
        );
    }
}

#[test]
fn ci_runs_each_named_drill_once_and_rejects_other_names() {
    let machine = BrokenMachine::new();
    let (output, _) = machine.run(&["ci", "full_disk", "pause", "full_disk"]);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let names = report["drills"].as_array().unwrap().iter().map(|line| line["drill"].clone());
    assert_eq!(names.collect::<Value>(), json!(["pause", "full_disk"]));

    for (name, error) in [("kill", "there is no drill kill"), ("soak", "soak has no short form")] {
        let (output, errors) = machine.run(&["ci", "full_disk", name]);
        assert_eq!((output.status.code(), output.stdout), (Some(2), Vec::new()));
        assert!(errors.contains(error) && !errors.contains("SKIPPED"), "{errors}");
    }
}
