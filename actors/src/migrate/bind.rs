//! Binds the delivery rows of the Elixir implementation to the current sinks and lanes of their sources.
//!
//! * A row that was imported from a 0.3 node is *unbound*: it stands for every sink of its source. It is replaced by one
//!   row per sink. If the source does not exist, it stays, and every later boot tries again.
//! * A row in a lane has another lane hash than a new hook with the same ordering key would get. It moves to the new
//!   hook's lane, whose members are in seq order, so that no new hook overtakes it.

use std::borrow::Cow;

use serde_json::{Value, json};

use super::converter::Converter;
use super::{FOREIGN, MigrationPass};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::counters::Field;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::etf::Reader;
use crate::model::ids::TenantOrd;
use crate::model::keys::{
    ClaimedKey, DeadKey, DeadValue, DeliveryKey, DueKey, DueKind, DueValue, LaneKey, LaneMemberKey,
    META_UNBOUND_ROWS, SourceKey,
};
use crate::model::ops::{Claimed, Member, RowPlace};
use crate::model::ordering::{LaneRules, fold_ordering_keys};
use crate::model::sink_binding::RowSink;
use crate::model::sink_spec::SinkSpec;
use crate::model::value_version::ValueVersion;
use crate::ports::KvError;

/// The sink indexes of unbound rows.
pub(super) const UNBOUND_DEAD: u16 = 0xfffe;
pub(super) const UNBOUND_PENDING: u16 = 0xffff;

/// Pending rows come first, so that a hook that is both pending and dead is delivered.
pub(super) fn passes() -> Vec<MigrationPass> {
    let ranges = [DueKey::all(), ClaimedKey::all(), LaneMemberKey::all(), DeadKey::all()];
    ranges.into_iter().map(|range| MigrationPass::new(Cf::Index, range, bind)).collect()
}

/// Builds the step's last batch, which records whether unbound rows remain.
pub(super) fn finish(unbound: u64) -> Batch {
    let mut batch = Batch::default();
    if unbound == 0 {
        batch.delete(Cf::Default, META_UNBOUND_ROWS);
    } else {
        batch.put(Cf::Default, META_UNBOUND_ROWS, b"pending");
    }
    batch
}

/// An index entry of a delivery row.
struct IndexEntry<'a> {
    tenant: TenantOrd,
    key: DeliveryKey,
    place: RowPlace<'a>,
}

impl<'a> IndexEntry<'a> {
    fn decode(key: &[u8], value: &'a [u8]) -> Option<Self> {
        if let Some(due) = DueKey::decode(key) {
            let place = RowPlace::Due { at_ms: due.at_ms, kind: DueValue::decode(value)?.kind };
            return Some(Self { tenant: due.tenant, key: due.row(), place });
        }
        if let Some(claim) = ClaimedKey::decode(key) {
            return Some(Self { tenant: claim.tenant, key: claim.row(), place: RowPlace::Claimed });
        }
        if let Some(Member { key, .. }) = Member::decode(key, value) {
            let place = RowPlace::Member { lane: key.lane };
            return Some(Self { tenant: key.tenant, key: key.row(), place });
        }

        let dead = DeadKey::decode(key)?;
        let DeadValue { source_id, hook_id, tenant } = DeadValue::decode(value)?;
        let place = RowPlace::Dead { at_ms: dead.at_ms, source_id, hook_id };
        Some(Self { tenant: tenant?, key: dead.row(), place })
    }
}

/// A delivery row with its index entry and hook.
struct IndexedDelivery<'a> {
    delivery: Claimed,
    place: RowPlace<'a>,
    row: DeliveryRow,
    hook: Envelope,
}

fn bind(page: &mut Converter<'_>, key: &[u8], value: &[u8]) -> Result<(), KvError> {
    let Some(IndexEntry { tenant, key, place }) = IndexEntry::decode(key, value) else {
        return Ok(());
    };
    // No tenant has this ordinal, so the entry is corrupt. It stays, like one that cannot be decoded.
    if tenant == TenantOrd::NODE {
        return Ok(());
    }

    // A bound row needs work only if the Elixir implementation has put it in a lane.
    let is_unbound = key.sink >= UNBOUND_DEAD;
    if !is_unbound && page.store.get(Cf::Default, FOREIGN)?.is_none() {
        return Ok(());
    }
    let Some(row) = page.row(key)? else { return Ok(()) };
    if !is_unbound && !has_foreign_lane(&row) {
        return Ok(());
    }

    let Some(hook) = page.hook(key.seq)? else { return Ok(()) };
    let sinks = sinks_of(page, &hook.source_id)?;
    let delivery = Claimed { tenant, seq: key.seq, sink: key.sink, size: row.size };
    let found = IndexedDelivery { delivery, place, row, hook };
    if !is_unbound {
        move_to_lane(page, found, &sinks);
    } else if sinks.is_empty() {
        page.unbound += 1;
    } else {
        expand(page, &found, &sinks)?;
    }
    Ok(())
}

/// Only the Elixir implementation stores the ordering key next to the lane.
fn has_foreign_lane(row: &DeliveryRow) -> bool {
    let is_key = |key: &[u8]| Reader::bare(key).atom().is_ok_and(|name| name == "ordering_key");
    row.lane.is_some() && row.unknown.iter().any(|(key, _)| is_key(key))
}

/// Returns the sinks of a configured or stored source; none if it does not exist or has a sink of an unknown type.
fn sinks_of<'a>(page: &Converter<'a>, source_id: &str) -> Result<Cow<'a, [SinkSpec]>, KvError> {
    // The id of a stored source is `<tenant>.<name>`.
    let Some((tenant, name)) = source_id.split_once('.') else {
        return Ok(page.configured.get(source_id).map(Cow::from).unwrap_or_default());
    };
    let spec = page.store.get(Cf::Default, &SourceKey { tenant, name }.encode())?;
    Ok(spec.and_then(|spec| stored_sinks(&spec)).unwrap_or_default().into())
}

/// Reads only the keys that binding needs. The others may be encrypted, or invalid in this release.
fn stored_sinks(spec: &[u8]) -> Option<Vec<SinkSpec>> {
    let mut spec: Value = serde_json::from_slice(spec).ok()?;
    fold_ordering_keys(&mut spec);
    spec.get("sinks")?.as_array()?.iter().map(reduced_sink).collect()
}

fn reduced_sink(sink: &Value) -> Option<SinkSpec> {
    let mut kept = sink.as_object()?.clone();
    kept.retain(|key, _| ["type", "name", "ordered"].contains(&key.as_str()));

    // The sink does not deserialize without these keys, so they get empty values.
    let required: &[&str] = match sink["type"].as_str()? {
        "http" => &["url"],
        "kafka" => &["brokers", "topic"],
        "nats" => &["servers", "subject"],
        "rabbitmq" => &["url", "exchange"],
        "redis" => &["url", "channel"],
        "sqs" => &["queue_url"],
        "google_pubsub" => &["project", "topic"],
        _other => &[],
    };
    kept.extend(required.iter().map(|key| ((*key).to_owned(), json!(""))));
    serde_json::from_value(Value::Object(kept)).ok()
}

/// Returns the lane that a new hook would get in each sink.
fn lanes(hook: &Envelope, sinks: &[SinkSpec]) -> Vec<Option<u128>> {
    LaneRules::of(sinks).lanes(&hook.source_id, &hook.headers, &hook.body)
}

/// Replaces an unbound row with a row for each sink that has none.
fn expand(
    page: &mut Converter<'_>,
    found: &IndexedDelivery<'_>,
    sinks: &[SinkSpec],
) -> Result<(), KvError> {
    let IndexedDelivery { delivery, place, row, hook } = found;
    let is_dead = matches!(place, RowPlace::Dead { .. });
    let dead_bytes = if is_dead { i64::from(delivery.size) } else { 0 };

    page.ops.batch_mut().delete(Cf::Deliveries, &delivery.row().encode());
    page.ops.unindex_row(delivery, *place);
    page.ops.count_migrated(delivery.tenant, Field::DeadBytes, -dead_bytes);

    let lanes = lanes(hook, sinks);
    // An imported row is due at time 0, which would distort the age of the backlog.
    let at_ms = if row.at_ms == 0 && !is_dead { hook.received_at_ms } else { row.at_ms };
    for (sink, spec) in (0..UNBOUND_DEAD).zip(sinks) {
        let delivery = Claimed { sink, ..*delivery };
        let key = delivery.row().encode();
        let exists = page.store.get(Cf::Deliveries, &key)?.is_some()
            || !page.new_rows.insert(delivery.row());
        if exists {
            continue;
        }

        let lane = lanes.get(usize::from(sink)).copied().flatten();
        let bound = DeliveryRow {
            module: Some(spec.module().to_owned()),
            source_id: Some(hook.source_id.clone()),
            lane,
            at_ms,
            ..row.clone()
        };
        let bound = DeliveryRow { sink_name: spec.name().map(str::to_owned), ..bound };
        page.ops.batch_mut().put(Cf::Deliveries, &key, &bound.encode(ValueVersion::V0));

        let place = match lane {
            _ if is_dead => *place,
            Some(lane) => RowPlace::Member { lane },
            None => RowPlace::Due { at_ms, kind: DueKind::after_attempts(row.attempts) },
        };
        page.ops.index_row(&delivery, place);
        page.ops.count_migrated(delivery.tenant, Field::DeadBytes, dead_bytes);
    }
    Ok(())
}

/// Moves a row to the lane that its hook would get now. If its sink is gone or no longer ordered, no new hook joins a lane,
/// so the row stays in its old one.
fn move_to_lane(page: &mut Converter<'_>, found: IndexedDelivery<'_>, sinks: &[SinkSpec]) {
    let IndexedDelivery { delivery, place, row, hook } = found;
    let Some(old_lane) = row.lane else { return };
    let candidates =
        sinks.iter().enumerate().map(|(index, sink)| (sink.module(), sink.name(), index));
    let Ok(sink) = RowSink::of(delivery.sink, &row).bind(&hook.source_id, candidates) else {
        return;
    };
    let Some(lane) = lanes(&hook, sinks).get(sink).copied().flatten() else { return };
    if lane == old_lane {
        return;
    }

    let moved = DeliveryRow { lane: Some(lane), ..row }.encode(ValueVersion::V0);
    page.ops.batch_mut().put(Cf::Deliveries, &delivery.row().encode(), &moved);

    match place {
        // The index entry of a dead letter names no lane.
        RowPlace::Dead { .. } => return,
        RowPlace::Member { .. } => {}
        // A head becomes a member, and dispatch promotes it again.
        RowPlace::Due { .. } | RowPlace::Claimed => {
            let old = LaneKey { tenant: delivery.tenant, lane: old_lane };
            page.ops.end_lane(old);
            page.ops.mark_lane(old);
        }
    }
    page.ops.unindex_row(&delivery, place);
    page.ops.index_row(&delivery, RowPlace::Member { lane });
}

#[cfg(test)]
#[test]
fn a_stored_sink_of_any_type_binds_without_its_other_keys() {
    for kind in crate::model::sink_spec::broker::TYPES {
        let source = json!({"sinks": [{"type": kind, "name": "a", "ordered": true, "newer": 1}]});
        let sinks = stored_sinks(source.to_string().as_bytes()).unwrap();
        assert_eq!((sinks[0].name(), sinks[0].ordered().is_some()), (Some("a"), true), "{kind}");
    }
}
