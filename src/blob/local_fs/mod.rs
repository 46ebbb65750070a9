//! Objects as files below a folder of this host ("BlobStore.LocalFS"): the default.
//!
//! * A write goes into `<key>.tmp.<number>` beside its place, is fsynced, renamed, and the folder is fsynced; so is each
//!   folder above it, once, unless it is known to be on the disk. Readers see the old object or the new one.
//! * `put_if_absent` renames without replacing, in one step of the kernel; where the file system has no such step, it
//!   makes a hard link; where it has none of those either, it looks first, and one process should write.
//! * A file that a crash left unfinished is never listed and is removed when a store is opened on the folder. Which
//!   those are is not told by a clock: a writer holds a lock (`flock`) on its file until the file is in its place or
//!   gone, and a kernel gives up the locks of those that die. So a file that can be locked is nobody's.
//! * No key leads out of the folder: [`BlobKey`] has no `..`, and no symbolic link below the root is followed, listed or
//!   replaced: it is an error. The root itself may be one.
//! * The root is made at the first call, and never again: when a disk is no longer mounted, nothing is written beside it.
//! * A disk that does not answer is waited for until the deadline of a call; there is none unless the caller has one.
//!   What it does afterwards it does all the same, whole.
//! * Directories that become empty stay and are never listed. Only a backup's own directory is removed.
//!
//! What the system answers comes to the following; nothing is tried again here, for a POSIX error does not pass by itself.
//!
//! | | |
//! |---|---|
//! | `ENOENT`, and a folder or an object in the way of a read | `not_found` |
//! | `EACCES`, `EPERM` | `forbidden` |
//! | `EROFS`, `EISDIR`, `ENOTDIR`, `ELOOP`, `ENAMETOOLONG`, `EFBIG`, `EINVAL` | `misconfigured` |
//! | `ENOSPC`, `EDQUOT`, `EIO` and the rest, and a root that is gone | `transport` |

use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use ankusa_actors::ports::{
    Blob, BlobBody, BlobEntry, BlobError, BlobKey, BlobListing, BlobMeta, BlobPage, BlobScope,
    GET_MAX_BYTES, MultipartConditions, is_range_asked,
};
use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout_at};
use tracing::{info, warn};

use super::spec_error::BlobSpecError;
use super::transport::World;
use folder::Folder;
use place::Place;

mod folder;
mod listing;
mod mounted;
mod object;
mod place;
mod root;
mod sweep;
mod unfinished;
mod write;

/// The number of names on a page of a listing.
const PAGE_NAMES: usize = 1_000;

/// Where the objects are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalFsSpec {
    pub root: PathBuf,
}

/// The store `spec` speaks of. The disk is not touched before the first call.
///
/// # Errors
/// There is no root.
pub fn open(
    spec: &LocalFsSpec,
    _scope: BlobScope,
    _world: &World,
) -> Result<Arc<dyn Blob>, BlobSpecError> {
    if spec.root.as_os_str().is_empty() {
        return Err(BlobSpecError::new("root", "must not be empty"));
    }
    Ok(Arc::new(LocalFs::new(spec)))
}

/// A folder of objects.
pub struct LocalFs {
    place: Arc<Place>,
    opened: OnceCell<()>,
    must_exist: bool,
}

impl LocalFs {
    pub fn new(spec: &LocalFsSpec) -> Self {
        Self {
            place: Arc::new(Place::new(spec.root.clone())),
            opened: OnceCell::new(),
            must_exist: false,
        }
    }

    /// A store whose root is never created: every call fails until the root exists and its volume is mounted.
    pub fn existing(spec: &LocalFsSpec) -> Self {
        Self { must_exist: true, ..Self::new(spec) }
    }

    pub fn root(&self) -> &Path {
        &self.place.root
    }

    /// Makes the root, if there is none, and has what crashes left there removed: beside everything else, for a folder
    /// can be large.
    async fn opened(&self, deadline: Option<Instant>) -> Result<(), BlobError> {
        let open = async || {
            let place = Arc::clone(&self.place);
            let prepare = if self.must_exist { mounted::check } else { root::make };
            blocking(deadline, move || prepare(&place.root)).await?;
            let place = Arc::downgrade(&self.place);
            drop(tokio::task::spawn_blocking(move || sweep(&place)));
            Ok::<(), BlobError>(())
        };
        self.opened.get_or_try_init(open).await.copied()
    }

    async fn at<T: Send + 'static>(
        &self,
        deadline: Option<Instant>,
        work: impl FnOnce(&Place) -> Result<T, BlobError> + Send + 'static,
    ) -> Result<T, BlobError> {
        self.opened(deadline).await?;
        let place = Arc::clone(&self.place);
        blocking(deadline, move || work(&place)).await
    }
}

/// Removes what crashes left, until there is no store any more that wants it.
fn sweep(place: &Weak<Place>) {
    let Some(root) = place.upgrade().map(|place| place.root.clone()) else { return };
    let swept = Folder::root(&root).and_then(|folder| sweep::sweep(&folder, place));
    match swept {
        Ok(0) => {}
        Ok(files) => {
            info!(root = %root.display(), files, "removed what unfinished writes had left")
        }
        Err(error) => {
            warn!(root = %root.display(), %error, "cannot remove what unfinished writes have left");
        }
    }
}

fn in_time(deadline: Option<Instant>) -> Result<(), BlobError> {
    match deadline {
        Some(deadline) if Instant::now() >= deadline => Err(BlobError::Deadline),
        Some(_) | None => Ok(()),
    }
}

/// Waits for the disk, not past `deadline`: what it does later it does all the same.
async fn blocking<T: Send + 'static>(
    deadline: Option<Instant>,
    work: impl FnOnce() -> Result<T, BlobError> + Send + 'static,
) -> Result<T, BlobError> {
    in_time(deadline)?;
    let working = tokio::task::spawn_blocking(work);
    let done = match deadline {
        None => working.await,
        Some(deadline) => match timeout_at(deadline, working).await {
            Ok(done) => done,
            Err(_) => return Err(BlobError::Deadline),
        },
    };
    // It is cancelled with the runtime alone.
    done.unwrap_or_else(|error| Err(BlobError::Transport(error.to_string())))
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl Blob for LocalFs {
    async fn put(
        &self,
        key: &BlobKey,
        body: BlobBody,
        deadline: Option<Instant>,
    ) -> Result<(), BlobError> {
        self.replace(key, &body, &|| deadline).await
    }

    async fn put_in_steps(
        &self,
        key: &BlobKey,
        body: BlobBody,
        step_limit: Duration,
    ) -> Result<(), BlobError> {
        self.replace(key, &body, &|| Instant::now().checked_add(step_limit)).await
    }

    async fn put_if_absent(
        &self,
        key: &BlobKey,
        body: BlobBody,
        deadline: Option<Instant>,
    ) -> Result<(), BlobError> {
        self.create(key, &body, &|| deadline).await
    }

    async fn put_if_absent_in_steps(
        &self,
        key: &BlobKey,
        body: BlobBody,
        step_limit: Duration,
    ) -> Result<(), BlobError> {
        self.create(key, &body, &|| Instant::now().checked_add(step_limit)).await
    }

    async fn probe_multipart_create(
        &self,
        _key: &BlobKey,
        _deadline: Option<Instant>,
    ) -> Result<MultipartConditions, BlobError> {
        Ok(MultipartConditions::NotUsed)
    }

    async fn get(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<Bytes, BlobError> {
        let named = key.clone();
        let read = move |place: &Place| {
            let object = place.object(&named)?.ok_or(BlobError::NotFound)?;
            if object.bytes() > GET_MAX_BYTES {
                return Err(BlobError::too_much());
            }
            object.read(0, object.bytes(), &named)
        };
        self.at(deadline, read).await
    }

    async fn get_range(
        &self,
        key: &BlobKey,
        offset: u64,
        length: u64,
        deadline: Option<Instant>,
    ) -> Result<Bytes, BlobError> {
        if !is_range_asked(length)? {
            return Ok(Bytes::new());
        }
        let named = key.clone();
        let read = move |place: &Place| {
            let object = place.object(&named)?.ok_or(BlobError::NotFound)?;
            object.read(offset, length, &named)
        };
        self.at(deadline, read).await
    }

    /// On the disk when it returns: an object that came back would be nobody's.
    async fn delete(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<(), BlobError> {
        let named = key.clone();
        self.at(deadline, move |place| place.delete(&named)).await
    }

    async fn list(
        &self,
        prefix: &str,
        deadline: Option<Instant>,
    ) -> Result<Vec<BlobEntry>, BlobError> {
        let query = BlobListing { prefix: prefix.to_owned(), ..BlobListing::default() };
        let list = move |place: &Place| listing::page(&place.root()?, &query, usize::MAX, deadline);
        Ok(self.at(deadline, list).await?.entries)
    }

    async fn head(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<BlobMeta, BlobError> {
        let named = key.clone();
        let head =
            move |place: &Place| Ok(place.object(&named)?.ok_or(BlobError::NotFound)?.meta());
        self.at(deadline, head).await
    }

    async fn get_range_of(
        &self,
        key: &BlobKey,
        version: &str,
        offset: u64,
        length: u64,
        deadline: Option<Instant>,
    ) -> Result<Bytes, BlobError> {
        if !is_range_asked(length)? {
            return Ok(Bytes::new());
        }
        let (named, version) = (key.clone(), version.to_owned());
        let read = move |place: &Place| {
            let object = place.object(&named)?.ok_or(BlobError::NotFound)?;
            if object.meta().version != Some(version) {
                return Err(BlobError::replaced(&named));
            }
            object.read(offset, length, &named)
        };
        self.at(deadline, read).await
    }

    async fn list_page(
        &self,
        query: &BlobListing,
        deadline: Option<Instant>,
    ) -> Result<BlobPage, BlobError> {
        let query = query.clone();
        self.at(deadline, move |place| listing::page(&place.root()?, &query, PAGE_NAMES, deadline))
            .await
    }
}
