#!/usr/bin/env bash
# Runs a node's catch-up against a fake GitHub on loopback. The fake's routes and responses are checked against GitHub's
# OpenAPI description, and PyJWT verifies an app's tokens. Needs python3 with venv, npm, and a built `ankusa`.
#
#   tests/github/run.sh [PATH OF THE BINARY]
set -euo pipefail

ankusa=$(realpath "${1:-${CARGO_TARGET_DIR:-$(dirname "$0")/../../target}/debug/ankusa}")
[ -x "$ankusa" ] || { echo "no node at $ankusa: build it first (cargo build)" >&2; exit 1; }
cd "$(dirname "$0")"
tools=$(../../scripts/test-tools.sh python github)

timeout 300 "$tools/python/bin/python" -B catch_up.py "$ankusa" "$tools/github/api.github.com.json" "$(../../scripts/free_ports.py 1 $$)"
