//! The credentials in a hook's URL.

use super::{MaskedPart, names};
use crate::model::envelope::Envelope;
use crate::model::subpath::Subpath;

/// Replaces a credential in a URL, where brackets are not allowed, and in a body, where it needs no escaping.
pub const PLACEHOLDER: &str = "redacted";

/// A part of a URL of this length may be a token, if it has a digit. In bytes.
const TOKEN_MIN_BYTES: usize = 16;

/// Twilio's parameter with the digest of the body, which only looks like a token.
const DIGEST_PARAMETER: &str = "bodysha256";

/// Whether a segment of a subpath or the value of a parameter may be a credential. Unlike the test for
/// [a source's id](super::can_be_guessed), this one opens nothing, so it also covers a token that a person has made up.
pub fn may_be_token(text: &str) -> bool {
    text.len() >= TOKEN_MIN_BYTES && text.bytes().any(|byte| byte.is_ascii_digit())
}

/// A credential in a hook's URL.
#[derive(Clone, Copy)]
pub struct UrlSecret<'a> {
    /// The text that precedes it in the URL, such as `token=`.
    pub before: &'a str,
    pub value: &'a str,
}

impl<'a> UrlSecret<'a> {
    /// Returns those in the subpath and the query of a hook.
    pub fn all(hook: &'a Envelope) -> impl Iterator<Item = Self> {
        let segments = Subpath::of_hook(hook).map_or("", Subpath::as_str).split('/');
        let in_path = segments.filter(|segment| may_be_token(segment));

        let pairs = hook.query.as_deref().unwrap_or_default().split('&');
        let in_query = pairs.filter_map(|pair| Self::in_parameter(pair, has_body(hook)));
        in_path.map(|value| Self { before: "/", value }).chain(in_query)
    }

    /// Without `hides_random`, only the name counts.
    fn in_parameter(pair: &'a str, hides_random: bool) -> Option<Self> {
        let (name, value) = pair.split_once('=').unwrap_or(("", pair));
        let name = name.to_ascii_lowercase();
        let is_random = hides_random && may_be_token(value) && name != DIGEST_PARAMETER;

        let before = &pair[..pair.len() - value.len()];
        (names::is_secret_parameter(&name) || is_random).then_some(Self { before, value })
    }
}

/// Without a body the query is the payload, so a random value in it is no credential.
pub(super) fn has_body(hook: &Envelope) -> bool {
    !hook.body.is_empty()
}

/// Replaces the values of the parameters that may be credentials, and adds those to `parts`.
pub(super) fn masked_query(query: &str, hides_random: bool, parts: &mut Vec<MaskedPart>) -> String {
    let mask = |pair: &str| {
        let Some(UrlSecret { before, value }) = UrlSecret::in_parameter(pair, hides_random) else {
            return pair.to_owned();
        };
        let field = format!("query.{}", before.trim_suffix('='));
        parts.push(MaskedPart { field, value: value.to_owned() });
        format!("{before}{PLACEHOLDER}")
    };
    query.split('&').map(mask).collect::<Vec<_>>().join("&")
}

/// Whether a header is a proxy's copy of the hook's URL. That also has the parameters that were not stored.
pub(super) fn is_copied_in(hook: &Envelope, name: &str, value: &[u8]) -> bool {
    let has_path = |text: &str| hook.path.len() > 1 && text.contains(&hook.path);
    names::has_url(name) || str::from_utf8(value).is_ok_and(has_path)
}
