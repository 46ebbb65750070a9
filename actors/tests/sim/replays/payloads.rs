//! Payload filters: of an archive job, and of a search that meets the copies of a replay.

use ankusa_actors::admin::RedeliveryOptions;
use ankusa_actors::api::ApiError;
use ankusa_actors::archive::{Fetched, LocalSearch};
use ankusa_actors::history::HistoryQuery;
use ankusa_actors::ports::Outcome;
use serde_json::json;

use super::{PLAIN, World, and, bodies, body, counts};
use crate::common::jobs::JsonJobs;
use crate::common::secs;

/// Returns the bodies of all hooks, sorted. Each is read by a request of its own.
async fn search(world: &World) -> Vec<String> {
    let (admin, mut found, mut cursor) = (world.admin(), Vec::new(), None);
    loop {
        let page = admin.search_payloads(HistoryQuery::default(), None, cursor, 1).await.unwrap();
        assert!(page.unreadable.is_empty());
        found.extend(page.hooks.iter().map(|(_, hook)| body(hook)));
        cursor = page.next_cursor.map(|cursor| cursor.to_string().parse().unwrap());
        if cursor.is_none() {
            found.sort();
            return found;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_archive_job_keeps_its_filter_through_a_restart() {
    let mut world = World::new().await;
    let hooks = [r#"{"n":1}"#, r#"{"n":2}"#, "not JSON", r#"{"n":3}"#].map(str::to_owned);
    let range = world.archive("a", &hooks).await;
    let request = and(&range, json!({"filter": {"json.n": {"gte": 2}}}));
    let id = world.start(&request).await;
    world.set_state(&id, "paused").await;
    world.restart().await;

    assert_eq!(world.start(&request).await, id);
    let other = world.run(&and(&range, json!({"filter": {"json.n": 1}}))).await;
    assert_eq!((other["id"] == id, &other["moved"]), (false, &json!(1)));
    assert_eq!(world.run(&range).await["moved"], 4);

    world.set_state(&id, "running").await;
    let job = world.ended(&id).await;
    assert_eq!(world.replayed(PLAIN, &id), [r#"{"n":2}"#, r#"{"n":3}"#]);
    assert_eq!((counts(&job), &job["skipped_by"]), ([2, 1, 4, 0], &json!({"undecided": 1})));
    // A filter can name a person, so a finished job keeps only its digest.
    assert!(job["filter"]["filter"].as_str().unwrap().starts_with("sha256:"));

    for invalid in [
        and(&range, json!({"filter": {"jsn.n": 1}})),
        json!({"kind": "dlq", "filter": {"json.n": 1}}),
    ] {
        let error = world.admin().start_job(&invalid).await.unwrap_err();
        assert!(matches!(error, ApiError::InvalidFilter { field, .. } if field == "filter"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_reports_an_archived_hook_once_despite_its_copies() {
    let world = World::new().await;
    let range = world.archive("a", &bodies("archived", 3)).await;
    world.answer(&Outcome::Permanent("no".to_owned()));
    world.run(&range).await;
    world.run(&range).await;
    assert_eq!(search(&world).await, bodies("archived", 3));
}

#[tokio::test(start_paused = true)]
async fn a_search_reports_a_redelivered_hook_once_without_an_archive() {
    let world = World::with(|bench| {
        (bench.settings.roles.storage, bench.options.archive) = (false, None);
    })
    .await;
    world.dead_letter("a", &bodies("dead", 3)).await;
    world.answer(&Outcome::Permanent("no".to_owned()));
    for delivery in world.sinks[PLAIN].deliveries().iter().cycle().take(5) {
        let fetched =
            world.node().addresses().archive.fetch(delivery.envelope.id, LocalSearch::All);
        let Ok(Fetched::Found(hook)) = fetched.await else { panic!("a dead letter is stored") };
        world.admin().redeliver(&hook, RedeliveryOptions::default()).await.unwrap();
    }
    secs(1).await;
    assert_eq!(search(&world).await, bodies("dead", 3));
    // This removes the mark of a copy from its rows.
    world.run(&json!({"kind": "dlq"})).await;
    assert_eq!(search(&world).await, bodies("dead", 3));
}
