//! The Redis sink: `PUBLISH` to a channel. Redis stores nothing, so success means only that a subscriber was connected.
//!
//! A server forwards each message to its replicas and to the other nodes of its cluster, but `PUBLISH` counts only its own
//! subscribers. A retry after a count of 0 could therefore flood a subscriber elsewhere. The sink first finds a channel's
//! [`Audience`], and counts a remote subscriber on its own server before each message.

mod servers;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::model::sink_spec::SinkSpecError;
use ankusa_actors::model::sink_spec::broker::{Address, RedisSpec};
use ankusa_actors::ports::lock;
use async_trait::async_trait;
use futures_util::future::join_all;
use redis::IntoConnectionInfo;
use tokio::time::{Instant, timeout};

use self::servers::{Dialer, PEER_TIMEOUT, RedisServer, Topology, failure};
use super::broker::{BrokerAdapter, BrokerClient, BrokerNetwork, Message, PublishError, Published};

/// The time between two searches for the subscribers of a channel that has none.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// The time between two messages that may reach a subscriber who cannot be counted.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);

const UNCOUNTED: &str = "Redis forwards messages to other servers of its cluster or to replicas, whose subscribers cannot \
                         all be counted; subscribe by name instead of by pattern, let the user reach those servers with \
                         +cluster|nodes +info +pubsub|numsub +pubsub|numpat, or subscribe on this server";

struct RedisAdapter {
    address: Address,
    dialer: Dialer,
}

pub(super) fn adapter(
    spec: &RedisSpec,
    mut addresses: Vec<Address>,
    network: BrokerNetwork,
) -> Result<impl BrokerAdapter + use<>, SinkSpecError> {
    // The library's error may quote the URL.
    let invalid = || {
        SinkSpecError::new(
            "url",
            "must be redis[s]://[user:password@]host[:port][/database number], with a percent-encoded password",
        )
    };
    let info = spec.url.expose().into_connection_info().map_err(|_| invalid())?;
    let address = addresses.pop().ok_or_else(invalid)?;
    Ok(RedisAdapter { address, dialer: Dialer { login: info.redis_settings().clone(), network } })
}

#[async_trait]
impl BrokerAdapter for RedisAdapter {
    async fn connect(&self) -> Result<Box<dyn BrokerClient>, PublishError> {
        let server = self.dialer.connect(&self.address).await?;
        Ok(Box::new(RedisClient {
            server,
            dialer: self.dialer.clone(),
            channels: Mutex::default(),
        }))
    }
}

struct RedisClient {
    server: RedisServer,
    dialer: Dialer,
    /// A channel is locked during a search, and while it is probed.
    channels: Mutex<HashMap<String, Arc<tokio::sync::Mutex<ChannelState>>>>,
}

#[derive(Default)]
struct ChannelState {
    audience: Option<Audience>,
    /// The end of the last search.
    searched_at: Option<Instant>,
    /// Whether the audience has confirmed every message since.
    is_confirmed: bool,
    last_probe: Option<FailedProbe>,
}

/// A message that was published to an unknown audience, and that no subscriber on the sink's own server received.
struct FailedProbe {
    at: Instant,
    /// The number of patterns on that server at the time.
    patterns: Option<u64>,
}

/// The location of a channel's subscribers.
#[derive(Clone)]
enum Audience {
    /// On the sink's own server, or nowhere. The text is advice for the latter case.
    Local(&'static str),
    Remote(Arc<RedisServer>),
    /// None was found, but another server may have one.
    Unknown,
}

#[async_trait]
impl BrokerClient for RedisClient {
    async fn publish(&self, message: &Message) -> Published {
        let name = &message.destination;
        let shared = {
            let mut channels = lock(&self.channels);
            Arc::clone(channels.entry(name.clone()).or_default())
        };

        let mut channel = shared.lock().await;
        let is_recent = channel.searched_at.is_some_and(|at| at.elapsed() < SEARCH_INTERVAL);
        if !channel.is_confirmed && !is_recent {
            channel.audience = Some(self.search(name).await);
            channel.searched_at = Some(Instant::now());
            channel.is_confirmed = !matches!(channel.audience, Some(Audience::Unknown));
        }

        // Only a probe keeps the channel locked. Messages to a known audience are sent concurrently.
        let advice = match channel.audience.clone() {
            Some(Audience::Local(advice)) => {
                drop(channel);
                if self.send(message).await? > 0 {
                    return Ok(());
                }
                advice
            }
            Some(Audience::Remote(peer)) => {
                drop(channel);
                if self.send_to_remote(message, &peer).await? {
                    return Ok(());
                }
                ""
            }
            Some(Audience::Unknown) | None => return self.probe(&mut channel, message).await,
        };

        // The subscribers may have moved, so a later message searches again.
        shared.lock().await.is_confirmed = false;
        Err(no_subscribers(name, advice))
    }

    fn is_closed(&self) -> bool {
        self.server.driver.is_finished()
    }

    async fn close(&self) {
        self.server.driver.abort();
    }
}

impl RedisClient {
    /// Returns the number of subscribers on the sink's own server.
    async fn send(&self, message: &Message) -> Result<u64, PublishError> {
        let mut command = redis::cmd("PUBLISH");
        command.arg(&message.destination).arg(&*message.body);
        self.server.query(&command).await.map_err(|error| {
            if error.is_unrecoverable_error() {
                self.server.driver.abort();
            }
            failure(&self.server.address, &error)
        })
    }

    /// Publishes only if `peer` still has a subscriber. Returns whether the message has reached one.
    async fn send_to_remote(
        &self,
        message: &Message,
        peer: &RedisServer,
    ) -> Result<bool, PublishError> {
        if peer.subscribers(&message.destination).await.unwrap_or(0) == 0 {
            return Ok(false);
        }
        Ok(self.send(message).await? > 0 || self.forwards_to(peer).await)
    }

    /// After a failover or a broken link, a peer keeps its subscribers and no longer gets this server's messages.
    async fn forwards_to(&self, peer: &RedisServer) -> bool {
        let mut peers = self.server.topology().await.peers.into_iter().flatten();
        peers.any(|other| other.host == peer.address.host && other.port == peer.address.port)
    }

    /// Publishes rarely, or after a new pattern subscription, to find a subscriber on the sink's own server that only `PUBLISH` counts.
    async fn probe(&self, channel: &mut ChannelState, message: &Message) -> Published {
        let patterns = self.server.patterns().await;
        let is_due = match &channel.last_probe {
            Some(last) => last.at.elapsed() >= PROBE_INTERVAL || patterns > last.patterns,
            None => true,
        };
        if is_due {
            if self.send(message).await? > 0 {
                channel.audience = Some(Audience::Local(""));
                channel.is_confirmed = true;
                return Ok(());
            }
            channel.last_probe = Some(FailedProbe { at: Instant::now(), patterns });
        }
        Err(no_subscribers(&message.destination, UNCOUNTED))
    }

    /// Finds the server that has the subscribers of `channel`.
    async fn search(&self, channel: &str) -> Audience {
        let Topology { is_cluster, is_replica, peers } = self.server.topology().await;
        let advice = if is_replica && !is_cluster {
            "this server is a replica, which forwards nothing to its primary"
        } else if peers.is_none() {
            "subscribers on replicas are counted only if the user has +info +pubsub|numsub +pubsub|numpat"
        } else {
            ""
        };
        let local = Audience::Local(advice);

        // If the user may not list the peers, only a node of a cluster is assumed to have any.
        let is_alone = match &peers {
            Some(peers) => peers.is_empty(),
            None => !is_cluster,
        };
        if is_alone || self.server.subscribers(channel).await.unwrap_or(0) > 0 {
            return local;
        }

        // One peer with a subscriber decides. Without one, the audience is local only if every peer has ruled itself out.
        let Some(peers) = peers else { return Audience::Unknown };
        let visits = peers.iter().map(|peer| timeout(PEER_TIMEOUT, self.visit(peer, channel)));
        let mut audience = local;
        for visited in join_all(visits).await {
            match visited {
                Ok(Some(Audience::Local(_))) => {}
                Ok(Some(remote @ Audience::Remote(_))) => return remote,
                Ok(Some(Audience::Unknown) | None) | Err(_) => audience = Audience::Unknown,
            }
        }
        audience
    }

    /// Returns the audience as far as one other server determines it, or `None` if that server cannot be queried.
    async fn visit(&self, address: &Address, channel: &str) -> Option<Audience> {
        let peer = self.dialer.connect(address).await.ok()?;
        if peer.subscribers(channel).await? > 0 {
            return Some(Audience::Remote(Arc::new(peer)));
        }
        Some(if peer.patterns().await? > 0 { Audience::Unknown } else { Audience::Local("") })
    }
}

fn no_subscribers(channel: &str, advice: &str) -> PublishError {
    let separator = if advice.is_empty() { "" } else { "; " };
    PublishError::transient(format!(
        "no_subscribers: no client is subscribed to the channel {channel:?}{separator}{advice}"
    ))
}
