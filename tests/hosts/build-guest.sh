#!/usr/bin/env bash
# Builds the Debian 12 guest of guest.sh in a directory, unless this version of the script has done so. Needs root.
#
#   tests/hosts/build-guest.sh DIRECTORY
set -euo pipefail
umask 022
version=$(sha256sum <"$0")
mkdir -p "$1"
cd "$1"
exec 9>lock
flock 9
[ "$(cat built 2>/dev/null)" != "$version" ] || exit 0
echo "hosts: building the guest once; the log is $PWD/log"
exec >log
rm -rf --one-file-system built root key key.pub disk.img

# The namespace removes debootstrap's mounts, also after an interruption.
unshare --mount debootstrap --variant=minbase bookworm root
chroot root apt-get clean
printf '#!/bin/sh\nexit 101\n' | install /dev/stdin root/usr/sbin/policy-rc.d
# Replaces the image debian:bookworm-slim, so that no registry is needed.
tar --create --file debian.tar --directory root .

DEBIAN_FRONTEND=noninteractive LC_ALL=C chroot root apt-get install --yes --no-install-recommends \
  -o Dpkg::Options::=--force-unsafe-io -o Dpkg::Use-Pty=0 \
  systemd systemd-sysv udev dbus kmod zstd linux-image-cloud-amd64 openssh-server iproute2 procps sudo python3 \
  caddy cron curl ca-certificates adduser docker.io iptables apparmor 2>&1
chroot root apt-get clean
# Without package lists, apt starts quickly under emulation.
rm -r root/usr/sbin/policy-rc.d root/var/lib/apt/lists/*
chroot root systemctl --quiet disable docker.service docker.socket containerd.service
chroot root systemctl --quiet mask apt-daily.timer apt-daily-upgrade.timer e2scrub_reap.service serial-getty@ttyS0.service
chroot root systemctl --quiet enable systemd-networkd.service

ssh-keygen -q -t ed25519 -N '' -f key
install -D -m 0600 key.pub root/etc/ssh/authorized_keys
echo "AuthorizedKeysFile /etc/ssh/authorized_keys" >root/etc/ssh/sshd_config.d/keys.conf
printf '%s\n' '/dev/vda / ext4 defaults 0 1' '/dev/vdb /world ext4 defaults 0 2' >root/etc/fstab
# No gateway and no name server.
printf '%s\n' '[Match]' Name=eth0 '[Network]' Address=10.0.2.15/24 LinkLocalAddressing=no IPv6AcceptRA=no \
  >root/etc/systemd/network/eth0.network
: >root/etc/resolv.conf
echo guest >root/etc/hostname
echo '127.0.0.1 localhost guest hooks.localhost' >root/etc/hosts
echo AWS_EC2_METADATA_DISABLED=true >root/etc/environment

cp root/boot/vmlinuz-* kernel
cp root/boot/initrd.img-* initrd
mke2fs -q -t ext4 -d root disk.img 12G
rm -r --one-file-system root
echo "$version" >built
