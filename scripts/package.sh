#!/usr/bin/env bash
# Builds a Debian package and a tarball from a compiled binary, and prints their paths. `make package` calls it.
#
#   scripts/package.sh BINARY OUTPUT_DIRECTORY
#
# DEB_MAINTAINER sets the package's Maintainer field. Needs dpkg-dev and binutils.
set -euo pipefail
umask 022
binary=$(realpath "$1")
mkdir -p "$2"
output=$(realpath "$2")
cd "$(dirname "$0")/.."

version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
architecture=$(dpkg --print-architecture)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/debian/ankusa

# Writes standard input to a path in the package.
put() { install -D -m 0644 /dev/stdin "$root/$1"; }

install -D --strip "$binary" "$root/usr/bin/ankusa"
"$binary" man | gzip -9n | put usr/share/man/man1/ankusa.1.gz
"$binary" completions bash | put usr/share/bash-completion/completions/ankusa
"$binary" completions zsh | put usr/share/zsh/vendor-completions/_ankusa
"$binary" completions fish | put usr/share/fish/vendor_completions.d/ankusa.fish
put usr/lib/systemd/system/ankusa.service <deploy/systemd/ankusa.service
put usr/lib/systemd/system/ankusa-listen@.service <deploy/systemd/ankusa-listen@.service
put usr/lib/sysusers.d/ankusa.conf <deploy/systemd/ankusa.sysusers
# Outside the manual, which minimal systems do not install.
put usr/share/ankusa/alerts.yml <deploy/monitoring/alerts.yml
put usr/share/ankusa/dashboard.json <deploy/monitoring/dashboard.json
scripts/copy-manual.sh "$root/usr/share/doc/ankusa"
put usr/share/doc/ankusa/copyright <LICENSE
# The files in /etc are the user's. As conffiles, they would stop an upgrade with a question whenever a sample changes.
put usr/share/ankusa/ankusa.yml <deploy/systemd/ankusa.yml
put usr/share/ankusa/environment <deploy/systemd/environment
install -d "$root/etc/ankusa"
# Only the tarball has this file. The package sets the same mode once, so that dpkg-statoverride can change it.
put usr/lib/tmpfiles.d/ankusa.conf <deploy/systemd/ankusa.tmpfiles

name=ankusa-$version-$(uname -m)-linux
tar --create --gzip --owner=0 --group=0 --sort=name --transform "s|^|$name/|" --directory "$root" \
  --file "$output/$name.tar.gz" etc usr
rm --recursive "$root/usr/lib/tmpfiles.d"

# dpkg-shlibdeps requires a source package's control file, but reads nothing that it needs from it.
touch "$work/debian/control"
install -d "$root/DEBIAN"
libraries=$(cd "$work" && dpkg-shlibdeps -O "$root/usr/bin/ankusa" | sed 's/^shlibs:Depends=//')
control=$(<deploy/debian/control)
control=${control/@VERSION@/$version}
control=${control/@ARCHITECTURE@/$architecture}
control=${control/@MAINTAINER@/"${DEB_MAINTAINER:-Ankusa node maintainers}"}
control=${control/@SIZE@/$(du -sk "$root" | cut -f1)}
put DEBIAN/control <<<"${control/@LIBRARIES@/"$libraries"}"
install deploy/debian/{postinst,prerm,postrm} "$root/DEBIAN/"
deb=$output/ankusa_${version}_$architecture.deb
dpkg-deb --root-owner-group -Zgzip --build "$root" "$deb" >/dev/null

printf '%s\n' "$deb" "$output/$name.tar.gz"
