//! Claim packs: no read panics, a pack that decodes is exactly what was read, and a built pack decodes.
#![no_main]

use ankusa_actors::model::claim::PackId;
use ankusa_actors::model::claim::pack::{self, Item, Manifest, Pack};
use bytes::Bytes;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let object = Bytes::copy_from_slice(bytes);
    let _ = (Manifest::entry_bytes(bytes), Manifest::decode(bytes));
    for position in [0, 1, u16::MAX] {
        let _ = pack::locate(bytes, position);
    }
    if let Ok(decoded) = Pack::decode(&object) {
        assert_eq!(decoded.pieces.concat(), bytes);
    }

    // Mutation cannot produce valid digests, so the input is also used as bodies and content types.
    let item = |part: &[u8]| Item {
        id: "hook".to_owned(),
        body: Bytes::copy_from_slice(part),
        content_type: Some(String::from_utf8_lossy(part).into_owned()),
        received_at: None,
    };
    let items: Vec<Item> = bytes.splitn(4, |byte| *byte == 0).map(item).collect();
    let built = Pack::build(PackId::new(1, 2), &items).expect("a small pack is built");
    let object = Bytes::from(built.pieces.concat());
    assert_eq!(Pack::decode(&object).as_ref(), Ok(&built));
    for row in &built.manifest.claims {
        assert_eq!(pack::locate(&object, row.claim_id.position()), Ok(Some(row.placement())));
    }
});
