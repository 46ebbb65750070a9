//! The backups in one object store, read without the node.

use std::collections::BTreeMap;
use std::path::Path;

use ankusa_drills_check::{Digest, Dump};
use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::local::LocalFileSystem;
use object_store::{ObjectStore, ObjectStoreExt};
use serde::Deserialize;

use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::reader::Reader;
use crate::harness::scratch::Scratch;
use crate::harness::seaweedfs::SeaweedFs;

/// The key of the object that names the latest backup.
pub const LATEST: &str = "backup/LATEST";

/// Returns the key of a backup's manifest.
#[must_use]
pub fn manifest_key(id: &str) -> String {
    format!("backup/{id}/manifest.json")
}

/// A file of a manifest.
#[derive(Deserialize)]
pub struct File {
    pub key: String,
    pub name: String,
    pub size: usize,
    sha256: String,
}

#[derive(Deserialize)]
struct Manifest {
    files: Vec<File>,
}

/// An object store that holds backups.
pub struct Target(Box<dyn ObjectStore>);

/// Every method fails if an object cannot be read or does not match its manifest.
#[allow(clippy::missing_errors_doc)]
impl Target {
    pub fn of_directory(root: &Path) -> Result<Self, CannotInject> {
        Ok(Self(Box::new(LocalFileSystem::new_with_prefix(root).or_cannot("open the backups")?)))
    }

    pub fn of_server(server: &SeaweedFs) -> Result<Self, CannotInject> {
        Ok(Self(Box::new(server.client()?)))
    }

    /// Returns the size and the modification time in microseconds of every backup object, by key.
    pub async fn objects(&self) -> Result<BTreeMap<String, (u64, i64)>, CannotInject> {
        let listed = self.0.list(Some(&"backup".into())).map_ok(|object| {
            (object.location.to_string(), (object.size, object.last_modified.timestamp_micros()))
        });
        listed.try_collect().await.or_cannot("list the backups")
    }

    /// Deletes every backup object.
    pub async fn clear(&self) -> Result<(), CannotInject> {
        for key in self.objects().await?.into_keys() {
            self.0.delete(&key.into()).await.or_cannot("delete a backup object")?;
        }
        Ok(())
    }

    /// Returns the id in `LATEST`.
    pub async fn latest(&self) -> Result<String, CannotInject> {
        Ok(String::from_utf8_lossy(&self.get(LATEST).await?).into_owned())
    }

    /// Returns the ids of the backups that have a manifest, newest first.
    pub async fn ids(&self) -> Result<Vec<String>, CannotInject> {
        let id = |key: String| Some(key.strip_circumfix("backup/", "/manifest.json")?.to_owned());
        Ok(self.objects().await?.into_keys().rev().filter_map(id).collect())
    }

    /// Returns the files that a backup's manifest lists.
    pub async fn files(&self, id: &str) -> Result<Vec<File>, CannotInject> {
        let manifest = serde_json::from_slice::<Manifest>(&self.get(&manifest_key(id)).await?);
        Ok(manifest.or_cannot(format_args!("parse the manifest of {id}"))?.files)
    }

    /// Downloads a backup, checks every file against the manifest, and returns the rows of its store.
    pub async fn dump(&self, id: &str) -> Result<Dump, CannotInject> {
        let scratch = Scratch::in_memory()?;
        let store = scratch.subdirectory("store")?;
        for File { key, name, size, sha256 } in self.files(id).await? {
            let bytes = self.get(&key).await?;
            if bytes.len() != size || Digest::of(&bytes).to_string() != sha256 {
                return Err(CannotInject(format!("{key} does not match the manifest of {id}")));
            }
            std::fs::write(store.join(name), bytes).or_cannot("write a file of a backup")?;
        }
        Reader::new(scratch.path()).dump(&store).or_cannot(format_args!("open backup {id}"))
    }

    async fn get(&self, key: &str) -> Result<Bytes, CannotInject> {
        let read = async { self.0.get(&key.into()).await?.bytes().await };
        read.await.or_cannot(format_args!("read {key}"))
    }
}
