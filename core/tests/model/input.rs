//! Sizes, text encodings and JSON paths as people write them.

use ankusa_core::model::dedupe::JsonPath;
use ankusa_core::model::input::{decode_text, json_path, size_bytes};
use ankusa_core::model::ordering::{LaneRules, OrderBy, lane};

#[test]
fn a_size_is_converted_by_its_unit() {
    for (text, bytes) in [
        ("512B", 512),
        ("512 bytes", 512),
        ("8MB", 8_000_000),
        ("8 mb", 8_000_000),
        ("64KiB", 65_536),
        ("1.5GiB", 3 << 29),
        ("0.1Ki", 103),
        ("2TB", 2_000_000_000_000),
    ] {
        assert_eq!(size_bytes(text), Ok(bytes), "{text}");
    }
    for (text, cause) in [
        ("8m", "write 8MB for powers of 1000 or 8MiB for powers of 1024"),
        ("8", "a number and a unit"),
        ("-8MB", "a number and a unit"),
        ("1,5MB", "a number and a unit"),
        ("8Mbit", "a number and a unit"),
        ("8é", "a number and a unit"),
        ("1.5B", "whole number of bytes"),
        ("99999999TiB", "too large"),
    ] {
        assert!(size_bytes(text).is_err_and(|error| error.contains(cause)), "{text}");
    }
}

#[test]
fn text_is_utf8_or_marked_utf16() {
    let plain = "a: é 🔑\r\n";
    let marked = format!("\u{feff}{plain}");
    let utf16 = |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect();
    let valid: [Vec<u8>; 4] = [
        plain.into(),
        marked.clone().into(),
        utf16(&marked, u16::to_le_bytes),
        utf16(&marked, u16::to_be_bytes),
    ];
    for bytes in valid {
        assert_eq!(decode_text(&bytes).as_deref(), Ok(plain), "{bytes:?}");
    }

    for other in [&b"a\0b\0"[..], b"\xff\xfe\0\0a\0\0\0", b"\xff\xfea\0b"] {
        assert!(decode_text(other).unwrap_err().ends_with("at line 1; save it as UTF-8"));
    }
    assert_eq!(
        decode_text(b"a\n# \xe9").unwrap_err(),
        "is not valid UTF-8 at line 2; save it as UTF-8"
    );
}

#[test]
fn every_spelling_of_a_path_gives_the_same_dedupe_key_and_lane() {
    let body = br#"{"items": [{"id": 1}, {"id": 2}]}"#;
    for path in
        ["items.1.id", "items[1].id", "/items/1/id", "$.items[1].id", "$['items'][1][\"id\"]"]
    {
        assert_eq!(JsonPath::parse(path).unwrap().find(body).as_deref(), Some("2"), "{path}");
        let rules = LaneRules::new([Some(OrderBy::Json(path.to_owned()))]);
        assert_eq!(rules.lanes("s", &[], body), [Some(lane("s", 0, b"2"))], "{path}");
    }
}

#[test]
fn a_path_can_name_any_member_but_only_one() {
    for (path, name) in
        [("$id", "$id"), ("$['a.b']", "a.b"), ("/a.b", "a.b"), ("/a~1b~01", "a/b~1")]
    {
        assert_eq!(json_path(path), Some(vec![name.to_owned()]), "{path}");
    }
    for path in [
        "$..id",
        "a[*].id",
        "a.*",
        "a[-1]",
        "a[0:2]",
        "a[?(@.x)]",
        "a[0",
        "a[0]b",
        "a/b",
        "/~2",
        "$.",
    ] {
        assert_eq!(json_path(path), None, "{path}");
    }
    let literal = JsonPath::parse("a/b").unwrap();
    assert_eq!(literal.find(br#"{"a/b": 7}"#).as_deref(), Some("7"));
}
