//! The work for one segment or one fetch in a day with many segments.

use ankusa_actors::archive::ArchiveConfig;
use ankusa_actors::model::archive::DayManifest;
use ankusa_actors::model::ids::HookId;

use super::{Rig, TODAY, config};

/// One hook per segment, written only by a flush.
async fn start() -> Rig {
    Rig::start(ArchiveConfig { roll_bytes: 1, interval_ms: 0, ..config() }).await
}

/// Writes 100 segments, and returns the calls of the bucket and of the disk that it took.
async fn write_hundred(rig: &Rig, apart_ms: i64, ids: &mut Vec<HookId>) -> (usize, u64) {
    let disk_calls = || {
        let counts = rig.bench.disk.counts();
        counts.reads + counts.applies + counts.syncs
    };
    for _ in 0..100 {
        rig.bench.clock.step_ms(apart_ms);
        ids.push(rig.accept("body").await);
    }
    rig.blob.take_journal();
    let before = disk_calls();
    assert_eq!(rig.flush().await.unwrap().segments, 100);
    (rig.blob.take_journal().len(), disk_calls() - before)
}

/// Returns whether the hook was found, and the pages of node a's directory that were listed.
async fn fetch(rig: &Rig, id: HookId) -> (bool, usize) {
    rig.blob.take_journal();
    let found = rig.fetch(id).await.unwrap().is_some_and(|hook| hook.envelope.id == id);
    let listing = format!("list_page {TODAY}");
    (found, rig.blob.journal().iter().filter(|call| **call == listing).count())
}

#[tokio::test(start_paused = true)]
async fn late_segments_cost_no_more_than_early_ones_and_a_fetch_lists_few_pages() {
    let (a, mut ids, mut costs) = (start().await, Vec::new(), Vec::new());
    for batch in 0..40 {
        costs.push(write_hundred(&a, if batch < 20 { 200 } else { 1_000 }, &mut ids).await);
    }
    let (early, late) = (costs[1], costs[39]);
    assert!(late.0 <= early.0 && late.1 <= early.1 * 6 / 5, "{costs:?}");

    // The complete listing has nine pages.
    let b = a.beside("b").await;
    for id in ids.iter().step_by(129) {
        let (found, pages) = fetch(&b, *id).await;
        assert!(found && (1..=4).contains(&pages), "{found}, {pages} pages");
    }
}

#[tokio::test(start_paused = true)]
async fn a_wrong_manifest_or_short_pages_hide_no_hook_of_a_large_day() {
    let (a, mut ids) = (start().await, Vec::new());
    for _ in 0..12 {
        write_hundred(&a, 500, &mut ids).await;
    }
    let (b, key) = (a.beside("b").await, format!("{TODAY}_manifest.json"));
    let correct = DayManifest::decode(&a.blob.objects()[&key]).unwrap();
    for (first_seq, last_seq, page_names) in
        [(1, 10, 1_000), (1_100, 1_200, 1_000), (1, u64::MAX, 1_000), (1, 1_200, 200)]
    {
        let manifest = DayManifest { first_seq: Some(first_seq), last_seq, ..correct.clone() };
        b.blob.plant(&key, manifest.encode());
        b.blob.page_names(page_names);
        for id in ids.iter().step_by(109) {
            assert!(fetch(&b, *id).await.0, "{manifest:?}");
        }
    }
}
