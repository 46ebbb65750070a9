#!/usr/bin/env bash
# Fails if a log reports a skipped test that .ci/allowed-skips does not list. .ci/run calls it after each step.
#
#   scripts/check-skips.sh LOG...
#
# A test that cannot run on a machine prints one line, `SKIPPED some-id: reason`. Rust tests call `report_skip` in
# tests/node/common, because libtest hides the output of a test that passes.
set -euo pipefail
[ $# -gt 0 ] || { echo 'usage: scripts/check-skips.sh LOG...' >&2; exit 2; }

allowed_ids=$(sed -n 's/^\([^#: ]*\): ..*/\1/p' "$(dirname "$0")/../.ci/allowed-skips")
# grep exits with 1 if nothing was skipped, and with 2 if it cannot read a log.
skips=$(grep --text --no-filename '^SKIPPED ' -- "$@" | sort --unique) || [ $? = 1 ]
[ -n "$skips" ] || exit 0

status=0
while IFS= read -r skip; do
  skip=${skip#SKIPPED }
  if [[ $skip == *:* ]] && grep --quiet --fixed-strings --line-regexp -- "${skip%%:*}" <<<"$allowed_ids"; then
    echo "check-skips: allowed: $skip"
  else
    echo "check-skips: NOT ALLOWED: $skip" >&2
    status=1
  fi
done <<<"$skips"

[ "$status" = 0 ] || echo 'check-skips: provide what the test needs. If no installation can, add its id to .ci/allowed-skips' >&2
exit "$status"
