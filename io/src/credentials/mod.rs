//! Credentials that the configuration takes from files, which a secrets agent can replace while the node runs.
//!
//! [`CredentialFiles`] records which keys refer to files. A [`Rotating`] holds the client that was built from them, and
//! replaces it if the files have changed after a failure or a reload.

mod rotating;

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ankusa_actors::model::sink_spec::broker::BrokerSinkSpec;
use serde::Serialize;
use serde::de::DeserializeOwned;
use url::Url;

pub use self::rotating::{Rebuild, Rotating};

/// The current text of each credential, by its dotted key.
pub type CredentialValues = BTreeMap<String, String>;

/// Replaces the references in a template. It blocks, and its error quotes no secret.
pub type ExpandTemplate = Arc<dyn Fn(&str) -> Result<String, String> + Send + Sync>;

/// The maximum size of a PEM file. A system's bundle of authorities has about 220 KB.
const MAX_PEM_BYTES: u64 = 4 << 20;

/// Reads a file of certificates or a key, and rejects a large file without reading all of it.
pub fn read_pem(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_PEM_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_PEM_BYTES {
        return Err(io::Error::other(format!("the file is larger than {MAX_PEM_BYTES} bytes")));
    }
    Ok(bytes)
}

/// The credentials of a configuration that contain `${file:...}`.
#[derive(Clone, Default)]
pub struct CredentialFiles {
    /// The key that the keys of `references` are relative to.
    section: String,
    references: BTreeMap<String, CredentialSource>,
    /// The number of successful reloads.
    reloads: Arc<AtomicU64>,
}

#[derive(Clone)]
struct CredentialSource {
    /// The value as it is written, which may contain a secret too.
    template: String,
    /// The value when the configuration was loaded.
    loaded: String,
    expand: ExpandTemplate,
}

impl CredentialSource {
    /// Whether `value` is only another login. A URL also selects the destination, which must not change unnoticed.
    fn accepts(&self, key: &str, value: &str) -> bool {
        let is_url = key.rsplit('.').next() == Some("url");
        !is_url || without_login(value) == without_login(&self.loaded)
    }

    /// Reads the current value of `key`. Blocks.
    fn read(&self, key: &str) -> Result<String, String> {
        let value = (self.expand)(&self.template)?;
        if value.is_empty() {
            return Err("is empty".to_owned());
        }
        if !self.accepts(key, &value) {
            return Err("has changed in more than its user and password".to_owned());
        }
        Ok(value)
    }
}

fn without_login(text: &str) -> Option<Url> {
    let mut url = Url::parse(text).ok()?;
    url.set_username("").ok()?;
    url.set_password(None).ok()?;
    Some(url)
}

impl CredentialFiles {
    /// Records that the value of `key` is the expansion of `template`.
    pub fn insert(&mut self, key: &str, template: &str, loaded: &str, expand: &ExpandTemplate) {
        let reference = CredentialSource {
            template: template.to_owned(),
            loaded: loaded.to_owned(),
            expand: Arc::clone(expand),
        };
        self.references.insert(key.to_owned(), reference);
    }

    pub fn is_empty(&self) -> bool {
        self.references.is_empty()
    }

    /// Returns the credentials below `key`, relative to it.
    pub fn below(&self, key: &str) -> Self {
        let prefix = format!("{key}.");
        // The keys that have the prefix are adjacent in the map.
        let references = self.references.range(prefix.clone()..).map_while(|(key, reference)| {
            Some((key.strip_prefix(&prefix)?.to_owned(), reference.clone()))
        });
        Self {
            references: references.collect(),
            section: self.section.clone() + &prefix,
            reloads: Arc::clone(&self.reloads),
        }
    }

    /// Returns each key with its template. Clients for which they are equal rotate together.
    pub fn templates(&self) -> Vec<(&str, &str)> {
        self.references
            .iter()
            .map(|(key, reference)| (key.as_str(), reference.template.as_str()))
            .collect()
    }

    /// Returns the values of `later` that the clients of this configuration find by reading their own files again.
    pub fn rotated_in(&self, later: &Self) -> CredentialValues {
        let rotated = later.references.iter().filter(|(key, new)| {
            let old = self.references.get(*key);
            old.is_some_and(|old| old.template == new.template && old.accepts(key, &new.loaded))
        });
        rotated.map(|(key, new)| (key.clone(), new.loaded.clone())).collect()
    }

    /// Makes the clients of this configuration follow the reloads that `first` announces.
    pub fn follow(&mut self, first: &Self) {
        self.reloads = Arc::clone(&first.reloads);
    }

    /// Makes every client read its files again before its next use.
    pub fn announce_reload(&self) {
        self.reloads.fetch_add(1, Ordering::Relaxed);
    }

    fn reloads(&self) -> u64 {
        self.reloads.load(Ordering::Relaxed)
    }

    fn loaded(&self) -> CredentialValues {
        self.references
            .iter()
            .map(|(key, reference)| (key.clone(), reference.loaded.clone()))
            .collect()
    }

    /// Reads the files. Blocks.
    fn read(&self) -> Result<CredentialValues, String> {
        let mut values = CredentialValues::new();
        for (key, reference) in &self.references {
            let value = reference.read(key).map_err(|problem| format!("{key}: {problem}"))?;
            values.insert(key.clone(), value);
        }
        Ok(values)
    }
}

/// Configurations are equal if their values are, wherever those came from.
impl PartialEq for CredentialFiles {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for CredentialFiles {}

impl fmt::Debug for CredentialFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.references.keys()).finish()
    }
}

/// Returns `spec` with the credentials in `values`, whose keys are relative to it.
///
/// # Errors
/// A value has the wrong type.
pub fn with_values<T: Serialize + DeserializeOwned, K: AsRef<str>>(
    spec: &T,
    values: impl IntoIterator<Item = (K, impl AsRef<str>)>,
) -> Result<T, String> {
    // A serde error could quote a value.
    let invalid = |_| "a credential is invalid".to_owned();
    let mut json = serde_json::to_value(spec).map_err(invalid)?;
    for (key, value) in values {
        if let Some(old) = json.pointer_mut(&format!("/{}", key.as_ref().replace('.', "/"))) {
            *old = value.as_ref().into();
        }
    }
    serde_json::from_value(json).map_err(invalid)
}

/// Like [`with_values`], and validates the result.
///
/// # Errors
/// A value is invalid.
pub fn broker_with<K: AsRef<str>>(
    spec: &BrokerSinkSpec,
    values: impl IntoIterator<Item = (K, impl AsRef<str>)>,
) -> Result<BrokerSinkSpec, String> {
    let spec = with_values(spec, values)?;
    spec.check().map_err(|error| error.to_string())?;
    Ok(spec)
}
