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
}

/// Adds an error for each of `warnings` that explains why the value of its key was rejected.
pub(crate) fn add_causes(errors: &mut Vec<ConfigError>, warnings: &[String]) {
    for warning in warnings {
        let Some((key, text)) = warning.split_once(": ") else { continue };
        let causes = [Placeholder::Field, Placeholder::Path, Placeholder::Command]
            .map(|cause| cause.to_string());
        let cause = causes.into_iter().find(|cause| text.starts_with(cause.as_str()));
        if errors.iter().any(|error| error.key() == key) {
            errors.extend(cause.map(|cause| ConfigError::at(key, cause)));
        }
    }
}

impl Placeholder {
    /// Finds the placeholders that are a mistake in any value.
    pub(super) fn in_text(text: &str) -> Option<Self> {
        let is_enclosed = |open: &str, close: &str, is_inside: fn(&str) -> bool| {
            let mut starts = text.split(open).skip(1);
            starts.any(|rest| rest.split_once(close).is_some_and(|(inside, _)| is_inside(inside)))
        };
        // Without quotes, YAML reads [REDACTED] as a list of one word.
        if text.contains(REDACTED) || text == "REDACTED" || text.contains("%5BREDACTED%5D") {
            Some(Self::Redacted)
        } else if is_enclosed("${", "}", |inside| inside.split(':').next().is_some_and(is_variable))
        {
            Some(Self::Reference)
        } else if has_variable(text) || is_enclosed("$(", ")", is_variable) {
            Some(Self::Variable)
        } else if is_enclosed("{{", "}}", |inside| !inside.is_empty()) {
            Some(Self::Example)
        } else {
            (is_enclosed("{", "}", is_field) || is_enclosed("<", ">", is_field))
                .then_some(Self::Field)
        }
    }

    /// Also finds those that are a mistake only in a secret.
    pub(super) fn in_secret(text: &str) -> Option<Self> {
        // The prefix of a signing secret or the scheme of an Authorization header.
        let bare = ["whsec_", "Bearer "]
            .iter()
            .find_map(|prefix| text.strip_prefix(prefix))
            .unwrap_or(text);
        let folded = bare.to_ascii_lowercase().replace(['-', '_', ' '], "");
        let is_example = EXAMPLES.contains(&folded.as_str())
            || (folded.starts_with("your")
                && ["secret", "token", "key", "here"].iter().any(|end| folded.ends_with(end)))
            || (bare.starts_with('<') && bare.ends_with('>') && !bare.contains("://"))
            || (folded.len() >= 3
                && folded.chars().all(|c| matches!(c, '*' | 'x' | '.' | '•' | '…')));
        let quotes = ['"', '\'', '“', '”', '‘', '’'];
        let is_quoted = text.len() > 1 && text.starts_with(quotes) && text.ends_with(quotes);
        let is_command = [("$(", ')'), ("`", '`')]
            .iter()
            .any(|(open, close)| bare.starts_with(*open) && bare.ends_with(*close));
        Self::in_text(text)
            .or(is_example.then_some(Self::Example))
            .or(is_quoted.then_some(Self::Quoted))
            .or(is_command.then_some(Self::Command))
            .or(is_path(bare).then_some(Self::Path))
    }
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
    let path = text.strip_prefix('@').unwrap_or(text);
    let is_word = |name: &str| {
        name.len() >= 3
            && name.starts_with(|c: char| c.is_ascii_alphabetic())
            && name.bytes().skip(1).all(|b| b.is_ascii_lowercase())
    };
    let top = path.trim_start_matches('/').split_once('/').map(|(top, _)| top);
    let has_directory = top.is_some_and(|top| {
        matches!(top, "." | ".." | "~")
            || (path.starts_with('/') && is_word(top))
            || ["secret", "token", "password"].iter().any(|word| path.contains(*word))
    });
    let has_extension = path.rsplit_once('.').is_some_and(|(_, extension)| {
        ["key", "pem", "json", "txt", "secret", "token"].contains(&extension)
    });
    (has_directory || has_extension)
        && path.bytes().all(|b| b.is_ascii_alphanumeric() || b"/._-~".contains(&b))
}

/// Matches `$NAME`, `$env:NAME` and `%NAME%`, alone or as a part of a URL, path or header value.
fn has_variable(text: &str) -> bool {
    let is_name = |name: &str| {
        let is_conventional =
            name.contains('_') || !name.contains(|c: char| c.is_ascii_lowercase());
        name.len() >= 3 && is_variable(name) && is_conventional
    };
    let is_reference = |word: &str| {
        let in_percents = || word.strip_prefix('%')?.strip_suffix('%');
        word.strip_prefix('$').or_else(in_percents).is_some_and(is_name)
    };
    text.starts_with("$env:") || text.split([' ', '/', ':', '@', '=', '&', '?']).any(is_reference)
}
