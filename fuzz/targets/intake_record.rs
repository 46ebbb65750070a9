//! Arbitrary records of the intake log: decoding never panics, and a decoded record survives re-encoding.
//!
//! The input is the key, a line per header as `name=value`, an empty line, and the value.
#![no_main]

use ankusa_actors::model::intake::{
    FIRST_INCARNATION, IntakeMeta, LogRecord, LogState, Producer, Unlogged,
};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let end = bytes.windows(2).position(|pair| pair == b"\n\n").unwrap_or(bytes.len());
    let mut lines = bytes[..end].split(|byte| *byte == b'\n');
    let key = lines.next().unwrap_or_default().to_vec().into();
    let headers = lines.map(|line| {
        let mut parts = line.splitn(2, |byte| *byte == b'=');
        let mut part = || parts.next().unwrap_or_default().to_vec().into();
        (part(), part())
    });
    let value = bytes.get(end + 2..).unwrap_or_default().to_vec().into();
    let logged = LogRecord { key, headers: headers.collect(), value };
    let _ = (logged.decode_quarantined(), logged.unlogged(), Unlogged::decode(Some(bytes)));
    if let Ok(record) = logged.decode() {
        let again =
            Producer::new("node", FIRST_INCARNATION).record(record.seq, record.value.clone());
        assert_eq!(again.unwrap().decode(), Ok(record));
    }
    let mut rows = bytes.split(|byte| *byte == b'\n');
    let _ = IntakeMeta::decode(std::array::from_fn(|_| rows.next()));
    let mut rows = bytes.split(|byte| *byte == b'\n');
    let _ = LogState::decode(std::array::from_fn(|_| rows.next()));
});
