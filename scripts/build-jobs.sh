#!/usr/bin/env bash
# Prints how many compilers this machine can run concurrently, if each needs MIB of memory: one per core, as far as the free
# memory allows, and at least one. CARGO_BUILD_JOBS replaces the result.
#
#   scripts/build-jobs.sh MIB [LARGE]
#
# With LARGE, at most that many of the compilers need MIB, so memory for one more than those is enough for every core.
set -euo pipefail
job_mib=$1 large_jobs=${2:-}

if [[ ${CARGO_BUILD_JOBS:-} =~ ^[1-9][0-9]*$ ]]; then
  echo "$CARGO_BUILD_JOBS"
  exit
fi

free_mib=$(($(sed -n 's/^MemAvailable: *\([0-9]*\) kB/\1/p' /proc/meminfo) / 1024))

# In a container, /proc/meminfo describes the host.
for limit_file in /sys/fs/cgroup/{memory.max,memory/memory.limit_in_bytes}; do
  limit_bytes=$(grep --no-messages --line-regexp '[0-9]*' "$limit_file") || continue
  if ((limit_bytes >> 20 < free_mib)); then free_mib=$((limit_bytes >> 20)); fi
done

jobs=$((free_mib / job_mib)) cores=$(nproc)
if [ -n "$large_jobs" ] && ((jobs > large_jobs)); then jobs=$cores; fi
echo $((jobs < 1 ? 1 : jobs > cores ? cores : jobs))
