//! A client that is built again when its credentials have changed on disk.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;
use tracing::{info, warn};

use super::{CredentialFiles, Values};

use ankusa_actors::ports::lock;

/// The longest wait for the files, which may be on a network file system that hangs.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The occasions on which a client is built again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rebuild {
    OnChange,
    /// Also after every reload, for a client that reads a file itself, such as an AWS profile.
    OnReload,
    /// At every read.
    #[cfg_attr(not(feature = "redis"), allow(dead_code))]
    Always,
}

type Build<T> = dyn Fn(&Values) -> Result<Arc<T>, String> + Send + Sync;

/// The values in the files, and the client if one was built from them.
type Found<T> = Result<(Values, Option<Arc<T>>), String>;

/// A client, and the means to replace it. While the files are unusable, the previous client stays in effect.
pub(crate) struct Rotating<T: ?Sized> {
    files: Arc<CredentialFiles>,
    rebuild: Rebuild,
    build: Arc<Build<T>>,
    current: Mutex<Arc<T>>,
    /// The number of reloads before the last completed read.
    seen_reloads: AtomicU64,
    /// Whether a call has failed since the last read began.
    is_suspect: AtomicBool,
    reader: tokio::sync::Mutex<Reader<T>>,
}

struct Reader<T: ?Sized> {
    /// The credentials of the current client.
    values: Values,
    began: Option<Instant>,
    /// The read in progress, with the number of reloads before it. It outlives a caller that stops waiting, so a file
    /// system that hangs occupies one thread.
    pending: Option<(JoinHandle<Found<T>>, u64)>,
    /// The last error, which is logged once.
    error: Option<String>,
}

impl<T: ?Sized + Send + Sync + 'static> Rotating<T> {
    /// `first` has the credentials that the configuration was loaded with. `build` runs on a blocking thread.
    pub(crate) fn new(
        first: Arc<T>,
        files: CredentialFiles,
        rebuild: Rebuild,
        build: impl Fn(&Values) -> Result<Arc<T>, String> + Send + Sync + 'static,
    ) -> Self {
        let reader = Reader { values: files.loaded(), began: None, pending: None, error: None };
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
    pub(crate) async fn get(&self) -> Arc<T> {
        if self.is_stale() { self.reread().await } else { self.current() }
    }

    /// Reads the files, and returns the client that has their credentials. Concurrent callers share a read.
    pub(crate) async fn reread(&self) -> Arc<T> {
        let called = Instant::now();
        let read = async {
            let mut reader = self.reader.lock().await;
            loop {
                if let Some((task, reloads)) = &mut reader.pending {
                    let found = task.await.unwrap_or_else(|_| Err("the read failed".to_owned()));
                    let reloads = *reloads;
                    reader.pending = None;
                    self.adopt(&mut reader, found);
                    self.seen_reloads.store(reloads, Ordering::Relaxed);
                }
                if reader.began.is_some_and(|began| began >= called) {
                    return;
                }
                self.begin(&mut reader);
            }
        };
        let _ = timeout(READ_TIMEOUT, read).await;
        self.current()
    }

    fn begin(&self, reader: &mut Reader<T>) {
        self.is_suspect.store(false, Ordering::Relaxed);
        let reloads = self.files.reloads();
        let is_forced = match self.rebuild {
            Rebuild::OnChange => false,
            Rebuild::OnReload => reloads != self.seen_reloads.load(Ordering::Relaxed),
            Rebuild::Always => true,
        };
        let (files, build) = (Arc::clone(&self.files), Arc::clone(&self.build));
        let known = reader.values.clone();
        let read = move || {
            let values = files.read()?;
            let client = (is_forced || values != known).then(|| build(&values)).transpose()?;
            Ok((values, client))
        };
        reader.began = Some(Instant::now());
        reader.pending = Some((spawn_blocking(read), reloads));
    }

    fn adopt(&self, reader: &mut Reader<T>, found: Found<T>) {
        let key = self.files.section.trim_end_matches('.');
        match found {
            Ok((values, client)) => {
                if values != reader.values {
                    info!(key, "credential files have changed; using the new credentials");
                }
                (reader.values, reader.error) = (values, None);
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

    use super::super::Expand;
    use super::*;

    #[tokio::test]
    async fn files_are_read_after_a_failure_or_a_reload_and_only_a_usable_login_is_adopted() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let expand: Expand =
            Arc::new(|path| std::fs::read_to_string(path).map_err(|error| error.to_string()));
        let mut files = CredentialFiles::default();
        files.insert("sink.url", file.path().to_str().unwrap(), "redis://:a@one", &expand);
        let build = |values: &Values| Ok(Arc::<str>::from(values["url"].as_str()));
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
