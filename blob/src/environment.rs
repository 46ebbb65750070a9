//! The environment variables that cloud SDKs read, and the credential source chosen from them.

use std::collections::BTreeMap;
use std::sync::Arc;

type VariableLookup = dyn Fn(&str) -> Option<String> + Send + Sync;

/// The variables of the process, or those of a test.
#[derive(Clone)]
pub struct Environment(Arc<VariableLookup>);

impl Environment {
    pub fn of_process() -> Self {
        Self(Arc::new(|name| std::env::var(name).ok()))
    }

    pub fn from_fn(lookup: impl Fn(&str) -> Option<String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(lookup))
    }

    /// These variables, and no others.
    pub fn of(variables: &[(&str, &str)]) -> Self {
        let owned = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
        let variables: BTreeMap<String, String> = variables.iter().map(owned).collect();
        Self(Arc::new(move |name| variables.get(name).cloned()))
    }

    /// Returns the value of a variable. An empty variable counts as unset.
    pub fn get(&self, name: &str) -> Option<String> {
        (self.0)(name).filter(|value| !value.is_empty())
    }

    /// Returns the name and value of the first of `names` that is set.
    pub fn first(&self, names: &[&'static str]) -> Option<(&'static str, String)> {
        names.iter().find_map(|name| Some((*name, self.get(name)?)))
    }

    pub(crate) fn is_true(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }
}

/// The credential source of a store, for the log. Contains no secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CredentialReport {
    pub source: String,
    /// Settings in the environment that are ignored or unusable, each with its remedy.
    pub warnings: Vec<String>,
}

impl CredentialReport {
    pub(crate) fn new(source: impl Into<String>) -> Self {
        Self { source: source.into(), warnings: Vec::new() }
    }
}
