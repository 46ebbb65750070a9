//! The RabbitMQ adapter: mandatory, persistent messages with publisher confirms.
//!
//! A channel carries one message at a time. RabbitMQ returns an unroutable message and then confirms it, and the client
//! library attaches a return to the next confirm of its channel. With several messages in flight, an unroutable one could
//! appear to be delivered. Separate channels also confine a channel error to the message that caused it. The server
//! limits the number of channels, so a message may wait for one.
//!
//! The library cannot reuse the number of a channel that the server has closed. Such a channel therefore counts against the
//! limit permanently, and the connection is replaced when most are lost.

use std::net::Shutdown;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::model::sink_spec::SinkSpecError;
use ankusa_actors::model::sink_spec::broker::{Address, ExchangeType, RabbitMqSpec};
use ankusa_actors::ports::lock;
use async_compat::Compat;
use async_trait::async_trait;
use lapin::options::{BasicPublishOptions, ConfirmSelectOptions, ExchangeDeclareOptions};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::uri::AMQPUri;
use lapin::{
    AsyncTcpStream, BasicProperties, Channel, Confirmation, ConnectionProperties, ErrorKind,
    ExchangeKind,
};
use socket2::{SockRef, Socket};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::broker::{
    BrokerAdapter, BrokerClient, BrokerNetwork, Message, PublishError, Published, deferred,
};

/// The heartbeat timeout of a URL that sets none, in seconds. The server's default takes minutes to detect a lost host.
const HEARTBEAT_S: u16 = 20;

/// The wait for the server's response to a close.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

/// The name of the default exchange in permissions and in the management API. In the protocol it is empty.
const DEFAULT_EXCHANGE: &str = "amq.default";

const PERSISTENT: u8 = 2;
const REPLY_SUCCESS: u16 = 200;
const NOT_FOUND: u16 = 404;
const PRECONDITION_FAILED: u16 = 406;

struct RabbitMqAdapter {
    uri: AMQPUri,
    addresses: Vec<Address>,
    exchange: Exchange,
    network: BrokerNetwork,
}

#[derive(Clone)]
struct Exchange {
    name: ShortString,
    kind: ExchangeKind,
    /// Set when a publish has found it missing. Only then is it declared, so an existing one may have any arguments, and
    /// needs no `configure` permission, which some versions require even for a passive declare.
    is_missing: Arc<AtomicBool>,
}

pub(super) fn adapter(
    spec: &RabbitMqSpec,
    addresses: Vec<Address>,
    network: BrokerNetwork,
) -> Result<impl BrokerAdapter + use<>, SinkSpecError> {
    // The parser's error may quote the password.
    let mut uri: AMQPUri = spec.url.expose().parse().map_err(|_| {
        SinkSpecError::new("url", "has an invalid user, password, virtual host or query parameter")
    })?;
    // A trailing slash means the default virtual host to most clients.
    if uri.vhost.is_empty() {
        uri.vhost.push('/');
    }
    uri.query.heartbeat.get_or_insert(HEARTBEAT_S);

    let short = |key: &str, text: &str| {
        ShortString::try_new(text)
            .map_err(|_| SinkSpecError::new(key, "has a name above 255 bytes"))
    };
    short("url", &uri.vhost)?;

    let kind = match spec.exchange_type {
        ExchangeType::Topic => ExchangeKind::Topic,
        ExchangeType::Direct => ExchangeKind::Direct,
        ExchangeType::Fanout => ExchangeKind::Fanout,
        ExchangeType::Headers => ExchangeKind::Headers,
    };
    let name = if spec.exchange == DEFAULT_EXCHANGE { "" } else { &spec.exchange };
    let exchange = Exchange { name: short("exchange", name)?, kind, is_missing: Arc::default() };
    Ok(RabbitMqAdapter { uri, addresses, exchange, network })
}

#[async_trait]
impl BrokerAdapter for RabbitMqAdapter {
    async fn connect(&self) -> Result<Box<dyn BrokerClient>, PublishError> {
        let address = self.addresses.first().ok_or(PublishError::config("url has no host"))?;
        let failed = |reason: String| {
            PublishError::transient(format!("cannot connect to {address}: {reason}"))
        };

        let tcp = self.network.tcp(address).await?;
        let socket =
            SocketGuard::of(SockRef::from(&tcp)).map_err(|error| failed(error.to_string()))?;
        let mut stream = AsyncTcpStream::Plain(Compat::new(tcp));
        if let Some(config) = self.network.tls_config().await {
            let secured = stream.into_rustls(&config.into(), &address.host).await;
            stream = secured.map_err(|error| failed(format!("TLS handshake failed: {error}")))?;
        }

        // The library gets this one stream, so it can neither resolve the host again nor reconnect.
        let stream = Mutex::new(Some(stream));
        let connect = move |_, _| {
            let closed = || std::io::Error::from(std::io::ErrorKind::NotConnected).into();
            std::future::ready(lock(&stream).take().ok_or_else(closed))
        };
        let runtime =
            lapin::runtime::default_runtime().map_err(|error| failed(describe(&error)))?;
        let properties = ConnectionProperties::default().with_connection_name("ankusa".into());
        let amqp = lapin::Connection::connector(self.uri.clone(), runtime, connect, properties);
        let amqp = amqp.await.map_err(|error| failed(describe(&error)))?;

        let exchange = self.exchange.clone();
        let channels = Semaphore::new(amqp.configuration().channel_max().into());
        Ok(Box::new(RabbitMqClient {
            amqp,
            socket,
            exchange,
            channels,
            lost: AtomicUsize::new(0),
            is_first: tokio::sync::Mutex::new(true),
            idle: Mutex::default(),
        }))
    }
}

/// A second handle of the connection's socket. It resets the connection at the latest when it is dropped, so that neither
/// the library nor the kernel sends an abandoned message later.
struct SocketGuard(Mutex<Option<Socket>>);

impl SocketGuard {
    fn of(socket: SockRef<'_>) -> std::io::Result<Self> {
        socket.set_linger(Some(Duration::ZERO))?;
        Ok(Self(Mutex::new(Some(socket.try_clone()?))))
    }

    fn reset(&self) {
        if let Some(socket) = lock(&self.0).take() {
            // Fails only if the connection has ended already.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

impl Drop for SocketGuard {
    fn drop(&mut self) {
        self.reset();
    }
}

struct RabbitMqClient {
    amqp: lapin::Connection,
    socket: SocketGuard,
    exchange: Exchange,
    /// One permit for each channel that the negotiated `channel_max` allows.
    channels: Semaphore,
    /// The number of channels that an error has closed.
    lost: AtomicUsize,
    /// Locked by the first message, which is sent alone so that a missing exchange costs only one channel.
    is_first: tokio::sync::Mutex<bool>,
    /// The channels without a message in flight.
    idle: Mutex<Vec<Channel>>,
}

#[async_trait]
impl BrokerClient for RabbitMqClient {
    async fn publish(&self, message: &Message) -> Published {
        if self.amqp.status().blocked() {
            return Err(PublishError::throttled("blocked: the broker has a memory or disk alarm"));
        }
        let key = &message.destination;
        let routing_key = ShortString::try_new(key).map_err(PublishError::config)?;

        // Only the first message keeps the lock. The others release it as soon as they get it.
        let is_first = self.is_first.lock().await;
        let first_lock = if *is_first {
            Some(is_first)
        } else {
            drop(is_first);
            None
        };

        let mut confirmation = self.send(routing_key.clone(), message).await;
        if confirmation.as_ref().is_err_and(|error| reply_code(error) == Some(NOT_FOUND)) {
            // The next use of a channel declares the exchange.
            self.exchange.is_missing.store(true, Ordering::Relaxed);
            confirmation = self.send(routing_key, message).await;
        }
        if let Some(mut is_first) = first_lock {
            *is_first = false;
        }

        match confirmation {
            Ok(confirmation) => confirmed(&confirmation, &self.exchange.name, key),
            Err(error) => Err(self.failure(&error)),
        }
    }

    fn is_closed(&self) -> bool {
        // A connection that has lost too many channels first finishes the messages in flight.
        let unused = self.channels.available_permits() + self.lost.load(Ordering::Relaxed);
        let is_idle = unused >= usize::from(self.amqp.configuration().channel_max());
        !self.amqp.status().connected() || (self.channels.is_closed() && is_idle)
    }

    async fn close(&self) {
        // An orderly close only spares the broker a warning in its log.
        let _ = timeout(CLOSE_TIMEOUT, self.amqp.close(REPLY_SUCCESS, "closing".into())).await;
        self.socket.reset();
    }
}

impl RabbitMqClient {
    async fn send(&self, key: ShortString, message: &Message) -> lapin::Result<Confirmation> {
        let permit = self.channels.acquire().await.map_err(|_| ErrorKind::ChannelsLimitReached)?;
        let sent = self.send_on_channel(key, message).await;
        if sent.is_err() {
            // The channel is lost, and its number cannot be used again.
            permit.forget();
            let lost = self.lost.fetch_add(1, Ordering::Relaxed) + 1;
            if lost > usize::from(self.amqp.configuration().channel_max() / 2) {
                self.channels.close();
            }
        }
        sent
    }

    async fn send_on_channel(
        &self,
        key: ShortString,
        message: &Message,
    ) -> lapin::Result<Confirmation> {
        let mut headers = FieldTable::default();
        for (name, value) in &message.metadata {
            headers.insert((*name).into(), AMQPValue::LongString(value.as_str().into()));
        }
        let properties = BasicProperties::default()
            .with_delivery_mode(PERSISTENT)
            .with_message_id(message.id.as_str().into())
            .with_content_type("application/json".into())
            .with_headers(headers);
        let options = BasicPublishOptions { mandatory: true, immediate: false };

        let channel = self.channel().await?;
        let exchange = self.exchange.name.clone();
        let confirm = channel.basic_publish(exchange, key, options, &message.body, properties);
        // The first wait is for the send, and the second for the broker's confirm.
        let confirmation = confirm.await?.await?;
        lock(&self.idle).push(channel);
        Ok(confirmation)
    }

    /// Returns an idle channel or a new one, after declaring a missing exchange. The caller holds a permit.
    async fn channel(&self) -> lapin::Result<Channel> {
        let idle = lock(&self.idle).pop();
        let channel = match idle {
            Some(channel) => channel,
            None => {
                let channel = self.amqp.create_channel().await?;
                channel.confirm_select(ConfirmSelectOptions::default()).await?;
                channel
            }
        };

        let Exchange { name, kind, is_missing } = &self.exchange;
        if is_missing.swap(false, Ordering::Relaxed) {
            let options = ExchangeDeclareOptions { durable: true, ..Default::default() };
            channel
                .exchange_declare(name.clone(), kind.clone(), options, FieldTable::default())
                .await?;
        }
        Ok(channel)
    }

    fn failure(&self, error: &lapin::Error) -> PublishError {
        if self.is_closed() {
            self.socket.reset();
        }
        if self.channels.is_closed() && matches!(error.kind(), ErrorKind::ChannelsLimitReached) {
            return deferred("the connection has lost too many channels and is being replaced");
        }

        let reason = describe(error);
        if reply_code(error) == Some(PRECONDITION_FAILED) && reason.contains("message size") {
            PublishError::permanent(reason)
        } else {
            PublishError::transient(reason)
        }
    }
}

/// Interprets the broker's confirm. An ack that carries the returned message means that no queue has stored it.
fn confirmed(confirmation: &Confirmation, exchange: &ShortString, key: &str) -> Published {
    let reason = match confirmation {
        Confirmation::Ack(None) => return Ok(()),
        Confirmation::Ack(Some(_)) if exchange.as_str().is_empty() => format!(
            "unroutable: no queue is named {key}; with the default exchange, set routing_key to the queue's name"
        ),
        Confirmation::Ack(Some(_)) => format!(
            "unroutable: no queue is bound to the exchange {exchange} for the routing key {key}"
        ),
        Confirmation::Nack(_) | Confirmation::NotRequested => {
            format!("nack: a queue for the routing key {key} is full or unavailable")
        }
    };
    Err(PublishError::transient(reason))
}

fn reply_code(error: &lapin::Error) -> Option<u16> {
    let ErrorKind::ProtocolError(reply) = error.kind() else { return None };
    Some(reply.get_id())
}

/// Returns the broker's own text, if the error has one.
fn describe(error: &lapin::Error) -> String {
    let ErrorKind::ProtocolError(reply) = error.kind() else { return error.to_string() };
    reply.get_message().to_string()
}
