#!/usr/bin/env bash
# RocksDB has a CRC32C for each of these processors. Each node is killed, so the next one verifies the checksums of its WAL.
. tests/hosts/common.sh
! ldd "$binary" | grep librocksdb || fail "the binary must contain the RocksDB of releases"
# The user's variables could name a real bucket.
unset "${!ANKUSA_@}"
read -r ingest admin < <(scripts/free_ports.py 2 $$)
export ANKUSA_CONFIG=$work/ankusa.yml ANKUSA_DATA_DIR=$work/data ANKUSA_ADMIN_PORT=$admin
echo "http: {ip: 127.0.0.1, port: $ingest}" | cat config/ankusa.yml - >"$ANKUSA_CONFIG"
ulimit -c 0

start() {
  ANKUSA_ROLES=$2 qemu-x86_64 -cpu "$1" "$binary" start 2>>"$work/$2.log" &
  await "$binary" healthcheck
}

# No CRC instruction, then SSE4.2 (x86-64-v2), then PCLMULQDQ.
for processor in qemu64 Nehalem Westmere; do
  step "$processor"
  start "$processor" edge
  for bytes in 1 1000 50000; do
    head --bytes "$bytes" /dev/urandom | curl -q --noproxy '*' -fsS --data-binary @- "http://127.0.0.1:$ingest/webhooks/demo" |
      jq --exit-status --raw-output .id >>"$work/ids"
  done
  kill_jobs
done

start qemu64 edge,dispatch
while read -r id; do await grep "$id" "$work/edge,dispatch.log"; done <"$work/ids"
