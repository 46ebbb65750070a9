//! Corrupts the objects of a signed backup: `LATEST`, the manifest and the files. `verify` must fail, and a boot on an empty
//! volume must exit without a database, both with the reason that matches the corruption.

use std::fs;
use std::path::{Path, PathBuf};

use super::{Corruption, NAME, draw};
use crate::harness::backup;
use crate::harness::backup::target::{LATEST, Target, manifest_key};
use crate::harness::drill::{CannotInject, OrCannot, Report};
use crate::harness::node::Node;
use crate::harness::stage::Stage;

/// The files that get the fixed corruptions, by a part of their key. Random corruptions hit any object.
const KINDS: [&str; 5] = [LATEST, "manifest.json", ".sst", "MANIFEST-", "CURRENT"];

struct Drill<'a> {
    root: PathBuf,
    writer: &'a Node,
    replacement: Stage,
}

/// Takes a backup to `root`, and applies the fixed corruptions and this many random ones.
pub(super) async fn corrupt(
    stage: &mut Stage,
    writer: &Node,
    root: &Path,
    random: u64,
) -> Result<(), CannotInject> {
    let id = backup::take(writer).await?;
    let files = Target::of_directory(root)?.files(&id).await?;
    let files = files.into_iter().filter(|file| file.size > 0).map(|file| file.key);
    let keys: Vec<String> = files.chain([LATEST.to_owned(), manifest_key(&id)]).collect();
    let replacement = backup::host(NAME, &stage.options, &backup::on_request(root)).await?;
    let drill = Drill { root: root.to_owned(), writer, replacement };
    // The writer would repair each corruption with a new backup. A record that it cannot decode stops its backups, and
    // makes readers use LATEST.
    let fence = root.join("lineage/00000000001000000000.json");
    fs::write(&fence, "{}").or_cannot("write a record")?;
    let fixed =
        [Corruption::Flip { at: 0, bit: 1 }, Corruption::Truncate { to: 0 }, Corruption::Delete];
    for kind in KINDS {
        let key = keys.iter().find(|key| key.contains(kind));
        let key = key.ok_or_else(|| CannotInject(format!("the backup has no {kind}")))?;
        for corruption in fixed {
            drill.corrupt(key, |_| corruption, &mut stage.report).await?;
        }
    }
    for _ in 0..random {
        let Some(key) = keys.get(stage.rng.up_to(keys.len() - 1)) else { break };
        drill.corrupt(key, |bytes| draw(&mut stage.rng, bytes), &mut stage.report).await?;
    }
    stage.report.count("backup_objects", keys.len());
    fs::remove_file(fence).or_cannot("remove a record")?;
    backup::take(writer).await?;
    Ok(())
}

/// Returns the texts that the reason may start with.
fn reasons(key: &str, corruption: Corruption) -> &'static [&'static str] {
    match corruption {
        Corruption::Delete if key == LATEST => &["no_backup"],
        _ if key == LATEST => &["manifest_invalid: bad_id", "manifest_invalid: not_found"],
        _ if key.ends_with("manifest.json") => &["manifest_invalid"],
        Corruption::Flip { .. } => &["checksum_mismatch"],
        Corruption::Truncate { .. } => &["size_mismatch"],
        Corruption::Delete => &["download_failed"],
    }
}

impl Drill<'_> {
    /// Corrupts an object, checks the responses, and restores the object.
    async fn corrupt(
        &self,
        key: &str,
        choose: impl FnOnce(usize) -> Corruption,
        report: &mut Report,
    ) -> Result<(), CannotInject> {
        let path = self.root.join(key);
        let intact = fs::read(&path).or_cannot("read an object")?;
        let corruption = choose(intact.len());
        corruption.write(&path, &intact)?;
        let mut results = vec![("verify", backup::verify(self.writer).await?.pop())];
        // Without LATEST there is no backup to restore, and a node starts an empty store.
        if !matches!((key, corruption), (LATEST, Corruption::Delete)) {
            let Stage { setup, .. } = &self.replacement;
            backup::empty(&self.replacement.subdirectory("data")?)?;
            let reason = backup::boot(setup).await?.err();
            results
                .push(("the restore", reason.filter(|_| !setup.store().join("CURRENT").exists())));
        }
        for (what, reason) in results {
            let is_named =
                |it: &String| reasons(key, corruption).iter().any(|code| it.starts_with(code));
            if !reason.as_ref().is_some_and(is_named) {
                report.violated_as(
                    "I9",
                    format!("{key}, {corruption:?}: {what} returned {reason:?}"),
                );
            }
        }
        fs::write(&path, intact).or_cannot("restore an object")
    }
}
