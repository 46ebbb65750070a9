# Every target installs what a bare Debian or Ubuntu machine with only rustup lacks (scripts/setup.sh says what), builds
# RocksDB once a machine (scripts/build-rocksdb.sh), then calls cargo. CARGO_TARGET_DIR is respected.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.NOTPARALLEL:
# A shell opened before rustup was installed does not know cargo yet.
export PATH := $(PATH):$(HOME)/.cargo/bin

# What the drills are run with: `make drills SEED=7`.
SEED ?= $(shell date -u +%Y%m%d)
# Splits the canaries into this many parts and runs the one that SEED selects. By default all canaries run.
PARTS ?= 1

# Puts the prebuilt RocksDB before a cargo command. Two steps, so that a failing script is not mistaken for "nothing".
with_rocksdb = rocksdb="$$(scripts/build-rocksdb.sh)" && eval "$$rocksdb" &&
target = $${CARGO_TARGET_DIR:-target}

# Builds the binaries and the drills' shim with the dependency features of `cargo test`, so that both share one build.
# Cargo enables dev-dependency features only if a test target is selected, and `tidy` is the cheapest. `-p` would
# resolve other features and compile the dependencies again.
build_debug = cargo build --lib --bins --test tidy

.PHONY: help run test check fmt tidy lint features drills deep drills-long fuzz-smoke canaries bench smoke

help: ## this list
	@sed -n 's/^\([a-z-]*\):.*## /\1 /p' Makefile | \
		while read -r name what; do printf '  make %-11s %s\n' "$$name" "$$what"; done

run: ## one node on local disk with a worker beside it, and three curl lines to try
	@scripts/setup.sh --demo
	@$(with_rocksdb) exec cargo run --profile quick -p ankusa-node --bin ankusa -- demo

test: ## the whole test suite
	@scripts/setup.sh --test
	@$(with_rocksdb) cargo test
	@# Shared-memory code under thousands of thread schedules. Only the actors package is compiled again.
	@$(with_rocksdb) cargo test --features ankusa-actors/shuttle --test interleavings interleavings
	@# The published Python client and the OpenAPI checker, against the binary that `cargo test` built.
	tests/clients/run.sh "$(target)/debug/ankusa"

check: fmt tidy features lint ## formatting, the tree's own rules, features, clippy: warnings are errors

fmt:
	@scripts/setup.sh --check
	cargo fmt --all --check

# `cargo test` runs it too; alone it needs neither RocksDB nor any crate, and answers in seconds.
tidy:
	@scripts/setup.sh --check
	@mkdir -p "$(target)"
	rustc --edition 2024 --test tests/tidy.rs -o "$(target)/tidy"
	@CARGO_MANIFEST_DIR=. "$(target)/tidy" --quiet

features:
	@scripts/check-features.sh

lint:
	@scripts/setup.sh --check
	@$(with_rocksdb) cargo clippy --all-targets -- -D warnings

deep: drills-long smoke fuzz-smoke canaries ## everything too slow for CI: long drills, dedupe bench, fuzzing, canaries (hours)

# Exit code 2 means that this machine cannot inject the fault; the drill prints the reason.
drills-long: ## every crash drill at its default length, and 1000 more simulation seeds (SEED=)
	@scripts/setup.sh
	@$(with_rocksdb) ANKUSA_SEEDS=$$(($(SEED) * 1000))..$$(($(SEED) * 1000 + 1000)) cargo test --test sim seeds::
	@$(with_rocksdb) $(build_debug)
	@drills="$(target)/debug/ankusa-drills"; \
	names=$$("$$drills" list | sed -n 's/^run \([^:]*\):.*/\1/p'); \
	test -n "$$names"; \
	for drill in $$names; do \
		echo "== $$drill, seed $(SEED)"; \
		"$$drills" run "$$drill" --seed $(SEED) </dev/null || { test $$? = 2; echo "== SKIPPED: $$drill"; }; \
	done

fuzz-smoke: ## what a stranger can send and a disk can hold, mutated for twelve seconds a target
	@scripts/setup.sh
	scripts/fuzz.sh 12

drills: ## every crash drill in its short form, judged from outside: at most 15 minutes (SEED=)
	@scripts/setup.sh
	@$(with_rocksdb) $(build_debug)
	"$(target)/debug/ankusa-drills" ci --seed $(SEED)

# Canaries are features that break one rule each; the drills' table says who must catch which. The last build takes them
# out of the drills' binary again.
canaries: ## builds with a rule broken on purpose, each of which its drill must catch
	@scripts/setup.sh
	@$(with_rocksdb) drills="$(target)/debug/ankusa-drills"; \
	$(build_debug); \
	"$$drills" canaries | awk -v parts="$(PARTS)" -v seed="$(SEED)" 'NR % parts == seed % parts' \
		>"$(target)/canaries"; \
	test -s "$(target)/canaries" || { echo "there are no canaries to catch" >&2; exit 1; }; \
	while read -r canary drill form; do \
		echo "$$canary: $$drill $$form, seed $(SEED)"; \
		$(build_debug) --features "ankusa-drills/$$canary" </dev/null; \
		"$$drills" run "$$drill" $$form --seed $(SEED) --expect-violation </dev/null; \
	done <"$(target)/canaries"; \
	$(build_debug); \
	"$$drills" list >/dev/null

bench: ## ingest: the machine's own floors and the node, in turns
	@scripts/setup.sh
	@$(with_rocksdb) cargo run --release -p ankusa-drills -- bench ingest

# A debug build on a shared disk: that it runs to its end is what is told, not how long things take.
smoke: ## the dedupe bench over a million keys instead of a hundred million
	@scripts/setup.sh
	@$(with_rocksdb) $(build_debug)
	"$(target)/debug/ankusa-drills" bench dedupe --keys 1000000 --report --dir "$(target)"
