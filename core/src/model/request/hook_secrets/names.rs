//! The names of the headers and the parameters that carry a credential. Each function takes a name in lower case.

use crate::model::forward::TEST_HOOK_HEADER;

/// The headers in which any sender may put its credential. No sink gets them, and by default they are not stored.
pub const NEVER_FORWARDED: [&str; 4] =
    ["authorization", "proxy-authorization", "cookie", "x-api-key"];

/// The starts of the headers with which a proxy in front of the node proves who has passed it. They also open the other
/// applications behind that proxy.
const OF_PROXIES: [&str; 13] = [
    "cf-access-",
    "teleport-jwt-assertion",
    "x-amzn-oidc-",
    "x-auth-request-access-token",
    "x-authentik-jwt",
    "x-forwarded-access-token",
    "x-forwarded-authorization",
    "x-goog-iap-jwt-assertion",
    "x-ms-token-",
    "x-origin-verify",
    "x-pomerium-jwt-assertion",
    "x-serverless-authorization",
    "x-vercel-oidc-token",
];

/// The parts of a name that mark its value as a token.
const TOKEN_WORDS: [&str; 10] = [
    "token",
    "secret",
    "password",
    "jwt",
    "apikey",
    "api-key",
    "api_key",
    "access-key",
    "auth-key",
    "authorization",
];

/// The complete names of further parameters with a credential.
const TOKEN_PARAMETERS: [&str; 4] = ["auth", "code", "key", "sig"];

/// The parts of the names of headers into which proxies copy the URL.
const URL_WORDS: [&str; 3] = ["x-original-", "-original-path", "x-forwarded-uri"];

pub(super) fn is_of_proxy(header: &[u8]) -> bool {
    OF_PROXIES.iter().any(|start| header.starts_with(start.as_bytes()))
}

pub(super) fn has_signature(name: &str) -> bool {
    name.contains("signature") || name.contains("hmac") || name.ends_with("-sig")
}

pub(super) fn has_token(name: &str) -> bool {
    // Twilio's idempotency token is only an id.
    let has_word = TOKEN_WORDS.iter().any(|word| name.contains(word));
    (has_word && !name.contains("idempotency")) || name == TEST_HOOK_HEADER
}

pub(super) fn has_url(header: &str) -> bool {
    URL_WORDS.iter().any(|word| header.contains(word))
}

pub(super) fn is_secret_parameter(name: &str) -> bool {
    TOKEN_PARAMETERS.contains(&name) || has_token(name) || has_signature(name)
}
