//! Detects changed TLS files. librdkafka reads them only when a client is created.

use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ankusa_actors::model::sink_spec::SinkTls;

/// The files, with the times at which they were last modified. Both functions may block.
#[derive(Clone)]
pub(crate) struct TlsFiles(Vec<(PathBuf, Option<SystemTime>)>);

impl TlsFiles {
    /// Call it before the client is created.
    pub(crate) fn now(tls: Option<&SinkTls>) -> Self {
        let paths = tls.into_iter().flat_map(|tls| [&tls.ca_file, &tls.cert_file, &tls.key_file]);
        Self(paths.flatten().map(|path| (path.clone(), modified(path))).collect())
    }

    pub(crate) fn have_changed(&self) -> bool {
        self.0.iter().any(|(path, then)| modified(path) != *then)
    }
}

fn modified(path: &Path) -> Option<SystemTime> {
    path.metadata().and_then(|file| file.modified()).ok()
}
