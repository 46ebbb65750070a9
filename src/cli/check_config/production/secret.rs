//! Recognizes a source's secret that cannot be the provider's. `ankusa send` signs with the same value, so it succeeds.

use ankusa_actors::model::input::trimmed;
use ankusa_actors::model::verify::{SecretSpec, TextsSpec, VerifySpec, VerifyType};

use super::findings::Findings;
use crate::config::is_assignment;
use crate::sources::provider_block::{
    PLACEHOLDER_ED25519_KEY, PLACEHOLDER_MARK, PLACEHOLDER_P256_KEY,
};

/// The prefixes of credentials that a provider shows next to its signing secret.
const API_KEY_PREFIXES: [(VerifyType, &[&str]); 4] = [
    (VerifyType::Paddle, &["pdl_live_apikey_", "pdl_sdbx_apikey_"]),
    (VerifyType::Shopify, &["shpat_"]),
    (VerifyType::Slack, &["xoxb-", "xoxp-", "xapp-"]),
    (VerifyType::Stripe, &["sk_", "rk_", "pk_"]),
];

/// The finding is only advice, because a quarantine keeps the hooks, and a source without one has its own finding.
pub(super) fn check(source_key: &str, verify: &VerifySpec, findings: &mut Findings) {
    if let Some(TextsSpec::One(key)) = &verify.public_key
        && [PLACEHOLDER_ED25519_KEY, PLACEHOLDER_P256_KEY].contains(&trimmed(key))
    {
        findings.advice(
            &format!("{source_key}.verify.public_key"),
            "is the placeholder of `ankusa init`, so no hook verifies with it; write the public key that the provider shows",
        );
    }

    let secrets = match &verify.secret {
        Some(SecretSpec::One(secret)) => std::slice::from_ref(secret),
        Some(SecretSpec::List(secrets)) => secrets,
        None => return,
    };
    if let Some(problem) = secrets.iter().find_map(|secret| problem(verify.kind, trimmed(secret))) {
        findings.advice(
            &format!("{source_key}.verify.secret"),
            format!("{problem}, so no real hook verifies with it; write the signing secret that the provider shows"),
        );
    }
}

/// The result never quotes the secret.
fn problem(kind: VerifyType, secret: &str) -> Option<&'static str> {
    let is_api_key = API_KEY_PREFIXES.iter().any(|(provider, prefixes)| {
        *provider == kind && prefixes.iter().any(|prefix| secret.starts_with(prefix))
    });

    if secret.trim_start_matches("whsec_").starts_with(PLACEHOLDER_MARK) {
        Some("is the placeholder of `ankusa init`")
    } else if is_api_key {
        Some("is an API key or an access token")
    } else if is_assignment(secret) {
        Some("looks like a line of an environment file, with a name before the value")
    } else if kind == VerifyType::Stripe && !secret.starts_with("whsec_") {
        Some("lacks the prefix whsec_ of Stripe's signing secrets")
    } else {
        None
    }
}

#[cfg(test)]
#[test]
fn only_a_secret_that_cannot_be_the_providers_has_a_problem() {
    for (kind, secret, expected) in [
        (VerifyType::Stripe, "whsec_abc", None),
        (VerifyType::Stripe, "sk_test_abc", Some("API key")),
        (VerifyType::Stripe, "abc", Some("whsec_")),
        (VerifyType::Slack, "xoxb-abc", Some("access token")),
        (VerifyType::Svix, "whsec_0000000000000000YWJj", Some("placeholder")),
        (VerifyType::Github, "export HOOK_SECRET=abc", Some("environment file")),
        (VerifyType::Github, "sk_abc", None),
        (VerifyType::Github, "QUJDRA==", None),
    ] {
        let found = problem(kind, secret);
        assert_eq!(found.is_some(), expected.is_some(), "{secret}");
        assert!(found.unwrap_or_default().contains(expected.unwrap_or_default()), "{secret}");
    }
}
