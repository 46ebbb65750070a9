//! `ankusa init`, `ankusa send` and `ankusa man`.

use std::os::unix::fs::PermissionsExt;

use ankusa_actors::model::verify::VerifyType;
use serde_json::{Value, json};

use crate::common::node::{run, sink};
use crate::common::worker::{Answer, Worker};
use crate::common::{Client, TestNode, Told, until};

/// Runs the binary in the node's directory.
async fn ankusa(node: &TestNode, args: &[&str]) -> Told {
    let mut command = node.command();
    command.current_dir(node.path("")).args(args);
    run(command).await
}

async fn send(node: &TestNode, args: &[&str]) -> Told {
    ankusa(node, &[&["send", "--config", "ankusa.yml"][..], args].concat()).await
}

#[tokio::test]
async fn init_writes_a_private_file_with_fresh_secrets_and_never_overwrites() {
    let node = TestNode::new(json!({}));
    let read = |name: &str| std::fs::read_to_string(node.path(name)).unwrap();
    assert_eq!(ankusa(&node, &["init"]).await.code, Some(0));
    let first = read("ankusa.yml");
    let file: Value = serde_saphyr::from_str(&first).unwrap();
    assert_eq!(file["archive"]["retention_days"], 30);
    let mode = |name: &str| node.path(name).metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!((mode("ankusa.yml"), mode("ankusa.secrets")), (0o600, 0o700));
    let again = ankusa(&node, &["init", "--provider", "github"]).await;
    assert!(again.code == Some(1) && again.err.contains("exists"), "{again:?}");
    assert_eq!(read("ankusa.yml"), first);
    assert!(!node.path("ankusa.secrets-2").exists());

    std::fs::remove_file(node.path("ankusa.yml")).unwrap();
    assert_eq!(ankusa(&node, &["init"]).await.code, Some(0));
    let second = read("ankusa.yml");
    assert_eq!(second, first.replace("ankusa.secrets/", "ankusa.secrets-2/"));
    for name in ["admin-token", "provider-secret", "worker-secret"] {
        let [old, new] = ["secrets", "secrets-2"].map(|it| format!("ankusa.{it}/{name}"));
        assert_ne!(read(&old), read(&new));
        assert!(mode(&old) == 0o600 && !first.contains(read(&old).trim()), "{name}");
    }
    std::fs::write(
        node.path("second.yml"),
        second.replace("#egress", "egress").replace("      #", "      "),
    )
    .unwrap();
    let checked = ankusa(&node, &["check-config", "--config", "second.yml"]).await;
    assert_eq!((checked.code, checked.err.as_str()), (Some(0), ""));
}

#[tokio::test]
async fn a_node_from_init_is_reached_from_any_directory_and_names_its_urls() {
    let mut node = TestNode::new(json!({}));
    let (http, admin) = (node.http_port.to_string(), node.admin_port.to_string());
    let ingest = format!("http://127.0.0.1:{http}/webhooks/");
    let console = format!("http://127.0.0.1:{admin}/ui");
    node.variables = vec![("ANKUSA_HTTP_PORT", http), ("ANKUSA_ADMIN_PORT", admin)];
    let in_directory = async |node: &TestNode, directory: &str, args: &[&str]| {
        let mut command = node.command();
        command.current_dir(node.path(directory)).envs(node.variables.clone()).args(args);
        run(command).await
    };
    let written = in_directory(&node, "", &["init"]).await;
    std::fs::rename(node.path("ankusa.yml"), node.path("new.yml")).unwrap();
    for text in [ingest.as_str(), console.as_str(), "/ankusa.secrets/admin-token\n"] {
        assert!(written.out.contains(text), "{text}: {written:?}");
    }
    let text = std::fs::read_to_string(node.path("new.yml")).unwrap();
    node.configure(serde_saphyr::from_str(&text).unwrap());
    node.boot().await;
    until("it has started", async || node.log().contains("started took_ms").then_some(())).await;
    for text in [ingest.as_str(), console.as_str(), "ANKUSA_HTTP_PORT: overrides http.port"] {
        assert!(node.log().contains(text), "{text}");
    }
    std::fs::create_dir(node.path("elsewhere")).unwrap();
    for args in [["ctl", "status"], ["send", "demo"]] {
        let args = [&args[..], &["--config", "../new.yml"]].concat();
        let done = in_directory(&node, "elsewhere", &args).await;
        assert_eq!(done.code, Some(0), "{done:?}");
    }
    assert_eq!(node.post("/webhooks/demo", b"{}").await.value()["status"], "quarantined");
    let home = node.admin("/").await;
    assert_eq!((home.status, home.header("location")), (307, Some("ui")));
}

#[tokio::test]
async fn init_writes_an_unusual_path_correctly_or_writes_nothing() {
    let node = TestNode::new(json!({}));
    let long = "d".repeat(110);
    for (at, name) in ["a \"b\" #c: \\ü", long.as_str()].into_iter().enumerate() {
        let file = format!("{at}.yml");
        let written = ankusa(&node, &["init", "--config", &file, "--data-dir", name]).await;
        assert_eq!(written.err.contains("control.socket"), name == long, "{written:?}");
        let config = ankusa(&node, &["print-config", "--config", &file]).await.value();
        assert_eq!(
            config["node"]["data_dir"],
            json!(node.path("").canonicalize().unwrap().join(name))
        );
    }
    assert_eq!(ankusa(&node, &["init", "--data-dir", "${HOME}"]).await.code, Some(1));
    assert!(!node.path("ankusa.yml").exists() && !node.path("ankusa.secrets").exists());
}

#[tokio::test]
async fn init_warns_about_another_data_directory_or_store_and_quotes_its_commands() {
    let node = TestNode::new(json!({}));
    std::fs::create_dir_all(node.path("used/default/store")).unwrap();
    for (file, data_dir, is_unusual) in [("a.yml", "new", false), ("it's.yml", "used", true)] {
        let mut command = node.command();
        command.current_dir(node.path("")).env("ANKUSA_DATA_DIR", "./new/");
        command.args(["init", "--config", file, "--data-dir", data_dir]);
        let written = run(command).await;
        let found = ["ANKUSA_DATA_DIR", "already has a store"].map(|it| written.err.contains(it));
        assert_eq!(found, [is_unusual; 2], "{written:?}");
        assert_eq!(written.out.contains(r#"start --config "it's.yml" &"#), is_unusual);
    }
}

#[tokio::test]
async fn the_node_signs_for_a_runtime_source_and_for_a_user_without_its_file() {
    let source =
        json!({"verify": {"type": "github", "secret": "a-secret"}, "sinks": [{"type": "log"}]});
    let config = json!({"source_store": {"type": "persistent"}, "sources": {"github": source}});
    let node = TestNode::start(config).await;
    let mut orders = source.clone();
    orders["name"] = json!("orders");
    let (target, body) = ("/v1/tenants/acme/sources", orders.to_string());
    assert_eq!(Client::once(node.admin_port, "POST", target, &[], &body).await.status, 201);
    let socket = node.socket().display().to_string();
    let mut sent = vec![
        send(&node, &["acme.orders"]).await,
        send(&node, &["orders", "--tenant", "acme"]).await,
        ankusa(&node, &["send", "github", "--socket", &socket]).await,
    ];
    if !std::path::Path::new("/etc/ankusa/ankusa.yml").exists() {
        sent.push(ankusa(&node, &["send", "github"]).await);
    }
    assert!(sent.iter().all(|it| it.code == Some(0) && it.out.starts_with("201")), "{sent:?}");
    let unknown = send(&node, &["orders"]).await;
    assert!(
        unknown.code == Some(1) && unknown.err.contains("[acme.orders, github]"),
        "{unknown:?}"
    );
    let audit = node.admin("/v1/audit?action=source.test_hook").await.value();
    assert_eq!(audit["entries"].as_array().unwrap().len(), sent.len());
}

#[tokio::test]
async fn send_signs_for_every_source_that_init_writes() {
    let mut node = TestNode::new(json!({}));
    let presets = VerifyType::ALL.into_iter().filter(|kind| kind.preset().is_some());
    let others = "asana bitbucket cloudevents dropbox event_grid fusionauth gitlab linkedin livekit mailchimp \
                  mailgun microsoft_graph monday netlify okta qstash strava telegram trello twitch woocommerce zoom \
                  calendly clerk docusign hmac jira notion openai polar polar_legacy razorpay replicate resend \
                  typeform vercel workos xero basic bearer forgejo gitea none";
    let mut dedupes = Vec::new();
    for name in presets.map(VerifyType::as_str).chain(others.split(' ')) {
        assert_eq!(
            ankusa(&node, &["init", "--provider", name, "--config", name]).await.code,
            Some(0)
        );
        let checked = ankusa(&node, &["check-config", "--config", name]).await;
        assert_eq!(checked.code, Some(0), "{checked:?}");
        let text = std::fs::read_to_string(node.path(name)).unwrap();
        let file: Value = serde_saphyr::from_str(&text).unwrap();
        assert!(!checked.err.contains("on_verify_failure"), "{checked:?}");
        let effective = ankusa(&node, &["print-config", "--config", name]).await.value();
        let (id, source) = effective["sources"].as_object().unwrap().iter().next().unwrap();
        let suffix = id.strip_prefix(name).unwrap();
        assert_eq!(suffix.len(), if source["verify"]["type"] == "none" { 33 } else { 0 }, "{id}");
        dedupes.push((id.clone(), source.get("dedupe").is_some() || name == "mailgun"));
        node.configure(json!({"sources": file["sources"]}));
    }
    node.boot().await;
    for (id, has_dedupe) in dedupes {
        let name = id.as_str();
        let first = send(&node, &[name, "--key", "k1"]).await;
        if ["discord", "sendgrid"].contains(&name) {
            assert!(first.code == Some(1) && first.err.contains("public key"), "{first:?}");
            continue;
        }
        assert_eq!(first.code, Some(0), "{name}: {first:?}");
        let fixed = "basic bearer docusign hmac jira notion slack twilio workos xero";
        if fixed.split(' ').any(|other| other == name) || name.starts_with("none") {
            // Their responses are fixed, but the command still learns the hook's id.
            assert!(
                !first.out.contains(r#"{"id":""#) && !first.err.contains("without the hook's id"),
                "{first:?}"
            );
        } else {
            assert!(first.out.contains(r#"{"id":""#), "{name}: {first:?}");
            let again = send(&node, &[name, "--key", "k1"]).await;
            assert_eq!(again.out.contains("duplicate"), has_dedupe, "{name}: {again:?}");
        }
    }
}

#[tokio::test]
async fn init_explains_an_unlisted_provider_and_knows_the_products_of_meta() {
    let node = TestNode::new(json!({}));
    let unlisted = ankusa(&node, &["init", "--provider", "paystack"]).await;
    assert_eq!(unlisted.code, Some(2));
    assert!(unlisted.err.contains("--provider paystack=hmac"), "{unlisted:?}");
    assert_eq!(unlisted.err.matches("paypal").count(), 1, "only the list has it: {unlisted:?}");

    let line = "init --provider WhatsApp,instagram --worker WhatsApp=https://a.example --worker https://b.example";
    let written = ankusa(&node, &line.split(' ').collect::<Vec<_>>()).await;
    assert_eq!(written.code, Some(0), "{written:?}");
    let effective = ankusa(&node, &["print-config", "--config", "ankusa.yml"]).await.value();
    for id in ["whatsapp", "instagram"] {
        assert_eq!(effective["sources"][id]["verify"]["type"], "meta", "{id}");
    }
}

#[tokio::test]
async fn an_unlisted_provider_gets_200_or_the_reply_and_the_status_names_its_missing_header() {
    let worker = Worker::deciding(|seen| match &seen.body[..] {
        b"fails" => Answer::status(500),
        _ => Answer::status(200).body("TSOK"),
    })
    .await;
    let mut node = TestNode::new(json!({}));
    let url = worker.url("/in");
    ankusa(&node, &["init", "--provider", "shop=none,pay=hmac", "--worker", &url]).await;

    // A busy machine must not make the reply late.
    let text = std::fs::read_to_string(node.path("ankusa.yml")).unwrap();
    let text = text.replace("within_ms: 2500", "within_ms: 60s");
    let file: Value = serde_saphyr::from_str(&text).unwrap();
    node.configure(json!({"sources": file["sources"]}));
    node.boot().await;

    let mut ids = file["sources"].as_object().unwrap().keys();
    let shop = format!("/webhooks/{}", ids.find(|id| id.starts_with("shop")).unwrap());
    for (body, expected) in [("works", "TSOK"), ("fails", "")] {
        let answer = node.post(&shop, body.as_bytes()).await;
        assert_eq!((answer.status, answer.text().as_str()), (200, expected), "{body}");
    }

    node.post("/webhooks/pay", b"{}").await;
    until("the header and its key", async || {
        let status = node.ctl(&["status"]).await.out;
        (status.contains("x-signature") && status.contains("verify.signature_header")).then_some(())
    })
    .await;
}

#[tokio::test]
async fn init_writes_a_valid_source_for_senders_with_their_own_verification() {
    let node = TestNode::new(json!({}));
    for name in ["aws_sns", "google_pubsub", "jwt", "paypal"] {
        let written = ankusa(&node, &["init", "--provider", name, "--config", name]).await;
        let checked = ankusa(&node, &["check-config", "--config", name]).await;
        assert_eq!((written.code, checked.code), (Some(0), Some(0)), "{name}: {checked:?}");
    }
}

#[tokio::test]
async fn send_handles_generic_verifiers_and_reports_failures() {
    let source = |verify: Value| json!({"verify": verify, "methods": ["PUT"], "dedupe": {"json": "data.0.id"}, "sinks": [{"type": "log"}]});
    let mut node = TestNode::start(json!({
        "http": {"routing": "tenant_path", "prefix": "/in"},
        "sources": {
            "bearer": source(json!({"type": "bearer", "secret": "a-token"})),
            "header": source(json!({"type": "bearer", "secret": "a-token", "token_header": "x-token"})),
            "basic": source(json!({"type": "basic", "secret": "user:password"})),
            "hmac": source(json!({
                "type": "hmac", "secret": ["new", "old"], "hash": "sha512", "signature_header": "x-signature",
                "signed": "{method} {path} {header:x-nonce} {ts} {body}", "timestamp_header": "x-time",
            })),
        },
    }))
    .await;
    for name in ["bearer", "header", "basic", "hmac"] {
        for (key, is_duplicate) in
            [(&["--key", "k"][..], false), (&["--key", "k"], true), (&[], false)]
        {
            let sent = send(&node, &[&[name, "--tenant", "acme"][..], key].concat()).await;
            assert_eq!(
                (sent.code, sent.out.contains("duplicate")),
                (Some(0), is_duplicate),
                "{sent:?}"
            );
        }
    }
    let unknown = send(&node, &["other"]).await;
    assert!(unknown.code == Some(1) && unknown.err.contains("basic, bearer"), "{unknown:?}");

    node.configure(json!({"sources": {"hmac": {"verify": {"secret": "not the node's"}}}}));
    node.config_file();
    let rejected = send(&node, &["hmac"]).await;
    assert!(rejected.code == Some(1) && rejected.out.starts_with("401"), "{rejected:?}");
}

#[tokio::test]
async fn send_puts_the_event_type_where_the_source_reads_it_and_keeps_the_body() {
    let worker = Worker::start(Answer::status(200)).await;
    let source = |event_type: Value| json!({"verify": {"type": "github", "secret": "s"}, "event_type": event_type, "dedupe": {"json": "id"}, "sinks": [sink(&worker)]});
    let sources = json!({
        "header": source(json!("github")), "json": source(json!({"json": "all.0.kind"})),
        "form": source(json!({"form": "kind"})), "query": source(json!({"query": "kind"})),
    });
    let node = TestNode::start(json!({"sources": sources})).await;
    let (socket, given) =
        (node.socket().display().to_string(), r#"{ "all": [{"kind": "x"}], "n": 1.10 }"#);
    node.file("hook.json", given);
    for (args, body) in [
        (&["header", "--body", "hook.json"][..], given),
        (&["header", "--body", given, "--socket", &socket], given),
        (&["json", "--body", given, "--key", "k"], r#"{"all":[{"kind":"a b"}],"n":1.1,"id":"k"}"#),
        (&["form"], "kind=a+b"),
        (&["query", "--body", "[1]"], "[1]"),
    ] {
        let sent = send(&node, &[args, &["--type", "a b", "--header", "X-More: 1"]].concat()).await;
        assert_eq!(sent.code, Some(0), "{sent:?}");
        node.drained().await;
        let seen = worker.last();
        assert_eq!(String::from_utf8_lossy(&seen.body), body);
        assert_eq!(
            ["x-ankusa-event-type", "x-more"].map(|it| seen.header(it).unwrap()),
            ["a b", "1"]
        );
    }
    assert_eq!(send(&node, &["json", "--type", "a", "--body", "[]"]).await.code, Some(1));
}

#[tokio::test]
async fn a_command_finds_the_local_file_and_its_counterpart_with_or_without_ctl() {
    let node = TestNode::new(json!({"sources": {"local": {"sinks": [{"type": "log"}]}}}));
    node.config_file();
    if !std::path::Path::new("/etc/ankusa/ankusa.yml").exists() {
        assert!(ankusa(&node, &["check-config"]).await.out.contains("sources=local"));
    }
    for (typed, meant) in [
        ("--json status", "write `ankusa ctl status`"),
        ("backup now", "write `ankusa ctl backup now`"),
        ("ctl --socket a backup rehearse", "write `ankusa backup rehearse`"),
        ("ctl --socket a stauts", "similar subcommand"),
    ] {
        let failed = ankusa(&node, &typed.split(' ').collect::<Vec<_>>()).await;
        assert!(failed.code == Some(2) && failed.err.contains(meant), "{typed}: {failed:?}");
    }
}

#[tokio::test]
async fn the_running_node_signs_a_hook_that_the_local_file_cannot() {
    let node = TestNode::start(json!({"sources": {"demo": {"sinks": [{"type": "log"}]}}})).await;
    let url = format!("http://127.0.0.1:{}", node.http_port);
    if !std::path::Path::new("/etc/ankusa/ankusa.yml").exists() {
        for other in ["node: {data_dir: other}", "admin: {token: '${UNSET}'}"] {
            std::fs::write(node.path("ankusa.yml"), other).unwrap();
            let sent = ankusa(&node, &["send", "demo", "--url", &url]).await;
            assert_eq!(sent.code, Some(0), "{sent:?}");
        }
    }
}

#[tokio::test]
async fn the_manual_page_covers_nested_commands() {
    let page = ankusa(&TestNode::new(json!({})), &["man"]).await.out;
    assert_eq!(page.matches("\n.TH ").count(), 1);
    for text in
        [".SS \"ankusa init\"", ".SS \"ankusa ctl dlq list\"", r"\-\-provider", ".SH EXIT STATUS"]
    {
        assert!(page.contains(text), "{text}");
    }
}

#[tokio::test]
async fn the_demo_has_its_own_directory_and_ctl_and_send_find_it() {
    let mut node = TestNode::new(json!({}));
    assert_eq!(ankusa(&node, &["init"]).await.code, Some(0));
    let mut command = node.command();
    command.arg("demo").current_dir(node.path("")).env("ANKUSA_CONFIG", "ankusa.yml");
    command.env("ANKUSA_HTTP_PORT", node.http_port.to_string());
    command.env("ANKUSA_ADMIN_PORT", node.admin_port.to_string());
    node.spawn_exactly(command);

    let is_ready = async |node: &TestNode| ankusa(node, &["ctl", "ready"]).await.code == Some(0);
    until("the demo is ready", async || is_ready(&node).await.then_some(())).await;
    let sent = ankusa(&node, &["send", "github"]).await;
    assert_eq!(sent.code, Some(0), "{sent:?}");
    for told in [sent, ankusa(&node, &["ctl", "ready"]).await] {
        assert_eq!(told.err.matches("using the demo").count(), 1, "{told:?}");
    }
    assert!(node.path("ankusa-demo/default/store").exists() && !node.path("data").exists());

    // Neither a named file nor the socket of a killed demo leads to the demo.
    let named = ankusa(&node, &["ctl", "status", "--config", "ankusa.yml"]).await;
    node.kill();
    for failed in [named, ankusa(&node, &["ctl", "status"]).await] {
        assert!(failed.err.contains("/data/default/control.sock"), "{failed:?}");
    }
}

#[tokio::test]
async fn git_ignores_the_data_and_a_local_object_store_and_an_edited_rule_stays() {
    let mut node =
        TestNode::start(json!({"sources": {"demo": {"sinks": [{"type": "log"}]}}})).await;
    node.logged("started took_ms").await;
    let bucket = node.path("bucket").display().to_string();
    let written = ankusa(&node, &["init", "--config", "other.yml", "--store", &bucket]).await;
    assert_eq!(written.code, Some(0), "{written:?}");
    let (of_data, of_bucket) =
        (node.path("data/default/.gitignore"), node.path("bucket/.gitignore"));
    for file in [&of_data, &of_bucket] {
        assert_eq!(std::fs::read_to_string(file).unwrap(), "*\n");
    }

    node.kill();
    std::fs::write(&of_data, "store\n").unwrap();
    node.boot().await;
    assert_eq!(node.stop().await, Some(0));
    assert_eq!(std::fs::read_to_string(&of_data).unwrap(), "store\n");
}
