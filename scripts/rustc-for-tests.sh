#!/usr/bin/env bash
# The RUSTC_WORKSPACE_WRAPPER of the suites outside .ci/run. Optimizes the two libraries in which the simulation spends its time,
# and keeps their debug assertions and overflow checks.
#
# A Cargo profile would also optimize their test programs and compile every dependency again, which costs more than it saves.
# Cargo does not notice a change of these flags: run `cargo clean -p ankusa-core` after one.
case " $* " in
  *' --test '* | *' opt-level='*) ;;
  *' --crate-name ankusa_core '* | *' --crate-name ankusa_actors '*)
    set -- "$@" -C opt-level=1 -C lto=off -C debug-assertions=on -C overflow-checks=on
    ;;
esac
exec "$@"
