#!/usr/bin/env bash
# Runs a cargo command whose binary is meant for other hosts. Panics and log records name source files, and this replaces the
# directories of this machine in those names.
#
#   scripts/without-local-paths.sh cargo build ...
#
# Other compiler flags are read from CARGO_ENCODED_RUSTFLAGS or RUSTFLAGS. Those in Cargo's configuration do not apply.
set -euo pipefail

separator=$'\x1f'
if [ -v CARGO_ENCODED_RUSTFLAGS ]; then
  IFS=$separator read -r -a flags <<<"$CARGO_ENCODED_RUSTFLAGS"
else
  read -r -a flags <<<"${RUSTFLAGS:-}"
fi

cargo_home=${CARGO_HOME:-$HOME/.cargo}
flags+=(
  --remap-path-prefix="$cargo_home=cargo"
  --remap-path-prefix="$(rustc --print sysroot)=rust"
  --remap-path-prefix="$(realpath -m "${CARGO_TARGET_DIR:-target}")=target"
)
CARGO_ENCODED_RUSTFLAGS=$(IFS=$separator; echo "${flags[*]}")
export CARGO_ENCODED_RUSTFLAGS
exec "$@"
