#!/usr/bin/env bash
# Tests the web console in headless Chromium against real nodes. Needs python3, npm, `chromium` on the PATH (or its path in
# CHROMIUM), faketime, and a built `ankusa`.
#
#   tests/console/run.sh [PATH OF THE BINARY [NAME.test.js...] [OPTIONS OF node --test]]      the default is every file
#
# ANKUSA_CONSOLE_SOURCES=1 tests the files in the source tree instead of those in the binary, which saves a build.
# ANKUSA_CONSOLE_SHOTS=/DIRECTORY saves screenshots of the daily jobs.
set -euo pipefail
here=$(realpath "$(dirname "$0")")

ANKUSA=$(realpath "${1:-${CARGO_TARGET_DIR:-$here/../../target}/debug/ankusa}")
[ -x "$ANKUSA" ] || { echo "no node at $ANKUSA: build it first (cargo build)" >&2; exit 1; }
CHROMIUM=${CHROMIUM:-$(command -v chromium || command -v chromium-browser || command -v google-chrome)} ||
  { echo 'no chromium on the PATH: install it, or set CHROMIUM' >&2; exit 1; }
export ANKUSA CHROMIUM FREE_PORTS=$here/../../scripts/free_ports.py RESEND_STATES=$here/../golden/resend.json

files=() options=()
for argument in "${@:2}"; do
  if [[ $argument == [^-]*.js ]]; then
    [ -f "$here/${argument##*/}" ] || { echo "no test file $argument in $here" >&2; exit 1; }
    files+=("${argument##*/}")
  else
    options+=("$argument")
  fi
done

tools=$("$here/../../scripts/test-tools.sh" node)

# The tests run on a copy, so that node_modules stays out of the checkout.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp "$here"/*.js "$here/../tools/package.json" "$work"
cp -r "$here/../../src/front/console/assets" "$work"
ln -s "$tools/node/node_modules" "$work"
cd "$work"

[ ${#files[@]} -gt 0 ] || files=(./*.test.js)
node --test --test-reporter spec "${options[@]}" "${files[@]}"
