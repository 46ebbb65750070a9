#!/usr/bin/env bash
# Writes tests/golden/jwt_senders.json with new keys: tokens that the senders' SDKs sign or accept, and tokens that jose signs.
# It contacts only the npm registry. Needs npm.
set -euo pipefail
cd "$(dirname "$0")"

golden=$(realpath ../golden)/jwt_senders.json
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp jwt_senders.mjs "$work"
cd "$work"

npm install --prefix . --ignore-scripts --no-audit --no-fund --loglevel error \
  @upstash/qstash@2.13.0 jose@6.3.3 livekit-server-sdk@2.21.0
node --no-warnings jwt_senders.mjs >vectors.json
cp vectors.json "$golden"
