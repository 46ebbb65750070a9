//! The *subpath* of a hook: the part of its URL's path below its source, such as `/orders/paid`.
//!
//! A sink with `as_provider` appends it to its own URL, and few signatures cover it. So it must stay below that URL,
//! however a proxy or a framework decodes and normalizes it. A [`Subpath`] exists only for a text that does.

use bytes::Bytes;

use crate::model::envelope::Envelope;
use crate::model::hook_secrets::may_be_token;
use crate::model::percent;

/// The header in which a hook stores its subpath, and in which sinks get it. The hook's path is not enough, because
/// `http.prefix` and `http.routing` may have changed when the hook is delivered.
pub const SUBPATH_HEADER: &str = "x-ankusa-subpath";

/// The maximum length of a subpath as it was sent, in bytes.
pub(crate) const MAX_SUBPATH_BYTES: usize = 1_024;

/// The punctuation that a segment may have unescaped (RFC 3986, section 3.3), and the start of an escape.
const PUNCTUATION: &[u8] = b"-._~!$&'()*+,;=:@%";

/// The maximum length of a [redacted](Subpath::redacted) subpath, in bytes.
const MAX_REDACTED_BYTES: usize = 96;

/// A valid subpath, with the escapes that it was sent with. It starts with one slash, and may end with one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Subpath<'a>(&'a str);

impl<'a> Subpath<'a> {
    /// Parses the text that follows a source's id in a path. Returns `None` if it has only slashes: that is the source's own URL.
    ///
    /// # Errors
    /// The rule that the text breaks.
    pub fn parse(rest: &'a str) -> Result<Option<Self>, &'static str> {
        if rest.len() > MAX_SUBPATH_BYTES {
            return Err("too_long");
        }
        let relative = rest.trim_start_matches('/');
        if relative.is_empty() {
            return Ok(None);
        }

        // A sender that appends `/event` to a URL with a trailing slash sends two slashes. Keep the last.
        let slash_at = (rest.len() - relative.len()).checked_sub(1).ok_or("invalid_character")?;
        let segments = relative.trim_suffix('/').split('/');
        for segment in segments {
            check_segment(segment)?;
        }
        Ok(Some(Self(&rest[slash_at..])))
    }

    /// Returns the subpath in [`SUBPATH_HEADER`], if it is valid.
    pub fn in_headers<N: AsRef<[u8]>, V: AsRef<[u8]>>(headers: &'a [(N, V)]) -> Option<Self> {
        let (_, value) =
            headers.iter().rfind(|(name, _)| name.as_ref() == SUBPATH_HEADER.as_bytes())?;
        Self::parse(str::from_utf8(value.as_ref()).ok()?).ok()?
    }

    /// Returns the subpath of a stored hook. Release 0.4.0 stored that header as any sender had set it, so it must fit the path.
    pub fn of_hook(hook: &'a Envelope) -> Option<Self> {
        let subpath = Self::in_headers(&hook.headers)?;
        let source_path = hook.path.strip_suffix(subpath.0)?.trim_end_matches('/');
        let (_, source_id) = source_path.rsplit_once('/')?;
        (source_id == hook.source_id).then_some(subpath)
    }

    pub const fn as_str(self) -> &'a str {
        self.0
    }

    /// Returns the name and the value of [`SUBPATH_HEADER`].
    pub fn header(self) -> (Bytes, Bytes) {
        (SUBPATH_HEADER.into(), Bytes::copy_from_slice(self.0.as_bytes()))
    }

    /// Appends it to a URL or a path that has no query.
    pub fn append_to(self, base: &str) -> String {
        [base.trim_end_matches('/'), self.0].concat()
    }

    /// Returns it with `*` for each segment that may be a token.
    pub(super) fn masked(self) -> String {
        let shown = |segment| if may_be_token(segment) { "*" } else { segment };
        self.0.split('/').map(shown).collect::<Vec<_>>().join("/")
    }

    /// Like [`Self::masked`], but short enough for errors and history.
    pub fn redacted(self) -> String {
        let mut text = self.masked();
        if text.len() > MAX_REDACTED_BYTES {
            text.truncate(MAX_REDACTED_BYTES - 1);
            text.push('*');
        }
        text
    }
}

fn check_segment(segment: &str) -> Result<(), &'static str> {
    if !segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || PUNCTUATION.contains(&byte)) {
        return Err("invalid_character");
    }
    let decoded = percent::decode(segment).ok_or("invalid_escape")?;

    // A second decoding would make any character of an escaped percent sign. Unicode normalization makes dots and slashes of
    // some symbols, but not of letters.
    let is_safe = |character: char| match character {
        '/' | '\\' | '%' => false,
        ' '..='~' => true,
        // Combining accents, and the scripts from Hebrew to Lao, which write words with marks.
        '\u{300}'..='\u{36f}' | '\u{590}'..='\u{eff}' => true,
        _other => character.is_alphanumeric(),
    };
    if !decoded.chars().all(is_safe) {
        return Err("invalid_escape");
    }

    // Servlet containers ignore the text after a semicolon, and Windows ignores trailing dots and spaces. A proxy that
    // forwards the decoded path ends it at `?` or `#`.
    let name = decoded.split([';', '?', '#']).next().unwrap_or_default();
    if name.chars().all(|character| matches!(character, '.' | ' ' | '+')) {
        return Err(if name.is_empty() { "empty_segment" } else { "dot_segment" });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::HookId;

    fn parsed(rest: &str) -> Result<Option<&str>, &'static str> {
        Ok(Subpath::parse(rest)?.map(Subpath::as_str))
    }

    #[test]
    fn an_ordinary_path_is_kept_as_it_was_sent() {
        for path in [
            "/orders/paid",
            "/a/",
            "/v1.2/x.json",
            "/.well-known",
            "/a%20b/%C3%BC",
            "/1:a;b",
            "/e%CC%81",
        ] {
            assert_eq!(parsed(path), Ok(Some(path)));
        }
        assert_eq!(parsed("//message"), Ok(Some("/message")));
        assert_eq!(["", "/", "//"].map(parsed), [Ok(None); 3]);
    }

    #[test]
    fn a_path_that_could_leave_its_base_is_rejected() {
        let long = "/a".repeat(MAX_SUBPATH_BYTES / 2 + 1);
        for (rule, paths) in [
            (
                "dot_segment",
                &["/..", "/a/./b", "/%2e%2E/a", "/..;x/a", "/..%20/a", "/..%3F", "/..."][..],
            ),
            ("empty_segment", &["/a//b", "/a//", "/;x/a"]),
            (
                "invalid_escape",
                &["/a%2fb", "/a%5Cb", "/%252e", "/%00", "/%0d%0a", "/%u002e", "/%c0%ae"],
            ),
            ("invalid_escape", &["/%EF%BC%8E%EF%BC%8E", "/a%EF%BC%8Fb", "/a%"]),
            ("invalid_character", &["/a\\b", "/a b", "/a?b", "/a#b", "/é", "@host/a", ".evil"]),
            ("too_long", &[long.as_str()]),
        ] {
            for path in paths {
                assert_eq!(parsed(path), Err(rule), "{path}");
            }
        }
    }

    #[test]
    fn a_stored_header_counts_only_if_it_is_the_end_of_the_path() {
        for (path, value, is_valid) in [
            ("/webhooks/shop/orders", "/orders", true),
            ("/in/acme/shop//orders", "/orders", true),
            ("/webhooks/shop", "/admin", false),
            ("/webhooks/shop", "/shop", false),
            ("/webhooks/shop/..", "/..", false),
        ] {
            let hook = Envelope {
                path: path.to_owned(),
                headers: vec![(SUBPATH_HEADER.into(), value.into())],
                ..Envelope::new(HookId::v7(0, 0), "shop", Bytes::new())
            };
            assert_eq!(Subpath::of_hook(&hook).is_some(), is_valid, "{path} with {value}");
        }
    }

    #[test]
    fn the_redacted_form_has_no_token() {
        let redacted = |path: &str| Subpath::parse(path).unwrap().unwrap().redacted();
        assert_eq!(redacted("/bot/123456:ABC-DEF1234ghIkl/x"), "/bot/*/x");
        assert_eq!(redacted("/v2/fulfillment_orders/"), "/v2/fulfillment_orders/");
        assert_eq!(redacted(&"/word".repeat(50)).len(), MAX_REDACTED_BYTES);
    }
}
