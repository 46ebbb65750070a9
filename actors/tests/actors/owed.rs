//! The requests that count as owed hooks, and the ends of their debts.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::edge::{ConnectionFailure, RequestHead};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::dedupe::DedupeSpec;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::model::source::OnVerifyFailure::{self, Quarantine, Reject};
use ankusa_actors::model::verify::VerifySpec;
use ankusa_actors::node::Node;
use ankusa_actors::ports::sim::SimOp;
use ankusa_actors::sources::Source;
use serde_json::{from_value, json};

use crate::common::{Bench, HTTP, attention, millis, open_source, secs, secs_with_peer};

type Header = (&'static str, &'static str);

/// Behind a proxy that is not trusted, the node cannot tell clients apart.
const PROXY: [u8; 4] = [10, 0, 0, 1];
const PROVIDER: [u8; 4] = [192, 0, 2, 1];
const STRANGER: [u8; 4] = [203, 0, 113, 7];

const URL: &str = "/webhooks/a";
const ID: Header = ("x-id", "1");
const SIGNED: Header = (
    "x-hub-signature-256",
    "sha256=108727b7f0db79cedfaecd79a073bacb28f41566d3b794e7c2e616a8fdae7c2b",
);

const FORGED: Header = (SIGNED.0, "sha256=00");

/// A node with the sources `a` and `b`.
struct Site(Node, Bench);

impl Site {
    async fn start(kind: &str, on_verify_failure: OnVerifyFailure) -> Self {
        let verify: VerifySpec = from_value(json!({"type": kind, "secret": "a:b"})).unwrap();
        let dedupe: DedupeSpec = from_value(json!({"header": ID.0})).unwrap();
        let source = |id| {
            let (verifier, dedupe) =
                (verify.build().unwrap(), Some(dedupe.build().unwrap().per_endpoint(false)));
            Source { verifier, dedupe, on_verify_failure, ..open_source(id, "default", &[HTTP]) }
        };
        let mut bench = Bench::default();
        (bench.sources, bench.is_monitored) =
            (Arc::new(["a", "b"].into_iter().map(source).collect()), true);
        Self(bench.start().await, bench)
    }

    async fn post(&self, path: &str, headers: &[Header]) -> u16 {
        self.post_from(PROXY, path, headers).await
    }

    async fn post_from(&self, address: [u8; 4], path: &str, headers: &[Header]) -> u16 {
        let (method, path, remote) = ("POST".into(), path.into(), Some(address.into()));
        let headers = headers.iter().map(|it| (it.0.into(), it.1.into())).collect();
        let (query, content_length, peer) = (None, Some(2), None);
        let head = RequestHead { method, path, query, headers, content_length, remote, peer };
        let ingest = &self.0.addresses().ingest;
        let answer = match ingest.admit(&head) {
            Ok(admitted) => ingest.accept(admitted, head, "{}".into()).await,
            Err(answer) => answer,
        };
        answer.status().unwrap_or(0)
    }

    /// Returns the hooks and the step of the item with this id.
    async fn item(&self, id: &str) -> Option<(u64, String)> {
        let admin = self.0.handles().admin.clone();
        attention(&admin).await.into_iter().find(|it| it.id == id).map(|it| (it.hooks, it.next))
    }

    /// Waits with a peer, and returns the critical ones of the kinds that it can cover.
    async fn pages_after(&self, seconds: u64, is_peer_ready: bool) -> String {
        secs_with_peer(seconds, (&self.1, &self.0), "peer", is_peer_ready).await;
        let admin = self.0.handles().admin.clone();
        let items =
            attention(&admin).await.into_iter().filter(|it| it.severity.name() == "critical");
        let kinds =
            items.map(|it| it.kind).filter(|it| *it == "not_ready" || it.starts_with("source"));
        kinds.collect::<Vec<_>>().join(" ")
    }

    /// Returns the list as `severity id` lines.
    async fn list(&self) -> Vec<String> {
        let admin = self.0.handles().admin.clone();
        let items = attention(&admin).await;
        items.iter().map(|item| format!("{} {}", item.severity.name(), item.id)).collect()
    }

    async fn owed(&self, id: &str) -> u64 {
        self.item(id).await.unwrap_or_default().0
    }
}

#[tokio::test(start_paused = true)]
async fn the_same_requests_are_owed_whether_they_are_refused_or_quarantined() {
    for (kind, accepted, headers, owed) in [
        ("github", None, &[][..], 0),
        ("github", Some(SIGNED), &[], 1),
        ("github", None, &[ID], 1),
        ("github", None, &[("X-GitHub-Delivery", "1")], 1),
        ("github", None, &[("Stripe-Signature", "t=1")], 1),
        ("github", None, &[(SIGNED.0, "sha256=00"), ("x-ankusa-test", "1")], 0),
        ("slack", None, &[("x-slack-signature", "v0=00")], 1),
        ("mailgun", None, &[], 0),
        ("mailgun", None, &[SIGNED], 1),
        ("bearer", None, &[("authorization", "Basic eDp5")], 0),
        ("bearer", None, &[("authorization", "Token a:b")], 1),
        ("basic", Some(("authorization", "Basic YTpi")), &[], 0),
    ] {
        for (policy, id) in [(Reject, "source_rejecting:a"), (Quarantine, "quarantined_hooks:a")] {
            let site = Site::start(kind, policy).await;
            let client = if accepted.is_some() { PROVIDER } else { PROXY };
            if let Some(credential) = accepted {
                assert_eq!(site.post_from(client, URL, &[credential]).await, 201);
            }
            site.post_from(client, URL, headers).await;
            assert_eq!(site.owed(id).await, owed, "{id} {kind} {headers:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_request_is_owed_only_if_its_address_may_be_the_providers() {
    let forwarded = ("x-forwarded-for", "192.0.2.1");
    for (verified_from, failed_from, header, owed) in [
        (Some(PROVIDER), [192, 0, 2, 99], ID, 1),
        (Some(PROVIDER), PROXY, ID, 1),
        (Some(PROVIDER), STRANGER, ID, 0),
        (Some(PROVIDER), STRANGER, forwarded, 0),
        (None, STRANGER, ID, 0),
        // This may be a proxy that is not trusted.
        (None, STRANGER, forwarded, 1),
    ] {
        for (policy, id) in [(Reject, "source_rejecting:a"), (Quarantine, "quarantined_hooks:a")] {
            let site = Site::start("github", policy).await;
            if let Some(address) = verified_from {
                assert_eq!(site.post_from(address, URL, &[SIGNED]).await, 201);
            }
            site.post_from(failed_from, URL, &[FORGED, header]).await;
            let (hooks, step) = site.item(id).await.unwrap();
            assert_eq!(hooks, owed, "{id} {failed_from:?} {header:?}");
            assert_eq!(step.starts_with("Correct the secret"), owed > 0, "{step}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_run_of_unsigned_requests_pages_until_a_real_hook_has_been_verified() {
    for policy in [Reject, Quarantine] {
        let site = Site::start("github", policy).await;
        for is_critical in [true, false] {
            for _ in 0..10 {
                site.post_from(STRANGER, URL, &[]).await;
                secs(101).await;
            }
            let list = site.list().await;
            assert_eq!(list[0] == "critical source_accepting_none:a", is_critical, "{list:?}");
            assert_eq!(site.post_from(PROVIDER, URL, &[SIGNED]).await, 201);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn three_quarantined_hooks_of_a_new_network_are_a_warning_until_a_hook_is_verified() {
    let site = Site::start("github", Quarantine).await;
    assert_eq!(site.post_from(PROVIDER, URL, &[SIGNED]).await, 201);
    for is_listed in [false, false, true] {
        assert_eq!(site.post_from(STRANGER, URL, &[FORGED]).await, 202);
        secs(600).await;
        let list = site.list().await;
        let has_warning = list.iter().any(|item| item == "warning source_rejecting:a");
        assert_eq!(has_warning, is_listed, "{list:?}");
    }

    assert_eq!(site.post_from(PROVIDER, URL, &[SIGNED]).await, 201);
    assert_eq!(site.item("source_rejecting:a").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_quarantined_hook_is_not_listed_once_its_event_is_kept() {
    let site = Site::start("github", Quarantine).await;
    for id in [ID, (ID.0, "2")] {
        assert_eq!(site.post(URL, &[FORGED, id]).await, 202);
    }
    for (id, left) in [(ID, 1), ((ID.0, "2"), 0)] {
        assert_eq!(site.post(URL, &[SIGNED, id]).await, 201);
        secs(5).await;
        assert_eq!(site.owed("quarantined_hooks:a").await, left);
    }

    // The verdict outlasts the dedupe keys, and the removal of unused dismissals.
    site.1.clock.step_ms(10 * 86_400_000);
    secs(4_000).await;
    assert_eq!(site.item("quarantined_hooks:a").await, None);
}

#[tokio::test(start_paused = true)]
async fn a_hook_is_a_test_only_with_proof_of_the_secret() {
    let verify: VerifySpec = from_value(json!({"type": "github", "secret": "a:b"})).unwrap();
    let verifier = verify.build().unwrap();
    for (mark, is_test) in
        [(verifier.test_mark(b"{}"), true), (verifier.test_mark(b"[]"), false), ("1".into(), false)]
    {
        // Only a real hook shows its provider's network.
        let site = Site::start("github", Reject).await;
        site.post_from(PROVIDER, URL, &[SIGNED, ("x-ankusa-test", mark.leak())]).await;
        site.post_from(PROVIDER, URL, &[FORGED]).await;
        assert_eq!(site.owed("source_rejecting:a").await == 0, is_test);
    }
}

#[tokio::test(start_paused = true)]
async fn a_signed_request_for_a_source_that_does_not_exist_is_listed() {
    let site = Site::start("github", Reject).await;
    site.post("/webhooks/unsigned", &[]).await;
    site.post("/login", &[("stripe-signature", "t=1")]).await;
    site.post("/webhooks/stripe", &[("stripe-signature", "t=1")]).await;
    assert_eq!(site.list().await, ["warning path_rejecting:/webhooks/stripe"]);
    let (_, step) = site.item("path_rejecting:/webhooks/stripe").await.unwrap();
    assert!(step.contains("ankusa ctl reload"), "{step}");
}

#[tokio::test(start_paused = true)]
async fn a_request_below_a_source_that_verifies_nothing_is_listed() {
    let mut bench = Bench::default();
    bench.sources = Arc::new([open_source("a", "default", &[HTTP])].into_iter().collect());
    let site = Site(bench.start().await, bench);
    assert_eq!(site.post("/webhooks/a/message-received", &[]).await, 404);
    assert_eq!(site.post(URL, &[]).await, 201);
    let (_, step) = site.item("path_rejecting:/webhooks/a/...").await.unwrap();
    assert!(step.contains("`subpaths: true`"), "{step}");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_fails_in_the_parser_is_judged_by_its_method_and_path() {
    let site = Site::start("github", Reject).await;
    site.post(URL, &[SIGNED]).await;
    for line in ["POST /webhooks/a HTTP/1.1", "PUT /webhooks/a HTTP/1.1"] {
        site.0.addresses().ingest.count_connection(ConnectionFailure::Http, None, line.as_bytes());
    }
    let (hooks, step) = site.item("path_rejecting:/webhooks/a").await.unwrap();
    assert!(hooks == 1 && step.contains("http.max_header_bytes"), "{hooks} {step}");
}

#[tokio::test(start_paused = true)]
async fn a_resend_leaves_a_warning_for_a_path_that_fits_two_sources() {
    let site = Site::start("github", Reject).await;
    site.post("/hook", &[SIGNED, ID]).await;
    site.post("/webhooks/b", &[SIGNED, ID]).await;
    let (hooks, step) = site.item("path_rejecting:/hook").await.unwrap();
    assert!(hooks == 1 && step.contains("attention dismiss"), "{hooks} {step}");
}

#[tokio::test(start_paused = true)]
async fn a_known_sender_that_ignores_the_basic_challenge_is_refused() {
    let site = Site::start("basic", Reject).await;
    site.post_from(PROVIDER, URL, &[("authorization", "Basic YTpi")]).await;
    for _ in 0..5 {
        secs(20).await;
        site.post_from(PROVIDER, URL, &[]).await;
    }
    assert_eq!(site.owed("source_accepting_none:a").await, 3);
    // Only the last challenge can have got its password.
    for _ in 0..2 {
        site.post(URL, &[("authorization", "Basic YTpi")]).await;
        assert_eq!(site.owed("source_rejecting:a").await, 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_flagged_hook_ends_no_debt() {
    let site = Site::start("github", OnVerifyFailure::AcceptFlag).await;
    site.post("/a", &[SIGNED, ID]).await;
    assert_eq!(site.post(URL, &[ID]).await, 201);
    assert_eq!(site.owed("path_rejecting:/a").await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_path_is_listed_if_it_names_a_source_whose_signature_is_in_the_body() {
    let site = Site::start("mailgun", Reject).await;
    for _ in 0..3 {
        site.post("/a", &[]).await;
    }
    assert_eq!(site.item("path_rejecting:/a").await.unwrap().0, 0);
}

#[tokio::test(start_paused = true)]
async fn a_refused_copy_is_owed_only_until_the_original_is_durable() {
    let site = Site::start("github", Reject).await;
    site.1.disk.slow(SimOp::Sync, Duration::from_secs(40));
    let original = tokio::time::timeout(Duration::from_secs(1), site.post(URL, &[SIGNED, ID]));
    assert!(original.await.is_err());
    site.post("/a", &[SIGNED, ID]).await;
    site.post("/a", &[SIGNED, (ID.0, "2")]).await;
    secs(20).await;
    assert_eq!(site.owed("path_rejecting:/a").await, 2);
    site.1.disk.slow(SimOp::Sync, Duration::ZERO);
    secs(90).await;
    assert_eq!(site.owed("path_rejecting:/a").await, 1);
}

#[tokio::test(start_paused = true)]
async fn a_frozen_process_was_unavailable() {
    let site = Site::start("github", Reject).await;
    for (frozen_s, is_listed) in [(9, false), (25, true)] {
        tokio::time::advance(Duration::from_secs(frozen_s)).await;
        secs(31).await;
        assert_eq!(site.item("node_unavailable:uptime").await.is_some(), is_listed);
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_pages_only_without_a_ready_peer_and_the_verdict_survives_a_restart() {
    let none = "source_accepting_none";
    for (is_ready, during, after) in
        [(true, "", ""), (false, "not_ready source_accepting_none", none)]
    {
        let site = Site::start("github", Reject).await;
        site.pages_after(3, is_ready).await;
        site.1.disk.fail_writes(FailureClass::NoSpace);
        for headers in [&[SIGNED, ID][..], &[SIGNED], &[SIGNED]] {
            assert!(matches!(site.post(URL, headers).await, 0 | 503));
        }
        assert_eq!(site.pages_after(1, is_ready).await, "");
        assert_eq!(site.pages_after(70, is_ready).await, during);
        assert!(site.item("not_ready").await.is_some());
        site.1.disk.heal();
        site.pages_after(120, is_ready).await;
        assert!(site.item("node_unavailable:uptime").await.is_some());
        site.pages_after(900, is_ready).await;
        assert_eq!(site.item("node_unavailable:uptime").await.is_none(), is_ready);

        let Site(node, mut bench) = site;
        node.stop(Duration::from_secs(30)).await;
        bench.options.health.critical_from = 1;
        let site = Site(bench.start().await, bench);
        assert_eq!(site.pages_after(70, false).await, after);
        assert_eq!(site.owed("source_rejecting:a").await, if is_ready { 3 } else { 0 });
        for _ in 0..3 {
            site.post(URL, &[(SIGNED.0, "sha256=00")]).await;
        }
        assert_eq!(site.pages_after(70, true).await, none);
    }
}

#[tokio::test(start_paused = true)]
async fn a_covered_refusal_during_a_start_needs_no_dismissal() {
    for (is_ready, ago_s, left) in [(true, 0, 0), (false, 0, 1), (true, 60, 1)] {
        let site = Site::start("github", Reject).await;
        site.post(URL, &[SIGNED]).await;
        site.pages_after(3, is_ready).await;
        let line = b"POST /webhooks/a HTTP/1.1";
        let failure =
            ConnectionFailure::Starting { ago: Duration::from_secs(ago_s), bytes: Some(2) };
        site.0.addresses().ingest.count_connection(failure, None, line);
        for expected in [1, left] {
            site.pages_after(500, is_ready).await;
            assert_eq!(site.owed("path_rejecting:/webhooks/a").await, expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_refusal_is_stored_before_the_next_tick_and_survives_a_crash_of_its_keeper() {
    let site = Site::start("github", Reject).await;
    millis(100).await;
    site.post(URL, &[FORGED, ID]).await;
    millis(100).await;
    let rows = site.1.disk.rows(Cf::Default);
    assert!(rows.iter().any(|(key, _)| key.starts_with(b"m:owed:")));

    // The second refusal arrives while the actor is down.
    assert!(site.0.addresses().board.crash("missing_hooks"));
    site.post(URL, &[FORGED, (ID.0, "2")]).await;
    assert_eq!(site.owed("source_rejecting:a").await, 2);
}
