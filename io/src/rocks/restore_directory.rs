//! The store directory during a restore.
//!
//! The marker `RESTORE-IN-PROGRESS` is durable before the first file is written, and `CURRENT` appears only after every
//! other file is durable. After a power cut, the directory is therefore in one of the states of [`Contents`], and a partial
//! restore is never opened as a database.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ankusa_actors::model::backup::{CURRENT, FileKind, Manifest, RestoredFrom, TargetName};
use ankusa_actors::ports::{KvError, RestoreDir, RestoreFile};
use async_trait::async_trait;
use bytes::Bytes;

use super::disk_space;
use super::open::blocking_io;
use super::probe::{create_synced, make_private, sync_directory};

pub const RESTORE_MARKER: &str = "RESTORE-IN-PROGRESS";

const MARKER_TEMPORARY: &str = "RESTORE-IN-PROGRESS.tmp";
const CURRENT_TEMPORARY: &str = "CURRENT.restored";
const SEAL: &str = "SEAL";

const MARKER_MAX_BYTES: u64 = 4_096;

/// The first line of a marker when no backup existed.
const FRESH: &str = "fresh";

/// The line of the marker while a fallback has not passed its checks, which need the database.
const UNCONFIRMED: &str = "confirmed=false\n";

/// The content of the marker: the backup's id or `fresh`, then `name=value` lines for the steps after the download.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoreMarker {
    /// `None` if no backup existed.
    pub backup: Option<String>,
    pub next_seq: Option<u64>,
    pub archive_node: Option<String>,
}

impl RestoreMarker {
    pub fn of(manifest: &Manifest) -> Self {
        Self {
            backup: Some(manifest.id.to_string()),
            next_seq: manifest.next_seq,
            archive_node: manifest.archive_node.clone(),
        }
    }

    fn encode(&self) -> String {
        let mut text = format!("{}\n", self.backup.as_deref().unwrap_or(FRESH));
        if let Some(seq) = self.next_seq {
            text += &format!("next_seq={seq}\n");
        }
        if let Some(node) = &self.archive_node {
            text += &format!("archive_node={node}\n");
        }
        text
    }

    fn decode(text: &str) -> Self {
        let first = text.lines().next().unwrap_or_default().trim();
        Self {
            backup: if first == FRESH { None } else { Some(first.escape_debug().to_string()) },
            next_seq: marker_value(text, "next_seq=").and_then(|seq| seq.parse().ok()),
            archive_node: marker_value(text, "archive_node=").map(str::to_owned),
        }
    }
}

/// Finds the line of a marker that starts with `prefix`, and returns the rest of that line.
fn marker_value<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    text.lines().find_map(|line| line.strip_prefix(prefix))
}

/// The state of a store directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Contents {
    /// No database files. The directory may not exist.
    Empty,
    Database,
    /// A database whose restore has not been completed by a boot.
    Restored(RestoreMarker),
    /// A restore that was interrupted before `CURRENT`, or before its fallback was confirmed.
    Interrupted(RestoreMarker),
    /// Database files with neither `CURRENT` nor a marker, sorted. They may be a corrupt store that is worth recovering.
    Unrecognized(Vec<String>),
}

impl Contents {
    /// # Errors
    /// The directory cannot be read.
    pub fn of(store: &Path) -> io::Result<Self> {
        let names = match file_names(store) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::Empty),
            names => names?,
        };
        let has_current = names.contains(CURRENT);

        if names.contains(RESTORE_MARKER) {
            let text = read_marker(store)?;
            let marker = RestoreMarker::decode(&text);
            return Ok(if has_current && !text.contains(UNCONFIRMED) {
                Self::Restored(marker)
            } else {
                Self::Interrupted(marker)
            });
        }
        if has_current {
            return Ok(Self::Database);
        }

        let data_files: Vec<_> = names.into_iter().filter(|name| is_store_data(name)).collect();
        Ok(if data_files.is_empty() { Self::Empty } else { Self::Unrecognized(data_files) })
    }
}

fn read_marker(store: &Path) -> io::Result<String> {
    let mut text = Vec::new();
    File::open(store.join(RESTORE_MARKER))?.take(MARKER_MAX_BYTES).read_to_end(&mut text)?;
    Ok(String::from_utf8_lossy_owned(text))
}

fn file_names(store: &Path) -> io::Result<BTreeSet<String>> {
    let name =
        |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    fs::read_dir(store)?.map(name).collect()
}

/// Whether a file holds rows, or proves that a store existed here.
fn is_store_data(name: &str) -> bool {
    let is_data = [".sst", ".blob", ".log"].iter().any(|extension| name.ends_with(extension));
    is_data || name.starts_with("MANIFEST-") || name == SEAL
}

/// A store directory that this process has locked for a restore. Cheap to clone.
#[derive(Clone)]
pub struct RestoreDirectory {
    path: PathBuf,
    spare_bytes: u64,
    /// The target that is being read.
    target: TargetName,
    /// Whether the operator named the backup.
    is_chosen: bool,
    /// Whether the marker has the line [`UNCONFIRMED`] until [`Self::confirm`].
    is_fallback: bool,
    _lock: Arc<File>,
}

impl RestoreDirectory {
    /// Creates the directory if necessary, locks it, and returns its contents.
    ///
    /// # Errors
    /// The file system's error, or another process is restoring into it.
    pub fn lock(path: &Path) -> io::Result<(Self, Contents)> {
        create_synced(path)?;
        let lock = File::open(path)?;
        // Any other error means that the file system has no locks.
        if let Err(TryLockError::WouldBlock) = lock.try_lock() {
            return Err(io::Error::other("another process is restoring into this directory"));
        }

        let contents = Contents::of(path)?;
        if matches!(contents, Contents::Empty) {
            make_private(path);
        }

        let directory = Self {
            path: path.to_owned(),
            spare_bytes: 0,
            target: TargetName::Primary,
            is_chosen: false,
            is_fallback: false,
            _lock: Arc::new(lock),
        };
        Ok((directory, contents))
    }

    /// Rejects a backup that would leave less than `spare_bytes` free on the disk.
    #[must_use]
    pub fn leaving_free(self, spare_bytes: u64) -> Self {
        Self { spare_bytes, ..self }
    }

    /// Returns a handle that records this origin in the marker.
    pub fn receiving(&self, target: TargetName, is_chosen: bool, is_fallback: bool) -> Self {
        Self { target, is_chosen, is_fallback, ..self.clone() }
    }

    /// Reads the origin from the marker; `None` for a new store.
    pub fn restored_from(&self) -> io::Result<Option<RestoredFrom>> {
        let text = read_marker(&self.path)?;
        let Some(backup) = RestoreMarker::decode(&text).backup else { return Ok(None) };
        let Ok(id) = backup.parse() else { return Ok(None) };

        let mut from = RestoredFrom::new(id);
        from.created_at_ms = marker_value(&text, "created_at_ms=").and_then(|ms| ms.parse().ok());
        from.is_chosen = marker_value(&text, "chosen=") == Some("true");
        if marker_value(&text, "target=") == Some(TargetName::Secondary.as_str()) {
            from.target = TargetName::Secondary;
        }
        Ok(Some(from))
    }

    /// Returns the marker for a restore of `manifest`, with the lines that [`Self::restored_from`] reads.
    fn marker_text(&self, manifest: &Manifest) -> String {
        format!(
            "{}created_at_ms={}\ntarget={}\nchosen={}\n{}",
            RestoreMarker::of(manifest).encode(),
            manifest.created_at_ms,
            self.target.as_str(),
            self.is_chosen,
            if self.is_fallback { UNCONFIRMED } else { "" }
        )
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Marks the directory for a new, empty store.
    ///
    /// # Errors
    /// The file system's error.
    pub async fn begin_fresh(&self) -> Result<(), KvError> {
        self.run(|path| mark_and_clear(path, &RestoreMarker::default().encode(), &BTreeSet::new()))
            .await
    }

    /// Turns the downloaded files into a database by publishing `CURRENT`.
    ///
    /// # Errors
    /// The file system's error.
    pub async fn commit(&self) -> Result<(), KvError> {
        self.run(|path| {
            // The names of the other files must be durable before `CURRENT` appears.
            sync_directory(path)?;
            if !super::canary::CURRENT_FIRST.is_on() {
                fs::rename(path.join(CURRENT_TEMPORARY), path.join(CURRENT))?;
            }
            sync_directory(path)
        })
        .await
    }

    /// Reverts [`Self::commit`] after the database failed a check.
    ///
    /// # Errors
    /// The file system's error.
    pub async fn revert(&self) -> Result<(), KvError> {
        self.remove(CURRENT).await
    }

    /// Records that a fallback has passed its checks.
    pub async fn confirm(&self) -> Result<(), KvError> {
        self.run(|path| write_marker(path, &read_marker(path)?.replace(UNCONFIRMED, ""))).await
    }

    /// Removes the marker: from now on this is an ordinary store.
    ///
    /// # Errors
    /// The file system's error.
    pub async fn finish(self) -> Result<(), KvError> {
        self.remove(RESTORE_MARKER).await
    }

    /// Deletes the database. At each moment, the directory has either all of it or the marker of an interrupted restore.
    pub async fn discard(self) -> Result<(), KvError> {
        self.run(|path| {
            let marker = RestoreMarker::default().encode() + UNCONFIRMED;
            write_marker(path, &marker)?;
            mark_and_clear(path, &marker, &BTreeSet::new())?;
            sync_directory(path)
        })
        .await?;
        self.finish().await
    }

    async fn remove(&self, name: &'static str) -> Result<(), KvError> {
        self.run(move |path| fs::remove_file(path.join(name)).and_then(|()| sync_directory(path)))
            .await
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, KvError> {
        let directory = self.clone();
        blocking_io("restore", move || work(&directory.path)).await
    }
}

/// Replaces the marker atomically and durably.
fn write_marker(path: &Path, marker: &str) -> io::Result<()> {
    let mut file = File::create(path.join(MARKER_TEMPORARY))?;
    file.write_all(marker.as_bytes())?;
    file.sync_all()?;
    fs::rename(path.join(MARKER_TEMPORARY), path.join(RESTORE_MARKER))?;
    sync_directory(path)
}

/// Writes the marker durably, then deletes the files of an earlier attempt except `keep`. Foreign files stay.
fn mark_and_clear(path: &Path, marker: &str, keep: &BTreeSet<String>) -> io::Result<()> {
    // The new marker must not confirm the database of an interrupted fallback.
    if path.join(CURRENT).exists() {
        fs::remove_file(path.join(CURRENT))?;
        sync_directory(path)?;
    }
    write_marker(path, marker)?;

    for name in file_names(path)?.difference(keep) {
        if is_store_data(name) || FileKind::of(name).is_some() || name == CURRENT_TEMPORARY {
            fs::remove_file(path.join(name))?;
        }
    }
    Ok(())
}

#[async_trait]
impl RestoreDir for RestoreDirectory {
    async fn begin(&self, manifest: &Manifest, keep: &BTreeSet<String>) -> Result<(), KvError> {
        let missing = manifest.files.iter().filter(|file| !keep.contains(&file.name));
        let needed = missing.fold(self.spare_bytes, |sum, file| sum.saturating_add(file.size));
        let marker = self.marker_text(manifest);
        let keep = keep.clone();

        self.run(move |path| {
            // Clear first, so that the space of an earlier attempt counts as free.
            mark_and_clear(path, &marker, &keep)?;
            let free = disk_space::measure(path, 0)?.usage.room.free_bytes;
            if free < needed {
                let why = format!("the restore needs {needed} free bytes, and the disk has {free}");
                return Err(io::Error::new(io::ErrorKind::StorageFull, why));
            }
            Ok(())
        })
        .await
    }

    async fn create(&self, name: &str) -> Result<Box<dyn RestoreFile>, KvError> {
        // `commit` gives `CURRENT` its real name.
        let is_deferred = name == CURRENT && !super::canary::CURRENT_FIRST.is_on();
        let name = if is_deferred { CURRENT_TEMPORARY } else { name }.to_owned();

        // A cancelled attempt may still be creating or writing a file of this name, so it is unlinked, not truncated.
        let file = self.run(move |path| {
            let _ = fs::remove_file(path.join(&name));
            File::create_new(path.join(name))
        });
        Ok(Box::new(RestoredFile(Arc::new(file.await?))))
    }
}

struct RestoredFile(Arc<File>);

#[async_trait]
impl RestoreFile for RestoredFile {
    async fn append(&mut self, chunk: Bytes) -> Result<(), KvError> {
        let file = Arc::clone(&self.0);
        blocking_io("restore", move || (&*file).write_all(&chunk)).await
    }

    async fn finish(&mut self) -> Result<(), KvError> {
        let file = Arc::clone(&self.0);
        blocking_io("restore", move || file.sync_all()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_marker_format_is_stable() {
        let (backup, archive_node) =
            (Some("01H47BDB4P04HMASW9NF6YY000".to_owned()), Some("a".to_owned()));
        let full = RestoreMarker { backup, next_seq: Some(7), archive_node };
        let full_text = "01H47BDB4P04HMASW9NF6YY000\nnext_seq=7\narchive_node=a\n";
        for (marker, text) in [(full, full_text), (RestoreMarker::default(), "fresh\n")] {
            assert_eq!((marker.encode().as_str(), &RestoreMarker::decode(text)), (text, &marker));
        }
    }

    #[tokio::test]
    async fn a_fallback_is_interrupted_until_it_is_confirmed() {
        let golden: serde_json::Value =
            serde_json::from_str(include_str!("../../../tests/golden/backup.json")).unwrap();
        let manifest = golden["unsigned_with_extensions"].as_str().unwrap();
        let manifest = Manifest::decode(manifest.as_bytes(), None).unwrap().manifest;
        let (dir, marker) = (tempfile::tempdir().unwrap(), RestoreMarker::of(&manifest));
        let directory = RestoreDirectory::lock(dir.path()).unwrap().0.receiving(
            TargetName::Primary,
            false,
            true,
        );
        directory.begin(&manifest, &BTreeSet::new()).await.unwrap();
        directory.create(CURRENT).await.unwrap();
        directory.commit().await.unwrap();
        assert_eq!(Contents::of(dir.path()).unwrap(), Contents::Interrupted(marker.clone()));
        directory.confirm().await.unwrap();
        assert_eq!(Contents::of(dir.path()).unwrap(), Contents::Restored(marker));
    }

    #[test]
    fn only_one_process_restores_into_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        let (_first, contents) = RestoreDirectory::lock(&dir.path().join("store")).unwrap();
        assert_eq!(contents, Contents::Empty);
        let error = RestoreDirectory::lock(&dir.path().join("store")).err().unwrap();
        assert_eq!(error.to_string(), "another process is restoring into this directory");
    }
}
