#!/usr/bin/env bash
# Breaks one rule at a time, and checks that its drill or the simulation detects that. `make canaries` builds first, and calls it.
#
#   scripts/canaries.sh DRILLS SEED PARTS
#
# DRILLS is an `ankusa-drills` with the feature `canaries`. The list is split into PARTS parts, and SEED selects one. A canary that
# is not detected does not stop the others.
set -euo pipefail
cd "$(dirname "$0")/.."
drills=$1 seed=$2 parts=$3
# An arithmetic error, such as that of a leading zero, would end the loop below without failing the script.
[[ "$seed $parts" =~ ^(0|[1-9][0-9]*)\ [1-9][0-9]*$ ]] ||
  { echo "SEED and PARTS must be whole numbers without leading zeros, not '$seed' and '$parts'" >&2; exit 2; }

# The simulation gets this many seeds to detect a canary. They run in batches, because one detection is enough.
simulation_seeds=300
batch_seeds=20

simulation_detects() {
  local first=$((seed * 1000)) offset output
  for ((offset = 0; offset < simulation_seeds; offset += batch_seeds)); do
    output=$(ANKUSA_SEEDS=$((first + offset))..$((first + offset + batch_seeds)) ANKUSA_NO_SHRINK=1 \
      cargo test --features ankusa-drills/canaries --test sim -- replacement::no_ replies::no_ interactive::no_ sequences::no_ 2>&1) && continue

    # A test that fails for another reason is no detection.
    grep 'the seeds that failed' <<<"$output" && return
    tail -n 40 <<<"$output"
    return 1
  done
  return 1
}

selected=$("$drills" canaries | awk -v parts="$parts" -v seed="$seed" 'NR % parts == seed % parts')
[ -n "$selected" ] || { echo 'there are no canaries to catch' >&2; exit 1; }

missed=()
while read -r canary drill options; do
  echo "$canary: $drill $options, seed $seed"
  export ANKUSA_CANARY=$canary
  if [ "$drill" = simulation ]; then
    simulation_detects </dev/null || missed+=("$canary: $drill")
  else
    # shellcheck disable=SC2086 # The options are separate words.
    "$drills" run "$drill" $options --seed "$seed" --expect-violation </dev/null || missed+=("$canary: $drill")
  fi
done <<<"$selected"

if [ ${#missed[@]} -gt 0 ]; then
  printf 'NOT DETECTED: %s\n' "${missed[@]}" >&2
  exit 1
fi
echo 'every canary was detected'
