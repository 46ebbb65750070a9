//! Claim references, pack keys and claim rows: no parser panics, and a reference has exactly one spelling.
#![no_main]

use ankusa_actors::model::claim::{ClaimRef, ClaimRow, KeyLayout, PackKey, RefKeys};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Ok(row) = ClaimRow::decode(bytes) {
        assert_eq!(ClaimRow::decode(&row.encode()), Ok(row));
    }
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let _ = PackKey::parse(text);
    let Ok(reference) = text.parse::<ClaimRef>() else { return };
    assert_eq!(reference.to_string(), text);
    assert!(RefKeys::new(["a key that signed no input"]).verify(&reference, 0, false).is_err());
    for layout in [KeyLayout::Flat, KeyLayout::Sharded] {
        let key = layout.key(&reference.tenant, reference.id.pack());
        let parsed = PackKey::parse(&key).expect("the key of a pack parses");
        assert_eq!((parsed.tenant, parsed.pack), (&*reference.tenant, Some(reference.id.pack())));
    }
});
