#!/usr/bin/env bash
# Runs third-party clients against a node: the published Python client, and schemathesis, which reads each OpenAPI
# document, of this release and of earlier ones, and searches for undocumented responses. Needs python3 with venv and pip, curl, jq,
# and a built `ankusa`.
#
#   tests/clients/run.sh [PATH OF THE BINARY]
#
# The test cases are the same on every run.
set -euo pipefail

ankusa=$(realpath "${1:-${CARGO_TARGET_DIR:-$(dirname "$0")/../../target}/debug/ankusa}")
cd "$(dirname "$0")"
[ -x "$ankusa" ] || { echo "no node at $ankusa: build it first (cargo build)" >&2; exit 1; }

venv=$(../../scripts/test-tools.sh python)/python

work=$(mktemp -d)
node='' gateway=''
finish() {
  status=$?
  trap - EXIT
  for process in $node $gateway; do
    kill "$process" 2>/dev/null || true
    wait "$process" 2>/dev/null || true
  done
  [ "$status" = 0 ] || { echo "== the node's log ended:"; tail -n 40 "$work/log"; } >&2
  rm -rf "$work"
  exit "$status"
}
trap finish EXIT

read -r ingest admin routes claims alone alone_admin closed < <(../../scripts/free_ports.py 7 $$)
sed "s|@INGEST@|$ingest|; s|@ADMIN@|$admin|; s|@ROUTES@|$routes|; s|@CLAIMS@|$claims|; s|@DATA@|$work/data|; s|@CLOSED@|$closed|" \
  node.yml >"$work/ankusa.yml"

mkdir "$work/data-bucket"
"$ankusa" start --config "$work/ankusa.yml" 2>>"$work/log" &
node=$!
# A second process with the same file serves only the claims.
ANKUSA_ROLES=claim_check ANKUSA_DATA_DIR=$work/gateway ANKUSA_CLAIM_CHECK_PORT=$alone ANKUSA_ADMIN_PORT=$alone_admin \
  "$ankusa" start --config "$work/ankusa.yml" 2>>"$work/log" &
gateway=$!
"$venv/bin/python" -c '
import sys, time, urllib.request
for _ in range(600):
    try:
        [urllib.request.urlopen(url).read() for url in sys.argv[1:]]; break
    except OSError:
        time.sleep(0.1)
else:
    sys.exit("the node did not become ready")' "http://127.0.0.1:$admin/ready" "http://127.0.0.1:$alone/ready"

export ANKUSA_INGEST="http://127.0.0.1:$ingest" ANKUSA_ADMIN="http://127.0.0.1:$admin" ANKUSA_ROUTES="http://127.0.0.1:$routes"
export PYTHONDONTWRITEBYTECODE=1

echo '== the Python client'
"$venv/bin/python" python_sdk.py
ANKUSA_CLAIMS_ROOT=$work/data-claims "$venv/bin/python" python_claims.py "http://127.0.0.1:$claims" "http://127.0.0.1:$alone"

declare -A urls=([ingest]=$ANKUSA_INGEST [admin]=$ANKUSA_ADMIN [routes]=$ANKUSA_ROUTES [claim_check]=http://127.0.0.1:$alone)
ports=(ingest admin routes claim_check)

# Checks the port $1 against the document on standard input. The other arguments are options of schemathesis.
check() {
  local port=$1 clients=$PWD
  shift
  [ "$port" != claim_check ] || set -- "$@" --header 'authorization: Bearer token-for-the-clients'
  cat >"$work/openapi.json"

  # schemathesis keeps its findings in its working directory.
  env --chdir "$work" "$venv/bin/st" --config-file "$clients/schemathesis.toml" run openapi.json --url "${urls[$port]}" \
    --generation-deterministic --no-color "$@"
}

# Checks only the responses, because a later release may accept more requests. Only a node's own document has its catch URLs.
check_released() {
  check "$@" --phases coverage --mode positive --exclude-path '/webhooks/{tenant_id}/{source_id}' \
    --checks status_code_conformance,content_type_conformance,response_headers_conformance,response_schema_conformance
}

# Prints the document of the port $2 at the commit $1, with the outcomes that the changelog has announced since.
released_document() {
  tar --extract --gzip --to-stdout --file "../fixtures/interfaces-$1.tar.gz" "openapi/$2.v1.json" |
    jq '(.. | .enum? | arrays | select(index("delivered") and index("purged"))) += ["skipped", "erased"]'
}

responses() { "$venv/bin/python" schemas/responses.py "$1"; }

# Generated ids name no hook, so the operations on one hook first get each real one. The others only read in this pass, because a purge
# would leave the next operation nothing to show.
ids=$("$venv/bin/python" schemas/fill.py "$ANKUSA_INGEST" "$ANKUSA_ADMIN")
"$ankusa" ctl --config "$work/ankusa.yml" archive flush >/dev/null
echo '== schemathesis: hooks in every state'
curl --fail --silent --show-error "$ANKUSA_ADMIN/openapi.json" | responses close >"$work/admin.json"
check admin --phases coverage --mode positive --include-method GET <"$work/admin.json"
for id in $ids; do
  jq --arg id "$id" '.paths |= with_entries(select(.key | startswith("/v1/hooks/{id}")) | .value[].parameters[0].schema = {const: $id})' \
    "$work/admin.json" | check admin --phases coverage --mode positive
done

for port in "${ports[@]}"; do
  echo "== schemathesis: $port"
  curl --fail --silent --show-error "${urls[$port]}/openapi.json" | responses close | check "$port"
done

# The node now has hooks, sources and routes. A response may gain fields, which the documents of 0.4.0 and 0.5.0 do not allow.
for port in "${ports[@]}"; do
  echo "== schemathesis: $port of 0.7.0"
  released_document 27dcef0a "$port" | check_released "$port"
  echo "== schemathesis: $port of 0.6.0"
  released_document 13f83275 "$port" | check_released "$port"
  echo "== schemathesis: $port of 0.5.0"
  released_document e324e27b "$port" | responses open | check_released "$port"
  echo "== schemathesis: $port of 0.4.0"
  released_document 97b1fa59 "$port" | responses open | check_released "$port"
done

kill -0 "$node" || { echo 'the node ended' >&2; exit 1; }
