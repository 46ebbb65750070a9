//! Finds a running node from its configuration, in a shell that lacks the node's secrets and cannot read its key files.

use std::path::{Path, PathBuf};

use figment::value::{Dict, Value};

use super::{data_dir, file, has_data_dir, interpolate, yaml};
use crate::config::error::Findings;
use crate::config::schema::{self, Place};
use crate::config::{Config, ConfigError, ConfigErrors, Environment};

const SOCKET_KEYS: &[&str] = &["node.data_dir", "node.instance", "control.socket"];
const LISTENER_KEYS: &[&str] = &[
    "node.roles",
    "http.ip",
    "http.port",
    "http.proxy_protocol",
    "http.tls.cert_file",
    "admin.enabled",
    "admin.ip",
    "admin.port",
    "admin.tls.cert_file",
];

/// An unknown key in these sections is still an error. It may be a misspelling of a key above, or the file may not be a
/// configuration, and the default path would then lead to another node.
const STRICT_SECTIONS: &[&str] = &["", "node", "control"];

impl Config {
    /// Reads only the keys that determine the node's directory, control socket, roles and listeners, with their
    /// environment overrides. Every other key has its default, and errors in other keys are ignored.
    ///
    /// # Errors
    /// The file is unreadable or not YAML, or one of these keys is invalid or refers to an unset variable.
    pub fn locate(path: &Path, environment: &Environment) -> Result<Self, ConfigErrors> {
        Self::partial(path, environment, &[SOCKET_KEYS, LISTENER_KEYS].concat())
    }

    /// Returns the path of the control socket. Unlike [`Self::locate`], it does not read the listeners' keys.
    ///
    /// # Errors
    /// As for [`Self::locate`].
    pub fn locate_socket(path: &Path, environment: &Environment) -> Result<PathBuf, ConfigErrors> {
        Ok(Self::partial(path, environment, SOCKET_KEYS)?.control_socket())
    }

    /// Loads a configuration in which only `keys` can differ from their defaults.
    fn partial(
        path: &Path,
        environment: &Environment,
        keys: &[&str],
    ) -> Result<Self, ConfigErrors> {
        let tree = file::read(path).and_then(|text| yaml::parse(&text, ""));
        let mut tree = tree.map_err(|text| ConfigError::at(path.display().to_string(), text))?;
        retain(&mut tree, "", keys);
        interpolate::interpolate(&mut tree, environment)?;

        let has_data_dir = has_data_dir(&tree);
        let environment = environment.overriding_only(keys);
        let mut config = Self::layered(tree, &environment, &mut Findings::default())?;
        // With two stores no node can start, so one that runs has the file's own.
        let _two_stores = data_dir::resolve(&mut config, path, has_data_dir, &environment);
        Ok(config)
    }
}

/// Removes everything from the section except `keys`, the sections around them, and unknown keys that must be reported.
fn retain(dict: &mut Dict, section: &str, keys: &[&str]) {
    dict.retain(|name, value| {
        let key = schema::join(section, name);
        let is_parent = keys.iter().any(|wanted| wanted.starts_with(&format!("{key}.")));
        if is_parent {
            if let Value::Dict(_, dict) = value {
                retain(dict, &key, keys);
            }
            return true;
        }

        let is_unknown = name.contains('.') || schema::place(&key) == Place::Unknown;
        keys.contains(&key.as_str()) || (is_unknown && STRICT_SECTIONS.contains(&section))
    });
}
