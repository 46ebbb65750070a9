//! Encodes the hooks of a batch, and does once what they have in common.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::{BufferedHook, NewHook, SubmitOptions};
use crate::model::delivery::{DeliveryRow, PendingRow};
use crate::model::filter::Selection;
use crate::model::ids::DEFAULT_TENANT;
use crate::model::ops::{UNROUTED_SINK, stored_size};
use crate::model::selected::SelectedSinks;
use crate::model::value_version::ValueVersion;
use crate::queue::key_claim::KeyClaim;
use crate::queue::writer_handle::{CommitEntry, Origin};
use crate::sources::Source;

pub(super) struct HookEncoder {
    version: ValueVersion,
    keys: BytesMut,
    /// The record of the previous hook's sinks. The next hook usually has the same source and selection.
    previous: Option<CachedRecord>,
}

/// The record of the sinks that one selection has in one version of a source.
struct CachedRecord {
    source: Arc<Source>,
    selection: Selection,
    record: SelectedSinks,
}

impl HookEncoder {
    pub(super) fn new(version: ValueVersion) -> Self {
        Self { version, keys: BytesMut::new(), previous: None }
    }

    pub(super) fn encode(&mut self, buffered: BufferedHook) -> CommitEntry {
        let BufferedHook { hook, options, reply, permit, deadline } = buffered;
        let SubmitOptions { share_percent: _, source, selection, summary, aliases } = options;
        let NewHook { mut envelope, sinks, lanes, key_ttl_ms } = hook;
        let version = self.version;

        // The stored hook records its selected sinks, so that a later change of the filters does not affect a recovery.
        let value = Bytes::from(match &source {
            Some(source) if !selection.is_dead_letter() => {
                let misfiltered = source.misfiltered(&selection);
                envelope.encode_with(version, self.record(source, &selection), &misfiltered)
            }
            Some(_) | None => envelope.encode(version),
        });

        // Each selected sink gets a row. A dead letter of no sink gets an unrouted one.
        let size = stored_size(&value);
        let mut rows = Vec::new();
        for (sink, module) in (0_u16..).zip(sinks.iter()) {
            let index = usize::from(sink);
            if selection.contains(index) {
                let lane = lanes.get(index).copied().flatten();
                let name = source.as_ref().and_then(|source| source.sinks.get(index)?.name());
                let digest = source.as_ref().and_then(|source| source.sink_digest(index));
                let row = if selection.is_undecided_for(index) {
                    let row = DeliveryRow::pending(module, &envelope.source_id, size, 0);
                    let row = DeliveryRow {
                        lane,
                        sink_name: name.map(str::to_owned),
                        sink_digest: digest,
                        is_undecided: true,
                        ..row
                    };
                    PendingRow::of(row, version)
                } else {
                    PendingRow::of_sink(
                        name,
                        digest,
                        lane,
                        module,
                        &envelope.source_id,
                        size,
                        version,
                    )
                };
                rows.push((sink, row));
            }
        }
        if selection.is_dead_letter() {
            rows.push((
                UNROUTED_SINK,
                PendingRow::unrouted(&envelope.source_id, size, None, version),
            ));
        }

        // The key contains the tenant, so it is built before the tenant is moved out of the envelope.
        let key =
            key_ttl_ms.and_then(|ttl_ms| KeyClaim::of(&envelope, &aliases, ttl_ms, &mut self.keys));
        let tenant = envelope.tenant_id.take().map_or(Cow::Borrowed(DEFAULT_TENANT), Cow::Owned);
        CommitEntry {
            origin: Origin::Ingest,
            tenant,
            received_at_ms: envelope.received_at_ms,
            value,
            rows,
            key,
            summary,
            reply,
            permit,
            deadline,
        }
    }

    fn record(&mut self, source: &Arc<Source>, selection: &Selection) -> &SelectedSinks {
        self.previous.take_if(|cached| {
            !Arc::ptr_eq(&cached.source, source) || cached.selection != *selection
        });
        let cached = self.previous.get_or_insert_with(|| CachedRecord {
            source: Arc::clone(source),
            selection: selection.clone(),
            record: source.record(selection),
        });
        &cached.record
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::model::envelope::Envelope;
    use crate::model::filter::Selector;
    use crate::model::ids::HookId;

    #[test]
    fn a_hook_never_gets_the_record_of_another_selection() {
        let sink = json!({"type": "http", "url": "https://w.example/", "filter": {"json.n": 1}});
        let selector = Selector::of(&from_value(json!({"sinks": [sink]})).unwrap()).unwrap();
        let source = Arc::new(Source { modules: ["A"].into(), ..Source::new("a", Vec::new()) });
        let mut encoder = HookEncoder::new(ValueVersion::V1);
        for (body, sinks) in [(r#"{"n":1}"#, 1), (r#"{"n":2}"#, 0), (r#"{"n":1}"#, 1)] {
            let selection = selector.select(&Envelope::new(HookId::v7(1, 2), "a", body));
            assert_eq!(encoder.record(&source, &selection).sinks().len(), sinks, "{body}");
        }
    }

    #[test]
    fn a_hook_never_gets_the_record_of_another_version_of_its_source() {
        let source = |module: &'static str| {
            Arc::new(Source { modules: [module].into(), ..Source::new("a", Vec::new()) })
        };
        let (mut encoder, all) = (HookEncoder::new(ValueVersion::V1), Selection::default());
        for module in ["A", "B", "A"] {
            let record = encoder.record(&source(module), &all);
            assert_eq!(record.sinks()[0].sink.module, Some(module));
        }
    }
}
