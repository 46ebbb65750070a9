//! Arbitrary status objects: decoding never panics, and only the signing key makes a status valid.
//!
//! The input is tried as it is, and as a status with a correct signature.
#![no_main]

use ankusa_actors::model::backup::SigningKeys;
use ankusa_actors::model::fleet::Status;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let keys = SigningKeys::new(["key"]);
    let decode =
        |object: &[u8], keys: &SigningKeys| Status::decode(object, keys, "default", "eu/node-a/");
    let other = SigningKeys::new(["other"]);
    let _ = decode(bytes, &keys);
    let text = String::from_utf8_lossy(bytes);
    let signature = keys.sign(&format!("ankusa status 1\n{text}")).unwrap();
    let signed = format!(r#"{{"version":1,"signature":"{signature}","status":{text}}}"#);
    assert!(decode(signed.as_bytes(), &other).is_err());
    if let Ok(status) = decode(signed.as_bytes(), &keys)
        && let Some(object) = status.encode(&keys)
    {
        assert_eq!(decode(&object, &keys), Ok(status));
    }
});
