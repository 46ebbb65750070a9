//! References in string values: `${VAR}`, `${VAR:-default}` and `${file:/absolute/path}`.
//!
//! Expansion is not recursive: a `${` in a substituted value is kept literally.

use std::collections::BTreeSet;
use std::path::Path;

use ankusa_actors::model::digest::sha256_hex;
use ankusa_actors::model::input::decode_text;
use figment::value::{Dict, Value};

use super::environment::Environment;
use super::file::bounded;
use crate::config::error::{ConfigError, ConfigErrors};
use crate::config::key::{child, element, is_within, within_sink};

/// The maximum size of a referenced file, in bytes.
const MAX_FILE_BYTES: u64 = 65_536;

/// Keys that get a substituted value unchanged, because a line break in it can be in use: in a directory that exists, in
/// signed or returned text, or in a secret (see `shared_secrets`).
const VERBATIM: [&str; 5] = ["data_dir", "root", "signed", "body", "secret"];

/// A value that refers to a file.
pub(super) struct FileReference {
    pub(super) key: String,
    pub(super) template: String,
    pub(super) value: String,
}

/// The result of expanding the references of a tree.
#[derive(Default)]
pub(super) struct Expansion {
    pub(super) files: Vec<FileReference>,
    /// One for each value that could not be expanded.
    pub(super) errors: Vec<ConfigError>,
    /// The keys of those whose variable or file is missing.
    pub(super) missing: BTreeSet<String>,
}

/// The reason that a reference cannot be expanded.
#[derive(Debug, thiserror::Error)]
enum ReferenceError {
    #[error("${{{0}}} is not set")]
    Unset(String),
    #[error("{0}")]
    Unreadable(String),
    #[error("{0}")]
    Other(String),
}

use ReferenceError::{Other, Unreadable, Unset};

/// Replaces every reference in every string value, and returns the values that refer to files.
///
/// # Errors
/// Every reference that cannot be expanded.
pub(super) fn interpolate(
    dict: &mut Dict,
    environment: &Environment,
) -> Result<Vec<FileReference>, ConfigErrors> {
    let Expansion { files, errors, .. } = expand(dict, environment);
    ConfigErrors::none_of(errors)?;
    Ok(files)
}

/// Like [`interpolate`], but continues after errors. The value of a key that has one is unchanged.
pub(super) fn expand(dict: &mut Dict, environment: &Environment) -> Expansion {
    expand_with(dict, &|reference| value_of(reference, environment))
}

/// Like [`expand`], but a value whose variable or file is missing becomes one that most keys accept. A check stops at its first
/// error, so the reference itself would hide the errors of other keys.
pub(super) fn expand_with_stand_ins(dict: &mut Dict, environment: &Environment) -> Expansion {
    let expansion = expand(dict, environment);
    visit_texts(dict, &mut |key, name, text| {
        if expansion.missing.contains(key) {
            *text = stand_in(key, name);
        }
    });
    expansion
}

/// Returns a URL, or a secret that differs for each key, and that is both hexadecimal and base64.
fn stand_in(key: &str, name: &str) -> String {
    if name.ends_with("url") || name == "endpoint" {
        return "https://missing.example/".to_owned();
    }
    let signs_deliveries = within_sink(key).is_some_and(|key| is_within(key, "secret"));
    let prefix = if signs_deliveries { "whsec_" } else { "" };
    format!("{prefix}{}", sha256_hex(key.as_bytes()))
}

/// Returns the key of a value that has a reference. Reads no variable or file, and changes nothing.
pub(super) fn first_reference(dict: &mut Dict) -> Option<String> {
    let refused = expand_with(dict, &|_| Err(Other(String::new()))).errors;
    refused.first().map(|error| error.key().to_owned())
}

/// Returns the value of a reference, which is the text between its braces.
type Lookup<'a> = &'a dyn Fn(&str) -> Result<String, ReferenceError>;

fn expand_with(dict: &mut Dict, lookup: Lookup<'_>) -> Expansion {
    let mut expansion = Expansion::default();
    visit_texts(dict, &mut |key, name, text| match resolve_with(text, name, lookup) {
        Ok(value) if text.contains("${file:") => {
            let template = std::mem::replace(text, value.clone());
            expansion.files.push(FileReference { key: key.to_owned(), template, value });
        }
        Ok(resolved) => *text = resolved,
        Err(Other(problem)) => expansion.errors.push(ConfigError::at(key, problem)),
        Err(Unset(variable)) => expansion.add_missing(ConfigError::unset(key, &variable)),
        Err(Unreadable(problem)) => expansion.add_missing(ConfigError::at(key, problem)),
    });
    expansion
}

impl Expansion {
    fn add_missing(&mut self, error: ConfigError) {
        self.missing.insert(error.key().to_owned());
        self.errors.push(error);
    }
}

/// Receives the key of a string, the last name in that key, which the elements of a list share, and the string.
type VisitText<'a> = &'a mut dyn FnMut(&str, &str, &mut String);

fn visit_texts(dict: &mut Dict, visit: VisitText<'_>) {
    for (name, value) in dict {
        visit_value(&child("", name), name, value, visit);
    }
}

fn visit_value(key: &str, name: &str, value: &mut Value, visit: VisitText<'_>) {
    match value {
        Value::String(_, text) => visit(key, name, text),
        Value::Dict(_, dict) => {
            for (name, value) in dict {
                visit_value(&child(key, name), name, value, visit);
            }
        }
        Value::Array(_, values) => {
            for (at, value) in values.iter_mut().enumerate() {
                visit_value(&element(key, at), name, value, visit);
            }
        }
        Value::Char(..) | Value::Bool(..) | Value::Num(..) | Value::Empty(..) => {}
    }
}

/// Replaces the references in `text`, which is the value of a key whose last name is `name`.
pub(super) fn resolve(text: &str, name: &str, environment: &Environment) -> Result<String, String> {
    resolve_with(text, name, &|reference| value_of(reference, environment))
        .map_err(|error| error.to_string())
}

fn resolve_with(text: &str, name: &str, lookup: Lookup<'_>) -> Result<String, ReferenceError> {
    let mut resolved = String::new();
    let mut rest = text;
    while let Some((before, reference)) = rest.split_once("${") {
        // A dollar sign before a tag of a template, as in `${{ json.amount }}`.
        if name == "body" && reference.starts_with(['{', '%']) {
            resolved.extend([before, "${"]);
            rest = reference;
            continue;
        }

        let (reference, after) =
            reference.split_once('}').ok_or_else(|| Other("`${` is never closed".to_owned()))?;
        resolved.push_str(before);
        resolved.push_str(without_line_breaks(name, &lookup(reference)?));
        rest = after;
    }
    resolved.push_str(rest);
    Ok(resolved)
}

/// Removes the line breaks and byte order mark that `echo` and editors put around the value of the key `name`.
pub(super) fn without_line_breaks<'v>(name: &str, value: &'v str) -> &'v str {
    if VERBATIM.contains(&name) { value } else { value.trim_matches(['\r', '\n', '\u{feff}']) }
}

/// Returns the value of one reference. `reference` is the text between its braces.
fn value_of(reference: &str, environment: &Environment) -> Result<String, ReferenceError> {
    if let Some(path) = reference.strip_prefix("file:") {
        if !Path::new(path).is_absolute() {
            return Err(Other("${file:...} needs an absolute path".to_owned()));
        }
        return read_referenced_file(path).map_err(Unreadable);
    }
    if reference.starts_with("sm:") {
        return Err(Other("secret managers (${sm:...}) are not in this release".to_owned()));
    }

    let (name, default) = match reference.split_once(":-") {
        Some((name, default)) => (name, Some(default)),
        None => (reference, None),
    };
    if !is_variable(name) || default.is_some_and(|default| default.contains("${")) {
        return Err(Other(
            "not a reference: write ${VAR}, ${VAR:-default} or ${file:/path}".to_owned(),
        ));
    }

    match (environment.get(name).map_err(Other)?, default) {
        // As in a shell, `:-` also replaces a variable that is set but empty.
        (None | Some(""), Some(default)) => Ok(default.to_owned()),
        (Some(value), _) => Ok(value.to_owned()),
        (None, None) => Err(Unset(name.to_owned())),
    }
}

pub(crate) fn is_variable(name: &str) -> bool {
    name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
        && name.bytes().next().is_some_and(|first| !first.is_ascii_digit())
}

/// Returns the file's text without its trailing newline.
fn read_referenced_file(path: &str) -> Result<String, String> {
    let unreadable = |error: std::io::Error| format!("cannot read {path}: {error}");
    let bytes = std::fs::File::open(path)
        .and_then(|file| bounded(file, MAX_FILE_BYTES))
        .map_err(unreadable)?;
    let bytes = bytes.ok_or_else(|| format!("{path} is larger than {MAX_FILE_BYTES} bytes"))?;

    // UTF-8 keeps its byte order mark here, because `shared_secrets` needs a secret as it was written.
    let text = match str::from_utf8(&bytes) {
        Ok(text) if !text.contains('\0') => text.to_owned(),
        Ok(_) | Err(_) => decode_text(&bytes).map_err(|problem| format!("{path} {problem}"))?,
    };
    Ok(text.trim_suffix('\n').trim_suffix('\r').to_owned())
}
