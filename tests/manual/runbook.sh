#!/usr/bin/env bash
# Brings a node into each of the four everyday incidents of docs/operate/runbook.md, runs every command of that entry as the
# page has it, and checks the effects. The steps that the page leaves to the operator, such as fixing the worker, are done here.
# The entry for a lost host only links to docs/operate/lost-host.md, so its commands come from there.
#
#   tests/manual/runbook.sh BINARY
#
# Needs python3 and curl. The full disk is a tmpfs in a user namespace. Without one, that entry is skipped with a message.
set -euo pipefail
binary=$(realpath "$1")
if [ -z "${RUNBOOK_CAN_MOUNT:-}" ] && unshare -Urm true 2>/dev/null; then
  RUNBOOK_CAN_MOUNT=1 exec unshare -Urm "$0" "$binary"
fi
root=$(realpath "$(dirname "$0")/../..")
docs=$root/docs/operate

work=$(mktemp -d)
cd "$work"
title=setup node='' worker='' follower='' commands=()
fail() { echo "runbook: $title: $*" >&2; exit 1; }
finish() {
  status=$?
  for process in $node $worker $follower; do kill -KILL "$process" && wait "$process"; done 2>/dev/null || true
  [ "$status" = 0 ] || tail -n 30 output log >&2 || true
  ! mountpoint -q data || umount data
  rm -rf "$work"
}
trap finish EXIT

# Prints the lines of the `sh` blocks in a section of a page.
section() {
  awk -v heading="## $2" '/^##+ / { inside = $0 == heading } { sub(/^ +/, "") }
    /^```/ { code = $0 == "```sh"; next } inside && code' "$docs/$1"
}

# Starts an entry with a new node: begin HEADING [PAGE]. `run` then executes the entry's commands in their order.
begin() {
  title=$1
  echo "== $title"
  mapfile -t commands < <(section "${2:-runbook.md}" "$title" | sed "s|/var/lib/ankusa|$work/data|")
  echo 204 >status
  : >delivered
  start
  eventually ankusa ctl ready
}

end() {
  [ "${#commands[@]}" = 0 ] || fail "this test does not run: ${commands[*]}"
  crash
  ! mountpoint -q data || umount data
  rm -rf data bucket/*
}

# Removes the entry's next command from the list, into `next`.
pop() {
  [ "${#commands[@]}" != 0 ] || fail "a command is missing"
  next=${commands[0]} commands=("${commands[@]:1}")
}

# Runs the next command. It must succeed, and its output must match each argument.
run() {
  pop
  bash -o pipefail -c "$next" </dev/null >output 2>&1 || fail "\`$next\` exited $?"
  for pattern; do grep -Eq -- "$pattern" output || fail "\`$next\` did not print $pattern"; done
}

eventually() {
  local deadline=$((SECONDS + 60))
  until "$@" >output 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || fail "timed out: $*"
    sleep 0.1
  done
}

start() { ankusa start 2>>log & node=$!; }
crash() { kill -KILL "$node"; wait "$node" 2>/dev/null || true; node=''; }
counts() { ankusa ctl stats --json | grep -Eq "\"$1\": *$2\b"; }
delivered() { for key; do grep -qx "default:github:$key" delivered || return; done; }

# Sends a hook as the provider, which has a secret of its own.
send() { ankusa send github --config provider.yml --key "$1" >output 2>&1; }
post() { curl --silent --fail-with-body --data-binary @body "http://127.0.0.1:$ingest/webhooks/bulk" >output; }
metric() { ankusa ctl metrics | awk -v name="$1{" 'index($1, name) == 1 { print $2 }'; }
is_tailing() { [ "$(metric ankusa_tail_readers)" = 1 ]; }

mkdir bin bucket
ln -s "$binary" bin/ankusa
export PATH=$work/bin:$PATH ANKUSA_CONFIG=$work/ankusa.yml no_proxy=127.0.0.1
echo first-secret | tee node-secret >provider-secret
read -r ingest hooks < <("$root/scripts/free_ports.py" 2 $$)

# Retries and periodic backups wait for an hour, so that only the runbook's commands cause them. A busy machine does not
# reach the deadlines.
cat >ankusa.yml <<YAML
node: {data_dir: $work/data}
http: {ip: 127.0.0.1, port: $ingest}
admin: {enabled: false}
batcher: {stall_ms: 20000, start_deadline_ms: 20000}
egress: {allow_http: true, allow: [127.0.0.1/32]}
dispatch: {retry: {base_ms: 3600000, max_ms: 3600000, jitter: false}}
backup: {enabled: "\${BACKUPS:-false}", interval_ms: 3600000, store: {type: local, local: {root: $work/bucket}}}
sources:
  github:
    verify: {type: github, secret: "\${file:$work/node-secret}"}
    on_verify_failure: \${ON_FAILURE:-reject}
    dedupe: github
    sinks: &worker [{type: http, url: "http://127.0.0.1:$hooks/", allow_unsigned: true, timeout_ms: 30000}]
  bulk:
    verify: {type: none}
    sinks: *worker
YAML
sed s/node-secret/provider-secret/ ankusa.yml >provider.yml

# The worker returns the status in the file `status`, and records the hooks that it accepts.
python3 - "$hooks" <<'PYTHON' &
import sys
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

class Worker(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        status = int(Path("status").read_text())
        if status == 204:
            with open("delivered", "a") as delivered:
                print(self.headers["x-ankusa-idempotency-key"], file=delivered)
        self.send_response(status)
        self.end_headers()

    def log_message(self, *_):
        pass

ThreadingHTTPServer.request_queue_size = 128
ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Worker).serve_forever()
PYTHON
worker=$!
eventually curl --silent "http://127.0.0.1:$hooks/"

begin 'A worker is down'
echo 500 >status
send waiting
eventually counts scheduled 1
echo 401 >status
send dead
eventually counts dead 1
run 'github.*failing' 401
run
send paused
eventually sh -c 'ankusa ctl deliveries --json | grep -q "held_by.*pause"'
echo 204 >status
run
eventually delivered paused waiting
echo 500 >status
send retried
echo other-source >body
post
eventually counts scheduled 2
echo 204 >status
run 'Retrying 2 waiting deliveries'
eventually delivered retried
eventually counts scheduled 0
run 401
run
eventually delivered dead
eventually counts inflight 0
run 'github.* ok '
end

for policy in reject quarantine; do
  export ON_FAILURE=$policy
  begin 'A source rejects everything'
  echo "rotated-for-$policy" >provider-secret
  ! send early || fail "a hook with another secret was accepted"
  ankusa send github >output || fail "the page says that \`ankusa send\` succeeds"
  if [ "$policy" = reject ]; then run '401 .*false +the signature does not match'; else run '202 .*true +the signature does not match'; fi
  cp provider-secret node-secret
  run
  pop
  bash -c "exec $next" >events &
  follower=$!
  eventually is_tailing
  send late || fail "a hook was rejected after the reload"
  eventually grep -q accepted events
  kill "$follower"
  wait "$follower" || true
  follower=''
  run
  [ "$policy" = quarantine ] || send early
  eventually delivered early late
  end
done

if [ -n "${RUNBOOK_CAN_MOUNT:-}" ]; then
  mkdir data
  mount -t tmpfs -o size=256m,mode=0700 tmpfs data
  begin 'The disk fills'
  # Another program's file takes a part of the volume, and dead letters take the rest.
  fallocate --length 128M data/other
  head -c 2000000 /dev/urandom >body
  echo 422 >status
  accepted=0
  while post; do accepted=$((accepted + 1)); done
  grep -q store_unavailable output || fail "the full disk did not cause store_unavailable"
  eventually counts dead "$accepted"
  run "queue.dead +$accepted$"
  run /default/store
  echo 204 >status
  run
  eventually counts dead 0
  eventually post
  eventually sh -c "[ \$(sort -u delivered | wc -l) -gt $accepted ]"
  # The node replaces the file when its size must change, so it can be absent for a moment.
  eventually stat --format %s data/default/store/reserve
  reserve=$(<output)
  mount -o remount,size=1g data
  run
  eventually sh -c "[ \$(stat --format %s data/default/store/reserve) -gt $reserve ]"
  run
  end
else
  echo "SKIPPED user-namespaces: the runbook's full disk needs unshare -Urm"
fi

export BACKUPS=true
begin 'Replace a host' lost-host.md
grep -A2 -x '## The host is lost' "$docs"/runbook.md | grep -qF '(lost-host.md#replace-a-host)' || fail "the runbook does not link to it"
[ -z "$(section runbook.md 'The host is lost')" ] || fail "the runbook has commands of its own"
echo 500 >status
send backed-up
eventually counts scheduled 1
ankusa ctl backup now >output
send only-on-the-old-volume
eventually counts scheduled 2
crash
echo 204 >status
mv data old-data
start
eventually ankusa ctl ready
run
run
run 'restore.resend.from +20'
ankusa ctl retry --source github >output
eventually delivered backed-up
! delivered only-on-the-old-volume || fail "the backup had the hook that only the drain should deliver"
ANKUSA_DATA_DIR=$work/old-data run
delivered only-on-the-old-volume || fail "the drain did not deliver the old volume's hook"
send new
eventually delivered new
end

echo "runbook: ok"
