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

use self::servers::{Dialer, PEER_TIMEOUT, Server, Topology, failure};
use super::broker::{Adapter, Client, Message, Network, PublishError, Published};

/// The time between two searches for the subscribers of a channel that has none.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// The time between two messages that may reach a subscriber who cannot be counted.
const PROBE_INTERVAL: Duration = Duration::from_secs(30);

const UNCOUNTED: &str = "Redis forwards messages to other servers of its cluster or to replicas, whose subscribers cannot \
                         all be counted; subscribe by name instead of by pattern, let the user reach those servers with \
                         +cluster|nodes +info +pubsub|numsub +pubsub|numpat, or subscribe on this server";

struct Redis {
    address: Address,
    dialer: Dialer,
}

pub(super) fn adapter(
    spec: &RedisSpec,
    mut addresses: Vec<Address>,
    network: Network,
) -> Result<impl Adapter + use<>, SinkSpecError> {
    // The library's error may quote the URL.
    let invalid = || {
        SinkSpecError::new(
            "url",
            "must be redis[s]://[user:password@]host[:port][/database number], with a percent-encoded password",
        )
    };
    let info = spec.url.expose().into_connection_info().map_err(|_| invalid())?;
    let address = addresses.pop().ok_or_else(invalid)?;
    Ok(Redis { address, dialer: Dialer { login: info.redis_settings().clone(), network } })
}

#[async_trait]
impl Adapter for Redis {
    async fn connect(&self) -> Result<Box<dyn Client>, PublishError> {
        let server = self.dialer.connect(&self.address).await?;
        Ok(Box::new(Connection { server, dialer: self.dialer.clone(), channels: Mutex::default() }))
    }
}

struct Connection {
    server: Server,
    dialer: Dialer,
    /// A channel is locked during a search, and while it is probed.
    channels: Mutex<HashMap<String, Arc<tokio::sync::Mutex<Channel>>>>,
}

#[derive(Default)]
struct Channel {
    audience: Option<Audience>,
    /// The end of the last search, and whether the audience has confirmed every message since.
    searched_at: Option<Instant>,
    is_confirmed: bool,
    /// The time of the last probe, and the number of patterns on the sink's own server then.
    probed: Option<(Instant, Option<u64>)>,
}

/// The location of a channel's subscribers.
#[derive(Clone)]
enum Audience {
    /// On the sink's own server, or nowhere. The text is advice for the latter case.
    Local(&'static str),
    Remote(Arc<Server>),
    /// None was found, but another server may have one.
    Unknown,
}

#[async_trait]
impl Client for Connection {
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
        let Some(audience @ (Audience::Local(_) | Audience::Remote(_))) = channel.audience.clone()
        else {
            return self.probe(&mut channel, message).await;
        };
        drop(channel);
        let (is_heard, advice) = match audience {
            Audience::Remote(peer) if peer.subscribers(name).await.unwrap_or(0) > 0 => {
                let is_heard = self.send(message).await? > 0 || self.forwards_to(&peer).await;
                (is_heard, "")
            }
            Audience::Local(advice) => (self.send(message).await? > 0, advice),
            Audience::Remote(_) | Audience::Unknown => (false, ""),
        };
        if is_heard {
            return Ok(());
        }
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

impl Connection {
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

    /// After a failover or a broken link, a peer keeps its subscribers and no longer gets this server's messages.
    async fn forwards_to(&self, peer: &Server) -> bool {
        let mut peers = self.server.topology().await.peers.into_iter().flatten();
        peers.any(|it| (&it.host, it.port) == (&peer.address.host, peer.address.port))
    }

    /// Publishes rarely, or after a new pattern subscription, to find a subscriber on the sink's own server that only `PUBLISH` counts.
    async fn probe(&self, channel: &mut Channel, message: &Message) -> Published {
        let patterns = self.server.patterns().await;
        if channel.probed.is_none_or(|(at, then)| at.elapsed() >= PROBE_INTERVAL || patterns > then)
        {
            if self.send(message).await? > 0 {
                (channel.audience, channel.is_confirmed) = (Some(Audience::Local("")), true);
                return Ok(());
            }
            channel.probed = Some((Instant::now(), patterns));
        }
        Err(no_subscribers(&message.destination, UNCOUNTED))
    }

    async fn search(&self, channel: &str) -> Audience {
        let Topology { is_cluster, is_replica, peers } = self.server.topology().await;
        let local = Audience::Local(match (is_replica && !is_cluster, &peers) {
            (true, _) => "this server is a replica, which forwards nothing to its primary",
            (false, None) => {
                "subscribers on replicas are counted only if the user has +info +pubsub|numsub +pubsub|numpat"
            }
            (false, Some(_)) => "",
        });
        let is_alone = peers.as_ref().map_or(!is_cluster, Vec::is_empty);
        if is_alone || self.server.subscribers(channel).await.unwrap_or(0) > 0 {
            return local;
        }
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
