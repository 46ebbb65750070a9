//! Many sources with one destination, on a whole node. `tests/customers/` has the same story at its full size.

use serde_json::{Value, json};

use crate::common::node::{merge, run, sink};
use crate::common::worker::{self, Worker};
use crate::common::{Answer, Client, TestNode, until};

async fn taking() -> Worker {
    Worker::start(worker::Answer::status(200)).await
}

async fn with_destination(app: Value) -> TestNode {
    let health = json!({"late_after_ms": 1_000});
    let source_store = json!({"type": "persistent"});
    TestNode::start(
        json!({"source_store": source_store, "health": health, "destinations": {"app": app}}),
    )
    .await
}

fn write_destination(node: &mut TestNode, app: Value) {
    node.configure(json!({"destinations": {"app": app}}));
    node.config_file();
}

async fn tell(node: &TestNode, method: &str, target: &str, body: &Value) -> Answer {
    Client::once(node.admin_port, method, target, &[], &body.to_string()).await
}

/// Creates the source `TENANT.in`, which delivers to the destination.
async fn create(node: &TestNode, tenant: &str, mut spec: Value) {
    spec["name"] = json!("in");
    spec["sinks"] = json!([{"destination": "app"}]);
    let created = tell(node, "POST", &format!("/v1/tenants/{tenant}/sources"), &spec).await;
    assert_eq!(created.status, 201, "{}", created.text());
}

async fn hook(node: &TestNode, tenant: &str) {
    assert_eq!(node.post(&format!("/webhooks/{tenant}.in"), b"{}").await.status, 201);
}

async fn receives(worker: &Worker, hooks: usize) {
    until("the deliveries", async || (worker.seen().len() == hooks).then_some(())).await;
}

async fn incident_with(node: &TestNode, text: &str) -> Value {
    until("the incident", async || {
        let listed = node.admin("/v1/attention").await.value();
        listed["incidents"].as_array()?.iter().find(|it| it.to_string().contains(text)).cloned()
    })
    .await
}

#[tokio::test]
async fn a_pause_holds_every_source_across_a_kill_and_one_reload_moves_their_deliveries() {
    let (old, new) = (taking().await, taking().await);
    let mut node = with_destination(sink(&old)).await;
    create(&node, "a", json!({})).await;
    assert_eq!(node.ctl(&["sinks", "pause", "--destination", "app"]).await.code, Some(0));
    create(&node, "b", json!({})).await;
    hook(&node, "a").await;
    node.kill();
    node.boot().await;
    hook(&node, "b").await;

    let held = until("the backlog", async || {
        let app = node.admin("/v1/destinations").await.value()["destinations"][0].take();
        (app["backlog"] == 2).then_some(app)
    })
    .await;
    assert_eq!((&held["state"], &held["sinks"]), (&json!("paused"), &json!(2)));
    let incident = incident_with(&node, "the destination app").await;
    assert_eq!(incident["next"], "Run `ankusa ctl sinks resume --destination app`.");

    write_destination(&mut node, sink(&new));
    let planned = node.ctl(&["--json", "reload", "--dry-run"]).await.value();
    assert_eq!(
        (&planned["status"], &planned["changed"]),
        (&json!("would_reload"), &json!(["destinations.app"]))
    );
    assert_eq!(node.ctl(&["--json", "reload"]).await.value()["changed"], planned["changed"]);

    assert_eq!(node.ctl(&["sinks", "resume", "--destination", "app"]).await.code, Some(0));
    receives(&new, 2).await;
    assert!(old.seen().is_empty());
    let unknown = node.ctl(&["sinks", "pause", "--destination", "ap"]).await;
    assert!(unknown.code == Some(1) && unknown.err.contains("app"), "{unknown:?}");
}

#[tokio::test]
async fn a_destination_in_use_is_not_reloaded_away_and_a_start_without_it_holds_its_hooks() {
    let worker = taking().await;
    let mut node = with_destination(sink(&worker)).await;
    create(&node, "a", json!({})).await;

    let unsigned = json!({"type": "http", "url": worker.url("/hooks"), "allow_unsigned": false});
    for broken in [unsigned, Value::Null, json!({"type": "log"}), Value::Null] {
        write_destination(&mut node, broken);
        for reload in [&["reload", "--dry-run"][..], &["reload"]] {
            let refused = node.ctl(reload).await;
            assert!(refused.code == Some(1) && refused.err.contains("a.in"), "{refused:?}");
        }
    }

    node.kill();
    node.boot().await;
    hook(&node, "a").await;
    let incident = incident_with(&node, "source_misconfigured").await;
    assert!(incident["next"].as_str().unwrap().contains("destinations.app"), "{incident}");

    write_destination(&mut node, sink(&worker));
    assert_eq!(node.ctl(&["reload"]).await.code, Some(0));
    assert_eq!(node.ctl(&["retry", "--source", "a.in"]).await.code, Some(0));
    receives(&worker, 1).await;
}

#[tokio::test]
async fn a_patch_changes_only_its_keys_and_an_invalid_one_changes_nothing() {
    const SOURCE: &str = "/v1/tenants/a/sources/in";
    let node = with_destination(json!({"type": "log"})).await;
    let verify = json!({"type": "bearer", "secret": "old-7q2x9k4m8v1z"});
    create(&node, "a", json!({"verify": verify, "max_body_bytes": 500})).await;
    let accepted = async || {
        let mut statuses = Vec::new();
        for token in ["Bearer old-7q2x9k4m8v1z", "Bearer new-5t3w8n6c2j9d"] {
            let headers = [("authorization", token)];
            let answer = Client::once(node.http_port, "POST", "/webhooks/a.in", &headers, "{}");
            statuses.push(answer.await.status);
        }
        statuses
    };

    for (patch, cause) in [
        (json!({"verify": null}), "verify: is empty"),
        (json!({"verify": {"secrte": null}}), "verify.secrte: unknown key"),
        (json!({"provider": "stripe"}), "provider: cannot be patched"),
        (json!({"name": "other"}), "name: cannot be changed"),
        (json!({"sinks": [{"destination": "ap"}]}), "no destination"),
        (json!({"sinks": [{"url": "https://a.test/", "as_provider": true}]}), "verify.secret"),
    ] {
        let refused = tell(&node, "PATCH", SOURCE, &patch).await;
        assert!(refused.status == 400 && refused.text().contains(cause), "{}", refused.text());
    }
    assert_eq!(node.admin(SOURCE).await.value()["revision"], 1);

    let file = node.path("patch.yml");
    for (secret, statuses) in
        [(r#"[new-5t3w8n6c2j9d, "[REDACTED]"]"#, [201, 201]), ("new-5t3w8n6c2j9d", [401, 201])]
    {
        std::fs::write(&file, format!("verify: {{secret: {secret}}}")).unwrap();
        let told =
            node.ctl(&["--json", "sources", "patch", "a", "in", file.to_str().unwrap()]).await;
        assert_eq!(told.value()["max_body_bytes"], 500);
        assert_eq!(accepted().await, statuses);
    }
}

#[tokio::test]
async fn a_handler_is_converted_without_its_secret_but_not_without_its_role() {
    let worker = taking().await;
    let node = with_destination(sink(&worker)).await;
    let verify = json!({"secret": "github-7q2x9k4m8v1z"});
    let source =
        json!({"name": "in", "provider": "github", "verify": verify, "sinks": [sink(&worker)]});
    assert_eq!(tell(&node, "POST", "/v1/tenants/a/sources", &source).await.status, 201);

    for (reference, status) in [
        (json!({"destination": "app"}), 400),
        (json!({"destination": "app", "as_provider": true}), 200),
    ] {
        let patched =
            tell(&node, "PATCH", "/v1/tenants/a/sources/in", &json!({"sinks": [reference]})).await;
        assert!(
            patched.status == status && patched.text().contains("as_provider"),
            "{}",
            patched.text()
        );
    }
}

#[tokio::test]
async fn a_trial_renders_the_template_of_a_reference() {
    let worker = taking().await;
    let node = with_destination(sink(&worker)).await;
    create(&node, "a", json!({})).await;
    let id = node.post("/webhooks/a.in", br#"{"n": 7}"#).await.id();

    let file = node.path("source.yml");
    std::fs::write(&file, "sinks: [{destination: app, transform: {body: '[{{ json.n }}]'}}]")
        .unwrap();
    let tried = node.ctl(&["try", &id, file.to_str().unwrap()]).await;
    assert!(
        tried.out.contains("sinks[0] (app): selected") && tried.out.contains("[7]"),
        "{tried:?}"
    );
}

#[tokio::test]
async fn the_pages_of_the_list_have_each_matching_source_once() {
    let node = with_destination(json!({"type": "log"})).await;
    for tenant in ["acme", "Acme-2", "globex"] {
        create(&node, tenant, json!({})).await;
    }

    let ids = |page: &Value| {
        Vec::from_iter(page["entries"].as_array().unwrap().iter().map(|it| it["source_id"].clone()))
    };
    let first = node.admin("/v1/sources?search=ACME&limit=1").await.value();
    assert_eq!((ids(&first), &first["total"]), (vec![json!("Acme-2.in")], &json!(2)));
    let cursor = first["next_cursor"].as_str().unwrap();
    let last = node
        .ctl(&["--json", "sources", "list", "--search", "acme", "--cursor", cursor])
        .await
        .value();
    assert_eq!((ids(&last), &last["next_cursor"]), (vec![json!("acme.in")], &Value::Null));
    assert_eq!(node.admin("/v1/sources?destination_name=other").await.value()["total"], 0);
}

#[tokio::test]
async fn the_wrong_secret_of_one_customer_is_a_warning_and_those_of_many_page() {
    let node = with_destination(json!({"type": "log"})).await;
    let fail_until = async |tenants: &[&str], severity: &str| {
        until("the severity", async || {
            for tenant in tenants {
                let signature = format!("sha256={}", "0".repeat(64));
                let headers = [("x-hub-signature-256", &*signature)];
                Client::once(
                    node.http_port,
                    "POST",
                    &format!("/webhooks/{tenant}.in"),
                    &headers,
                    "{}",
                )
                .await;
            }
            let incident = node.admin("/v1/attention").await.value()["incidents"][0].take();
            let has_stopped = incident["items"].to_string().contains("source_accepting_none");
            (has_stopped && incident["severity"] == severity).then_some(incident)
        })
        .await
    };
    for tenant in ["a", "b", "c"] {
        let verify = json!({"type": "github", "secret": "wrong-7q2x9k4m8v1z"});
        create(&node, tenant, json!({"verify": verify})).await;
    }

    let incident = fail_until(&["a"], "warning").await;
    assert!(incident["effects"].to_string().contains("Owner: the tenant a."), "{incident}");
    let next = incident["next"].as_str().unwrap();
    assert!(
        next.contains("run `ankusa ctl sources patch a in FILE`") && !next.contains("reload"),
        "{next}"
    );
    fail_until(&["a", "b", "c"], "critical").await;
}

#[tokio::test]
async fn a_check_without_secrets_lists_what_it_skips_and_finds_the_other_errors() {
    let check = async |more: Value| {
        let mut app = json!({"url": "${APP_URL}", "secret": "${file:/missing/secret}"});
        merge(&mut app, more);
        let source = json!({"provider": "stripe", "verify": {"secret": "${STRIPE}"}, "sinks": [{"destination": "app"}]});
        let node =
            TestNode::new(json!({"destinations": {"app": app}, "sources": {"stripe": source}}));
        let mut command = node.command();
        command.args(["check-config", "--without-secrets", "--config"]).arg(node.config_file());
        run(command).await
    };

    let right = check(json!({})).await;
    assert!(right.code == Some(0) && right.out.contains("skipped=3"), "{right:?}");
    assert!(
        right.err.contains("skipped: destinations.app.url: ${APP_URL} is not set"),
        "{right:?}"
    );

    // The first is checked only after the URL.
    for (more, key) in [
        (json!({"headers": {"content-length": "1"}}), "destinations.app.headers"),
        (json!({"headers": {"x-a": "${UNCLOSED"}}), "destinations.app.headers.x-a"),
    ] {
        let wrong = check(more).await;
        assert!(wrong.code == Some(78) && wrong.err.contains(key), "{wrong:?}");
    }
}
