# The start of every part. The working directory is the checkout, and $1 is the binary.
# shellcheck shell=bash disable=SC2034 # the parts use the variables
set -euo pipefail
shopt -s inherit_errexit
binary=$1 docs=$PWD/docs work=$(mktemp -d)
cache=$(realpath -m "${ANKUSA_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ankusa}")
PATH=$PATH:/usr/sbin

step() { echo "== $*"; }
fail() { echo "hosts: $*" >&2; exit 1; }
as_root() { if [ "$(id -u)" = 0 ]; then "$@"; else sudo "$@"; fi; }

# Sends SIGKILL to every background job.
kill_jobs() {
  for job in $(jobs -p); do kill -KILL "$job" || true; done
  wait
} 2>/dev/null

finish() {
  kill_jobs
  if [ "$1" = 0 ]; then rm -rf "$work"; else rmdir "$work" 2>/dev/null || echo "hosts: FAILED; the logs are in $work" >&2; fi
}
trap 'finish $?' EXIT

# Repeats a command until it succeeds.
await() {
  local output deadline=$((SECONDS + 900))
  while [ $SECONDS -lt $deadline ]; do
    ! output=$("$@" 2>&1) || return 0
    sleep 1
  done
  fail "timed out waiting for $*: $output"
}

# Prints the only code block of the manual's page $1 that contains the text $2.
manual() {
  awk -v text="$2" '
    /^ *```/ { if (inside && index(block, text)) { printf "%s", block; found++ }
               inside = !inside; block = ""; indent = index($0, "`"); next }
    { block = block substr($0, indent) "\n" }
    END { exit found != 1 }' "$docs/$1.md" || fail "$1.md must have exactly one code block with: $2"
}
