//! Invalid and forged backups, and two nodes that back up to one prefix.
//!
//! For each of [`cases::all`], the objects of a real backup are changed and a node boots on an empty volume. It must exit
//! with the exact reason, at this boot and at the next, and leave no database. Unless the fault can only be found in the
//! downloaded files, it must write nothing. Harmless variations must restore.
//!
//! A node must also refuse to back up over another store's backups, or over those of its own replacement, and change no
//! object when it does.

mod cases;

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::json;

use self::cases::{Case, Expect, Genuine};
use crate::harness::backup::restored::Backup;
use crate::harness::backup::target::{Target, manifest_key};
use crate::harness::backup::{self, MARKER, SIGNING_KEY};
use crate::harness::drill::{CannotInject, DrillOptions, OrCannot, Report};
use crate::harness::node::{Node, NodeSetup};
use crate::harness::stage::{Stage, on_a_runtime};

const NAME: &str = "backup_hostile";

/// The hooks before each backup.
const HOOKS: u64 = 30;

struct Drill {
    /// The host whose backups are in `root`. Its report is the drill's.
    stage: Stage,
    root: PathBuf,
    target: Target,
}

/// Runs the drill.
///
/// # Errors
/// The drill could not inject its faults.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    on_a_runtime(async {
        let mut stage = backup::host(NAME, options, &json!({})).await?;
        let root = stage.subdirectory("backups")?;
        stage.setup = stage.setup.clone().with_config(&backup::on_request(&root))?;
        let mut drill = Drill { stage, target: Target::of_directory(&root)?, root };
        // It boots before there is a backup to restore, and so has a store of its own.
        let stranger = drill.host().await?;
        let stranger_node = stranger.setup.start().await.or_cannot("start a second node")?;
        backup::take(&stranger_node).await?;
        backup::empty(&drill.root)?;
        let owner = drill.stage.setup.start().await.or_cannot("start the node")?;
        drill.stage.send(4, HOOKS).await;
        let older = backup::take(&owner).await?;
        drill.stage.send(4, HOOKS).await;
        let id = backup::take(&owner).await?;
        let manifest = drill.root.join(manifest_key(&id));
        let text = fs::read(&manifest).or_cannot("read the manifest")?;

        let genuine_root = drill.stage.subdirectory("genuine")?;
        backup::copy_directory(&drill.root, &genuine_root).or_cannot("copy the backups")?;

        let victim = drill.host().await?;
        let outside = victim.subdirectory("data")?.join("escaped");
        let genuine = Genuine::new(&drill.root, &text, older, outside)?;
        let mut tried = 0;
        for case in cases::all(&genuine) {
            drill.restore(&victim, &genuine, &case).await?;
            // A node that has booted has taken over.
            backup::copy_directory(&genuine_root, &drill.root).or_cannot("reset the backups")?;
            tried += 1;
        }
        drill.keeps_stray_files(&victim).await?;

        drill.is_refused(&stranger.setup, &stranger_node, "foreign_backup").await?;
        // Without records, only the manifest names the owner.
        fs::remove_dir_all(drill.root.join("lineage")).or_cannot("remove the records")?;
        fs::write(&manifest, "{").or_cannot("corrupt the manifest")?;
        drill.is_refused(&stranger.setup, &stranger_node, "manifest_invalid").await?;
        backup::copy_directory(&genuine_root, &drill.root).or_cannot("reset the backups")?;
        drill.replaced_host_is_refused(&owner).await?;
        Ok(drill.stage.conclude(tried))
    })
}

impl Drill {
    /// Prepares another host on the same prefix. Its key list is that of a rotation in progress.
    async fn host(&self) -> Result<Stage, CannotInject> {
        let mut config = backup::on_request(&self.root);
        config["backup"]["signing_key"] = json!([SIGNING_KEY, cases::PREVIOUS_KEY]);
        backup::host(NAME, &self.stage.options, &config).await
    }

    fn violated(&mut self, what: &str, finding: &str) {
        self.stage.report.violated_as("I9", format!("{what}: {finding}"));
    }

    /// Applies a case, boots on an empty volume, and undoes the case.
    async fn restore(
        &mut self,
        victim: &Stage,
        genuine: &Genuine,
        case: &Case,
    ) -> Result<(), CannotInject> {
        let restorable = match &case.expect {
            Expect::Restores(id) => Some(Backup::of(self.target.dump(id).await?)),
            Expect::Untouched(_) | Expect::Unfinished(_) => None,
        };
        backup::empty(&victim.subdirectory("data")?)?;
        let aside = self.stage.subdirectory("aside")?.join("object");
        case.apply(&aside).or_cannot(format_args!("inject {}", case.name))?;
        // The second boot finds the files that the first has left.
        for _ in 0..if matches!(case.expect, Expect::Unfinished(_)) { 2 } else { 1 } {
            let booted = backup::boot(&victim.setup).await?;
            let names = names(&victim.setup.store());
            let has = |name: &str| names.iter().any(|found| found == name);
            match (&case.expect, booted, &restorable) {
                (_, Ok(node), Some(backup)) => {
                    let dump = node.dump().await?;
                    backup.check_contained(&dump, &[], &case.name, &mut self.stage.report);
                }
                (_, Ok(_), None) => self.violated(&case.name, "the node booted"),
                (Expect::Untouched(code), Err(reason), _)
                    if reason.starts_with(code) && names.is_empty() => {}
                (Expect::Unfinished(code), Err(reason), _)
                    if reason.starts_with(code)
                        && has(MARKER)
                        && !(has("CURRENT") && *code == cases::CHECKSUM) => {}
                (expect, Err(reason), _) => {
                    let finding = format!("expected {expect:?}, got {reason:?} and {names:?}");
                    self.violated(&case.name, &finding);
                }
            }
        }
        if genuine.outside.exists() {
            self.violated(&case.name, "a file was written outside the store directory");
        }
        case.undo(&aside).or_cannot(format_args!("undo {}", case.name))
    }

    /// Checks that a restore does not replace database files that have lost their `CURRENT`.
    async fn keeps_stray_files(&mut self, victim: &Stage) -> Result<(), CannotInject> {
        backup::empty(&victim.subdirectory("data")?)?;
        let store = victim.setup.store();
        let written =
            fs::create_dir_all(&store).and_then(|()| fs::write(store.join("000007.sst"), "x"));
        written.or_cannot("write a stray file")?;
        let (reason, names) = (backup::boot(&victim.setup).await?.err(), names(&store));
        let is_refused =
            reason.as_ref().is_some_and(|it| it.starts_with("unrecognized_store_files"));
        if !is_refused || names != ["000007.sst"] {
            self.violated("a table without CURRENT", &format!("got {reason:?} and {names:?}"));
        }
        Ok(())
    }

    /// Starts a replacement while the owner still runs. The replacement takes the prefix over and keeps it.
    async fn replaced_host_is_refused(&mut self, owner: &Node) -> Result<(), CannotInject> {
        let replacement = self.host().await?;
        let node = backup::boot(&replacement.setup).await?.or_cannot("restore a replacement")?;
        for _ in 0..2 {
            if let Err(error) = backup::attempt(&node).await? {
                self.violated("the replacement", &format!("its backup failed: {error}"));
            }
            self.is_refused(&self.stage.setup.clone(), owner, "prefix_shared").await?;
        }
        Ok(())
    }

    /// Requests a backup that must fail with `code`, be logged and change no object.
    async fn is_refused(
        &mut self,
        setup: &NodeSetup,
        node: &Node,
        code: &str,
    ) -> Result<(), CannotInject> {
        let before = self.target.objects().await?;
        let result = backup::attempt(node).await?;
        if !result.as_ref().is_err_and(|last| last["error"] == code) {
            self.violated(code, &format!("the backup returned {result:?}"));
        } else if !logs_failure(setup, code).await {
            self.violated(code, "the refusal was not logged");
        }
        if self.target.objects().await? != before {
            self.violated(code, "the backup changed objects");
        }
        Ok(())
    }
}

/// Waits for the line, because the node writes its log in the background.
async fn logs_failure(setup: &NodeSetup, code: &str) -> bool {
    for _ in 0..200 {
        if setup.log().lines().any(|line| line.contains(code) && line.contains("backup failed")) {
            return true;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    false
}

/// Returns the names in a directory, which need not exist.
fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().display().to_string()).collect()
}
