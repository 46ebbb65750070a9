#!/usr/bin/env bash
# Installs GCC 16 from conda-forge, for a Debian or Ubuntu release whose own is older. Needs micromamba.
#
#   scripts/install-gcc.sh DIRECTORY && export PATH=DIRECTORY/bin:$PATH
#
# The compilers use the system's C library and OpenSSL, like those of the distribution.
set -euo pipefail
[ $# = 1 ] || { echo 'usage: scripts/install-gcc.sh DIRECTORY' >&2; exit 2; }
command -v micromamba >/dev/null || { echo 'install-gcc: micromamba is missing (https://mamba.readthedocs.io)' >&2; exit 1; }
directory=$(realpath -m "$1")
conda=$directory/conda
machine=$(uname -m)

micromamba create --quiet --yes --prefix "$conda" --override-channels --channel conda-forge "gxx_impl_linux-${machine/x86_/}=16"

# Conda's compilers write their own directory into each binary, as a place to look for libraries.
sed --in-place 's/%{!static:-rpath [^}]*}//' "$conda"/lib/gcc/*/*/specs

# They do not know the directories that Debian names after the architecture.
system=(--sysroot=/ -B "/usr/lib/$machine-linux-gnu" -idirafter "/usr/include/$machine-linux-gnu")
mkdir -p "$directory/bin"
for name in cc gcc c++ g++; do
  command=("$conda/bin/$machine-conda-linux-gnu-$name" "${system[@]}")
  printf '#!/bin/sh\nexec %s "$@"\n' "${command[*]@Q}" | install /dev/stdin "$directory/bin/$name"
done
