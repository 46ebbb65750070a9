#!/usr/bin/env bash
# Installs a Debian package on this machine, has the installed node accept a hook, survive SIGKILL and deliver it as the
# service user, and removes the package and its data. Needs root, and refuses to run where the node is already installed.
#
#   tests/deploy/package.sh PACKAGE.deb
set -euo pipefail

fail() { echo "package: $*" >&2; exit 1; }
[ "$(id -u)" = 0 ] || fail "needs root"
for path in /usr/bin/ankusa /etc/ankusa /var/lib/ankusa; do
  [ ! -e "$path" ] || fail "$path exists; run this on a machine without the node"
done
! getent passwd ankusa >/dev/null || fail "the user ankusa exists; run this on a machine without the node"

log=$(mktemp) pid=''
clean_up() {
  [ -z "$pid" ] || kill -KILL "$pid" 2>/dev/null || true
  dpkg --purge ankusa >/dev/null
  rm -rf /var/lib/ankusa "$log"
  deluser --quiet --system ankusa
}
trap clean_up EXIT

# A minimal image may exclude manuals.
dpkg --path-include='/usr/share/*' --install "$1" >/dev/null
"$(dirname "$0")/libraries.sh" /usr/bin/ankusa
install -m 0644 /usr/share/ankusa/ankusa.yml /etc/ankusa
problems=$(systemd-analyze verify /usr/lib/systemd/system/ankusa.service 2>&1) || fail "$problems"
[ -z "$problems" ] || fail "$problems"

read -r ingest admin < <("$(dirname "$0")/../../scripts/free_ports.py" 2 $$)
as_service=(setpriv --reuid ankusa --regid ankusa --init-groups --no-new-privs
  env -i "ANKUSA_HTTP_PORT=$ingest" "ANKUSA_ADMIN_PORT=$admin")
ankusa() { "${as_service[@]}" /usr/bin/ankusa "$@"; }

# Repeats a command until it succeeds.
await() {
  for _ in $(seq 600); do
    "$@" >/dev/null 2>&1 && return
    sleep 0.1
  done
  fail "timed out waiting for: $*; the log is: $(<"$log")"
}

start() {
  "${as_service[@]}" "ANKUSA_ROLES=$1" /usr/bin/ankusa start 2>>"$log" &
  pid=$!
  await ankusa healthcheck
}

start edge
id=$(ankusa send demo | grep -Eo '[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}' | head -n 1)
kill -KILL "$pid"
wait "$pid" 2>/dev/null || true
! grep -q "$id" "$log" || fail "the hook was delivered before the kill"

start edge,dispatch
await grep -q "$id" "$log"
ankusa ctl reload >/dev/null
kill -TERM "$pid"
wait "$pid" || fail "the node did not stop cleanly: $(<"$log")"
pid=''

dpkg --purge ankusa >/dev/null
[ -f /var/lib/ankusa/default/store/CURRENT ] || fail "removing the package deleted the store"
echo "package: ok"
