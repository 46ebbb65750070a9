//! Table, blob, WAL and manifest files, as salvage reads them: decoding never panics, loops or allocates without bound.
#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| ankusa_node::rocks::fuzz_store_files(bytes));
