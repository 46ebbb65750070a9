//! The types whose keys are fetched, against the vectors that `tests/oracles/remote_keys.sh` writes.

use ankusa_core::model::source::SourceSpec;
use ankusa_core::model::verify::{Content, KeySet, KeySetError, Reason, Request, Signed};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Value, from_value, json, to_value};

use crate::verify::support::{Headers, hex};

/// The time at which the vectors are signed.
const NOW: i64 = 1_700_000_000;
/// The start of the year 2100, at which the tokens expire.
const EXPIRY: i64 = 4_102_444_800;
const TOPIC: &str = "arn:aws:sns:us-east-1:123456789012:orders";
const SNS: &str = "https://sns.us-east-1.amazonaws.com";

/// `None` if the key is unknown.
type Outcome = Option<Result<Content, Reason>>;

const ACCEPTED: Outcome = Some(Ok(Content::Hook));
const NO_MATCH: Outcome = Some(Err(Reason::NoMatch));
const MALFORMED: Outcome = Some(Err(Reason::MalformedSignature));
const OUT_OF_TIME: Outcome = Some(Err(Reason::TimestampOutOfTolerance));

fn vector(pointer: &str) -> Value {
    let file =
        include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/golden/remote_keys.json"));
    serde_json::from_str::<Value>(file).unwrap().pointer(pointer).unwrap().clone()
}

fn text(pointer: &str) -> String {
    vector(pointer).as_str().unwrap().to_owned()
}

fn with(mut block: Value, more: Value) -> Value {
    block.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    block
}

fn jwt(more: Value) -> Value {
    let block = json!({"type": "jwt", "jwks_url": "https://issuer.test/keys", "issuer": "https://issuer.test",
        "audience": "hooks"});
    with(block, more)
}

fn sns(more: Value) -> Value {
    with(json!({"type": "aws_sns", "topic_arns": [TOPIC]}), more)
}

fn paypal(id: &str) -> Value {
    json!({"type": "paypal", "webhook_id": id})
}

fn source(block: &Value) -> SourceSpec {
    from_value(json!({"verify": block})).unwrap()
}

fn read(
    block: &Value,
    headers: &[(String, Vec<u8>)],
    body: &str,
    now: i64,
) -> Result<Signed, Reason> {
    let remote = source(block).protocol().unwrap().answers.remote.unwrap();
    let request = Request {
        method: "POST",
        path: "/",
        query: None,
        headers,
        body: body.as_bytes(),
        peer: None,
    };
    // A margin makes up for a wrong clock.
    remote.read(&request, now).inspect(|_| {
        assert!(remote.read_around(&request, now + 1_000_000, 1_000_000).is_ok());
    })
}

fn check(read: Result<Signed, Reason>, document: &str) -> Outcome {
    match read {
        Ok(signed) => signed.check(&signed.url().parse(document.as_bytes()).unwrap()),
        Err(reason) => Some(Err(reason)),
    }
}

fn check_token(block: &Value, token: &str, jwks: &Value, now: i64) -> Outcome {
    let headers = [("Authorization".to_owned(), format!("Bearer {token}").into_bytes())];
    check(read(block, &headers, "", now), &jwks.to_string())
}

fn check_message(block: &Value, body: &str, now: i64) -> Outcome {
    check(read(block, &[], body, now), &text("/certificate"))
}

/// Returns the RS256 token with another header (0) or other claims (1).
fn with_part(index: usize, part: &Value) -> String {
    let mut parts: Vec<String> = text("/tokens/RS256").split('.').map(str::to_owned).collect();
    parts[index] = BASE64_URL_SAFE_NO_PAD.encode(part.to_string());
    parts.join(".")
}

#[test]
fn a_token_of_each_algorithm_verifies() {
    let tokens = vector("/tokens");
    assert_eq!(tokens.as_object().unwrap().len(), 12);
    for (name, token) in tokens.as_object().unwrap() {
        let outcome = check_token(&jwt(json!({})), token.as_str().unwrap(), &vector("/jwks"), NOW);
        assert_eq!(outcome, ACCEPTED, "{name}");
    }
}

#[test]
fn a_token_must_be_current_and_have_every_claim() {
    let (token, jwks) = (text("/tokens/RS256"), vector("/jwks"));
    for (more, now, expected) in [
        (
            json!({"claims": {"email": ["a", "push@shop.test"], "email_verified": "true"}}),
            NOW,
            ACCEPTED,
        ),
        (json!({"claims": {"email": "a"}}), NOW, NO_MATCH),
        (json!({"claims": {"sub": "a"}}), NOW, NO_MATCH),
        (json!({"issuer": "https://issuer.test/"}), NOW, NO_MATCH),
        (json!({"audience": "hook"}), NOW, NO_MATCH),
        (json!({"token_header": "x-token"}), NOW, Some(Err(Reason::MissingSignature))),
        (json!({}), NOW - 300, ACCEPTED),
        (json!({}), NOW - 301, OUT_OF_TIME),
        (json!({"tolerance_seconds": 5}), EXPIRY + 4, ACCEPTED),
        (json!({"tolerance_seconds": 5}), EXPIRY + 5, OUT_OF_TIME),
    ] {
        assert_eq!(
            check_token(&jwt(more.clone()), &token, &jwks, now),
            expected,
            "{more} at {now}"
        );
    }
}

#[test]
fn a_changed_token_is_rejected_unless_its_key_may_be_new() {
    let claims = json!({"iss": "https://issuer.test", "aud": "hooks"});
    for (token, expected) in [
        (with_part(0, &json!({"alg": "none", "kid": "rsa"})), MALFORMED),
        (with_part(0, &json!({"alg": "HS256", "kid": "rsa"})), MALFORMED),
        (with_part(0, &json!({"alg": "RS1", "kid": "rsa"})), MALFORMED),
        (with_part(0, &json!({"alg": "RS256", "kid": "rsa", "crit": ["b64"]})), MALFORMED),
        (with_part(0, &json!({"alg": "ES256", "kid": "rsa"})), NO_MATCH),
        (with_part(0, &json!({"alg": "RS256", "kid": "new"})), None),
        (with_part(0, &json!({"alg": "RS256"})), None),
        (with_part(1, &claims), MALFORMED),
        (with_part(1, &with(claims.clone(), json!({"exp": EXPIRY}))), NO_MATCH),
        ("a.b".to_owned(), MALFORMED),
    ] {
        assert_eq!(
            check_token(&jwt(json!({})), &token, &vector("/jwks"), NOW),
            expected,
            "{token}"
        );
    }
}

#[test]
fn a_key_is_used_only_as_it_declares() {
    for (more, expected) in [
        (json!({"use": "sig", "alg": "RS256", "key_ops": ["verify"]}), ACCEPTED),
        (json!({"alg": "PS256"}), NO_MATCH),
        (json!({"use": "enc"}), None),
        (json!({"key_ops": ["encrypt"]}), None),
        (json!({"n": "AQAB"}), None),
    ] {
        let jwks = json!({"keys": [7, with(vector("/jwks/keys/0"), more.clone()), vector("/jwks/keys/1")]});
        assert_eq!(
            check_token(&jwt(json!({})), &text("/tokens/RS256"), &jwks, NOW),
            expected,
            "{more}"
        );
    }
    let symmetric = br#"{"keys": [{"kty": "oct", "k": "AQAB"}]}"#;
    assert_eq!(KeySet::of_jwks(symmetric).err(), Some(KeySetError::NoKey));
    assert_eq!(KeySet::of_jwks(b"<html>").err(), Some(KeySetError::NotAKeySet));
    assert_eq!(
        KeySet::of_pem(&text("/certificate").as_bytes()[..500]).err(),
        Some(KeySetError::NotACertificate)
    );
}

#[test]
fn the_last_key_of_a_large_set_verifies_and_a_larger_set_is_an_error() {
    let set = |others: usize| {
        let keys = [vec![json!({"kty": "other"}); others], vec![vector("/jwks/keys/0")]].concat();
        json!({"keys": keys})
    };
    assert_eq!(check_token(&jwt(json!({})), &text("/tokens/RS256"), &set(4_095), NOW), ACCEPTED);
    let error = KeySet::of_jwks(set(4_096).to_string().as_bytes()).unwrap_err();
    assert_eq!(error.to_string(), "has more than 4096 keys");
}

#[test]
fn a_topic_of_the_european_sovereign_cloud_has_its_own_host() {
    let (topic, origin) = (
        "arn:aws-eusc:sns:eusc-de-east-1:123456789012:orders",
        "https://sns.eusc-de-east-1.amazonaws.eu",
    );
    let body = text("/sns/version_1").replace(TOPIC, topic).replace(SNS, origin);
    let signed = read(&sns(json!({"topic_arns": topic})), &[], &body, NOW).unwrap();
    assert_eq!(signed.url().origin(), origin);
    let bucket = sns(json!({"topic_arns": topic.replace("eusc-de", "s3-de")}));
    assert!(source(&bucket).protocol().is_err());
}

#[test]
fn sns_messages_verify_for_their_topic_until_the_certificate_expires() {
    let other = json!({"topic_arns": TOPIC.replace("orders", "other")});
    let target = format!("/?Action=ConfirmSubscription&TopicArn={TOPIC}&Token=abc");
    let confirms_at = |origin: &str| -> Outcome {
        Some(Ok(Content::Subscription {
            topic: TOPIC.to_owned(),
            url: format!("{origin}{target}"),
        }))
    };
    for (name, more, now, expected) in [
        ("version_1", json!({}), NOW, ACCEPTED),
        ("version_2", json!({}), NOW + 86_400, ACCEPTED),
        ("version_2", json!({}), NOW + 86_401, OUT_OF_TIME),
        ("version_2", other, NOW, NO_MATCH),
        ("null_subject", json!({}), NOW, ACCEPTED),
        ("after_expiry", json!({}), EXPIRY, NO_MATCH),
        ("subscription", json!({}), NOW, confirms_at(SNS)),
        (
            "subscription",
            json!({"endpoint": "https://sns.test/"}),
            NOW,
            confirms_at("https://sns.test"),
        ),
        (
            "unsubscription",
            json!({}),
            NOW,
            Some(Ok(Content::Unsubscription { topic: TOPIC.to_owned() })),
        ),
    ] {
        assert_eq!(
            check_message(&sns(more), &text(&format!("/sns/{name}")), now),
            expected,
            "{name}"
        );
    }
}

#[test]
fn a_changed_sns_message_is_rejected() {
    let missing: Outcome = Some(Err(Reason::MissingSignature));
    for (name, from, to, expected) in [
        ("version_1", "New order", "Old order", NO_MATCH),
        ("version_1", r#"Version":"1""#, r#"Version":"2""#, NO_MATCH),
        ("version_1", r#"Version":"1""#, r#"Version":"3""#, MALFORMED),
        ("version_1", r#"{"Type""#, r#"{"Message":"x","Type""#, missing),
        ("version_1", "id-1", r"id-1\nSubject", MALFORMED),
        ("version_1", "https://sns.us-east-1", "http://sns.us-east-1", MALFORMED),
        ("version_1", "https://sns.us-east-1", "https://sns.us-east-2", MALFORMED),
        ("version_1", ".com/Simple", ".com.other.test/Simple", MALFORMED),
        ("version_1", ".com/Simple", ".com@other.test/Simple", MALFORMED),
        ("version_1", "0123abcd.pem", "/../?a=.pem", MALFORMED),
        ("subscription", ".com/?Action", ".com.other.test/?Action", MALFORMED),
    ] {
        let body = text(&format!("/sns/{name}")).replace(from, to);
        assert_eq!(check_message(&sns(json!({})), &body, NOW), expected, "{to}");
    }
}

#[test]
fn a_paypal_hook_verifies_for_its_webhook() {
    let (id, body) = ("9XL90610J3647323C", text("/paypal/body"));
    let outcome = |id: &str, more: Value, body: &str, now: i64| {
        let sent = with(vector("/paypal/headers"), more);
        let pairs = sent.as_object().unwrap().iter();
        let headers: Headers =
            pairs.map(|(name, it)| (name.clone(), it.as_str().unwrap().into())).collect();
        check(read(&paypal(id), &headers, body, now), &text("/certificate"))
    };
    assert_eq!(outcome(id, json!({}), &body, NOW + 3 * 86_400), ACCEPTED);
    assert_eq!(outcome(id, json!({}), &body, NOW + 5 * 86_400), OUT_OF_TIME);
    let signature = text("/paypal/headers/paypal-transmission-sig");
    let signature = signature.replace('+', "-").replace('/', "_").replace('=', "");
    assert_eq!(outcome(id, json!({"paypal-transmission-sig": signature}), &body, NOW), ACCEPTED);
    assert_eq!(outcome("OTHER", json!({}), &body, NOW), NO_MATCH);
    assert_eq!(outcome(id, json!({}), "{}", NOW), NO_MATCH);
    for more in [
        json!({"paypal-auth-algo": "SHA1withRSA"}),
        json!({"paypal-cert-url": "https://api.paypal.com.other.test/v1/notifications/certs/CERT-1"}),
        json!({"paypal-cert-url": "https://api.paypal.com/v1/notifications/certs/../x"}),
    ] {
        assert_eq!(outcome(id, more.clone(), &body, NOW), MALFORMED, "{more}");
    }
}

#[test]
fn a_source_uses_only_the_keys_of_its_current_settings() {
    let signed = read(&sns(json!({})), &[], &text("/sns/version_1"), NOW).unwrap();
    assert_eq!(signed.url().text(), format!("{SNS}/SimpleNotificationService-0123abcd.pem"));
    let uses = |block: Value| {
        source(&block).protocol().unwrap().answers.remote.unwrap().uses(signed.url())
    };
    assert!(uses(sns(json!({}))));
    assert!(!uses(sns(json!({"topic_arns": TOPIC.replace("east", "west")}))));
    assert!(!uses(sns(json!({"endpoint": "https://sns.test"}))));
    assert!(!uses(paypal("A")) && !uses(jwt(json!({}))));
}

#[test]
fn a_block_is_written_as_it_was_read() {
    for block in [
        jwt(json!({"claims": {"a": ["b"]}})),
        sns(json!({"endpoint": "https://a.test"})),
        paypal("A"),
    ] {
        assert_eq!(to_value(source(&block)).unwrap()["verify"], block);
    }
}

#[test]
fn an_invalid_block_names_its_key() {
    for (block, expected) in [
        (json!({"type": "jwt"}), "jwks_url: is required with type jwt"),
        (jwt(json!({"issuer": null})), "issuer: is required with type jwt"),
        (jwt(json!({"audience": []})), "audience: must be 1 to 64 values"),
        (jwt(json!({"claims": {"email": ""}})), "claims.email: must not be empty"),
        (jwt(json!({"claims": {"aud": "a"}})), "claims.aud: must be written as verify.audience"),
        (jwt(json!({"jwks_url": "file:///keys"})), "jwks_url: must be a URL"),
        (
            jwt(json!({"jwks_url": "https://a:b@issuer.test"})),
            "jwks_url: must have neither credentials",
        ),
        (jwt(json!({"secret": "s"})), "secret: cannot be combined with public_key or jwks_url"),
        (json!({"type": "none", "issuer": "a"}), "issuer: applies only to type jwt, not to none"),
        (json!({"type": "aws_sns"}), "topic_arns: is required with type aws_sns"),
        (
            sns(json!({"topic_arns": [TOPIC.replace("orders", "*")]})),
            "topic_arns[0]: must be the ARN",
        ),
        (sns(json!({"topic_arns": TOPIC.replace("us-", "s3-us-")})), "topic_arns: must be the ARN"),
        (sns(json!({"endpoint": "https://a.test/b"})), "endpoint: must have neither a path"),
        (paypal("a|b"), "webhook_id: must be the id"),
    ] {
        let error = source(&block).protocol().unwrap_err().to_string();
        assert!(error.starts_with(&format!("verify.{expected}")), "{error}");
    }
}

#[test]
fn the_stored_result_of_a_token_never_changes() {
    let stored = source(&jwt(json!({}))).verify.build().unwrap().passed();
    let expected = "7400000006770a5f5f7374727563745f5f771a456c697869722e416e6b7573612e566572696669636174696f6e7707666c61\
                    67676564770566616c7365770870726f7669646572771a456c697869722e416e6b7573612e56657269666965722e4a777477\
                    06726561736f6e77036e696c7706736368656d656d000000036a7774770673746174757377026f6b";
    assert_eq!(hex(&stored), expected);
}
