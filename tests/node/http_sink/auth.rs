//! A sink's `auth` against mock token endpoints. `tests/clients/auth.sh` checks the protocols with other implementations.

use std::sync::atomic::{AtomicU64, Ordering};

use ankusa_actors::ports::AttemptTerms;
use futures_util::future::join_all;
use serde_json::{Value, from_value, json};

use super::*;
use crate::common::tls::Authority;
use crate::common::{Client, TestNode, until};

/// Issues `token-1`, `token-2` and so on, each for an hour, unless the form has `client_secret=revoked`.
async fn issuer() -> Worker {
    let issued = AtomicU64::new(0);
    Worker::deciding(move |seen| {
        if seen.body.ends_with(b"client_secret=revoked") {
            return Answer::status(401).body(r#"{"error": "invalid_client"}"#);
        }
        let token = format!("token-{}", issued.fetch_add(1, Ordering::SeqCst) + 1);
        Answer::status(200).body(json!({"access_token": token, "expires_in": 3600}).to_string())
    })
    .await
}

fn oauth2(token_url: &str) -> Value {
    json!({"type": "oauth2", "token_url": token_url, "client_id": "node", "client_secret": "hunter2"})
}

fn aws(session_token: &str) -> Value {
    json!({"type": "aws_sigv4", "service": "lambda", "region": "r",
        "access_key_id": "a", "secret_access_key": "s", "session_token": session_token})
}

fn spec(worker: &Worker, auth: &Value) -> HttpSinkSpec {
    from_value(json!({"url": worker.url("/"), "timeout_ms": 600_000, "auth": auth})).unwrap()
}

fn tokens(worker: &Worker) -> Vec<String> {
    let token = |seen: &Seen| seen.header("authorization").unwrap().replace("Bearer ", "");
    worker.seen().iter().map(token).collect()
}

fn retry(reason: &str) -> Outcome {
    Outcome::Retry(reason.to_owned())
}

struct Elapsed(AtomicU64);

impl Clock for Elapsed {
    fn now_ms(&self) -> u64 {
        NOW_MS + self.0.load(Ordering::SeqCst) * 1_000
    }
}

/// Returns a sink, and its clock in seconds.
fn timed(spec: &HttpSinkSpec) -> (HttpSink, Arc<Elapsed>) {
    let elapsed = Arc::new(Elapsed(AtomicU64::new(0)));
    let outbound = Outbound::new(open(), Arc::<Elapsed>::clone(&elapsed));
    (HttpSink::new(spec, &outbound).unwrap(), elapsed)
}

fn terms() -> AttemptTerms<'static> {
    AttemptTerms::until(tokio::time::Instant::now() + crate::common::PATIENCE)
}

#[tokio::test]
async fn concurrent_deliveries_share_a_token_and_its_replacement_after_a_401() {
    let issuer = issuer().await;
    let worker = Worker::deciding(|seen| {
        let is_valid = seen.header("authorization").as_deref() == Some("Bearer token-2");
        Answer::status(if is_valid { 200 } else { 401 })
    })
    .await;
    let (sink, delivery) = (sink(&spec(&worker, &oauth2(&issuer.url("/")))), delivery(hook()));
    assert_eq!(join_all((0..8).map(|_| sink.deliver(&delivery))).await, vec![Outcome::Ok; 8]);
    assert_eq!(issuer.seen().len(), 2);
}

#[tokio::test]
async fn a_token_request_names_the_resource() {
    let (issuer, worker) = (issuer().await, Worker::start(Answer::status(200)).await);
    let mut auth = oauth2(&issuer.url("/"));
    auth["resource"] = json!("https://api.test");
    assert_eq!(sink(&spec(&worker, &auth)).deliver(&delivery(hook())).await, Outcome::Ok);
    let form = b"grant_type=client_credentials&resource=https%3A%2F%2Fapi.test";
    assert_eq!(issuer.seen()[0].body[..], form[..]);
}

#[tokio::test]
async fn a_token_is_refreshed_before_it_expires_and_not_used_afterwards() {
    let (issuer, worker) = (issuer().await, Worker::start(Answer::status(200)).await);
    let (sink, elapsed) = timed(&spec(&worker, &oauth2(&issuer.url("/"))));
    let token_at = async |seconds: u64| {
        elapsed.0.store(seconds, Ordering::SeqCst);
        assert_eq!(sink.deliver(&delivery(hook())).await, Outcome::Ok);
        tokens(&worker).pop().unwrap()
    };
    for seconds in [0, 3_000, 3_580] {
        assert_eq!(token_at(seconds).await, "token-1");
    }
    until("the token is refreshed", async || (token_at(3_580).await == "token-2").then_some(()))
        .await;
    assert_eq!(token_at(10_000).await, "token-3");
}

#[tokio::test]
async fn a_second_401_is_retried_unless_it_is_listed_and_the_response_shows_no_token() {
    let issuer = issuer().await;
    let worker =
        Worker::deciding(|seen| Answer::status(401).body(seen.header("authorization").unwrap()))
            .await;
    let mut spec = spec(&worker, &oauth2(&issuer.url("/")));
    let attempted = sink(&spec).attempt(&delivery(hook()), terms()).await;
    assert_eq!(
        (attempted.outcome, attempted.response),
        (retry("worker answered 401"), Some("Bearer [REDACTED]".to_owned()))
    );
    assert_eq!(tokens(&worker), ["token-1", "token-2"]);

    spec.permanent_statuses = Some(vec![401]);
    let outcome = sink(&spec).deliver(&delivery(hook())).await;
    assert_eq!(outcome, Outcome::Permanent("worker answered 401".to_owned()));
}

#[tokio::test]
async fn a_403_is_retried_and_replaces_only_a_token_that_is_a_minute_old() {
    let (issuer, worker) = (issuer().await, Worker::start(Answer::status(403)).await);
    let (sink, elapsed) = timed(&spec(&worker, &oauth2(&issuer.url("/"))));
    for seconds in [0, 59, 60, 61] {
        elapsed.0.store(seconds, Ordering::SeqCst);
        assert_eq!(sink.deliver(&delivery(hook())).await, retry("worker answered 403"));
    }
    assert_eq!(tokens(&worker), ["token-1", "token-1", "token-1", "token-2", "token-2"]);
}

#[tokio::test]
async fn a_401_replaces_at_most_three_tokens_in_a_minute() {
    let (issuer, worker) = (issuer().await, Worker::start(Answer::status(401)).await);
    let (sink, elapsed) = timed(&spec(&worker, &oauth2(&issuer.url("/"))));
    for (seconds, issued, sent) in
        [(0, 2, 2), (0, 3, 4), (30, 4, 6), (59, 4, 7), (60, 5, 9), (61, 6, 11), (62, 6, 12)]
    {
        elapsed.0.store(seconds, Ordering::SeqCst);
        assert_eq!(sink.deliver(&delivery(hook())).await, retry("worker answered 401"));
        assert_eq!((issuer.seen().len(), worker.seen().len()), (issued, sent), "{seconds}");
    }
}

#[tokio::test]
async fn attempts_share_a_failed_token_request_until_its_pause_ends() {
    let worker = Worker::start(Answer::status(200)).await;
    for (answer, pause_s) in [
        (Answer::status(500), 1),
        (Answer::status(429).header("retry-after", "60"), 60),
        (Answer::status(503).header("retry-after", "86400"), 300),
    ] {
        let issuer = Worker::start(answer).await;
        let (sink, elapsed) = timed(&spec(&worker, &oauth2(&issuer.url("/"))));
        let delivery = delivery(hook());
        for (seconds, requests) in [(0, 1), (pause_s - 1, 1), (pause_s, 2)] {
            elapsed.0.store(seconds, Ordering::SeqCst);
            let outcomes = join_all((0..4).map(|_| sink.deliver(&delivery))).await;
            assert!(outcomes.iter().all(|it| matches!(it, Outcome::Retry(_))), "{outcomes:?}");
            assert_eq!(issuer.seen().len(), requests, "{seconds} of {pause_s}");
        }
    }
}

#[tokio::test]
async fn a_sender_cannot_override_the_method_of_an_authorized_request() {
    let (issuer, worker) = (issuer().await, Worker::start(Answer::status(200)).await);
    let names = ["x-http-method-override", "x-http-method", "x-method-override", "x-other"];
    for auth in [oauth2(&issuer.url("/")), aws("s")] {
        let envelope = hook_with(|hook| {
            hook.headers = names.map(|name| (name.into(), "DELETE".into())).into();
        });
        assert_eq!(sink(&spec(&worker, &auth)).deliver(&delivery(envelope)).await, Outcome::Ok);
        let seen = worker.last();
        assert_eq!(names.map(|name| seen.header(name).is_some()), [false, false, false, true]);
    }
}

/// Starts a node whose sink has one attempt per hook, and an `auth` whose `key` is in the file `credential`.
async fn node_with_file(worker: &Worker, mut auth: Value, key: &str, text: &str) -> TestNode {
    let mut node = TestNode::new(json!({"dispatch": {"retry": {"max_attempts": 1}}}));
    auth[key] = json!(format!("${{file:{}}}", node.file("credential", text).display()));
    let url = worker.url("/");
    let sinks = [json!({"type": "http", "url": url, "auth": auth, "permanent_statuses": [403]})];
    node.configure(json!({"sources": {"demo": {"sinks": sinks}}}));
    node.boot().await;
    node
}

#[tokio::test]
async fn a_rotated_client_secret_is_used_within_the_attempt() {
    let (issuer, worker) = (issuer().await, Worker::start(Answer::status(200)).await);
    let mut auth = oauth2(&issuer.url("/"));
    auth["client_auth"] = json!("post");
    let node = node_with_file(&worker, auth, "client_secret", "revoked").await;
    node.file("credential", "hunter2");
    node.accepted(b"{}").await;
    until("the hook arrives", async || worker.seen().pop()).await;
    assert_eq!(issuer.seen().len(), 2);
}

#[tokio::test]
async fn rotated_aws_keys_are_used_within_the_attempt_even_if_403_is_permanent() {
    let worker = Worker::deciding(|seen| {
        let is_valid = seen.header("authorization").unwrap().contains("Credential=new/");
        Answer::status(if is_valid { 200 } else { 403 })
    })
    .await;
    let node = node_with_file(&worker, aws("s"), "access_key_id", "old").await;
    node.file("credential", "new");
    node.accepted(b"{}").await;
    until("the hook is sent again", async || (worker.seen().len() == 2).then_some(())).await;
    assert!(tokens(&worker)[1].contains("Credential=new/"));
}

#[tokio::test]
async fn a_failed_token_request_is_retried_and_sends_nothing_to_the_worker() {
    let worker = Worker::start(Answer::status(200)).await;
    let rejection = r#"{"error": "invalid_client", "error_description": "not hunter2"}"#;
    let too_large = json!({"access_token": "t".repeat(64 << 10)}).to_string();
    for (answer, timeout_ms, end) in [
        (Answer::status(400).body(rejection), 600_000, "400 invalid_client: not [REDACTED]"),
        (Answer::status(429), 600_000, "returned 429"),
        (Answer::status(307).header("location", worker.url("/")), 600_000, "returned 307"),
        (Answer::status(200).body("<html>"), 600_000, "has no valid token"),
        (Answer::status(200).body(too_large), 600_000, "has no valid token"),
        (Answer::never(), 50, ""),
    ] {
        let issuer = Worker::start(answer).await;
        let sink = sink(&HttpSinkSpec { timeout_ms, ..spec(&worker, &oauth2(&issuer.url("/"))) });
        let outcome = sink.deliver(&delivery(hook())).await;
        let Outcome::Retry(reason) = &outcome else { panic!("{outcome:?}") };
        assert!(reason.starts_with("auth: ") && reason.ends_with(end), "{reason}");
        assert!(!sink.is_throttle(&outcome), "{reason}");
    }
    assert_eq!(worker.connections(), 0);
}

#[tokio::test]
async fn the_name_of_a_token_endpoint_passes_the_egress_guard() {
    struct Loopback;

    #[async_trait]
    impl Lookup for Loopback {
        async fn lookup(&self, _: &str) -> io::Result<Vec<IpAddr>> {
            Ok(vec![IpAddr::from([127, 0, 0, 1])])
        }
    }

    let (issuer, worker) = (issuer().await, Worker::start(Answer::status(200)).await);
    let mut spec = spec(&worker, &oauth2(&format!("http://id.test:{}/", issuer.address.port())));
    spec.url = format!("http://worker.test:{}/", worker.address.port());
    let outbound = Outbound::with_lookup(only(&[]), clock(), Arc::new(Loopback));
    let outcome = HttpSink::new(&spec, &outbound).unwrap().deliver(&delivery(hook())).await;
    let Outcome::Retry(reason) = &outcome else { panic!("{outcome:?}") };
    assert!(reason.starts_with("auth: token request failed: egress denied: id.test"), "{reason}");
    assert_eq!(issuer.connections(), 0);
}

#[tokio::test]
async fn a_token_endpoint_has_its_own_certificate_authority() {
    let (issuer, worker) = (issuer().await, Worker::start(Answer::status(200)).await);
    let (authority, file) = (Authority::new("private"), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, &authority.pem).unwrap();
    let port = authority.terminate(issuer.address, false).await;
    let mut auth = oauth2(&format!("https://localhost:{port}/"));
    auth["tls"] = json!({"ca_file": file.path()});
    assert_eq!(sink(&spec(&worker, &auth)).deliver(&delivery(hook())).await, Outcome::Ok);
}

#[tokio::test]
async fn a_sender_cannot_add_headers_that_aws_acts_on() {
    let worker = Worker::deciding(|seen| {
        Answer::status(403).body(seen.header("x-amz-security-token").unwrap())
    })
    .await;
    let auth = aws("session");
    let envelope = hook_with(|hook| {
        let names = ["x-amz-target", "x-amz-date", "x-amz-sns-topic-arn", "x-apigw-api-id"];
        hook.headers = names.map(|name| (name.into(), "a\tb".into())).into();
        hook.headers.push(("x-amz-sns-subject".into(), "é".into()));
    });
    let attempted = sink(&spec(&worker, &auth)).attempt(&delivery(envelope), terms()).await;
    assert_eq!(
        (attempted.outcome, attempted.response),
        (retry("worker answered 403"), Some("[REDACTED]".to_owned()))
    );
    let seen = worker.last();
    assert_eq!(worker.seen().len(), 1, "the same keys are not tried again");
    assert_eq!((seen.header("x-amz-target"), seen.header("x-apigw-api-id")), (None, None));
    assert_eq!(seen.header("x-amz-sns-topic-arn").unwrap(), "a b");
    assert_eq!(seen.header("x-amz-date").unwrap(), "19941106T084937Z");
    let signed = "SignedHeaders=content-type;host;x-amz-content-sha256;x-amz-date;x-amz-security-token;\
                  x-amz-sns-topic-arn,";
    assert!(seen.header("authorization").unwrap().contains(signed), "{seen:?}");
}

#[tokio::test]
async fn hooks_wait_for_a_rotated_secret_file_without_a_reload() {
    let (issuer, worker) = (issuer().await, Worker::start(Answer::status(200)).await);
    let mut node = TestNode::new(json!({"dispatch": {"retry": {"max_attempts": 10_000}}}));
    let file = node.file("client-secret", "revoked\n");
    let mut auth = oauth2(&issuer.url("/"));
    auth["client_auth"] = json!("post");
    auth["client_secret"] = json!(format!("${{file:{}}}", file.display()));
    let sinks = [json!({"type": "http", "url": worker.url("/"), "auth": auth})];
    node.configure(json!({"sources": {"demo": {"sinks": sinks}}}));
    node.boot().await;

    let id = node.accepted(b"{}").await;
    until("the status shows the cause", async || {
        let sinks = node.ctl(&["--json", "sinks"]).await.out;
        sinks.contains("returned 401 invalid_client").then_some(())
    })
    .await;
    std::fs::rename(node.file("next", "hunter2\n"), file).unwrap();
    let seen = until("the hook arrives", async || worker.seen().pop()).await;
    assert_eq!(seen.header("x-ankusa-id"), Some(id));
    assert_eq!(
        issuer.last().body,
        "grant_type=client_credentials&client_id=node&client_secret=hunter2"
    );
    assert!(!node.log().contains("hunter2") && !node.log().contains("token-1"));
}

#[tokio::test]
async fn a_runtime_source_needs_its_own_credentials_and_cannot_move_them() {
    let (issuer, worker) = (issuer().await, Worker::start(Answer::status(200)).await);
    let node = TestNode::start(json!({"source_store": {"type": "persistent"}})).await;
    let (all, one) = ("/v1/tenants/acme/sources", "/v1/tenants/acme/sources/orders");
    let submit = async |method: &str, target: &str, auth: &Value| {
        let sinks = [json!({"type": "http", "url": worker.url("/"), "auth": auth})];
        let body = json!({"name": "orders", "sinks": sinks}).to_string();
        Client::once(node.admin_port, method, target, &[], &body).await.value()
    };
    let mut with_file = oauth2(&issuer.url("/"));
    with_file["tls"] = json!({"ca_file": node.path("ca.pem")});
    for (auth, start) in [
        (json!({"type": "google_id_token"}), "service_account_key: is required: an API-managed"),
        (
            json!({"type": "aws_sigv4", "service": "lambda", "region": "r"}),
            "access_key_id: is required: an API-managed",
        ),
        (with_file, "tls.ca_file: an API-managed"),
    ] {
        let message = submit("POST", all, &auth).await["message"].to_string();
        assert!(message.contains(&format!("sinks[0].auth.{start}")), "{message}");
    }

    let mut shown =
        submit("POST", all, &oauth2(&issuer.url("/"))).await["sinks"][0]["auth"].clone();
    assert_eq!(shown["client_secret"], "[REDACTED]");
    shown["scopes"] = json!(["hooks"]);
    assert_eq!(submit("PUT", one, &shown).await["sinks"][0]["auth"], shown);
    shown["token_url"] = json!(worker.url("/token"));
    let message = submit("PUT", one, &shown).await["message"].to_string();
    assert!(message.contains("auth.client_secret: a new URL needs"), "{message}");

    node.post("/webhooks/acme.orders", b"{}").await;
    until("the hook arrives", async || worker.seen().pop()).await;
    let basic = format!("Basic {}", STANDARD.encode("node:hunter2"));
    assert_eq!(issuer.last().header("authorization"), Some(basic));
}

#[tokio::test]
async fn rejected_temporary_keys_are_replaced_once_and_not_for_every_hook() {
    let issued = AtomicU64::new(0);
    let container = Worker::deciding(move |_| {
        let id = format!("key{}", issued.fetch_add(1, Ordering::SeqCst));
        let keys = json!({"AccessKeyId": id, "SecretAccessKey": "s", "Token": "session",
            "Expiration": "2999-01-01T00:00:00Z"});
        Answer::status(200).body(keys.to_string())
    })
    .await;
    let worker = Worker::start(Answer::status(403)).await;
    let auth = json!({"type": "aws_sigv4", "service": "lambda", "region": "r"});
    let url = worker.url("/");
    let sinks = [json!({"type": "http", "url": url, "auth": auth, "permanent_statuses": [403]})];
    let mut node = TestNode::new(json!({"sources": {"demo": {"sinks": sinks}}}));
    node.variables.extend([
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", container.url("/")),
        ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
    ]);
    node.boot().await;
    for dead in 1..=3 {
        node.accepted(b"{}").await;
        until("the hook is dead", async || (node.counter("dead").await == dead).then_some(()))
            .await;
    }
    assert_eq!((container.seen().len(), worker.seen().len()), (2, 4));
}
