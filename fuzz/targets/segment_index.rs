//! Index objects: decoding never panics, and a decoded index survives re-encoding.
#![no_main]

use ankusa_actors::model::archive::{Index, Segment};
use libfuzzer_sys::fuzz_target;

mod archive;

fuzz_target!(|bytes: &[u8]| {
    for object in [bytes, &archive::with_valid_trailer(bytes)] {
        let Ok(index) = Index::decode(object) else { continue };
        assert_eq!(Index::decode(&index.encode()).as_ref(), Ok(&index));
        assert_eq!(index.id_range().is_none(), index.entries.is_empty());
        // Offsets and lengths are arbitrary 64-bit values: sums must not overflow.
        assert!(Segment::object_bytes(1, index.frames_end()) >= index.frames_end());
    }
});
