//! Configuration errors. Each is printed on one line and names its dotted key.

use std::fmt;

use super::REDACTED;
use super::key::is_within;

/// The rule for source, tenant and instance names, as shown in errors.
pub(crate) const NAME: &str = "1 to 64 of A-Z a-z 0-9 _ -";

/// The most characters of a key, and of the rest of a message. Both can quote the file.
const MAX_KEY_CHARS: usize = 200;
pub(super) const MAX_TEXT_CHARS: usize = 1_200;

/// Leaves out the middle of a text that has more than `max_chars`, because both its ends can explain the error.
pub(super) fn shortened(text: String, max_chars: usize) -> String {
    let omitted = text.chars().count().saturating_sub(max_chars);
    if omitted == 0 {
        return text;
    }
    let start: String = text.chars().take(max_chars / 2).collect();
    let end: String = text.chars().skip(max_chars / 2 + omitted).collect();
    format!("{start}({omitted} characters omitted){end}")
}

/// One configuration error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    #[error("{key} must be {constraint}, got {got}")]
    Bound { key: String, constraint: String, got: String },
    #[error("{key}: {text}")]
    At { key: String, text: String },
    /// The value refers to a variable that does not exist.
    #[error("{key}: ${{{variable}}} is not set")]
    Unset { key: String, variable: String },
    /// A value for the API is still the text that the API shows in place of a secret.
    #[error("{key}: is the placeholder {REDACTED}: specify the actual secret")]
    Redacted { key: String },
}

impl ConfigError {
    /// `key` must be `constraint`, but is `got`.
    pub(crate) fn must(
        key: impl Into<String>,
        constraint: impl Into<String>,
        got: impl Into<String>,
    ) -> Self {
        Self::Bound {
            key: shortened(key.into(), MAX_KEY_CHARS),
            constraint: constraint.into(),
            got: shortened(got.into(), MAX_KEY_CHARS),
        }
    }

    /// Any other error at `key`.
    pub(crate) fn at(key: impl Into<String>, text: impl Into<String>) -> Self {
        let key = shortened(key.into(), MAX_KEY_CHARS);
        Self::At { key, text: shortened(text.into(), MAX_TEXT_CHARS) }
    }

    pub(super) fn unset(key: &str, variable: &str) -> Self {
        let short = |text: &str| shortened(text.to_owned(), MAX_KEY_CHARS);
        Self::Unset { key: short(key), variable: short(variable) }
    }

    pub(super) fn redacted(key: &str) -> Self {
        Self::Redacted { key: shortened(key.to_owned(), MAX_KEY_CHARS) }
    }

    pub(crate) fn key(&self) -> &str {
        let (Self::Bound { key, .. }
        | Self::At { key, .. }
        | Self::Unset { key, .. }
        | Self::Redacted { key }) = self;
        key
    }
}

/// All errors found in one validation pass. Never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigErrors(Vec<ConfigError>);

impl ConfigErrors {
    /// Returns `Ok` if `errors` is empty.
    ///
    /// # Errors
    /// `errors` is not empty.
    pub(crate) fn none_of(errors: Vec<ConfigError>) -> Result<(), Self> {
        if errors.is_empty() { Ok(()) } else { Err(Self(errors)) }
    }

    /// Returns each key that refers to a variable that does not exist, with that variable.
    pub(crate) fn unset_variables(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().filter_map(|error| match error {
            ConfigError::Unset { key, variable } => Some((key.as_str(), variable.as_str())),
            ConfigError::Bound { .. } | ConfigError::At { .. } | ConfigError::Redacted { .. } => {
                None
            }
        })
    }

    pub(super) fn map(self, replace: impl FnMut(ConfigError) -> ConfigError) -> Self {
        Self(self.0.into_iter().map(replace).collect())
    }

    pub(crate) fn into_vec(self) -> Vec<ConfigError> {
        self.0
    }
}

/// The errors and warnings of one validation pass.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) errors: Vec<ConfigError>,
    pub(super) warnings: Vec<String>,
    /// The references that cannot be expanded, in keys that the command does not use. Errors in those keys are ignored.
    pub(super) unexpanded: Vec<ConfigError>,
}

impl Findings {
    pub(super) fn warn(&mut self, key: &str, text: impl fmt::Display) {
        self.warnings.push(shortened(format!("{key}: {text}"), MAX_TEXT_CHARS));
    }

    /// Takes the errors, if there are any.
    pub(super) fn check(&mut self) -> Result<(), ConfigErrors> {
        let mut errors = std::mem::take(&mut self.errors);
        errors.retain(|error| {
            !self.unexpanded.iter().any(|unexpanded| is_within(error.key(), unexpanded.key()))
        });
        ConfigErrors::none_of(errors)
    }
}

impl From<ConfigError> for ConfigErrors {
    fn from(error: ConfigError) -> Self {
        Self(vec![error])
    }
}

impl std::error::Error for ConfigErrors {}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, error) in self.0.iter().enumerate() {
            if at > 0 {
                f.write_str("\n")?;
            }
            // Keep each error on one line and away from the terminal's state, whatever bytes the file contains.
            for c in error.to_string().chars() {
                if c.is_control() {
                    write!(f, "{}", c.escape_debug())?;
                } else {
                    write!(f, "{c}")?;
                }
            }
        }
        Ok(())
    }
}
