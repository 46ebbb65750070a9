#!/usr/bin/env bash
# Follows docs/operate/several-nodes.md, and has a node under the packaged unit rescue a lost one. One guest plays both hosts.
# shellcheck disable=SC2016,SC2119 # the guest expands its commands, and some arguments are optional
. tests/hosts/guest.sh
package=$(scripts/package.sh "$binary" "$work" | grep '\.deb$')
node_url=http://127.0.0.1:4000

step 'set up the first node'
new_host
install_package "$package"
follow operate/several-nodes 'ankusa init'
add_credentials
# The rescue begins after a third of the delivery target.
guest 'echo "health: {late_after_ms: 3m}" >>/etc/ankusa/ankusa.yml'
follow operate/several-nodes 'systemctl enable'
guest 'await ankusa ctl ready'

step 'lose it with a backlog'
# The sender expects the file name of a node with several providers.
guest 'ln --symbolic provider-secret /etc/ankusa/ankusa.secrets/github-webhook-secret'
start_backlog
guest 'systemctl stop "sender*"
  pkill --signal STOP --exact ankusa
  systemctl stop --no-block ankusa
  pkill --signal KILL --exact ankusa
  systemctl stop ankusa
  rm -r /var/lib/ankusa/*'

step 'the second node delivers the backlog from a child process'
guest 'sed --in-place s/^NODE=node-a/NODE=node-b/ /etc/ankusa/environment; systemctl start ankusa'
audit
guest 'has_rescued() { ankusa ctl peers | tr -s "\n " " " | grep "Rescue by node-b: [1-9][0-9]* delivered, 0 left"; }
  await has_rescued'

step 'an operator finds nothing left, and retires the node'
guest 'ankusa drain --node node-a --env-file /etc/ankusa/environment'
follow operate/several-nodes 'peers retire'
guest 'ankusa ctl peers | grep "node-a  *retired"'
