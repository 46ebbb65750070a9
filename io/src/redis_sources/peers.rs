//! The subscription to changes, and queries between the nodes.
//!
//! A query is published as `<node token> <query token> <text>`. Every subscribed node appends its response to the list
//! `<namespace>:responses:<query token>`, which expires. The sender's own response is empty.
//!
//! A query expects a response from every [running node](super::members). The subscribers of the primary are not all of them:
//! a node may be reconnecting, or still be subscribed to a former primary.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::ports::{PeerResponder, PeerResponses, SharedError};
use futures_util::StreamExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tracing::warn;

use super::members::RENEW_INTERVAL;
use super::{RedisRequest, RedisSources};

const RESUBSCRIBE_DELAY: Duration = Duration::from_millis(250);

/// The time that the other nodes get to subscribe again before a query is sent.
const REJOIN_WITHIN: Duration = Duration::from_secs(1);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

const RESPONSE_TTL_MS: u64 = 60_000;

/// The most queries in progress. Further ones get no response.
const MAX_QUERIES: usize = 64;

const APPEND: &str =
    "redis.call('RPUSH', KEYS[1], ARGV[1]) return redis.call('PEXPIRE', KEYS[1], ARGV[2])";

/// The state that the subscriptions of one node share, across reconnects.
struct ChangeListener {
    /// Called whenever the sources may have changed.
    changed: Arc<dyn Fn() + Send + Sync>,
    responder: Arc<dyn PeerResponder>,
    /// The tasks that respond to queries.
    responses: JoinSet<()>,
    /// Whether the current outage has been logged.
    is_outage_reported: bool,
}

impl RedisSources {
    /// Channels are shared by all databases of a server, but the responses are not.
    fn query_channel(&self) -> String {
        let db = self.0.client.current().get_connection_info().redis_settings().db();
        self.key(&format!("queries:{db}"))
    }

    /// Keeps this node subscribed, and its lease renewed, until the task is aborted.
    pub(super) async fn listen(
        self,
        changed: Arc<dyn Fn() + Send + Sync>,
        responder: Arc<dyn PeerResponder>,
    ) {
        let mut listener = ChangeListener {
            changed,
            responder,
            responses: JoinSet::new(),
            is_outage_reported: false,
        };
        loop {
            let Err(error) = self.run_subscription(&mut listener).await else { continue };
            if !listener.is_outage_reported {
                listener.is_outage_reported = true;
                warn!(%error, "not subscribed to source changes; retrying");
                (listener.changed)();
            }
            sleep(RESUBSCRIBE_DELAY).await;
        }
    }

    /// Subscribes, and handles messages until the connection fails. Ends without an error if commands have moved to a new
    /// connection, so that the subscription follows a failover.
    async fn run_subscription(&self, listener: &mut ChangeListener) -> Result<(), SharedError> {
        // Ignore a failure: a server that rejects writes still sends notifications.
        let _ = self.renew_lease().await;
        let replaced_at = self.link().replaced_at;

        let client = self.0.client.reread().await;
        let (mut sink, mut messages) = self.with_timeout(client.get_async_pubsub()).await?.split();
        for channel in [self.0.namespace.clone(), self.query_channel()] {
            self.with_timeout(sink.subscribe(channel)).await?;
        }
        listener.is_outage_reported = false;
        // The notifications from before the subscription are lost.
        (listener.changed)();

        let mut renew_at = Instant::now() + RENEW_INTERVAL;
        loop {
            if Instant::now() >= renew_at {
                let _ = self.renew_lease().await;
                if self.link().replaced_at != replaced_at {
                    return Ok(());
                }
                // The subscription has its own connection, which could fail silently.
                self.with_timeout(sink.ping::<redis::Value>()).await?;
                renew_at = Instant::now() + RENEW_INTERVAL;
            }

            let Ok(message) = timeout_at(renew_at, messages.next()).await else { continue };
            let message = message.ok_or_else(|| self.error(&"the connection was closed"))?;
            self.handle_message(&message, listener);
        }
    }

    /// Reports a change, or starts the response to a query.
    fn handle_message(&self, message: &redis::Msg, listener: &mut ChangeListener) {
        // Remove the finished tasks, so that only those in progress count against the limit.
        while listener.responses.try_join_next().is_some() {}

        if message.get_channel_name() == self.0.namespace {
            (listener.changed)();
        } else if listener.responses.len() < MAX_QUERIES {
            let text = String::from_utf8_lossy(message.get_payload_bytes()).into_owned();
            listener.responses.spawn(self.clone().respond(text, Arc::clone(&listener.responder)));
        }
    }

    async fn respond(self, message: String, responder: Arc<dyn PeerResponder>) {
        let Some((node, rest)) = message.split_once(' ') else { return };
        let Some((token, query)) = rest.split_once(' ') else { return };
        let is_own = node == self.0.token.to_string();
        let body = if is_own { String::new() } else { responder.respond(query).await };

        let mut command = redis::cmd("EVAL");
        command.arg(APPEND).arg(1).arg(self.key(&format!("responses:{token}")));
        command.arg(body).arg(RESPONSE_TTL_MS);

        // The append cannot be repeated, so another write first replaces a connection that is closed or leads to a replica.
        let _ = self.renew_lease().await;
        if let Err(error) = self.send::<()>(&RedisRequest::Command(&command)).await {
            warn!(%error, "cannot respond to another node's query");
        }
    }

    /// Returns the number of nodes that must respond, once they are subscribed or have had the time for it.
    async fn count_nodes(&self, channel: &str) -> Result<usize, SharedError> {
        self.renew_lease().await?;
        // A server that has restarted may have lost the leases.
        let replaced_at = self.link().replaced_at;
        if let Some(at) = replaced_at {
            sleep_until(at + REJOIN_WITHIN).await;
        }

        // Nodes of an earlier version have no lease. The result of PUBLISH would also count clients that monitor the server
        // with a pattern.
        let mut count = redis::cmd("PUBSUB");
        count.arg("NUMSUB").arg(channel);
        let deadline = Instant::now() + REJOIN_WITHIN;
        loop {
            let running = self.renew_lease().await?;
            let (_, subscribed): (String, usize) =
                self.send_with_retry(RedisRequest::Command(&count)).await?;
            if subscribed >= running || Instant::now() >= deadline {
                return Ok(running.max(subscribed));
            }
            sleep(RESUBSCRIBE_DELAY).await;
        }
    }

    /// Publishes `query`, and polls for the responses until every node has responded or the timeout has passed.
    pub(super) async fn query(&self, query: &str) -> Result<PeerResponses, SharedError> {
        let channel = self.query_channel();
        let token = rand::random::<u64>();
        let nodes = self.count_nodes(&channel).await?;

        let mut publish = redis::cmd("PUBLISH");
        publish.arg(&channel).arg(format!("{} {token} {query}", self.0.token));
        self.send::<()>(&RedisRequest::Command(&publish)).await?;

        let mut list = redis::cmd("LRANGE");
        list.arg(self.key(&format!("responses:{token}"))).arg(0).arg(-1);
        let deadline = Instant::now() + self.0.timeout;
        loop {
            let mut bodies: Vec<String> =
                self.send_with_retry(RedisRequest::Command(&list)).await?;
            let missing = nodes.saturating_sub(bodies.len());
            if missing == 0 || Instant::now() >= deadline {
                // This node's own response is empty.
                bodies.retain(|body| !body.is_empty());
                return Ok(PeerResponses { bodies, missing });
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
