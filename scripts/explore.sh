#!/usr/bin/env bash
# Looks for unknown faults with new seeds: in the drills at their default lengths, the simulations and the property tests.
# `make explore` builds first, and calls it.
#
#   scripts/explore.sh MINUTES SEED [SEARCH...]
#
# A search is `simulations`, `properties` or the name of a drill, and the default is all of them. Each round runs one search with
# the next seed. No round starts after MINUTES, so with 0 only the first one runs.
#
# A failure does not stop the script. Its log and its files stay in test-logs/explore/ of the build directory, and the last
# lines show how to repeat it. Only a drill that this machine cannot run is skipped.
set -euo pipefail
cd -P "$(dirname "$0")/.."

minutes=$1 first_seed=$2
[[ "$minutes $first_seed" =~ ^(0|[1-9][0-9]*)\ (0|[1-9][0-9]*)$ ]] ||
  { echo "MINUTES and SEED must be whole numbers without leading zeros, not '$minutes' and '$first_seed'" >&2; exit 2; }

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
drills=$target/debug/ankusa-drills
evidence=$target/test-logs/explore

# A round that takes longer has hung.
round_limit=45m
# Fewer than any simulation runs by default. With more, it would also demand that these seeds reach every situation.
simulation_seeds=5

# Prints the filter that selects the tests of each Rust file, below the directories in the other arguments, that matches $1.
# The sources decide, so that a new generated test needs no entry here.
filters() {
  grep --recursive --files-with-matches --include='*.rs' --extended-regexp -- "$@" |
    sed -E 's#^(.*/)?(src|tests/[^/]*)/##; s#(/mod)?\.rs$#/#; s#/#::#g' | grep . ||
    { echo "no test matches $1" >&2; return 1; }
}
simulation_filters=$(filters 'seeds::(range|for_each)|for_each_seed' actors/tests)
property_filters=$(filters 'proptest! ?\{|prop_state_machine!' {core,actors}/{src,tests} src tests)

# Runs the search $1 with the seed $2.
run_search() {
  local limited=(timeout --foreground --verbose --kill-after=15 "$round_limit") first=$(($2 * simulation_seeds))
  unset ANKUSA_SEED ANKUSA_SEEDS ANKUSA_PLAN
  # shellcheck disable=SC2086 # Each filter is a word.
  case $1 in
    simulations)
      ANKUSA_SEEDS=$first..$((first + simulation_seeds)) \
        "${limited[@]}" cargo test --no-fail-fast --test sim --test actors -- $simulation_filters
      ;;
    properties)
      PROPTEST_RNG_SEED=$2 "${limited[@]}" cargo test --no-fail-fast --lib --test={model,actors,rocks} -- $property_filters
      ;;
    *) "${limited[@]}" "$drills" run "$1" --seed "$2" ;;
  esac
}

failures=()

# Runs the search $1 with the seed $2, and keeps its directory only if it fails.
run_round() {
  local search=$1 seed=$2 began=$SECONDS result=ok directory
  mkdir -p "$evidence"
  directory=$(mktemp -d "$evidence/$search-$seed.XXX")

  if (run_search "$search" "$seed") </dev/null >"$directory/log" 2>&1; then
    rm -rf "$directory"
  elif result=$(grep -a "^SKIPPED drill-$search: " "$directory/log"); then
    echo "$result"
    rm -rf "$directory"
    return
  elif [ -n "$is_interrupted" ]; then
    result=ended
    rm -rf "$directory"
  else
    result=FAILED
    tail -n 40 "$directory/log" | cut -c 1-500
    scripts/keep-evidence.sh "$directory/log" || true
    failures+=("make explore ONLY=$search SEED=$seed MINUTES=0    # $directory")
  fi
  printf '%6d s  %-6s  %s, seed %s\n' "$((SECONDS - began))" "$result" "$search" "$seed"
}

all_drills=$("$drills" list | sed -n 's/^run \([^:]*\):.*/\1/p' | xargs)
[ -n "$all_drills" ] || { echo 'there are no drills to run' >&2; exit 1; }
shift 2
# shellcheck disable=SC2086 # Each drill is a word.
[ $# -gt 0 ] || set -- simulations properties $all_drills

# The seconds that each kind of search has used, divided by its share of the time.
declare -A used=()
declare -A share=([drills]=6 [simulations]=3 [properties]=1)
selected_drills=()
for search in "$@"; do
  if [[ $search == simulations || $search == properties ]]; then
    used[$search]=0
  elif [[ " $all_drills " == *" $search "* ]]; then
    used[drills]=0
    selected_drills+=("$search")
  else
    echo "unknown search '$search'; the searches are: simulations properties $all_drills" >&2
    exit 2
  fi
done

least_used() {
  local kind
  for kind in "${!used[@]}"; do echo "$((used[$kind] / share[$kind])) $kind"; done | sort --numeric-sort | sed -n '1s/.* //p'
}

# The seed selects the first drill, so that short runs do not all try the same ones.
nth_drill() { echo "${selected_drills[(first_seed + $1) % ${#selected_drills[@]}]}"; }

# Ctrl-C ends the search, and still reports the failures.
is_interrupted=
trap 'is_interrupted=1' INT

seed=$first_seed drills_run=0
until [ -n "$is_interrupted" ] || ((seed > first_seed && SECONDS >= minutes * 60)); do
  kind=$(least_used) began=$SECONDS
  if [ "$kind" = drills ]; then
    run_round "$(nth_drill "$drills_run")" "$seed"
    drills_run=$((drills_run + 1))
  else
    run_round "$kind" "$seed"
  fi
  # The added second makes a round count that ends immediately.
  used[$kind]=$((used[$kind] + SECONDS - began + 1))
  seed=$((seed + 1))
done

if ((drills_run < ${#selected_drills[@]})); then
  echo "== no time was left for: $(for ((n = drills_run; n < ${#selected_drills[@]}; n++)); do nth_drill "$n"; done | xargs)"
fi
printf '== %d of %d rounds failed in %d s\n' ${#failures[@]} "$((seed - first_seed))" "$SECONDS"
[ ${#failures[@]} -gt 0 ] || exit 0
echo "To repeat them (a drill's seed does not fix its threads, so it may need several runs):"
printf '  %s\n' "${failures[@]}"
exit 1
