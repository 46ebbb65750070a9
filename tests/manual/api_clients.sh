#!/usr/bin/env bash
# Runs the commands and the programs of docs/integrate/api-clients.md against the node of `ankusa init`, and checks the programs' types.
# Needs curl, python3 with venv, npm, and a built `ankusa`.
#
#   tests/manual/api_clients.sh [PATH OF THE BINARY]
set -euo pipefail
root=$(realpath "$(dirname "$0")/../..")
ankusa=$(realpath "${1:-${CARGO_TARGET_DIR:-$root/target}/debug/ankusa}")
tools=$("$root/scripts/test-tools.sh" python node generators)

work=$(mktemp -d)
finish() {
  status=$?
  # shellcheck disable=SC2046 # one word per process
  { kill -9 $(jobs -p) || true; wait; } 2>/dev/null
  [ "$status" = 0 ] || tail -v -n 25 "$work"/*.log >&2
  rm -rf "$work"
  exit "$status"
}
trap finish EXIT
cd "$work"

fail() { echo "api_clients: $*" >&2; exit 1; }

# Repeats a command until it succeeds, for up to a minute.
eventually() {
  local deadline=$((SECONDS + 60))
  until "$@" >/dev/null 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || fail "never succeeded: $*"
    sleep 0.2
  done
}

# Prints the page's code blocks in the language $1.
blocks() { sed -n "/^\`\`\`$1\$/,/^\`\`\`\$/{/^\`\`\`/!p}" "$root/docs/integrate/api-clients.md"; }

has_received() { [ "$(grep -c -x "$1" worker.log)" = "$2" ]; }
is_queue_empty() { "$ankusa" ctl --json deliveries | grep -F '"deliveries":[]'; }

read -r ingest admin worker < <("$root/scripts/free_ports.py" 3 $$)
export ANKUSA_CONFIG=$work/ankusa.yml ANKUSA_HTTP_PORT=$ingest ANKUSA_ADMIN_PORT=$admin NO_PROXY='*' no_proxy='*'
export PATH=$tools/generators/python/bin:$PATH WORKER_URL=http://127.0.0.1:$worker/hooks

node --eval "require('node:http').createServer((request, response) => {
  console.log(request.headers['x-ankusa-source']);
  response.end();
}).listen($worker, '127.0.0.1')" >>worker.log &
"$ankusa" init --provider github --worker "$WORKER_URL" >init.log
echo 'source_store: {type: persistent}' >>ankusa.yml
"$ankusa" start 2>node.log &
eventually "$ankusa" healthcheck

ANKUSA_TOKEN=$(<ankusa.secrets/admin-token) WORKER_SECRET=$(<ankusa.secrets/worker-secret)
export ANKUSA_URL=http://127.0.0.1:$admin ANKUSA_TOKEN WORKER_SECRET GITHUB_SECRET=the-secret-of-the-customer

echo '== the generators accept the whole document'
cp "$root/tests/tools/generators/package.json" .
ln -s "$tools/generators/node_modules" .
blocks sh | bash -euo pipefail 2>&1 | tee generate.log
! grep '^WARNING\|^ERROR' generate.log | grep -v 'GET /v1/tail' || fail 'a generator has left something out'

echo '== the programs have the right types'
blocks python >example.py
blocks typescript >example.ts
"$tools/python/bin/mypy" --strict --python-executable "$tools/generators/python/bin/python" --follow-imports silent example.py
"$tools/node/node_modules/.bin/tsc" --strict --noEmit --module nodenext --target esnext --types node example.ts

# Runs a program, which creates a source for the tenant $1, and sends a new hook again.
check_program() {
  local tenant=$1
  shift
  echo "== $*"
  : >worker.log
  "$ankusa" send github >>send.log 2>&1
  eventually is_queue_empty

  "$@" | diff - <(printf '%s\n' "created /webhooks/$tenant.orders" 'resent copy' 'error hook_not_found')
  eventually has_received github 2

  "$ankusa" send "$tenant.orders" >>send.log 2>&1
  eventually has_received "$tenant.orders" 1
}
check_program acme python example.py
check_program globex node example.ts
