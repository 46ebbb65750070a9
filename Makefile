# Each target installs the packages that a Debian or Ubuntu machine lacks (see scripts/setup.sh), provides
# RocksDB once per machine (scripts/build-rocksdb.sh), then calls cargo. CARGO_TARGET_DIR is respected.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.NOTPARALLEL:
# A shell opened before rustup was installed does not have cargo on its PATH yet.
export PATH := $(PATH):$(HOME)/.cargo/bin

# The seed of the drills: `make drills SEED=7`.
SEED ?= $(shell date -u +%Y%m%d)
# How long `make explore` searches.
MINUTES ?= 60
# Splits the canaries into this many parts and runs the one that SEED selects. By default all canaries run.
PARTS ?= 1
# `make install` writes to $(PREFIX)/bin.
PREFIX ?= $(or $(CARGO_HOME),$(HOME)/.cargo)
# `make package PGO=0` builds without profile-guided optimization, in less than half the time.
PGO ?= 1

# Prefixes for cargo commands that select a RocksDB: that of releases, or the one that is ready soonest. Two steps, so that
# `eval` cannot hide a failing script.
with_rocksdb = rocksdb="$$(scripts/build-rocksdb.sh)" && eval "$$rocksdb" &&
with_dev_rocksdb = rocksdb="$$(scripts/build-rocksdb.sh dev)" && eval "$$rocksdb" &&
target = $${CARGO_TARGET_DIR:-target}

# Builds the binaries and the drills' shim with the dependency features of `cargo test`, so that both share one build.
# Cargo enables dev-dependency features only if a test target is selected, and `tidy` is the cheapest. `-p` would
# resolve other features and compile the dependencies again.
build_debug = cargo build --lib --bins --test tidy

canary_dir = $(target)/with-canaries

# The drills of .ci/run. Between them, they must detect most canaries, and none has a verdict that depends on latency.
gate_drills = cut_every_op kill9_every_op kill9 fsync_eio_nth fsync_loses_nth read_eio_nth flip_store flip_objects \
	archive_crash backup_restore backup_hostile restore_crash upgrade

# Without SEED=, each search starts from the clock, so that two on one day differ.
explore_seed = $(if $(filter file,$(origin SEED)),$$(date +%s),$(SEED))

# The packaged binary is stripped, so debug information would only cost time.
build_release = CARGO_PROFILE_RELEASE_DEBUG=false scripts/without-local-paths.sh cargo build --release --locked -p ankusa-node --features brokers

.PHONY: help run install package test test-more test-contracts test-all test-quick test-clients test-drills test-hosts docs servers check lockfile fmt tidy lint lint-default features lint-scripts drills-gate drills explore deep interleavings drills-long three-brokers fuzz-smoke canaries bench bench-peers smoke

# These share a build that is partly optimized, which pays only for long runs. The steps of .ci/run share an unoptimized one.
test-all test-clients test-drills drills explore three-brokers canaries smoke: export RUSTC_WORKSPACE_WRAPPER = $(CURDIR)/scripts/rustc-for-tests.sh

help: ## list the targets
	@sed -n 's/^\([a-z-]*\):.*## /\1 /p' Makefile | \
		while read -r name what; do printf '  make %-14s %s\n' "$$name" "$$what"; done

run: ## run a demo node and worker on local disk, and print three curl commands to try
	@scripts/setup.sh --demo
	@$(with_dev_rocksdb) scripts/build-demo.sh
	@exec "$(target)/debug/ankusa" demo

install: ## build the node with every broker, and install it in ~/.cargo/bin (PREFIX=)
	@scripts/setup.sh --brokers
	@$(with_rocksdb) scripts/build-quick.sh
	install -D --strip "$(target)/quick/ankusa" "$(DESTDIR)$(PREFIX)/bin/ankusa"

package: ## build a Debian package and a tarball, and print their paths (PGO=0)
	@scripts/setup.sh --package
ifeq ($(PGO),0)
	@$(with_rocksdb) $(build_release)
	@scripts/package.sh "$(target)/release/ankusa" "$(target)/package"
else
	@scripts/build-pgo.sh
	@scripts/package.sh "$(target)/pgo/ankusa-release/ankusa" "$(target)/package"
endif

test: ## run the unit tests, the tests of RocksDB and some whole nodes, on the build of `make run`
	@scripts/test.sh first

test-more: ## run the other whole nodes, the actors, the pinned simulations and the drills' checkers, on that build
	@scripts/test.sh more

test-contracts: ## test with S3, each broker, real handlers and Chromium; test the configuration
	@scripts/test.sh contracts

test-all: lint-default ## run the node's tests that `make test` leaves out: simulations, brokers, object stores, deployment files
	@scripts/test.sh all

test-quick: test

test-clients: ## test with third-party clients, Chromium and the example workers
	@scripts/test.sh clients

test-drills: ## test the code of the drills and benchmarks
	@scripts/test.sh drills

test-hosts: ## run the manual's commands under systemd, Docker and Kubernetes (ONLY=)
	@scripts/setup.sh --hosts
	@$(with_rocksdb) scripts/build-quick.sh
	tests/deploy/libraries.sh "$(target)/quick/ankusa"
	tests/hosts/run.sh "$(target)/quick/ankusa" $(ONLY)

# The selection and the features are those of `make test-contracts`, so that both share one build.
docs: ## regenerate the OpenAPI documents, the console's types and the reference pages
	@scripts/setup.sh --brokers
	@$(with_dev_rocksdb) ANKUSA_UPDATE_GOLDEN=1 \
		cargo test --workspace --exclude ankusa-drills --features ankusa-node/brokers,ankusa-drills-brokers/clients --test reference

servers: ## install the servers that drills and benchmarks start
	@scripts/setup.sh --servers
	@scripts/test-tools.sh python kafka >/dev/null

check: lockfile fmt tidy features lint-scripts lint ## check formatting, repository rules, features, other languages and clippy; warnings are errors

# First, because other cargo commands update the file.
lockfile:
	cargo metadata --locked --format-version 1 >/dev/null

fmt:
	@scripts/setup.sh --check
	cargo fmt --all --check

# `cargo test` runs it too; on its own it needs neither RocksDB nor any crate, and finishes in seconds.
tidy:
	@scripts/setup.sh --check
	@mkdir -p "$(target)"
	rustc --edition 2024 --test tests/tidy.rs -o "$(target)/tidy"
	@CARGO_MANIFEST_DIR=. "$(target)/tidy" --quiet
	@tests/hosts/blocks.sh

features:
	@scripts/check-features.sh

lint-scripts:
	@scripts/lint.sh

lint:
	@scripts/setup.sh --check
	@$(with_dev_rocksdb) cargo clippy --workspace --all-targets -- -D warnings

# The default features: no broker, and nothing that only the tests enable. This checks many dependencies again.
lint-default:
	@scripts/setup.sh --check
	@$(with_dev_rocksdb) cargo clippy -p ankusa-node -- -D warnings

deep: interleavings three-brokers smoke fuzz-smoke canaries test-hosts ## run the weekly checks: interleavings, a Kafka cluster, dedupe bench, fuzzing, canaries, hosts (hours)

interleavings: ## run the shared-memory code under thousands of thread schedules
	@scripts/setup.sh --brokers
	@$(with_rocksdb) cargo test --features ankusa-actors/shuttle --test interleavings interleavings

explore: servers ## look for unknown faults with new seeds, and keep the evidence (MINUTES=60, SEED=, ONLY=)
	@scripts/setup.sh --test
	@$(with_dev_rocksdb) $(build_debug)
	@$(with_dev_rocksdb) cargo test --no-run --lib --test={sim,model,actors,rocks}
	@$(with_dev_rocksdb) scripts/explore.sh $(MINUTES) $(explore_seed) $(ONLY)

drills-long: explore

three-brokers: servers ## test the intake log on a cluster of three Kafka brokers
	@$(with_rocksdb) cargo test --test brokers -- --ignored --test-threads 1 three_brokers

fuzz-smoke: ## fuzz the parsers of network input and stored data for 12 seconds per target
	@scripts/setup.sh
	scripts/fuzz.sh 12

drills-gate: ## run the short form of the thirteen crash drills of .ci/run (SEED=)
	@scripts/setup.sh --servers --test
	@$(with_dev_rocksdb) $(build_debug)
	"$(target)/debug/ankusa-drills" ci --seed $(SEED) $(gate_drills)

drills: servers ## run the short form of every crash drill, in at most 25 minutes (SEED=)
	@$(with_dev_rocksdb) $(build_debug)
	"$(target)/debug/ankusa-drills" ci --seed $(SEED)

# One build can break every rule, and ANKUSA_CANARY selects which. `ankusa-drills canaries` lists the drill that must detect
# each. The binaries are moved out of debug/, where the next normal build links its own again without compiling them.
canaries: servers ## break one rule at a time, and check that a drill or the simulation detects each
	@$(with_dev_rocksdb) $(build_debug) --test sim --features ankusa-drills/canaries
	@rm -rf "$(canary_dir)" && mkdir "$(canary_dir)"
	@mv "$(target)"/debug/{ankusa,ankusa-drills,libankusa_drills_shim.so} "$(canary_dir)"
	@$(with_dev_rocksdb) scripts/canaries.sh "$(canary_dir)/ankusa-drills" $(SEED) $(PARTS)

bench: servers ## benchmark ingest, alternating between the machine's baselines and the node
	@$(with_rocksdb) cargo run --release -p ankusa-drills -- bench ingest

bench-peers: ## benchmark the node against Redis, PostgreSQL and Restate (ARGS=)
	@scripts/setup.sh --peers
	@$(with_rocksdb) cargo run --release -p ankusa-drills -- bench peers $(ARGS)

# A debug build on a shared disk: this checks that the benchmark completes; its timings are not meaningful.
smoke: servers ## run the dedupe benchmark with 1 million keys instead of 100 million
	@$(with_rocksdb) $(build_debug)
	"$(target)/debug/ankusa-drills" bench dedupe --keys 1000000 --report --dir "$(target)"
