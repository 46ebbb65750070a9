//! Finds the data directory of a file, so that neither a start nor a command depends on the working directory.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::file;
use crate::config::{Config, ConfigError, Environment};

const KEY: &str = "node.data_dir";

/// The default for a file under `/etc`.
pub(crate) const SERVICE_DATA_DIR: &str = "/var/lib/ankusa";

/// The file in an instance's directory in which each start records its configuration file and its listeners.
pub(crate) const ORIGIN_FILE: &str = "origin.v1.json";

/// Whether the configuration file at this absolute path belongs to a system service.
pub(crate) fn is_of_service(file: &Path) -> bool {
    file.starts_with("/etc")
}

/// Returns the absolute path of a configuration file. Resolves only the directory: an update may point the file's own symbolic
/// link elsewhere, as in Kubernetes.
pub(crate) fn file_identity(file: &Path) -> Option<PathBuf> {
    let file = std::path::absolute(file).ok()?;
    Some(file.parent()?.canonicalize().ok()?.join(file.file_name()?))
}

/// Makes a relative `node.data_dir` relative to `file`. `is_written` is whether the file has that key.
///
/// # Errors
/// Both that directory and the one under the working directory have a store. `config` then has the former.
pub(super) fn resolve(
    config: &mut Config,
    file: &Path,
    is_written: bool,
    environment: &Environment,
) -> Result<(), ConfigError> {
    let node = &mut config.node;
    if node.data_dir.is_absolute() || node.data_dir.as_os_str().is_empty() {
        return Ok(());
    }

    // A variable belongs to the shell that sets it, and a pipe or a descriptor has no directory.
    let is_variable = environment.override_within(&[KEY]).is_some();
    let is_descriptor = |file: &PathBuf| file.starts_with("/dev") || file.starts_with("/proc");
    let file = file_identity(file).filter(|file| !is_variable && !is_descriptor(file));
    let Some((file, directory)) = file.as_deref().and_then(|file| Some((file, file.parent()?)))
    else {
        node.follows_working_directory = true;
        return Ok(());
    };

    let of_file = if !is_written && is_of_service(file) {
        PathBuf::from(SERVICE_DATA_DIR)
    } else if std::env::current_dir().is_ok_and(|working| working == directory) {
        // The relative path leaves more of a socket's 107 bytes.
        return Ok(());
    } else {
        directory.join(&node.data_dir).components().collect()
    };

    // Earlier releases created the store under the working directory. A start then links to it from the directory of the file.
    let [working, own] = [&node.data_dir, &of_file].map(|path| path.join(&node.instance));
    let has_working_store = has_store(&working) && !is_of_other_file(&working, file);
    if has_working_store {
        if working.canonicalize().ok() == own.canonicalize().ok() {
            return Ok(());
        }
        if !has_store(&own) || (own.is_symlink() && is_of_other_file(&own, file)) {
            node.follows_working_directory = true;
            node.instance_dir_of_file = Some(own);
            return Ok(());
        }
    }

    let written = std::mem::replace(&mut node.data_dir, of_file);
    if has_working_store {
        let text = format!(
            "both {} and {} under the working directory have a store; write the absolute path of the one to use",
            node.data_dir.display(),
            written.display()
        );
        return Err(ConfigError::at(KEY, text));
    }
    Ok(())
}

fn has_store(instance: &Path) -> bool {
    instance.join("store").is_dir()
}

/// Whether the last node in this instance's directory ran from another configuration file, which still exists.
fn is_of_other_file(instance: &Path, own_file: &Path) -> bool {
    #[derive(Deserialize)]
    struct RecordedFile {
        file: PathBuf,
    }

    let text = file::read(&instance.join(ORIGIN_FILE)).unwrap_or_default();
    let recorded = serde_json::from_str(&text);
    recorded.is_ok_and(|RecordedFile { file }| file != own_file && file.exists())
}
