//! Migrations and the 0.3 import, on fixtures that Erlang builds.

#[path = "../../../tests/fixtures/older_stores.rs"]
mod older_stores;

use std::collections::BTreeMap;
use std::io::Cursor;
use std::sync::Arc;

use ankusa_actors::migrate::import::{Artifact, Import, ImportError, Imported, LegacyFile};
use ankusa_actors::migrate::{self, ConfiguredSinks, Migrated, Step};
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::delivery::{DeliveryRow, RowState};
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::model::ids::TenantOrd;
use ankusa_actors::model::invariants::{self, Dump};
use ankusa_actors::model::keys::{
    DeadKey, DeadValue, DeliveryKey, DueKey, LaneMemberKey, is_sentinel, u64_value,
};
use ankusa_actors::model::ordering::lane;
use ankusa_actors::ports::Engine;
use ankusa_actors::ports::sim::{Fault, SimDisk, SimEngine, SimOp};
use ankusa_actors::store::{BootError, recount_offline};
use serde_json::{Value, json};

use crate::common::EPOCH_MS;

/// Enough for two pages of due keys and of dedupe keys.
const HOOKS: u64 = 660;

type Rows = Vec<(Cf, Vec<u8>, Vec<u8>)>;
type Files = BTreeMap<String, Vec<u8>>;

async fn apply(disk: &Arc<SimDisk>, batches: Vec<Batch>) {
    let engine = SimEngine::on(disk);
    let kv = engine.open().await.unwrap();
    for batch in batches {
        migrate::write(&*kv, batch).await.unwrap();
    }
    engine.close(kv).await;
}

async fn disk_with(rows: &Rows) -> Arc<SimDisk> {
    let (disk, mut batch) = (SimDisk::empty(), Batch::default());
    rows.iter().for_each(|(cf, key, value)| batch.put(*cf, key, value));
    apply(&disk, vec![batch]).await;
    disk
}

/// Configures the source `demo`.
fn demo(sinks: Value) -> Arc<ConfiguredSinks> {
    Arc::new([("demo".to_owned(), serde_json::from_value(sinks).unwrap())].into())
}

fn ordered() -> Value {
    json!({"type": "http", "url": "", "ordered": {"by": {"header": "x-order"}}})
}

async fn run(disk: &Arc<SimDisk>, sinks: &Arc<ConfiguredSinks>) -> Result<Migrated, BootError> {
    let engine = SimEngine::on(disk);
    let kv = engine.open().await.unwrap();
    let migrated = migrate::run(&*kv, sinks).await;
    engine.close(kv).await;
    migrated
}

/// Returns the durable rows without sentinels, after checking the invariants.
fn sound_rows(disk: &SimDisk) -> Rows {
    let of = |cf| disk.durable_rows(cf).into_iter().map(move |(key, value)| (cf, key, value));
    let mut rows: Rows = Cf::ALL.into_iter().flat_map(of).collect();
    rows.retain(|(cf, key, value)| !is_sentinel(*cf, key, value));
    assert_eq!(invariants::check(&Dump::from_rows(rows.clone())), []);
    rows
}

fn assert_same(rows: &Rows, expected: &Rows, case: impl std::fmt::Display) {
    let difference = rows.iter().zip(expected).find(|(row, expected)| row != expected);
    assert_eq!((difference, rows.len()), (None, expected.len()), "{case}");
}

fn deliveries(rows: &Rows) -> BTreeMap<(u64, u16), DeliveryRow> {
    let read = |(_, key, value): &(Cf, Vec<u8>, Vec<u8>)| {
        let key = DeliveryKey::decode(key).unwrap();
        ((key.seq.0, key.sink), DeliveryRow::decode(value).unwrap())
    };
    rows.iter().filter(|row| row.0 == Cf::Deliveries).map(read).collect()
}

#[tokio::test(start_paused = true)]
async fn every_format_migrates_to_the_rows_of_the_same_store_in_format_7() {
    let mut expected = None;
    for format in (1..=7).rev() {
        let disk = disk_with(&older_stores::rows(format, HOOKS, EPOCH_MS)).await;
        let migrated = run(&disk, &Arc::default()).await.unwrap();
        assert_eq!(migrated.plan.format, Some(format));
        // From format 4 on, the fixture counts one dedupe key only in the node's total.
        assert_eq!(migrated.counters_corrected, u64::from(format >= 4), "format {format}");
        let rows = sound_rows(&disk);
        assert!(rows.contains(&(Cf::Default, b"m:format_version".to_vec(), b"8".to_vec())));
        assert_same(&rows, expected.get_or_insert_with(|| rows.clone()), format);
        assert_eq!(run(&disk, &Arc::default()).await.unwrap().plan.steps, []);
    }
}

#[tokio::test(start_paused = true)]
async fn a_power_cut_after_any_batch_changes_neither_the_rows_nor_the_counters() {
    for format in [1, 8] {
        let (fixture, sinks) =
            (older_stores::rows(format, HOOKS, EPOCH_MS), demo(json!([ordered()])));
        let disk = disk_with(&fixture).await;
        let corrected = run(&disk, &sinks).await.unwrap().counters_corrected;
        let expected = sound_rows(&disk);
        for syncs in 0.. {
            let disk = disk_with(&fixture).await;
            disk.fail(Fault::refuse(SimOp::Sync, FailureClass::Other).after(syncs));
            let engine = SimEngine::on(&disk);
            let kv = engine.open().await.unwrap();
            if migrate::run(&*kv, &sinks).await.is_ok() {
                assert!(syncs > 5, "the migration has several batches");
                break;
            }
            disk.cut_power();
            drop(kv);
            disk.heal();
            assert_eq!(run(&disk, &sinks).await.unwrap().counters_corrected, corrected, "{syncs}");
            assert_same(&sound_rows(&disk), &expected, format!("format {format}, sync {syncs}"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn busy_lanes_move_to_the_lanes_of_new_hooks_unless_the_sink_is_no_longer_ordered() {
    let fixture = older_stores::rows(8, 30, EPOCH_MS);
    let disk = disk_with(&fixture).await;
    run(&disk, &demo(json!([ordered()]))).await.unwrap();
    let rows = sound_rows(&disk);
    for ((seq, _), row) in deliveries(&rows) {
        assert_eq!(row.lane, Some(lane("demo", 0, format!("order-{}", seq % 3).as_bytes())));
    }
    assert_eq!(rows.iter().filter(|row| LaneMemberKey::decode(&row.1).is_some()).count(), 27);
    assert!(!rows.iter().any(|row| row.1.starts_with(b"m:erase")));

    let disk = disk_with(&fixture).await;
    run(&disk, &demo(json!([{"type": "http", "url": ""}]))).await.unwrap();
    let mut before = fixture.clone();
    before.retain(|(cf, key, value)| !is_sentinel(*cf, key, value));
    assert_eq!(deliveries(&sound_rows(&disk)), deliveries(&before));
}

#[tokio::test(start_paused = true)]
async fn an_index_entry_with_the_ordinal_of_the_node_is_left_unchanged() {
    for format in 3..=8 {
        let mut rows = older_stores::rows(format, 30, EPOCH_MS);
        let mut corrupt = Vec::new();
        for (_, key, value) in rows.iter_mut().filter(|row| row.0 == Cf::Index) {
            if let Some(due) = DueKey::decode(key) {
                *key = DueKey { tenant: TenantOrd::NODE, ..due }.encode().into();
            } else if let Some(dead) = DeadKey::decode(key).and(DeadValue::decode(value)) {
                *value = DeadValue { tenant: Some(TenantOrd::NODE), ..dead }.encode();
            } else {
                continue;
            }
            corrupt.push((key.clone(), value.clone()));
        }
        assert!(!corrupt.is_empty(), "format {format}");

        let disk = disk_with(&rows).await;
        run(&disk, &demo(json!([ordered()]))).await.unwrap();
        let index = disk.rows(Cf::Index);
        for (key, value) in corrupt {
            assert!(index.iter().any(|row| row.0 == key && row.1 == value), "format {format}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn binary_stamps_and_revisions_become_decimal_but_not_in_an_offline_recount() {
    for stamp in [7, 8] {
        let row = |key: &[u8], value: &[u8]| (Cf::Default, key.to_vec(), value.to_vec());
        let binary =
            vec![row(b"m:format_version", &u64_value(stamp)), row(b"v:a\0b", &u64_value(12))];
        let disk = disk_with(&binary).await;
        recount_offline(&SimEngine::on(&disk), false).await.unwrap();
        assert_eq!(sound_rows(&disk), binary);
        assert_eq!(run(&disk, &Arc::default()).await.unwrap().plan.steps, [Step::Format(8)]);
        assert_eq!(sound_rows(&disk), [row(b"m:format_version", b"8"), row(b"v:a\0b", b"12")]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_unknown_format_is_rejected() {
    for (rows, error) in [
        (&[("m:format_version", "9")][..], "store format 9 is newer"),
        (&[("m:format_version", "8"), ("m:migrating:9", "k")], "store format 9 is newer"),
        (&[("m:format_version", "eight")], "no readable format stamp"),
        (&[("m:next_seq", "12345678"), ("m:next_ord", "1234")], "no readable format stamp"),
    ] {
        let rows = rows.iter().map(|(key, value)| (Cf::Default, (*key).into(), (*value).into()));
        let refused = run(&disk_with(&rows.collect()).await, &Arc::default()).await.unwrap_err();
        assert!(refused.to_string().contains(error), "{refused}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_column_family_is_detected_behind_its_sentinels_and_before_the_migration() {
    let mut rows = older_stores::rows(1, 3, EPOCH_MS);
    rows.retain(|(cf, key, value)| *cf != Cf::Index || is_sentinel(*cf, key, value));
    let disk = disk_with(&rows).await;
    let before = disk.rows(Cf::Default);
    let refused = run(&disk, &Arc::default()).await.unwrap_err();
    assert!(matches!(refused, BootError::FamilyLost("hooks", "index")), "{refused}");
    assert_eq!(disk.rows(Cf::Default), before);
}

fn import(files: &Files, archives: bool) -> Result<(Imported, Vec<Batch>), ImportError> {
    let open = |path: &str| {
        Ok(files.get(path).map(|file| Box::new(Cursor::new(file.clone())) as Box<dyn LegacyFile>))
    };
    let mut batches = Vec::new();
    let mut write = |batch| {
        batches.push(batch);
        true
    };
    let imported = Import::plan(&Artifact::ALL, |_| Ok(None))?.run(&open, archives, &mut write)?;
    Ok((imported, batches))
}

#[tokio::test(start_paused = true)]
async fn imported_hooks_get_a_row_per_sink_once_their_source_exists() {
    let (imported, batches) = import(&older_stores::files(8, EPOCH_MS), true).unwrap();
    assert_eq!(Artifact::ALL.map(|of| imported.records[&of]), [1, 1, 1, 5, 4, 1]);
    assert_eq!(imported.warnings.len(), 2, "an invalid source and the torn tail: {imported:?}");
    let disk = SimDisk::empty();
    // An interrupted import is repeated.
    apply(&disk, [batches.clone(), batches].concat()).await;
    assert_eq!(run(&disk, &Arc::default()).await.unwrap().unbound, 6);
    sound_rows(&disk);

    let sinks = demo(json!([{"type": "log", "name": "first"}, ordered()]));
    let bound = run(&disk, &sinks).await.unwrap();
    assert_eq!((bound.plan.steps, bound.unbound), (vec![Step::Bind], 0));
    assert_eq!(run(&disk, &sinks).await.unwrap().plan.steps, []);
    let rows = sound_rows(&disk);
    let hooks = rows.iter().filter(|row| row.0 == Cf::Hooks);
    let bodies: Vec<_> = hooks.map(|row| Envelope::decode(&row.2).unwrap().body).collect();
    assert_eq!(bodies, [2, 4, 5, 6, 7, 8, 99_999].map(|n| format!("hook {n}")));
    let obligations = rows.iter().filter(|row| row.0 == Cf::Index && row.1[0] == b'a');
    assert_eq!(obligations.map(|row| row.1[8]).collect::<Vec<_>>(), [4, 5, 6, 7, 8]);
    let rows = deliveries(&rows);
    let keys = [2, 4, 6, 7, 8, 9].map(|seq| [(seq, 0), (seq, 1)]).concat();
    assert_eq!(rows.keys().copied().collect::<Vec<_>>(), keys);
    for ((seq, sink), row) in &rows {
        assert_eq!(row.state == RowState::Pending, (6..=8).contains(seq));
        assert_eq!(
            (row.sink_name.as_deref(), row.lane.is_some()),
            [(Some("first"), false), (None, true)][usize::from(*sink)]
        );
    }
    assert_eq!(rows[&(4, 0)].error.as_deref(), Some("{:status, 502}"), "the last entry wins");
}

#[test]
fn a_bit_flip_in_the_wal_is_rejected_or_loses_no_hook_before_the_last() {
    let (files, wal) = (older_stores::files(8, EPOCH_MS), "wal/ankusa.wal");
    let starts = files[wal].windows(4).enumerate().filter(|(_, bytes)| bytes == b"HK\x01\x00");
    let starts: Vec<usize> = starts.map(|(at, _)| at).collect();
    let flipped = |at: usize| {
        let mut files = files.clone();
        files.get_mut(wal).unwrap()[at] ^= 1;
        import(&files, false).map(|(imported, _)| imported.records[&Artifact::Wal])
    };
    // The frames have the seqs 2 to 8, and those from 6 on are not delivered yet.
    for at in 0..starts[6] {
        assert!(matches!(flipped(at), Ok(3) | Err(_)), "byte {at}");
    }
    assert_eq!(flipped(starts[3] + 30).unwrap(), 3, "a delivered hook is not needed");
    let damaged = flipped(starts[4] + 30).unwrap_err().to_string();
    let (at, later) = (starts[4], starts[5]);
    assert!(damaged.starts_with("damaged_legacy_wal: "), "{damaged}");
    assert!(damaged.contains(&format!("{at}, and an intact frame follows at byte {later}")));
}

#[test]
fn corrupt_sidecars_records_and_markers_are_rejected_and_corrupt_logs_are_reported() {
    let files = older_stores::files(8, EPOCH_MS);
    let with = |path: &str, content: &[u8]| {
        let mut files = files.clone();
        files.insert(path.to_owned(), content.to_vec());
        import(&files, false).map(|(imported, _)| imported.warnings.join("\n"))
    };
    let record = b"HK\x01\0\0\0\0\0\0\0\0\x09\x36\x10\xa6\x86\0\0\0\x05hello";
    for (path, content, error) in [
        ("wal/ankusa.wal.cursors", &b"\x83\x61\x01"[..], "corrupt_legacy_sidecar"),
        ("wal/ankusa.wal.truncated", b"", "corrupt_legacy_sidecar"),
        ("wal/ankusa.wal", record, "corrupt_legacy_wal_record"),
    ] {
        assert!(with(path, content).unwrap_err().to_string().starts_with(error), "{path}");
    }
    for path in ["dlq/dlq.log", "quarantine/quarantine.log", "segments/index.log"] {
        let warnings = with(path, &[&files[path], &b"\xff\xff\xff\xffx"[..]].concat()).unwrap();
        let at = files[path].len();
        assert!(warnings.contains(&format!("{path}: torn or corrupt at byte {at}; 5 bytes")));
    }
    assert!(with("rate_limits.json", b"{").unwrap().contains("rate_limits.json: is not valid"));
    let marker = Import::plan(&Artifact::ALL, |_| Ok(Some(b"half".to_vec())));
    assert!(matches!(marker, Err(ImportError::BadMarker)));
}
