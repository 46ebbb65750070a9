#!/usr/bin/env bash
# Runs balancers.py for HAProxy and Caddy. Needs python3 with venv, haproxy, and Go and jq to build Caddy.
#
#   tests/manual/balancers.sh
set -euo pipefail
cd "$(dirname "$0")"
tools=$(../../scripts/test-tools.sh python)
PATH=$tools/python/bin:$tools/caddy:$PATH:/usr/sbin

port=$(../../scripts/free_ports.py 3 $$ | cut -d ' ' -f 1)
python balancers.py haproxy "$port"
../../scripts/test-tools.sh caddy >/dev/null
python balancers.py caddyfile "$port"
