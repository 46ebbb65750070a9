//! The files that `ankusa init` creates, and the absolute paths that its configuration names.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::super::node_user;
use crate::config::{SERVICE_DATA_DIR, is_of_service};

/// The permissions of a new directory and of a new file: for their owner only.
pub(super) const DIRECTORY_MODE: u32 = 0o700;
pub(super) const FILE_MODE: u32 = 0o600;

pub(super) struct FileLayout {
    config: PathBuf,
    pub(super) data_dir: PathBuf,
    /// Does not exist yet.
    pub(super) secrets_dir: PathBuf,
    /// The directory of a local object store.
    store_dir: Option<PathBuf>,
    /// The path and the contents of each secret's file.
    secrets: Vec<(PathBuf, String)>,
}

impl FileLayout {
    /// Chooses the paths for a new file at `config`. Creates nothing.
    pub(super) fn new(
        config: &Path,
        data_dir: Option<&Path>,
        store_dir: Option<PathBuf>,
    ) -> io::Result<Self> {
        let config = std::path::absolute(config)?;
        if exists(&config) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        // A path without these parts, such as one that ends in `..`, names a directory.
        let (Some(directory), Some(name)) = (config.parent(), config.file_name()) else {
            return Err(ErrorKind::AlreadyExists.into());
        };
        let config = directory.canonicalize()?.join(name);

        let data_dir = match data_dir {
            Some(given) => std::path::absolute(given)?,
            None => default_data_dir(&config),
        };
        let secrets_dir = unused_secrets_dir(&config);
        for path in [&data_dir, &secrets_dir].into_iter().chain(&store_dir) {
            check_nameable(path)?;
        }

        Ok(Self { config, data_dir, secrets_dir, store_dir, secrets: Vec::new() })
    }

    /// Whether the file is that of a service, which runs as its own user.
    pub(super) fn is_of_service(&self) -> bool {
        is_of_service(&self.config)
    }

    /// Whether the default path of the control socket is within the kernel's limit.
    pub(super) fn has_room_for_socket(&self) -> bool {
        let socket = self.data_dir.join("default/control.sock");
        std::os::unix::net::SocketAddr::from_pathname(socket).is_ok()
    }

    pub(super) fn warnings(&self) -> Vec<&'static str> {
        let mut warnings = Vec::new();
        if self.data_dir.join("default/store").exists() {
            warnings.push(
                "the data directory already has a store, which this node would open; for a separate node, change \
                 node.data_dir before the start",
            );
        }
        if !self.has_room_for_socket() {
            warnings.push(
                "the data directory's path is too long for the control socket, so `ankusa ctl` works only in the \
                 node's working directory; set control.socket to a short absolute path",
            );
        }
        if self.store_dir.as_deref().is_some_and(has_backups) {
            warnings.push(
                "the store already has backups, which the new backup-key cannot restore; to replace a host, use that host's \
                 configuration and secrets instead",
            );
        }
        warnings
    }

    /// Adds a secret, and returns its file.
    pub(super) fn add_secret(&mut self, name: &str, value: String) -> PathBuf {
        let path = self.secrets_dir.join(name);
        self.secrets.push((path.clone(), value));
        path
    }

    /// Creates the configuration with the contents `text` and the secrets, and runs `check`. A failure leaves none of them.
    pub(super) fn create<T>(
        &self,
        text: &str,
        check: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        // The node's user must own the new files, so switch to it before creating any.
        let new_store_dir = self.store_dir.as_deref().filter(|directory| !exists(directory));
        let mut new_paths = vec![self.config.clone(), self.secrets_dir.clone()];
        new_paths.extend(new_store_dir.map(Path::to_owned));
        node_user::switch(&self.data_dir.join("default/store"), None, &new_paths);

        DirBuilder::new().mode(DIRECTORY_MODE).create(&self.secrets_dir)?;
        if let Err(error) = self.create_secrets().and_then(|()| create_file(&self.config, text)) {
            // `create_file` removes its partial file, so any file at the configuration's path is not ours.
            let _ = fs::remove_dir_all(&self.secrets_dir);
            return Err(error);
        }

        // A failed check must not leave the store's directory either, so that comes last.
        let result = check().and_then(|checked| {
            if let Some(directory) = new_store_dir {
                create_store_dir(directory)?;
            }
            Ok(checked)
        });
        if result.is_err() {
            let _ = fs::remove_file(&self.config);
            let _ = fs::remove_dir_all(&self.secrets_dir);
        }
        result
    }

    fn create_secrets(&self) -> io::Result<()> {
        hide_from_git(&self.secrets_dir)?;
        for (path, value) in &self.secrets {
            create_file(path, &format!("{value}\n"))?;
        }
        File::open(&self.secrets_dir)?.sync_all()
    }
}

/// The secrets of an earlier file with this name are neither overwritten nor reused.
fn unused_secrets_dir(config: &Path) -> PathBuf {
    let mut directory = config.with_extension("secrets");
    let mut number = 1_u32;
    while exists(&directory) || directory == config {
        number += 1;
        directory = config.with_extension(format!("secrets-{number}"));
    }
    directory
}

/// Checks that a configuration can contain `path`.
pub(super) fn check_nameable(path: &Path) -> io::Result<()> {
    let is_special = |c: char| c.is_control() || matches!(c, '{' | '}');
    if path.to_str().is_none_or(|text| text.contains(is_special)) {
        return Err(io::Error::other(format!(
            "a configuration cannot name {}; use a UTF-8 path without braces and control characters",
            path.display()
        )));
    }
    Ok(())
}

/// Whether a local object store has backups: those of a single node, or of a peer one level below.
fn has_backups(store_dir: &Path) -> bool {
    let is_backed_up = |prefix: &Path| prefix.join("backup").exists();
    let mut entries = fs::read_dir(store_dir).into_iter().flatten().flatten();
    entries.any(|peer| is_backed_up(&peer.path())) || is_backed_up(store_dir)
}

/// Does not create the parent, whose absence suggests that its volume is not mounted.
fn create_store_dir(path: &Path) -> io::Result<()> {
    let created = DirBuilder::new().mode(DIRECTORY_MODE).create(path);
    let hidden = created.and_then(|()| hide_from_git(path));
    let synced = hidden.and_then(|()| File::open(path.join(".."))?.sync_all());
    synced.map_err(|error| io::Error::other(format!("cannot create {}: {error}", path.display())))
}

/// Makes Git ignore a new directory.
fn hide_from_git(directory: &Path) -> io::Result<()> {
    create_file(&directory.join(".gitignore"), "*\n")
}

/// Two files in one directory get separate stores, except those of the service, which has only one.
fn default_data_dir(config: &Path) -> PathBuf {
    if is_of_service(config) {
        SERVICE_DATA_DIR.into()
    } else if config.ends_with("ankusa.yml") {
        config.with_file_name("data")
    } else {
        config.with_extension("data")
    }
}

/// A dangling link exists too.
pub(super) fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

/// Creates the file for its owner only. Fails if the path exists.
fn create_file(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create_new(true).mode(FILE_MODE).open(path)?;
    file.write_all(text.as_bytes()).and_then(|()| file.sync_all()).inspect_err(|_| {
        // A partial file would block the next attempt.
        let _ = fs::remove_file(path);
    })
}

#[cfg(test)]
#[test]
fn the_data_is_next_to_the_file_except_for_a_service() {
    for (config, data_dir) in [
        ("/srv/hooks/ankusa.yml", "/srv/hooks/data"),
        ("/srv/hooks/second.yml", "/srv/hooks/second.data"),
        ("/etcetera/ankusa.yml", "/etcetera/data"),
        ("/etc/ankusa/ankusa.yml", "/var/lib/ankusa"),
    ] {
        assert_eq!(default_data_dir(Path::new(config)), Path::new(data_dir));
    }
}
