//! A sender for each scheme, implemented independently of the node's verifiers.

use ankusa_core::model::verify::{Judge, Reason, Request, SignatureVerifier, Verifier, VerifySpec};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use serde_json::{Value, json};
use sha2::Sha256;

pub(crate) type Headers = Vec<(String, Vec<u8>)>;

/// The time at which test requests are signed and, by default, verified.
pub(crate) const NOW: i64 = 1_688_169_000;

/// The maximum size of a decompressed body in these tests.
pub(crate) const MAX_INFLATED_BYTES: usize = 1 << 20;

/// Verification from headers and body only, which is enough for most schemes.
pub(crate) trait Verify {
    fn verify<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        headers: &[(N, V)],
        body: &[u8],
        now_unix_s: i64,
    ) -> Result<(), Reason>;
}

impl Verify for Verifier {
    fn verify<N: AsRef<[u8]>, V: AsRef<[u8]>>(
        &self,
        headers: &[(N, V)],
        body: &[u8],
        now_unix_s: i64,
    ) -> Result<(), Reason> {
        let path = "/webhooks/source";
        let request = Request { method: "POST", path, query: None, headers, body, peer: None };
        let judge = Judge { now_unix_s, max_inflated_bytes: MAX_INFLATED_BYTES };
        // In every scheme, a margin makes up for a wrong clock.
        let wrong = Judge { now_unix_s: now_unix_s.saturating_add(1_000_000), ..judge };
        self.check(&request, &judge)
            .inspect(|()| assert_eq!(self.check_around(&request, &wrong, 1_000_000), Ok(())))
    }
}

/// Unwraps a signature verifier, and panics for any other kind.
pub(crate) fn signature_verifier(verifier: Verifier) -> SignatureVerifier {
    let Verifier::Signature(verifier) = verifier else { panic!("no signatures") };
    *verifier
}

/// Some presets that sign any body, each with a secret that it can use.
pub(crate) const PRESETS: [(&str, &str); 5] = [
    ("github", "whsec_test"),
    ("shopify", "whsec_test"),
    ("slack", "whsec_test"),
    ("stripe", "whsec_test"),
    ("standard_webhooks", "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"),
];

/// The verifier of a `verify` block.
pub(crate) fn verifier(block: Value) -> Verifier {
    serde_json::from_value::<VerifySpec>(block).unwrap().build().unwrap()
}

pub(crate) fn preset(name: &str, secret: &str) -> Verifier {
    verifier(json!({"type": name, "secret": secret}))
}

pub(crate) fn headers<V: AsRef<[u8]>>(pairs: &[(&str, V)]) -> Headers {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), value.as_ref().to_vec())).collect()
}

/// Verifies a request at [`NOW`].
pub(crate) fn check<V: AsRef<[u8]>>(
    verifier: &Verifier,
    pairs: &[(&str, V)],
    body: impl AsRef<[u8]>,
) -> Result<(), Reason> {
    verifier.verify(pairs, body.as_ref(), NOW)
}

pub(crate) fn hmac_sha256(key: &[u8], parts: &[&[u8]]) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).unwrap();
    parts.iter().for_each(|part| mac.update(part));
    mac.finalize().into_bytes().to_vec()
}

/// Whether replacing `old` with `new` in a header can give another spelling of the same base64.
pub(crate) fn is_respelling(old: u8, new: u8) -> bool {
    matches!((old, new), (b'+', b'-') | (b'/', b'_') | (b'=', b',' | b';' | b' ' | b'\t'))
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The headers with which a provider would send this body.
pub(crate) fn signed(name: &str, secret: &str, body: &[u8], ts: &str) -> Headers {
    let key = secret.as_bytes();
    match name {
        "github" => headers(&[(
            "X-Hub-Signature-256",
            format!("sha256={}", hex(&hmac_sha256(key, &[body]))),
        )]),
        "shopify" => {
            headers(&[("X-Shopify-Hmac-SHA256", BASE64_STANDARD.encode(hmac_sha256(key, &[body])))])
        }
        "slack" => {
            let digest = hmac_sha256(key, &[b"v0:", ts.as_bytes(), b":", body]);
            headers(&[
                ("X-Slack-Signature", format!("v0={}", hex(&digest))),
                ("X-Slack-Request-Timestamp", ts.to_owned()),
            ])
        }
        "stripe" => {
            let digest = hmac_sha256(key, &[ts.as_bytes(), b".", body]);
            headers(&[("Stripe-Signature", format!("t={ts},v1={}", hex(&digest)))])
        }
        "standard_webhooks" => {
            let key = BASE64_STANDARD.decode(secret.strip_prefix("whsec_").unwrap()).unwrap();
            let digest = hmac_sha256(&key, &[b"msg_1.", ts.as_bytes(), b".", body]);
            headers(&[
                ("webhook-id", "msg_1".to_owned()),
                ("webhook-timestamp", ts.to_owned()),
                ("webhook-signature", format!("v1,{}", BASE64_STANDARD.encode(digest))),
            ])
        }
        other => panic!("no such preset: {other}"),
    }
}

#[test]
fn every_kind_of_verifier_recognizes_its_credential() {
    let (of, only_with) = (|name| preset(name, "00112233"), [Some(false), Some(true)]);
    for (verifier, header, expected) in [
        (Verifier::None, "authorization", [None; 2]),
        (of("mailgun"), "authorization", [None; 2]),
        (of("microsoft_graph"), "authorization", [None; 2]),
        (of("adyen"), "hmacsignature", [None, Some(true)]),
        (of("stripe"), "stripe-signature", only_with),
        (of("shopify"), "shopify-hmac-sha256", only_with),
        (of("bearer"), "authorization", only_with),
        (preset("basic", "a:b"), "authorization", only_with),
        (verifier(json!({"type": "paypal"})), "paypal-transmission-sig", only_with),
        (verifier(json!({"type": "aws_sns"})), "x-amz-sns-message-type", only_with),
    ] {
        let found = ["other", header].map(|name| {
            let (headers, body) = (&[(name.into(), "wrong".into())], b"");
            verifier.has_credential(&Request {
                method: "POST",
                path: "/",
                query: None,
                headers,
                body,
                peer: None,
            })
        });
        assert_eq!(found, expected, "{header}");
    }
}
