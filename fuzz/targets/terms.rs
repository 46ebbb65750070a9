//! Terms: a term decodes to a tree exactly when it can be skipped, in memory bounded by its size.
#![no_main]

use ankusa_actors::model::etf::{Reader, Term};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let passed = Reader::versioned(bytes).and_then(|mut reader| {
        reader.skip()?;
        reader.end()
    });
    let tree = Term::decode(bytes);
    assert_eq!(passed.as_ref().err(), tree.as_ref().err());
    if let Ok(term) = tree {
        let _ = term.text(200);
        // Only NaN differs from itself, and the decoder rejects it.
        assert_eq!(term, term.clone());
    }
});
