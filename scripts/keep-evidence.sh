#!/usr/bin/env bash
# Moves the files of each failed drill that LOG names into the directory of LOG. A drill keeps them in a temporary directory,
# often in memory, which a reboot or the end of a hosted job would delete.
#
#   scripts/keep-evidence.sh LOG
set -euo pipefail
log=$1

{ grep --text --only-matching --extended-regexp '/[^ "=]*/drill-[A-Za-z0-9]{6}\b' "$log" || true; } | sort --unique |
  while read -r directory; do
    [ -d "$directory" ] || continue
    mv "$directory" "$(dirname "$log")"
    echo "moved $directory to $(dirname "$log")"
  done
