#!/usr/bin/env bash
# Builds a small program in the way of `make install`, and checks that it can run on another host. Like the node, it has C++ code
# that asks for the shared runtime, and generated code that can panic.
set -euo pipefail
cd -P "$(dirname "$0")/../.."
root=$PWD
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export CARGO_TARGET_DIR=$work/target ROCKSDB_LIB_DIR=$work ROCKSDB_STATIC=1
cd "$work"

mkdir src target
cat >Cargo.toml <<END
[package]
name = "linked"
edition = "2024"
build = "$root/build.rs"
END

"${CXX:-g++}" -std=c++23 -fPIC -c -x c++ - -o caught.o <<'END'
#include <stdexcept>
#include <string>

extern "C" int caught() {
  try {
    return std::stoi("not a number");
  } catch (const std::invalid_argument&) {
    return 7;
  }
}
END
ar crs libcaught.a caught.o

echo 'fn generated() { panic!("expected") }' >target/generated.rs
cat >src/main.rs <<'END'
include!(concat!(env!("CARGO_TARGET_DIR"), "/generated.rs"));

#[link(name = "caught", kind = "static")]
#[link(name = "stdc++")]
unsafe extern "C" {
    safe fn caught() -> i32;
}

fn main() {
    assert_eq!(caught(), 7);
    assert!(std::panic::catch_unwind(generated).is_err());
}
END

RUSTFLAGS='-L .' "$root/scripts/without-local-paths.sh" cargo build --quiet --release
target/release/linked 2>errors || { cat errors >&2; exit 1; }
"$root/tests/deploy/libraries.sh" target/release/linked
