//! Jobs of the kind `search`: the hooks that they send, and those that they leave alone.

use ankusa_actors::model::bulk::Purgeable;
use ankusa_actors::ports::Clock;

use super::*;
use crate::common::of_tenant;

/// Runs a job for the only sink to its end, and returns it.
async fn run(admin: &Admin, mut request: Value) -> Value {
    request["kind"] = json!("search");
    request["to_sink"] = json!("http:0");
    let (created, _) = admin.start_job(&request).await.unwrap();
    secs(30).await;
    let job = admin.job(created["id"].as_str().unwrap()).unwrap();
    assert_eq!(job["state"], "done", "{job}");
    job
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_was_delivered_after_the_search_gets_no_copy() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    push(&node, "delivered").await;
    rig.sink.answer_otherwise(Outcome::RetryAfter { ms: 5_000, reason: "later".to_owned() });
    push(&node, "queued").await;
    let searched_at = rig.bench.clock.now_ms();
    rig.sink.answer_otherwise(Outcome::Ok);
    secs(60).await;

    let job = run(&admin, json!({"searched_at": searched_at})).await;
    assert_eq!([&job["moved"], &job["skipped_by"]], [&json!(1), &json!({"still_queued": 1})]);

    let repeated = run(&admin, json!({"searched_at": searched_at})).await;
    assert_eq!(repeated["id"], job["id"]);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_is_repeated_while_its_job_runs_sends_no_hook_twice() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    for key in 0..10 {
        push(&node, &key.to_string()).await;
    }
    let last_hour = || json!({"since": rig.bench.clock.now_ms() - 3_600_000, "rate": 1});

    let repeated = async {
        secs(5).await;
        run(&admin, last_hour()).await
    };
    let (first, second) = tokio::join!(run(&admin, last_hour()), repeated);
    assert_eq!(first["moved"].as_u64().unwrap() + second["moved"].as_u64().unwrap(), 10);

    // After those jobs, it is a request for another copy.
    assert_eq!(run(&admin, last_hour()).await["moved"], 10);
}

#[tokio::test(start_paused = true)]
async fn a_job_does_not_undo_a_purge() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    rig.sink.answer_otherwise(Outcome::RetryAfter { ms: 60_000, reason: "later".to_owned() });
    push(&node, "1").await;
    node.addresses().archive.flush(&watch::Sender::default()).await.unwrap();
    let searched_at = rig.bench.clock.now_ms();
    admin.purge(of_tenant("acme", [Purgeable::Pending]), None, false).await.unwrap();
    rig.sink.answer_otherwise(Outcome::Ok);

    let job = run(&admin, json!({"searched_at": searched_at})).await;
    assert_eq!(job["skipped_by"], json!({"purged": 1}));

    // A later search has shown the hook as purged.
    assert_eq!(run(&admin, json!({})).await["moved"], 0);
    assert_eq!(run(&admin, json!({"outcome": "purged"})).await["moved"], 1);
}

#[tokio::test(start_paused = true)]
async fn a_job_sends_the_hooks_from_before_the_clock_was_set_back() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    push(&node, "1").await;
    rig.bench.clock.step_ms(600_000);
    push(&node, "2").await;
    rig.bench.clock.step_ms(-600_000);
    assert_eq!(run(&admin, json!({})).await["moved"], 2);
}

#[tokio::test(start_paused = true)]
async fn a_job_can_leave_out_the_delivered_hooks() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    push(&node, "delivered").await;
    rig.sink.answer_otherwise(Outcome::Permanent("no".to_owned()));
    let dead = push(&node, "dead").await;
    rig.sink.answer_otherwise(Outcome::Ok);

    assert_eq!(run(&admin, json!({"undelivered_only": true})).await["moved"], 1);
    assert_eq!(entry(&admin, dead).await["outcome"], "delivered");
}

#[tokio::test(start_paused = true)]
async fn a_gap_of_history_is_an_error_unless_the_job_finds_each_of_its_ids() {
    let mut rig = Rig::new();
    let mut ids = Vec::new();
    for (key, has_history) in [("1", true), ("2", false), ("3", true)] {
        rig.bench.options.history = has_history.then(HistoryConfig::default);
        let (node, _) = rig.start().await;
        ids.push(push(&node, key).await.to_string());
        assert!(node.stop(Duration::from_secs(60)).await);
    }
    let (_node, admin) = rig.start().await;

    let job = run(&admin, json!({})).await;
    assert!(job["moved"] == 2 && job["error"].is_string(), "{job}");
    let job = run(&admin, json!({"ids": [ids[0], ids[2]]})).await;
    assert!(job["moved"] == 2 && job["error"].is_null(), "{job}");
}
