#!/usr/bin/env bash
# Tests the workers in examples/workers: compares them with docs/integrate/workers.md, and runs each against a node. Then runs
# the commands of docs/start/tutorial.md. Needs curl, python3 with venv, npm, Go, and a built `ankusa`.
#
#   tests/manual/workers.sh [PATH OF THE BINARY]
set -euo pipefail
root=$(realpath "$(dirname "$0")/../..")

binary=$(realpath "${1:-${CARGO_TARGET_DIR:-$root/target}/debug/ankusa}")
[ -x "$binary" ] || { echo "no node at $binary: build it first (cargo build)" >&2; exit 1; }
tools=$("$root/scripts/test-tools.sh" python worker)
cd "$root/examples/workers"

fail() { echo "workers: $*" >&2; exit 1; }

# Repeats a command until it succeeds, for up to a minute.
eventually() {
  local deadline=$((SECONDS + 60))
  until "$@" >/dev/null 2>&1; do
    [ "$SECONDS" -lt "$deadline" ] || fail "never succeeded: $*"
    sleep 0.1
  done
}

listens() { : <>"/dev/tcp/127.0.0.1/$1"; }
ready() { listens "$ingest" && ankusa healthcheck; }

echo '== the page shows the Python worker, and links to the others'
page=docs/integrate/workers.md
sed -n "/^\`\`\`python\$/,/^\`\`\`\$/{/^\`\`\`/!p}" "$root/$page" | diff - python/worker.py ||
  fail "$page differs from examples/workers/python/worker.py"
for language in javascript go; do
  grep -qE "\]\(\.\./\.\./examples/workers/${language}[/)]" "$root/$page" || fail "$page has no link to examples/workers/$language"
done

# Everything runs on a copy, so that no tool writes to the checkout.
work=$(mktemp -d)
exec 3>&1 4>&2
stop_jobs() {
  # shellcheck disable=SC2046 # one word per process
  kill -9 $(jobs -p) || true
  wait
} 2>/dev/null
finish() {
  status=$?
  exec >&3 2>&4
  stop_jobs
  [ "$status" = 0 ] || find "$work" -maxdepth 2 -name '*.log' -exec tail -v -n 25 {} + >&2
  rm -rf "$work"
  exit "$status"
}
trap finish EXIT
mkdir -p "$work/bin" "$work/checkout/examples"
ln -s "$binary" "$work/bin/ankusa"
PATH=$work/bin:$PATH
cp -r . "$work/checkout/examples/workers"
cp -r . "$work/workers"
cd "$work/workers"
ln -sT "$tools/worker/node_modules" node_modules
(cd go && go build -o worker .)

read -r ingest admin WORKER_PORT < <("$root/scripts/free_ports.py" 3 $$)
SINK_SECRET=$(ankusa secret new)
export WORKER_PORT SINK_SECRET ANKUSA_CONFIG=$work/ankusa.yml

# Posts standard input to a source, with a dedupe key, and prints the hook's id.
post() {
  curl --silent --fail --noproxy '*' "http://127.0.0.1:$ingest/webhooks/$1" -H "idempotency-key: $2" --data-binary @- |
    cut -d'"' -f4
}

rejected() { ankusa ctl dlq list --source wrong | grep -w 401; }

# Runs the worker with the given name and command against a new node.
test_worker() {
  local log=$work/$1.log id
  echo "== the $1 worker"
  cat >"$ANKUSA_CONFIG" <<END
node: {data_dir: $work/data-$1}
http: {ip: 127.0.0.1, port: $ingest}
admin: {port: $admin}
storage: {type: local}
egress: {allow_http: true, allow: [127.0.0.1]}
sources:
  right:
    dedupe: {header: idempotency-key}
    sinks: [{type: http, url: "http://127.0.0.1:$WORKER_PORT/hooks", secret: "$SINK_SECRET"}]
  wrong:
    sinks: [{type: http, url: "http://127.0.0.1:$WORKER_PORT/hooks", secret: "$(ankusa secret new)"}]
END
  "${@:2}" >"$log" 2>&1 &
  ankusa start 2>"$work/node.log" &
  eventually listens "$WORKER_PORT"
  eventually ready

  id=$(printf '{"city": "Zürich"}' | post right text)
  eventually grep -x 'handled default:right:text {"city": "Zürich"}' "$log"
  printf '\x1f\x8b\xff' | post right binary >/dev/null
  eventually grep 'handled default:right:binary' "$log"

  ankusa ctl archive flush >/dev/null
  ankusa ctl hook "$id" --redeliver >/dev/null
  eventually grep -x 'skipped default:right:text' "$log"

  printf forged | post wrong forged >/dev/null
  eventually rejected

  eventually only_the_rejected_delivery_is_left
  [ "$(grep -ac '^handled' "$log")" = 2 ] || fail "the $1 worker handled a duplicate or a forged hook"
  stop_jobs
}

only_the_rejected_delivery_is_left() {
  local deliveries
  deliveries=$(ankusa ctl deliveries) && [[ $deliveries == *wrong* && $deliveries != *right* ]]
}

test_worker Python "$tools/python/bin/python" python/worker.py
test_worker JavaScript node javascript/worker.js
test_worker Go go/worker

# Runs each line of the `sh` blocks, on the unused ports, and waits where a reader would. Each line of a `text` block must
# appear in the output of the `sh` block before it; `…` matches any text.
echo '== the tutorial'
unset SINK_SECRET ANKUSA_CONFIG
export PIP_NO_INDEX=1 PIP_FIND_LINKS=$tools/python/wheels PIP_DISABLE_PIP_VERSION_CHECK=1 no_proxy=127.0.0.1
# Only whole numbers are replaced, because an unused port can begin with the digits of a later one in this list.
ports="s/(: ?)4000\b/\1$ingest/g; s/(: ?)4002\b/\1$admin/g; s/:8080\b/:$WORKER_PORT/g"
transcript=$work/tutorial.log block='' start=0 matched=0
printed() { [[ $(tail -c "+$((start + 1))" "$transcript") == *${1//…/*}* ]]; }
cd "$work/checkout"
exec >"$transcript" 2>&1
while IFS= read -r -u 5 line; do
  case $block:$line in
    ':```sh') block='sh' start=$(wc -c <"$transcript") ;;
    ':```text') block=text ;;
    *':```') block='' ;;
    text:*) eventually printed "$line" && matched=$((matched + 1)) ;;
    sh:*)
      echo "\$ $line"
      eval "$(sed -E "$ports" <<<"$line")"
      case $line in
        'ankusa init'*) sed -Ei "$ports" ankusa.yml ;;
        'ankusa start'*) eventually ready ;;
        *'worker.py &'*) eventually listens "$WORKER_PORT" ;;
        kill*) eval "wait ${line##* }" || true ;;
      esac
      ;;
  esac
done 5<"$root/docs/start/tutorial.md"
[ "$matched" -gt 0 ] || fail 'the tutorial shows no output'
echo 'workers: ok' >&3
