//! Buffers a request body of any size. A small body stays in memory. A larger one goes to an unlinked file until it has
//! been forwarded, so that it neither occupies memory nor remains on disk after a crash.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ankusa_actors::ports::BlobBody;
use axum::body::Body;
use bytes::Bytes;
use http_body_util::BodyExt;
use rustix::fs::statvfs;
use tokio::io::AsyncWriteExt;

use crate::blob::file_source::FileSource;

/// Maximum size of a body that is kept in memory, in bytes.
const IN_MEMORY_MAX_BYTES: usize = 8 << 20;

/// Bytes written between two checks of the free disk space.
const CHECK_INTERVAL_BYTES: u64 = 8 << 20;

/// The directory for spool files, and the space that must stay free there.
#[derive(Clone, Debug)]
pub(crate) struct Spool {
    pub folder: PathBuf,
    /// Free space that hooks need, in bytes. A body that would leave less is rejected.
    pub leave_bytes: u64,
}

/// The reason that a body could not be buffered.
#[derive(Debug)]
pub(super) enum SpoolError {
    /// The body ended prematurely.
    Broken(String),
    /// The disk has too little free space.
    NoRoom,
    Disk(io::Error),
}

impl Spool {
    /// Reads `body` to its end, even if it cannot be buffered, because the client reads the response only after sending it.
    pub(super) async fn take(&self, mut body: Body) -> Result<BlobBody, SpoolError> {
        let buffered = self.buffer(&mut body).await;
        if matches!(buffered, Err(SpoolError::NoRoom | SpoolError::Disk(_))) {
            while let Some(Ok(_)) = body.frame().await {}
        }
        buffered
    }

    /// Keeps the body in memory, until it is too large for that.
    async fn buffer(&self, body: &mut Body) -> Result<BlobBody, SpoolError> {
        let mut pieces: Vec<Bytes> = Vec::new();
        let mut bytes = 0;
        while let Some(data) = next_piece(body).await? {
            bytes += data.len();
            pieces.push(data);
            if bytes > IN_MEMORY_MAX_BYTES {
                return self.buffer_in_file(pieces, body).await;
            }
        }
        Ok(BlobBody::of_pieces(pieces))
    }

    /// Writes the pieces `first`, and then the rest of `body`, to a file.
    async fn buffer_in_file(
        &self,
        first: Vec<Bytes>,
        body: &mut Body,
    ) -> Result<BlobBody, SpoolError> {
        self.check_free_space()?;
        let file = unlinked_file(&self.folder).map_err(SpoolError::Disk)?;
        let mut file = tokio::fs::File::from_std(file);
        for data in first {
            file.write_all(&data).await.map_err(SpoolError::Disk)?;
        }

        let mut unchecked_bytes = 0;
        while let Some(data) = next_piece(body).await? {
            file.write_all(&data).await.map_err(SpoolError::Disk)?;
            unchecked_bytes += u64::try_from(data.len()).unwrap_or(u64::MAX);
            if unchecked_bytes >= CHECK_INTERVAL_BYTES {
                unchecked_bytes = 0;
                self.check_free_space()?;
            }
        }

        file.flush().await.map_err(SpoolError::Disk)?;
        let source = FileSource::new(file.into_std().await).map_err(SpoolError::Disk)?;
        Ok(BlobBody::of_source(Arc::new(source)))
    }

    /// Checks that the disk has enough free space until the next check.
    fn check_free_space(&self) -> Result<(), SpoolError> {
        let disk = statvfs(&self.folder).map_err(|errno| SpoolError::Disk(errno.into()))?;
        let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        let needed_bytes = self.leave_bytes.saturating_add(2 * CHECK_INTERVAL_BYTES);
        if free_bytes < needed_bytes { Err(SpoolError::NoRoom) } else { Ok(()) }
    }
}

async fn next_piece(body: &mut Body) -> Result<Option<Bytes>, SpoolError> {
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| SpoolError::Broken(error.to_string()))?;
        if let Ok(data) = frame.into_data() {
            return Ok(Some(data));
        }
    }
    Ok(None)
}

/// Creates an unlinked file, which disappears when it is closed.
fn unlinked_file(folder: &Path) -> io::Result<File> {
    let path = folder.join(format!("spool-{:032x}", rand::random::<u128>()));
    let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path)?;
    fs::remove_file(&path)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use futures_util::stream;

    use super::*;

    fn chunks(count: u8) -> Body {
        let chunk = |n: u8| Ok::<_, io::Error>(Bytes::from(vec![n; 1 << 20]));
        Body::from_stream(stream::iter((0..count).map(chunk)))
    }

    #[tokio::test]
    async fn a_body_is_the_same_in_memory_and_in_a_file_and_no_file_is_left() {
        let folder = tempfile::tempdir().unwrap();
        let spool = Spool { folder: folder.path().to_owned(), leave_bytes: 0 };
        for count in [0, 1, 8, 9, 20] {
            let body = spool.take(chunks(count)).await.unwrap();
            assert_eq!(body.bytes(), u64::from(count) << 20);
            for n in 0..u64::from(count) {
                let piece = body.read(n << 20..(n + 1) << 20).await.unwrap();
                let found: Vec<u8> = piece.iter().flat_map(|piece| piece.to_vec()).collect();
                assert!(found.len() == 1 << 20 && found.iter().all(|b| u64::from(*b) == n), "{n}");
            }
            assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
        }
    }

    #[tokio::test]
    async fn a_file_that_would_take_what_hooks_need_is_not_made() {
        let folder = tempfile::tempdir().unwrap();
        let spool = Spool { folder: folder.path().to_owned(), leave_bytes: u64::MAX };
        assert!(spool.take(chunks(8)).await.is_ok());
        assert!(matches!(spool.take(chunks(9)).await, Err(SpoolError::NoRoom)));
    }

    #[tokio::test]
    async fn a_body_that_breaks_off_is_no_object() {
        let folder = tempfile::tempdir().unwrap();
        let spool = Spool { folder: folder.path().to_owned(), leave_bytes: 0 };
        for before in [0_u8, 10] {
            let whole = (0..before).map(|n| Ok(Bytes::from(vec![n; 1 << 20])));
            let broken = whole.chain([Err(io::Error::other("gone"))]);
            let taken = spool.take(Body::from_stream(stream::iter(broken))).await;
            assert!(matches!(taken, Err(SpoolError::Broken(_))), "{before}");
        }
    }
}
