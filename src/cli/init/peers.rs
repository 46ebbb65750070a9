//! `ankusa init --peers`: the parts of the file and of the instructions that differ for several nodes.

use super::InitArgs;
use super::layout::FileLayout;
use super::notify::{HEARTBEAT_VARIABLE, NotifyUrls};
use super::store::StoreArg;
use crate::config::Environment;
use crate::sources::provider_block::quoted;

/// Holds the node's name. It has no default, because a replacement must choose the name of the node that it replaces.
pub(super) const VARIABLE: &str = "NODE";

pub(super) const HTTP: &str = "\
# Providers post to /webhooks/ID, through a load balancer that serves HTTPS. Add its addresses to trusted_proxies.
http: {ip: 0.0.0.0, port: 4000, trusted_proxies: [127.0.0.1]}
# A stopping node accepts hooks until the load balancer has noticed the stop.
shutdown: {lame_duck_ms: 5s}
";

const STORAGE_COMMENT: &str = "\
# Holds the archive, the backups and the intake log. Every node has this file and the same secrets, and its own name in
# the variable NODE. With intake.peers, the nodes find each other here, and deliver the hooks of a node that is lost.";

/// Returns the variables with which the new file is checked.
pub(super) fn environment() -> Environment {
    let examples = [(VARIABLE, "node-a"), (HEARTBEAT_VARIABLE, "https://heartbeat.example/")];
    let others =
        std::env::vars_os().filter(|(name, _)| examples.iter().all(|(own, _)| name != own));
    others.chain(examples.map(|(name, value)| (name.into(), value.into()))).collect()
}

/// Returns the section `storage`, and the recommended `settings` that depend on it.
pub(super) fn storage(store: &StoreArg, settings: &str) -> String {
    let name = format!("${{{VARIABLE}}}");
    let settings = settings.replace("node-a", &format!("{}, peers: true", quoted(&name)));
    format!("{STORAGE_COMMENT}\n{}", store.clone().below(&name).added_to(&settings))
}

/// Returns the instructions up to the commands that each host runs.
pub(super) fn steps(args: &InitArgs, notify: &NotifyUrls, layout: &FileLayout) -> String {
    let mut steps = vec![
        "Set up a load balancer that retries (docs/operate/proxy.md), and add its addresses to http.trusted_proxies.",
    ];
    if args.provider.iter().any(|provider| provider.name == "github") {
        steps.push("Add catch_up to the source github (docs/integrate/catch-up.md). The nodes choose which of them polls GitHub.");
    }
    steps.extend([
        "Copy the file and its secrets to the same paths on every host, with their owner. Do not run init again:",
        "  it generates other secrets, and nodes with different secrets are not peers.",
    ]);
    if args.store.as_ref().is_some_and(|store| store.directory.is_some()) {
        steps.push("Mount the store's directory on every host.");
    }

    let mut variables = vec![(VARIABLE, "node-a    # node-b on the second host")];
    if notify.has_heartbeat_variable() {
        variables.push((HEARTBEAT_VARIABLE, "'URL'    # of this node's own check"));
    }
    let mut text = format!("\nNext:\n  {}\n\nThen, on each host:\n", steps.join("\n  "));
    for (name, value) in variables {
        text += &format!("  export {name}={value}\n");
        if layout.is_of_service() {
            text += &format!(
                "  echo {name}=${name} >>/etc/ankusa/environment    # for the service, and for --env-file\n"
            );
        }
    }
    text
}
