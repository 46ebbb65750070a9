#!/usr/bin/env bash
# Checks the `auth` of HTTP sinks with oidc-provider, botocore and google-auth, all on loopback. Needs python3 with venv, npm,
# and a built `ankusa`.
#
#   tests/clients/auth.sh [PATH OF THE BINARY]
set -euo pipefail

ankusa=$(realpath "${1:-${CARGO_TARGET_DIR:-$(dirname "$0")/../../target}/debug/ankusa}")
[ -x "$ankusa" ] || { echo "no node at $ankusa: build it first (cargo build)" >&2; exit 1; }
cd "$(dirname "$0")/auth"
tools=$(../../../scripts/test-tools.sh python node)
read -r ingest issuer < <(../../../scripts/free_ports.py 2 $$)

# Everything runs on a copy, so that no tool writes to the checkout.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp ./* ../../tools/package.json "$work"
ln -s "$tools/node/node_modules" "$work"
cd "$work"

"$tools/python/bin/python" workers.py "$ankusa" "$ingest" "$issuer" 2>log || { tail -n 60 log >&2; exit 1; }
echo 'auth: oauth2, aws_sigv4 and google_id_token passed'
