//! A store whose files a test controls: it is flushed and compacted only on request.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use ankusa_actors::model::batch::Change;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::delivery::{DeliveryRow, RowState};
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::ids::{HookId, Seq, TenantOrd};
use ankusa_actors::model::invariants::{self, Dump};
use ankusa_actors::model::keys::{
    DedupeKey, DedupeValue, DueKey, DueKind, DueValue, Held, HookKey, META_NEXT_SEQ, read_u64,
};
use ankusa_actors::model::ops::{Claimed, FencedHook, FencedRow, NewHook, Ops, stored_size};
use ankusa_actors::model::quarantine::Summary;
use ankusa_actors::model::value_version::ValueVersion::V0;
use ankusa_node::rocks::{HookState, RocksOptions, SalvageReport, StoreReader};
use bytes::Bytes;
use rocksdb::{
    BottommostLevelCompaction, ColumnFamilyDescriptor, CompactOptions, DB, IteratorMode, Options,
    WriteBatch,
};
use sha2::{Digest, Sha256};
use tempfile::TempDir;

const TENANT: TenantOrd = TenantOrd::FIRST;
const SINKS: [u16; 2] = [0, 1];
const MODULES: [&str; 2] = ["Elixir.Ankusa.Sink.Http", "Elixir.Ankusa.Sink.Log"];
const EXPIRES_AT_MS: u64 = u64::MAX / 2;

/// Hooks arrive a minute apart.
const fn time_of(seq: u64) -> u64 {
    1_700_000_000_000 + seq * 60_000
}

/// Every tenth hook is large enough for a blob file, and hook 3 spans several WAL blocks.
pub fn envelope(seq: u64) -> Envelope {
    let repeats = match seq {
        3 => 2_200,
        _ if seq.is_multiple_of(10) => 160,
        _ => 4,
    };
    Envelope {
        id: HookId::v7(time_of(seq), seq.into()),
        source_id: "demo".to_owned(),
        tenant_id: None,
        received_at_ms: time_of(seq),
        method: "POST".to_owned(),
        path: "/webhooks/demo".to_owned(),
        query: None,
        headers: Vec::new(),
        content_type: None,
        body: Sha256::digest(seq.to_be_bytes()).repeat(repeats).into(),
        dedupe_key: Some(seq.to_string().into()),
        verification: None,
    }
}

pub fn dedupe_key(key: &str) -> DedupeKey<'_> {
    DedupeKey::new("default", "demo", key.as_bytes()).unwrap()
}

fn size_of(seq: u64) -> u32 {
    stored_size(&envelope(seq).encode(V0))
}

fn row(seq: u64, sink: u16) -> DeliveryRow {
    DeliveryRow::pending(MODULES[usize::from(sink)], "demo", size_of(seq), time_of(seq))
}

fn open(path: &Path) -> DB {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    let family = |cf: Cf| {
        let mut options = RocksOptions::default().of_family(cf);
        options.set_disable_auto_compactions(true);
        ColumnFamilyDescriptor::new(cf.name(), options)
    };
    DB::open_cf_descriptors(&options, path, Cf::ALL.map(family)).unwrap()
}

/// Writes the same batches as a node.
pub struct Builder {
    db: DB,
    store: Store,
}

impl Builder {
    pub fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let db = open(directory.path());
        let (live, fenced, tables) = (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
        let builder = Self { db, store: Store { directory, next_seq: 1, live, fenced, tables } };
        builder.write(|ops| {
            ops.stamp_format();
            ops.new_tenant(TENANT, "default", TenantOrd(2));
            ops.batch_mut().put(Cf::Default, b"s:acme\0orders", b"{}");
            ops.batch_mut().put(Cf::Default, b"R:all", b"{}");
        });
        builder.flush(&Cf::ALL);
        builder
    }

    pub fn write(&self, change: impl FnOnce(&mut Ops)) {
        let (mut ops, mut rows) = (Ops::default(), WriteBatch::default());
        change(&mut ops);
        let family = |cf: Cf| self.db.cf_handle(cf.name()).unwrap();
        for change in ops.finish().changes() {
            match change {
                Change::Put { cf, key, value } => rows.put_cf(family(cf), key, value),
                Change::Delete { cf, key } => rows.delete_cf(family(cf), key),
                Change::Merge { cf, key, operand } => rows.merge_cf(family(cf), key, operand),
            }
        }
        self.db.write(rows).unwrap();
    }

    /// Commits one group, after all earlier groups were synced. Returns its bytes in the WAL.
    pub fn commit(&mut self, hooks: u64) -> std::ops::Range<usize> {
        let (start, first) = (self.wal_bytes(), self.store.next_seq);
        self.store.next_seq += hooks;
        self.store.live.extend(first..first + hooks);
        self.write(|ops| {
            for seq in first..first + hooks {
                let (hook, rows) =
                    (envelope(seq), SINKS.map(|sink| (sink, row(seq, sink).encode(V0))));
                let (at_ms, value) = (time_of(seq), hook.encode(V0).into());
                ops.commit_hook(NewHook {
                    seq: Seq(seq),
                    tenant: TENANT,
                    at_ms,
                    value,
                    rows: &rows,
                    archive: true,
                });
                let value = DedupeValue { expires_at_ms: EXPIRES_AT_MS, original: hook.id };
                ops.take_key(TENANT, dedupe_key(&seq.to_string()), value, Held::Nothing);
            }
            ops.set_next_seq(Seq(first + hooks));
            ops.set_synced_through(Seq(first - 1));
        });
        start..self.wal_bytes()
    }

    /// Records that every hook is synced.
    pub fn note_synced(&self) {
        self.write(|ops| ops.set_synced_through(Seq(self.store.next_seq - 1)));
    }

    /// Rolls back the last hook. Returns the bytes of the deleting record in the WAL.
    pub fn fence_last(&mut self) -> std::ops::Range<usize> {
        let seq = self.store.live.pop_last().unwrap();
        self.store.fenced.insert(seq);
        self.write(|ops| ops.set_synced_through(Seq(seq - 1)));
        let start = self.wal_bytes();
        self.write(|ops| {
            let rows = SINKS.map(|sink| FencedRow { sink, at_ms: time_of(seq), lane: None });
            let size = size_of(seq);
            ops.fence_hook(&FencedHook {
                seq: Seq(seq),
                tenant: TENANT,
                size,
                rows: &rows,
                archive: true,
            });
            ops.end_key(Some(TENANT), dedupe_key(&seq.to_string()), EXPIRES_AT_MS);
        });
        start..self.wal_bytes()
    }

    fn claim(ops: &mut Ops, seq: u64, sink: u16) -> Claimed {
        let due = DueKey { tenant: TENANT, at_ms: time_of(seq), seq: Seq(seq), sink };
        ops.claim(&due, DueValue { size: size_of(seq), kind: DueKind::First })
    }

    /// Delivers, archives and deletes a hook.
    pub fn finish(&mut self, seq: u64) {
        self.store.live.remove(&seq);
        self.write(|ops| {
            let mut cleared = vec![ops.clear_archive(Seq(seq), TENANT)];
            for sink in SINKS {
                let claimed = Self::claim(ops, seq, sink);
                cleared.push(ops.delivered(&claimed));
            }
            ops.reclaim(Seq(seq), cleared, false);
        });
    }

    pub fn dead_letter(&self, seq: u64) {
        self.write(|ops| {
            let (claimed, dead) =
                (Self::claim(ops, seq, 0), DeliveryRow { state: RowState::Dead, ..row(seq, 0) });
            ops.dead(&claimed, &dead.encode(V0), dead.at_ms, "demo", envelope(seq).id.as_str());
        });
    }

    pub fn quarantine(&self, n: u64) {
        let Envelope { id, source_id, tenant_id, received_at_ms, .. } = envelope(n);
        let summary = Summary {
            id: id.to_string(),
            source_id,
            tenant_id,
            received_at_ms,
            reason: "no_match",
        };
        let value = Bytes::from(envelope(n).encode(V0));
        self.write(|ops| {
            summary.key().put(&summary.encode(value.len()).0, value.clone(), ops.batch_mut())
        });
    }

    /// Writes tables, and starts a new WAL file.
    pub fn flush(&self, families: &[Cf]) {
        for cf in families {
            self.db.flush_cf(self.db.cf_handle(cf.name()).unwrap()).unwrap();
        }
    }

    /// Rewrites all tables, which drops tombstones, resets sequence numbers and compresses hooks with zstd.
    pub fn compact(&self) {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        for cf in Cf::ALL {
            let family = self.db.cf_handle(cf.name()).unwrap();
            self.db.compact_range_cf_opt(family, None::<&[u8]>, None::<&[u8]>, &options);
        }
    }

    pub fn files(&self, suffix: &str) -> Vec<PathBuf> {
        self.store.files(suffix)
    }

    fn wal_bytes(&self) -> usize {
        fs::read(self.files(".log").pop().unwrap()).unwrap().len()
    }

    /// Closes the database without a flush.
    pub fn close(self) -> Store {
        let Self { db, mut store } = self;
        for file in db.live_files().unwrap() {
            let path = store.path().join(file.name.trim_start_matches('/'));
            store.tables.insert(path, file.column_family_name);
        }
        store
    }
}

/// A closed store, and the truth about its hooks.
pub struct Store {
    directory: TempDir,
    next_seq: u64,
    pub live: BTreeSet<u64>,
    fenced: BTreeSet<u64>,
    /// The column family of each table.
    pub tables: BTreeMap<PathBuf, String>,
}

pub type Rows = BTreeMap<(Cf, Vec<u8>), Vec<u8>>;

impl Store {
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    pub fn files(&self, suffix: &str) -> Vec<PathBuf> {
        let paths = fs::read_dir(self.path()).unwrap().map(|entry| entry.unwrap().path());
        let mut paths: Vec<_> =
            paths.filter(|path| path.to_str().unwrap().ends_with(suffix)).collect();
        paths.sort();
        paths
    }

    /// Runs `check` while the file has other contents, or is missing.
    pub fn with_file<T>(&self, path: &Path, bytes: Option<&[u8]>, check: impl FnOnce() -> T) -> T {
        let original = fs::read(path).unwrap();
        match bytes {
            Some(bytes) => fs::write(path, bytes).unwrap(),
            None => fs::remove_file(path).unwrap(),
        }
        let result = check();
        fs::write(path, original).unwrap();
        result
    }

    pub fn with_flip<T>(&self, path: &Path, at: usize, check: impl FnOnce() -> T) -> T {
        let mut bytes = fs::read(path).unwrap();
        bytes[at] ^= 1 << (at % 8);
        self.with_file(path, Some(&bytes), check)
    }

    /// Lists the hooks, and checks what must hold after any damage.
    pub fn inspect(&self, case: &str) -> SalvageReport {
        let mut listed = BTreeMap::new();
        let report = StoreReader::open(self.path()).unwrap().list(|hook, seq, state| {
            if let Some(Seq(seq)) = seq {
                assert!(*hook == envelope(seq), "{case}: hook {seq} has changed");
                listed.insert(seq, state);
            }
            Ok(())
        });
        let report = report.unwrap();
        for seq in &self.live {
            let is_reported = report.lost.contains(*seq) || report.possibly_lost.contains(*seq);
            assert_ne!(listed.contains_key(seq), is_reported, "{case}: hook {seq} in {report:?}");
        }
        for seq in &self.fenced {
            let state = listed.get(seq);
            assert!(
                matches!(state, None | Some(HookState::Undecided)),
                "{case}: fenced hook {seq}"
            );
        }
        assert!(report.next_seq >= self.next_seq, "{case}: {report:?}");
        report
    }

    /// Builds a new store, checks its invariants and that it matches the report, and returns its rows.
    pub fn salvage(&self, keep_undecided: bool, case: &str) -> Rows {
        let to = tempfile::tempdir().unwrap();
        let reader = StoreReader::open(self.path()).unwrap();
        let report = reader.salvage(to.path(), RocksOptions::default(), keep_undecided).unwrap();
        let rows = rows_of(to.path());
        let dump = Dump::from_rows(rows.iter().map(|((cf, key), value)| (*cf, key, value)));
        assert_eq!(invariants::check(&dump), [], "{case}");
        assert_eq!(seqs(&rows).len() as u64, report.hooks, "{case}");
        assert_eq!(read_u64(&rows[&(Cf::Default, META_NEXT_SEQ.to_vec())]), Some(report.next_seq));
        assert!(keep_undecided || seqs(&rows).is_disjoint(&self.fenced), "{case}");
        // A retry of a hook that the new store lacks must not be taken for a duplicate.
        for seq in self.live.union(&self.fenced).filter(|seq| !has_hook(&rows, **seq)) {
            assert!(!has_dedupe_key(&rows, *seq), "{case}: the dedupe key of hook {seq}");
        }
        rows
    }
}

pub fn rows_of(store: &Path) -> Rows {
    let (db, mut rows) = (open(store), Rows::new());
    for cf in Cf::ALL {
        let all = db.iterator_cf(db.cf_handle(cf.name()).unwrap(), IteratorMode::Start);
        rows.extend(all.map(Result::unwrap).map(|(key, value)| ((cf, key.into()), value.into())));
    }
    rows
}

pub fn seqs(rows: &Rows) -> BTreeSet<u64> {
    let hooks = rows.keys().filter(|(cf, _)| *cf == Cf::Hooks);
    hooks.map(|(_, key)| HookKey::decode(key).unwrap().0.0).collect()
}

fn has_hook(rows: &Rows, seq: u64) -> bool {
    rows.contains_key(&(Cf::Hooks, seq.to_be_bytes().to_vec()))
}

pub fn has_dedupe_key(rows: &Rows, seq: u64) -> bool {
    rows.contains_key(&(Cf::Index, dedupe_key(&seq.to_string()).encode()))
}
