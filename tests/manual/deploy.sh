#!/usr/bin/env bash
# Runs the commands of docs/integrate/deploy.md in a scratch directory, and pushes to a real repository. Functions stand in for
# the commands that change the host. Needs git, jq, and a built `ankusa`.
#
#   tests/manual/deploy.sh [PATH OF THE BINARY]
# shellcheck disable=SC2317,SC2329 # The page's commands call the functions.
set -euo pipefail
root=$(realpath "$(dirname "$0")/../..")
binary=$(realpath "${1:-${CARGO_TARGET_DIR:-$root/target}/debug/ankusa}")

work=$(mktemp -d)
finish() {
  status=$?
  # shellcheck disable=SC2046 # one word per process
  { kill -9 $(jobs -p) || true; wait; } 2>/dev/null
  [ "$status" = 0 ] || tail -v -n 25 "$work"/*.log >&2
  rm -rf "$work"
  exit "$status"
}
trap finish EXIT

fail() { echo "deploy: $*" >&2; exit 1; }

# Repeats a command until it succeeds, for up to a minute.
eventually() {
  local deadline=$((SECONDS + 60))
  until "$@" >/dev/null 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || fail "never succeeded: $*"
    sleep 0.2
  done
}

read -r ingest admin pull < <("$root/scripts/free_ports.py" 3 $$)
mkdir -p "$work"/{etc/ankusa,usr/local/bin}
ln -s "$binary" "$work/usr/local/bin/ankusa"
export PATH=$work/usr/local/bin:$PATH ANKUSA_CONFIG=$work/etc/ankusa/ankusa.yml
export ANKUSA_HTTP_PORT=$ingest ANKUSA_ADMIN_PORT=$admin GIT_CONFIG_GLOBAL=/dev/null
cd "$work"

# Moves the paths, the port and the repository of the text on standard input to the scratch directory.
relocate() { sed -E "s#/(etc|home|usr/local)/#$work&#g; s/\b4005\b/$pull/g; s#https://github.com/acme/site#$work/origin#"; }

# Prints the page's code block with this number.
block() {
  awk -v wanted="$1" '/^ *```/ { fences++; next } fences == 2 * wanted - 1 { print substr($0, 4) }' "$root/docs/integrate/deploy.md" |
    relocate
}

apt() { :; }
useradd() { mkdir -p "$work/home/${*: -1}"; }
runuser() { "${@:3}"; }
install() { if [ "$1" = -o ]; then command install "${@:3}"; else command install "$@"; fi; }

unit_setting() { sed -n "s/%i/deploy/g; s#/usr/bin/##; s/^$1=//p" "$root/deploy/systemd/ankusa-listen@.service" | relocate; }
start_listener() {
  (cd home/deploy && set -a && eval "source $(unit_setting EnvironmentFile); exec $(unit_setting ExecStart)") >>listen.log 2>&1 &
  listener=$!
}
systemctl() {
  ankusa start 2>node.log &
  eventually ankusa healthcheck
  start_listener
}

# Commits a deploy script with the body $2 to the branch $3, sends GitHub's hook, and prints the hook's id.
push() {
  git -C origin checkout --quiet -B "${3:-main}"
  printf '#!/bin/sh -e\n%s\necho %s >>%s/deployed\n' "$2" "$1" "$work" | command install /dev/stdin origin/deploy
  git -C origin add deploy
  git -C origin -c user.name=test -c user.email=test@example.com commit --quiet --message "$1"

  local body signature
  body=$(printf '{"ref":"refs/heads/%s","deleted":false,"after":"%s","repository":{"id":1}}' \
    "${3:-main}" "$(git -C origin rev-parse HEAD)")
  signature=$(printf %s "$body" | openssl dgst -sha256 -r -hmac "$(<etc/ankusa/ankusa.secrets/provider-secret)")
  curl --silent --fail --noproxy '*' "http://127.0.0.1:$ingest/webhooks/github" --data-binary "$body" \
    -H 'content-type: application/json' -H 'x-github-event: push' -H "x-github-delivery: $1" \
    -H "x-hub-signature-256: sha256=${signature%% *}" | jq -r .id
}

shows() { [[ $(ankusa ctl hook "$1") == *"$2"* ]]; }
deployed() { [ "$(xargs <deployed)" = "$*" ]; }

git init --quiet --initial-branch main origin
eval "$(block 1)" >commands.log 2>&1
block 2 >>"$ANKUSA_CONFIG"
eval "$(block 3)"

echo '== a failed deploy shows its output, and gives way to its repair'
broken=$(push broken 'echo "the build has failed" >&2; false')
eventually shows "$broken" 'the build has failed'
first=$(push first :)
eventually deployed first
shows "$broken" superseded || fail 'the broken commit is still waiting'

echo '== a restart during a deploy repeats nothing, and only the last waiting push runs'
push slow "touch $work/running; until [ -e $work/released ]; do sleep 0.1; done" >/dev/null
eventually test -e running
kill "$listener"
skipped=$(push skipped :)
push last : >/dev/null
push preview : docs >/dev/null
eventually shows "$skipped" superseded
touch released
wait "$listener"
start_listener
eventually deployed first slow last

echo '== a late hook deploys no old commit'
ankusa ctl archive flush >/dev/null
ankusa ctl hook "$first" --redeliver >/dev/null
eventually deployed first slow last last

[[ $(eval "$(block 4)") == *deploy=superseded* ]] || fail 'the search shows no superseded push'
ankusa ctl status --check >status.log || fail 'a superseded push pages'
echo 'deploy: ok'
