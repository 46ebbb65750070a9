//! Sources with tokens or fetched keys, with mocks on loopback as the issuer and as SNS.

use ankusa_actors::model::input::format_instant;
use rcgen::{CertificateParams, KeyPair, PKCS_RSA_SHA256, SigningKey};
use serde_json::{Value, json};

use crate::common::node::sink;
use crate::common::worker::{Answer, Worker};
use crate::common::{TestNode, request, until};
use crate::providers::{b64, now_ms};

const TOPIC: &str = "arn:aws:sns:us-east-1:123456789012:orders";
const SNS: &str = "https://sns.us-east-1.amazonaws.com";
const CERTIFICATE: &str = "/SimpleNotificationService-1.pem";

/// Signs an SNS message. `members` must be in alphabetical order.
fn signed(key: &KeyPair, members: &[(&str, &str)]) -> Vec<u8> {
    let mut body =
        json!({"SignatureVersion": "2", "SigningCertURL": format!("{SNS}{CERTIFICATE}")});
    let mut text = String::new();
    for (name, value) in members {
        body[*name] = json!(value);
        text += &format!("{name}\n{value}\n");
    }
    body["Signature"] = json!(b64(key.sign(text.as_bytes()).unwrap()));
    body.to_string().into_bytes()
}

#[tokio::test]
async fn hooks_are_verified_with_fetched_keys_and_get_503_without_them() {
    let vectors: Value = serde_json::from_str(include_str!("../golden/remote_keys.json")).unwrap();
    let key = KeyPair::generate_for(&PKCS_RSA_SHA256).unwrap();
    let certificate = CertificateParams::default().self_signed(&key).unwrap().pem();
    // As large as the key set of Microsoft Teams, with the signing key at its end.
    let mut keys = vec![json!({"kty": "RSA", "x5c": ["A".repeat(3_700)]}); 300];
    keys.push(vectors["jwks"]["keys"][0].clone());
    let jwks = json!({"keys": keys}).to_string();
    let provider = Worker::deciding(move |seen| match seen.target.as_str() {
        "/keys" => Answer::status(200).body(jwks.clone()),
        "/moved" => Answer::status(302).header("location", "/keys"),
        _other => Answer::status(200).body(certificate.clone()),
    })
    .await;
    let worker = Worker::start(Answer::status(200)).await;
    let jwt = |path: &str| {
        let verify = json!({"type": "jwt", "jwks_url": provider.url(path), "issuer": "https://issuer.test",
            "audience": "hooks", "claims": {"email_verified": true}});
        json!({"verify": verify, "store_headers": {"drop": []}, "sinks": [sink(&worker)]})
    };
    let sns = json!({"type": "aws_sns", "topic_arns": TOPIC, "endpoint": provider.url("")});
    let sns = json!({"verify": sns, "sinks": [sink(&worker)]});
    let node = TestNode::start(
        json!({"sources": {"push": jwt("/keys"), "moved": jwt("/moved"), "sns": sns}}),
    )
    .await;

    let bearer = format!("Bearer {}", vectors["tokens"]["RS256"].as_str().unwrap());
    let push = async |target: &str| {
        node.ask(&request("POST", target, &[("authorization", bearer.as_str())], b"{}"))
            .await
            .unwrap()
    };
    // On a busy machine a fetch can take longer than a request waits.
    until("the token is accepted", async || {
        (push("/webhooks/push").await.status == 201).then_some(())
    })
    .await;
    let anonymous = node.post("/webhooks/push", b"{}").await;
    assert_eq!(
        (anonymous.status, anonymous.header("www-authenticate")),
        (401, Some(r#"Bearer realm="ankusa""#))
    );
    let moved = push("/webhooks/moved").await;
    assert_eq!((moved.status, moved.value()), (503, json!({"error": "keys_unavailable"})));
    until("the failure needs attention", async || {
        node.admin("/v1/attention").await.text().contains("keys_failing").then_some(())
    })
    .await;

    let (now, confirm) = (format_instant(now_ms()), "/?Action=ConfirmSubscription&Token=t");
    let url = format!("{SNS}{confirm}");
    #[rustfmt::skip]
    let subscription = signed(&key, &[("Message", "m"), ("MessageId", "1"), ("SubscribeURL", url.as_str()),
        ("Timestamp", now.as_str()), ("Token", "t"), ("TopicArn", TOPIC), ("Type", "SubscriptionConfirmation")]);
    until("the subscription is confirmed", async || {
        (node.post("/webhooks/sns", &subscription).await.status == 200).then_some(())
    })
    .await;
    #[rustfmt::skip]
    let notification = signed(&key, &[("Message", "m"), ("MessageId", "2"), ("Timestamp", now.as_str()),
        ("TopicArn", TOPIC), ("Type", "Notification")]);
    assert_eq!(node.post("/webhooks/sns", &notification).await.status, 201);
    assert_eq!(node.post("/webhooks/sns", &notification).await.value()["duplicate"], true);

    node.drained().await;
    let targets: Vec<String> = provider.seen().into_iter().map(|seen| seen.target).collect();
    assert_eq!(targets, ["/keys", "/moved", CERTIFICATE, confirm]);
    let tokens: Vec<_> = worker.seen().iter().map(|seen| seen.header("authorization")).collect();
    assert_eq!(tokens, [None, None]);
}

#[tokio::test]
async fn the_blocks_of_the_manual_accept_the_tokens_of_their_senders() {
    let vectors: Value = serde_json::from_str(include_str!("../golden/jwt_senders.json")).unwrap();
    let text = |pointer: &str| vectors.pointer(pointer).unwrap().as_str().unwrap();
    let worker = Worker::start(Answer::status(200)).await;
    let mut sources = json!({});
    let page = include_str!("../../docs/reference/provider-blocks.md");
    for rest in page.split_once("\n## JWT, ").unwrap().1.split("```yaml\n").skip(1) {
        let block: Value = serde_saphyr::from_str(rest.split_once("```").unwrap().0).unwrap();
        let (id, source) = block["sources"].as_object().unwrap().iter().next().unwrap();
        if ["fusionauth", "livekit", "netlify", "qstash"].contains(&id.as_str()) {
            sources[id] = source.clone();
            sources[id]["verify"]["secret"] = json!(["the next secret", text("/secret")]);
            sources[id]["sinks"] = json!([sink(&worker)]);
            sources[id]["sinks"][0]["as_provider"] = json!(false);
            sources[id]["on_verify_failure"] = json!("reject");
        }
    }
    let node = TestNode::start(json!({"sources": sources})).await;
    for (id, header, token) in [
        ("fusionauth", "X-FusionAuth-Signature-JWT", "fusionauth/HS256"),
        ("livekit", "Authorization", "livekit"),
        ("netlify", "X-Webhook-Signature", "netlify"),
        ("qstash", "Upstash-Signature", "qstash"),
    ] {
        // The node checks the head of such a request before it has the body.
        let headers = [(header, text(&format!("/tokens/{token}"))), ("expect", "100-continue")];
        for (body, expected) in [(text("/body"), 201), ("{}", 401)] {
            let hook = request("POST", &format!("/webhooks/{id}"), &headers, body.as_bytes());
            let (head, body) = hook.split_at(hook.len() - body.len());
            let mut client = node.client().await;
            assert_eq!(client.ask(head).await.unwrap().status, 100, "{id}");
            assert_eq!(client.ask(body).await.unwrap().status, expected, "{id}");
        }
    }
    node.drained().await;
    assert_eq!(worker.seen().len(), 4);
}
