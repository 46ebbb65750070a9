//! Changes to a node's setup before it starts.

use std::ffi::OsString;
use std::path::Path;

use serde_json::Value;

use super::NodeSetup;
use crate::harness::drill::{CannotInject, OrCannot};

impl NodeSetup {
    /// Merges `patch` recursively into the configuration.
    ///
    /// # Errors
    /// The configuration cannot be read or written.
    pub fn with_config(self, patch: &Value) -> Result<Self, CannotInject> {
        self.edit_config(|config| lay_over(config, patch))
    }

    /// Turns history off.
    ///
    /// # Errors
    /// The configuration cannot be read or written.
    pub fn without_history(self) -> Result<Self, CannotInject> {
        self.edit_config(|config| config["history"] = false.into())
    }

    fn edit_config(self, edit: impl FnOnce(&mut Value)) -> Result<Self, CannotInject> {
        let text = std::fs::read(&self.config).or_cannot("read the node's configuration")?;
        let mut config: Value =
            serde_json::from_slice(&text).or_cannot("read the node's configuration")?;
        edit(&mut config);
        std::fs::write(&self.config, config.to_string())
            .or_cannot("write the node's configuration")?;
        Ok(self)
    }

    /// The file that [`Self::log`] reads, for a wrapper that redirects the node's output.
    pub(crate) fn log_file(&self) -> &Path {
        &self.log
    }

    /// Starts the node through a wrapper that execs it. The command line is `words` followed by the node's own.
    #[must_use]
    pub fn through<W: Into<OsString>>(mut self, words: impl IntoIterator<Item = W>) -> Self {
        self.wrapper = words.into_iter().map(Into::into).collect();
        self
    }
}

fn lay_over(value: &mut Value, patch: &Value) {
    match (value, patch) {
        (Value::Object(value), Value::Object(patch)) => {
            for (key, patch) in patch {
                lay_over(value.entry(key.clone()).or_insert(Value::Null), patch);
            }
        }
        (value, patch) => *value = patch.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_patch_changes_what_it_names_and_nothing_else() {
        let mut value = json!({"a": {"b": 1, "c": 2}, "d": 3});
        lay_over(&mut value, &json!({"a": {"c": 4, "e": {"f": 5}}, "d": [6]}));
        assert_eq!(value, json!({"a": {"b": 1, "c": 4, "e": {"f": 5}}, "d": [6]}));
    }
}
