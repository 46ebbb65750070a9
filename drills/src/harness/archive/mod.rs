//! Shared by the drills that run the archive: its configuration, and reading its bucket without the node.

pub mod memory_s3;
pub mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ankusa_drills_check::{Bucket, Digest};
use futures_util::TryStreamExt;
use object_store::aws::AmazonS3;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use serde_json::{Value, json};

use self::memory_s3::Objects;
use crate::harness::drill::{CannotInject, DrillOptions, OrCannot, Report};
use crate::harness::node::Node;
use crate::harness::scratch::Scratch;
use crate::harness::seaweedfs::SeaweedFs;
use crate::harness::stage::{AGAIN_WITHIN, Stage};

/// The name of the drilled node in the archive.
pub const NODE: &str = "drilled";

/// The number of hooks that [`fill`] sends before each flush.
const HOOKS_PER_FLUSH: u64 = 8;

/// Configures all three roles, with segments that roll several times per second, both by size and by time.
#[must_use]
pub fn rolling() -> Value {
    json!({
        "node": {"roles": ["edge", "dispatch", "storage"]},
        "archive": true,
        "intake": {"node_id": NODE},
        "storage": {"roll_bytes": 128 << 10, "roll_ms": 100, "interval_ms": 20},
    })
}

/// Configures a directory as the bucket.
#[must_use]
pub fn in_directory(root: &Path) -> Value {
    json!({"archive": true, "storage": {"type": "local", "local": {"root": root}}})
}

/// Starts the stage's node on the bucket in `config`, and has it archive at least this many segments. Returns the running
/// node and the checked bucket.
///
/// # Errors
/// The node does not start, or does not archive.
pub async fn fill(
    stage: &mut Stage,
    config: &Value,
    segments: usize,
) -> Result<(Node, Bucket), CannotInject> {
    stage.setup = stage.setup.clone().with_config(&rolling())?.with_config(config)?;
    let node = stage.setup.start().await.or_cannot("start the node")?;
    for _ in 0..segments {
        stage.send(4, HOOKS_PER_FLUSH).await;
        routes::job(&node, "flush").await?.or_cannot("flush the archive")?;
    }
    stage.drain_and_judge(&node, "after filling the bucket").await?;
    let bucket = stage.archive.as_ref().map(|archive| archive.bucket.clone()).unwrap_or_default();
    if bucket.segments.len() < segments {
        return Err(CannotInject(format!("cannot fill the bucket: {}", stage.report)));
    }
    Ok((node, bucket))
}

/// Starts another node with this name on an empty volume and the bucket in `config`. The stage holds its files.
///
/// # Errors
/// The node does not start.
pub async fn on_empty_volume(
    options: &DrillOptions,
    config: &Value,
    name: &str,
) -> Result<(Stage, Node), CannotInject> {
    let mut stage = Stage::plain("empty volume", options, Scratch::in_memory()?).await?;
    let setup = stage.setup.clone().with_config(&rolling())?.with_config(config)?;
    stage.setup = setup.with_config(&json!({"intake": {"node_id": name}}))?;
    let node = stage.setup.start().await.or_cannot("start a node on an empty volume")?;
    Ok((stage, node))
}

/// Waits for a node under load to archive more hooks without being asked to. Returns whether it did.
///
/// # Errors
/// The node does not respond.
pub async fn resumes(node: &Node) -> Result<bool, CannotInject> {
    let archived =
        async || node.series().await.map(|series| series.sum("ankusa_compact_records_total", &[]));
    let (began, before) = (Instant::now(), archived().await?);
    while began.elapsed() < AGAIN_WITHIN {
        tokio::time::sleep(Duration::from_millis(50)).await;
        if archived().await? > before {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Keeps the checker's view of a bucket up to date.
pub struct BucketReader {
    pub bucket: Bucket,
    source: Source,
}

enum Source {
    /// With the inode, size and modification time of each file, so that a long drill reads a file only once.
    Directory(PathBuf, BTreeMap<String, (u64, u64, i64, i64)>),
    Memory(Objects),
    /// With the listed metadata of each object, for the same purpose.
    Server(AmazonS3, BTreeMap<String, ObjectMeta>),
}

impl BucketReader {
    #[must_use]
    pub fn of_directory(root: &Path) -> Self {
        Self::of(Source::Directory(root.to_owned(), BTreeMap::new()))
    }

    #[must_use]
    pub fn of_memory(objects: Objects) -> Self {
        Self::of(Source::Memory(objects))
    }

    /// # Errors
    /// No client of the server can be built.
    pub fn of_server(server: &SeaweedFs) -> Result<Self, CannotInject> {
        Ok(Self::of(Source::Server(server.client()?, BTreeMap::new())))
    }

    fn of(source: Source) -> Self {
        Self { bucket: Bucket::default(), source }
    }

    /// Reads the bucket, which no node may be writing to.
    ///
    /// # Errors
    /// The bucket cannot be read.
    pub async fn read(&mut self) -> Result<(), CannotInject> {
        let mut keys = BTreeSet::new();
        match &mut self.source {
            Source::Directory(root, stamps) => {
                for key in files(root, "").or_cannot("list the bucket")? {
                    let path = root.join(&key);
                    let file = path.metadata().or_cannot("read the bucket")?;
                    let stamp = (file.ino(), file.size(), file.mtime(), file.mtime_nsec());
                    if stamps.insert(key.clone(), stamp) != Some(stamp) {
                        self.bucket.update(&key, &fs::read(path).or_cannot("read the bucket")?);
                    }
                    keys.insert(key);
                }
            }
            Source::Memory(objects) => {
                for (key, bytes) in objects.all() {
                    self.bucket.update(&key, &bytes);
                    keys.insert(key);
                }
                self.bucket.faults.extend(objects.take_faults());
            }
            Source::Server(client, stamps) => {
                let listed = client.list(Some(&"archive".into())).try_collect::<Vec<_>>().await;
                for object in listed.or_cannot("list the bucket")? {
                    let read = async { client.get(&object.location).await?.bytes().await };
                    let key = object.location.to_string();
                    if stamps.get(&key) != Some(&object) {
                        self.bucket.update(&key, &read.await.or_cannot("read the bucket")?);
                        stamps.insert(key.clone(), object.clone());
                    }
                    keys.insert(key);
                }
            }
        }
        self.bucket.check_present(|key| keys.contains(key));
        Ok(())
    }

    /// Adds the size of the archive to a report.
    pub fn count(&self, report: &mut Report) {
        let segments = self.bucket.segments.keys();
        report.count("segments", segments.len());
        report.count("archived", segments.map(|stem| self.bucket.hooks_in(stem)).sum::<u64>());
    }
}

/// Returns the id and the body's digest of the first and the last hook of a segment.
#[must_use]
pub fn ends(bucket: &Bucket, stem: &str) -> Vec<(String, Digest)> {
    let frames = bucket.segments.get(stem).map_or(&[][..], |segment| &segment.frames);
    let ends = frames.first().into_iter().chain(frames.last());
    ends.map(|(_, hook)| (hook.id.clone(), hook.body)).collect()
}

/// Returns the keys below a directory, without the temporary files of interrupted writes.
fn files(root: &Path, directory: &str) -> io::Result<Vec<String>> {
    let mut keys = Vec::new();
    for entry in fs::read_dir(root.join(directory))? {
        let entry = entry?;
        let key = format!("{directory}{}", entry.file_name().display());
        if entry.file_type()?.is_dir() {
            keys.extend(files(root, &format!("{key}/"))?);
        } else if !key.contains(".tmp.") {
            keys.push(key);
        }
    }
    Ok(keys)
}
