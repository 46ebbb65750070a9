//! Decides how the binaries and tests of a package find RocksDB and the C++ runtime.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=ROCKSDB_STATIC");

    match env::var_os("ROCKSDB_LIB_DIR") {
        Some(directory) if env::var_os("ROCKSDB_STATIC").is_none() => {
            add_run_path(Path::new(&directory));
            Ok(())
        }
        Some(_) | None => link_runtime_statically(),
    }
}

/// Lets the binaries find a shared RocksDB, such as the one of `scripts/build-rocksdb.sh dev`. `LD_LIBRARY_PATH` would also apply
/// to the servers that tests start.
fn add_run_path(link_directory: &Path) {
    let Ok(library) = link_directory.join("librocksdb.so").canonicalize() else { return };
    let Some(directory) = library.parent() else { return };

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

/// Links GCC's libraries into the binaries, because a server's are older than those of the compiler.
///
/// `-static-libstdc++` and `-static-libgcc` have no effect, since RocksDB's crate and Rust's standard library ask for the shared
/// libraries by name. The linker therefore gets scripts with those names, which it finds before the compiler's own files.
fn link_runtime_statically() -> io::Result<()> {
    let directory = PathBuf::from(env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?);
    fs::write(directory.join("libstdc++.so"), "INPUT(-l:libstdc++.a)")?;
    fs::write(directory.join("libgcc_s.so"), "GROUP(-l:libgcc_eh.a -l:libgcc.a)")?;

    // Unlike `rustc-link-search`, this does not apply to programs that embed the node.
    println!("cargo::rustc-link-arg=-L{}", directory.display());
    Ok(())
}
