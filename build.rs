//! Lets binaries and tests find a shared RocksDB at run time, such as the one of `scripts/build-rocksdb.sh dev`.
//! `LD_LIBRARY_PATH` would also apply to the servers that tests start. A static library needs nothing.

use std::env;
use std::path::Path;

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=ROCKSDB_STATIC");
    if env::var_os("ROCKSDB_STATIC").is_none()
        && let Some(directory) = env::var_os("ROCKSDB_LIB_DIR")
        && let Ok(library) = Path::new(&directory).join("librocksdb.so").canonicalize()
        && let Some(directory) = library.parent()
    {
        // Plain cargo gets this library from .cargo/config.toml, also for a binary that is meant for another host.
        if env::var("PROFILE").is_ok_and(|profile| profile == "release") {
            println!(
                "cargo::warning=this binary runs only while {} exists; `make install` builds one to deploy",
                library.display()
            );
        }

        // `-Wl,` would split a path at its commas.
        println!("cargo::rustc-link-arg=-Xlinker");
        println!("cargo::rustc-link-arg=-rpath={}", directory.display());
    }
}
