//! Detects changed TLS files. librdkafka reads them only when a client is created.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ankusa_actors::model::sink_spec::SinkTls;

/// The files, with the times at which they were last modified. Both functions may block.
#[derive(Clone)]
pub(crate) struct TlsFiles(Vec<TlsFile>);

#[derive(Clone)]
struct TlsFile {
    path: PathBuf,
    /// `None` if the time could not be read.
    modified_at: Option<SystemTime>,
}

impl TlsFiles {
    /// Call it before the client is created.
    pub(crate) fn now(tls: Option<&SinkTls>) -> Self {
        let Some(tls) = tls else { return Self(Vec::new()) };
        let paths = [&tls.ca_file, &tls.cert_file, &tls.key_file].into_iter().flatten();
        Self(
            paths.map(|path| TlsFile { path: path.clone(), modified_at: modified(path) }).collect(),
        )
    }

    pub(crate) fn have_changed(&self) -> bool {
        self.0.iter().any(|file| modified(&file.path) != file.modified_at)
    }
}

fn modified(path: &Path) -> Option<SystemTime> {
    path.metadata().and_then(|file| file.modified()).ok()
}
