#!/usr/bin/env bash
# Builds and runs one suite of tests, several steps at a time, and prints the time of each step. The Makefile calls it.
#
#   scripts/test.sh node      the Rust tests of every package but the drills, and the deployment files and the runbook
#   scripts/test.sh quick     of those: tidy, the unit tests, the configuration, and the actors with four seeds per generator
#   scripts/test.sh clients   third-party clients and implementations, the console and the example workers
#   scripts/test.sh drills    the Rust tests of the drills
#
# A failed test does not stop the others, and its output is printed. All output is kept in test-logs/ of the build directory.
# Each test program is one process, because its tests share the servers that they start.
set -euo pipefail
cd -P "$(dirname "$0")/.."

suite=${1:-}
case $suite in
  node) packages=--test tools=(python node kafka) ;;
  quick) packages=--test tools=(python) ;;
  clients) packages=--clients tools=(python node worker providers aws-sdk github) ;;
  drills) packages=--servers tools=(python kafka) ;;
  *) echo 'usage: scripts/test.sh node|quick|clients|drills' >&2; exit 2 ;;
esac

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
export logs=$target/test-logs/$suite ankusa=$target/debug/ankusa
export RUSTC_WORKSPACE_WRAPPER=$PWD/scripts/rustc-for-tests.sh
# One test per core, but at least four, because many only wait for a process or a timer.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$(($(nproc) > 4 ? $(nproc) : 4))}
rm -rf "$logs"
mkdir -p "$logs"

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
    cat "$log"
  fi
  rm "$log.running"
  printf '%6d s  %-6s  %s\n' "$((SECONDS - began))" "$result" "$name" | tee -a "$logs/times"
  [ "$result" = ok ]
}
export -f step

# Runs the steps on standard input, $1 at a time.
run_steps() { xargs --no-run-if-empty --delimiter '\n' --max-args 1 --max-procs "$1" bash -c 'step "$@"' _ 3>&-; }
export -f run_steps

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
  grep -ahs SKIPPED "$logs"/*.log || true
} >&3
trap finish EXIT

# Every selection resolves the same features, so that the suites and `make run` share their dependencies. `-p` would not.
without_drills='--workspace --exclude ankusa-drills --features ankusa-node/brokers'
case $suite in
  node) build="test --no-run $without_drills" ;;
  quick) build="test --no-run $without_drills --lib $(echo --test={tidy,config,model,actors,sim})" ;;
  # Cargo enables the features of dev-dependencies only if a test is selected, and `tidy` is the cheapest.
  clients) build="build $without_drills --bin ankusa --test tidy" ;;
  drills) build='test --no-run --workspace' ;;
esac

# Prints a step for each test program that was built, in the directory and with the variable that cargo would give it. The
# largest come first, because they tend to run longest.
test_programs() {
  jq --raw-output --arg only "${1:-}" --arg root "$PWD" '
    select(.profile.test and .target.test and .executable) | (.manifest_path | rtrimstr("/Cargo.toml")) as $package
    | select($only == "" or $package == "\($root)/\($only)")
    | [.executable, "\(.target.src_path | ltrimstr("\($root)/")): \(@sh "cd \($package) && CARGO_MANIFEST_DIR=$PWD \(.executable)")"]
    | join("\t")' "$logs/artifacts.json" |
    while IFS=$'\t' read -r program line; do printf '%s\t%s\n' "$(stat --format %s "$program")" "$line"; done |
    sort --numeric-sort --reverse | cut -f 2- | grep . || { echo 'cargo listed no test program' >&2; exit 1; }
}

# shellcheck disable=SC2016 # The steps expand $ankusa.
tests() {
  case $suite in
    node)
      test_programs
      echo "doc tests: cargo test --doc $without_drills"
      echo 'tests/manual/runbook.sh: tests/manual/runbook.sh "$ankusa"'
      echo 'tests/deploy/configurations.sh: tests/deploy/configurations.sh "$ankusa"'
      echo 'tests/deploy/manual.sh: tests/deploy/manual.sh'
      echo 'tests/deploy/upgrade.sh: tests/deploy/upgrade.sh'
      echo 'tests/deploy/commit.sh: tests/deploy/commit.sh'
      ;;
    clients)
      for script in tests/{clients/run,console/run,manual/workers,manual/balancers,oracles/run,clients/sqs,github/run,clients/auth,clients/handlers}.sh; do
        printf '%s: %s "$ankusa"\n' "$script" "$script"
      done
      ;;
    quick) test_programs ;;
    drills) test_programs drills ;;
  esac
}

live=1 step "system packages: scripts/setup.sh $packages"
live=1 step "RocksDB: scripts/build-rocksdb.sh dev >\"\$logs/rocksdb.env\""
eval "$(<"$logs/rocksdb.env")"
live=1 run_steps 2 <<END
compile: cargo $build --message-format json-render-diagnostics >"\$logs/artifacts.json"
test tools: scripts/test-tools.sh ${tools[*]} >/dev/null
END
tests >"$logs/steps"
unset ANKUSA_SEED ANKUSA_SEEDS ANKUSA_PLAN PROPTEST_CASES
[ "$suite" != quick ] || export ANKUSA_SEEDS=0..4 PROPTEST_CASES=32
# The tests of these packages occupy every core, because their time is simulated, so no real server runs next to them. A low
# priority would not do: any other work on the machine would starve them.
simulated='/^(core|actors)\//' failed=
sed -E "${simulated}d" "$logs/steps" | run_steps 2 || failed=1
sed -E "${simulated}!d" "$logs/steps" | run_steps 2 || failed=1
[ -z "$failed" ]
result=ok
