# The memory that a build may use. build-rocksdb.sh and build-quick.sh source this file.
# shellcheck shell=bash

# Prints the free memory in MiB.
free_mib() {
  local mib limit_file limit_bytes
  mib=$(($(sed -n 's/^MemAvailable: *\([0-9]*\) kB/\1/p' /proc/meminfo) / 1024))

  # In a container, /proc/meminfo describes the host.
  for limit_file in /sys/fs/cgroup/{memory.max,memory/memory.limit_in_bytes}; do
    limit_bytes=$(grep --no-messages --line-regexp '[0-9]*' "$limit_file") || continue
    if ((limit_bytes >> 20 < mib)); then mib=$((limit_bytes >> 20)); fi
  done
  echo "$mib"
}

# Prints how many compilers can run concurrently if each needs $1 MiB: one per core, as far as the free memory allows, and at
# least one. CARGO_BUILD_JOBS replaces the result.
parallel_compilers() {
  local jobs cores
  jobs=$(($(free_mib) / $1)) cores=$(nproc)
  if [[ ${CARGO_BUILD_JOBS:-} =~ ^[1-9][0-9]*$ ]]; then
    echo "$CARGO_BUILD_JOBS"
  else
    echo $((jobs < 1 ? 1 : jobs > cores ? cores : jobs))
  fi
}
