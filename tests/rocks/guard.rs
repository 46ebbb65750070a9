//! The checks before and after RocksDB opens a store: the seal and the WAL tail. The tests corrupt files that real RocksDB
//! has written.

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};

use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::model::keys::{META_NEXT_SEQ, META_SYNCED_THROUGH, read_u64, u64_value};
use ankusa_actors::ports::{Engine, Kv, Lane, OpenReport};
use ankusa_node::rocks::{RocksEngine, RocksOptions};
use tempfile::TempDir;

/// The way in which the previous process ended.
#[derive(Clone, Copy, Debug, PartialEq)]
enum End {
    Closed,
    Killed,
}

struct Store {
    engine: RocksEngine,
    _dir: TempDir,
}

impl Store {
    /// Creates a store whose WAL holds a one-hook group for each element, which is the synced mark that the group records.
    async fn of(synced_through: &[u64], end: End) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let engine = RocksEngine::new(dir.path().join("store"), RocksOptions::default());
        let store = Self { engine, _dir: dir };
        let kv = store.engine.open().await.unwrap();
        for (n, synced) in synced_through.iter().enumerate() {
            store.group(&*kv, n as u64 + 1, *synced).await;
        }
        store.end(kv, end).await;
        store
    }

    async fn group(&self, kv: &dyn Kv, seq: u64, synced_through: u64) {
        let mut batch = Batch::default();
        batch.put(Cf::Hooks, &seq.to_be_bytes(), &[b'v'; 200]);
        batch.put(Cf::Default, META_NEXT_SEQ, &u64_value(seq + 1));
        batch.put(Cf::Default, META_SYNCED_THROUGH, &u64_value(synced_through));
        kv.apply(batch, Lane::Commit).await.unwrap();
        kv.sync().await.unwrap();
    }

    async fn end(&self, kv: Box<dyn Kv>, end: End) {
        match end {
            End::Closed => self.engine.close(kv).await,
            End::Killed => drop(kv),
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.engine.path().join(name)
    }

    /// The sorted names of the store's files that have this prefix and suffix.
    fn names(&self, begin: &str, end: &str) -> Vec<String> {
        let entries = fs::read_dir(self.engine.path()).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<_> =
            names.filter(|name| name.starts_with(begin) && name.ends_with(end)).collect();
        names.sort();
        names
    }

    fn wal(&self) -> PathBuf {
        self.path(&self.names("", ".log").pop().unwrap())
    }

    fn manifest(&self) -> PathBuf {
        self.path(fs::read_to_string(self.path("CURRENT")).unwrap().trim_end())
    }

    /// The name and contents of every file except RocksDB's info logs and `LOCK`.
    fn contents(&self) -> Vec<(String, Vec<u8>)> {
        let names = self.names("", "").into_iter();
        let names = names.filter(|name| !name.starts_with("LOG") && name != "LOCK");
        let files = names.filter(|name| self.path(name).is_file());
        files.map(|name| (name.clone(), fs::read(self.path(&name)).unwrap())).collect()
    }

    /// Asserts that the open fails as corrupt and changes no file. Returns the reason.
    async fn refusal(&self) -> String {
        let before = self.contents();
        let refused = match self.engine.open().await {
            Ok(_kv) => panic!("the store opened"),
            Err(refused) => refused,
        };
        assert_eq!((refused.class, &*refused.path), (FailureClass::Corruption, self.engine.path()));
        assert!(self.contents() == before, "a refusal changed the store");
        refused.detail.replace(&format!("{}/", self.engine.path().display()), "")
    }

    /// Opens the store and returns the stored seqs, the next seq and the open report.
    async fn opened(&self) -> (Vec<u64>, u64, OpenReport) {
        let kv = self.engine.open().await.unwrap();
        let mut seqs = Vec::new();
        for seq in 1..100_u64 {
            if kv.get(Cf::Hooks, &seq.to_be_bytes()).unwrap().is_some() {
                seqs.push(seq);
            }
        }
        let next = kv.get(Cf::Default, META_NEXT_SEQ).unwrap();
        let next_seq = next.map_or(1, |next| read_u64(&next).unwrap());
        drop(kv);
        (seqs, next_seq, self.engine.last_open())
    }
}

/// Changes the bytes of a file.
fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// The offset of each record in a WAL or manifest file. Assumes that no record is longer than a block.
fn records(path: &Path) -> Vec<usize> {
    let bytes = fs::read(path).unwrap();
    let mut starts = Vec::new();
    let mut at = 0;
    while at + 7 <= bytes.len() {
        starts.push(at);
        at += 7 + usize::from(u16::from_le_bytes([bytes[at + 4], bytes[at + 5]]));
    }
    starts
}

#[tokio::test]
async fn a_store_is_sealed_by_its_open_and_again_by_its_close() {
    let store = Store::of(&[0, 1], End::Killed).await;
    let seal = || fs::read_to_string(store.path("SEAL")).unwrap();
    let manifest = store.manifest();
    let named = format!("manifest {}\n", manifest.file_name().unwrap().to_str().unwrap());
    assert!(seal().contains(&named), "{}", seal());
    assert!(seal().contains("next_seq 1\n") && !seal().contains("closed"), "{}", seal());
    let (seqs, next_seq, report) = store.opened().await;
    assert_eq!((seqs, next_seq, report), (vec![1, 2], 3, OpenReport::default()));
    let kv = store.engine.open().await.unwrap();
    store.group(&*kv, 3, 2).await;
    store.end(kv, End::Closed).await;
    let said = seal();
    for line in
        ["next_seq 4\n", "rows.hooks 1\n", "rows.default 2\n", "rows.index 0\n", "closed cleanly\n"]
    {
        assert!(said.contains(line), "{line} in {said}");
    }
    let (seqs, next_seq, report) = store.opened().await;
    assert_eq!((seqs, next_seq), (vec![1, 2, 3], 4));
    assert_eq!(report, OpenReport { closed_cleanly: true, cut: None });
    // The previous open was not followed by a clean close.
    assert!(!store.opened().await.2.closed_cleanly);
    assert_eq!(store.names("SEAL", ""), ["SEAL"]);
}

#[tokio::test]
async fn a_store_without_a_seal_opens_and_gets_one() {
    let store = Store::of(&[0, 1], End::Killed).await;
    fs::remove_file(store.path("SEAL")).unwrap();
    assert_eq!(store.opened().await.0, [1, 2]);
    assert!(store.path("SEAL").exists());
}

#[tokio::test]
async fn a_damaged_seal_refuses_and_says_the_way_out() {
    let store = Store::of(&[0, 1], End::Closed).await;
    edit(&store.path("SEAL"), |bytes| bytes[20] ^= 1);
    let why = store.refusal().await;
    assert!(why.starts_with("SEAL is corrupt") && why.contains("remove the file SEAL"), "{why}");
    fs::remove_file(store.path("SEAL")).unwrap();
    assert_eq!(store.opened().await.0, [1, 2]);
}

#[tokio::test]
async fn no_flipped_bit_of_a_sealed_manifest_is_opened() {
    for end in [End::Closed, End::Killed] {
        let store = Store::of(&[0, 1], end).await;
        let manifest = store.manifest();
        let whole = fs::read(&manifest).unwrap();
        // Flip a bit in every byte of each record header, and in every 17th byte of the file.
        let starts = records(&manifest);
        let headers = starts.iter().flat_map(|start| (0..7).map(move |byte| start + byte));
        for (n, byte) in headers.chain((0..whole.len()).step_by(17)).enumerate() {
            edit(&manifest, |bytes| bytes[byte] ^= 1 << (n % 8));
            let why = store.refusal().await;
            assert!(why.contains("are not those that were sealed"), "byte {byte}: {why}");
            fs::write(&manifest, &whole).unwrap();
        }
        for len in [0, 1, whole.len() - 1] {
            fs::write(&manifest, &whole[..len]).unwrap();
            let why = store.refusal().await;
            assert!(why.contains("bytes of the"), "{len} bytes: {why}");
        }
        fs::write(&manifest, &whole).unwrap();
        assert_eq!(store.opened().await.0, [1, 2]);
    }
}

#[tokio::test]
async fn a_manifest_without_a_seal_that_has_whole_records_behind_its_damage_is_refused() {
    let store = Store::of(&[0, 1], End::Killed).await;
    fs::remove_file(store.path("SEAL")).unwrap();
    let manifest = store.manifest();
    let whole = fs::read(&manifest).unwrap();
    let starts = records(&manifest);
    for (n, start) in starts.iter().enumerate().take(starts.len() - 1) {
        for byte in 0..7 {
            edit(&manifest, |bytes| bytes[start + byte] ^= 1 << (n % 8));
            let why = store.refusal().await;
            assert!(why.ends_with("later records are intact"), "{start}+{byte}: {why}");
            fs::write(&manifest, &whole).unwrap();
        }
    }
    assert_eq!(store.opened().await.0, [1, 2]);
}

#[tokio::test]
async fn what_an_interrupted_open_leaves_is_opened() {
    let store = Store::of(&[0, 1], End::Closed).await;
    let seal = fs::read(store.path("SEAL")).unwrap();
    assert_eq!(store.opened().await.0, [1, 2]);
    // Simulate a power loss after the new manifest is written and before the new seal is. The sealed manifest is gone.
    fs::write(store.path("SEAL"), &seal).unwrap();
    let (seqs, next_seq, report) = store.opened().await;
    // The seal's record of a clean close is stale, because the store has been written since.
    assert_eq!((seqs, next_seq, report.closed_cleanly), (vec![1, 2], 3, false));
    // A temporary seal that was never renamed.
    fs::write(store.path("SEAL.tmp"), b"half a se").unwrap();
    assert_eq!(store.opened().await.0, [1, 2]);
}

#[tokio::test]
async fn an_older_manifest_or_a_lower_next_seq_than_the_sealed_one_is_refused() {
    let old = Store::of(&[0, 1], End::Killed).await;
    let new = Store::of(&[0, 1], End::Killed).await;
    for _ in 0..3 {
        new.opened().await;
    }
    // The files of the older database under the newer one's seal.
    fs::copy(new.path("SEAL"), old.path("SEAL")).unwrap();
    let why = old.refusal().await;
    assert!(why.contains("which is newer"), "{why}");
    // An empty database, opened often enough that its manifest is newer than the sealed one.
    let empty = Store::of(&[], End::Killed).await;
    for _ in 0..6 {
        empty.opened().await;
    }
    fs::copy(new.path("SEAL"), empty.path("SEAL")).unwrap();
    let Err(refused) = empty.engine.open().await else { panic!("the store opened") };
    let why = "the next seq is 1, and it was 3 before: hooks are missing";
    assert_eq!((refused.class, &*refused.detail), (FailureClass::Corruption, why));
}

#[tokio::test]
async fn a_database_that_has_lost_its_current_is_no_new_store() {
    let store = Store::of(&[0], End::Closed).await;
    for name in store.names("", "") {
        if name != "SEAL" {
            fs::remove_file(store.path(&name)).unwrap();
        }
    }
    let why = store.refusal().await;
    assert!(why.starts_with("CURRENT is missing, but SEAL names MANIFEST-0"), "{why}");
    let store = Store::of(&[0], End::Closed).await;
    fs::write(store.path("CURRENT"), b"MANIFEST-00000x\n").unwrap();
    assert_eq!(store.refusal().await, "CURRENT is corrupt: it names no manifest");
}

#[tokio::test]
async fn a_log_that_was_closed_cleanly_and_ends_early_is_refused() {
    let store = Store::of(&[0, 1, 2], End::Closed).await;
    let wal = store.wal();
    let whole = fs::read(&wal).unwrap();
    let starts = records(&wal);
    // Includes truncation at a record boundary, which looks like a valid WAL without the seal.
    for len in [starts[2], starts[2] + 3, whole.len() - 1] {
        fs::write(&wal, &whole[..len]).unwrap();
        let why = store.refusal().await;
        assert!(why.contains("when the store was closed"), "{len} bytes: {why}");
    }
    let size = whole.len();
    edit(&wal, |bytes| bytes.clone_from(&whole));
    edit(&wal, |bytes| bytes[size - 1] ^= 1);
    assert!(store.refusal().await.contains("the store was closed cleanly"));
    fs::write(&wal, &whole).unwrap();
    assert_eq!(store.opened().await.0, [1, 2, 3]);
}

#[tokio::test]
async fn a_torn_tail_is_dropped_without_a_word() {
    let store = Store::of(&[0, 1, 2], End::Killed).await;
    let wal = OpenOptions::new().write(true).open(store.wal()).unwrap();
    wal.set_len(wal.metadata().unwrap().len() - 5).unwrap();
    assert_eq!(store.opened().await, (vec![1, 2], 3, OpenReport::default()));
    assert_eq!(store.names("cut-", ""), Vec::<String>::new());
}

#[tokio::test]
async fn pages_that_were_written_out_of_order_are_cut_off_kept_and_told() {
    // Four groups, none of which records that an earlier one was synced.
    let store = Store::of(&[0, 0, 0, 0], End::Killed).await;
    let (wal, starts) = (store.wal(), records(&store.wal()));
    let file = wal.file_name().unwrap().to_str().unwrap().to_owned();
    edit(&wal, |bytes| bytes[starts[1]..starts[2]].fill(0));
    let damaged = fs::read(&wal).unwrap();
    let (seqs, next_seq, report) = store.opened().await;
    assert_eq!((seqs, next_seq), (vec![1], 2));
    let cut = report.cut.expect("something was cut");
    assert_eq!((&cut.file, cut.at_byte, cut.records), (&file, starts[1] as u64, 2));
    assert_eq!(cut.bytes, (damaged.len() - starts[1]) as u64);
    assert!(fs::read(cut.kept_in.join(&file)).unwrap() == damaged);
    for name in ["CURRENT", "SEAL"] {
        assert!(cut.kept_in.join(name).exists(), "{name}");
    }
    // The next open finds nothing more to truncate.
    assert_eq!(store.opened().await, (vec![1], 2, OpenReport::default()));
}

#[tokio::test]
async fn rot_in_what_was_synced_is_refused_with_the_seqs() {
    let store = Store::of(&[0, 1, 2, 3], End::Killed).await;
    let (wal, starts) = (store.wal(), records(&store.wal()));
    let whole = fs::read(&wal).unwrap();
    let file = wal.file_name().unwrap().to_str().unwrap().to_owned();
    for (n, range) in starts.windows(2).enumerate().take(3) {
        for byte in (range[0]..range[1]).step_by(5).chain(range[0]..range[0] + 7) {
            edit(&wal, |bytes| bytes[byte] ^= 1 << (byte % 8));
            let why = store.refusal().await;
            let begins = format!("{file} is corrupt at byte {}", range[0]);
            let ends = format!("acked hooks with seqs {} to 3 are corrupt", n + 1);
            assert!(why.starts_with(&begins) && why.ends_with(&ends), "byte {byte}: {why}");
            fs::write(&wal, &whole).unwrap();
        }
    }
    assert_eq!(store.opened().await.0, [1, 2, 3, 4]);
}

#[tokio::test]
async fn a_type_of_a_recycled_file_never_keeps_an_open_waiting() {
    for kind in [5_u8, 6, 7, 8, 11, 131] {
        let store = Store::of(&[0, 1, 2, 3], End::Killed).await;
        let (wal, starts) = (store.wal(), records(&store.wal()));
        edit(&wal, |bytes| bytes[starts[1] + 6] = kind);
        assert!(store.refusal().await.ends_with("acked hooks with seqs 2 to 3 are corrupt"));
        // In the last record, the same corruption could come from a power loss.
        let store = Store::of(&[0, 1, 2, 3], End::Killed).await;
        edit(&store.wal(), |bytes| bytes[starts[3] + 6] = kind);
        let (seqs, next_seq, report) = store.opened().await;
        assert_eq!((seqs, next_seq), (vec![1, 2, 3], 4));
        assert_eq!(report.cut.expect("something was cut").at_byte, starts[3] as u64);
    }
}

#[tokio::test]
async fn logs_that_are_in_tables_already_may_be_damaged() {
    let store = Store::of(&[0, 1], End::Killed).await;
    let older = (store.wal(), fs::read(store.wal()).unwrap());
    store.opened().await;
    // The open flushed and deleted this WAL file, but a power loss could have left it in place.
    fs::write(&older.0, &older.1[..older.1.len() / 2]).unwrap();
    assert_eq!(store.opened().await.0, [1, 2]);
}

#[tokio::test]
async fn a_scrub_names_the_damaged_file_and_goes_on_behind_it() {
    let store = Store::of(&[0, 1, 2], End::Killed).await;
    // The open flushes the WAL to SST files. A second write and open create a second SST file of hooks.
    let kv = store.engine.open().await.unwrap();
    store.group(&*kv, 4, 3).await;
    store.end(kv, End::Killed).await;
    store.opened().await;
    let kv = store.engine.open().await.unwrap();
    let whole = kv.verify(Cf::Hooks, Vec::new(), u64::MAX).await.unwrap();
    assert_eq!((whole.rows, whole.next, whole.damage), (4, None, None));
    let first = kv.verify(Cf::Hooks, Vec::new(), 1).await.unwrap();
    assert_eq!(first.rows, 1);
    let rest = kv.verify(Cf::Hooks, first.next.unwrap(), u64::MAX).await.unwrap();
    assert_eq!(rest.rows, 3);
    store.end(kv, End::Killed).await;

    // Find the SST file of the first three hooks. Its first block is at the start of the file.
    let tables = store.names("", ".sst");
    let hooks_of = |name: &&String| {
        let bytes = fs::read(store.path(name)).unwrap();
        bytes.windows(5).any(|window| window == b"hooks")
    };
    let first = tables.iter().find(hooks_of).unwrap();
    edit(&store.path(first), |bytes| bytes[10] ^= 1);
    let kv = store.engine.open().await.unwrap();
    let met = kv.verify(Cf::Hooks, Vec::new(), u64::MAX).await.unwrap();
    let damage = met.damage.expect("it is damaged");
    assert_eq!(damage.file.as_ref(), Some(first), "{}", damage.detail);
    let rest = kv.verify(Cf::Hooks, met.next.expect("there is more"), u64::MAX).await.unwrap();
    assert_eq!((rest.rows, rest.next, rest.damage), (1, None, None));
}

#[tokio::test]
async fn nothing_says_that_a_store_is_closed_while_it_is_being_opened() {
    let store = Store::of(&[0, 1], End::Killed).await;
    let kv = store.engine.open().await.unwrap();
    store.end(kv, End::Closed).await;
    let closed = fs::read_to_string(store.path("SEAL")).unwrap();
    assert!(closed.contains("closed cleanly\n"), "{closed}");
    // The guard's checks pass, and then RocksDB's own open fails.
    let table = store.path(store.names("", ".sst").first().unwrap());
    let bytes = fs::read(&table).unwrap();
    fs::remove_file(&table).unwrap();
    assert!(store.engine.open().await.is_err());
    let seal = fs::read_to_string(store.path("SEAL")).unwrap();
    assert!(!seal.contains("closed"), "{seal}");
    fs::write(&table, bytes).unwrap();
    assert_eq!(store.opened().await, (vec![1, 2], 3, OpenReport::default()));
}

#[tokio::test]
async fn wrong_row_counts_fail_every_open_until_the_seal_is_removed() {
    let store = Store::of(&[0, 1], End::Closed).await;
    // Same length and valid checksums, but the first group's hook is now a row of `deliveries`.
    edit(&store.wal(), |bytes| {
        let end = 7 + usize::from(u16::from_le_bytes([bytes[4], bytes[5]]));
        assert_eq!(bytes[19..21], [0x05, 1], "a put into column family 1");
        bytes[20] = 2;
        let checksum = crc32c::crc32c(&bytes[6..end]).rotate_right(15).wrapping_add(0xa282_ead8);
        bytes[..4].copy_from_slice(&checksum.to_le_bytes());
    });
    for attempt in 1..=3 {
        let Err(refused) = store.engine.open().await else { panic!("open {attempt} succeeded") };
        assert!(refused.detail.starts_with("deliveries has 1 rows, and it had 0"), "{refused}");
    }
    fs::remove_file(store.path("SEAL")).unwrap();
    assert_eq!(store.opened().await.0, [2]);
}
