//! Flipped bits, truncations and deletions in the segments, indexes and day manifests of a bucket at rest.
//!
//! One object at a time is corrupted and then restored. `verify` must name exactly that object, and `ankusa inspect` must
//! reject a corrupt segment or index. A fetch returns the exact body or names the object; it never returns other bytes or
//! "not found". Two nodes fetch: the writer through its catalogue, and one on an empty volume through the day scan.
//!
//! The objects of a backup and claim packs follow; see [`backups`] and [`packs`].

mod backups;
mod packs;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Stdio;

use ankusa_drills_check::archive::{MANIFEST, objects};
use ankusa_drills_check::{Bucket, Digest};
use ankusa_drills_replay::Rng;
use serde_json::json;

use crate::harness::archive::routes::{Fetched, bad_objects, fetch, job};
use crate::harness::archive::{self, BucketReader};
use crate::harness::backup;
use crate::harness::drill::{CannotInject, DrillOptions, OrCannot, Report};
use crate::harness::node::{self, Node};
use crate::harness::scratch::Scratch;
use crate::harness::stage::{Stage, on_a_runtime};

const NAME: &str = "flip_objects";

const SEGMENTS: usize = 4;

/// The default number of random corruptions, which follow the fixed ones.
const RANDOM: u64 = 500;

/// Bytes of a segment's header. An index's is one shorter.
const HEADER_BYTES: usize = 12;

const EXTENSIONS: [&str; 3] = [".seg", ".idx", MANIFEST];

#[derive(Clone, Copy, Debug)]
enum Corruption {
    Flip { at: usize, bit: u64 },
    Truncate { to: usize },
    Delete,
}

struct Drill<'a> {
    root: &'a Path,
    bucket: Bucket,
    writer: &'a Node,
    reader: &'a Node,
    /// The number of times that `verify` returned each reason.
    reasons: BTreeMap<String, u64>,
}

/// Runs the drill.
///
/// # Errors
/// The drill could not inject its faults.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    on_a_runtime(async {
        let mut stage = Stage::plain(NAME, options, Scratch::in_memory()?).await?;
        let root = stage.subdirectory("bucket")?;
        let config = archive::in_directory(&root);
        let backups = stage.subdirectory("backups")?;
        stage.setup = stage.setup.clone().with_config(&backup::on_request(&backups))?;
        stage.archive = Some(BucketReader::of_directory(&root));
        let (writer, bucket) = archive::fill(&mut stage, &config, SEGMENTS).await?;
        let (_volume, reader) = archive::on_empty_volume(options, &config, "reader").await?;
        let stems = Vec::from_iter(bucket.segments.keys().cloned());
        let reasons = BTreeMap::new();
        let mut drill = Drill { root: &root, bucket, writer: &writer, reader: &reader, reasons };
        let headers = (0..HEADER_BYTES).map(|at| Corruption::Flip { at, bit: 1 });
        let fixed = headers.chain([Corruption::Truncate { to: 0 }, Corruption::Delete]);
        for (corruption, stem) in fixed.zip(stems.iter().cycle()) {
            for extension in EXTENSIONS {
                drill.corrupt(stem, extension, |_| corruption, &mut stage.report).await?;
            }
        }
        let mut cycles = 0;
        for extension in EXTENSIONS.into_iter().cycle() {
            let stem = stems.get(stage.rng.up_to(stems.len() - 1));
            let Some(stem) = stem.filter(|_| stage.goes_on(cycles, RANDOM)) else { break };
            cycles += 1;
            let draw = |bytes| draw(&mut stage.rng, bytes);
            drill.corrupt(stem, extension, draw, &mut stage.report).await?;
        }
        stage.report.count("reasons", json!(drill.reasons));
        backups::corrupt(&mut stage, &writer, &backups, cycles.div_ceil(2)).await?;
        packs::corrupt(&mut stage, cycles.div_ceil(2)).await?;
        stage.drain_and_judge(&writer, "at the end").await?;
        stage.stop(writer, "at the end").await?;
        Ok(stage.conclude(cycles))
    })
}

fn draw(rng: &mut Rng, bytes: usize) -> Corruption {
    let at = rng.up_to(bytes - 1);
    match rng.below(10) {
        bit @ 0..8 => Corruption::Flip { at, bit },
        _ => Corruption::Truncate { to: at },
    }
}

impl Corruption {
    fn apply(self, object: &[u8]) -> Option<Vec<u8>> {
        let mut object = object.to_vec();
        match self {
            Self::Flip { at, bit } => *object.get_mut(at)? ^= 1 << bit,
            Self::Truncate { to } => object.truncate(to),
            Self::Delete => return None,
        }
        Some(object)
    }

    /// Replaces the file of an object with its corrupt form, and returns that.
    fn write(self, path: &Path, object: &[u8]) -> Result<Option<Vec<u8>>, CannotInject> {
        let corrupt = self.apply(object);
        let written =
            corrupt.as_ref().map_or_else(|| fs::remove_file(path), |bytes| fs::write(path, bytes));
        written.or_cannot("corrupt an object")?;
        Ok(corrupt)
    }

    /// Returns the reasons that `verify` may give.
    fn reasons(self, extension: &str) -> &'static [&'static str] {
        match (self, extension) {
            (Self::Delete, _) => &["missing"],
            (_, MANIFEST) => &["bad_manifest", "manifest_mismatch", "unsupported_format"],
            (Self::Flip { at: 6, bit: 1.. }, _) => &["unsupported_format"],
            (Self::Flip { at: HEADER_BYTES.., .. }, _) => &["sha_mismatch"],
            (_, ".idx") => &["bad_index", "sha_mismatch", "truncated", "unsupported_format"],
            _segment => &["bad_magic", "sha_mismatch", "truncated", "unsupported_format"],
        }
    }
}

impl Drill<'_> {
    /// Corrupts a segment, its index or its manifest, checks the responses, and restores the object.
    async fn corrupt(
        &mut self,
        stem: &str,
        extension: &str,
        choose: impl FnOnce(usize) -> Corruption,
        report: &mut Report,
    ) -> Result<(), CannotInject> {
        let key = match stem.rsplit_once('/') {
            Some((directory, _)) if extension == MANIFEST => format!("{directory}/{MANIFEST}"),
            Some(_) | None => format!("{stem}{extension}"),
        };
        let path = self.root.join(&key);
        let intact = fs::read(&path).or_cannot("read an object")?;
        let corruption = choose(intact.len());
        let corrupt = corruption.write(&path, &intact)?;
        let mut violated =
            |what| report.violated_as("I8", format!("{key}, {corruption:?}: {what}"));

        // A manifest has no checksum: a change that keeps its meaning, such as a missing final newline, is harmless.
        let decoded = corrupt.as_deref().map(objects::manifest);
        let is_harmless = extension == MANIFEST && decoded == Some(objects::manifest(&intact));
        let verified = job(self.writer, "verify").await?;
        match verified.as_ref().map(bad_objects).as_deref() {
            Ok([]) if is_harmless => {}
            Ok([(bad, why)])
                if *bad == key && corruption.reasons(extension).contains(&why.as_str()) =>
            {
                *self.reasons.entry(why.clone()).or_default() += 1;
            }
            Ok(_) | Err(_) => violated(format!("verify returned {verified:?}")),
        }
        if extension != MANIFEST && inspects(&path).await? {
            violated("inspect exited 0".to_owned());
        }
        let hit = self.hook_at(stem, corruption).filter(|_| extension == ".seg");
        for (id, body) in archive::ends(&self.bucket, stem).into_iter().chain(hit.clone()) {
            for (name, node) in [("the writer", self.writer), ("the reader", self.reader)] {
                match fetch(node, &id).await? {
                    Fetched::Body(read) if read == body && hit != Some((id.clone(), body)) => {}
                    Fetched::Corrupt { key: named, .. }
                        if named == key && extension != MANIFEST => {}
                    wrong @ (Fetched::Body(_)
                    | Fetched::Corrupt { .. }
                    | Fetched::Unavailable
                    | Fetched::Other(_)) => {
                        violated(format!("fetching hook {id} from {name} returned {wrong:?}"));
                    }
                }
            }
        }
        fs::write(&path, intact).or_cannot("restore an object")
    }

    /// Returns the hook whose frame contains the flipped or first missing byte of a segment.
    fn hook_at(&self, stem: &str, corruption: Corruption) -> Option<(String, Digest)> {
        let (Corruption::Flip { at, .. } | Corruption::Truncate { to: at }) = corruption else {
            return None;
        };
        let at = u64::try_from(at).ok()?;
        let frames = &self.bucket.segments.get(stem)?.frames;
        let (_, hook) = frames.iter().find(|(frame, _)| frame.contains(&at))?;
        Some((hook.id.clone(), hook.body))
    }
}

/// Returns whether `ankusa inspect` accepts a file.
async fn inspects(path: &Path) -> Result<bool, CannotInject> {
    let program = std::env::current_exe().or_cannot("find this program")?;
    let mut inspect = tokio::process::Command::new(program);
    inspect.args([node::COMMAND, "inspect"]).arg(path).stdout(Stdio::null()).stderr(Stdio::null());
    match inspect.status().await.or_cannot("run inspect")?.code() {
        Some(0) => Ok(true),
        Some(1) => Ok(false),
        other => Err(CannotInject(format!("inspect {} ended with {other:?}", path.display()))),
    }
}
