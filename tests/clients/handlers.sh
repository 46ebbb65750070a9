#!/usr/bin/env bash
# Runs handlers on the providers' own libraries behind the file of `ankusa init`, all on loopback. Needs python3,
# npm, faketime, and a built `ankusa`.
#
#   tests/clients/handlers.sh [PATH OF THE BINARY]
set -euo pipefail

ankusa=$(realpath "${1:-${CARGO_TARGET_DIR:-$(dirname "$0")/../../target}/debug/ankusa}")
[ -x "$ankusa" ] || { echo "no node at $ankusa: build it first (cargo build)" >&2; exit 1; }
cd "$(dirname "$0")/handlers"
tools=$(../../../scripts/test-tools.sh providers)
read -ra ports < <(../../../scripts/free_ports.py 3 $$)

# Everything runs on a copy, so that no tool writes to the checkout.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp ./* ../../tools/providers/package.json "$work"
ln -s "$tools/providers/node_modules" "$work"

# The libraries must read no credentials and no proxy of this machine.
for program in test.js replies.js; do
  mkdir "$work/${program%.js}"
  cd "$work/${program%.js}"
  env -i PATH="$PATH" node --import ../offline.js "../$program" "$ankusa" "${ports[@]}" 2>handlers.log ||
    { tail -v -n 40 node.log handlers.log >&2; exit 1; }
done
