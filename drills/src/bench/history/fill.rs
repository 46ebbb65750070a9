//! Fills a store's history with delivered hooks, in batches of the node's own rows.

use std::path::Path;

use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::envelope::VerificationStatus;
use ankusa_actors::model::history::{Attempt, Record, SinkSummary, Summary};
use ankusa_actors::model::ids::{DEFAULT_TENANT, HookId, Seq, TenantOrd};
use ankusa_actors::model::keys::{DedupeKey, DedupeValue, Held};
use ankusa_actors::model::ops::Ops;
use ankusa_actors::ports::{Engine, Lane};
use ankusa_node::rocks::{RocksEngine, RocksOptions};

use crate::bench::dedupe::fill::{settle, size};
use crate::bench::dedupe::keys::{TTL_MS, mix, uuid};
use crate::bench::requests::SOURCE;
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::replays::now_ms;

/// One hook in this many, starting with the first, has a live dedupe key.
pub(super) const KEYED_ONE_IN: u64 = 100;

/// Hooks per batch.
const BATCH: u16 = 4_096;

/// The hooks arrive evenly over this time, up to now.
const SPAN_MS: u64 = 2 * 86_400_000;

const EVENT_TYPES: [&str; 4] = ["push", "pull_request", "check_run", "issue_comment"];
const SINK: &str = "http:0";

/// Returns the dedupe key of hook `number`, a random UUID.
pub(super) fn dedupe_key(number: u64) -> String {
    String::from_utf8_lossy(&uuid(random(!number))).into_owned()
}

fn random(number: u64) -> u128 {
    u128::from(mix(number)) << 64 | u128::from(mix(mix(number)))
}

/// Adds `hooks` hooks to a store that has none and is not open. Returns the bytes of table files that their history takes.
pub(super) async fn fill(store: &Path, hooks: u64) -> Result<u64, CannotInject> {
    let (engine, now_ms) = (RocksEngine::new(store, RocksOptions::default()), now_ms());
    let id = |number: u64| HookId::v7(now_ms - SPAN_MS + SPAN_MS * number / hooks, random(number));
    let kv = engine.open().await.or_cannot("open the store")?;
    for from in (0..hooks).step_by(BATCH.into()) {
        let mut batch = Batch::default();
        for number in from..hooks.min(from + u64::from(BATCH)) {
            add_hook(id(number), number, &mut batch);
        }
        kv.apply(batch, Lane::Commit).await.or_cannot("write history")?;
    }
    kv.sync().await.or_cannot("sync the store")?;
    engine.close(kv).await;

    // The last rows are in table files once the store has been opened again.
    let kv = engine.open().await.or_cannot("open the store")?;
    settle(kv.as_ref()).await?;
    let (_, bytes) = size(store).or_cannot("measure the store")?;
    let mut ops = Ops::default();
    ops.new_tenant(TenantOrd::FIRST, DEFAULT_TENANT, TenantOrd(TenantOrd::FIRST.0 + 1));
    ops.set_next_seq(Seq::FIRST.plus(hooks));
    ops.set_synced_through(Seq(hooks));
    for number in (0..hooks / KEYED_ONE_IN).map(|nth| nth * KEYED_ONE_IN) {
        let value = DedupeValue { expires_at_ms: now_ms + TTL_MS, original: id(number) };
        let text = dedupe_key(number);
        if let Some(key) = DedupeKey::new(DEFAULT_TENANT, SOURCE, text.as_bytes()) {
            ops.take_key(TenantOrd::FIRST, key, value, Held::Nothing);
        }
    }
    kv.apply(ops.finish(), Lane::Commit).await.or_cannot("write dedupe keys")?;
    kv.sync().await.or_cannot("sync the store")?;
    engine.close(kv).await;
    Ok(bytes)
}

/// Adds a summary and one successful attempt.
fn add_hook(id: HookId, number: u64, batch: &mut Batch) {
    let (seq, key) = (Seq::FIRST.plus(number), dedupe_key(number));
    let [kind, took_ms, low, high, ..] = mix(number).to_le_bytes();
    let summary = Summary {
        source_id: SOURCE,
        tenant: DEFAULT_TENANT,
        event_type: Some(EVENT_TYPES[usize::from(kind) % EVENT_TYPES.len()]),
        dedupe_key: Some(key.as_bytes()),
        size: u16::from_le_bytes([low, high]).into(),
        verification: Some(VerificationStatus::Ok),
        failure: None,
        replay_id: None,
        sinks: vec![SinkSummary { index: 0, id: SINK.into(), is_selected: true, digest: None }],
        subpath: None,
    };
    Record::summary(id, &summary).write(seq, batch);
    let attempt = Attempt {
        sink_id: SINK,
        number: 1,
        at_ms: id.at_ms() + 2,
        took_ms: took_ms.into(),
        status: Some(200),
        error: None,
        response: Some("ok"),
        reply: None,
        replay_id: None,
    };
    Record::attempt(id, 0, &attempt).write(seq, batch);
}
