#!/usr/bin/env bash
# Runs the programs in sqs/ against a node: unmodified boto3, sqs-consumer and the AWS SDK for Java consume its pull queues.
# Needs python3 with venv, npm, a JDK, curl, and a built `ankusa`.
#
#   tests/clients/sqs.sh [PATH OF THE BINARY]
set -euo pipefail
here=$(realpath "$(dirname "$0")")

ankusa=$(realpath "${1:-${CARGO_TARGET_DIR:-$here/../../target}/debug/ankusa}")
[ -x "$ankusa" ] || { echo "no node at $ankusa: build it first (cargo build)" >&2; exit 1; }
tools=$("$here/../../scripts/test-tools.sh" python node aws-sdk)

# Everything runs on a copy, so that no tool writes to the checkout.
work=$(mktemp -d)
pid=''
finish() {
  status=$?
  if [ -n "$pid" ]; then
    kill "$pid" 2>/dev/null || true
    wait "$pid" || true
    [ "$status" = 0 ] || { echo "== the node's log ended:"; tail -n 40 "$work/log"; } >&2
  fi
  rm -rf "$work"
  exit "$status"
}
trap finish EXIT
cp "$here"/sqs/* "$here/../tools/package.json" "$work"
ln -s "$tools/node/node_modules" "$work"
cd "$work"
javac --release 25 -cp "$tools/aws-sdk/libs/*" JavaConsumer.java

read -r INGEST_PORT ADMIN_PORT PULL_PORT < <("$here/../../scripts/free_ports.py" 3 $$)
export INGEST_PORT ADMIN_PORT PULL_PORT PULL_TOKEN=a-token-for-the-sqs-clients

"$ankusa" start --config node.yml 2>log &
pid=$!
curl --fail --silent --noproxy '*' --retry 60 --retry-delay 1 --retry-all-errors --output /dev/null \
  "http://127.0.0.1:$INGEST_PORT/ready" || { echo 'the node did not become ready' >&2; exit 1; }

# Each program sets its endpoint, region and credentials. The SDKs must read no AWS settings of this machine, and use neither
# a proxy nor the instance metadata service.
unset "${!AWS_@}" {http,https,all}_proxy {HTTP,HTTPS,ALL}_PROXY
export AWS_EC2_METADATA_DISABLED=true AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null

echo '== boto3'
timeout 300 "$tools/python/bin/python" boto3_consumer.py
echo '== sqs-consumer'
timeout 300 node consumer.js
echo '== the AWS SDK for Java'
timeout 300 java -cp ".:$tools/aws-sdk/libs/*" JavaConsumer

kill -0 "$pid" || { echo 'the node ended' >&2; exit 1; }
