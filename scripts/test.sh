#!/usr/bin/env bash
# Builds and runs one suite of tests, several steps at a time, and prints the time of each step. The Makefile calls it.
#
#   scripts/test.sh SUITE      scripts/test-suites.sh defines the suites
#
# A failed test does not stop the others, and its output is printed. All output is kept in test-logs/ of the build directory.
# Each test program is one process, because its tests share the servers that they start.
set -euo pipefail
cd -P "$(dirname "$0")/.."

suite=${1:-}
# shellcheck source=scripts/test-suites.sh
source scripts/test-suites.sh
declare -F "steps_of_$suite" >/dev/null || { echo 'usage: scripts/test.sh first|more|contracts|all|clients|drills' >&2; exit 2; }

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export logs=$target/test-logs/$suite ankusa=$target/debug/ankusa
# One test per core, but at least six, because many only wait for a process or a timer.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) > 6 ? $(nproc) : 6))}
rm -rf "$logs"
mkdir -p "$logs"

# Every run tests the same inputs. scripts/explore.sh tries others.
unset ANKUSA_SEED ANKUSA_SEEDS ANKUSA_PLAN PROPTEST_CASES
export PROPTEST_RNG_SEED=1

# Runs a step, written as `name: command`, and records its time. With $live set, its output is not held back.
step() {
  local name=${1%%: *} command=${1#*: } began=$SECONDS result=ok log
  log=$logs/${name//[ \/]/-}.log
  echo "== $name"
  echo "$name" >"$log.running"
  if [ -n "${live:-}" ]; then
    bash -euo pipefail -c "$command" || result=FAILED
  elif bash -euo pipefail -c "$command" >"$log" 2>&1; then
    grep -a '^test result: ' "$log" || true
  else
    result=FAILED
    grep -av '^test .* \.\.\. ok' "$log" || true
  fi
  rm "$log.running"
  printf '%6d s  %-6s  %s\n' "$((SECONDS - began))" "$result" "$name" | tee -a "$logs/times"
  [ "$result" = ok ]
}
export -f step

# Runs the steps on standard input, $1 at a time.
run_steps() { xargs --no-run-if-empty --delimiter '\n' --max-args 1 --max-procs "$1" bash -c 'step "$@"' _ 3>&-; }

# Prints the source, the executable and the package of each test program that was built. The largest come first, because they
# tend to run longest.
built_programs() {
  local source executable package
  jq --raw-output --arg root "$PWD/" '
    select(.profile.test and .target.test and .executable)
    | [(.target.src_path | ltrimstr($root)), .executable, (.manifest_path | rtrimstr("/Cargo.toml"))] | join("\t")' \
    "$logs/artifacts.json" |
    while IFS=$'\t' read -r source executable package; do
      printf '%s\t%s\t%s\t%s\n' "$(stat --format %s "$executable")" "$source" "$executable" "$package"
    done | sort --numeric-sort --reverse | cut -f 2-
}

# Prints the step that runs the test program with the source $1, in the directory and with the variable that cargo would give
# it. The other arguments select tests: a part of a name, or `--skip=` and such a part.
program() {
  local source=$1 filter executable package
  IFS=$'\t' read -r _ executable package < <(awk -F '\t' -v source="$source" '$1 == source' "$logs/programs") ||
    { echo "cargo built no test program from $source" >&2; return 1; }
  shift

  # A renamed test must not leave its suite unnoticed.
  "$executable" --list >"$logs/names"
  for filter in "${@#--skip=}"; do
    grep --quiet --fixed-strings -- "$filter" "$logs/names" || { echo "no test of $source matches $filter" >&2; return 1; }
  done

  # Stable Rust reports the time of each test only with RUSTC_BOOTSTRAP.
  printf '%s: cd %q && CARGO_MANIFEST_DIR=%q RUSTC_BOOTSTRAP=1 %q -Zunstable-options --report-time %s\n' \
    "$source" "$package" "$package" "$executable" "$*"
}

# Prints a step for each test program whose source matches the pattern $1, except the sources in the other arguments.
programs() {
  local sources source
  sources=$(cut -f 1 "$logs/programs" | grep --extended-regexp -- "$1") || { echo "no test program matches $1" >&2; return 1; }
  for source in $sources; do
    [[ " ${*:2} " == *" $source "* ]] || program "$source"
  done
}

# Ends the descendants of a process. A signal for `make` alone does not reach them.
stop_children() {
  local child children
  children=$(cat /proc/"$1"/task/*/children 2>/dev/null || true)
  [ "$1" = $$ ] || kill "$1" 2>/dev/null || true
  for child in $children; do stop_children "$child"; done
}

# A signal also ends the script here, so only its last line reports success.
result=FAILED
exec 3>&1
finish() {
  local running
  stop_children $$
  for running in "$logs"/*.running; do
    [ -f "$running" ] || continue
    echo "== interrupted: $(<"$running")"
    tail -n 40 "${running%.running}" 2>/dev/null || true
  done
  printf '\n== the time of each step\n'
  cat "$logs/times" 2>/dev/null || true
  printf '%6d s  %-6s  total\n' "$SECONDS" "$result"
  grep -ahs '^SKIPPED ' "$logs"/*.log || true
  # shellcheck disable=SC2016 # The backticks are text.
  [ "$suite" != first ] || printf '\nThis was a part of the tests. `.ci/run` is what a commit must pass, and `make help` lists the other suites.\n'
} >&3
trap finish EXIT

"select_$suite"
live=1 step "system packages: scripts/setup.sh $packages"
live=1 step "RocksDB: scripts/build-rocksdb.sh dev >\"\$logs/rocksdb.env\""
eval "$(<"$logs/rocksdb.env")"
{
  echo "compile: cargo $build --message-format json-render-diagnostics >\"\$logs/artifacts.json\""
  [ -z "$tools" ] || echo "test tools: scripts/test-tools.sh $tools >/dev/null"
} | live=1 run_steps 2

built_programs >"$logs/programs"
"steps_of_$suite" >"$logs/steps"

failed=
if [ "$suite" = first ]; then step 'the build is that of make run: check_reuse' || failed=1; fi

# The tests of these packages occupy every core, because their time is simulated, so no real server runs next to them. A low
# priority would not do: any other work on the machine would starve them.
simulated='/^(core|actors)\//'
sed -E "${simulated}d" "$logs/steps" | run_steps 2 || failed=1
sed -E "${simulated}!d" "$logs/steps" | run_steps 2 || failed=1
[ -z "$failed" ]
result=ok
