#!/usr/bin/env bash
# Writes tests/golden/provider_blocks.json: one signed hook for each of several providers, which their libraries accept.
# It contacts only the npm registry. Needs npm.
set -euo pipefail
cd "$(dirname "$0")"

golden=$(realpath ../golden)/provider_blocks.json
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp provider_blocks.mjs "$work"
cd "$work"

npm install --prefix . --ignore-scripts --no-audit --no-fund --loglevel error \
  --legacy-peer-deps @clerk/backend@3.41.0 @notionhq/client@5.26.0 @polar-sh/sdk@1.0.1 @workos-inc/node@12.4.0 \
  openai@7.83.0 razorpay@2.9.9 replicate@1.4.0 resend@6.51.3 standardwebhooks@1.4.2
node --no-warnings provider_blocks.mjs >vectors.json
cp vectors.json "$golden"
