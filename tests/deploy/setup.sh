#!/usr/bin/env bash
# Runs scripts/setup.sh with one old compiler at a time, and expects one message with the version that is needed.
set -euo pipefail
cd "$(dirname "$0")/../.."
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
unset CXX

# refused PROGRAM ITS_OUTPUT MESSAGE
refused() {
  local errors
  printf '#!/bin/sh\necho "%s"\n' "$2" | install /dev/stdin "$work/$1"
  errors=$(PATH=$work:$PATH scripts/setup.sh --lint 2>&1) && { echo "setup: accepted $1 with '$2'" >&2; exit 1; }
  [[ $errors == "setup: $3"* && $errors != *$'\n'* ]] || { echo "setup: expected '$3', got '$errors'" >&2; exit 1; }
  rm "$work/$1"
}

refused cargo 'cargo 1.99.0 (0123abc 2026-10-01)' "Rust 1.100 or later is needed, but 'cargo' has version 1.99.0"
refused g++ 12.2.0 "GCC 16 or later is needed, but 'g++' has version 12.2.0"
refused cc 12.2.0 "GCC 16 or later is needed, but 'cc' has version 12.2.0"
refused python3 'Python 3.9.2' "Python $(<.python-version) or later is needed, but 'python3' has version 3.9.2"
refused node v18.20.4 "Node.js 26 or later is needed, but 'node' has version 18.20.4"
refused go 'go version go1.19.8 linux/amd64' "Go 1.27 or later is needed, but 'go' has version 1.19.8"
refused javac 'javac 17.0.15' "Java 25 or later is needed, but 'javac' has version 17.0.15"
refused javac '' "Java 25 or later is needed, but 'javac' is missing"
echo 'setup: ok'
