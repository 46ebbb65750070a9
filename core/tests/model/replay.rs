//! Replay jobs: their stored rows against golden vectors, and their requests.

use ankusa_core::model::delivery::{DeliveryRow, PendingRow};
use ankusa_core::model::etf::Term;
use ankusa_core::model::ids::{HookId, Seq};
use ankusa_core::model::replay::{
    JobChange, JobCursor, JobKind, JobRequest, JobSpec, JobStatus, ReplayJob,
};
use ankusa_core::model::value_version::ValueVersion;
use serde_json::{Value, json};

const ID: &str = "01890a5d-ac96-774b-bcce-b302099a8057";
const NOW_MS: u64 = 1_688_169_000_086;

fn golden(name: &str) -> Vec<u8> {
    let file: Value =
        serde_json::from_str(include_str!("../../../tests/golden/replay_jobs.json")).unwrap();
    let vector = file["vectors"].as_array().unwrap().iter().find(|it| it["name"] == name).unwrap();
    hex::decode(vector["hex"].as_str().unwrap()).unwrap()
}

fn parse(request: &Value) -> Result<JobSpec, String> {
    JobRequest::read(request)
        .and_then(|request| request.spec(NOW_MS, 31_000))
        .map_err(|invalid| invalid.field)
}

#[test]
fn a_job_is_written_and_read_as_the_golden_bytes() {
    let job = |name| ReplayJob::decode(&golden(name));
    let new =
        ReplayJob::new(HookId::parse(ID).unwrap(), parse(&json!({"kind": "dlq"})).unwrap(), NOW_MS);
    assert_eq!(job("new"), Ok(new));
    let names = ["new", "dlq_done", "archive_in_segment", "archive_after_segment"];
    for name in names.into_iter().chain(["quarantine_forced", "search", "unknown_key"]) {
        assert_eq!(job(name).unwrap().encode(), golden(name), "{name}");
        assert!(job(name).unwrap().has_valid_cursor(), "{name}");
        for cut in 0..golden(name).len() {
            assert!(ReplayJob::decode(&golden(name)[..cut]).is_err(), "{name} {cut}");
        }
    }
    let ReplayJob { kind, state, cursor, counts, filter, .. } = job("archive_in_segment").unwrap();
    assert_eq!((kind, state), (JobKind::Archive, JobStatus::Paused));
    assert_eq!(cursor, JobCursor::Segment { first_seq: Seq(41), offset: Some(1_200) });
    let numbers = [counts.moved, counts.scanned, counts.total, counts.skipped, counts.delivered];
    assert_eq!((numbers, counts.dead), ([300, 310, 900, 4, 290], 2));
    assert_eq!((filter.from, filter.to), (Some(NOW_MS - 9_000), Some(NOW_MS - 5_000)));

    let search = job("search").unwrap();
    assert_eq!((search.kind.as_str(), search.cursor.last_hook()), ("search", HookId::parse(ID)));
    assert_eq!(search.search.as_ref().unwrap()["searched_at"], NOW_MS - 1_000);
    let selection = json!({
        "source_id": "shop", "since": NOW_MS - 9_000, "until": NOW_MS - 5_000,
        "outcome": "dead", "text": "ada", "undelivered_only": true, "to_sink": "worker",
    });
    assert_eq!(search.selection(), selection);

    let filter = job("without_later_keys").unwrap().filter;
    assert_eq!(json!(filter), json!({"from": 1, "to": 2, "sinks": [0, 1]}));
    assert!(job("unknown_filter_field").is_err() && job("unknown_kind").is_err());
}

/// Every release rejects an unknown key in `filter`, and preserves one outside it.
#[test]
fn newer_parts_of_a_selection_are_stored_where_an_older_release_rejects_them() {
    let mut job = ReplayJob::decode(&golden("archive_in_segment")).unwrap();
    job.payload_filter = Some(json!({"json.n": 1}));
    job.sink_ids = Some(vec!["search".to_owned()]);
    job.last_seq = Some(Seq(7));
    job.search = Some(json!({"to_sink": "a"}));
    let row = job.encode();
    let term = Term::decode(&row).unwrap();
    let stored = |key| term.get("filter").and_then(|filter| filter.get(key)?.as_binary());
    assert_eq!(stored("payload"), Some(&br#"{"json.n":1}"#[..]));
    assert_eq!((stored("last_seq"), job.last_seq), (Some(&b"7"[..]), Some(Seq(7))));
    assert_eq!(stored("sink_ids"), Some(&br#"["search"]"#[..]));
    assert_eq!(stored("search"), Some(&br#"{"to_sink":"a"}"#[..]));
    assert_eq!(ReplayJob::decode(&row).unwrap().selection(), job.selection());
    assert_eq!(ReplayJob::decode(&row).unwrap().encode(), row);
}

#[test]
fn the_row_of_a_copy_is_written_and_read_as_the_golden_bytes() {
    let row = DeliveryRow::pending("Elixir.Ankusa.Sink.Http", "github", 300, 0);
    let row = DeliveryRow { replay: Some(ID.to_owned()), ..row };
    let encode = |is_copy| {
        PendingRow::replayed(
            DeliveryRow { sink_name: Some("billing".into()), ..row.clone() },
            is_copy,
            ValueVersion::V0,
        )
        .bytes(NOW_MS)
    };
    assert_eq!(encode(true), golden("row_of_copy"));
    let mut stored = DeliveryRow::decode(&encode(true)).unwrap();
    assert_eq!((stored.is_of_copy, stored.sink_name.as_deref()), (true, Some("billing")));
    stored.is_of_copy = false;
    assert_eq!(stored.encode(ValueVersion::V0), encode(false));
}

#[test]
fn a_request_is_normalized() {
    let request = json!({
        "kind": "archive", "from": "2023-06-30", "to": "31s", "sinks": [2, 0, 2], "source_id": null, "max_lag_ms": "5s",
    });
    let JobSpec { filter, rate, max_lag_ms, .. } = parse(&request).unwrap();
    let expected = json!({"from": 1_688_083_200_000_u64, "to": NOW_MS - 31_000, "sinks": [0, 2]});
    assert_eq!((json!(filter), rate, max_lag_ms), (expected, 1_000, 5_000));
}

#[test]
fn the_end_now_is_left_open() {
    let archive = json!({"kind": "archive", "from": 1, "to": "now"});
    assert_eq!(JobRequest::read(&archive).unwrap().spec(NOW_MS, 0).unwrap().filter.to, None);
    assert_eq!(parse(&archive), Err("to".to_owned()));
    assert_eq!(parse(&json!({"kind": "dlq", "until": "now"})).unwrap().filter.until, None);
}

#[test]
fn an_invalid_request_names_its_field() {
    let table = [
        (json!([]), "body"),
        (json!({}), "kind"),
        (json!({"kind": "DLQ"}), "kind"),
        (json!({"kind": "dlq", "source": "a"}), "source"),
        (json!({"kind": "dlq", "from": 0}), "from"),
        (json!({"kind": "dlq", "force": true}), "force"),
        (json!({"kind": "dlq", "source_id": ""}), "source_id"),
        (json!({"kind": "dlq", "id": 7}), "id"),
        (json!({"kind": "dlq", "since": -1}), "since"),
        (json!({"kind": "dlq", "since": 1_688_169_000}), "since"),
        (json!({"kind": "dlq", "since": 2, "until": 1}), "until"),
        (json!({"kind": "dlq", "rate": 0}), "rate"),
        (json!({"kind": "dlq", "rate": 100_001}), "rate"),
        (json!({"kind": "dlq", "rate": 1.5}), "rate"),
        (json!({"kind": "dlq", "max_lag_ms": 99}), "max_lag_ms"),
        (json!({"kind": "dlq", "max_lag_ms": "11m"}), "max_lag_ms"),
        (json!({"kind": "quarantine", "force": true}), "force"),
        (json!({"kind": "quarantine", "id": ID, "force": "yes"}), "force"),
        (json!({"kind": "search", "skipped": true}), "skipped"),
        (json!({"kind": "resend", "tenant_id": "a.b"}), "tenant_id"),
        (json!({"kind": "resend", "text": " "}), "text"),
        (json!({"kind": "archive", "to": 1}), "from"),
        (json!({"kind": "archive", "from": 1}), "to"),
        (json!({"kind": "archive", "from": 1, "to": 1}), "to"),
        (json!({"kind": "archive", "from": 1, "to": NOW_MS - 30_999}), "to"),
        (json!({"kind": "archive", "from": 0, "to": 1, "id": ID}), "id"),
        (json!({"kind": "archive", "from": 0, "to": 1, "sinks": []}), "sinks"),
        (json!({"kind": "archive", "from": 0, "to": 1, "sinks": [-1]}), "sinks"),
        (json!({"kind": "archive", "from": 0, "to": 1, "sinks": vec![0; 65]}), "sinks"),
    ];
    for (request, field) in table {
        assert_eq!(parse(&request), Err(field.to_owned()), "{request}");
    }
    for (patch, field) in [(json!({"state": "done"}), "state"), (json!({"kind": "dlq"}), "kind")] {
        assert_eq!(JobChange::read(&patch).unwrap_err().field, field);
    }
}

#[test]
fn the_clock_error_is_stored_where_an_earlier_release_ignores_it() {
    let mut job = ReplayJob::decode(&golden("new")).unwrap();
    job.clock_error_ms = Some(900_000);
    assert!(job.encode().ends_with(b"\x77\x0eclock_error_ms\x62\x00\x0d\xbb\xa0"));
    assert_eq!(ReplayJob::decode(&job.encode()).unwrap().clock_error_ms, Some(900_000));
}
