#!/usr/bin/env bash
# Runs scripts/explore.sh with a cargo and drills that only record their calls.
#
#   tests/deploy/explore.sh
set -euo pipefail
cd "$(dirname "$0")/../.."

fail() { echo "explore: $*: $(<"$work/output")" >&2; exit 1; }
work=$(realpath "$(mktemp -d)")
trap 'rm -rf "$work"' EXIT
export work CARGO_TARGET_DIR=$work PATH=$work/debug:$PATH

mkdir "$work/debug"
cat >"$work/debug/cargo" <<'END'
#!/bin/sh
echo "${ANKUSA_SEEDS:-$PROPTEST_RNG_SEED} $*" >>"$work/called"
END
# `dies` and `unsupported` have the same exit code. `last` ends the search, as Ctrl-C does.
cat >"$work/debug/ankusa-drills" <<'END'
#!/bin/sh
[ "$1" = run ] || { printf 'run %s: a drill\n' dies unsupported passes last; exit; }
echo "$2 $4" >>"$work/called"
case $2 in
  dies) mkdir "$work/drill-Ab12Cd" && echo "the node died; evidence: $work/drill-Ab12Cd" && exit 2 ;;
  unsupported) echo 'SKIPPED drill-unsupported: no FUSE' && exit 2 ;;
  last) kill -s INT "$(cat "$work/pid")" && exit 130 ;;
esac
END
chmod +x "$work"/debug/*

# Runs the script with the arguments after $1, and expects the exit code $1.
expect() {
  local status=0
  : >"$work/called"
  (echo "$BASHPID" >"$work/pid" && exec env --default-signal=INT scripts/explore.sh "${@:2}") >"$work/output" 2>&1 || status=$?
  [ "$status" = "$1" ] || fail "'${*:2}' exited $status"
}

expect 1 10 40 dies unsupported passes last
[ "$(xargs <"$work/called")" = 'dies 40 unsupported 41 passes 42 last 43' ] || fail "a failure ended the search"
grep -q '^== 1 of 4 rounds failed' "$work/output" || fail "only the node that died is a failure"
grep -q 'make explore ONLY=dies SEED=40 MINUTES=0' "$work/output" || fail "the command to repeat it is missing"
kept=("$work"/test-logs/explore/*)
[[ ${#kept[@]} = 1 && -s ${kept[0]}/log && -d ${kept[0]}/drill-Ab12Cd ]] || fail "the evidence is not kept"

expect 1 0 40 dies
[ "$(<"$work/called")" = 'dies 40' ] || fail "that command does not repeat the round"

expect 0 0 7 simulations
grep -q '^35\.\.40 test .* replacement::' "$work/called" || fail "the simulations get no new seeds"
expect 0 0 7 properties
grep -q '^7 test .* model_based::' "$work/called" || fail "the property tests get no new seed"

expect 0 0 0 passes last
grep -qx '== no time was left for: last' "$work/output" || fail "a drill that did not run is not named"
expect 2 0 7 pases
