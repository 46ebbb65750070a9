#!/usr/bin/env bash
# Writes tests/golden/remote_keys.json with new keys: tokens that jose signs, and SNS messages that sns-validator accepts.
# It contacts neither an issuer nor AWS. Needs openssl and npm.
set -euo pipefail
cd "$(dirname "$0")"
tools=$(../../scripts/test-tools.sh node)

golden=$(realpath ../golden)/remote_keys.json
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp remote_keys.mjs "$work"
ln -s "$tools/node/node_modules" "$work"
cd "$work"

openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=signer.test -keyout key.pem -out certificate.pem 2>/dev/null
node remote_keys.mjs >vectors.json
cp vectors.json "$golden"
