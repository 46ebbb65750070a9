#!/usr/bin/env bash
# Sets up the last release with its own manual, and follows docs/operate/upgrading.md while hooks arrive.
# shellcheck disable=SC2016,SC2119 # the guest expands its commands, and some arguments are optional
. tests/hosts/guest.sh
release=27dcef0a
released=${RELEASED_DEB:-$cache/released-$release.deb}
git archive --prefix released/ "$release" | tar --extract --directory "$work"

if [ -z "${RELEASED_DEB:-}" ] && [ ! -f "$released" ]; then
  step "build the package of $release once"
  # The release's own script would compile RocksDB again.
  rocksdb=$(scripts/build-rocksdb.sh)
  eval "$rocksdb"
  env --chdir "$work/released" cargo build --quiet --locked --profile quick -p ankusa-node --target-dir target
  "$work/released/scripts/package.sh" "$work/released/target/quick/ankusa" "$work/released"
  mv "$work"/released/*.deb "$released"
fi
package=$(scripts/package.sh "$binary" "$work" | grep '\.deb$')

step 'set up the last release'
new_host
install_package "$released"
docs=$work/released/docs follow operate/production 'ankusa init --config'
docs=$work/released/docs add_credentials
docs=$work/released/docs follow operate/production 'ankusa init --add'
docs=$work/released/docs serve
guest 'cat >ankusa_new.deb' <"$package"
guest 'install /dev/stdin ankusa' < <(tar --extract --to-stdout --file "$work"/*.tar.gz --wildcards '*/bin/ankusa')

step 'the upgrade changes no file of the user, and rejects no hook'
guest 'cp --archive /etc/ankusa before'
start_backlog
follow operate/upgrading './ankusa check-config --env-file'
follow operate/upgrading 'backup now --keep'
follow operate/upgrading 'apt install ./ankusa_'
guest 'is_new() { cmp ankusa "/proc/$(systemctl show --value --property MainPID ankusa)/exe"; }
  await is_new; world more; diff --recursive before /etc/ankusa'
audit
none_rejected
follow operate/upgrading 'ankusa healthcheck'

step 'the last release delivers the backlog of this one'
start_backlog
guest 'systemctl stop ankusa; apt-get install --yes --allow-downgrades /tmp/ankusa.deb; systemctl start ankusa; world more
  ! cmp --silent ankusa /usr/bin/ankusa || fail "the package was not replaced"'
audit
follow operate/upgrading 'ankusa healthcheck'
kept_its_store
