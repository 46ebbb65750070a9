//! A client that is built again when its credentials have changed on disk.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;
use tracing::{info, warn};

use super::{CredentialFiles, CredentialValues};

use ankusa_actors::ports::lock;

/// The longest wait for the files, which may be on a network file system that hangs.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The occasions on which a client is built again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Rebuild {
    OnChange,
    /// Also after every reload, for a client that reads a file itself, such as an AWS profile.
    OnReload,
    /// At every read.
    #[cfg_attr(not(feature = "redis"), allow(dead_code))]
    Always,
}

type Build<T> = dyn Fn(&CredentialValues) -> Result<Arc<T>, String> + Send + Sync;

/// The result of a successful read.
struct FreshCredentials<T: ?Sized> {
    values: CredentialValues,
    /// `None` if the current client stays.
    client: Option<Arc<T>>,
}

struct PendingRead<T: ?Sized> {
    task: JoinHandle<Result<FreshCredentials<T>, String>>,
    /// The number of reloads before the read began.
    reloads: u64,
}

/// A client, and the means to replace it. While the files are unusable, the previous client stays in effect.
pub struct Rotating<T: ?Sized> {
    files: Arc<CredentialFiles>,
    rebuild: Rebuild,
    build: Arc<Build<T>>,
    current: Mutex<Arc<T>>,
    /// The number of reloads before the last completed read.
    seen_reloads: AtomicU64,
    /// Whether a call has failed since the last read began.
    is_suspect: AtomicBool,
    reader: tokio::sync::Mutex<ReadState<T>>,
}

struct ReadState<T: ?Sized> {
    /// The credentials of the current client.
    values: CredentialValues,
    /// The start of the latest read.
    began: Option<Instant>,
    /// The read in progress. It outlives a caller that stops waiting, so a file system that hangs occupies one thread.
    pending: Option<PendingRead<T>>,
    /// The last error, which is logged once.
    error: Option<String>,
}

impl<T: ?Sized + Send + Sync + 'static> Rotating<T> {
    /// `first` has the credentials that the configuration was loaded with. `build` runs on a blocking thread.
    pub fn new(
        first: Arc<T>,
        files: CredentialFiles,
        rebuild: Rebuild,
        build: impl Fn(&CredentialValues) -> Result<Arc<T>, String> + Send + Sync + 'static,
    ) -> Self {
        let reader = ReadState { values: files.loaded(), began: None, pending: None, error: None };
        Self {
            seen_reloads: AtomicU64::new(files.reloads()),
            files: Arc::new(files),
            rebuild,
            build: Arc::new(build),
            current: Mutex::new(first),
            is_suspect: AtomicBool::new(false),
            reader: tokio::sync::Mutex::new(reader),
        }
    }

    pub(crate) fn current(&self) -> Arc<T> {
        Arc::clone(&lock(&self.current))
    }

    /// Whether the files must be read before the next use.
    pub(crate) fn is_stale(&self) -> bool {
        self.is_suspect.load(Ordering::Relaxed)
            || self.seen_reloads.load(Ordering::Relaxed) != self.files.reloads()
    }

    /// Records a failure of a caller that cannot wait for the files.
    pub(crate) fn suspect(&self) {
        self.is_suspect.store(true, Ordering::Relaxed);
    }

    /// Returns the client, after reading the files if it is stale.
    pub async fn get(&self) -> Arc<T> {
        if self.is_stale() { self.reread().await } else { self.current() }
    }

    /// Reads the files, and returns the client that has their credentials. Concurrent callers share a read.
    pub async fn reread(&self) -> Arc<T> {
        let _ = timeout(READ_TIMEOUT, self.complete_read_since(Instant::now())).await;
        self.current()
    }

    /// Waits for a read that began at `called` or later. An earlier one may have missed a change.
    async fn complete_read_since(&self, called: Instant) {
        let mut reader = self.reader.lock().await;
        loop {
            // The task stays in `pending` during the wait, so that the next caller finds it if this one is cancelled.
            if let Some(PendingRead { task, reloads }) = &mut reader.pending {
                let read = task.await.unwrap_or_else(|_| Err("the read failed".to_owned()));
                let reloads = *reloads;
                reader.pending = None;
                self.adopt(&mut reader, read);
                self.seen_reloads.store(reloads, Ordering::Relaxed);
            }

            if reader.began.is_some_and(|began| began >= called) {
                return;
            }
            self.begin(&mut reader);
        }
    }

    /// Starts to read the files, and to build a client if one is needed, on a blocking thread.
    fn begin(&self, reader: &mut ReadState<T>) {
        self.is_suspect.store(false, Ordering::Relaxed);
        let reloads = self.files.reloads();
        let is_forced = match self.rebuild {
            Rebuild::OnChange => false,
            Rebuild::OnReload => reloads != self.seen_reloads.load(Ordering::Relaxed),
            Rebuild::Always => true,
        };

        let files = Arc::clone(&self.files);
        let build = Arc::clone(&self.build);
        let known = reader.values.clone();
        let read = move || {
            let values = files.read()?;
            let client = if is_forced || values != known { Some(build(&values)?) } else { None };
            Ok(FreshCredentials { values, client })
        };
        reader.began = Some(Instant::now());
        reader.pending = Some(PendingRead { task: spawn_blocking(read), reloads });
    }

    fn adopt(&self, reader: &mut ReadState<T>, read: Result<FreshCredentials<T>, String>) {
        let key = self.files.section.trim_end_matches('.');
        match read {
            Ok(FreshCredentials { values, client }) => {
                if values != reader.values {
                    info!(key, "credential files have changed; using the new credentials");
                }
                reader.values = values;
                reader.error = None;
                if let Some(client) = client {
                    *lock(&self.current) = client;
                }
            }
            Err(error) if reader.error.as_ref() == Some(&error) => {}
            Err(error) => {
                warn!(key, %error, "cannot use the credential files; keeping the previous credentials");
                reader.error = Some(error);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::super::ExpandTemplate;
    use super::*;

    #[tokio::test]
    async fn files_are_read_after_a_failure_or_a_reload_and_only_a_usable_login_is_adopted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let expand: ExpandTemplate =
            Arc::new(|path| std::fs::read_to_string(path).map_err(|error| error.to_string()));
        let mut files = CredentialFiles::default();
        files.insert("sink.url", file.path().to_str().unwrap(), "redis://:a@one", &expand);
        let build = |values: &CredentialValues| Ok(Arc::<str>::from(values["url"].as_str()));
        let url =
            Rotating::new("redis://:a@one".into(), files.below("sink"), Rebuild::OnChange, build);

        std::fs::write(&file, "redis://:b@one").unwrap();
        assert_eq!(&*url.get().await, "redis://:a@one");
        url.suspect();
        assert_eq!(&*url.get().await, "redis://:b@one");
        std::fs::write(&file, "redis://user:c@one").unwrap();
        files.announce_reload();
        let third = url.get().await;
        assert_eq!((&*third, url.is_stale()), ("redis://user:c@one", false));
        for text in ["redis://user:c@one", "", "redis://:d@two", "redis://:d@one/2"] {
            std::fs::write(&file, text).unwrap();
            assert!(Arc::ptr_eq(&url.reread().await, &third), "{text}");
        }
    }
}
