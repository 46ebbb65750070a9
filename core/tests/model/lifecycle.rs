//! Lifecycle events: ids, bodies, the incarnation history and the replay job, against golden vectors.

use ankusa_core::model::audit::AuditRow;
use ankusa_core::model::ids::HookId;
use ankusa_core::model::lifecycle::{BadIncarnation, EventOrigin, Incarnations, event_type};
use ankusa_core::model::replay::{JobCursor, JobRequest, ReplayJob};
use serde_json::{Value, json};

const AT_MS: u64 = 1_688_169_000_086;

fn golden() -> Value {
    serde_json::from_str(include_str!("../../../tests/golden/lifecycle.json")).unwrap()
}

fn text(name: &str) -> String {
    golden()[name].as_str().unwrap().to_owned()
}

fn key_and_history() -> (Vec<u8>, Incarnations) {
    let history = Incarnations::decode(Some(text("incarnations").as_bytes())).unwrap();
    (hex::decode(text("audit_key_hex")).unwrap(), history)
}

fn row(seq: u64, action: &str, actor: &str, resource: &str) -> AuditRow {
    let (action, actor, resource) = (action.into(), actor.into(), Some(resource.into()));
    AuditRow { seq, at_ms: AT_MS, action, actor, resource, ..AuditRow::default() }
}

#[test]
fn the_history_is_written_as_the_golden_bytes_and_a_malformed_one_is_rejected() {
    let mut history = Incarnations::decode(None).unwrap();
    history.begin(5, "04hmasw9nf6yy000");
    history.begin(300, "7zzzzzzzzzzzzzzz");
    assert_eq!(history.encode(), text("incarnations").as_bytes());
    for malformed in ["", "{}", "[1]", r#"[{"from":1}]"#, r#"[{"from":-1,"id":"a"}]"#] {
        assert_eq!(Incarnations::decode(Some(malformed.as_bytes())), Err(BadIncarnation));
    }
}

#[test]
fn an_event_id_depends_on_the_incarnation_that_issued_its_seq() {
    let (key, incarnations) = key_and_history();
    for vector in golden()["ids"].as_array().unwrap() {
        let instance = vector["instance"].as_str().unwrap();
        let origin = EventOrigin { instance, key: &key, incarnations: &incarnations };
        let id = origin.event_id(vector["seq"].as_u64().unwrap()).unwrap();
        assert_eq!(vector["id"], id.as_str(), "{vector}");
    }
}

#[test]
fn an_event_has_the_golden_body_and_travels_as_a_hook() {
    let (key, incarnations) = key_and_history();
    let origin = EventOrigin { instance: "default", key: &key, incarnations: &incarnations };
    let mut updated = row(1, "source.update", "deploy", "acme.orders");
    (updated.tenant, updated.revision) = (Some("acme".into()), Some(2));
    let hook = origin.event(&updated, br#"{"name":"orders"}"#, None).unwrap();
    assert_eq!(hook.body, text("source_updated"));
    assert_eq!((hook.tenant(), hook.received_at_ms), ("acme", AT_MS));
    assert_eq!(hook.dedupe_key.unwrap(), hook.id.as_str());

    let restore = row(5, "instance.restore", "system", "default");
    let data = br#"{"incarnation":"04hmasw9nf6yy000","restored_sequence":4}"#;
    let hook = origin.event(&restore, data, HookId::parse("01890a5d-ac96-774b-bcce-b302099a8057"));
    assert_eq!(hook.unwrap().body, text("restore_replayed"));

    assert_eq!(origin.event(&updated, b"{", None), None);
    assert_eq!(origin.event(&row(1, "dlq.purge", "a", "dlq"), b"{}", None), None);
    let diverged = AuditRow { event: Some("deleted".into()), ..updated };
    assert_eq!(event_type(&diverged), Some("io.ankusa.source.deleted"));
}

#[test]
fn a_lifecycle_job_has_the_golden_row_and_only_its_own_filters() {
    let stored = hex::decode(text("replay_job_hex")).unwrap();
    let job = ReplayJob::decode(&stored).unwrap();
    assert_eq!((job.encode(), job.has_valid_cursor()), (stored, true));
    assert_eq!(job.cursor, JobCursor::in_audit_trail(41, 300));
    let parse = |request: Value| {
        JobRequest::read(&request).unwrap().spec(AT_MS, 0).map_err(|error| error.field)
    };
    let spec = parse(json!({"kind": "lifecycle", "tenant": "acme", "since": "2023-06-30"}));
    assert_eq!(spec.unwrap().filter, job.filter);
    for (request, field) in [
        (json!({"kind": "lifecycle", "tenant": "a.b"}), "tenant"),
        (json!({"kind": "lifecycle", "source_id": "a"}), "source_id"),
        (json!({"kind": "dlq", "tenant": "acme"}), "tenant"),
    ] {
        assert_eq!(parse(request), Err(field.to_owned()));
    }
}
