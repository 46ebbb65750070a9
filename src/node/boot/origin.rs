//! Lets commands find a running node whose configuration file has been edited, and may no longer be valid.
//!
//! Each start records its file and its listeners in the instance directory. A command only guesses the data directory from
//! the file's text. The record confirms the guess, so a typing error never selects the node of another file.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::config::urls::reachable;
use crate::config::{
    self, Config, Environment, ORIGIN_FILE, Role, SERVICE_DATA_DIR, file_identity,
};
use crate::rocks;

/// Each start replaces the record, and a record that cannot be parsed is ignored.
#[derive(Deserialize, Serialize)]
pub(crate) struct Origin {
    file: PathBuf,
    pub(crate) socket: PathBuf,
    /// See [`ready_port`].
    pub(crate) port: Option<SocketAddr>,
}

/// Returns the port for a health check: the ingest port or, without the `edge` role, the admin port. `None` selects the
/// control socket. It replaces a port with TLS, because whether a command trusts the certificate is unrelated to the node's
/// health, and a port that may require the PROXY protocol.
pub(crate) fn ready_port(config: &Config) -> Option<SocketAddr> {
    let Config { http, admin, .. } = config;
    if config.has_role(Role::Edge) {
        let is_plain = http.tls.cert_file.is_none() && !http.proxy_protocol;
        is_plain.then(|| SocketAddr::new(reachable(http.ip), http.port))
    } else {
        let is_plain = admin.enabled && admin.tls.cert_file.is_none();
        is_plain.then(|| SocketAddr::new(reachable(admin.ip), admin.port))
    }
}

/// Writes the record. The control socket must already be bound.
pub(super) fn record(config: &Config, file: Option<&Path>) {
    let Some(file) = file.and_then(file_identity) else { return };
    let path = config.instance_dir().join(ORIGIN_FILE);

    let write = || -> io::Result<()> {
        let socket = std::path::absolute(config.control_socket())?;
        let bytes = serde_json::to_vec(&Origin { file, socket, port: ready_port(config) })?;
        // The old record may be another user's.
        let _ = fs::remove_file(&path);
        File::create_new(&path)?.write_all(&bytes)
    };
    if let Err(error) = write() {
        warn!(%error, path = %path.display(), "cannot record the listeners; while the configuration is invalid, commands need --socket");
    }
}

/// Lets a start from any directory find a store that an earlier release has left under the working directory.
pub(super) fn link_instance_dir(config: &Config) {
    let Some(link) = &config.node.instance_dir_of_file else { return };

    let create = || -> io::Result<()> {
        link.parent().map_or(Ok(()), rocks::create_synced)?;
        symlink(config.instance_dir().canonicalize()?, link)
    };
    if let Err(error) = create() {
        warn!(%error, path = %link.display(), "cannot link to the store, so a start in another directory would not find it; write an absolute node.data_dir");
    }
}

/// Returns the record of the node that runs from `file`, unless several nodes use that file.
pub(crate) fn find(file: &Path) -> Option<Origin> {
    let wanted = file_identity(file)?;
    let mut records = instance_dirs(file).into_iter().filter_map(|directory| {
        let path = directory.join(ORIGIN_FILE);
        let origin: Origin = serde_json::from_str(&config::read(&path).ok()?).ok()?;
        (origin.file == wanted).then_some((path, origin))
    });
    let (path, origin) = records.next()?;
    if records.next().is_some() {
        return None;
    }

    // A newer socket is that of a later process, which wrote no record.
    let modified = |path: &Path| path.metadata().and_then(|found| found.modified()).ok();
    if modified(&origin.socket)? > modified(&path)? {
        return None;
    }
    Some(origin)
}

/// Returns the directories in which a node that runs from `file` may have its record.
fn instance_dirs(file: &Path) -> BTreeSet<PathBuf> {
    // A pipe cannot be read twice.
    if file.exists() && !file.is_file() {
        return BTreeSet::new();
    }
    if let Ok(config) = Config::locate(file, &Environment::of_the_process()) {
        return [config.instance_dir()].into();
    }

    // The file is invalid, so any entry of any possible data directory may be the instance.
    let text = config::read(file).unwrap_or_default();
    let data_dirs = match std::env::var_os("ANKUSA_DATA_DIR") {
        Some(directory) if !directory.is_empty() => vec![directory.into()],
        Some(_) | None => guess_data_dirs(file, &text),
    };
    let mut directories = BTreeSet::new();
    for data_dir in data_dirs {
        let Ok(entries) = fs::read_dir(data_dir) else { continue };
        directories.extend(entries.flatten().filter_map(|entry| entry.path().canonicalize().ok()));
    }
    directories
}

/// Returns each word of the lines that may set `data_dir`, and the defaults.
fn guess_data_dirs(file: &Path, text: &str) -> Vec<PathBuf> {
    // Either half of `data_dir` may be misspelled.
    let lines = text.lines().filter(|line| line.contains("data") || line.contains("_dir"));
    let words = lines.flat_map(|line| line.split([':', ',', '{', '}', '"', '\'', '#']));
    let defaults = [Config::default().node.data_dir, SERVICE_DATA_DIR.into()];

    // A relative path is relative to the file, or else to the working directory.
    let paths = words.map(|word| PathBuf::from(word.trim())).chain(defaults);
    paths.flat_map(|path| [file.with_file_name(&path), path]).collect()
}
