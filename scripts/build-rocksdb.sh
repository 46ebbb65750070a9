#!/usr/bin/env bash
# Provides RocksDB once per machine, and prints the environment that makes cargo link it.
#
#   env="$(scripts/build-rocksdb.sh [MODE])" && eval "$env"
#
#   (no mode)                 the library of releases: the sources that `librocksdb-sys` vendors, optimized and static
#   dev                       the library that is ready soonest, for the demo and the tests: one that is cached, or else
#                             conda-forge's build of the same version, or else the same sources at -O1. Also writes
#                             .cargo/config.toml, so that plain cargo and editors link this library
#   instrumented, optimized   the two libraries of scripts/build-pgo.sh
#
# Plain cargo works without this script, but compiles 343 C++ files one by one. Here a few "unity" files include them, so
# that each header is parsed a few times only. Libraries are kept in ${ANKUSA_CACHE:-~/.cache/ankusa}, in directories named
# after everything that they depend on.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/build-memory.sh
source scripts/build-memory.sh

say() { printf 'rocksdb: %s\n' "$*" >&2; }

mode=${1:-}

cargo_config=.cargo/config.toml
cargo_config_heading='# Written by scripts/build-rocksdb.sh. Delete this line to keep your own changes.'
is_our_cargo_config() { grep --quiet --no-messages --line-regexp --fixed-strings "$cargo_config_heading" "$cargo_config"; }

# Ends the script without a library. Cargo can build only the plain one.
leave_to_cargo() {
  [ "${mode:-dev}" = dev ] || { say "$1"; exit 1; }
  say "$1; cargo will build RocksDB by itself"
  if is_our_cargo_config; then rm "$cargo_config"; fi
  echo 'unset ROCKSDB_LIB_DIR ROCKSDB_STATIC'
  exit 0
}

chunks=6
# The peak of one unity file, and a margin. A machine short of memory compiles fewer at a time.
chunk_memory_mib=2500
cxx=${CXX:-g++}
flags=(-O2 -fPIC -ffunction-sections -fdata-sections -w -include cstdint
  -DNDEBUG=1 -DLZ4=1 -DZSTD=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION -DOS_LINUX -DROCKSDB_PLATFORM_POSIX
  -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT -DROCKSDB_FALLOCATE_PRESENT
  -DROCKSDB_RANGESYNC_PRESENT)
# Every WAL record is checksummed, so CRC32C uses the processor's instructions, but only those that it finds at run time.
crc32c=
case $("$cxx" -dumpmachine) in
  # Some distributions' compilers default to newer processors.
  x86_64-*) flags+=(-march=x86-64) crc32c=scripts/rocksdb-crc32c.cc ;;
  # Only util/crc32c_arm64.cc uses these extensions, and it asks the kernel for each.
  aarch64-*) flags+=(-march=armv8-a+crc+aes+crypto) ;;
esac

# Where cargo unpacks a locked package: cargo says so itself, hence no path and no registry is named here. Packages of
# other platforms are neither needed nor fetched.
metadata=$(cargo metadata --format-version 1 --filter-platform "$(rustc -vV | sed -n 's/^host: //p')" | tr ',' '\n')
package_dir() { sed -n "s|.*\"manifest_path\":\"\(.*/$1-[0-9][^/]*\)/Cargo.toml\".*|\1|p" <<<"$metadata" | head -n 1; }

sys_dir=$(package_dir librocksdb-sys)
lz4_dir=$(package_dir lz4-sys)
zstd_dir=$(package_dir zstd-sys)
if [ -z "$sys_dir" ] || [ ! -f "$sys_dir/rocksdb_lib_sources.txt" ]; then
  leave_to_cargo "the locked librocksdb-sys crate has no vendored sources"
fi

# RocksDB's sources keep their own standard. Its messages name source files, so the directory of this machine is left out.
# shellcheck disable=SC2317 # xargs calls it
compile() {
  local standard=c++20
  [[ $1 != */rocksdb-crc32c.cc ]] || standard=c++23
  "$cxx" -std="$standard" "${flags[@]}" -fmacro-prefix-map="$sys_dir/"= -I"$sys_dir/rocksdb/include" -I"$sys_dir/rocksdb" -I"$sys_dir" \
    -I"$lz4_dir/liblz4/lib" -I"$lz4_dir/liblz4" -I"$zstd_dir/zstd/lib" -c "$1" -o "${1%.cc}.o"
}

# Compiles in $work, and moves each finished object to $out, so that an interrupted build resumes.
build() {
  local n=0 file
  mkdir -p "$work" "$out" && rm -f "$work"/*.cc || return 1
  while read -r file; do
    [ "$file" = util/build_version.cc ] && continue   # the crate ships its own
    [ "$file" = util/crc32c.cc ] && [ -n "$crc32c" ] && continue
    printf '#include "%s/rocksdb/%s"\n' "$sys_dir" "$file" >>"$work/unity$((n % chunks)).cc"
    n=$((n + 1))
  done <"$sys_dir/rocksdb_lib_sources.txt"
  cp "$sys_dir/build_version.cc" ${crc32c:+"$crc32c"} "$work/"
  local sources=("$work"/*.cc)
  export -f compile say
  # Bash cannot export arrays; the flags hold no spaces.
  export cxx sys_dir lz4_dir zstd_dir out joined_flags="${flags[*]}" files=${#sources[@]}
  # shellcheck disable=SC2016 # the inner shell is to expand it
  printf '%s\0' "${sources[@]}" | xargs -0 -n 1 -P "$(parallel_compilers "$chunk_memory_mib")" bash -c '
    read -r -a flags <<<"$joined_flags"
    [ ! -f "$out/$(basename "$1" .cc).o" ] || exit 0
    compile "$1" && mv "${1%.cc}.o" "$out/" || exit 255   # 255 tells xargs to start no more
    objects=("$out"/*.o)
    say "${#objects[@]} of $files compiled"' _ || return 1
  rm -f "$out/librocksdb.a.tmp"
  # The instrumented library contains the runtime that writes the profile, so that linking it needs no flag.
  [ "$mode" != instrumented ] || cp "$("$cxx" -print-file-name=libgcov.a)" "$out/librocksdb.a.tmp" || return 1
  ar crs "$out/librocksdb.a.tmp" "$out"/*.o && mv "$out/librocksdb.a.tmp" "$out/librocksdb.a" && rm "$out"/*.o
}

# Installs conda-forge's shared library in $prebuilt, if a conda client is installed and the library runs on this machine.
# It has no hardware CRC32C and needs its own libstdc++, so it is never shipped.
install_prebuilt() {
  local client log=$cache/rocksdb-conda.log
  # `conda` and `micromamba` are often shell functions, whose set-up exports the path of the program.
  client=$(type -P micromamba "${MAMBA_EXE:-}" mamba conda "${CONDA_EXE:-}" | head -n 1)
  [ -n "$client" ] || return 1
  say "installing RocksDB $version from conda-forge with $(basename "$client")"
  rm -rf "$prebuilt"
  # The linker gets a directory without conda's zlib, zstd and LZ4, which would replace those that cargo builds.
  if timeout --foreground --kill-after=10 300 "$client" create --quiet --yes --prefix "$prebuilt" --override-channels --channel conda-forge \
    "rocksdb==$version=*_default" </dev/null 9>&- &&
    mkdir "$prebuilt/link" && ln -s ../lib/{librocksdb.so,libstdc++.so,libgcc_s.so.1} "$prebuilt/link" &&
    cc -x c - -o "$prebuilt/probe" -L "$prebuilt/link" -lrocksdb -lstdc++ -Xlinker -rpath -Xlinker "$prebuilt/lib" \
      <<<'void *rocksdb_options_create(void); int main(void) { return !rocksdb_options_create(); }' &&
    "$prebuilt/probe"; then
    touch "$prebuilt/complete"
    return
  fi >"$log" 2>&1
  rm -rf "$prebuilt"
  say "that failed (see $log), so RocksDB is compiled instead"
  return 1
}

# Sets $work and $out for the current flags. g++ identifies a function in a profile by the paths of its source and object.
# The instrumented and the optimized build therefore share one directory, into which the instrumented library also writes
# the profile.
select_directories() {
  local key profiled=${mode#dev}
  key=$( {
    basename --multiple "$sys_dir" "$lz4_dir" "$zstd_dir"
    printf '%s\n' "${flags[@]}" "$chunks" ${profiled:+"$sys_dir" "$cache"}
    declare -f compile
    "$cxx" --version | head -n 1
  } | cat - ${crc32c:+"$crc32c"} | sha256sum | cut -c1-16)
  work=$cache/rocksdb-$key/work
  out=$cache/rocksdb-$key${profiled:+/$profiled}
}

# Lets plain cargo and editors link the library in the directory $1. The printed environment takes precedence. A configuration
# that a person wrote stays, and a checkout that is read-only or another user's gets none.
configure_cargo() {
  local escaped=${1//\\/\\\\}
  [[ -O . && -w . && (! -e .cargo || -w .cargo) ]] || return 0
  [ ! -e "$cargo_config" ] || is_our_cargo_config || return 0

  mkdir -p .cargo
  {
    printf '%s\n[env]\nROCKSDB_LIB_DIR = "%s"\n' "$cargo_config_heading" "${escaped//\"/\\\"}"
    [ ! -f "$1/librocksdb.a" ] || echo 'ROCKSDB_STATIC = "1"'
  } >"$cargo_config.$$"
  mv "$cargo_config.$$" "$cargo_config"
}

# Prints the environment and ends the script, if a library for this mode is cached. The order keeps the choice of `dev`
# stable when the release library is built later: another library makes cargo compile the node again.
finish_if_cached() {
  local directory
  if [ "$mode" = dev ] && [ -f "$prebuilt/complete" ]; then
    configure_cargo "$prebuilt/link"
    printf 'export ROCKSDB_LIB_DIR=%q; unset ROCKSDB_STATIC\n' "$prebuilt/link"
    exit
  fi
  for directory in "$out" "$release"; do
    [ -f "$directory/librocksdb.a" ] || continue
    if [ "$mode" = dev ]; then configure_cargo "$directory"; fi
    printf 'export ROCKSDB_LIB_DIR=%q ROCKSDB_STATIC=1\n' "$directory"
    exit
  done
}

cache=$(realpath -m "${ANKUSA_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ankusa}")
# The crate's version ends with that of RocksDB: librocksdb-sys-0.19.0+11.8.1.
version=${sys_dir##*+}
prebuilt=$cache/rocksdb-$version-conda
# The packages are built once per release, so their library gets the slower -O3. Smaller files keep its memory down.
case $mode in instrumented | optimized) chunks=24 chunk_memory_mib=1500 flags=("${flags[@]/#-O2/-O3}") ;; esac
select_directories
release=$out
case $mode in
  '') ;;
  dev)
    flags=("${flags[@]/#-O2/-O1}")
    select_directories
    ;;
  instrumented) flags+=(-fprofile-generate -fprofile-update=atomic) ;;
  optimized)
    # Functions that the training never ran are optimized as usual, instead of for size. The correction accepts the
    # counts of threads that were still inside a function at the exit.
    flags+=(-fprofile-use -fprofile-partial-training -fprofile-correction)
    [ -f "$work/unity0.gcda" ] || { say "there is no profile in $work: run 'scripts/build-pgo.sh train'"; exit 1; }
    ;;
  *) say "unknown argument $mode; valid arguments are dev, instrumented and optimized"; exit 1 ;;
esac

finish_if_cached
mkdir -p "$cache"
exec 9>"$cache/rocksdb.lock"
flock --nonblock 9 || { say "another build of it is running; waiting for that"; flock 9; }
finish_if_cached
if [ "$mode" != dev ] || ! install_prebuilt; then
  say "compiling RocksDB $version${mode:+ ($mode)} once for this machine and user, which takes some minutes"
  build || leave_to_cargo "the unity build failed"
  say "done: $(du -h "$out/librocksdb.a" | cut -f1)"
fi
finish_if_cached
exit 1
