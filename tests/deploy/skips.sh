#!/usr/bin/env bash
# Tests scripts/check-skips.sh with a list of its own, and checks the format of the real list.
#
#   tests/deploy/skips.sh
set -euo pipefail
cd "$(dirname "$0")/../.."

fail() { echo "skips: $*" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

! grep -vE '^(#.*|[a-z0-9_-]+: .+|)$' .ci/allowed-skips || fail "these lines of .ci/allowed-skips are not 'id: why'"

cp --parents scripts/check-skips.sh "$work"
cd "$work"
mkdir .ci
printf '%s\n' '# commented: a reason' '' 'ipv6: a reason' 'unexplained:' >.ci/allowed-skips

# Checks a log with the text $2 and any further logs, and expects the exit code $1.
expect() {
  local status=0
  printf '%b' "$2" >log
  scripts/check-skips.sh log "${@:3}" >output 2>&1 || status=$?
  [ "$status" = "$1" ] || fail "exit $status instead of $1 for '$2': $(<output)"
}

expect 0 ''
expect 0 'skipped 3 hooks\nthe word SKIPPED inside: a line\n'
expect 0 'test a ... \nSKIPPED ipv6: no address: ::1\nok\n'
grep -q 'allowed: ipv6' output || fail 'an allowed skip is not reported'

for id in helm ipv ipv6-more 'ipv.' commented '# commented' unexplained ''; do expect 1 "SKIPPED $id: a reason\n"; done
expect 1 'SKIPPED ipv6\n'
expect 1 '\0\xff\nSKIPPED helm: after binary output, and without a newline'

echo 'SKIPPED git: install git' >second
expect 1 'SKIPPED helm: install helm\nSKIPPED ipv6: no address\n' second
[[ $(<output) == *'NOT ALLOWED: git: install git'*'NOT ALLOWED: helm: install helm'*.ci/allowed-skips ]] ||
  fail "the message lacks a skip or the remedy: $(<output)"

expect 1 '' missing
echo 'skips: ok'
