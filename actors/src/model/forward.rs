//! Selects the provider headers that are forwarded to a sink (`forward_headers`).

use std::collections::BTreeSet;

use bytes::Bytes;

use super::envelope::Envelope;

/// Headers that are never forwarded, even if a source lists them: credentials, hop-by-hop headers and body metadata.
const EXCLUDED: [&str; 14] = [
    "authorization",
    "proxy-authorization",
    "cookie",
    "x-api-key",
    "host",
    "content-length",
    "content-type",
    "connection",
    "keep-alive",
    "transfer-encoding",
    "te",
    "trailer",
    "upgrade",
    "expect",
];

/// The prefix of the node's own headers, which a provider cannot set.
const OWN_PREFIX: &str = "x-ankusa-";

/// The separator between the values of a repeated header.
const JOINT: &[u8] = b", ";

/// The headers that a source forwards. The exclusions apply to both variants.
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
            Some(names) => Self::Only(names.iter().map(|name| name.to_ascii_lowercase()).collect()),
        }
    }

    fn takes(&self, lowercase: &[u8]) -> bool {
        let listed = match self {
            Self::All => true,
            Self::Only(names) => str::from_utf8(lowercase).is_ok_and(|name| names.contains(name)),
        };
        let excluded = EXCLUDED.iter().any(|name| name.as_bytes() == lowercase);
        listed && !excluded && !lowercase.starts_with(OWN_PREFIX.as_bytes())
    }
}

/// Returns the headers to forward, with lowercase names, in order of first occurrence. The values of a repeated header are
/// joined by `, `. Unchanged names and values are not copied.
///
/// A header whose name is not an HTTP token is omitted.
pub fn headers(envelope: &Envelope, policy: &ForwardPolicy) -> Vec<(Bytes, Bytes)> {
    let mut forwarded: Vec<(Bytes, Bytes)> = Vec::with_capacity(envelope.headers.len());
    for (name, value) in &envelope.headers {
        let Some(name) = token(name).filter(|name| policy.takes(name)) else { continue };
        match forwarded.iter_mut().find(|(known, _)| *known == name) {
            Some((_, joined)) => *joined = [joined.as_ref(), JOINT, value].concat().into(),
            None => forwarded.push((name, value.clone())),
        }
    }
    forwarded
}

/// Returns the name in lowercase, or `None` if it is not an HTTP token.
fn token(name: &Bytes) -> Option<Bytes> {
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
    fn a_list_forwards_what_it_names_in_any_case() {
        let hook = hook(&[(b"Stripe-Signature", b"t=1"), (b"Accept", b"*/*")]);
        let policy = ForwardPolicy::new(Some(&["STRIPE-signature".into()]));
        assert_eq!(forwarded(&hook, &policy), pairs(&[("stripe-signature", "t=1")]));
        assert_eq!(forwarded(&hook, &ForwardPolicy::new(Some(&[]))), pairs(&[]));
    }

    #[test]
    fn a_name_that_is_no_token_is_left_out() {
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
    fn what_is_lowercase_and_comes_once_is_not_copied() {
        let hook = hook(&[(b"x-name", b"value")]);
        let forwarded = forwarded(&hook, &ForwardPolicy::All);
        let (name, value) = &hook.headers[0];
        assert_eq!(
            (forwarded[0].0.as_ptr(), forwarded[0].1.as_ptr()),
            (name.as_ptr(), value.as_ptr())
        );
    }
}
