# An emulated Debian host. Its only connection to this machine is a forwarded SSH port. A second disk, /world, outlives the
# host, and has the bucket and the records of world.py.
# shellcheck shell=bash disable=SC2016 # the guest expands its commands
. tests/hosts/common.sh

mkdir -p "$cache/guest"
sha256sum <tests/hosts/build-guest.sh | cmp --silent "$cache/guest/built" || as_root tests/hosts/build-guest.sh "$cache/guest"
[ -O "$cache/guest/key" ] || as_root chown "$UID" "$cache/guest/key"
# The default of Proxmox.
processor=qemu64,+aes,+popcnt,+sse4.1,+sse4.2,+ssse3
port=$(scripts/free_ports.py 1 $$)
world=http://10.0.2.15:8080 node_url=https://hooks.localhost node_directory=/etc/ankusa
mke2fs -q -t ext4 "$work/world.img" 1G >/dev/null

save_journal_and_finish() {
  [ "$1" = 0 ] || connect -n journalctl >"$work/journal" || true
  finish "$1"
}
trap 'save_journal_and_finish $?' EXIT

connect() {
  timeout --foreground 1h ssh -F none -i "$cache/guest/key" -p "$port" -o BatchMode=yes -o IdentitiesOnly=yes -o LogLevel=error \
    -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -o ConnectTimeout=30 \
    -o ControlMaster=auto -o ControlPath="$work/ssh" -o ControlPersist=yes root@127.0.0.1 "$@"
}

# Runs commands as the guest's root.
guest() { connect "set -euo pipefail; $(declare -f fail await); $1" || fail "failed in the guest: $1"; }

# Runs a code block of the manual in the guest, with the guest's names for the examples. Caddy signs *.localhost by itself.
# $3 runs first. A block that the reader is told to repeat is awaited.
follow() {
  local commands
  commands=$(manual "$1" "$2" | sed -E "
    s#https://(worker|chat|heartbeat).example#$world/\1#g
    s#hooks.example.com#hooks.localhost#
    s#'?s3://hooks/node-a[^ ]*#'s3://hooks/node-a?region=eu-west-1\&endpoint=$world'#
    s#s3://hooks\?region=eu-west-1#&\&endpoint=$world#
    s#apt install#& --yes#
    s#^.*ankusa (ctl ready|healthcheck)\$#await &#")
  echo "$commands"
  guest "${3:-:}; $commands" </dev/null
}

# With -icount, the guest's clock follows its instructions, so that load on this machine expires none of the node's deadlines.
power_on() {
  qemu-system-x86_64 -accel tcg -icount shift=0,sleep=on -cpu "$processor" -m 3072 \
    -nodefaults -display none -serial "file:$work/console" -kernel "$cache/guest/kernel" -initrd "$cache/guest/initrd" \
    -append 'root=/dev/vda rw console=ttyS0 net.ifnames=0 mitigations=off no_timer_check cryptomgr.notests' \
    -drive "file=$work/host.qcow2,if=virtio" -drive "file=$work/world.img,format=raw,if=virtio" -device virtio-rng-pci \
    -nic "user,model=virtio-net-pci,restrict=on,hostfwd=tcp:127.0.0.1:$port-:22" &
  await connect -n true
}

# Replaces the running host, if any, with an empty one.
new_host() {
  kill_jobs
  qemu-img create -q -f qcow2 -b "$cache/guest/disk.img" -F raw "$work/host.qcow2"
  power_on
  guest 'install /dev/stdin /usr/local/bin/world' <tests/hosts/world.py
  guest 'cat >/etc/systemd/system/world.service' <<END
[Unit]
Before=ankusa.service docker.service
[Service]
ExecStart=/usr/local/bin/world serve
ExecStartPost=curl --silent --retry 60 --retry-delay 1 --retry-all-errors http://127.0.0.1:8080/heartbeat/start
[Install]
WantedBy=multi-user.target
END
  guest 'systemctl --quiet enable --now world'
}

install_package() { guest 'cat >/tmp/ankusa.deb; apt-get install --yes --quiet /tmp/ankusa.deb' <"$1"; }

add_credentials() { manual operate/production AWS_ACCESS_KEY_ID | guest 'cat - /etc/environment >>/etc/ankusa/environment'; }

# Starts the node and its proxy, as the production page does. Any response shows that Caddy has its certificate.
serve() {
  follow operate/production 'systemctl enable'
  guest 'await ankusa ctl ready'
  follow operate/production 'apt install caddy'
  guest 'await curl --insecure https://hooks.localhost/
    cat /var/lib/caddy/.local/share/caddy/pki/authorities/local/root.crt >>/etc/ssl/certs/ca-certificates.crt'
}

start_sender() { guest "systemd-run --quiet --unit sender world send $node_url $node_directory; world more"; }

# Starts the sender while the worker is down, so that the next fault meets undelivered hooks.
start_backlog() {
  guest 'touch /world/worker-down; sync'
  start_sender
}

# Stops the sender, and waits until the worker has every acknowledged hook.
audit() { guest 'systemctl stop "sender*"; rm -f /world/*-down; world audit'; }

none_rejected() { guest '[ ! -e /world/rejected ] || fail "hooks were rejected: $(</world/rejected)"'; }

# A restore from the bucket would hide a lost data directory from the audit. $1 comes before the command.
was_restored() {
  guest "${1:-} ankusa ctl status --verbose" >"$work/status"
  grep --quiet 'restore\.backup_id' "$work/status"
}
kept_its_store() { ! was_restored "${1:-}" || fail "the node lost its data directory"; }
