//! Arbitrary values of `m:failing_sinks`: decoding never panics, and a decoded row survives re-encoding.
#![no_main]

use ankusa_actors::dispatch::{decode_failing_sinks, encode_failing_sinks};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let Some(periods) = decode_failing_sinks(bytes) else { return };
    let encoded = encode_failing_sinks(&periods);

    // A corrupt row can list a sink twice, and then it shrinks.
    assert!(encoded.len() <= bytes.len());
    assert_eq!(decode_failing_sinks(&encoded), Some(periods));
});
