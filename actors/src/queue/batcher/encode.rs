//! Encodes the hooks of a batch, and does once what they have in common.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::{Buffered, NewHook, SubmitOptions};
use crate::model::delivery::PendingRow;
use crate::model::envelope::Envelope;
use crate::model::filter::Selection;
use crate::model::ids::DEFAULT_TENANT;
use crate::model::keys::{DedupeKey, Held};
use crate::model::ops::{UNROUTED_SINK, stored_size};
use crate::model::selected::SelectedSinks;
use crate::model::value_version::ValueVersion;
use crate::queue::recent_keys::KeyClaim;
use crate::queue::writer_handle::{CommitEntry, Origin};
use crate::sources::Source;

/// The size of a buffer that dedupe keys share. It is small, because each key that the Writer remembers keeps its buffer.
const KEY_BUFFER_BYTES: usize = 1_000;

pub(super) struct Encoder {
    version: ValueVersion,
    keys: BytesMut,
    /// The record of the previous hook's sinks. The next hook usually has the same source and selection.
    previous: Option<(Arc<Source>, Selection, SelectedSinks)>,
}

impl Encoder {
    pub(super) fn new(version: ValueVersion) -> Self {
        Self { version, keys: BytesMut::new(), previous: None }
    }

    pub(super) fn encode(&mut self, buffered: Buffered) -> CommitEntry {
        let Buffered { hook, options, reply, permit, deadline } = buffered;
        let SubmitOptions { share_percent: _, source, selection, summary } = options;
        let NewHook { mut envelope, sinks, lanes, key_ttl_ms } = hook;
        let version = self.version;
        let value = Bytes::from(match source.as_ref().filter(|_| !selection.is_dead_letter()) {
            Some(source) => {
                let misfiltered = source.misfiltered(&selection);
                envelope.encode_with(version, self.record(source, &selection), &misfiltered)
            }
            None => envelope.encode(version),
        });
        let size = stored_size(&value);
        let row = |(sink, module): (u16, &&'static str)| {
            let lane = lanes.get(usize::from(sink)).copied().flatten();
            let name = source.as_ref().and_then(|it| it.sinks.get(usize::from(sink))?.name());
            (sink, PendingRow::named(name, lane, module, &envelope.source_id, size, version))
        };
        let selected =
            (0..).zip(sinks.iter()).filter(|(sink, _)| selection.contains(usize::from(*sink)));
        let unrouted =
            || (UNROUTED_SINK, PendingRow::unrouted(&envelope.source_id, size, None, version));
        let rows = selected.map(row).chain(selection.is_dead_letter().then(unrouted)).collect();
        let key = key_ttl_ms.and_then(|ttl_ms| claim(&envelope, ttl_ms, &mut self.keys));
        let tenant = envelope.tenant_id.take().map_or(Cow::Borrowed(DEFAULT_TENANT), Cow::Owned);
        let (origin, received_at_ms) = (Origin::Ingest, envelope.received_at_ms);
        CommitEntry {
            origin,
            tenant,
            received_at_ms,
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
        self.previous
            .take_if(|(of, selected, _)| !Arc::ptr_eq(of, source) || selected != selection);
        let new = || (Arc::clone(source), selection.clone(), source.record(selection));
        &self.previous.get_or_insert_with(new).2
    }
}

/// The key claim of a hook that has a dedupe key, before the lookup. The key is taken from the capacity of `buffer`.
pub(in crate::queue) fn claim(
    envelope: &Envelope,
    ttl_ms: u64,
    buffer: &mut BytesMut,
) -> Option<Box<KeyClaim>> {
    let key = envelope.dedupe_key.as_deref()?;
    let key = DedupeKey::new(envelope.tenant(), &envelope.source_id, key)?;
    if buffer.capacity() < key.encoded_len() {
        *buffer = BytesMut::with_capacity(key.encoded_len().max(KEY_BUFFER_BYTES));
    }
    key.encode_to(buffer);
    let (key, hook) = (buffer.split().freeze(), envelope.id);
    Some(Box::new(KeyClaim { key, hook, ttl_ms, held: Held::Nothing, seen: 0 }))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::model::filter::Selector;
    use crate::model::ids::HookId;

    #[test]
    fn a_hook_never_gets_the_record_of_another_selection() {
        let sink = json!({"type": "http", "url": "https://w.example/", "filter": {"json.n": 1}});
        let selector = Selector::of(&from_value(json!({"sinks": [sink]})).unwrap()).unwrap();
        let source = Arc::new(Source { modules: ["A"].into(), ..Source::new("a", Vec::new()) });
        let mut encoder = Encoder::new(ValueVersion::V1);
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
        let (mut encoder, all) = (Encoder::new(ValueVersion::V1), Selection::default());
        for module in ["A", "B", "A"] {
            let record = encoder.record(&source(module), &all);
            assert_eq!(record.sinks()[0].sink.module, Some(module));
        }
    }
}
