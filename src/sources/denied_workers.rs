//! Finds the workers whose host names resolve only to addresses that the `egress` rules deny. The rules check a name only at
//! each connection, so such a configuration is valid, and all its deliveries fail.

use std::collections::BTreeMap;
use std::time::Duration;

use ankusa_actors::model::egress::Egress;
use ankusa_actors::model::sink_spec::SinkKind;
use tokio::time::{Instant, timeout_at};
use url::Url;

use crate::config::key::{child, element};
use crate::config::{Config, Role};
use crate::sinks::{Lookup, denial};

/// The time limit of all lookups. A name that is not resolved by then is not reported.
const LOOKUPS_WITHIN: Duration = Duration::from_secs(2);

/// The problem of one host name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct DeniedWorker {
    /// The key of the first URL with this name.
    pub(crate) key: String,
    pub(crate) message: String,
}

/// Checks the destinations, and the HTTP sinks of the sources whose ids `is_checked` selects.
pub(crate) async fn find(
    config: &Config,
    lookup: &dyn Lookup,
    is_checked: impl Fn(&str) -> bool,
) -> Vec<DeniedWorker> {
    let Ok(egress) = Egress::new(&config.egress) else { return Vec::new() };
    let proxy_resolves = config.egress.proxy.is_some() && config.egress.proxy_dns;
    if proxy_resolves || !config.has_role(Role::Dispatch) {
        return Vec::new();
    }

    let deadline = Instant::now() + LOOKUPS_WITHIN;
    let mut denied = Vec::new();
    for (host, key) in host_names(config, is_checked) {
        let Ok(reason) = timeout_at(deadline, denial(&egress, lookup, &host)).await else { break };
        if let Some(reason) = reason {
            let message = format!(
                "{reason}, so every delivery fails; add the IP address or its network to egress.allow"
            );
            denied.push(DeniedWorker { key, message });
        }
    }
    denied
}

/// Returns each host name, with the key of its first URL.
fn host_names(config: &Config, is_checked: impl Fn(&str) -> bool) -> BTreeMap<String, String> {
    let of_destination = |(name, sink)| (child("destinations", String::as_str(name)), sink);
    let mut sinks: Vec<_> = config.destinations.iter().map(of_destination).collect();
    for (id, source) in config.sources.iter().filter(|(id, _)| is_checked(id)) {
        let list = child(&child("sources", id), "sinks");
        sinks.extend(source.sinks.iter().enumerate().map(|(at, sink)| (element(&list, at), sink)));
    }

    let mut names = BTreeMap::new();
    for (key, sink) in sinks.into_iter().filter(|(_, sink)| sink.is_enabled()) {
        let SinkKind::Http(http) = sink.kind() else { continue };
        let Ok(url) = Url::parse(&http.url) else { continue };

        // No name in the reserved domain of examples has an address.
        if let Some(host) = url.domain().filter(|host| !host.ends_with(".example")) {
            names.entry(host.to_owned()).or_insert(child(&key, "url"));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::net::IpAddr;

    use async_trait::async_trait;
    use serde_json::{from_value, json};

    use super::*;

    struct Hosts;

    #[async_trait]
    impl Lookup for Hosts {
        async fn lookup(&self, host: &str) -> io::Result<Vec<IpAddr>> {
            match host {
                "allowed.test" => Ok(vec![[10, 1, 0, 1].into()]),
                "denied.test" => Ok(vec!["::ffff:10.2.0.1".parse().unwrap()]),
                _ => Err(io::ErrorKind::NotFound.into()),
            }
        }
    }

    #[tokio::test]
    async fn a_denied_name_is_reported_with_an_address_that_the_rules_accept() {
        let sinks = ["allowed", "denied", "unknown"]
            .map(|name| json!({"type": "http", "url": format!("https://{name}.test/token")}));
        let mut config = Config::default();
        config.sources.insert("a".into(), from_value(json!({"sinks": sinks})).unwrap());
        config.egress.allow.push("10.1.0.0/16".into());

        let denied = find(&config, &Hosts, |_| true).await;
        let [DeniedWorker { key, message }] = &denied[..] else { panic!("{denied:?}") };
        assert_eq!(key, "sources.a.sinks[1].url");
        assert!(message.contains("denied.test resolves only to 10.2.0.1 (private)"), "{message}");

        config.egress.allow.push("10.2.0.1".into());
        assert_eq!(find(&config, &Hosts, |_| true).await, []);
    }
}
