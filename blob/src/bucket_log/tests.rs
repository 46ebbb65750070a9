//! The log on a simulated bucket, with faults. `tests/blob/bucket_log.rs` has what it shares with other logs.

mod late;

use ankusa_core::ports::contract::intake::records;
use ankusa_core::ports::sim::{BlobFault, MinimalBlob, SimBlob, SimClock, SimCpu, SimEntropy};
use ankusa_core::ports::{BlobError, BlobVerb};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::*;

const LATENCY: Duration = Duration::from_millis(60);

fn open_with(blob: Arc<dyn Blob>, seed: u64, settings: BucketLogSettings) -> BucketLog {
    let (clock, cpu) = (Arc::new(SimClock::at(0)), Arc::new(SimCpu::busy_percent(0)));
    BucketLog::start(blob, settings, clock, cpu, Arc::new(SimEntropy::seeded(seed)))
}

fn open(bucket: &Arc<SimBlob>, seed: u64) -> BucketLog {
    open_with(Arc::clone(bucket) as _, seed, BucketLogSettings::default())
}

/// Writes one object per value.
async fn publish(log: &BucketLog, values: &str) {
    for record in records(values) {
        log.publish(0, vec![record]).await.unwrap();
    }
}

/// Returns the values of the complete log, with `_` for each gap.
async fn contents(log: &BucketLog) -> String {
    let (LogPositions { earliest: mut from, end }, mut all) =
        (log.positions(0).await.unwrap(), Vec::new());
    while from < end {
        from = match log.read_on(0, from, 500).await.unwrap() {
            LogRead::Page(page) => {
                all.extend(page.records.iter().map(|(_, record)| record.value[0]));
                page.next
            }
            LogRead::Damaged { next, .. } => {
                all.push(b'_');
                next
            }
        };
    }
    String::from_utf8(all).unwrap()
}

fn keys_in(bucket: &SimBlob, directory: &str) -> Vec<String> {
    bucket.keys().into_iter().filter(|key| key.contains(directory)).collect()
}

fn requests(bucket: &SimBlob, verb: &str) -> usize {
    bucket.journal().iter().filter(|line| line.starts_with(verb)).count()
}

async fn trim(log: &BucketLog, objects: u64, until_ms: u64) {
    log.trim(&log.identity().await.unwrap(), objects * STRIDE, until_ms).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_serial_sender_waits_only_for_the_bucket_until_the_saved_intervals_are_used() {
    let (bucket, interval) = (SimBlob::empty(), Duration::from_secs(1));
    let settings = BucketLogSettings { interval, ..Default::default() };
    let log = open_with(Arc::clone(&bucket) as _, 1, settings);
    log.positions(0).await.unwrap();
    let undelayed_hooks = async || {
        let (began, mut hooks) = (Instant::now(), 0);
        while began.elapsed().is_zero() {
            publish(&log, "a").await;
            hooks += 1;
        }
        assert_eq!(began.elapsed(), interval);
        hooks - 1
    };

    assert_eq!(undelayed_hooks().await, 60, "a new process");
    assert_eq!(undelayed_hooks().await, 0);
    sleep(100 * interval).await;
    assert_eq!(undelayed_hooks().await, 100);
    sleep(Duration::from_secs(86_400)).await;
    assert_eq!(undelayed_hooks().await, 600, "the savings are limited");
}

#[tokio::test(start_paused = true)]
async fn a_lone_hook_does_not_wait_and_a_busy_log_creates_once_per_interval() {
    let bucket = SimBlob::empty();
    let log = &open(&bucket, 1);
    log.positions(0).await.unwrap();
    // Use up the saved intervals, and then save one.
    publish(log, &"a".repeat(600)).await;
    sleep(BucketLogSettings::default().interval).await;

    bucket.slow(LATENCY);
    let began = Instant::now();
    publish(log, "a").await;
    assert_eq!(began.elapsed(), 2 * LATENCY, "one create, and one round of reads");

    bucket.take_journal();
    let hook = async |at_ms| {
        sleep(Duration::from_millis(at_ms)).await;
        publish(log, "b").await;
    };
    join_all((0..1_000).map(hook)).await;
    assert_eq!(requests(&bucket, "put"), 12);
    assert_eq!(contents(log).await.len(), 1_601);
}

#[tokio::test(start_paused = true)]
async fn an_idle_log_only_reads() {
    let bucket = SimBlob::empty();
    let log = open(&bucket, 1);
    publish(&log, "a").await;
    bucket.take_journal();
    for _ in 0..3_600 {
        sleep(Duration::from_secs(1)).await;
        tokio::try_join!(log.positions(0), log.identity()).unwrap();
    }
    assert_eq!((requests(&bucket, "get_range"), requests(&bucket, "")), (4_320, 4_320));
}

#[tokio::test(start_paused = true)]
async fn a_failed_create_leaves_neither_a_hole_nor_a_false_success() {
    let bucket = SimBlob::empty();
    let log = open(&bucket, 1);
    publish(&log, "a").await;
    for (fault, value, class) in [
        (
            BlobFault::answer_lost(BlobVerb::PutIfAbsent, BlobError::Deadline).until_healed(),
            "b",
            IntakeClass::Unavailable,
        ),
        (
            BlobFault::refuse(BlobVerb::PutIfAbsent, BlobError::Forbidden(String::new())),
            "c",
            IntakeClass::Permanent,
        ),
        (
            BlobFault::refuse(BlobVerb::GetRange, BlobError::Throttled { seconds: 1 }),
            "d",
            IntakeClass::Throttled,
        ),
    ] {
        bucket.fail(fault);
        assert_eq!(log.publish(0, records(value)).await.unwrap_err().class, class);
        bucket.heal();
        publish(&log, value).await;
    }
    assert_eq!(contents(&log).await, "abbcdd");
}

#[tokio::test(start_paused = true)]
async fn the_404_of_a_proxy_is_retried() {
    let bucket = SimBlob::empty();
    let log = open(&bucket, 1);
    publish(&log, "a").await;

    let error = BlobError::Misconfigured(BlobError::NO_OBJECT_STORE.to_owned());
    bucket.fail(BlobFault::refuse(BlobVerb::PutIfAbsent, error));
    publish(&log, "b").await;

    assert_eq!(contents(&log).await, "ab");
}

#[tokio::test(start_paused = true)]
async fn a_hanging_bucket_keeps_no_record_whose_caller_has_left() {
    let bucket = SimBlob::empty();
    let (log, value) = (open(&bucket, 1), Bytes::from(vec![b'x'; 100]));
    publish(&log, "a").await;
    bucket.slow(Duration::from_secs(3_600));
    let record = || vec![LogRecord { value: value.clone(), ..LogRecord::default() }];
    let hook = async |at_ms| {
        sleep(Duration::from_millis(at_ms)).await;
        assert!(timeout(Duration::from_secs(2), log.publish(0, record())).await.is_err());
    };
    join_all([0, 500, 1_000].map(hook)).await;
    sleep(BucketLogSettings::default().timeout).await;
    assert!(value.is_unique());
    bucket.slow(Duration::ZERO);
    publish(&log, "b").await;
    assert_eq!(contents(&log).await, "ab");
}

#[tokio::test(start_paused = true)]
async fn a_paused_writer_gets_no_confirmation_for_a_number_that_no_reader_reaches() {
    // The trim has left the object before the writer's, has deleted it too, or something else has deleted both.
    for (has_floor, keeps_tail) in [(true, true), (true, false), (false, false)] {
        let bucket = SimBlob::empty();
        let (paused, current) = (open(&bucket, 1), open(&bucket, 2));
        publish(&paused, "a").await;
        publish(&current, "bcd").await;
        let (keys, objects) = (keys_in(&bucket, "/records/"), bucket.objects());
        if has_floor {
            trim(&current, 3, u64::MAX).await;
        }
        keys[..3].iter().for_each(|key| _ = bucket.lose(key));
        if keeps_tail {
            bucket.plant(&keys[0], objects[&keys[0]].clone());
        }
        assert!(paused.publish(0, records("x")).await.is_err());
        publish(&paused, "e").await;
        assert!(contents(&current).await.ends_with("de"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_trim_keeps_young_and_needed_objects_and_completes_an_interrupted_one() {
    let bucket = SimBlob::empty();
    let log = open(&bucket, 1);
    publish(&log, "abc").await;
    sleep(Duration::from_secs(60)).await;
    publish(&log, "de").await;
    log.trim(&LogIdentity::default(), u64::MAX, u64::MAX).await.unwrap();
    trim(&log, 1, 30_000).await;
    assert_eq!(contents(&log).await, "bcde");
    bucket.fail(BlobFault::refuse(BlobVerb::Delete, BlobError::Deadline));
    assert!(log.trim(&log.identity().await.unwrap(), u64::MAX, 30_000).await.is_err());
    trim(&log, 0, 0).await;
    assert_eq!(keys_in(&bucket, "/records/").len(), 2);

    // A damaged floor costs nothing.
    assert!(bucket.damage(keys_in(&bucket, "/floors/").last().unwrap(), 2));
    assert_eq!(contents(&open(&bucket, 2)).await, "de");
    trim(&log, 9, u64::MAX).await;
    let empty = open(&bucket, 3).positions(0).await.unwrap();
    assert_eq!((empty.earliest, empty.end), (5 * STRIDE, 5 * STRIDE));
}

#[tokio::test(start_paused = true)]
async fn a_trim_deletes_the_old_objects_of_a_replaced_log() {
    let bucket = SimBlob::empty();
    publish(&open(&bucket, 1), "ab").await;
    assert!(bucket.lose("intake/id"));
    let log = open(&bucket, 2);
    publish(&log, "c").await;
    trim(&log, 0, u64::MAX).await;
    assert_eq!((keys_in(&bucket, "/records/").len(), &*contents(&log).await), (1, "c"));
}

#[tokio::test(start_paused = true)]
async fn a_missing_damaged_moved_or_forged_object_is_a_gap_and_not_the_end() {
    let (bucket, key) = (SimBlob::empty(), "k".repeat(32));
    let signed = |seed, keys: &[&str]| {
        let signing_keys = SigningKeys::new(keys.iter().copied());
        open_with(
            Arc::clone(&bucket) as _,
            seed,
            BucketLogSettings { signing_keys, ..Default::default() },
        )
    };
    let log = signed(1, &[&key]);
    publish(&log, "aXbXcXd").await;
    publish(&signed(2, &[]), "X").await;
    publish(&log, "e").await;
    publish(&signed(3, &["another key"]), "X").await;
    publish(&log, "f").await;
    let keys = keys_in(&bucket, "/records/");
    assert!(bucket.lose(&keys[1]) && bucket.damage(&keys[3], 80));
    bucket.plant(&keys[5], bucket.objects()[&keys[0]].clone());
    bucket.plant(&keys[0].replace("0000000/000", "9000000/000"), "far ahead");
    bucket.plant(&keys[0].replace("000/000/000", "000/000/notes.txt"), "no object of the log");
    let rotated = signed(4, &["a new key", &key]);
    publish(&rotated, "g").await;
    assert_eq!(contents(&rotated).await, "a_b_c_d_e_f__g");
}

#[tokio::test(start_paused = true)]
async fn a_log_without_its_id_or_its_last_object_is_noticed_while_idle() {
    let bucket = SimBlob::empty();
    let log = open(&bucket, 1);
    publish(&log, "ab").await;
    bucket.lose(&keys_in(&bucket, "/records/")[1]);
    sleep(Duration::from_secs(5)).await;
    assert_eq!(log.positions(0).await.unwrap().end, STRIDE);

    let old = log.identity().await.unwrap();
    log.skip_to(&old, 2 * STRIDE).await.unwrap();
    publish(&log, "c").await;
    assert_eq!(contents(&log).await, "a_c", "the lost number is not used again");

    bucket.lose("intake/id");
    assert!(log.publish(0, records("c")).await.is_err());
    sleep(LATENCY).await;
    assert!(log.identity().await.unwrap().contradicts(&old));
    assert_eq!(contents(&log).await, "");
}

#[tokio::test(start_paused = true)]
async fn a_publish_that_follows_a_lost_object_reports_the_loss_once_and_no_trim_follows_the_hole() {
    let bucket = SimBlob::empty();
    let log = open(&bucket, 1);
    sleep(Duration::from_secs(60)).await;
    publish(&log, "abcdef").await;
    keys_in(&bucket, "/records/")[2..].iter().for_each(|key| assert!(bucket.lose(key)));
    assert!(log.publish(0, records("g")).await.is_err());
    sleep(LATENCY).await;
    publish(&log, "g").await;
    assert_eq!([log.take_loss().await, log.take_loss().await], [true, false]);
    trim(&log, 9, 30_000).await;
    assert_eq!(contents(&log).await, "ab_gg");
}

#[tokio::test(start_paused = true)]
async fn a_large_publish_is_split_and_a_page_is_bounded() {
    let bucket = SimBlob::empty();
    let log = open(&bucket, 1);
    let record = LogRecord { value: vec![b'x'; 3 << 20].into(), ..LogRecord::default() };
    let appended = log.append(0, vec![record; 7]).await.unwrap();
    assert_eq!(appended, Appended { positions: 7 * STRIDE, highest: 7 * STRIDE - 1 });
    for (max_records, expected) in [(500, 6), (1, 1)] {
        let read = log.read_on(0, 0, max_records).await.unwrap();
        assert!(matches!(read, LogRead::Page(page) if page.records.len() == expected));
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_only_client_writes_nothing() {
    let (bucket, settings) =
        (SimBlob::empty(), BucketLogSettings { is_read_only: true, ..Default::default() });
    let log = open_with(Arc::clone(&bucket) as _, 1, settings);
    log.check_access(0).await.unwrap();
    assert_eq!((contents(&log).await.as_str(), requests(&bucket, "put")), ("", 0));
    assert!(log.identity().await.unwrap().contradicts(&open(&bucket, 2).identity().await.unwrap()));
}

#[tokio::test]
async fn a_store_that_ignores_the_condition_fails_the_check_of_access() {
    let store = MinimalBlob { ignores_conditions: true, ..MinimalBlob::default() };
    let log = open_with(Arc::new(store), 1, BucketLogSettings::default());
    let error = log.check_access(0).await.unwrap_err();
    assert!(
        error.class == IntakeClass::Permanent && error.detail.contains("If-None-Match"),
        "{error}"
    );
}
