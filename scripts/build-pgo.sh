#!/usr/bin/env bash
# Builds `ankusa`, with every broker, using profile-guided optimization, and prints the path of the binary. `make package`
# and the Dockerfile call it.
#
#   scripts/build-pgo.sh [--profile NAME] [--plain-rocksdb] [--driver FILE] [instrument] [train] [optimize]
#
#   instrument       builds a node that counts its branches and calls, and writes the counts when it exits
#   train            runs `bench peers` on that node, for about two minutes, with its data in /var/tmp
#   optimize         builds the node with those counts
#   --profile        the Cargo profile; default release
#   --plain-rocksdb  links the RocksDB of ordinary builds, which saves two compilations of it
#   --driver         an `ankusa-drills` binary of this version to train with; by default a debug build is compiled
#
# Without a step, all three run and skip the work that is already done, so an interrupted build resumes. RocksDB is optimized
# once per machine, with the counts of the first training, and cached by scripts/build-rocksdb.sh.
#
# Compiler flags are read from RUSTFLAGS. Those in Cargo's configuration do not apply.
set -euo pipefail
cd "$(dirname "$0")/.."

say() { printf 'pgo: %s\n' "$*" >&2; }
die() { say "$*"; exit 1; }

profile=release plain_rocksdb=0 driver='' steps=()
while [ $# -gt 0 ]; do
  case $1 in
    --profile) profile=${2:?--profile needs a name}; shift ;;
    --driver) driver=${2:?--driver needs a file}; shift ;;
    --plain-rocksdb) plain_rocksdb=1 ;;
    instrument | train | optimize) steps+=("$1") ;;
    *) die "unknown argument $1; the start of $0 lists the valid ones" ;;
  esac
  shift
done
[ ${#steps[@]} -gt 0 ] || steps=(instrument train_if_changed optimize)

if [ "$plain_rocksdb" = 0 ] && "${CXX:-g++}" --version | grep -qi clang; then
  say "RocksDB is built without a profile, which needs g++"
  plain_rocksdb=1
fi

# A target directory of its own, because another RocksDB would make ordinary builds compile again.
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}/pgo")
export CARGO_TARGET_DIR CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false CARGO_PROFILE_RELEASE_DEBUG=false
work=$CARGO_TARGET_DIR/ankusa-$profile
mkdir -p "$work"
host=$(rustc -vV | sed -n 's/^host: //p')

# Only the llvm-profdata of rustc's own LLVM version reads the counts.
profdata=$(command -v "llvm-profdata-$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')") ||
  profdata=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata
if [ ! -x "$profdata" ]; then
  say "adding llvm-tools with rustup"
  rustup --quiet component add llvm-tools || die "llvm-profdata is missing: install the version that 'rustc -vV' names, or build with PGO=0"
fi

# Selects the instrumented or the optimized RocksDB for the following builds.
use_rocksdb() {
  local rocksdb
  [ "$plain_rocksdb" = 0 ] || set --
  rocksdb=$(scripts/build-rocksdb.sh "$@")
  eval "$rocksdb"
}

# Builds the node with additional flags for rustc, and copies it to a file unless that is identical.
#
# The counts are matched by symbol name. A name depends on the Cargo profile and the features, but not on these flags, so
# nothing else may differ between the two builds. With --target, build scripts and macros are compiled without the flags.
#
# Each build has its own target directory. Cargo keeps builds with different flags apart, but not once paths are remapped.
build_node() {
  local file=$1 target=$1.target flags
  local built=$target/$host/$profile/ankusa
  shift
  read -r -a flags <<<"${RUSTFLAGS:-}"
  flags+=("$@")
  CARGO_TARGET_DIR=$target CARGO_ENCODED_RUSTFLAGS=$(IFS=$'\x1f'; echo "${flags[*]}") \
    scripts/without-local-paths.sh cargo build --profile "$profile" --target "$host" --locked -p ankusa-node --bin ankusa --features brokers
  cmp -s "$built" "$file" || install "$built" "$file"
}

instrument() {
  say "building the instrumented node"
  use_rocksdb instrumented
  build_node "$work/instrumented" "-Cprofile-generate=$work/counts" -Cllvm-args=-instrprof-atomic-counter-update-all
}

train() {
  [ -f "$work/instrumented" ] || die "there is no instrumented node: run the step instrument"
  if [ -z "$driver" ]; then
    # The driver never calls RocksDB here, so it links the library that exists already.
    use_rocksdb instrumented
    cargo build --locked -p ankusa-drills --bin ankusa-drills
    driver=$CARGO_TARGET_DIR/debug/ankusa-drills
  fi
  say "training"
  rm -rf "$work/counts"
  data=$(mktemp -d /var/tmp/ankusa-pgo.XXXXXX)
  trap 'rm -rf "$data"' EXIT
  "$driver" bench peers --node "$work/instrumented" --dir "$data" --only ack,full --sizes 1,16,256 --rounds 1 --seconds 15 \
    --no-long-run --report >/dev/null || die "the training failed; PGO=0 builds without it"
  [ -n "$(find "$work/counts" -name '*.profraw' -size +0)" ] || die "the node wrote no counts: it must be stopped, not killed"
  # --sparse omits the functions that never ran, such as those of TLS and the brokers, so that they do not count as cold.
  "$profdata" merge --sparse --output "$work/ankusa.profdata.tmp" "$work/counts"
  mv "$work/ankusa.profdata.tmp" "$work/ankusa.profdata"
}

# RocksDB's counts are in its cache, which can be deleted separately.
has_rocksdb_counts() {
  use_rocksdb instrumented
  [ "$plain_rocksdb" = 1 ] || compgen -G "$ROCKSDB_LIB_DIR/../*/unity0.gcda" >/dev/null
}

train_if_changed() { { [ "$work/ankusa.profdata" -nt "$work/instrumented" ] && has_rocksdb_counts; } || train; }

optimize() {
  [ -f "$work/ankusa.profdata" ] || die "there is no profile: run the step train"
  say "building the optimized node"
  use_rocksdb optimized
  # By default, LLVM would optimize everything that was not hot in the training for size.
  build_node "$work/ankusa" "-Cprofile-use=$work/ankusa.profdata" -Cllvm-args=-pgso=false
  printf '%s\n' "$work/ankusa"
}

for step in "${steps[@]}"; do
  "$step"
done
