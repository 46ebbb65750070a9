//! A worker's reply: decompression stays within the limit, and a cookie keeps its value and gets only the node's scope.
//!
//! The input is a header's value, a zero byte and the body. The value is tried as `Content-Encoding` and as `Set-Cookie`.
#![no_main]

use ankusa_actors::model::reply::{
    MAX_REPLY_BYTES, decompressed, decompressed_start, scoped_to_node,
};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let Some(at) = bytes.iter().position(|byte| *byte == 0) else { return };
    let (header, body) = (&bytes[..at], &bytes[at + 1..]);

    assert_eq!(decompressed(None, body).as_deref(), Ok(body));
    if let Ok(plain) = decompressed(Some(header), body) {
        assert!(plain.len() <= MAX_REPLY_BYTES);
    }
    assert!(decompressed_start(Some(header), body, 100).is_none_or(|start| start.len() <= 100));
    check_cookie(&String::from_utf8_lossy(header));
});

fn check_cookie(cookie: &str) {
    let scoped = scoped_to_node(cookie);
    assert_eq!(scoped.split(';').next(), cookie.split(';').next());

    let is_scope = |attribute: &&str| {
        let name = attribute.split('=').next().unwrap_or_default().trim_ascii();
        ["path", "domain"].contains(&name.to_ascii_lowercase().as_str())
    };
    let scopes: Vec<&str> = scoped.split(';').skip(1).filter(is_scope).collect();
    assert_eq!(scopes, [" Path=/"], "{scoped}");
}
