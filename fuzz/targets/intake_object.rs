//! Arbitrary objects of an intake log in a bucket: decoding never panics, and a decoded object is encoded to the same bytes.
//!
//! The input is tried as it is, and as the content of an object with a correct length and checksum.
#![no_main]

use ankusa_actors::model::backup::SigningKeys;
use ankusa_actors::model::intake::{LogObject, decode_floor, decode_log_id, encode_floor};
use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use sha2::{Digest, Sha256};

fuzz_target!(|bytes: &[u8]| {
    let keys = SigningKeys::default();
    let _ = (LogObject::decode(&Bytes::copy_from_slice(bytes), &keys), decode_log_id(bytes));
    if let Some(floor) = decode_floor(bytes) {
        assert_eq!(encode_floor(floor).as_bytes(), bytes);
    }
    let length = u32::try_from(9 + bytes.len() + 96).unwrap().to_be_bytes();
    let content = [b"ANKL\x01", &length[..], bytes].concat();
    let sealed = Bytes::from([&content[..], &Sha256::digest(&content), &[0; 64]].concat());
    if let Ok(object) = LogObject::decode(&sealed, &keys) {
        assert_eq!(object.encode(&keys).unwrap(), sealed);
        assert!(LogObject::decode(&sealed, &SigningKeys::new(["key"])).is_err());
    }
});
