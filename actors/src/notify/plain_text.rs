//! Makes a text inert in a chat. An entry quotes event types and errors, and must not become their mention, link or markup.
//!
//! Each chat has its own escapes, and shows those of the others literally. So a character with a meaning becomes its
//! fullwidth form, such as `＠`, and an address gets brackets, as in `example[.]com`. Both are visible, so that a reader
//! never copies a hidden character. Only the next step keeps its commands and keys, because it quotes nothing.

use crate::health::Kind;
use crate::secret_ids;

/// These characters start a mention, a link, a heading or an emphasis in Slack, Mattermost or Discord.
const MARKUP: &str = "<>@*~|#\\";

/// The distance from an ASCII character to its fullwidth form.
const FULLWIDTH_OFFSET: u32 = 0xfee0;

/// The punctuation that a command may have.
const COMMAND_PUNCTUATION: &str = " _-.,:/='";

/// The last parts of the keys and files that the entries name. None is a top-level domain.
const NOT_DOMAINS: [&str; 12] = [
    "allow",
    "blob",
    "enabled",
    "heartbeat",
    "log",
    "notify",
    "prefix",
    "proxy",
    "secret",
    "sst",
    "type",
    "url",
];

/// The schemes in the names of buckets, which no chat opens.
const BUCKET_SCHEMES: [&str; 3] = ["s3", "gs", "oci"];

const ELLIPSIS: &str = "…";

/// Returns `text` as one inert line of at most `max_bytes`.
pub(super) fn plain(text: &str, max_bytes: usize) -> String {
    inert_line(text, max_bytes, false)
}

/// Like [`plain`], but keeps the commands and the keys of a next step.
pub(super) fn plain_step(text: &str, max_bytes: usize) -> String {
    inert_line(text, max_bytes, true)
}

fn inert_line(text: &str, max_bytes: usize, is_step: bool) -> String {
    let mut line = String::new();
    let text = secret_ids::hide(text);
    let mut rest = &*text;
    while let Some(first) = rest.chars().next() {
        // A command is one piece, so that the limit never cuts it.
        let (piece, after) = match command_at(rest).filter(|_| is_step) {
            Some(command) => (command.to_owned(), &rest[command.len()..]),
            None => {
                let after = &rest[first.len_utf8()..];
                (replacement(&line, first, after, is_step), after)
            }
        };

        if line.len() + piece.len() + ELLIPSIS.len() > max_bytes {
            return line + ELLIPSIS;
        }
        line += &piece;
        rest = after;
    }
    line
}

/// Returns the command at the start of `text`, with its backticks, unless it could hold a mention or a link.
fn command_at(text: &str) -> Option<&str> {
    let (words, _) = text.strip_prefix('`')?.split_once('`')?;
    let is_plain = |c: char| c.is_ascii_alphanumeric() || COMMAND_PUNCTUATION.contains(c);
    // Slack finds addresses even in code. A source of the API has a dot in its id, which must stay. But a stranger chooses
    // the path of a rejected request, and with it the id of a source that does not exist.
    let arguments: Vec<&str> = words.split(' ').collect();
    let has_address = arguments.windows(2).any(|pair| {
        let is_id = ["--source", "--sink", "dismiss", "catch-up"].contains(&pair[0])
            && !pair[1].contains(Kind::PathRejecting.name());
        pair[1].contains("//") || (!is_id && pair[1].contains('.'))
    });

    let is_command = arguments[0] == "ankusa" && words.chars().all(is_plain) && !has_address;
    is_command.then(|| &text[..words.len() + 2])
}

/// Returns the inert form of `c`, which is between `before` and `after`.
fn replacement(before: &str, c: char, after: &str, is_step: bool) -> String {
    let follows_word = before.ends_with(char::is_alphanumeric);
    let precedes_word = after.starts_with(char::is_alphanumeric);
    let is_markup = match c {
        // An underscore within a word is a part of a name.
        '_' => !(follows_word && precedes_word),
        // Markdown decodes `&commat;`.
        '&' => precedes_word,
        _ => MARKUP.contains(c),
    };

    match c {
        _ if is_markup => {
            char::from_u32(u32::from(c) + FULLWIDTH_OFFSET).unwrap_or(' ').to_string()
        }
        _ if is_invisible(c) => " ".to_owned(),
        '`' => "'".to_owned(),
        '(' if before.ends_with(']') => " (".to_owned(),
        '.' if !before.ends_with(' ') && starts_with_domain(after, is_step) => "[.]".to_owned(),
        ':' if after.starts_with("//") && !ends_with_bucket_scheme(before) => "[:]".to_owned(),
        _ => c.to_string(),
    }
}

/// Whether `c` is a line break, has no width, or changes the direction of the text.
fn is_invisible(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}')
}

/// Whether the word at the start of `text` may be a top-level domain.
fn starts_with_domain(text: &str, is_step: bool) -> bool {
    let end = text.find(|c: char| !c.is_alphabetic()).unwrap_or(text.len());
    let (word, rest) = text.split_at(end);
    let is_key =
        is_step && rest.strip_prefix('_').is_some_and(|rest| rest.starts_with(char::is_alphabetic));
    word.len() > 1 && !is_key && !NOT_DOMAINS.contains(&word)
}

fn ends_with_bucket_scheme(text: &str) -> bool {
    text.rsplit(' ').next().is_some_and(|word| BUCKET_SCHEMES.contains(&word))
}
