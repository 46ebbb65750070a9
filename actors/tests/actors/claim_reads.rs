//! The claim stores and the claim reader, on simulated object stores and virtual time.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::claim_check::{
    ClaimCheckSettings, ClaimReaderArgs, ClaimReaderHandle, ClaimStore, ClaimStores,
    IntegrityCheck, ReadError, StorePlacement,
};
use ankusa_actors::model::claim::pack::{Item, Pack};
use ankusa_actors::model::claim::{ClaimId, KeyLayout, PackId};
use ankusa_actors::ports::sim::{BlobFault, JournalEvents, SimBlob, SimCpu};
use ankusa_actors::ports::{BlobBody, BlobError, BlobVerb, Events};
use ankusa_actors::supervision::{
    Board, Exhausted, Intensity, Strategy, Supervisor, SupervisorArgs,
};
use bytes::Bytes;
use futures_util::future::join_all;
use ractor::Actor;
use tokio::time::{Instant, sleep};

const MINUTE: Duration = Duration::from_secs(60);

struct Rig {
    blobs: [Arc<SimBlob>; 2],
    stores: ClaimStores,
    reader: ClaimReaderHandle,
    events: Arc<JournalEvents>,
}

fn id(random: u64) -> PackId {
    PackId::new(1_700_000_000_000, random)
}

fn key(random: u64) -> String {
    KeyLayout::Flat.key("acme", id(random))
}

fn pack(random: u64, bodies: &[&[u8]]) -> Vec<u8> {
    let item = |body: &&[u8]| Item {
        id: "hook".to_owned(),
        body: Bytes::copy_from_slice(body),
        // Long enough that the manifest exceeds its expected size.
        content_type: Some("t".repeat(500)),
        received_at: None,
    };
    Pack::build(id(random), &bodies.iter().map(item).collect::<Vec<_>>()).unwrap().pieces.concat()
}

fn down(verb: BlobVerb) -> BlobFault {
    BlobFault::refuse(verb, BlobError::Transport("down".to_owned()))
}

impl Rig {
    async fn start(change: impl FnOnce(&mut ClaimCheckSettings)) -> Self {
        let (blobs, events) =
            ([SimBlob::empty(), SimBlob::empty()], Arc::<JournalEvents>::default());
        let mut settings = ClaimCheckSettings::default();
        change(&mut settings);
        let store = |at: usize| ClaimStore::new(at.to_string(), Arc::clone(&blobs[at]) as _, false);
        let port: Arc<dyn Events> = Arc::clone(&events) as _;
        let stores = ClaimStores::new(vec![store(0), store(1)], settings, &port);
        let cpu = Arc::new(SimCpu::busy_percent(0));
        let (reader, child) = ClaimReaderHandle::with_child(ClaimReaderArgs {
            stores: stores.clone(),
            cpu,
            events: port,
        });
        let args = SupervisorArgs {
            id: "front",
            board: Board::default(),
            strategy: Strategy::OneForOne,
            intensity: Intensity { restarts: 0, within: MINUTE },
            exhausted: Exhausted::Fail,
            retry_delay: MINUTE,
            children: vec![child],
        };
        Actor::spawn(None, Supervisor, args).await.unwrap();
        Self { blobs, stores, reader, events }
    }

    async fn put(&self, random: u64, bodies: &[&[u8]]) -> Result<(), BlobError> {
        let body = BlobBody::from(pack(random, bodies));
        self.stores.put("acme", id(random), body, Instant::now() + MINUTE / 6).await
    }

    async fn range(&self, claim: ClaimId, range: Range<u64>) -> Result<Bytes, &'static str> {
        let read = async {
            let found = self.reader.find("acme", claim, true).await?;
            let range = range.start..range.end.min(found.length());
            Ok::<_, ReadError>(self.reader.read(&found, range).await?.bytes)
        };
        read.await.map_err(|error| error.as_str())
    }

    async fn get(&self, random: u64, position: u16) -> Result<Bytes, &'static str> {
        self.range(id(random).claim(position), 0..u64::MAX).await
    }

    /// Returns and resets the number of calls to each store.
    fn calls(&self) -> [usize; 2] {
        self.blobs.each_ref().map(|blob| blob.take_journal().len())
    }

    fn last_load(&self) -> String {
        self.events.lines().into_iter().rfind(|line| line.contains(r#"Load { store: "0""#)).unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_fails_over_and_skips_the_failed_store_until_its_cooldown_ends() {
    let rig = Rig::start(|_| {}).await;
    // A store that hangs must leave time for the next.
    rig.blobs[0].slow(MINUTE);
    assert_eq!((rig.put(1, &[b"a"]).await, rig.calls()), (Ok(()), [1, 1]));
    rig.blobs[0].slow(Duration::ZERO);
    assert_eq!((rig.put(2, &[b"b"]).await, rig.calls()), (Ok(()), [0, 1]));
    sleep(MINUTE / 2).await;
    assert_eq!((rig.put(3, &[b"c"]).await, rig.calls()), (Ok(()), [1, 0]));
    for (random, body) in [(1, "a"), (2, "b"), (3, "c")] {
        assert_eq!(rig.get(random, 0).await.unwrap(), body);
    }

    // Stores in cooldown are still tried when no other is left.
    rig.blobs.iter().for_each(|blob| blob.fail(down(BlobVerb::PutIfAbsent)));
    assert_eq!(rig.put(4, &[b"d"]).await.unwrap_err().as_str(), "transport");
    assert_eq!(rig.put(4, &[b"d"]).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_taken_id_is_reported_without_a_failover() {
    let rig = Rig::start(|_| {}).await;
    rig.blobs[0].plant(&key(1), "another pack");
    assert_eq!((rig.put(1, &[b"a"]).await, rig.calls()), (Err(BlobError::AlreadyExists), [1, 0]));
}

#[tokio::test(start_paused = true)]
async fn hash_placement_selects_the_home_and_reads_accept_both_layouts() {
    let rig = Rig::start(|settings| {
        (settings.placement, settings.key_layout) = (StorePlacement::Hash, KeyLayout::Sharded);
    })
    .await;
    for (random, blob) in [(10, &rig.blobs[0]), (11, &rig.blobs[1])] {
        rig.put(random, &[b"new"]).await.unwrap();
        assert_eq!(blob.keys(), [KeyLayout::Sharded.key("acme", id(random))]);
    }
    rig.calls();
    assert_eq!(rig.get(11, 0).await.unwrap(), "new");
    assert_eq!(rig.calls()[0], 0);
    rig.blobs[1].plant(&key(12), pack(12, &[b"old"]));
    assert_eq!(rig.get(12, 0).await.unwrap(), "old");
}

#[tokio::test(start_paused = true)]
async fn a_claim_is_not_found_only_if_every_store_responded() {
    let rig = Rig::start(|_| {}).await;
    assert_eq!((rig.get(1, 0).await, rig.calls()), (Err("not_found"), [2, 2]));
    for (error, code, calls) in [
        (BlobError::Forbidden("no".to_owned()), "store_forbidden", 1),
        (BlobError::Throttled { seconds: 9 }, "store_unavailable", 1),
        (BlobError::Transport("down".to_owned()), "store_unavailable", 2),
    ] {
        rig.blobs[0].heal();
        rig.blobs[0].fail(BlobFault::refuse(BlobVerb::GetRange, error).until_healed());
        assert_eq!((rig.get(1, 0).await, rig.calls()), (Err(code), [calls, 2]));
    }
    // The store that did not respond is in cooldown, so a pack in the other is found without it.
    rig.blobs[1].plant(&key(2), pack(2, &[b"b"]));
    assert_eq!((rig.get(2, 0).await.unwrap(), rig.calls()[0]), ("b".into(), 0));

    rig.blobs[0].heal();
    rig.blobs[0].plant(&key(3), pack(3, &[b"c"]));
    rig.blobs[0].fail(down(BlobVerb::GetRange));
    assert_eq!(rig.get(3, 0).await.unwrap(), "c", "one failure is retried");
}

#[tokio::test(start_paused = true)]
async fn a_store_that_hangs_delays_a_read_only_by_its_timeout() {
    let rig = Rig::start(|_| {}).await;
    rig.blobs[0].slow(MINUTE);
    rig.blobs[1].plant(&key(1), pack(1, &[b"a"]));
    assert_eq!(rig.get(1, 0).await.unwrap(), "a");
    let started = Instant::now();
    assert_eq!(rig.get(2, 0).await, Err("store_unavailable"));
    assert_eq!(started.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn concurrent_reads_are_shared_and_the_cache_expires() {
    let rig = Rig::start(|_| {}).await;
    rig.put(1, &[b"a", b"b"]).await.unwrap();
    rig.blobs[0].slow(Duration::from_millis(10));
    rig.calls();
    let all = join_all((0..50).map(|_| rig.get(1, 0))).await;
    assert!(all.iter().all(|read| *read == Ok("a".into())));
    // The index, the manifest in two reads, and the claim.
    assert_eq!(rig.calls(), [4, 0]);
    assert_eq!((rig.get(1, 0).await.unwrap(), rig.calls()), ("a".into(), [0, 0]));
    assert_eq!((rig.get(1, 1).await.unwrap(), rig.calls()), ("b".into(), [1, 0]));
    rig.blobs[0].lose(&key(1));
    sleep(MINUTE).await;
    assert_eq!(rig.get(1, 0).await, Err("not_found"));
}

#[tokio::test(start_paused = true)]
async fn the_cache_keeps_to_its_capacity() {
    let rig = Rig::start(|settings| settings.read.cache_bytes = 25_000).await;
    for random in 1..=3 {
        rig.put(random, &[&[7; 10_000]]).await.unwrap();
        rig.get(random, 0).await.unwrap();
    }
    rig.calls();
    assert_eq!((rig.get(3, 0).await.is_ok(), rig.calls()), (true, [0, 0]));
    assert_eq!((rig.get(1, 0).await.is_ok(), rig.calls()), (true, [4, 0]));
}

#[tokio::test(start_paused = true)]
async fn deleting_a_tenant_empties_every_store_and_the_cache() {
    let rig = Rig::start(|_| {}).await;
    rig.put(1, &[b"a"]).await.unwrap();
    rig.get(1, 0).await.unwrap();
    let other = KeyLayout::Flat.key("acme2", id(1));
    rig.blobs[1].page_names(2);
    rig.blobs[1].plant(&other, "kept");
    (2..7).for_each(|random| rig.blobs[1].plant(&KeyLayout::Sharded.key("acme", id(random)), "x"));

    rig.blobs[0].fail(down(BlobVerb::Delete));
    assert!(rig.stores.delete_tenant("acme").await.is_err());
    assert_eq!(rig.blobs[1].keys(), [other]);
    assert_eq!(rig.stores.delete_tenant("acme").await, Ok(1));
    assert_eq!(rig.get(1, 0).await, Err("not_found"));
}

#[tokio::test(start_paused = true)]
async fn no_corruption_of_a_pack_yields_wrong_bytes_or_a_missing_claim() {
    let rig = Rig::start(|settings| settings.read.cache_bytes = 0).await;
    let intact = pack(1, &[b"first", b"second"]);
    let flipped = (0..intact.len()).map(|at| {
        let mut bytes = intact.clone();
        bytes[at] ^= 0x10;
        bytes
    });
    let truncated = (0..intact.len()).map(|length| intact[..length].to_vec());
    for (case, bytes) in flipped.chain(truncated).enumerate() {
        rig.blobs[0].plant(&key(1), bytes);
        let read = rig.get(1, 1).await;
        assert!(
            read == Ok("second".into()) || read == Err("integrity_mismatch"),
            "{case}: {read:?}"
        );
    }
    rig.blobs[0].plant(&key(1), pack(2, &[b"first", b"second"]));
    assert_eq!(rig.get(1, 1).await, Err("integrity_mismatch"), "another pack under this key");
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_claim_fails_alone_and_is_served_if_the_check_is_off() {
    for (check, expected) in [
        (IntegrityCheck::Manifest, Err("integrity_mismatch")),
        (IntegrityCheck::Off, Ok(Bytes::from("girst"))),
    ] {
        let rig = Rig::start(|settings| settings.read.integrity_check = check).await;
        rig.put(1, &[b"first", b"second"]).await.unwrap();
        rig.blobs[0].damage(&key(1), 111);
        assert_eq!(rig.get(1, 0).await, expected);
        assert_eq!(rig.get(1, 1).await.unwrap(), "second");
        assert_eq!(rig.get(1, 2).await, Err("not_found"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_claim_is_read_in_steps_and_a_range_of_it_alone() {
    let rig = Rig::start(|_| {}).await;
    let large: Vec<u8> = b"0123456".repeat(4 << 20);
    let bodies: Vec<&[u8]> = std::iter::repeat_n(&b""[..], 600).chain([&large[..]]).collect();
    rig.put(1, &bodies).await.unwrap();
    assert_eq!(rig.get(1, 0).await.unwrap(), "");
    rig.calls();
    assert_eq!(rig.range(id(1).claim(600), 8..11).await.unwrap(), "123");
    assert!(rig.blobs[0].take_journal()[0].ends_with("+3"));
    // Four steps take longer than one deadline.
    rig.blobs[0].slow(Duration::from_secs(2));
    assert!(rig.get(1, 600).await.unwrap() == large);
}

#[tokio::test(start_paused = true)]
async fn reads_beyond_a_stores_limit_and_queue_are_overloaded() {
    let rig = Rig::start(|it| (it.read.max_inflight, it.read.queue_max) = (4, 2)).await;
    for random in 0..8 {
        rig.put(random, &[b"a"]).await.unwrap();
    }
    rig.blobs[0].slow(Duration::from_millis(100));
    let find = |random| rig.reader.find("acme", id(random).claim(0), false);
    let found = join_all((0..8).map(find)).await;
    let errors: Vec<_> = found.into_iter().filter_map(Result::err).collect();
    assert_eq!(errors, [ReadError::Overloaded, ReadError::Overloaded]);
    assert!(rig.last_load().contains("limit: 4, inflight: 0, queued: 0"));

    // Four throttles together halve the limit once, and two rounds of successes restore it.
    let throttled = BlobFault::refuse(BlobVerb::GetRange, BlobError::Throttled { seconds: 1 });
    rig.blobs[0].fail(throttled.times(4));
    join_all((10..14).map(find)).await;
    assert!(rig.last_load().contains("limit: 2,"), "{}", rig.last_load());
    for random in 10..13 {
        assert_eq!(find(random).await.unwrap_err(), ReadError::NotFound);
    }
    assert!(rig.last_load().contains("limit: 4,"), "{}", rig.last_load());
}

#[tokio::test(start_paused = true)]
async fn bytes_that_are_still_being_sent_count_against_the_memory_budget() {
    let rig = Rig::start(|settings| settings.read.max_memory_bytes = 1 << 20).await;
    let body = vec![1; 700_000];
    rig.put(1, &[&body, &body]).await.unwrap();
    let first = rig.reader.find("acme", id(1).claim(0), true).await.unwrap();
    let sending = rig.reader.read(&first, 0..first.length()).await.unwrap();
    assert_eq!(rig.get(1, 1).await.err(), Some("overloaded"));
    drop(sending);
    assert!(rig.get(1, 1).await.is_ok());
}
