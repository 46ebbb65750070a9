//! Loads the source blocks of `docs/reference/provider-blocks.md` and sends each a hook, as its provider would.
//!
//! The tests in `remote_keys` cover the page's last section.

use std::collections::BTreeSet;
use std::path::Path;

use ankusa_actors::model::input::format_instant;
use aws_lc_rs::signature::KeyPair;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use crate::common::worker::{self, Worker};
use crate::common::{TestNode, request};
use crate::providers::{
    Hook, PRESETS, Providers, SECRET, URL, b64, ed25519, hex, hmac_sha1, hmac_sha256, now_ms,
};

/// Returns the page up to its last section.
fn page() -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference/provider-blocks.md");
    let page = std::fs::read_to_string(path).unwrap();
    page.split_once("\n## JWT, ").unwrap().0.to_owned()
}

/// Returns the page's sources, with each variable replaced by a value that the test can sign with.
fn sources(providers: &Providers, worker: &Worker) -> Map<String, Value> {
    let page = page();
    let value = |variable: &str| match variable {
        "ADYEN_HMAC_KEY" => hex(SECRET),
        "DISCORD_PUBLIC_KEY" => hex(ed25519(2).public_key()),
        "OKTA_LOGIN" => format!("okta:{SECRET}"),
        "PROVIDER_WHPK" => format!("whpk_{}", b64(ed25519(2).public_key())),
        "SENDGRID_PUBLIC_KEY" => b64(providers.ecdsa.public_key()),
        _ => SECRET.to_owned(),
    };
    let mut sources = Map::new();
    for rest in page.split("```yaml\n").skip(1) {
        let block = rest.split_once("```").unwrap().0;
        let mut block = block.replace("https://worker.example/hooks", &worker.url("/hooks"));
        while let Some((before, rest)) = block.split_once("${") {
            let (variable, after) = rest.split_once('}').unwrap();
            block = format!("{before}{}{after}", value(variable));
        }
        let block: Value = serde_saphyr::from_str(&block).unwrap();
        sources.extend(block["sources"].as_object().unwrap().clone());
    }
    for (id, source) in &mut sources {
        // Some providers get the same response for a quarantined hook as for an accepted one.
        source.as_object_mut().unwrap().remove("on_verify_failure");
        if let Some(url) = source.pointer_mut("/verify/url") {
            assert_eq!(*url, format!("https://hooks.example/webhooks/{id}"));
            *url = json!(URL);
        }
    }
    sources
}

fn b64url(bytes: impl AsRef<[u8]>) -> String {
    b64(bytes).replace('+', "-").replace('/', "_").replace('=', "")
}

fn hook(providers: &Providers, id: &str) -> Hook {
    if PRESETS.contains(&id) {
        return providers.hook(id, id, now_ms());
    }
    let (key, ts) = (SECRET.as_bytes(), (now_ms() / 1_000).to_string());
    let body = json!({"mark": id}).to_string();
    let mac = |text: &str| hmac_sha256(key, text.as_bytes());
    let headers = match id {
        "asana" => vec![("X-Hook-Signature", hex(mac(&body)))],
        "asymmetric" => {
            let digest = Sha256::digest(format!("ENDPOINT_ID.msg_1.{ts}.{body}"));
            vec![
                ("webhook-signature", format!("v2a,{}", b64(ed25519(2).sign(&digest)))),
                ("webhook-id", "msg_1".to_owned()),
                ("webhook-timestamp", ts),
            ]
        }
        "bitbucket" => vec![("X-Hub-Signature", format!("sha256={}", hex(mac(&body))))],
        "cloudevents" => vec![("Authorization", format!("Bearer {SECRET}"))],
        "dropbox" => vec![("X-Dropbox-Signature", hex(mac(&body)))],
        "event_grid" => vec![("X-Token", SECRET.to_owned())],
        "gitlab" => vec![("X-Gitlab-Token", SECRET.to_owned())],
        "gitlab_signed" => {
            let signed = providers.hook("standard_webhooks", id, now_ms());
            return Hook { target: format!("/webhooks/{id}"), ..signed };
        }
        "linkedin" => vec![("X-LI-Signature", hex(mac(&format!("hmacsha256={body}"))))],
        "mailchimp" => {
            vec![(
                "X-Mailchimp-Signature",
                format!("t={ts},v1={}", hex(mac(&format!("{ts}.{body}")))),
            )]
        }
        "microsoft_graph" | "strava" => Vec::new(),
        "monday" => {
            let claims = json!({"aud": "https://hooks.example/webhooks/monday", "exp": now_ms() / 1_000 + 300});
            let text =
                [json!({"alg": "HS256"}), claims].map(|part| b64url(part.to_string())).join(".");
            vec![("Authorization", format!("{text}.{}", b64url(mac(&text))))]
        }
        "twitch" => {
            let at = format_instant(now_ms());
            vec![
                (
                    "Twitch-Eventsub-Message-Signature",
                    format!("sha256={}", hex(mac(&format!("id-1{at}{body}")))),
                ),
                ("Twitch-Eventsub-Message-Id", "id-1".to_owned()),
                ("Twitch-Eventsub-Message-Timestamp", at),
            ]
        }
        "okta" => vec![("Authorization", format!("Basic {}", b64(format!("okta:{SECRET}"))))],
        "telegram" => vec![("X-Telegram-Bot-Api-Secret-Token", SECRET.to_owned())],
        "trello" => {
            vec![("X-Trello-Webhook", b64(hmac_sha1(key, format!("{body}{URL}").as_bytes())))]
        }
        "woocommerce" => vec![("X-WC-Webhook-Signature", b64(mac(&body)))],
        "zoom" => vec![
            ("x-zm-signature", format!("v0={}", hex(mac(&format!("v0:{ts}:{body}"))))),
            ("x-zm-request-timestamp", ts),
        ],
        other => panic!("the page has a block without a sender: {other}"),
    };
    Hook { target: format!("/webhooks/{id}"), headers, body: body.into_bytes() }
}

#[tokio::test]
async fn every_block_delivers_a_signed_hook_without_warnings_or_credentials() {
    let worker = Worker::start(worker::Answer::status(200)).await;
    let providers = Providers::new();
    let sources = sources(&providers, &worker);
    assert_eq!(PRESETS.iter().find(|preset| !sources.contains_key(**preset)), None);
    let node = TestNode::start(json!({"sources": sources})).await;
    for id in sources.keys() {
        let Hook { target, headers, body } = hook(&providers, id);
        if !headers.is_empty() {
            assert_eq!(node.post(&target, &body).await.status, 401, "{id} without a signature");
        }
        let headers: Vec<_> = headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let answer = node.ask(&request("POST", &target, &headers, &body)).await.unwrap();
        assert!(matches!(answer.status, 200 | 201 | 204), "{id}: {answer:?}");
    }
    node.drained().await;
    let mut delivered = BTreeSet::new();
    for seen in worker.seen() {
        for name in [
            "authorization",
            "x-token",
            "x-gitlab-token",
            "x-telegram-bot-api-secret-token",
            "svix-signature",
        ] {
            assert_eq!(seen.header(name), None);
        }
        delivered.insert(seen.header("x-ankusa-source").unwrap());
    }
    assert_eq!(delivered, sources.keys().cloned().collect());

    let mut check = node.command();
    check.args(["check-config", "--config"]).arg(node.config_file());
    let checked = crate::common::node::run(check).await;
    assert_eq!(checked.code, Some(0));
    assert!(!checked.err.contains("sources."), "{}", checked.err);
}
