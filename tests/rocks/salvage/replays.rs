//! Replayed hooks, whose seqs do not follow their receive times.

use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::delivery::DeliveryRow;
use ankusa_actors::model::ids::{Seq, TenantOrd};
use ankusa_actors::model::keys::{DedupeValue, Held};
use ankusa_actors::model::ops::{NewHook, stored_size};
use ankusa_actors::model::replay::{JobRequest, ReplayJob};
use ankusa_actors::model::value_version::ValueVersion::V0;
use ankusa_node::rocks::StoreReader;
use serde_json::json;

use super::fixture::{Builder, dedupe_key, envelope};

#[test]
fn a_lost_hook_loses_its_dedupe_key_if_it_was_released_or_precedes_a_copy() {
    let builder = Builder::new();
    let spec = JobRequest::read(&json!({"kind": "quarantine"})).unwrap().spec(0, 0).unwrap();
    let job = ReplayJob::new(envelope(1).id, spec, 0);
    let job = ReplayJob { upto_ms: Some(envelope(10).received_at_ms), ..job };
    // Hooks 10 and 30 are in the blob file. Hook 10 was released, and hook 15 is a copy.
    let (released, copy, tenant) = (10, 15, TenantOrd::FIRST);
    builder.write(|ops| {
        job.put(ops.batch_mut());
        for (seq, n) in (1..).map(Seq).zip([21, 30, copy, 31, released, 32]) {
            let (hook, at_ms) = (envelope(n), envelope(32).received_at_ms);
            let value = hook.encode(V0);
            let replay = [released, copy].contains(&n).then(|| job.id.to_string());
            let row = DeliveryRow::pending("Sink", "demo", stored_size(&value), at_ms);
            let (rows, value) = ([(0, DeliveryRow { replay, ..row }.encode(V0))], value.into());
            ops.commit_hook(NewHook { seq, tenant, at_ms, value, rows: &rows, archive: false });
            let held = DedupeValue { expires_at_ms: u64::MAX / 2, original: hook.id };
            ops.take_key(tenant, dedupe_key(&n.to_string()), held, Held::Nothing);
            ops.set_next_seq(seq.plus(1));
        }
    });
    builder.flush(&Cf::ALL);
    let store = builder.close();
    store.files(".log").iter().for_each(|wal| std::fs::write(wal, b"").unwrap());
    std::fs::remove_file(store.files(".blob").pop().unwrap()).unwrap();
    let report = StoreReader::open(store.path()).unwrap().list(|_, _, _| Ok(())).unwrap();
    assert_eq!(
        (report.hooks, report.dedupe_keys, report.dedupe_keys_dropped),
        (4, 4, 2),
        "{report:?}"
    );
}
