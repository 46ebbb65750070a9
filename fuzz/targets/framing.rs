//! The framing trackers that run alongside the HTTP parser reach the same state regardless of how the input is chunked.
#![no_main]
#![allow(dead_code)]

use libfuzzer_sys::fuzz_target;

#[path = "../../io/src/front/http/frames.rs"]
mod frames;
#[path = "../../io/src/front/http/framing.rs"]
mod framing;

use frames::Http2Framing;
use framing::Http1Framing;

fuzz_target!(|bytes: &[u8]| {
    let Some((&size, bytes)) = bytes.split_first() else { return };
    let size = usize::from(size).max(1);
    let (mut whole, mut pieces) = (Http1Framing::new(), Http1Framing::new());
    whole.feed(bytes);
    bytes.chunks(size).for_each(|piece| pieces.feed(piece));
    let told = |it: &Http1Framing| {
        (
            it.heads(),
            it.first_ambiguous(),
            it.is_in_head(),
            it.is_in_request_line(),
            it.is_between_requests(),
        )
    };
    assert_eq!(told(&whole), told(&pieces));
    assert!(whole.take_spelled_names().eq(pieces.take_spelled_names()));

    let (mut whole, mut pieces) = (Http2Framing::after(24), Http2Framing::after(24));
    whole.feed(bytes);
    bytes.chunks(size).for_each(|piece| pieces.feed(piece));
    let told = |it: &Http2Framing| (it.heads(), it.resets(), it.is_in_head());
    assert_eq!(told(&whole), told(&pieces));
});
