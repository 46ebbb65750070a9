#!/usr/bin/env bash
# Installs the Restate server and its TypeScript SDK for `bench peers`, once per machine. Needs node and npm.
#
#   scripts/restate.sh
#
# They are installed in ${ANKUSA_CACHE:-~/.cache/ankusa}/restate. Delete that directory to install other versions.
set -euo pipefail

server=1.8.1 sdk=1.18.4

cache=${ANKUSA_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/ankusa}
directory=$cache/restate
[ ! -d "$directory" ] || exit 0

echo "restate: installing $server into $directory" >&2
mkdir -p "$cache"
# Another run may be installing concurrently: the first complete installation wins.
unfinished=$(mktemp -d "$directory.XXXXXX")
trap 'rm -rf "$unfinished"' EXIT
npm install --loglevel=error --no-audit --no-fund --no-update-notifier --ignore-scripts --prefix "$unfinished" \
  "@restatedev/restate-server-linux-$(node -p process.arch)@$server" "@restatedev/restate-sdk@$sdk" >&2
mv -T "$unfinished" "$directory" 2>/dev/null || [ -d "$directory" ]
