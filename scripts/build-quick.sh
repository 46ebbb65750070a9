#!/usr/bin/env bash
# Builds the `ankusa` of `make install`, in a way that fits the free memory.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/build-memory.sh
source scripts/build-memory.sh

# The profile gives each crate one codegen unit, for a smaller binary. The two largest compile concurrently.
one_unit_mib=10240
# The peak of one such crate with 16 units, and a margin.
many_units_mib=3072

options=()
if [ "$(free_mib)" -lt "$one_unit_mib" ]; then
  echo "build: less than $((one_unit_mib / 1024)) GiB of memory is free, so the build is slower and the binary is larger" >&2
  options=(--jobs "$(parallel_compilers "$many_units_mib")" --config=profile.quick.package.ankusa-{actors,node}.codegen-units=16)
fi

# Packed relocations save 3 MiB, which every start would also read. The loader of an older glibc does not know them.
linking=()
if printf 'glibc 2.36\n%s\n' "$(getconf GNU_LIBC_VERSION 2>/dev/null)" | sort --check=quiet --version-sort; then
  linking=(-C 'link-arg=-Wl,-z,pack-relative-relocs')
fi
exec scripts/without-local-paths.sh cargo rustc --profile quick --locked -p ankusa-node --bin ankusa --features brokers "${options[@]}" -- "${linking[@]}"
