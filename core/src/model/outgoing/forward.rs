//! Selects the provider headers that are forwarded to a sink (`forward_headers`), following RFC 9110.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::model::envelope::Envelope;
use crate::model::hook_secrets::NEVER_FORWARDED;
use crate::model::verify::EVIDENCE_HEADER;

/// Headers that belong to the provider's connection, whether or not its `connection` header lists them (RFC 9110, 7.6.1).
const HOP_BY_HOP: [&str; 11] = [
    "connection",
    "expect",
    "http2-settings",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authentication-info",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Headers that a sink derives from its URL and the hook.
const REGENERATED: [&str; 3] = ["host", "content-length", "content-type"];

/// The worker cannot read the body without this header, so no rule drops it.
pub const CONTENT_ENCODING: &str = "content-encoding";

/// Marks a hook of `ankusa send`. Like every header with the node's prefix, it is not forwarded.
pub const TEST_HOOK_HEADER: &str = "x-ankusa-test";

/// In a source's fixed response to a test hook: the JSON that the node would otherwise have sent.
pub const TEST_RESULT_HEADER: &str = "x-ankusa-test-result";

/// The header in which a proxy passes on the scheme of the public URL.
pub const SCHEME_HEADER: &str = "x-forwarded-proto";

/// Lists the names that a hook's request spelled with capitals, separated by commas. The names of stored headers are in
/// lower case, and a token's header is not stored at all. It is not forwarded or shown.
pub const NAMES_HEADER: &str = "x-ankusa-header-names";

/// The prefix of the node's own headers, which a provider cannot set.
const OWN_PREFIX: &str = "x-ankusa-";

/// In `forward_headers`: every header that the source would forward without that list.
pub const DEFAULT_HEADERS: &str = "*";

/// The separator between the values of a repeated header.
const SEPARATOR: &[u8] = b", ";

/// The headers that a source forwards. Both variants exclude credentials and hop-by-hop headers, and include
/// `content-encoding`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ForwardPolicy {
    /// All headers that are not excluded.
    #[default]
    All,
    /// Only these headers, named in lowercase.
    Only(BTreeSet<String>),
}

impl ForwardPolicy {
    /// Builds the policy from a source's `forward_headers`: case-insensitive names, or `None` for the default set.
    pub fn new(forward_headers: Option<&[String]>) -> Self {
        match forward_headers {
            None => Self::All,
            Some(names) if names.iter().any(|name| name == DEFAULT_HEADERS) => Self::All,
            Some(names) => Self::Only(names.iter().map(|name| name.to_ascii_lowercase()).collect()),
        }
    }

    pub fn includes(&self, lowercase: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Only(names) => str::from_utf8(lowercase).is_ok_and(|name| names.contains(name)),
        }
    }
}

/// The reason that a provider's header does not reach the worker: the `reason` label of
/// `ankusa_sink_headers_dropped_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DropReason {
    /// It belongs to the provider's connection.
    HopByHop,
    Credential,
    /// The node or the sink sets a header of this name, or the name starts with `x-ankusa-`.
    Replaced,
    /// `forward_headers` does not list it, or `store_headers` withholds it from a hook that is already stored.
    Policy,
    /// `store_headers` removed it at ingest.
    NotStored,
    /// HTTP does not allow its name or value.
    Invalid,
    /// The hook has more headers than a request carries.
    Count,
}

impl DropReason {
    pub const ALL: [Self; 7] = [
        Self::HopByHop,
        Self::Credential,
        Self::Replaced,
        Self::Policy,
        Self::NotStored,
        Self::Invalid,
        Self::Count,
    ];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::HopByHop => "hop_by_hop",
            Self::Credential => "credential",
            Self::Replaced => "replaced",
            Self::Policy => "policy",
            Self::NotStored => "not_stored",
            Self::Invalid => "invalid",
            Self::Count => "count",
        }
    }
}

/// The rules that apply to a hook's headers under every policy.
struct Exclusions<'a> {
    /// The names that the hook's `connection` headers list.
    connection_options: Vec<&'a [u8]>,
}

impl<'a> Exclusions<'a> {
    fn of(envelope: &'a Envelope) -> Self {
        let lists =
            envelope.headers.iter().filter(|(name, _)| name.eq_ignore_ascii_case(b"connection"));
        let options = lists.flat_map(|(_, list)| list.split(|byte| *byte == b','));
        Self { connection_options: options.map(<[u8]>::trim_ascii).collect() }
    }

    fn reason(&self, lowercase: &[u8]) -> Option<DropReason> {
        let is_listed = |option: &&[u8]| option.eq_ignore_ascii_case(lowercase);
        if is_among(&NEVER_FORWARDED, lowercase) {
            Some(DropReason::Credential)
        } else if is_among(&HOP_BY_HOP, lowercase) || self.connection_options.iter().any(is_listed)
        {
            Some(DropReason::HopByHop)
        } else if lowercase.starts_with(OWN_PREFIX.as_bytes()) {
            Some(DropReason::Replaced)
        } else {
            None
        }
    }
}

pub(crate) fn is_among(names: &[impl AsRef<str>], name: &[u8]) -> bool {
    names.iter().any(|listed| listed.as_ref().as_bytes().eq_ignore_ascii_case(name))
}

/// Returns the headers to forward, with lowercase names, in order of first occurrence. The values of a repeated header are
/// joined by `, `. Unchanged names and values are not copied.
///
/// A header whose name is not an HTTP token is omitted.
pub fn headers(envelope: &Envelope, policy: &ForwardPolicy) -> Vec<(Bytes, Bytes)> {
    let exclusions = Exclusions::of(envelope);
    let is_forwarded = |name: &Bytes| {
        name == CONTENT_ENCODING
            || (policy.includes(name)
                && !is_among(&REGENERATED, name)
                && exclusions.reason(name).is_none())
    };

    let mut forwarded: Vec<(Bytes, Bytes)> = Vec::with_capacity(envelope.headers.len());
    for (name, value) in &envelope.headers {
        let Some(name) = lowercase_token(name).filter(is_forwarded) else { continue };
        match forwarded.iter_mut().find(|(known, _)| *known == name) {
            Some((_, joined)) => *joined = [joined.as_ref(), SEPARATOR, value].concat().into(),
            None => forwarded.push((name, value.clone())),
        }
    }
    forwarded
}

/// Returns a reason for each header of `envelope` that is missing from `forwarded`, except those that a sink regenerates.
pub fn dropped(
    envelope: &Envelope,
    forwarded: &[(Bytes, Bytes)],
) -> impl Iterator<Item = DropReason> {
    let exclusions = Exclusions::of(envelope);
    let is_sent = move |name: &Bytes| {
        is_among(&REGENERATED, name)
            || name == EVIDENCE_HEADER
            || name == NAMES_HEADER
            || forwarded.iter().any(|(sent, _)| sent.eq_ignore_ascii_case(name))
    };

    let missing = envelope.headers.iter().filter(move |(name, _)| !is_sent(name));
    missing.map(move |(name, _)| match lowercase_token(name) {
        Some(name) => exclusions.reason(&name).unwrap_or(DropReason::Policy),
        None => DropReason::Invalid,
    })
}

/// Returns the value of [`NAMES_HEADER`]. The node's is the last. One that a sender has set is harmless, because a sender
/// chooses the spelling anyway.
pub fn spelled_names(envelope: &Envelope) -> Option<&Bytes> {
    envelope.headers.iter().rfind(|(name, _)| name == NAMES_HEADER).map(|(_, names)| names)
}

/// Returns the name in lowercase, or `None` if it is not an HTTP token.
fn lowercase_token(name: &Bytes) -> Option<Bytes> {
    let usual = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'-';
    let legal = |byte: &u8| usual(byte) || b"!#$%&'*+.^_`|~".contains(byte);
    if name.is_empty() || !name.iter().all(legal) {
        return None;
    }
    let is_lowercase = !name.iter().any(u8::is_ascii_uppercase);
    Some(if is_lowercase { name.clone() } else { name.to_ascii_lowercase().into() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::HookId;

    fn hook(headers: &[(&'static [u8], &'static [u8])]) -> Envelope {
        let header = |(name, value): &(&'static [u8], &'static [u8])| {
            (Bytes::from_static(name), Bytes::from_static(value))
        };
        Envelope {
            id: HookId::v7(0, 0),
            source_id: "github".into(),
            tenant_id: None,
            received_at_ms: 0,
            method: "POST".into(),
            path: "/in/github".into(),
            query: None,
            headers: headers.iter().map(header).collect(),
            content_type: None,
            body: Bytes::new(),
            dedupe_key: None,
            verification: None,
        }
    }

    fn forwarded(envelope: &Envelope, policy: &ForwardPolicy) -> Vec<(Bytes, Bytes)> {
        headers(envelope, policy)
    }

    fn pairs(pairs: &[(&'static str, &'static str)]) -> Vec<(Bytes, Bytes)> {
        pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect()
    }

    #[test]
    fn names_are_lowercase_in_first_order_and_repeats_are_joined() {
        let hook = hook(&[
            (b"X-GitHub-Event", b"push"),
            (b"Accept", b"a"),
            (b"x-github-EVENT", b""),
            (b"User-Agent", b"GitHub-Hookshot/1"),
            (b"accept", b"b, c"),
        ]);
        let expected = pairs(&[
            ("x-github-event", "push, "),
            ("accept", "a, b, c"),
            ("user-agent", "GitHub-Hookshot/1"),
        ]);
        assert_eq!(forwarded(&hook, &ForwardPolicy::All), expected);
    }

    #[test]
    fn the_exclusions_hold_for_the_default_set_and_for_a_list() {
        let names: [&'static [u8]; 17] = [
            b"Authorization",
            b"Proxy-Authorization",
            b"Cookie",
            b"X-Api-Key",
            b"Host",
            b"Content-Length",
            b"Content-Type",
            b"Connection",
            b"Keep-Alive",
            b"Transfer-Encoding",
            b"TE",
            b"Trailer",
            b"Upgrade",
            b"Expect",
            b"X-Ankusa-Id",
            b"X-ANKUSA-",
            b"X-Ankus",
        ];
        let hook = hook(&names.map(|name| (name, &b"v"[..])));
        let listed: Vec<String> =
            names.iter().map(|name| String::from_utf8_lossy(name).into_owned()).collect();
        let expected = pairs(&[("x-ankus", "v")]);
        assert_eq!(forwarded(&hook, &ForwardPolicy::new(None)), expected);
        assert_eq!(forwarded(&hook, &ForwardPolicy::new(Some(&listed))), expected);
    }

    #[test]
    fn connection_options_are_dropped_but_content_encoding_never_is() {
        let hook = hook(&[
            (b"X-Hop", b"1"),
            (b"Connection", b"close,\tX-HOP , content-encoding"),
            (b"connection", b"x-other-hop"),
            (b"X-Other-Hop", b"2"),
            (b"Proxy-Connection", b"keep-alive"),
            (b"HTTP2-Settings", b"AAMAAABk"),
            (b"Content-Encoding", b"gzip"),
        ]);
        for policy in [ForwardPolicy::All, ForwardPolicy::new(Some(&["x-hop".into()]))] {
            assert_eq!(forwarded(&hook, &policy), pairs(&[("content-encoding", "gzip")]));
        }
    }

    #[test]
    fn every_dropped_header_has_a_reason() {
        let names: [&'static [u8]; 7] =
            [b"Host", b"X-Kept", b"TE", b"Cookie", b"X-Ankusa-Id", b"Accept", b"a b"];
        let hook = hook(&names.map(|name| (name, &b"v"[..])));
        let sent = headers(&hook, &ForwardPolicy::new(Some(&["x-kept".into()])));
        let reasons: Vec<_> = dropped(&hook, &sent).map(DropReason::as_str).collect();
        assert_eq!(reasons, ["hop_by_hop", "credential", "replaced", "policy", "invalid"]);
    }

    #[test]
    fn a_list_forwards_what_it_names_in_any_case() {
        let hook = hook(&[(b"Stripe-Signature", b"t=1"), (b"Accept", b"*/*")]);
        let policy = ForwardPolicy::new(Some(&["STRIPE-signature".into()]));
        assert_eq!(forwarded(&hook, &policy), pairs(&[("stripe-signature", "t=1")]));
        assert_eq!(forwarded(&hook, &ForwardPolicy::new(Some(&[]))), pairs(&[]));
        assert_eq!(ForwardPolicy::new(Some(&["x-a".into(), "*".into()])), ForwardPolicy::All);
    }

    #[test]
    fn an_invalid_name_is_omitted() {
        let hook = hook(&[
            (b"", b"1"),
            (b"a b", b"2"),
            (b"caf\xc3\xa9", b"3"),
            (b"a:", b"4"),
            (b"a!~", b"5"),
        ]);
        assert_eq!(forwarded(&hook, &ForwardPolicy::All), pairs(&[("a!~", "5")]));
    }

    #[test]
    fn a_value_that_is_not_text_keeps_its_bytes() {
        let hook = hook(&[
            (b"X-Name", b"J\xfcrgen"),
            (b"x-name", b"caf\xc3\xa9"),
            (b"X-Plain", b"caf\xc3\xa9"),
        ]);
        let expected: [(Bytes, Bytes); 2] = [
            ("x-name".into(), Bytes::from_static(b"J\xfcrgen, caf\xc3\xa9")),
            ("x-plain".into(), "caf\u{e9}".into()),
        ];
        assert_eq!(forwarded(&hook, &ForwardPolicy::All), expected);
    }

    #[test]
    fn a_single_lowercase_header_is_not_copied() {
        let hook = hook(&[(b"x-name", b"value")]);
        let forwarded = forwarded(&hook, &ForwardPolicy::All);
        let (name, value) = &hook.headers[0];
        assert_eq!(
            (forwarded[0].0.as_ptr(), forwarded[0].1.as_ptr()),
            (name.as_ptr(), value.as_ptr())
        );
    }
}
