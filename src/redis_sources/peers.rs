//! The subscription to changes, and queries between the nodes.
//!
//! A query is published as `<node token> <query token> <text>`. Every subscribed node appends its response to the list
//! `<namespace>:responses:<query token>`, which expires. The sender's own response is empty.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::ports::{PeerResponder, PeerResponses, SharedError};
use futures_util::StreamExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::{RedisSources, Request};

const RESUBSCRIBE_DELAY: Duration = Duration::from_millis(250);

/// The silence after which the connection is tested.
const PING_INTERVAL: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

const RESPONSE_TTL_MS: u64 = 60_000;

/// The most queries in progress. Further ones get no response.
const MAX_QUERIES: usize = 64;

const APPEND: &str =
    "redis.call('RPUSH', KEYS[1], ARGV[1]) return redis.call('PEXPIRE', KEYS[1], ARGV[2])";

impl RedisSources {
    /// Channels are shared by all databases of a server, but the responses are not.
    fn query_channel(&self) -> String {
        self.key(&format!("queries:{}", self.0.client.get_connection_info().redis_settings().db()))
    }

    pub(super) async fn listen(
        self,
        changed: Arc<dyn Fn() + Send + Sync>,
        responder: Arc<dyn PeerResponder>,
    ) {
        let mut is_reported = false;
        loop {
            let Err(error) = self.session(&*changed, &responder, &mut is_reported).await;
            if !std::mem::replace(&mut is_reported, true) {
                warn!(%error, "not subscribed to source changes; retrying");
                changed();
            }
            sleep(RESUBSCRIBE_DELAY).await;
        }
    }

    async fn session(
        &self,
        changed: &(dyn Fn() + Send + Sync),
        responder: &Arc<dyn PeerResponder>,
        is_reported: &mut bool,
    ) -> Result<Infallible, SharedError> {
        let (mut sink, mut messages) = self.within(self.0.client.get_async_pubsub()).await?.split();
        for channel in [self.0.namespace.clone(), self.query_channel()] {
            self.within(sink.subscribe(channel)).await?;
        }
        *is_reported = false;
        changed();
        let mut responses = JoinSet::new();
        loop {
            let Ok(message) = tokio::time::timeout(PING_INTERVAL, messages.next()).await else {
                self.within(sink.ping::<redis::Value>()).await?;
                continue;
            };
            let message = message.ok_or_else(|| self.error(&"the connection was closed", false))?;
            while responses.try_join_next().is_some() {}
            if message.get_channel_name() == self.0.namespace {
                changed();
            } else if responses.len() < MAX_QUERIES {
                let text = String::from_utf8_lossy(message.get_payload_bytes()).into_owned();
                responses.spawn(self.clone().respond(text, Arc::clone(responder)));
            }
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
        // The append cannot be repeated, so a read first replaces a connection that the server has closed.
        let _ = self.read::<()>(Request::Command(&redis::cmd("PING"))).await;
        if let Err(error) = self.send::<()>(&Request::Command(&command)).await {
            warn!(%error, "cannot respond to another node's query");
        }
    }

    pub(super) async fn query(&self, query: &str) -> Result<PeerResponses, SharedError> {
        let (channel, token) = (self.query_channel(), rand::random::<u64>());
        // The result of PUBLISH would also count clients that monitor the server with a pattern.
        let mut count = redis::cmd("PUBSUB");
        count.arg("NUMSUB").arg(&channel);
        let (_, nodes): (String, usize) = self.read(Request::Command(&count)).await?;
        let mut publish = redis::cmd("PUBLISH");
        publish.arg(&channel).arg(format!("{} {token} {query}", self.0.token));
        self.send::<()>(&Request::Command(&publish)).await?;
        let mut list = redis::cmd("LRANGE");
        list.arg(self.key(&format!("responses:{token}"))).arg(0).arg(-1);
        let deadline = Instant::now() + self.0.timeout;
        loop {
            let mut bodies: Vec<String> = self.read(Request::Command(&list)).await?;
            let missing = nodes.saturating_sub(bodies.len());
            if missing == 0 || Instant::now() >= deadline {
                bodies.retain(|body| !body.is_empty());
                return Ok(PeerResponses { bodies, missing });
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
