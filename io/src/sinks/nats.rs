//! The NATS JetStream adapter: a message is a request, and the stream's acknowledgement is its response.
//!
//! A client has exactly one connection, to an address that the egress guard has permitted. It ignores the servers that a
//! cluster announces. It never reconnects, because it would then send its buffered messages after their successors.

mod stream;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use ankusa_actors::model::digest::sha256_hex;
use ankusa_actors::model::sink_spec::SinkSpecError;
use ankusa_actors::model::sink_spec::broker::{Address, NatsAuth, NatsSpec};
use async_nats::client::{RequestError, RequestErrorKind};
use async_nats::connection::State;
use async_nats::header::NATS_MESSAGE_ID;
use async_nats::{
    Auth, AuthError, ConnectOptions, Event, HeaderMap, HeaderValue, Request, ServerError,
};
use async_trait::async_trait;
use nkeys::KeyPair;
use serde::Deserialize;
use tokio::sync::{broadcast, watch};
use tokio::time::sleep;

use self::stream::StreamInspector;
use super::broker::{BrokerAdapter, BrokerClient, BrokerNetwork, Message, PublishError, Published};
use super::exposed;

/// The client gives up its connection after three unanswered pings.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// The longest wait for an acknowledgement while others arrive. It is below the publisher's patience.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(28);

/// The longest wait for a connection before one that starts with the TLS handshake is tried too.
const TLS_FIRST_DELAY: Duration = Duration::from_secs(1);

/// Part of the TLS error for a server that sent its greeting in plain text.
const NOT_TLS: &str = "InvalidContentType";

/// The client library keeps an entry for each request without a response, so it is replaced after this many.
const MAX_UNANSWERED: usize = 10_000;

/// The number of permission errors that a waiting publish can fall behind by.
const DENIALS_CAPACITY: usize = 256;

/// JetStream's error codes for a message and for headers above the stream's limit.
const TOO_LARGE: [u64; 2] = [10_054, 10_097];

struct NatsAdapter {
    servers: Vec<Address>,
    /// Rotates through the servers and their addresses, so that one that hangs does not hide the others.
    next: AtomicUsize,
    auth: NatsAuth,
    timeout: Duration,
    network: BrokerNetwork,
    streams: Arc<StreamInspector>,
}

pub(super) fn adapter(
    spec: &NatsSpec,
    servers: Vec<Address>,
    network: BrokerNetwork,
) -> Result<impl BrokerAdapter + use<>, SinkSpecError> {
    let auth = spec.auth.clone().unwrap_or_default();
    login(&auth, b"").map_err(|_| SinkSpecError::new("auth.nkey_seed", "is not an NKey seed"))?;
    let timeout = Duration::from_millis(spec.publish_timeout_ms);
    Ok(NatsAdapter {
        servers,
        next: AtomicUsize::new(0),
        auth,
        timeout,
        network,
        streams: Arc::default(),
    })
}

/// Builds the credentials for a server's nonce.
fn login(spec: &NatsAuth, nonce: &[u8]) -> Result<Auth, nkeys::error::Error> {
    let mut auth = Auth::new();
    auth.username = spec.username.clone();
    auth.password = exposed(&spec.password);
    auth.token = exposed(&spec.token);
    auth.jwt = exposed(&spec.jwt);
    if let Some(seed) = &spec.nkey_seed {
        let key = KeyPair::from_seed(seed.expose().trim())?;
        auth.signature = Some(key.sign(nonce)?);
        if spec.jwt.is_none() {
            auth.nkey = Some(key.public_key());
        }
    }
    Ok(auth)
}

#[async_trait]
impl BrokerAdapter for NatsAdapter {
    async fn connect(&self) -> Result<Box<dyn BrokerClient>, PublishError> {
        let mut failures = Vec::new();
        let count = self.servers.len();
        for _ in 0..count {
            let turn = self.next.fetch_add(1, Relaxed);
            let server = &self.servers[turn % count];
            let mut addresses = match self.network.resolve(&server.host, server.port).await {
                Ok(addresses) => addresses,
                Err(error) => {
                    failures.push(error.reason);
                    continue;
                }
            };

            // Each round through the servers starts at the next address of each.
            let round = turn / count;
            let first = round.checked_rem(addresses.len()).unwrap_or(0);
            addresses.rotate_left(first);
            for address in addresses {
                match self.open(server, address).await {
                    Ok(connection) => return Ok(Box::new(connection)),
                    Err(reason) => failures.push(format!("cannot connect to {server}: {reason}")),
                }
            }
        }

        failures.dedup();
        Err(PublishError::transient(failures.join("; ")))
    }
}

/// The time at which a server is expected to send its greeting.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Greeting {
    First,
    AfterTls,
}

impl NatsAdapter {
    /// A server usually sends a greeting before the TLS handshake. One with `handshake_first`, or behind a proxy that
    /// terminates TLS, waits for the handshake instead, and only its silence shows that.
    async fn open(&self, server: &Address, address: SocketAddr) -> Result<NatsClient, String> {
        let tls_first = async {
            sleep(TLS_FIRST_DELAY.min(self.timeout / 5)).await;
            match self.handshake(server, address, Greeting::AfterTls).await {
                // The other connection is only slow.
                Err(reason) if reason.contains(NOT_TLS) => std::future::pending().await,
                opened => opened,
            }
        };
        tokio::select! {
            opened = self.handshake(server, address, Greeting::First) => opened,
            opened = tls_first, if self.network.tls_files().is_some() => opened,
        }
    }

    async fn handshake(
        &self,
        server: &Address,
        address: SocketAddr,
        greeting: Greeting,
    ) -> Result<NatsClient, String> {
        let denials = broadcast::Sender::new(DENIALS_CAPACITY);
        let options = self.options(server, denials.clone());
        let options = match self.network.tls_config().await {
            Some(config) if greeting == Greeting::AfterTls => {
                options.tls_first().tls_client_config(config)
            }
            Some(config) => options.require_tls(true).tls_client_config(config),
            None => options.tls_optional(),
        };

        let client =
            options.connect(address.to_string()).await.map_err(|error| error.to_string())?;
        Ok(NatsClient {
            client,
            denials,
            unanswered: AtomicUsize::new(0),
            acks: watch::Sender::default(),
            silence: self.timeout * 2,
            streams: Arc::clone(&self.streams),
        })
    }

    /// Returns the options of a client, except for TLS. The server's errors go to `denials`.
    fn options(&self, server: &Address, denials: broadcast::Sender<Arc<str>>) -> ConnectOptions {
        // Reconnecting cannot be turned off, so its one attempt fails at the login.
        let auth = self.auth.clone();
        let has_logged_in = AtomicBool::new(false);
        let options = ConnectOptions::with_auth_callback(move |nonce| {
            std::future::ready(if has_logged_in.swap(true, Relaxed) {
                Err(AuthError::new("the sink opens a new client instead of reconnecting"))
            } else {
                login(&auth, &nonce).map_err(AuthError::new)
            })
        });

        // Leave time for a second server.
        let connection_timeout =
            if self.servers.len() > 1 { self.timeout / 2 } else { self.timeout };
        options
            .name("ankusa")
            .max_reconnects(1)
            .ignore_discovered_servers()
            .tls_server_name(&server.host)
            .ping_interval(PING_INTERVAL)
            .connection_timeout(connection_timeout)
            .request_timeout(Some(BACKLOG_TIMEOUT.max(self.timeout * 2)))
            .event_callback(move |event| {
                if let Event::ServerError(ServerError::Other(text)) = event {
                    // Fails only if no publish is waiting.
                    let _ = denials.send(text.into());
                }
                std::future::ready(())
            })
    }
}

struct NatsClient {
    client: async_nats::Client,
    /// The server's errors. It reports a missing permission on the connection, and never responds to the request.
    denials: broadcast::Sender<Arc<str>>,
    unanswered: AtomicUsize,
    /// Changes with each acknowledgement.
    acks: watch::Sender<()>,
    /// The time without one after which a request ends. Messages on one connection stay in order, so the lane need not wait
    /// for a lost acknowledgement.
    silence: Duration,
    streams: Arc<StreamInspector>,
}

#[async_trait]
impl BrokerClient for NatsClient {
    async fn publish(&self, message: &Message) -> Published {
        let subject = &message.destination;
        // Only the server knows whether two subjects share a stream, so the suffix is used only after a collision.
        if let Some((plain, digits)) = message.delivery_id.split_once(":to:")
            && sha256_hex(subject.as_bytes()).starts_with(digits)
        {
            let Ack { stream, seq, duplicate, .. } = self.send(message, plain).await?;
            if !duplicate || self.streams.has_subject(&self.client, &stream, seq, subject).await {
                return Ok(());
            }
        }
        self.send(message, &message.delivery_id).await.map(drop)
    }

    fn is_closed(&self) -> bool {
        self.client.connection_state() != State::Connected
            || self.unanswered.load(Relaxed) >= MAX_UNANSWERED
    }
}

impl NatsClient {
    async fn send(&self, message: &Message, id: &str) -> Result<Ack, PublishError> {
        let subject = &message.destination;
        let value = |text: &str| text.parse::<HeaderValue>().map_err(PublishError::permanent);
        let mut headers = HeaderMap::new();
        headers.insert(NATS_MESSAGE_ID, value(id)?);
        for (name, text) in &message.metadata {
            headers.insert(*name, value(text)?);
        }
        let request = Request::new().headers(headers).payload(message.body.clone());

        // Subscribe before the request is sent, so that no error is missed.
        let denials = self.denials.subscribe();
        tokio::select! {
            response = self.client.send_request(subject.clone(), request) => match response {
                Ok(response) => {
                    self.acks.send_replace(());
                    acknowledged(&response.payload, subject)
                        .inspect(|ack| self.streams.check(&self.client, ack.stream.clone()))
                }
                Err(error) => Err(self.failure(&error, subject)),
            },
            () = self.silent() => Err(self.failure(&RequestErrorKind::TimedOut.into(), subject)),
            denial = self.denial(denials, subject) => Err(denial),
        }
    }

    /// Completes after a full period without any acknowledgement.
    async fn silent(&self) {
        let mut acks = self.acks.subscribe();
        loop {
            acks.mark_unchanged();
            sleep(self.silence).await;
            if !acks.has_changed().unwrap_or(false) {
                return;
            }
        }
    }

    /// Waits for a permission error that affects `subject`.
    async fn denial(
        &self,
        mut errors: broadcast::Receiver<Arc<str>>,
        subject: &str,
    ) -> PublishError {
        loop {
            // The connection holds a sender, so the only error is that this receiver has lagged.
            let Ok(text) = errors.recv().await else { continue };
            let unanswered = if text.contains("Violation for Subscription") {
                // The client subscribes to its inbox once, so it will never receive an acknowledgement.
                MAX_UNANSWERED
            } else if text.contains(&format!("Violation for Publish to \"{subject}\"")) {
                1
            } else {
                continue;
            };
            self.unanswered.fetch_add(unanswered, Relaxed);
            return PublishError::transient(text);
        }
    }

    fn failure(&self, error: &RequestError, subject: &str) -> PublishError {
        match error.kind() {
            RequestErrorKind::NoResponders => PublishError::transient(format!(
                "no_stream: no available JetStream stream captures the subject {subject}"
            )),
            RequestErrorKind::MaxPayloadExceeded => PublishError::permanent(format!(
                "max_payload_exceeded: the server accepts at most {} bytes",
                self.client.max_payload()
            )),
            RequestErrorKind::InvalidSubject => PublishError::config(error),
            RequestErrorKind::TimedOut => {
                self.unanswered.fetch_add(1, Relaxed);
                PublishError::transient(format!("no acknowledgement on the subject {subject}"))
            }
            RequestErrorKind::Other => {
                PublishError::transient("the connection closed before the acknowledgement")
            }
        }
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Ack {
    stream: String,
    seq: u64,
    /// The stream already has a message with this id, at `seq`.
    duplicate: bool,
    error: Option<AckError>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct AckError {
    code: u16,
    err_code: u64,
    description: String,
}

/// Parses a response. Any subscriber of the subject can respond, so only a stream's name and a
/// sequence prove storage.
fn acknowledged(response: &[u8], subject: &str) -> Result<Ack, PublishError> {
    let mut ack: Ack = serde_json::from_slice(response).unwrap_or_default();
    let Some(AckError { code, err_code, description }) = ack.error.take() else {
        if ack.stream.is_empty() || ack.seq == 0 {
            let reason = format!("no_stream: the response on {subject} is not from JetStream");
            return Err(PublishError::transient(reason));
        }
        return Ok(ack);
    };
    let reason = format!("JetStream error {err_code}: {description}");
    Err(match code {
        _ if TOO_LARGE.contains(&err_code) => PublishError::permanent(reason),
        429 => PublishError::throttled(reason),
        _other => PublishError::transient(reason),
    })
}
