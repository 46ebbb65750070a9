//! The random part of a source's id, which is the only credential of a source that accepts unverified hooks.
//!
//! Its *hidden form* is `HIDDEN` and a digest, as in `shop_HIDDEN1a2b3c4d`. That is still a valid name, and distinguishes the sources.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use crate::model::digest::sha256_hex;

/// The number of random characters with which an id cannot be guessed.
const SECRET_CHARS: usize = 16;

const YEAR_DIGITS: usize = 4;

const HIDDEN: &str = "HIDDEN";
const DIGEST_DIGITS: usize = 8;

/// The text before an id in a key of the configuration.
const SOURCES_KEY: &str = "sources.";

pub fn can_be_guessed(id: &str) -> bool {
    random_part(id).is_none()
}

/// Returns the id with the hidden form of its random part, if it has one.
pub fn hidden_id(id: &str) -> Option<String> {
    let part = random_part(id)?;
    Some([&id[..part.start], &hidden_form(&id[part.clone()]), &id[part.end..]].concat())
}

fn hidden_form(random: &str) -> String {
    format!("{HIDDEN}{}", &sha256_hex(random.as_bytes())[..DIGEST_DIGITS])
}

/// Returns the range from the first random word of an id to its last, if those words are long enough. The tenant in the id of a
/// runtime source does not count, because it is shown everywhere.
fn random_part(id: &str) -> Option<Range<usize>> {
    let mut start = id.rfind('.').map_or(0, |dot| dot + 1);
    if id.len() - start < SECRET_CHARS {
        return None;
    }

    let mut part = None::<Range<usize>>;
    let mut random_chars = 0;
    for word in id[start..].split(['_', '-']) {
        let end = start + word.len();
        if is_random(word) {
            part.get_or_insert(start..end).end = end;
            random_chars += word.len();
        }
        start = end + 1;
    }
    part.filter(|_| random_chars >= SECRET_CHARS)
}

/// A word counts as random if it mixes hexadecimal letters and digits, has several short numbers, or has about as many capitals as
/// other letters. A longer number may be a year or a date, as in `shop2026orders`, and a single one a version.
fn is_random(word: &str) -> bool {
    let numbers = || word.split(|it: char| !it.is_ascii_digit()).map(str::len);
    let is_hex = word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let is_mixed = (1..word.len()).contains(&numbers().sum::<usize>());
    let short_numbers = numbers().filter(|digits| (1..YEAR_DIGITS).contains(digits)).count();

    let letters = word.as_bytes().iter().filter(|byte| byte.is_ascii_alphabetic());
    let capitals = letters.clone().filter(|byte| byte.is_ascii_uppercase()).count();
    let letters = letters.count();
    let has_random_case =
        letters >= SECRET_CHARS && (letters..letters * 5 / 2).contains(&(capitals * 3));

    (is_hex && is_mixed) || short_numbers > 1 || has_random_case
}

/// The secret ids of a node's sources, with which any text can be cleaned. Other random words, such as the ids of hooks, stay.
#[derive(Debug, Default)]
pub struct SecretIds {
    /// Each random part, by its hidden form.
    by_hidden_form: BTreeMap<String, String>,
    /// The reverse.
    by_random_part: BTreeMap<String, String>,
}

impl SecretIds {
    pub const fn new() -> Self {
        Self { by_hidden_form: BTreeMap::new(), by_random_part: BTreeMap::new() }
    }

    pub fn insert(&mut self, id: &str) {
        let Some(part) = random_part(id) else { return };
        let (random, hidden) = (&id[part.clone()], hidden_form(&id[part]));
        self.by_hidden_form.insert(hidden.clone(), random.to_owned());
        self.by_random_part.insert(random.to_owned(), hidden);
    }

    /// Replaces each known random part by its hidden form. So it does in a key of the configuration, because an invalid file has
    /// errors about sources that never become known.
    pub fn hide<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if self.by_random_part.is_empty() && !text.contains(SOURCES_KEY) {
            return Cow::Borrowed(text);
        }

        let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '_' && c != '-';
        let replacement = |name: &str| {
            let part = random_part(name)?;
            let start = text.substr_range(name)?.start;
            let hidden = match self.by_random_part.get(&name[part.clone()]) {
                Some(hidden) => hidden.clone(),
                None if text[..start].ends_with(SOURCES_KEY) => hidden_form(&name[part.clone()]),
                None => return None,
            };
            Some((start + part.start..start + part.end, hidden))
        };
        replaced(text, text.split(is_separator).filter_map(replacement))
    }

    /// Reverses [`Self::hide`], so that a command can name a source as a message has shown it.
    pub fn reveal<'t>(&self, text: &'t str) -> Cow<'t, str> {
        let replacement = |(start, _)| {
            let place = start..start + HIDDEN.len() + DIGEST_DIGITS;
            let random = self.by_hidden_form.get(text.get(place.clone())?)?;
            Some((place, random.clone()))
        };
        let revealed = replaced(text, text.match_indices(HIDDEN).filter_map(replacement));

        // An error may quote the result, so that must be hidden again.
        if revealed == text || self.hide(&revealed) == text {
            revealed
        } else {
            Cow::Borrowed(text)
        }
    }
}

/// The ranges are in order, and do not overlap.
fn replaced(
    text: &str,
    replacements: impl Iterator<Item = (Range<usize>, String)>,
) -> Cow<'_, str> {
    let mut result = String::new();
    let mut copied = 0;
    for (place, replacement) in replacements {
        result.extend([&text[copied..place.start], &replacement]);
        copied = place.end;
    }
    if copied == 0 { Cow::Borrowed(text) } else { Cow::Owned(result + &text[copied..]) }
}
