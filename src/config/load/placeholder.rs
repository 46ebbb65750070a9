//! Recognizes placeholders, which would otherwise be used as the value. A placeholder that becomes a secret
//! rejects every genuine hook and accepts forged ones.

use super::interpolate::is_variable;
use crate::config::ConfigError;
use crate::config::redact::REDACTED;

/// Secrets from examples and templates, in lowercase and without `-`, `_` and spaces.
const EXAMPLES: &[&str] = &[
    "changeme",
    "changeit",
    "replaceme",
    "placeholder",
    "todo",
    "null",
    "nil",
    "none",
    "undefined",
    "<novalue>",
];

/// Names that suggest a value for each hook or node. Others may be text, as in the Redis hash tag `{hooks}`.
const FIELDS: &str = "source source_id tenant tenant_id sink event event_type type id hook_id date host hostname node \
                      node_id instance";

/// The messages do not quote the text, which may be a real secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Placeholder {
    #[error("is the placeholder {REDACTED}: specify the actual secret")]
    Redacted,
    #[error(
        "has a ${{...}} reference that was not expanded: only the configuration file and `ctl sources put` expand \
         references, and only once"
    )]
    Reference,
    #[error("looks like a variable, but only ${{NAME}} with braces is expanded")]
    Variable,
    #[error("looks like a placeholder from an example or a template")]
    Example,
    #[error(
        "starts and ends with a quotation mark, which an environment file or a word processor may have added"
    )]
    Quoted,
    #[error(
        "has a placeholder like {{source}} or <tenant>, which is never replaced: write a fixed value"
    )]
    Field,
    #[error("looks like the path of a file: to use its contents, write ${{file:/absolute/path}}")]
    Path,
    #[error(
        "looks like a shell command, which is never run: to use a file's contents, write ${{file:/absolute/path}}"
    )]
    Command,
    #[error("has a comment, which counts as a part of the secret: keep only the secret")]
    Comment,
    #[error(
        "has several lines, which count as one secret: keep only the line of the secret, or list several secrets under this key"
    )]
    Lines,
    #[error("looks like a line of an environment file: remove the name and the equals sign")]
    Assignment,
    #[error(
        "starts with `-n `, which `echo` writes in some shells: remove that, or write the secret with `printf %s`"
    )]
    EchoOption,
}

/// Adds an error for each of `warnings` that explains why the value of its key was rejected.
pub(crate) fn add_causes(errors: &mut Vec<ConfigError>, warnings: &[String]) {
    use Placeholder::{Assignment, Command, Comment, EchoOption, Field, Lines, Path};
    let causes =
        [Field, Path, Command, Comment, Lines, Assignment, EchoOption].map(|it| it.to_string());
    for warning in warnings {
        let Some((key, text)) = warning.split_once(": ") else { continue };
        if let Some(cause) = causes.iter().find(|cause| text.starts_with(cause.as_str()))
            && errors.iter().any(|error| error.key() == key)
        {
            errors.push(ConfigError::at(key, cause));
        }
    }
}

impl Placeholder {
    /// Finds the placeholders that are a mistake in any value.
    pub(super) fn in_text(text: &str) -> Option<Self> {
        let is_reference = |inside: &str| inside.split(':').next().is_some_and(is_variable);

        // Without quotes, YAML reads [REDACTED] as a list of one word.
        if text.contains(REDACTED) || text == "REDACTED" || text.contains("%5BREDACTED%5D") {
            Some(Self::Redacted)
        } else if enclosed(text, "${", "}").any(is_reference) {
            Some(Self::Reference)
        } else if has_variable(text) || enclosed(text, "$(", ")").any(is_variable) {
            Some(Self::Variable)
        } else if enclosed(text, "{{", "}}").any(|inside| !inside.is_empty()) {
            Some(Self::Example)
        } else if enclosed(text, "{", "}").any(is_field) || enclosed(text, "<", ">").any(is_field) {
            Some(Self::Field)
        } else {
            None
        }
    }

    /// Also finds those that are a mistake only in a secret.
    pub(super) fn in_secret(text: &str) -> Option<Self> {
        if let Some(found) = Self::in_text(text) {
            return Some(found);
        }

        // The prefix of a signing secret or the scheme of an Authorization header.
        let bare = text.strip_prefix("whsec_").or(text.strip_prefix("Bearer ")).unwrap_or(text);
        if is_example(bare) {
            Some(Self::Example)
        } else if is_quoted(text) {
            Some(Self::Quoted)
        } else if is_command(bare) {
            Some(Self::Command)
        } else if is_path(bare) {
            Some(Self::Path)
        } else {
            None
        }
    }

    /// Finds text that a file or a shell has added to a secret of one word.
    pub(super) fn around_secret(text: &str) -> Option<Self> {
        let has_several_lines = text.contains(['\n', '\r']);
        // A password can contain `#` anywhere, but hardly after a space.
        let has_comment = text.contains(" #")
            || text.contains("\t#")
            || (has_several_lines && text.lines().any(|line| line.starts_with('#')));

        if has_comment {
            Some(Self::Comment)
        } else if text.starts_with("-n ") {
            Some(Self::EchoOption)
        } else if has_several_lines {
            Some(Self::Lines)
        } else {
            is_assignment(text).then_some(Self::Assignment)
        }
    }
}

/// Whether `text` has the form `NAME=value`. In base64, only padding follows an equals sign.
pub(crate) fn is_assignment(text: &str) -> bool {
    let Some((name, value)) = text.trim_start_matches("export ").split_once('=') else {
        return false;
    };
    // A random password can contain an equals sign too.
    let name = name.trim_end();
    let is_conventional = !name.contains(|letter: char| letter.is_ascii_lowercase())
        || ["secret", "token", "key"].iter().any(|word| name.to_ascii_lowercase().ends_with(word));
    is_variable(name) && is_conventional && !value.trim_matches('=').is_empty()
}

/// Returns each part of `text` that is between `open` and the next `close`.
fn enclosed<'t>(text: &'t str, open: &'t str, close: &'t str) -> impl Iterator<Item = &'t str> {
    let after_each_open = text.split(open).skip(1);
    after_each_open.filter_map(move |rest| rest.split_once(close).map(|(inside, _)| inside))
}

/// Matches `changeme`, `your-secret-here`, `<token>` and `****`.
fn is_example(secret: &str) -> bool {
    let folded = secret.to_ascii_lowercase().replace(['-', '_', ' '], "");
    let is_instruction = folded.starts_with("your")
        && ["secret", "token", "key", "here"].iter().any(|end| folded.ends_with(end));
    let is_bracketed = secret.starts_with('<') && secret.ends_with('>') && !secret.contains("://");
    let is_masked =
        folded.len() >= 3 && folded.chars().all(|c| matches!(c, '*' | 'x' | '.' | '•' | '…'));
    EXAMPLES.contains(&folded.as_str()) || is_instruction || is_bracketed || is_masked
}

fn is_quoted(text: &str) -> bool {
    let quotes = ['"', '\'', '“', '”', '‘', '’'];
    text.len() > 1 && text.starts_with(quotes) && text.ends_with(quotes)
}

/// Matches both forms of a shell's command substitution.
fn is_command(text: &str) -> bool {
    (text.starts_with("$(") && text.ends_with(')'))
        || (text.starts_with('`') && text.ends_with('`'))
}

fn is_field(name: &str) -> bool {
    FIELDS.split(' ').any(|field| field.eq_ignore_ascii_case(name))
}

/// Reads only the text, so that the API does not reveal which files exist. Base64 can contain slashes too, but rarely a
/// word next to them.
fn is_path(text: &str) -> bool {
    // A mistyped reference, such as {file:/path}.
    if text.trim_start_matches(['$', '{']).starts_with("file:") {
        return true;
    }

    let path = text.trim_prefix('@');
    let has_path_characters =
        path.bytes().all(|b| b.is_ascii_alphanumeric() || b"/._-~".contains(&b));
    has_path_characters && (has_directory(path) || has_key_file_extension(path))
}

fn has_directory(path: &str) -> bool {
    let Some((top, _)) = path.trim_start_matches('/').split_once('/') else { return false };
    let top_is_word = top.len() >= 3
        && top.starts_with(|c: char| c.is_ascii_alphabetic())
        && top.bytes().skip(1).all(|b| b.is_ascii_lowercase());
    matches!(top, "." | ".." | "~")
        || (path.starts_with('/') && top_is_word)
        || ["secret", "token", "password"].iter().any(|word| path.contains(*word))
}

fn has_key_file_extension(path: &str) -> bool {
    let Some((_, extension)) = path.rsplit_once('.') else { return false };
    ["key", "pem", "json", "txt", "secret", "token"].contains(&extension)
}

/// Matches `$NAME`, `$env:NAME` and `%NAME%`, alone or as a part of a URL, path or header value.
fn has_variable(text: &str) -> bool {
    let is_name = |name: &str| {
        let is_conventional =
            name.contains('_') || !name.contains(|c: char| c.is_ascii_lowercase());
        name.len() >= 3 && is_variable(name) && is_conventional
    };
    let is_reference = |word: &str| {
        let in_percents = || word.strip_circumfix('%', '%');
        word.strip_prefix('$').or_else(in_percents).is_some_and(is_name)
    };
    text.starts_with("$env:") || text.split([' ', '/', ':', '@', '=', '&', '?']).any(is_reference)
}
