//! Stored header names, applied to an encoded request: only the case of letters changes, and only in the headers.
//!
//! The input is the list of names, a zero byte and the request.
#![no_main]

use libfuzzer_sys::fuzz_target;

#[path = "../../io/src/sinks/spelling.rs"]
mod spelling;

use spelling::SpelledNames;

/// The end of the head, and a body that looks like a header.
const BODY: &[u8] = b"\r\n\r\nx-in-body: 1\r\n";

fuzz_target!(|bytes: &[u8]| {
    let Some(at) = bytes.iter().position(|byte| *byte == 0) else { return };
    let names = SpelledNames([&bytes[..at], b",X-In-Body"].concat().into());
    let request = [&bytes[at + 1..], BODY].concat();

    let mut spelled = request.clone();
    names.apply(&mut spelled);

    let is_line_end = |byte: &u8| *byte == b'\n';
    assert!(spelled.eq_ignore_ascii_case(&request));
    assert_eq!(spelled.split(is_line_end).next(), request.split(is_line_end).next());
    assert!(spelled.ends_with(BODY));
});
