#!/usr/bin/env bash
# Runs `go` in a copy of examples/workers/go, which it may change.
#
#   tests/tools/go.sh ARGUMENT...
set -euo pipefail

# Debian 12 has Go 1.19, which lacks errors.Join. The worker's library calls it once, to report a malformed timestamp.
if [[ $(go env GOVERSION) == go1.19* ]]; then
  go mod vendor
  sed -i 's/errors\.Join(err, ErrInvalidHeaders)/ErrInvalidHeaders/' vendor/github.com/*/*/libraries/go/webhook.go
fi
exec go "$@"
