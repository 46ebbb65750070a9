#!/usr/bin/env bash
# Runs the commands of docs/integrate/develop.md for Stripe, GitHub and Slack. The node is behind an SSH server on loopback, and the
# handlers use the providers' libraries with another secret than the node's. Needs ssh, Dropbear, nss_wrapper, curl, npm, and a built
# `ankusa`.
#
#   tests/manual/develop.sh [PATH OF THE BINARY]
# shellcheck disable=SC2317,SC2329 # The page's commands call the functions.
set -euo pipefail
root=$(realpath "$(dirname "$0")/../..")
binary=$(realpath "${1:-${CARGO_TARGET_DIR:-$root/target}/debug/ankusa}")
tools=$("$root/scripts/test-tools.sh" providers)

work=$(mktemp -d)
finish() {
  status=$?
  # shellcheck disable=SC2046 # one word per process
  { kill -9 -- $(jobs -p) ${pipe:+"-$pipe"} || true; wait; } 2>/dev/null
  [ "$status" = 0 ] || tail -v -n 25 "$work"/*.log >&2
  rm -rf "$work"
  exit "$status"
}
trap finish EXIT

fail() { echo "develop: $*" >&2; exit 1; }

# Prints the page, and then the section of the reference that it links to for a reader without SSH.
page() {
  cat "$root/docs/integrate/develop.md"
  sed -n '/^### Export hooks without SSH/,/^### /p' "$root/docs/reference/command-line.md"
}

# Repeats a command until it succeeds, for up to a minute.
eventually() {
  local deadline=$((SECONDS + 60))
  until "$@" >/dev/null 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || fail "never succeeded: $*"
    sleep 0.2
  done
}

read -r ingest admin closed ssh_port handler forwarded < <("$root/scripts/free_ports.py" 6 $$)
mkdir -p "$work"/{bin,server/.ssh,laptop/tests,app}
ln -s "$binary" "$work/bin/ankusa"
export PATH=$work/bin:$PATH:/usr/sbin NO_PROXY='*' no_proxy='*'
unset ANKUSA_CONFIG
cd "$work/laptop"

# Only the server knows its configuration. Production's handlers are down, so every hook stays undelivered.
cat >"$work/server/run" <<EOF
export PATH=$work/bin:/usr/bin:/bin ANKUSA_CONFIG=$work/server/ankusa.yml ANKUSA_HTTP_PORT=$ingest ANKUSA_ADMIN_PORT=$admin
cd $work/server
exec sh -c "\$SSH_ORIGINAL_COMMAND"
EOF
on_server() { SSH_ORIGINAL_COMMAND=$* sh "$work/server/run"; }

start_node() {
  local options=() name scopes
  for name in stripe github slack; do options+=(--provider "$name" --worker "$name=http://127.0.0.1:$closed/$name"); done
  on_server ankusa init "${options[@]}" >"$work/init.log"

  # The token has the scopes that the page names.
  scopes=$(page | grep -Eo '[a-z]+:read' | sed 's/.*/"&"/' | paste -sd,)
  openssl rand -hex 32 >read-token
  sed -i "/^  tokens:/a\    - {name: dana, token: \"$(<read-token)\", scopes: [$scopes]}" "$work/server/ankusa.yml"
  SSH_ORIGINAL_COMMAND='exec ankusa start' sh "$work/server/run" 2>"$work/node.log" &
  eventually on_server ankusa ctl ready
}

# Dropbear needs no system service, and nss_wrapper gives it a home directory in the scratch directory.
start_ssh_server() {
  ssh-keygen -q -t ed25519 -N '' -f "$work/key"
  install -m 600 "$work/key.pub" "$work/server/.ssh/authorized_keys"
  chmod 700 "$work/server" "$work/server/.ssh"
  dropbearkey -t ed25519 -f "$work/host-key" >/dev/null 2>&1
  echo "root:*:$(id -u):$(id -g)::$work/server:/bin/sh" >"$work/passwd"
  echo "root:*:$(id -g):" >"$work/group"
  LD_PRELOAD=libnss_wrapper.so NSS_WRAPPER_PASSWD=$work/passwd NSS_WRAPPER_GROUP=$work/group \
    dropbear -F -E -s -r "$work/host-key" -P "$work/ssh.pid" -p "127.0.0.1:$ssh_port" -c "sh $work/server/run" 2>"$work/ssh.log" &

  printf '%s\n' 'HostName 127.0.0.1' "Port $ssh_port" "IdentityFile $work/key" 'IdentityAgent none' 'BatchMode yes' 'LogLevel error' \
    'StrictHostKeyChecking accept-new' "UserKnownHostsFile $work/known-hosts" >"$work/ssh-config"
  printf '#!/bin/sh\nexec %s -F %s "$@"\n' "$(command -v ssh)" "$work/ssh-config" | install /dev/stdin "$work/bin/ssh"
  hash -r
  eventually ssh root@hooks true
}

start_handlers() {
  node --import "$work/app/offline.js" "$work/app/laptop.js" serve "$handler" "$ANKUSA_PROVIDER_SECRET" >>"$work/handlers.log" 2>&1 &
  handlers=$!
}

# Prints the page's code block with this number, for the current provider and the test's ports.
block() {
  page | awk -v wanted="$1" '/^ *```/ { fences++; next } fences == 2 * wanted - 1' |
    sed -E "s/stripe/$provider/g; s/evt_123/$provider-failed/; s/\b3000\b/$handler/g; s/\b13000\b/$forwarded/g" |
    sed "s#https://hooks.example:4002#http://127.0.0.1:$admin#"
}
run_block() { eval "$(block "$1")" >>"$work/commands.log" 2>&1 || fail "block $1 has failed for $provider"; }

# Sends production the provider's event with this name.
provider_sends() {
  local file
  file=$(awk -v source="Source $provider:" 'index($0, source) == 1 { found = 1 } found && $1 == "Secret" { print $2; exit }' "$work/init.log")
  node "$work/app/laptop.js" post "$ingest" "$(on_server cat "$file")" "$provider" "$provider-$1"
}

# Succeeds if the provider's library has accepted exactly these events since the last call, in this order.
has_handled() {
  local events
  events=$(curl --silent --fail "http://127.0.0.1:$handler/handled") && [ "$events" = "${*/#/$provider-}" ]
}
expect_handled() { has_handled "$@" || fail "the handler for $provider has not handled exactly: $*"; }

# Succeeds if no process on the server follows an export.
lacks_reader() {
  local process
  for process in /proc/[0-9]*; do
    if [ "$process/cwd" -ef "$work/server" ] && grep -qs -e --follow "$process/cmdline"; then return 1; fi
  done
}

# Runs the pipe with `--follow` that is on standard input, and sends production the events NAME-first and NAME-second.
expect_following() {
  cat >follow.sh
  : >"$work/follow.log"
  setsid bash follow.sh >>"$work/follow.log" 2>&1 &
  pipe=$!
  eventually grep 'waiting for new hooks' "$work/follow.log"
  provider_sends "$1-first"
  eventually has_handled "$1-first"

  kill "$handlers"
  wait "$handlers" || true
  provider_sends "$1-second"
  eventually grep 'is waiting for the handler' "$work/follow.log"
  start_handlers
  eventually has_handled "$1-second"

  # Like Ctrl-C, this ends only the laptop's processes.
  lacks_reader && fail 'the reader on the server was not found'
  kill -- "-$pipe"
  unset pipe
  eventually lacks_reader
}

cp "$root"/tests/clients/handlers/* "$root/tests/tools/providers/package.json" "$work/app"
ln -s "$tools/providers/node_modules" "$work/app"
provider=stripe
run_block 1
start_node
start_ssh_server
start_handlers
eventually has_handled

for provider in stripe github slack; do
  echo "== $provider: a first hook, and the handler's verdict on another secret"
  run_block 2
  if ANKUSA_PROVIDER_SECRET=whsec_other eval "$(block 2)" >>"$work/commands.log" 2>&1; then fail 'another secret is accepted'; fi
  has_handled || true

  echo "== $provider: one production hook, in each of the three ways"
  provider_sends failed
  is_listed() { [[ $(eval "$(block 3)") == *"$provider-$1"* ]]; }
  eventually is_listed failed
  [[ $(eval "$(block 9 | sed "s/export .*/search --source $provider/")") == *"$provider-failed"* ]] || fail 'the token cannot search'
  for number in 4 4 8 9; do
    run_block "$number"
    expect_handled failed
  done
  is_listed failed || fail "the pipe has changed production's hook"

  echo "== $provider: new hooks, also during a restart of the handler, on the laptop and on the server"
  expect_following laptop < <(block 5)
  expect_following server < <(block 8 | sed "s/--key [^ ]*/--source $provider --follow/")
  eventually is_listed server-second

  echo "== $provider: recorded hooks, also after an edit"
  run_block 6
  sed -i 's/Zürich/Anytown/' tests/hooks.jsonl
  grep -q Anytown tests/hooks.jsonl || fail 'the recorded bodies cannot be edited as text'
  run_block 7
  expect_handled failed {laptop,server}-{first,second}
done
echo 'develop: ok'
