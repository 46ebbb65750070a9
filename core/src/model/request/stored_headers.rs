//! The `store_headers` policy: which request headers and query parameters are stored with a hook.
//!
//! It applies after verification, dedupe key extraction and lane assignment, which all see the request as received.
//! It applies before the envelope is built, so a dropped value never reaches the store, the quarantine or the archive.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::header_name::is_header_name;
use super::hook_secrets::NEVER_FORWARDED;
use super::ordering::OrderBy;
use super::verify::{BearerVerifier, Tokens, Verifier, VerifyType, fields};
use crate::model::digest::sha256_hex;
use crate::model::forward::{CONTENT_ENCODING, is_among};
use crate::model::reply::COOKIE;
use crate::model::source::SourceSpec;

/// The maximum number of names in each list. Every header of every request is compared with each name.
pub(crate) const MAX_NAMES: usize = 64;

/// The `drop_query` entry that matches every parameter.
const ALL_PARAMETERS: &str = "*";

/// Headers that neither `drop` nor `hash` applies to. The body cannot be read without the first, and the second lists the
/// headers that must not be forwarded.
const ALWAYS_STORED: [&str; 2] = [CONTENT_ENCODING, "connection"];

/// The section `http.store_headers`: the lists for sources that do not set their own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StoreHeadersConfig {
    /// Headers that are not stored.
    pub drop: Vec<String>,
    /// Headers whose value is stored as `sha256:<hex>`. `drop` takes precedence.
    pub hash: Vec<String>,
    /// Query parameters that are not stored; `*` matches all.
    pub drop_query: Vec<String>,
}

impl Default for StoreHeadersConfig {
    fn default() -> Self {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        Self {
            drop: owned(&NEVER_FORWARDED),
            hash: Vec::new(),
            drop_query: owned(&["access_token", "hub.verify_token"]),
        }
    }
}

/// The mapping under a source's `store_headers`. Each list that is present replaces the node's list of that name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoreHeadersSpec {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drop: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub drop_query: Option<Vec<String>>,
}

/// A configuration error under `store_headers`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {problem}")]
pub struct StoreHeadersError {
    /// The key below `store_headers`, such as `drop[2]`.
    pub key: String,
    pub problem: String,
}

impl StoreHeadersConfig {
    /// Returns an error for each invalid name and each list that is too long.
    pub fn errors(&self) -> Vec<StoreHeadersError> {
        list_errors(&self.drop, &self.hash, &self.drop_query)
    }
}

impl StoreHeadersSpec {
    /// Returns the errors of [`StoreHeadersConfig::errors`], and one for each dropped header that `source` needs.
    pub fn errors(&self, source: &SourceSpec) -> Vec<StoreHeadersError> {
        let drop = self.drop.as_deref().unwrap_or_default();
        let hash = self.hash.as_deref().unwrap_or_default();
        let drop_query = self.drop_query.as_deref().unwrap_or_default();
        let mut errors = list_errors(drop, hash, drop_query);

        for (at, name) in drop.iter().enumerate() {
            if is_needed(source, name) {
                let problem = format!(
                    "cannot drop {name:?}: the source names it in forward_headers or ordered.by"
                );
                errors.push(StoreHeadersError { key: format!("drop[{at}]"), problem });
            }
        }
        errors
    }
}

fn list_errors(drop: &[String], hash: &[String], drop_query: &[String]) -> Vec<StoreHeadersError> {
    let mut errors = name_errors("drop", drop, "complete header", is_exact_header);
    errors.extend(name_errors("hash", hash, "complete header", is_exact_header));
    errors.extend(name_errors("drop_query", drop_query, "complete parameter", is_parameter_or_all));
    errors
}

/// Returns the errors of the list at the key `list`. `kind` describes a valid name.
fn name_errors(
    list: &str,
    names: &[String],
    kind: &str,
    is_valid: fn(&str) -> bool,
) -> Vec<StoreHeadersError> {
    let mut errors = Vec::new();
    if names.len() > MAX_NAMES {
        let problem = format!("must have at most {MAX_NAMES} names, got {}", names.len());
        errors.push(StoreHeadersError { key: list.to_owned(), problem });
    }

    for (at, name) in names.iter().enumerate() {
        if !is_valid(name) {
            let problem = format!("must be a {kind} name, got {name:?}");
            errors.push(StoreHeadersError { key: format!("{list}[{at}]"), problem });
        }
    }
    errors
}

/// `*` is legal in a header name, but a user who writes it expects a wildcard and would store a secret.
fn is_exact_header(name: &str) -> bool {
    is_header_name(name) && !name.contains('*')
}

fn is_parameter_or_all(name: &str) -> bool {
    name == ALL_PARAMETERS || (!name.is_empty() && !name.contains('*'))
}

/// Returns the verifier of a source whose requests carry a credential that could be used again, and so must not be stored.
fn reusable_credential<'v>(
    source: &SourceSpec,
    verifier: &'v Verifier,
) -> Option<&'v BearerVerifier> {
    match verifier {
        // A token with the hash of its body is a signature.
        Verifier::Bearer(_) if source.verify.body_hash_claim.is_some() => None,
        Verifier::Bearer(bearer) => Some(bearer),
        // A signature is valid for one body only, and a certificate is not sent in a header.
        Verifier::None | Verifier::Signature(_) | Verifier::Mtls(_) => None,
    }
}

/// Whether the source forwards this header by name or orders a sink by it.
fn is_needed(source: &SourceSpec, name: &str) -> bool {
    let orders_by =
        |by: &OrderBy| matches!(by, OrderBy::Header(header) if header.eq_ignore_ascii_case(name));
    is_forwarded(source, name)
        || source.sinks.iter().flat_map(|sink| sink.ordered_by()).any(orders_by)
}

/// Twilio keeps the state of a conversation in the cookies that a reply sets. Any other sender's cookies are credentials.
fn passes_cookies(source: &SourceSpec, own: &StoreHeadersSpec) -> bool {
    let is_listed = own.drop.iter().chain(&own.hash).any(|list| is_among(list, COOKIE.as_bytes()));
    source.verify.kind == VerifyType::Twilio && source.reply.is_some() && !is_listed
}

fn is_forwarded(source: &SourceSpec, name: &str) -> bool {
    is_among(source.forward_headers.as_deref().unwrap_or_default(), name.as_bytes())
}

/// The effective policy of one source. The default stores everything.
#[derive(Clone, Debug, Default)]
pub struct StoredHeaders {
    drop: Vec<String>,
    hash: Vec<String>,
    drop_query: Vec<String>,
    /// The verifier's token header.
    token_header: Option<String>,
    /// The verifier's token parameter.
    token_query: Option<String>,
    /// Whether `forward_headers` names the token header.
    forwards_token: bool,
    passes_cookies: bool,
    /// The verifier's tokens: a query parameter with one of them as its value is dropped, whatever its name.
    tokens: Option<Tokens>,
}

impl StoredHeaders {
    /// Combines the node's lists with those of `source`, whose verifier is `verifier`.
    pub fn new(node: &StoreHeadersConfig, source: &SourceSpec, verifier: &Verifier) -> Self {
        let own = source.store_headers.clone().unwrap_or_default();
        let passes_cookies = passes_cookies(source, &own);
        let mut drop = own.drop.unwrap_or_else(|| node.drop.clone());
        let mut hash = own.hash.unwrap_or_else(|| node.hash.clone());
        let mut drop_query = own.drop_query.unwrap_or_else(|| node.drop_query.clone());
        for list in [&mut drop, &mut hash] {
            list.retain(|name| !ALWAYS_STORED.iter().any(|kept| name.eq_ignore_ascii_case(kept)));
            list.retain(|name| !(passes_cookies && name.eq_ignore_ascii_case(COOKIE)));
        }

        // The token is in a query parameter or else in a header. It is dropped even if no list names it.
        let bearer = reusable_credential(source, verifier);
        let token_query = source.verify.token_query.clone();
        let token_header = match bearer {
            Some(bearer) if token_query.is_none() => {
                Some(bearer.header.as_deref().unwrap_or("authorization").to_owned())
            }
            Some(_) | None => None,
        };
        drop_query.extend(token_query.clone());
        drop.extend(token_header.clone());

        // This comes last, so that it also keeps the token header of a source that needs it.
        drop.retain(|name| !is_needed(source, name));

        Self {
            drop,
            hash,
            drop_query,
            token_query,
            forwards_token: token_header.as_ref().is_some_and(|name| is_forwarded(source, name)),
            passes_cookies,
            token_header,
            tokens: bearer.map(|bearer| bearer.tokens.clone()),
        }
    }

    /// Returns the headers to store, in their original order.
    pub fn headers(&self, mut headers: Vec<(Bytes, Bytes)>) -> Vec<(Bytes, Bytes)> {
        headers.retain(|(name, value)| !is_among(&self.drop, name) && !self.embeds_token(value));
        for (_, value) in headers.iter_mut().filter(|(name, _)| is_among(&self.hash, name)) {
            *value = format!("sha256:{}", sha256_hex(value)).into();
        }
        headers
    }

    /// Returns the query string to store, or `None` if nothing is left. The remaining parameters keep their bytes.
    pub fn query(&self, query: &str) -> Option<String> {
        if is_among(&self.drop_query, ALL_PARAMETERS.as_bytes()) {
            return None;
        }
        let kept: Vec<&str> = query.split('&').filter(|pair| !self.drops_pair(pair)).collect();
        let stored = kept.join("&");
        if stored.is_empty() { None } else { Some(stored) }
    }

    /// Whether one `name=value` of a query, as it was sent, has a listed name or a token.
    fn drops_pair(&self, pair: &str) -> bool {
        // A sender may not have escaped the `+` of a base64 token, which decodes to a space.
        let raw_value = pair.split_once('=').map_or(pair, |(_, value)| value);
        if self.is_token(raw_value.as_bytes()) || self.embeds_token(pair.as_bytes()) {
            return true;
        }

        let mut decoded = fields(pair.as_bytes());
        decoded.any(|(name, value)| is_among(&self.drop_query, &name) || self.is_token(&value))
    }

    /// Whether a stored header must be kept from sinks. A hook stored under an earlier policy or by an earlier release
    /// can still hold a header that is now dropped.
    pub fn withholds(&self, name: &[u8]) -> bool {
        is_among(&self.drop, name)
            || (!self.forwards_token && is_among(self.token_header.as_slice(), name))
    }

    /// Whether cookies pass between the provider and the sink that replies.
    pub const fn passes_cookies(&self) -> bool {
        self.passes_cookies
    }

    /// Returns the name of the token header if it is stored because the source needs it.
    pub fn kept_token_header(&self) -> Option<&str> {
        self.token_header.as_deref().filter(|name| !is_among(&self.drop, name.as_bytes()))
    }

    /// Returns `drops` or `hashes` if this header is not stored as it was sent.
    pub(super) fn header_change(&self, name: &str) -> Option<&'static str> {
        if is_among(&self.drop, name.as_bytes()) {
            Some("drops")
        } else if is_among(&self.hash, name.as_bytes()) {
            Some("hashes")
        } else {
            None
        }
    }

    /// Whether `drop_query` has this very name.
    pub(super) fn names_parameter(&self, name: &[u8]) -> bool {
        is_among(&self.drop_query, name)
    }

    pub(super) fn drops_parameter(&self, name: &str) -> bool {
        [ALL_PARAMETERS, name].iter().any(|name| is_among(&self.drop_query, name.as_bytes()))
    }

    /// Whether a URL or a query in `text` has the token parameter. Proxies copy the URL into headers such as `X-Original-URI`, and a
    /// user may append `?token=` to a URL that already has a query.
    fn embeds_token(&self, text: &[u8]) -> bool {
        let Some(name) = &self.token_query else { return false };
        let mut queries = text.split(|byte| *byte == b'?').flat_map(fields);
        queries.any(|(key, value)| !value.is_empty() && key.eq_ignore_ascii_case(name.as_bytes()))
    }

    fn is_token(&self, text: &[u8]) -> bool {
        self.tokens.as_ref().is_some_and(|tokens| tokens.contains(text))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    const SENT: [&str; 7] =
        ["Authorization", "X-B", "Proxy-Authorization", "Cookie", "X-Api-Key", "X-Token", "x-b"];

    fn policy(node: Value, source: Value) -> StoredHeaders {
        let source: SourceSpec = from_value(source).unwrap();
        StoredHeaders::new(&from_value(node).unwrap(), &source, &source.verify.build().unwrap())
    }

    fn bearer() -> Value {
        json!({"type": "bearer", "secret": ["new", "o+ld"], "token_header": "x-token"})
    }

    /// The stored form of `SENT`, each with the value `abc`.
    fn stored(policy: &StoredHeaders) -> Vec<String> {
        let headers = policy.headers(SENT.map(|name| (name.into(), "abc".into())).into());
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        headers.iter().map(|(name, value)| format!("{}={}", text(name), text(value))).collect()
    }

    #[test]
    fn credential_headers_and_the_token_header_are_dropped_by_default() {
        assert_eq!(stored(&policy(json!({}), json!({}))), ["X-B=abc", "X-Token=abc", "x-b=abc"]);
        assert_eq!(stored(&policy(json!({}), json!({"verify": bearer()}))), ["X-B=abc", "x-b=abc"]);
    }

    #[test]
    fn only_a_twilio_source_with_replies_keeps_cookies_and_its_own_list_ends_that() {
        let twilio = json!({"type": "twilio", "secret": "s", "url": "https://a.example"});
        for (source, expected) in [
            (json!({"verify": twilio, "reply": {}}), true),
            (json!({"verify": twilio}), false),
            (json!({"verify": bearer(), "reply": {}}), false),
            (json!({"verify": twilio, "reply": {}, "store_headers": {"drop": ["Cookie"]}}), false),
        ] {
            let policy = policy(json!({}), source.clone());
            let is_stored = stored(&policy).contains(&"Cookie=abc".to_owned());
            assert_eq!([is_stored, policy.passes_cookies()], [expected; 2], "{source}");
        }
    }

    #[test]
    fn an_empty_drop_list_still_drops_the_token_header() {
        let in_authorization = json!({"type": "bearer", "secret": "t"});
        for (verify, token) in [(bearer(), "X-Token"), (in_authorization, "Authorization")] {
            let policy =
                policy(json!({}), json!({"verify": verify, "store_headers": {"drop": []}}));
            let others = SENT.iter().filter(|name| **name != token);
            assert_eq!(
                stored(&policy),
                others.map(|name| format!("{name}=abc")).collect::<Vec<_>>()
            );
        }
    }

    #[test]
    fn a_source_replaces_only_the_lists_it_sets_and_drop_wins_over_hash() {
        let node = json!({"drop": SENT, "hash": ["x-token"]});
        let source = json!({"store_headers": {"hash": ["COOKIE", "x-b"], "drop_query": []}});
        assert_eq!(stored(&policy(node.clone(), source)), [""; 0]);
        let source = json!({"store_headers": {"drop": SENT[..5]}});
        let abc = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(stored(&policy(node, source)), [format!("X-Token=sha256:{abc}")]);
    }

    #[test]
    fn a_header_named_for_forwarding_or_ordering_is_kept() {
        let node = json!({"drop": SENT});
        let forwards =
            policy(node.clone(), json!({"verify": bearer(), "forward_headers": ["X-TOKEN"]}));
        assert_eq!(stored(&forwards), ["X-Token=abc"]);
        assert!(!forwards.withholds(b"x-token") && forwards.withholds(b"x-b"));

        let sinks = json!([{"type": "log", "ordered": {"by": {"header": "x-token"}}}]);
        let orders = policy(node, json!({"verify": bearer(), "sinks": sinks}));
        assert_eq!(stored(&orders), ["X-Token=abc"]);
        assert!(orders.withholds(b"x-token"), "only forward_headers sends a token to a sink");
    }

    #[test]
    fn credentials_are_removed_from_the_query_and_the_rest_keeps_its_bytes() {
        let default = policy(json!({}), json!({"verify": bearer()}));
        for (sent, kept) in [
            ("b=%7e+&&a=1;%zz&a", Some("b=%7e+&&a=1;%zz&a")),
            ("a=1&Access%5FToken=x&b=2&access_token", Some("a=1&b=2")),
            ("t=new&u=o%2Bld&v=o+ld&new&w=news", Some("w=news")),
            ("hub.verify_token=x", None),
            ("", None),
        ] {
            assert_eq!(default.query(sent).as_deref(), kept, "{sent}");
        }
        assert_eq!(policy(json!({"drop_query": ["*"]}), json!({})).query("a=1"), None);
        let own = policy(json!({}), json!({"store_headers": {"drop_query": ["a"]}}));
        assert_eq!(own.query("a=1&access_token=x").as_deref(), Some("access_token=x"));
    }

    #[test]
    fn the_token_parameter_is_dropped_with_any_value_and_from_copies_of_the_url() {
        let verify = json!({"type": "bearer", "secret": "right", "token_query": "key"});
        let policy = policy(json!({"drop_query": []}), json!({"verify": verify}));
        let kept = policy.query("key=wrong&a=1&%4Bey=x&b=2?key=right&keys=3");
        assert_eq!(kept.as_deref(), Some("a=1&keys=3"));
        let sent = ["/in?a=1&key=wrong", "key=right", "/in?monkey=1", "key"]
            .map(|url| ("x-uri".into(), url.into()));
        assert_eq!(policy.headers(sent.to_vec()), sent[2..]);
    }

    #[test]
    fn invalid_names_long_lists_and_conflicts_are_errors() {
        let source: SourceSpec = from_value(json!({"forward_headers": ["x-a"], "store_headers": {
            "drop": ["a b", "X-A", "x-secret-*"], "hash": vec!["x"; 65], "drop_query": ["*", "", "utm_*"],
        }}))
        .unwrap();
        let errors = source.store_headers.as_ref().unwrap().errors(&source);
        assert_eq!(
            errors.iter().map(ToString::to_string).collect::<Vec<_>>(),
            [
                r#"drop[0]: must be a complete header name, got "a b""#,
                r#"drop[2]: must be a complete header name, got "x-secret-*""#,
                "hash: must have at most 64 names, got 65",
                r#"drop_query[1]: must be a complete parameter name, got """#,
                r#"drop_query[2]: must be a complete parameter name, got "utm_*""#,
                r#"drop[1]: cannot drop "X-A": the source names it in forward_headers or ordered.by"#,
            ]
        );
        assert_eq!(StoreHeadersConfig::default().errors(), []);
    }
}
