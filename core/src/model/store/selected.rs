//! The sinks that were selected for a hook at its ack.
//!
//! They are stored with the hook, so they reach the archive and the intake log. A node that recovers the hook from either
//! creates the same deliveries, whatever its own filters and sinks are.

use super::etf::{EtfError, Reader, TermWriter};
use crate::model::sink_binding::RowSink;

/// One selected sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Selected<'a> {
    pub sink: RowSink<'a>,
    /// A digest of its URL and headers, which is recorded only for a sink without a name.
    pub address: Option<u16>,
}

/// The encoded list of `{index, module, name or address}`. It has no atom that an older reader could lack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelectedSinks(pub(crate) Vec<u8>);

impl SelectedSinks {
    pub fn new(sinks: &[Selected<'_>]) -> Self {
        /// Enough for a sink with a short name.
        const SINK_BYTES: usize = 64;
        let mut term = Vec::with_capacity(SINK_BYTES * sinks.len().max(1));
        TermWriter::bare(&mut term).list(sinks.iter(), |writer, Selected { sink, address }| {
            writer.tuple(3);
            writer.uint(sink.index.into());
            writer.optional_text(sink.module);
            match (sink.name, address) {
                (None, Some(address)) => writer.uint((*address).into()),
                (name, _) => writer.optional_text(name),
            }
        });
        Self(term)
    }

    /// Returns `None` for a term of another form, which a later release may write.
    pub(crate) fn of_term(term: &[u8]) -> Option<Self> {
        decode(term).ok()?;
        Some(Self(term.to_vec()))
    }

    pub fn sinks(&self) -> Vec<Selected<'_>> {
        decode(&self.0).unwrap_or_default()
    }
}

fn decode(term: &[u8]) -> Result<Vec<Selected<'_>>, EtfError> {
    let mut sinks = Vec::new();
    Reader::bare(term).list(|item| {
        item.tuple(3)?;
        let index = u16::try_from(item.uint()?).map_err(|_| item.unexpected("a sink's index"))?;
        let module = item.optional_text()?;

        // The type of the last element determines which of the two it is.
        let name_or_address = item.term()?;
        let name = name_or_address.as_binary().and_then(|name| std::str::from_utf8(name).ok());
        let address = name_or_address.as_u64().and_then(|address| u16::try_from(address).ok());

        sinks.push(Selected { sink: RowSink { index, module, name, digest: None }, address });
        Ok::<_, EtfError>(())
    })?;
    Ok(sinks)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::delivery::{DeliveryRow, PendingRow};
    use crate::model::envelope::Envelope;
    use crate::model::ids::HookId;
    use crate::model::value_version::ValueVersion;

    const SINKS: [Selected<'_>; 2] = [
        Selected {
            sink: RowSink { index: 0, module: Some("A"), name: None, digest: None },
            address: Some(7),
        },
        Selected {
            sink: RowSink { index: 2, module: Some("B"), name: Some("c"), digest: None },
            address: None,
        },
    ];

    /// The last pair of the hook's map.
    const GOLDEN: &[u8] = b"m\0\0\0\x05sinksl\0\0\0\x02\
        h\x03a\0m\0\0\0\x01Aa\x07\
        h\x03a\x02m\0\0\0\x01Bm\0\0\0\x01cj";

    #[test]
    fn the_sinks_keep_their_format_and_change_nothing_else_in_a_hook() {
        let (hook, selected) =
            (Envelope::new(HookId::v7(1, 2), "s", "{}"), SelectedSinks::new(&SINKS));
        for version in [ValueVersion::V0, ValueVersion::V1] {
            let (plain, value) = (hook.encode(version), hook.encode_with(version, &selected, &[]));
            assert_eq!(&value[plain.len()..], GOLDEN);
            assert_eq!(Envelope::decode(&value).as_ref(), Ok(&hook));
            assert_eq!(SelectedSinks::of_hook(&value).unwrap().sinks(), SINKS);
            assert_eq!(SelectedSinks::of_hook(&plain), None);
            assert!((0..value.len()).all(|end| SelectedSinks::of_hook(&value[..end]).is_none()));
            let unfit = hook.encode_with(version, &selected, &["a".into(), "http:1".into()]);
            assert_eq!(&unfit[value.len()..], b"m\0\0\0\x05unfitm\0\0\0\x09a\0http:1\0");
            assert_eq!(Envelope::decode(&unfit).as_ref(), Ok(&hook));
            assert_eq!(Envelope::misfiltered(&unfit), ["a", "http:1"]);
            assert!(Envelope::misfiltered(&value).is_empty());
            let row = PendingRow::unrouted("s", 1, Some(&selected), version).bytes(5);
            assert_eq!(DeliveryRow::decode(&row).unwrap().selected_sinks.as_ref(), Some(&selected));
        }
    }
}
