//! `ankusa init --notify` and `--heartbeat`: the keys through which the node reports to people.

use clap::Args;
use url::Url;

use super::layout::FileLayout;
use super::peers;
use crate::sources::provider_block::quoted;
use crate::sources::recommended;

/// The templates of the services that do not read the member `text`.
const DISCORD: &str =
    r#"{body: '{"content": {{ json.text }}, "allowed_mentions": {"parse": []}}'}"#;
const NTFY: &str = r#"{body: "{{ json.text }}", content_type: text/plain, headers: {priority: "{{ 5 if json.event == 'critical' else 3 }}"}}"#;

/// The URLs are strings, because clap would print a value that it rejects.
#[derive(Debug, Args)]
pub(super) struct NotifyArgs {
    /// Post a message to this URL when something needs attention: an incoming webhook of Slack, Mattermost or Discord, or a
    /// topic at ntfy.sh. The URL is kept with the secrets
    #[arg(long, value_name = "URL", conflicts_with = "print")]
    notify: Option<String>,
    /// Request this URL every minute while nothing is critical, for a service that pages when the requests stop. With --peers,
    /// each node needs its own, so the URL must end with '${NODE}'
    #[arg(long, value_name = "URL", conflicts_with = "print")]
    heartbeat: Option<String>,
}

/// The checked values of [`NotifyArgs`].
pub(super) struct NotifyUrls {
    chat: Option<Url>,
    heartbeat: Option<Url>,
    /// The node's name follows the heartbeat URL.
    has_peers: bool,
}

impl NotifyArgs {
    pub(super) fn check(&self, has_peers: bool) -> Result<NotifyUrls, String> {
        let chat = self.notify.as_deref().map(|text| parse("--notify", text)).transpose()?;
        if chat.as_ref().is_some_and(|url| is_at(url, "pagerduty.com")) {
            return Err(
                "--notify: PagerDuty needs a routing key; add it afterwards, as docs/operate/production.md shows".to_owned(),
            );
        }

        let mut heartbeat = self.heartbeat.as_deref().map(str::trim);
        if has_peers && let Some(text) = heartbeat {
            let name = node_reference();
            heartbeat = Some(text.strip_suffix(&name).ok_or(format!(
                "--heartbeat: with one URL for all nodes, a healthy node would hide a failed one; end the URL with {name}, in single quotes"
            ))?);
        }
        let heartbeat = heartbeat.map(|text| parse("--heartbeat", text)).transpose()?;
        Ok(NotifyUrls { chat: chat.map(with_confirmation), heartbeat, has_peers })
    }
}

impl NotifyUrls {
    pub(super) fn all(&self) -> impl Iterator<Item = &Url> {
        self.chat.iter().chain(&self.heartbeat)
    }

    pub(super) const fn has_chat(&self) -> bool {
        self.chat.is_some()
    }

    /// Adds the URLs to the secrets, and their keys to the section `health` of the file `text`.
    pub(super) fn add_to(&self, text: &str, layout: &mut FileLayout) -> String {
        let mut reference = |name: &str, url: &Url| {
            format!("${{file:{}}}", layout.add_secret(name, url.to_string()).display())
        };

        let mut keys = String::new();
        if let Some(url) = &self.chat {
            keys += "  # Gets a message when an entry of `ankusa ctl status` begins, becomes critical or ends.\n  notify:\n";
            keys += &format!("    - url: {}\n", quoted(&reference("chat-url", url)));
            if let Some(transform) = transform(url) {
                keys += &format!("      transform: {transform}\n");
            }
        }
        if let Some(url) = &self.heartbeat {
            let name = if self.has_peers { node_reference() } else { String::new() };
            let value = quoted(&(reference("heartbeat-url", url) + &name));
            keys += "  # Is requested every minute while nothing is critical. Let its service page you when that stops.\n";
            keys += &format!("  heartbeat_url: {value}\n");
        }
        if keys.is_empty() {
            return text.to_owned();
        }

        let settings = recommended::for_every_node();
        text.replacen(settings, &format!("{settings}\nhealth:\n{keys}"), 1)
    }
}

fn node_reference() -> String {
    format!("${{{}}}", peers::VARIABLE)
}

fn parse(flag: &str, text: &str) -> Result<Url, String> {
    if text.contains("${") {
        return Err(format!(
            "{flag}: the URL must have no variable; add it to the file afterwards"
        ));
    }
    let url = Url::parse(text.trim()).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
    url.ok_or_else(|| format!("{flag}: the URL must start with https:// or http://"))
}

fn transform(url: &Url) -> Option<&'static str> {
    // Discord reads Slack's format at a webhook's path with this suffix.
    if is_discord(url) && !url.path().ends_with("/slack") {
        return Some(DISCORD);
    }
    is_at(url, "ntfy.sh").then_some(NTFY)
}

/// Without `wait=true`, Discord also confirms a message that it has not saved.
fn with_confirmation(mut url: Url) -> Url {
    if is_discord(&url) && url.query_pairs().all(|(name, _)| name != "wait") {
        url.query_pairs_mut().append_pair("wait", "true");
    }
    url
}

fn is_discord(url: &Url) -> bool {
    is_at(url, "discord.com") || is_at(url, "discordapp.com")
}

fn is_at(url: &Url, domain: &str) -> bool {
    let subdomain = url.domain().and_then(|name| name.strip_suffix(domain));
    subdomain.is_some_and(|start| start.is_empty() || start.ends_with('.'))
}
