//! Strings, secrets, words and booleans.

use ankusa_actors::model::input::trimmed;
use figment::value::Value;

use super::number::exact;
use super::{Shaper, TreeOrigin, is_null};
use crate::config::key::element;
use crate::config::load::placeholder::Placeholder;
use crate::config::load::{broker_url, shared_secrets};
use crate::config::{ConfigError, elixir, schema};

/// Other names of a word, as (alias, word).
pub(in crate::config) const ALIASES: &[(&str, &str)] = &[
    ("warn", "warning"),
    ("err", "error"),
    ("base64url", "base64"),
    ("facebook", "meta"),
    ("instagram", "meta"),
    ("whatsapp", "meta"),
];

/// The ends of the patterns that are hidden like secrets, but whose value can be a path.
const MAY_BE_PATH: [&str; 5] = [".headers.*", ".claims.*", ".issuer", ".audience", ".peers"];

/// The ends of the patterns whose secret is one word, unlike a PEM key or a JSON document.
const ONE_WORD: [&str; 6] =
    ["secret", "token", "password", "secret_access_key", ".signing_key", ".kek"];

impl Shaper<'_> {
    pub(super) fn text(&mut self, value: &Value, key: &str, pattern: &str) -> Option<Value> {
        let Some(text) = text_of(value, pattern) else { return self.must(key, "a string", value) };

        // Paths appear in messages. The second form is the start of PEM in base64.
        if pattern.ends_with("file")
            && (text.contains("-----BEGIN") || text.starts_with("LS0tLS1CRUdJT"))
        {
            return self.error(key, "must be the path of a PEM file, not its contents");
        }

        if let Some(found) = placeholder_in_text(&text, pattern) {
            self.report_placeholder(key, found, found == Placeholder::Redacted)?;
        }

        let is_method = pattern.ends_with("methods[]");
        Some(Value::from(if is_method { text.to_ascii_uppercase() } else { text }))
    }

    pub(super) fn secret(&mut self, value: &Value, key: &str, pattern: &str) -> Option<Value> {
        let Some(text) = text_of(value, pattern) else {
            // YAML reads `#abc` as a comment and `&abc` as an anchor.
            let hint = if is_null(value) { " (in quotes if it starts with # or &)" } else { "" };
            return self.must_hidden(key, &format!("a string{hint}"), value);
        };

        let clean = trimmed(&text);
        if let Some(found) = placeholder_in_secret(clean, pattern) {
            let is_certain = matches!(found, Placeholder::Redacted | Placeholder::Reference);
            self.report_placeholder(key, found, is_certain)?;
        }
        if pattern.ends_with(".url")
            && let Some(warning) = broker_url::warning(clean)
        {
            self.findings.warn(key, warning);
        }

        // `shared_secrets` needs these as they were written.
        let is_shared = shared_secrets::PATTERNS.contains(&pattern);
        Some(Value::from(if is_shared { text.as_str() } else { clean }))
    }

    /// Skips the empty entries of a list that has others, so that `"${OLD_SECRET:-}"` is optional.
    pub(super) fn secrets(&mut self, value: &Value, key: &str, pattern: &str) -> Option<Value> {
        let Some(values) = value.as_array() else { return self.secret(value, key, pattern) };
        let is_empty = |value: &Value| value.as_str().is_some_and(|text| trimmed(text).is_empty());
        let has_secret = !values.iter().all(is_empty);
        if has_secret && values.first().is_some_and(is_empty) {
            self.findings.warn(&element(key, 0), "is empty, so only the later entries are used");
        }

        let given = values.iter().enumerate().filter(|(_, value)| !(has_secret && is_empty(value)));
        let shaped = given.filter_map(|(at, value)| self.secret(value, &element(key, at), pattern));
        Some(Value::from(shaped.collect::<Vec<_>>()))
    }

    /// Reports a placeholder, and returns `None` if the value is rejected. A file that has one still boots. The API rejects
    /// one that `is_certain` to be unintended.
    fn report_placeholder(
        &mut self,
        key: &str,
        found: Placeholder,
        is_certain: bool,
    ) -> Option<()> {
        if is_certain && self.origin == TreeOrigin::Api {
            self.findings.errors.push(if found == Placeholder::Redacted {
                ConfigError::redacted(key)
            } else {
                ConfigError::at(key, found.to_string())
            });
            return None;
        }
        self.findings.warn(key, format!("{found}; this text is used as written"));
        Some(())
    }

    pub(super) fn word(
        &mut self,
        value: &Value,
        key: &str,
        pattern: &str,
        words: &[&str],
    ) -> Option<Value> {
        if let Some(word) = word_of(value, words) {
            return Some(Value::from(word));
        }

        let all = words.join(", ");
        if let Some(word) = value.as_str().filter(|word| schema::is_later_word(pattern, word)) {
            return self.error(key, format!("{word} is not in this release, only: {all}"));
        }
        if let Some(ours) = value.as_str().and_then(|word| elixir::equivalent_word(pattern, word)) {
            return self.must(key, &format!("{ours} in this implementation"), value);
        }
        let constraint = if words.len() == 1 { all } else { format!("one of {all}") };
        self.must(key, &constraint, value)
    }

    pub(super) fn flag(&mut self, value: &Value, key: &str) -> Option<Value> {
        flag_of(value).map(Value::from).or_else(|| self.must(key, "true or false", value))
    }

    pub(super) fn ip(&mut self, value: &Value, key: &str) -> Option<Value> {
        let text = value.as_str().map(|text| trimmed(text).trim_matches(['[', ']']));
        if let Some(ip) = text
            && ip.parse::<std::net::IpAddr>().is_ok()
        {
            return Some(Value::from(ip));
        }
        let constraint = "an IPv4 or IPv6 literal without a port, such as 127.0.0.1 or 0.0.0.0";
        self.must(key, constraint, value)
    }
}

/// Finds a placeholder in the text of the key at `pattern`, unless the key gives it a meaning.
fn placeholder_in_text(text: &str, pattern: &str) -> Option<Placeholder> {
    let found = Placeholder::in_text(text)?;
    // A response body is free text, in which `$NAME` or `<name>` is no mistake.
    if pattern.ends_with(".body") && found != Placeholder::Redacted {
        return None;
    }
    // The signed text has placeholders of its own.
    if pattern.ends_with(".signed") && found == Placeholder::Field {
        return None;
    }
    Some(found)
}

/// Like [`placeholder_in_text`], for a secret.
fn placeholder_in_secret(text: &str, pattern: &str) -> Option<Placeholder> {
    // In a command, `$NAME` and `{{...}}` are for the shell or the program.
    if pattern == "secrets.kek_provider" {
        return None;
    }
    let is_one_word = ONE_WORD.iter().any(|end| pattern.ends_with(end));
    let found = Placeholder::in_secret(text)
        .or_else(|| Placeholder::around_secret(text).filter(|_| is_one_word))?;
    // In a template, `{{...}}` is a value.
    if found == Placeholder::Example && pattern.ends_with(".transform.headers.*") {
        return None;
    }
    if found == Placeholder::Path && MAY_BE_PATH.iter().any(|end| pattern.ends_with(*end)) {
        return None;
    }
    Some(found)
}

/// Accepts an integer as text, and a boolean as a header value or a claim. A float has lost its spelling.
pub(in crate::config::load) fn text_of(value: &Value, pattern: &str) -> Option<String> {
    match value {
        Value::String(_, text) => Some(text.clone()),
        Value::Num(_, number) => exact(number).map(|number| number.to_string()),
        Value::Bool(_, flag) if pattern.ends_with(".headers.*") || pattern == schema::CLAIM => {
            Some(flag.to_string())
        }
        Value::Bool(..)
        | Value::Char(..)
        | Value::Empty(..)
        | Value::Dict(..)
        | Value::Array(..) => None,
    }
}

/// Finds the word that `value` spells, ignoring case, `-` and `_`.
pub(in crate::config::load) fn word_of<'w>(value: &Value, words: &[&'w str]) -> Option<&'w str> {
    let folded = |text: &str| text.to_ascii_lowercase().replace(['-', '_'], "");
    let given = folded(trimmed(value.as_str()?));
    let is_spelled =
        |word: &&str| folded(word) == given || ALIASES.contains(&(given.as_str(), *word));
    words.iter().copied().find(is_spelled)
}

/// Reads a boolean in any of its spellings.
pub(in crate::config::load) fn flag_of(value: &Value) -> Option<bool> {
    if let Some(flag) = value.to_bool() {
        return Some(flag);
    }

    let text = trimmed(value.as_str()?);
    if text == "1" || word_of(value, &["true", "yes", "on"]).is_some() {
        Some(true)
    } else if text == "0" || word_of(value, &["false", "no", "off"]).is_some() {
        Some(false)
    } else {
        None
    }
}
