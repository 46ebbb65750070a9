//! The record of the intake log, and the store's intake rows.

use ankusa_core::model::backup::SigningKeys;
use ankusa_core::model::batch::{Batch, Change};
use ankusa_core::model::ids::Seq;
use ankusa_core::model::intake::{
    BadIntakeRow, BadRecord, IntakeMarks, IntakeMeta, LogObject, LogRecord, LogState, Producer,
    Unlogged, decode_floor, decode_log_id, encode_floor, write_writer,
};
use bytes::Bytes;
use serde_json::{Value, from_value};

fn golden(kind: &str) -> Vec<Value> {
    let file: Value =
        serde_json::from_str(include_str!("../../../tests/golden/intake.json")).unwrap();
    file[kind].as_array().unwrap().clone()
}

fn record(vector: &Value) -> LogRecord {
    let headers: Vec<(String, String)> = from_value(vector["headers"].clone()).unwrap();
    LogRecord {
        key: vector["key"].as_str().unwrap().to_owned().into(),
        headers: headers.into_iter().map(|(name, value)| (name.into(), value.into())).collect(),
        value: hex::decode(vector["value"].as_str().unwrap()).unwrap().into(),
    }
}

#[test]
fn records_are_the_golden_bytes() {
    for vector in golden("records") {
        let (expected, seq) = (record(&vector), Seq(vector["seq"].as_u64().unwrap()));
        let [node, incarnation] = ["key", "incarnation"].map(|it| vector[it].as_str().unwrap());
        let built = Producer::new(node, incarnation).record(seq, expected.value.clone());
        assert_eq!(built.as_ref(), Ok(&expected));
        let decoded = expected.decode().unwrap();
        assert_eq!((decoded.seq, &decoded.value), (seq, &expected.value));
        assert!(expected.is_of(node) && !expected.is_of("node"));
    }
}

#[test]
fn an_unknown_record_is_distinguished_from_a_malformed_one() {
    let valid = record(&golden("records")[0]);
    let with = |name: &str, values: &[&'static str]| {
        let (mut record, name) = (valid.clone(), Bytes::from(format!("ankusa_intake_{name}")));
        record.headers.retain(|(key, _)| *key != name);
        record.headers.extend(values.iter().map(|value| (name.clone(), Bytes::from(*value))));
        record.decode().map(|record| record.seq)
    };
    assert_eq!(with("later", &["x"]), Ok(Seq(1)), "a new header needs no new version");
    for (name, values) in
        [("v", &["2"][..]), ("v", &[]), ("kind", &["probe"]), ("kind", &["tombstone"])]
    {
        assert_eq!(with(name, values), Err(BadRecord::Unknown), "{name} {values:?}");
    }
    for seq in [&[][..], &[""], &["0"], &["+1"], &["-1"], &["1", "2"], &["18446744073709551615"]] {
        assert_eq!(with("seq", seq), Err(BadRecord::Header("ankusa_intake_seq")), "{seq:?}");
    }
    assert_eq!(with("node", &["other"]), Err(BadRecord::Header("ankusa_intake_node")));
    let other_id = "01890eb6-ac96-7000-8000-000000000000";
    assert_eq!(with("id", &[other_id]), Err(BadRecord::Header("ankusa_intake_id")));
    for end in 0..valid.value.len() {
        let cut = LogRecord { value: valid.value.slice(..end), ..valid.clone() };
        assert!(matches!(cut.decode(), Err(BadRecord::Value(_))), "{end}");
    }
}

#[test]
fn meta_rows_are_the_golden_bytes() {
    for vector in golden("meta") {
        let (node, partition) =
            (vector["node"].as_str().unwrap(), from_value(vector["partition"].clone()).unwrap());
        let watermark = Seq(vector["watermark"].as_u64().unwrap());
        let marks = IntakeMarks { offset: vector["offset"].as_u64(), watermark };
        let mut batch = Batch::default();
        IntakeMeta::stamp(node, partition, &mut batch);
        marks.write(&mut batch);
        let written = batch.changes().map(|change| match change {
            Change::Put { key, value, .. } => (key, Some(hex::encode(value))),
            Change::Delete { key, .. } | Change::Merge { key, .. } => (key, None),
        });
        let rows: Vec<(String, Option<String>)> = from_value(vector["rows"].clone()).unwrap();
        assert!(written.eq(rows.iter().map(|(key, value)| (key.as_bytes(), value.clone()))));

        let values: Vec<_> =
            rows.iter().map(|(_, it)| it.as_ref().map(|it| hex::decode(it).unwrap())).collect();
        let values: [Option<&[u8]>; 4] = std::array::from_fn(|at| values[at].as_deref());
        let expected =
            IntakeMeta { node: Some(node.to_owned()), partition: Some(partition), marks };
        assert_eq!(IntakeMeta::decode(values), Ok(expected));
        for (at, key) in IntakeMeta::KEYS.into_iter().enumerate() {
            let mut corrupt = values;
            corrupt[at] = Some(b"\xff\xff\xff");
            assert_eq!(IntakeMeta::decode(corrupt), Err(BadIntakeRow(key)));
        }
    }
}

#[test]
fn records_with_a_writer_are_the_golden_bytes() {
    let vectors = golden("records_with_writer");
    let (hook, quarantined) = (record(&vectors[0]), record(&vectors[1]));
    let producer = Producer::new("node-a", "0").with_writer("b2c3d4e5f6g7h2j3");
    assert_eq!(producer.record(Seq(1), hook.value.clone()).as_ref(), Ok(&hook));
    let built = producer.quarantined(Seq(1), "no_match", hook.value.clone());
    assert_eq!(built.as_ref(), Ok(&quarantined));
    assert_eq!(quarantined.decode_quarantined().unwrap().reason, "no_match");
    assert_eq!(quarantined.decode(), Err(BadRecord::Unknown), "it is never delivered as a hook");
    let long = producer.quarantined(Seq(1), &"x".repeat(65), hook.value).unwrap();
    assert_eq!(long.decode_quarantined(), Err(BadRecord::Header("ankusa_intake_reason")));
}

#[test]
fn log_state_rows_are_the_golden_bytes() {
    for vector in golden("log_state") {
        let [state, writer, row] =
            ["state", "writer", "writer_row"].map(|it| vector[it].as_str().unwrap());
        let (state, row) = (state.as_bytes(), hex::decode(row).unwrap());
        assert_eq!(LogState::decode([Some(state), None]).unwrap().encode(), state);
        let (mut batch, through) = (Batch::default(), vector["through"].as_u64().unwrap());
        write_writer(writer, Seq(through), &mut batch);
        assert!(matches!(batch.changes().next(), Some(Change::Put { value, .. }) if value == row));
        let both = LogState::decode([Some(state), Some(&row)]).unwrap();
        assert_eq!(both.writers.last(), Some(&(writer.to_owned(), through)));
        let [state_key, writer_key] = LogState::KEYS;
        assert_eq!(LogState::decode([Some(&state[1..]), None]), Err(BadIntakeRow(state_key)));
        assert_eq!(LogState::decode([None, Some(&row[..7])]), Err(BadIntakeRow(writer_key)));
    }
}

#[test]
fn bucket_objects_are_the_golden_bytes_and_no_changed_byte_of_a_signed_one_is_accepted() {
    for vector in golden("bucket_objects") {
        let [log, writer] = ["log", "writer"]
            .map(|it| u128::from_str_radix(vector[it].as_str().unwrap(), 16).unwrap());
        let [number, created_at_ms] =
            ["number", "created_at_ms"].map(|it| vector[it].as_u64().unwrap());
        let records = vector["records"].as_array().unwrap().iter().map(record).collect();
        let object = LogObject { log, number, writer, created_at_ms, records };
        let (keys, bytes) = (
            SigningKeys::new(vector["signing_key"].as_str()),
            hex::decode(vector["object"].as_str().unwrap()).unwrap(),
        );
        assert_eq!(object.encode(&keys).as_ref(), Some(&bytes));
        assert_eq!(LogObject::decode(&bytes.clone().into(), &keys), Ok(object));
        assert_eq!(decode_log_id(format!("{log:032x}\n").as_bytes()), log);
        for at in (0..bytes.len()).filter(|_| !keys.is_empty()) {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(LogObject::decode(&changed.into(), &keys).is_err(), "byte {at}");
            assert!(LogObject::decode(&bytes[..at].to_vec().into(), &keys).is_err(), "{at} bytes");
        }
    }
    for vector in golden("bucket_floors") {
        let (floor, object) =
            (vector["floor"].as_u64().unwrap(), vector["object"].as_str().unwrap());
        assert_eq!(
            (encode_floor(floor).as_str(), decode_floor(object.as_bytes())),
            (object, Some(floor))
        );
    }
}

#[test]
fn a_period_without_records_has_the_golden_rows_and_record() {
    for vector in golden("unlogged") {
        let [count, from_ms, to_ms] =
            ["count", "from_ms", "to_ms"].map(|it| vector[it].as_u64().unwrap());
        let (period, row) = (
            Unlogged { count, from_ms, to_ms },
            hex::decode(vector["row"].as_str().unwrap()).unwrap(),
        );
        assert_eq!((Unlogged::decode(Some(&row)), &period.encode()), (Ok(period), &row));
        assert!((0..row.len()).all(|length| Unlogged::decode(Some(&row[..length])).is_err()));

        let logged = record(&vector);
        assert_eq!(Producer::new("node-a", "0").with_writer("w-unlogged").unlogged(period), logged);
        assert_eq!((logged.unlogged(), logged.decode()), (Some(period), Err(BadRecord::Unknown)));

        let row = vector["state"].as_str().unwrap().as_bytes();
        let state = LogState::decode([Some(row), None]).unwrap();
        assert!(state.has_had(&logged) && state.encode() == row);
        let state = state
            .with_back_fill(Some(&hex::decode(vector["back_fill"].as_str().unwrap()).unwrap()))
            .unwrap();
        assert_eq!((state.unlogged_recorded, state.unlogged_backed_up), (258, 7));
        assert_eq!(state.encode(), row, "an earlier release would drop the counts from this row");
    }
}
