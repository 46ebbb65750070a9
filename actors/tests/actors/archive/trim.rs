//! The trim of an archive on the store's volume. The simulated disk gets no space back, so a trim deletes all that it may.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::archive::ArchiveConfig;
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::input::format_instant;
use ankusa_actors::ports::sim::{SimBlob, SimEngine};
use ankusa_actors::ports::{Lane, SharedVolume};
use futures_util::future::join_all;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::sleep;

use super::{DAY_MS, Rig, bench, config};
use crate::common::{HTTP, open_source, secs};

const MIB: u64 = 1 << 20;

/// Hooks are rejected below 16 MiB of this volume and accepted again at 32, so a trim begins below 96.
const TOTAL_BYTES: u64 = 256 * MIB;

struct Setup {
    is_expendable: bool,
    sinks: &'static [&'static str],
    retention_days: Option<u32>,
}

const TRIMMED: Setup = Setup { is_expendable: true, sinks: &[HTTP], retention_days: None };

async fn start(setup: &Setup) -> Rig {
    let blob = SimBlob::empty();
    let config = ArchiveConfig { retention_days: setup.retention_days, ..config() };
    let mut bench = bench(&blob, config, 1);
    let is_archive_expendable = setup.is_expendable;
    let shared = SharedVolume { archive: true, is_archive_expendable, ..SharedVolume::default() };
    bench.engine = Some(Arc::new(SimEngine::on(&bench.disk).sharing_volume(shared)));
    bench.sources = Arc::new([open_source("src", "acme", setup.sinks)].into_iter().collect());
    bench.disk.resize(200 * MIB, TOTAL_BYTES);
    Rig { node: bench.start().await, bench, blob }
}

async fn leave_free(rig: &Rig, free_mib: u64) {
    rig.bench.disk.resize(free_mib * MIB, TOTAL_BYTES);
    secs(5).await;
}

fn admin(rig: &Rig) -> Admin {
    rig.node.handles().admin.clone()
}

#[tokio::test(start_paused = true)]
async fn the_oldest_delivered_hooks_go_first_while_hooks_are_still_accepted() {
    let rig = start(&Setup { retention_days: Some(30), ..TRIMMED }).await;
    let waiting = rig.commit(rig.bench.hook("acme", "waiting")).await;
    rig.flush().await.unwrap();
    rig.segment(["older"]).await;
    let [newer] = rig.segment(["newer"]).await;
    let names = rig.names();

    leave_free(&rig, 110).await;
    assert_eq!(rig.names(), names);
    assert!(json!(admin(&rig).status()).get("archive_trimmed").is_none());

    rig.blob.take_journal();
    leave_free(&rig, 60).await;
    let journal = rig.blob.journal();
    let deletes = journal.iter().filter(|line| line.starts_with("delete"));
    let segment_of = |line: &String| names.iter().position(|name| line.contains(&name.key()));
    assert_eq!(Vec::from_iter(deletes.filter_map(segment_of)), [1, 2, 0]);
    assert_eq!((rig.catalogue_rows(), rig.body(waiting).await.unwrap().as_str()), (0, "waiting"));
    assert!(rig.node.addresses().store.state().accepting);

    // The status reports the trim for as long as retention would have kept its hooks.
    rig.node.addresses().store.sync().await.unwrap();
    let rig = rig.power_cycle().await;
    assert_eq!(
        json!(admin(&rig).status())["archive_trimmed"]["until"],
        format_instant(newer.at_ms())
    );
    rig.bench.clock.step_ms(31 * DAY_MS);
    assert!(json!(admin(&rig).status()).get("archive_trimmed").is_none());
}

#[tokio::test(start_paused = true)]
async fn a_check_during_a_trim_reports_no_deleted_segment_as_missing() {
    const REQUEST_TIME: Duration = Duration::from_millis(100);
    let rig = start(&TRIMMED).await;
    for body in ["first", "second", "third"] {
        rig.segment([body]).await;
    }
    rig.blob.slow(REQUEST_TIME);

    // The checks start before, during and after the trim, so that they meet each of its steps.
    let check = async |step| {
        sleep(REQUEST_TIME / 3 * step).await;
        let (verified, reconciled) = (watch::Sender::default(), watch::Sender::default());
        let archive = rig.archive();
        tokio::try_join!(archive.verify(None, &verified), archive.check_complete(&reconciled))
            .unwrap();
        [verified.borrow().bad.clone(), reconciled.borrow().bad.clone()].concat()
    };
    let trim = async {
        secs(2).await;
        leave_free(&rig, 60).await;
    };
    let (bad, ()) = tokio::join!(join_all((0..200).map(check)), trim);

    assert_eq!(bad.concat(), []);
    assert_eq!(rig.ranges(), []);
}

#[tokio::test(start_paused = true)]
async fn a_segment_that_is_older_than_the_retention_of_the_catalogue_is_trimmed_too() {
    let rig = start(&TRIMMED).await;
    rig.segment(["old"]).await;
    rig.bench.clock.step_ms(400 * DAY_MS);
    secs(3_700).await;
    assert_eq!(rig.ranges(), [(1, 1)]);

    leave_free(&rig, 60).await;
    assert_eq!(rig.ranges(), []);
}

#[tokio::test(start_paused = true)]
async fn an_archive_stays_if_it_was_requested_or_is_the_destination_of_a_source() {
    for setup in [Setup { is_expendable: false, ..TRIMMED }, Setup { sinks: &[], ..TRIMMED }] {
        let rig = start(&setup).await;
        rig.segment(["kept"]).await;
        leave_free(&rig, 10).await;
        assert_eq!(rig.ranges(), [(1, 1)]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_hooks_of_a_source_without_sinks_stay_after_it_has_got_one() {
    let mut rig = start(&Setup { sinks: &[], ..TRIMMED }).await;
    rig.segment(["captured"]).await;
    secs(5).await;
    rig.node.addresses().store.sync().await.unwrap();

    rig.bench.sources = Arc::new([open_source("src", "acme", &[HTTP])].into_iter().collect());
    let rig = rig.power_cycle().await;
    secs(5).await;
    rig.bench.clock.step_ms(DAY_MS);
    rig.segment(["delivered"]).await;

    leave_free(&rig, 60).await;
    assert_eq!(rig.ranges(), [(1, 1)]);
}

#[tokio::test(start_paused = true)]
async fn the_only_copy_of_an_undelivered_hook_stays_until_its_item_is_dismissed() {
    // An eviction has the time of the dead letter, so its hook may be in any earlier segment.
    let evicted = ("dead_letters_evicted", &[(1, 1), (2, 2)][..]);
    for (kind, kept) in [evicted, ("hooks_misfiltered", &[(2, 2)]), ("hooks_expired", &[])] {
        let rig = start(&TRIMMED).await;
        rig.segment(["before"]).await;
        let [lost] = rig.segment(["lost"]).await;
        rig.segment(["after"]).await;

        let loss = json!({"hooks": 1, "first_ms": lost.at_ms(), "last_ms": lost.at_ms()});
        let mut batch = Batch::default();
        let key = format!("m:lost:src\0{kind}\0worker");
        batch.put(Cf::Default, key.as_bytes(), loss.to_string().as_bytes());
        rig.node.addresses().store.apply_synced(batch, Lane::Commit).await.unwrap();
        leave_free(&rig, 60).await;
        assert_eq!(rig.ranges(), kept, "{kind}");

        admin(&rig).dismiss(kind).await.unwrap();
        secs(5).await;
        assert_eq!(rig.ranges(), [], "{kind}");
    }
}
