#!/usr/bin/env bash
# Checks that a binary can run on another host: it needs only glibc 2.36 and OpenSSL 3, and names no directory of this machine.
#
#   tests/deploy/libraries.sh BINARY
set -euo pipefail
fail() { echo "libraries: $*" >&2; exit 1; }
binary=$1

dynamic=$(readelf --dynamic "$binary")
mapfile -t needed < <(sed -n 's/.*(NEEDED).*\[\(.*\)\]/\1/p' <<<"$dynamic")
for library in "${needed[@]}"; do
  case $library in
    libc.so.6 | libm.so.6 | ld-linux-*.so.* | libssl.so.3 | libcrypto.so.3) ;;
    *) fail "$binary needs $library" ;;
  esac
done
! grep -E '\((RPATH|RUNPATH)\)' <<<"$dynamic" || fail "$binary looks for libraries in a directory of its own"

newest=$(readelf --version-info "$binary" | grep -oP 'Name: GLIBC_\K[0-9.]+' | sort --version-sort | tail -n 1)
printf '%s\n' "$newest" 2.36 | sort --version-sort --check=quiet || fail "$binary needs glibc $newest"

# Symbols and debug information are not installed.
stripped=$(mktemp)
trap 'rm "$stripped"' EXIT
strip -o "$stripped" "$binary"
for directory in "${CARGO_HOME:-$HOME/.cargo}" "$(rustc --print sysroot)" "${ANKUSA_CACHE:-$HOME/.cache/ankusa}" \
  "$(realpath -m "${CARGO_TARGET_DIR:-target}")"; do
  ! grep --quiet --fixed-strings "$directory/" "$stripped" || fail "$binary names $directory"
done
echo 'libraries: ok'
