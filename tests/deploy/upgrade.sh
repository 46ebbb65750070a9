#!/usr/bin/env bash
# Installs, upgrades and removes the Debian package with dpkg in a private root directory, and checks what happens to the user's
# files. dpkg has no input, so any question fails. `true` replaces the node's binary, so this needs no build.
#
#   tests/deploy/upgrade.sh
set -euo pipefail
umask 022
cd "$(dirname "$0")/../.."
chroot / true 2>/dev/null || { echo "SKIPPED package-upgrade: dpkg needs the privilege to chroot"; exit 0; }

fail() { echo "upgrade: $*" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/host etc=$work/host/etc/ankusa
new=$(scripts/package.sh "$(type -P true)" "$work" | grep '\.deb$')
[ "$(tar --list --file "$work"/*.tar.gz | grep -c '/etc/ankusa/.')" = 0 ] || fail "the tarball overwrites the configuration"

# The layout of 0.3.0, with other samples than today's.
mkdir -p "$work"/old/{DEBIAN,etc/ankusa}
echo '# old sample' | tee "$work"/old/etc/ankusa/{ankusa.yml,environment} >/dev/null
printf '/etc/ankusa/%s\n' ankusa.yml environment >"$work/old/DEBIAN/conffiles"
dpkg-deb --field "$new" | sed 's/^Version: .*/Version: 0.3.0~/' >"$work/old/DEBIAN/control"
dpkg-deb --build "$work/old" >/dev/null

# The root has only the service's user and the programs that the package's scripts run.
reset() {
  rm -rf "$root"
  mkdir -p "$root"/{bin,dev,etc,var/lib/dpkg}
  echo $'root:x:0:0:::\nankusa:x:999:999:::' >"$root/etc/passwd"
  echo $'root:x:0:\nankusa:x:999:' >"$root/etc/group"
  for program in sh getent install rm; do
    cp "$(type -P "$program")" "$root/bin"
    ldd "$root/bin/$program" | grep -o '/[^ ]*' | xargs cp --parents --target-directory "$root"
  done
  # dpkg would look up the group of an override outside the root.
  cp "$(type -P true)" "$root/bin/dpkg-statoverride"
}
run() { PATH=$PATH:/bin dpkg --root "$root" --log "$work/dpkg.log" --force-depends "$@" </dev/null >"$work/log" 2>&1 || fail "$*: $(<"$work/log")"; }
files() { find "$etc" -type f -printf '%p %U %m ' -exec cksum {} \; | sort; }

# Runs dpkg, which must change none of the user's files.
keeps() {
  local before
  before=$(files)
  run "$@"
  [ "$(files)" = "$before" ] || fail "$state files: $* turned \"$before\" into \"$(files)\""
}

for state in unchanged changed deleted; do
  reset
  run --install "$work/old.deb"
  case $state in
    changed) echo '# mine' | tee "$etc"/* >/dev/null && chown 999 "$etc"/* && chmod 600 "$etc"/* ;;
    deleted) rm "$etc"/* ;;
  esac
  keeps --install "$new"
  keeps --install "$new"
  [ "$state" = deleted ] || keeps --install "$work/old.deb"
done

reset
state=new
run --install "$new"
[ ! -e "$etc/ankusa.yml" ] || fail "a sample is in the way of ankusa init"
[ "$(stat -c %a "$etc/environment")" = 600 ] || fail "the file for the credentials is not private"
cmp deploy/systemd/ankusa.yml "$root/usr/share/ankusa/ankusa.yml"
mkdir "$etc/ankusa.secrets"
echo mine | tee "$etc"/{ankusa.yml,environment,ankusa.secrets/backup-key} >/dev/null
keeps --remove ankusa
keeps --install "$new"
run --purge ankusa
[ "$(find "$etc" -type f)" = "$etc/ankusa.secrets/backup-key" ] || fail "a purge must leave only the secrets: $(files)"

state=restored
echo mine | tee "$etc"/{ankusa.yml,environment} >/dev/null
keeps --install "$new"
echo "upgrade: ok"
