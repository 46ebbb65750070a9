//! Backup manifests: decoding never panics, an accepted manifest names only plain files below its root, and it survives
//! signing and re-encoding. So do lineage rows and records.
#![no_main]

use std::collections::BTreeSet;

use ankusa_actors::model::backup::lineage::{Lineage, LineageRecord};
use ankusa_actors::model::backup::{Manifest, SigningKeys};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    if let Some(row) = Lineage::decode(bytes) {
        assert_eq!(Lineage::decode(&row.encode()), Some(row));
    }
    if let Some(record) = LineageRecord::decode(bytes) {
        assert_eq!(LineageRecord::decode(&record.encode()), Some(record));
    }
    let Ok(parsed) = Manifest::decode(bytes, None) else { return };
    let (manifest, keys) =
        (&parsed.manifest, SigningKeys::new(["a key that no seed was signed with"]));
    assert!(parsed.check_signature(&keys).is_err());
    let mut names = BTreeSet::new();
    for file in &manifest.files {
        let is_plain = |b: u8| b.is_ascii_alphanumeric() || b == b'.' || b == b'-';
        assert!(file.name.bytes().all(is_plain) && !file.name.starts_with('.'));
        assert!(names.insert(&file.name));
        let (directory, object) = file.relative_key().split_once('/').unwrap();
        assert!(directory == "sst" || directory == manifest.id.to_string());
        assert!(object.bytes().all(is_plain) && object.ends_with(&file.name));
    }
    let again = Manifest::decode(&manifest.encode(&keys), Some(manifest.id)).unwrap();
    assert_eq!((&again.manifest, again.check_signature(&keys)), (manifest, Ok(())));
});
