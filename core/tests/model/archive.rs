//! The archive's formats against their golden vectors, and against corrupt input.

use ankusa_core::model::archive::{
    Codec, Codecs, Day, DayManifest, FormatError, Index, InvalidCodec, Layout, Location, Raw,
    Segment, SegmentError, SegmentName, SegmentRow, SegmentWriter, decode_frame, decode_hook,
    is_same_node, node_name,
};
use ankusa_core::model::ids::Seq;
use bytes::Bytes;
use serde_json::Value;

fn golden(name: &str) -> Bytes {
    let all: Value =
        serde_json::from_str(include_str!("../../../tests/golden/archive.json")).unwrap();
    let hex = all[name].as_str().unwrap();
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn payloads(segment: &Segment) -> Vec<(u64, &[u8])> {
    segment.frames.iter().map(|frame| (frame.offset, &frame.payload[..])).collect()
}

fn with_byte(object: &Bytes, at: usize, byte: u8) -> Bytes {
    let mut changed = object.to_vec();
    changed[at] = byte;
    changed.into()
}

#[test]
fn a_segment_with_its_index_manifest_and_row_is_written_byte_for_byte() {
    let (mut writer, mut index) = (SegmentWriter::with_capacity(2, 12), Index::default());
    for (id, seq, payload) in [("a", 1, "hello"), ("b", 2, "world!!")] {
        let (offset, length) = writer.push(payload.as_bytes());
        index.entries.insert(id.to_owned(), Location { offset, length, seq: Seq(seq) });
    }
    let (segment, sha256) = writer.finish();
    assert_eq!(segment, golden("segment"));
    assert_eq!(SegmentWriter::with_capacity(0, 0).finish().0, golden("segment_empty"));
    assert_eq!(index.encode(), golden("index"));
    assert_eq!(Index::decode(&golden("index")).as_ref(), Ok(&index));

    let large = Index::decode(&golden("index_of_100")).unwrap();
    assert_eq!((large.entries.len(), large.encode().into()), (100, golden("index_of_100")));

    let directory = Layout::default().directory(Day::of_ms(1_688_169_000_086), "node-a", 1);
    let name = directory.segment(Seq(1), Seq(2));
    let mut manifest = DayManifest::empty(&directory);
    for _retry in 0..2 {
        manifest.add(&name, 72, index.id_range());
    }
    assert_eq!(manifest.encode(), golden("manifest"));
    assert_eq!(DayManifest::decode(&golden("manifest")), Ok(manifest));

    let row = SegmentRow { sha256: Some(sha256), ..SegmentRow::new(&name, &index, 1, 72).unwrap() };
    assert_eq!(row.encode(), golden("row"));
    assert_eq!(SegmentRow::decode(&golden("row")), Ok(row));
}

#[test]
fn both_formats_are_read() {
    let new = Segment::decode(&golden("segment")).unwrap();
    assert_eq!((new.format, payloads(&new)), (1, vec![(12, &b"hello"[..]), (25, b"world!!")]));
    let old = Segment::decode(&golden("segment_format_0")).unwrap();
    assert_eq!((old.format, payloads(&old)), (0, vec![(0, &b"hello"[..]), (13, b"world!!")]));
    let index = Index::decode(&golden("index_format_0")).unwrap();
    assert_eq!(index.entries["b"], Location { offset: 13, length: 15, seq: Seq(2) });
    let row = SegmentRow::decode(&golden("row_before_store_format_7")).unwrap();
    assert_eq!((row.format, row.count, row.node, row.codec), (0, 2, None, None));

    let hooks = Segment::decode(&golden("segment_of_envelopes")).unwrap().frames;
    let bodies: Vec<_> =
        hooks.iter().map(|frame| decode_hook(&frame.payload).unwrap().body).collect();
    assert_eq!(bodies, ["", r#"{"a":1}"#]);
}

#[test]
fn every_flipped_bit_and_every_truncation_is_an_error() {
    type Accepts = fn(&Bytes) -> bool;
    let decoders: [(&str, Accepts); 2] = [
        ("segment", |object| Segment::decode(object).is_ok()),
        ("index", |object| Index::decode(object).is_ok()),
    ];
    for (name, accepts) in decoders {
        let object = golden(name);
        for at in 0..object.len() {
            assert!(!accepts(&object.slice(..at)), "{name} cut at {at}");
            for bit in 0..8 {
                assert!(
                    !accepts(&with_byte(&object, at, object[at] ^ 1 << bit)),
                    "{name} {at}.{bit}"
                );
            }
        }
    }
}

#[test]
fn each_defect_has_its_own_error() {
    use FormatError::*;
    let (segment, index) = (golden("segment"), golden("index"));
    let segments = [
        (with_byte(&segment, 0, b'B'), BadMagic),
        (with_byte(&segment, 6, 2), UnsupportedFormat),
        (with_byte(&segment, 7, 9), UnsupportedFormat),
        (segment.slice(..60), Truncated),
        (Bytes::new(), Truncated),
        (with_byte(&segment, 21, b'!'), ShaMismatch),
        (with_byte(&golden("segment_format_0"), 22, b'!'), CrcMismatch),
    ];
    for (object, error) in segments {
        assert_eq!(Segment::decode(&object), Err(error));
    }
    assert_eq!(decode_frame(&segment.slice(12..25)).unwrap(), "hello");
    assert_eq!(decode_frame(&segment.slice(12..26)), Err(Malformed));
    assert_eq!(decode_frame(&with_byte(&segment, 21, b'!').slice(12..25)), Err(CrcMismatch));

    assert_eq!(Index::decode(&with_byte(&index, 6, 2)), Err(UnsupportedFormat));
    assert_eq!(Index::decode(&with_byte(&index, 26, 1)), Err(ShaMismatch));
    // A map that claims four billion entries, and an atom as an id.
    assert_eq!(Index::decode(b"\x83\x74\xff\xff\xff\xff"), Err(BadIndex));
    assert_eq!(Index::decode(b"\x83t\0\0\0\x01w\x01ah\x03a\0a\x01a\x01"), Err(BadIndex));

    for text in
        ["", "[1]", r#"{"format":1,"segments":1}"#, r#"{"format":1,"last_seq":"1","segments":1}"#]
    {
        assert_eq!(DayManifest::decode(text.as_bytes()), Err(BadManifest), "{text}");
    }
    assert_eq!(DayManifest::decode(br#"{"format":2}"#), Err(UnsupportedFormat));
}

#[test]
fn keys_are_built_and_parsed() {
    let layout = Layout { key_prefix: "p/".to_owned() };
    let directory = layout.directory("2024-02-29".parse().unwrap(), "a", 2);
    let name = directory.segment(Seq(7), Seq(12));
    let key = "p/archive/v1/dt=2024-02-29/a~2/seg-00000000000000000007-00000000000000000012.seg";
    assert_eq!(name.key(), key);
    assert_eq!(SegmentName::parse(&name.index_key()).as_ref(), Some(&name));
    assert_eq!(name.directory(), Some(directory));
    let undated = SegmentName::parse("seg/00000000000000000001-00000000000000000002.seg").unwrap();
    assert_eq!((undated.last, undated.directory()), (Seq(2), None));
    assert_eq!(SegmentName::parse("a/seg-1-2.seg"), None);

    for wrong in ["2023-02-29", "2024-2-9", "20240229", "2024-02-29 "] {
        assert!(wrong.parse::<Day>().is_err(), "{wrong}");
    }
    assert_eq!(Day::of_ms(u64::MAX).to_string(), "9999-12-31");
    assert_eq!(
        ["Web-1.local", "a/b~ü", "..", ""].map(node_name),
        ["Web-1.local", "a_b__", "node", "node"]
    );
    assert_eq!(node_name(&"n".repeat(64)).len(), 63);
    assert_eq!(
        ["a", "a~2", "ab"].map(|directory| is_same_node(directory, "a")),
        [true, true, false]
    );
}

/// A codec with this id and name, whose frames have no length.
struct Named(u8, &'static str);

impl Codec for Named {
    fn id(&self) -> u8 {
        self.0
    }

    fn name(&self) -> &'static str {
        self.1
    }

    fn encode(&self, _: &[u8], _: &mut Vec<u8>) {}

    fn frame_length(&self, _: &[u8]) -> Option<usize> {
        Some(0)
    }

    fn decode(&self, frame: Bytes) -> Result<Bytes, FormatError> {
        Ok(frame)
    }
}

#[test]
fn a_codec_needs_its_own_id_and_a_name_that_a_row_can_store() {
    let codecs = Codecs::default().reading(Named(2, "first")).unwrap();
    let long: &str = "x".repeat(256).leak();
    for (codec, error) in [
        (Named(0, "second"), InvalidCodec::IdInUse(0)),
        (Named(1, "second"), InvalidCodec::IdInUse(1)),
        (Named(2, "second"), InvalidCodec::IdInUse(2)),
        (Named(3, "first"), InvalidCodec::NameInUse("first")),
        (Named(3, Raw.name()), InvalidCodec::NameInUse(Raw.name())),
        (Named(3, ""), InvalidCodec::InvalidName("")),
        (Named(3, "nil"), InvalidCodec::InvalidName("nil")),
        (Named(3, long), InvalidCodec::InvalidName(long)),
    ] {
        assert_eq!(codecs.clone().writing(codec), Err(error));
    }
}

#[test]
fn the_row_decides_the_codec_except_in_format_0() {
    let codecs = Codecs::default().writing(Named(2, "empty")).unwrap();
    let frames = |object: &Bytes, name| {
        Segment::decode_with(object, &codecs, name).map(|segment| segment.frames.len())
    };
    let segment = golden("segment");
    assert_eq!(frames(&segment, None), Ok(2));
    assert_eq!(frames(&segment, Some("empty")), Err(FormatError::Malformed.into()));
    assert!(matches!(frames(&segment, Some("other")), Err(SegmentError::UnknownCodec { .. })));
    assert_eq!(frames(&golden("segment_format_0"), Some("other")), Ok(2));

    // A corrupt id is no unknown codec.
    assert_eq!(frames(&with_byte(&segment, 7, 9), None), Err(FormatError::ShaMismatch.into()));
}
