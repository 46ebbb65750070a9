# Each target installs the packages that a Debian or Ubuntu machine with only rustup lacks (see scripts/setup.sh), builds
# RocksDB once per machine (scripts/build-rocksdb.sh), then calls cargo. CARGO_TARGET_DIR is respected.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.NOTPARALLEL:
# A shell opened before rustup was installed does not have cargo on its PATH yet.
export PATH := $(PATH):$(HOME)/.cargo/bin

# The seed of the drills: `make drills SEED=7`.
SEED ?= $(shell date -u +%Y%m%d)
# Splits the canaries into this many parts and runs the one that SEED selects. By default all canaries run.
PARTS ?= 1
# Tests that run concurrently: one per core, but at least four, because many only wait for a process or a timer.
RUST_TEST_THREADS ?= $(shell cores=$$(nproc); echo $$((cores > 4 ? cores : 4)))
# `make install` writes to $(PREFIX)/bin.
PREFIX ?= $(or $(CARGO_HOME),$(HOME)/.cargo)
# `make package PGO=0` builds without profile-guided optimization, in less than half the time.
PGO ?= 1

# Prefix for cargo commands that selects the prebuilt RocksDB. Two steps, so that `eval` cannot hide a failing script.
with_rocksdb = rocksdb="$$(scripts/build-rocksdb.sh)" && eval "$$rocksdb" &&
target = $${CARGO_TARGET_DIR:-target}

# Builds the binaries and the drills' shim with the dependency features of `cargo test`, so that both share one build.
# Cargo enables dev-dependency features only if a test target is selected, and `tidy` is the cheapest. `-p` would
# resolve other features and compile the dependencies again.
build_debug = cargo build --lib --bins --test tidy

# Builds only `ankusa`, with the same dependency features, so that `make test` reuses all but the node's own package.
# Excluding the drills leaves out the broker clients. `cuts` is a test target that needs almost nothing else.
build_demo = cargo build --workspace --exclude ankusa-drills --bin ankusa --test cuts

test_interleavings = cargo test --features ankusa-actors/shuttle --test interleavings

with_canaries = --features ankusa-drills/canaries
canary_dir = $(target)/with-canaries

# The 1000 simulation seeds that SEED selects, and the first 300 of them.
long_seeds = $$(($(SEED) * 1000))..$$(($(SEED) * 1000 + 1000))
canary_seeds = $$(($(SEED) * 1000))..$$(($(SEED) * 1000 + 300))

# The installed binary is stripped, so debug information would only cost time.
build_release = CARGO_PROFILE_RELEASE_DEBUG=false cargo build --release --locked -p ankusa-node --features brokers

.PHONY: help run install package test check fmt tidy lint features shellcheck drills deep drills-long three-brokers fuzz-smoke semver canaries bench bench-peers smoke

help: ## list the targets
	@sed -n 's/^\([a-z-]*\):.*## /\1 /p' Makefile | \
		while read -r name what; do printf '  make %-13s %s\n' "$$name" "$$what"; done

run: ## run a demo node and worker on local disk, and print three curl commands to try
	@scripts/setup.sh --demo
	@$(with_rocksdb) $(build_demo)
	@exec "$(target)/debug/ankusa" demo

install: ## build the node with every broker, and install it in ~/.cargo/bin (PREFIX=)
	@scripts/setup.sh --brokers
	@$(with_rocksdb) $(build_release)
	install -D --strip "$(target)/release/ankusa" "$(DESTDIR)$(PREFIX)/bin/ankusa"

package: ## build a Debian package and a tarball, and print their paths (PGO=0)
	@scripts/setup.sh --package
ifeq ($(PGO),0)
	@$(with_rocksdb) $(build_release)
	@scripts/package.sh "$(target)/release/ankusa" "$(target)/package"
else
	@scripts/build-pgo.sh
	@scripts/package.sh "$(target)/pgo/ankusa-release/ankusa" "$(target)/package"
endif

test: ## run the full test suite
	@scripts/setup.sh --test
	@$(with_rocksdb) RUST_TEST_THREADS=$(RUST_TEST_THREADS) cargo test
	@# The published Python client and the OpenAPI checker, against the binary that `cargo test` built. They leave a core
	@# idle, on which the next step compiles.
	@$(with_rocksdb) { nice $(test_interleavings) --quiet --no-run & }; tests/clients/run.sh "$(target)/debug/ankusa"; wait $$!
	@# boto3, sqs-consumer and the AWS SDK for Java against the pull port.
	tests/clients/sqs.sh "$(target)/debug/ankusa"
	@# The credentials of HTTP sinks against oidc-provider, botocore and google-auth.
	tests/clients/auth.sh "$(target)/debug/ankusa"
	@# Shared-memory code under thousands of thread schedules. Only the actors package is compiled again.
	@$(with_rocksdb) $(test_interleavings) interleavings
	@# The web console: ESLint, the type checker, and Chromium against the same binary.
	tests/console/run.sh "$(target)/debug/ankusa"
	tests/deploy/configurations.sh "$(target)/debug/ankusa"
	tests/deploy/manual.sh
	tests/deploy/commit.sh
	@# Filters against jq and templates against Jinja2, on GitHub's example payloads.
	tests/oracles/run.sh "$(target)/debug/ankusa"
	@# Catch-up against a fake GitHub that its OpenAPI description checks.
	tests/github/run.sh "$(target)/debug/ankusa"
	@# The manual: its workers with their linters, the tutorial, and the everyday incidents of the runbook.
	tests/manual/workers.sh "$(target)/debug/ankusa"
	tests/manual/runbook.sh "$(target)/debug/ankusa"

check: fmt tidy features shellcheck lint ## check formatting, repository rules, features, shell scripts and clippy; warnings are errors

fmt:
	@scripts/setup.sh --check
	cargo fmt --all --check

# `cargo test` runs it too; on its own it needs neither RocksDB nor any crate, and finishes in seconds.
tidy:
	@scripts/setup.sh --check
	@mkdir -p "$(target)"
	rustc --edition 2024 --test tests/tidy.rs -o "$(target)/tidy"
	@CARGO_MANIFEST_DIR=. "$(target)/tidy" --quiet

features:
	@scripts/check-features.sh

shellcheck:
	@scripts/setup.sh --check
	shellcheck .ci/run scripts/*.sh tests/*/*.sh deploy/debian/{postinst,prerm,postrm}

lint:
	@scripts/setup.sh --check
	@$(with_rocksdb) cargo clippy --all-targets -- -D warnings
	@# The default features: no broker, and nothing that only the tests enable.
	@$(with_rocksdb) cargo clippy -p ankusa-node -- -D warnings

deep: drills-long three-brokers smoke fuzz-smoke semver canaries ## run everything too slow for CI: long drills, a Kafka cluster, dedupe bench, fuzzing, semver, canaries (hours)

# Exit code 2 means that this machine cannot inject the fault; the drill prints the reason.
drills-long: ## run every crash drill at its default length, and 1000 more simulation seeds (SEED=)
	@scripts/setup.sh --servers
	@$(with_rocksdb) ANKUSA_SEEDS=$(long_seeds) cargo test --test sim -- seeds:: replacement::
	@$(with_rocksdb) $(build_debug)
	@drills="$(target)/debug/ankusa-drills"; \
	names=$$("$$drills" list | sed -n 's/^run \([^:]*\):.*/\1/p'); \
	test -n "$$names"; \
	for drill in $$names; do \
		echo "== $$drill, seed $(SEED)"; \
		"$$drills" run "$$drill" --seed $(SEED) </dev/null || { test $$? = 2; echo "== SKIPPED: $$drill"; }; \
	done

three-brokers: ## test the intake log on a cluster of three Kafka brokers
	@scripts/setup.sh --servers
	@$(with_rocksdb) cargo test --test brokers -- --ignored --test-threads 1 three_brokers

fuzz-smoke: ## fuzz the parsers of network input and stored data for 12 seconds per target
	@scripts/setup.sh
	scripts/fuzz.sh 12

semver: ## compare the libraries with the last release, using cargo-semver-checks
	@scripts/setup.sh --brokers
	@$(with_rocksdb) scripts/semver.sh

drills: ## run the short form of every crash drill, in at most 25 minutes (SEED=)
	@scripts/setup.sh --servers
	@$(with_rocksdb) $(build_debug)
	"$(target)/debug/ankusa-drills" ci --seed $(SEED)

# One build can break every rule, and ANKUSA_CANARY selects which. `ankusa-drills canaries` lists the drill that must detect
# each. The binaries are moved out of debug/, where the next normal build links its own again without compiling them.
canaries: ## break one rule at a time, and check that a drill or the simulation detects each
	@scripts/setup.sh --servers
	@$(with_rocksdb) $(build_debug) --test sim $(with_canaries)
	@rm -rf "$(canary_dir)" && mkdir "$(canary_dir)"
	@mv "$(target)"/debug/{ankusa,ankusa-drills,libankusa_drills_shim.so} "$(canary_dir)"
	@"$(canary_dir)/ankusa-drills" canaries | awk -v parts="$(PARTS)" -v seed="$(SEED)" 'NR % parts == seed % parts' \
		>"$(canary_dir)/list"
	@test -s "$(canary_dir)/list" || { echo "there are no canaries to catch" >&2; exit 1; }
	@$(with_rocksdb) while read -r canary drill form; do \
		echo "$$canary: $$drill $$form, seed $(SEED)"; \
		export ANKUSA_CANARY=$$canary; \
		if [ "$$drill" = simulation ]; then \
			{ ANKUSA_SEEDS=$(canary_seeds) ANKUSA_NO_SHRINK=1 cargo test $(with_canaries) \
				--test sim replacement::no_ </dev/null || true; } | grep 'the seeds that failed'; \
		else \
			"$(canary_dir)/ankusa-drills" run "$$drill" $$form --seed $(SEED) --expect-violation </dev/null; \
		fi; \
	done <"$(canary_dir)/list"

bench: ## benchmark ingest, alternating between the machine's baselines and the node
	@scripts/setup.sh --servers
	@$(with_rocksdb) cargo run --release -p ankusa-drills -- bench ingest

bench-peers: ## benchmark the node against Redis, PostgreSQL and Restate (ARGS=)
	@scripts/setup.sh --peers
	@$(with_rocksdb) cargo run --release -p ankusa-drills -- bench peers $(ARGS)

# A debug build on a shared disk: this checks that the benchmark completes; its timings are not meaningful.
smoke: ## run the dedupe benchmark with 1 million keys instead of 100 million
	@scripts/setup.sh --servers
	@$(with_rocksdb) $(build_debug)
	"$(target)/debug/ankusa-drills" bench dedupe --keys 1000000 --report --dir "$(target)"
