#!/usr/bin/env bash
# Lints balancers.py, and runs it for HAProxy and Caddy. Needs python3 with venv, haproxy and Go. Caddy is skipped with a
# message if Go is too old to fetch the toolchain that builds it.
#
#   tests/manual/balancers.sh
set -euo pipefail
cd "$(dirname "$0")"
tools=$(../../scripts/test-tools.sh python)
PATH=$tools/python/bin:$tools/caddy:$PATH:/usr/sbin

ruff check --quiet --no-cache --line-length 120 balancers.py
ruff format --quiet --no-cache --diff --line-length 120 balancers.py
port=$(../../scripts/free_ports.py 3 $$ | cut -d ' ' -f 1)
python balancers.py haproxy "$port"
[ -n "$(go env GOTOOLCHAIN)" ] || { echo 'balancers: SKIPPED Caddy: install Go 1.21 or later'; exit 0; }
../../scripts/test-tools.sh caddy >/dev/null
python balancers.py caddyfile "$port"
