//! The tables of `tables.yml`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use figment::value::{Dict, Value};
use serde::Deserialize;

use crate::config::load::shape::canonical;
use crate::config::load::shape::text::{ALIASES, word_of};
use crate::config::schema::{SOURCE, join};

/// The text is a part of the program, and the tests expand each of its tables.
static TABLES: LazyLock<ProviderTables> =
    LazyLock::new(|| serde_saphyr::from_str(include_str!("tables.yml")).unwrap_or_default());

/// The values of `provider`, in alphabetical order.
pub(crate) static PROVIDERS: LazyLock<Vec<&'static str>> =
    LazyLock::new(|| TABLES.providers.keys().map(String::as_str).collect());

/// A shorter name with one replaced letter is often another company's, such as Loom or Gitee.
const MIN_LETTERS_FOR_REPLACEMENT: usize = 6;

#[derive(Default, Deserialize)]
struct ProviderTables {
    every_provider: ProviderTable,
    providers: BTreeMap<String, ProviderTable>,
}

/// The defaults of one provider.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ProviderTable {
    #[serde(skip)]
    pub(super) name: &'static str,
    /// It is for providers that we do not list, which may not need its `reply`.
    pub(super) is_generic: bool,
    /// The defaults of each HTTP sink.
    pub(super) http_sink: Dict,
    /// The defaults of the one HTTP sink that is the provider's handler.
    pub(super) worker: Dict,
    /// The dotted keys that the source must set itself, although its type of verification does not require them.
    pub(super) required: Vec<String>,
    #[serde(flatten)]
    pub(super) source: Dict,
}

impl ProviderTable {
    /// Returns the table of the provider with this name, ignoring case and punctuation.
    pub(crate) fn named(name: &str) -> Option<Self> {
        let name = word_of(&Value::from(name.replace(['.', ' '], "")), &PROVIDERS)?;
        let own = TABLES.providers.get(name)?.clone();

        let mut table = Self {
            name,
            is_generic: own.is_generic,
            required: own.required,
            ..TABLES.every_provider.clone()
        };
        table.http_sink.extend(own.http_sink);
        table.worker.extend(own.worker);
        table.source.extend(own.source);
        Some(table)
    }

    /// Returns the defaults of an HTTP sink that all providers have.
    pub(super) fn of_every_http_sink() -> Dict {
        TABLES.every_provider.http_sink.clone()
    }

    /// Like [`Self::named`].
    ///
    /// # Errors
    /// The steps for a provider that is not listed, as a predicate whose subject is the name.
    pub(crate) fn find(name: &str) -> Result<Self, String> {
        Self::named(name).ok_or_else(|| {
            let guess = misspelled(name).map(|listed| format!(" Did you mean {listed}?"));
            format!(
                "is not a listed provider.{} For any other provider, use hmac if it signs its hooks, bearer if it sends a \
                 token, basic if it sends a password, or else none [possible values: {}]",
                guess.unwrap_or_default(),
                PROVIDERS.join(", ")
            )
        })
    }

    /// Returns the default id of a source for the provider that the user calls `name`. A product keeps its own name, so that
    /// `whatsapp` and `instagram` are two sources.
    pub(crate) fn source_id(name: &str) -> Option<&'static str> {
        let table = Self::named(name)?;
        let alias = ALIASES.iter().map(|(alias, _)| *alias).find(|alias| *alias == letters(name));
        Some(alias.unwrap_or(table.name))
    }

    pub(crate) const fn name(&self) -> &'static str {
        self.name
    }

    /// Returns the default of one key of a source, as `print-config` would show it, or else `null`.
    pub(crate) fn value(&self, name: &str) -> serde_json::Value {
        let value = self.source.get(name).map(|value| canonical(value, &join(SOURCE, name)));
        serde_json::to_value(value).unwrap_or_default()
    }

    pub(crate) fn verifies_nothing(&self) -> bool {
        self.value("verify")["type"] == "none"
    }
}

/// Returns the letters and digits of a name, in lower case.
fn letters(name: &str) -> String {
    name.to_lowercase().chars().filter(|letter| letter.is_alphanumeric()).collect()
}

/// Returns the listed name from which `name` differs by one typing error. A looser match would suggest another company.
fn misspelled(name: &str) -> Option<&'static str> {
    let typed = letters(name);
    let aliases = ALIASES.iter().filter(|(_, word)| PROVIDERS.contains(word));
    PROVIDERS.iter().copied().chain(aliases.map(|(alias, _)| *alias)).find(|listed| {
        let listed = letters(listed);
        let is_replacement = strsim::hamming(&typed, &listed) == Ok(1);
        strsim::osa_distance(&typed, &listed) == 1
            && (!is_replacement || listed.len() >= MIN_LETTERS_FOR_REPLACEMENT)
    })
}
