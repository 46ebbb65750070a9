# The suites of scripts/test.sh, which sources this file. Each suite has two functions:
#
#   select_SUITE     sets the options of scripts/setup.sh (`packages`), the parts of scripts/test-tools.sh (`tools`), and the
#                    arguments with which cargo builds the suite (`build`)
#   steps_of_SUITE   prints its steps, as `name: command`, after that build
#
# `first`, `all`, `clients` and `drills` together run every test. `more` and `contracts` are the parts of the last three that
# .ci/run adds to `first`.
# shellcheck shell=bash disable=SC2016,SC2034 # The steps expand $ankusa, and test.sh reads the variables.

# The suites share their third-party crates, `core` and `actors`, because these selections resolve the same features. `-p` would
# not. The package `ankusa-drills` enables the brokers.
like_demo="--workspace --exclude 'ankusa-drills*'"
with_brokers='--workspace --exclude ankusa-drills --features ankusa-node/brokers,ankusa-drills-brokers/clients'

# The test programs that `first` leaves out. It runs every other one, so a new program needs no entry.
later_programs=(actors blob brokers config sim)

# Parts of the names of the whole-node tests that `first` runs: a hook's way in and out, a crash, and a restore.
first_node_tests=(archive:: backup:: dedupe_http:: ingest_http:: kill:: restart::)

# Parts of the names of the actors' tests that simulate many hours or many rows, and take long without optimization.
# Only `all` runs them.
long_actor_tests=(archive::growth archive::retention backup::fallback catch_up:: dispatch::backlogs dispatch::chaos
  dispatch::fairness dispatch::handlers dispatch::overload large_resends::a_job_with_more model_based::)

# Parts of the names of the simulations that repeat a failure which a search once found, and the short ones of replies and
# of `latest`.
pinned_sequences=(latest:: replacement::pinned:: replies:: seeds::what_once_went_wrong scripts::)

# Prints an option for each test program and example that `cargo test` would run, in the drills (true) or elsewhere (false),
# except those in the other arguments. The build step calls it, because jq is not installed before then.
select_targets() {
  cargo metadata --no-deps --format-version 1 | jq --raw-output --argjson in_drills "$1" '
    .packages[] | select((.name | startswith("ankusa-drills")) == $in_drills) | .targets[]
    | select(.test and (.kind | inside(["test", "example", "bin"])) and .["required-features"] != ["shuttle"])
    | select(.name | IN($ARGS.positional[]) | not) | "--\(.kind[0])=\(.name)"' --args "${@:2}" | xargs |
    grep . || { echo 'cargo listed no test target' >&2; return 1; }
}
export -f select_targets

# Fails if the tests have built another node than `make run` does, which would cost every newcomer a second build.
check_reuse() {
  scripts/build-demo.sh --quiet --message-format json-render-diagnostics |
    jq --slurp --exit-status 'map(select(.target.name == "ankusa" and .executable)) | last.fresh' >/dev/null ||
    { echo 'the tests no longer share the build of scripts/build-demo.sh: see the dev-dependencies in fuzz/Cargo.toml'; return 1; }
}
export -f check_reuse

# `make test`: the unit tests, RocksDB and some whole nodes, on the build of `make run`.
select_first() {
  packages=--test tools=
  build="test --no-run $like_demo --lib \$(select_targets false ${later_programs[*]})"
}
steps_of_first() {
  program tests/node/main.rs "${first_node_tests[@]}"
  programs . tests/node/main.rs
}

# `make test-more`: the other whole nodes, the actors, the pinned sequences and the drills' checkers, on the same build.
select_more() {
  packages=--test tools=
  build="test --no-run --workspace --exclude=ankusa-drills{,-brokers,-fs,-proxy,-replay,-shim} --lib --test={node,actors,sim,verdicts}"
}
steps_of_more() {
  program tests/node/main.rs "${first_node_tests[@]/#/--skip=}"
  program actors/tests/actors/main.rs "${long_actor_tests[@]/#/--skip=}"
  program actors/tests/sim/main.rs "${pinned_sequences[@]}"
  programs '^drills/'
}

# `make test-contracts`: what the node promises to real servers, handlers, browsers, files and Rust programs. This also builds
# the drills, whose longest compilation would otherwise have no other next to it.
select_contracts() {
  packages='--servers --test --clients' tools='python node kafka'
  build='build --lib --bins --test={blob,brokers,config}'
}
steps_of_contracts() {
  program tests/brokers/main.rs _the_contract queues::rabbitmq:: queues::sqs:: kafka_lets_a_replacement_deliver
  echo 'tests/clients/differential.sh: tests/clients/differential.sh "$ankusa"'
  echo 'tests/manual/deploy.sh: tests/manual/deploy.sh "$ankusa"'
  echo 'tests/deploy/linking.sh: tests/deploy/linking.sh'
  echo 'tests/console/day.test.js: tests/console/run.sh "$ankusa" day.test.js'
  program blob/tests/blob/main.rs s3::
  program tests/blob/main.rs a_hook_comes_back_from_s3
  programs '^tests/config/'
}

# `make test-all`: the node's tests that `first` leaves out. The unit tests of src/ and io/ and all whole nodes also run again, because
# this build has the brokers.
select_all() {
  packages=--test-all tools='python node kafka'
  build="test --no-run $with_brokers --lib --test=node ${later_programs[*]/#/--test=}"
}
steps_of_all() {
  local script
  # Cargo cannot select the unit tests of one library, so the others were built too.
  programs '^(io/)?src/|(^|/)tests/'
  echo 'deploy/monitoring/alerts_test.yml: promtool test rules deploy/monitoring/alerts_test.yml'
  echo "doc tests: cargo test --doc $with_brokers"
  for script in tests/{manual/runbook,manual/deploy,deploy/configurations}.sh; do printf '%s: %s "$ankusa"\n' "$script" "$script"; done
  for script in tests/deploy/{manual,upgrade,commit,linking,setup,ci,explore,skips}.sh; do printf '%s: %s\n' "$script" "$script"; done
}

# `make test-clients`: third-party clients and implementations, the console and the example workers.
select_clients() {
  packages=--clients tools='python node worker providers generators aws-sdk github'
  # Cargo enables the features of dev-dependencies only if a test is selected, and `tidy` is the cheapest.
  build="build $with_brokers --bin ankusa --test tidy"
}
steps_of_clients() {
  local script
  # The longest come first, so that none runs alone at the end.
  for script in tests/{manual/balancers,console/run,clients/run,manual/{workers,develop,api_clients},github/run,oracles/run,clients/{differential,handlers,sqs,auth}}.sh; do
    printf '%s: %s "$ankusa"\n' "$script" "$script"
  done
  echo 'tests/customers/story.py: python3 -B tests/customers/story.py "$ankusa"'
}

# `make test-drills`: the Rust tests of the drills.
select_drills() {
  packages=--servers tools='python kafka'
  # Only `cargo build` puts the shim in a known directory, which is not that of the test programs.
  ANKUSA_DRILLS_SHIM=$(realpath -m "${CARGO_TARGET_DIR:-target}")/debug/libankusa_drills_shim.so
  export ANKUSA_DRILLS_SHIM
  build="build --lib --bins --test tidy && cargo test --no-run --workspace --lib \$(select_targets true)"
}
steps_of_drills() { programs '^drills/'; }
