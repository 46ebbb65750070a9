#!/usr/bin/env bash
# Compares `ankusa check-config --hook` with independent implementations on GitHub's example payloads: generated filters
# with jq, and templates with Jinja2. Also compares `ctl search --filter` with DuckDB's queries of `ctl export`.
# Needs jq, python3 with venv, npm, and a built `ankusa`.
#
#   tests/oracles/run.sh [PATH OF THE BINARY [SEED]]
#
# A seed always generates the same filters.
set -euo pipefail

ankusa=$(realpath "${1:-${CARGO_TARGET_DIR:-$(dirname "$0")/../../target}/debug/ankusa}")
[ -x "$ankusa" ] || { echo "no node at $ankusa: build it first (cargo build)" >&2; exit 1; }
cd "$(dirname "$0")"
tools=$(../../scripts/test-tools.sh python node)

payloads=$tools/node/node_modules/@octokit/webhooks-examples/api.github.com/index.json
"$tools/python/bin/python" export.py "$ankusa" "$payloads" "$(../../scripts/free_ports.py 1 $$)"
"$tools/python/bin/python" compare.py "$ankusa" "$payloads" "${2:-1}"
