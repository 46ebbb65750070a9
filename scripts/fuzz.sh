#!/usr/bin/env bash
# Fuzzes the targets of fuzz/ one after the other, from their committed corpora, on the stable toolchain.
#
#   scripts/fuzz.sh [--quick] SECONDS [TARGET...]
#
# --quick reuses the dependencies of `make run`, and instruments only the project's own crates. It builds in a fraction of the
# time, but runs fewer inputs per second, and the coverage of a dependency's parser does not guide it.
#
# Failing inputs are saved in fuzz/artifacts. New inputs that add coverage go to a working corpus in the build directory,
# never to the committed corpora. `scripts/fuzz.sh --keep TARGET` copies those that add coverage to the committed corpus.
# The working corpus is seeded from fuzz/found.tar.gz (thousands of small inputs from longer runs, one directory per
# target). `scripts/fuzz.sh --pack TARGET` minimizes the working corpus and writes it back to that archive. Dictionaries
# are in fuzz/dictionaries.
set -euo pipefail
cd "$(dirname "$0")/.."

# An input that takes a tenth of this is too slow for a server that all clients share.
timeout_s=10
# The targets' baseline memory, plus a wide margin over four times the largest input.
memory_mb=512
max_input_bytes=4096

quick=0 keep=0 pack=0 seconds=0
if [ "${1:-}" = --quick ]; then
  quick=1
  shift
fi
case ${1:-} in
  --keep) keep=1 ;;
  --pack) pack=1 ;;
  '' | 0 | *[!0-9]*) sed -n '2,13s/^# \{0,1\}//p' "$0" >&2; exit 2 ;;
  *) seconds=$1 ;;
esac
shift
targets=("$@")
[ ${#targets[@]} -gt 0 ] || mapfile -t targets < <(sed -n 's/^path = "targets\/\(.*\)\.rs"/\1/p' fuzz/Cargo.toml)

# The flags with which the compiler's fuzzing mode instruments for coverage.
coverage="-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 \
-Cllvm-args=-sanitizer-coverage-inline-8bit-counters -Cllvm-args=-sanitizer-coverage-pc-table \
-Cllvm-args=-sanitizer-coverage-trace-compares"
cargo_dir=$(realpath -m "${CARGO_TARGET_DIR:-target}")
build=$cargo_dir/fuzz
export CARGO_INCREMENTAL=0

# The build directory is separate, because artifacts built with other flags cannot be reused.
build_with_dependencies() {
  host=$(rustc -vV | sed -n 's/^host: //p')
  # An explicit --target keeps the flags off build scripts, which do not link the coverage runtime.
  CARGO_TARGET_DIR=$build RUSTFLAGS=$coverage \
    cargo build --quiet --locked --profile fuzz --package ankusa-fuzz --target "$host" "${targets[@]/#/--bin=}"
  binaries=$build/$host/fuzz
}

# Cargo keeps the artifacts of each workspace wrapper apart, and shares those of the dependencies.
build_own_crates() {
  mkdir -p "$build"
  cat >"$build/rustc" <<END
#!/bin/sh
case \${CARGO_PKG_NAME:-}:\${CARGO_CRATE_NAME:-} in
  *:build_script_build) ;;
  ankusa-core:*) exec "\$@" $coverage -Copt-level=1 -Clto=off -Cdebug-assertions=on ;;
  ankusa-actors:* | ankusa-blob:* | ankusa-io:* | ankusa-node:* | ankusa-fuzz:*) exec "\$@" $coverage ;;
esac
exec "\$@"
END
  chmod +x "$build/rustc"
  # The packages and the test are those of build-demo.sh, so that the dependencies have the same features.
  RUSTC_WORKSPACE_WRAPPER=$build/rustc \
    cargo build --quiet --locked --workspace --exclude ankusa-drills --test cuts "${targets[@]/#/--bin=}"
  binaries=$cargo_dir/debug
}

# The targets depend on ankusa-node, which links RocksDB. None of them calls it.
if [ -z "${ROCKSDB_LIB_DIR:-}" ]; then
  rocksdb=$(scripts/build-rocksdb.sh dev)
  eval "$rocksdb"
fi
if [ "$quick" = 1 ]; then build_own_crates; else build_with_dependencies; fi

failed=()
for target in "${targets[@]}"; do
  found="$build/corpus/$target"
  binary="$binaries/$target"
  if [ ! -d "$found" ]; then
    mkdir -p "$found"
    # A new target has no inputs in the archive.
    tar -xzf fuzz/found.tar.gz -C "$build/corpus" "./$target" 2>/dev/null || true
  fi
  mkdir -p "fuzz/corpus/$target" fuzz/artifacts
  if [ "$keep" = 1 ]; then
    "$binary" -merge=1 -max_len="$max_input_bytes" "fuzz/corpus/$target" "$found" 2>&1 | tail -n 1
    continue
  fi
  if [ "$pack" = 1 ]; then
    packed="$build/packed"
    rm -rf "$packed"
    mkdir -p "$packed/$target"
    tar -xzf fuzz/found.tar.gz -C "$packed" --exclude="./$target"
    "$binary" -merge=1 -max_len="$max_input_bytes" "$packed/$target" "$found" 2>&1 | tail -n 1
    tar -C "$packed" --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 -cf - . | gzip -9n >fuzz/found.tar.gz
    continue
  fi
  printf 'fuzz: %s, %s s\n' "$target" "$seconds"
  log="$build/$target.log"
  words=()
  [ ! -f "fuzz/dictionaries/$target" ] || words=(-dict="fuzz/dictionaries/$target")
  if ! "$binary" -max_total_time="$seconds" -timeout="$timeout_s" -rss_limit_mb="$memory_mb" \
    -max_len="$max_input_bytes" -print_final_stats=1 -artifact_prefix="fuzz/artifacts/$target-" "${words[@]}" \
    "$found" "fuzz/corpus/$target" >"$log" 2>&1 </dev/null; then
    tail -n 60 "$log" >&2
    failed+=("$target")
    continue
  fi
  sed -n 's/^stat::number_of_executed_units: */  inputs: /p; s/^.*\(cov: [0-9]*\).*DONE.*/  \1/p; s/^#[0-9]*.*DONE *\(cov: [0-9]*\).*/  \1/p' "$log" | sort -u
done
[ ${#failed[@]} = 0 ] || { echo "fuzz: these targets failed, and fuzz/artifacts has their inputs: ${failed[*]}" >&2; exit 1; }
