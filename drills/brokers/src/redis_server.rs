//! A Redis server. The destination is a channel, so the consumer is a subscriber.

use std::path::PathBuf;

use async_trait::async_trait;
use futures_util::{FutureExt, StreamExt};
use redis::aio::{PubSubSink, PubSubStream};
use redis::{AsyncConnectionConfig, Client, FromRedisValue};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{Broker, Message, PATIENCE, Process, Result, free_port, program, wait_for};

/// The user of the test's own connections, which no option restricts.
const ADMIN: &str = "test-admin";

#[derive(Clone, Debug, Default)]
pub struct RedisOptions {
    /// Requires this password. It must be valid in a URL without escapes.
    pub password: Option<String>,
    /// Disables the default user, and creates one with this name, `password` and these ACL rules, such as
    /// `&hooks +publish`.
    pub user: Option<(String, String)>,
    pub tls: Option<RedisTls>,
    /// Enables cluster mode, with the cluster's bus on this port.
    pub cluster_port: Option<u16>,
}

/// The PEM files of a server whose certificate is valid for `localhost`.
#[derive(Clone, Debug)]
pub struct RedisTls {
    pub ca_file: PathBuf,
    pub cert_file: PathBuf,
    pub key_file: PathBuf,
    /// Requires a client certificate from the same authority.
    pub verifies_clients: bool,
}

/// Keys survive a kill, because every write is synced. Published messages do not.
pub struct Redis {
    process: Process,
    options: RedisOptions,
    /// The port in [`Redis::url`].
    port: u16,
    /// A plain port, for the test's own connections.
    admin_port: u16,
    subscriber: Option<(PubSubSink, PubSubStream)>,
    received: Vec<Message>,
    _directory: TempDir,
}

impl Redis {
    /// The channel that has a subscriber.
    pub const CHANNEL: &str = "hooks";

    /// Starts a server without authentication or TLS.
    ///
    /// # Errors
    /// The server does not start.
    pub async fn start() -> Result<Self> {
        Self::start_with(RedisOptions::default()).await
    }

    /// # Errors
    /// The server does not start.
    pub async fn start_with(options: RedisOptions) -> Result<Self> {
        let directory = tempfile::Builder::new().prefix("redis").tempdir()?;
        let admin_port = free_port();
        let port = if options.tls.is_some() { free_port() } else { admin_port };
        let mut lines = vec![
            format!("bind 127.0.0.1\nport {admin_port}\ndir {:?}", directory.path()),
            "save \"\"\nappendonly yes\nappendfsync always\nrepl-diskless-sync-delay 0".to_owned(),
            // A subscriber that falls behind must not be disconnected.
            "client-output-buffer-limit pubsub 0 0 0".to_owned(),
            format!("user {ADMIN} on >{ADMIN} ~* &* +@all"),
        ];
        lines.extend(
            options.cluster_port.map(|port| format!("cluster-enabled yes\ncluster-port {port}")),
        );
        let password = options.password.as_ref().map_or("nopass".to_owned(), |it| format!(">{it}"));
        lines.push(match &options.user {
            Some((name, rules)) => format!("user default off\nuser {name} on {password} {rules}"),
            None => format!("user default on {password} ~* &* +@all"),
        });
        if let Some(RedisTls { ca_file, cert_file, key_file, verifies_clients }) = &options.tls {
            let verifies = if *verifies_clients { "yes" } else { "no" };
            lines.push(format!(
                "tls-port {port}\ntls-ca-cert-file {ca_file:?}\ntls-cert-file {cert_file:?}\n\
                 tls-key-file {key_file:?}\ntls-auth-clients {verifies}"
            ));
        }
        let config = directory.path().join("redis.conf");
        std::fs::write(&config, lines.join("\n") + "\n")?;
        let mut command = program("redis-server");
        command.arg(config);
        let mut redis = Self {
            process: Process::start(command, directory.path().join("redis.log"))?,
            options,
            port,
            admin_port,
            subscriber: None,
            received: Vec::new(),
            _directory: directory,
        };
        redis.subscribe().await?;
        Ok(redis)
    }

    /// The URL for a node, with the credentials of the options.
    pub fn url(&self) -> String {
        let RedisOptions { password, user, tls, .. } = &self.options;
        let user = user.as_ref().map_or("", |(name, _)| name);
        let credentials = password.as_ref().map(|it| format!("{user}:{it}@")).unwrap_or_default();
        let (scheme, host) =
            if tls.is_some() { ("rediss", "localhost") } else { ("redis", "127.0.0.1") };
        format!("{scheme}://{credentials}{host}:{}", self.port)
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Runs a command with every permission, such as `["HGET", "key", "field"]`.
    ///
    /// # Errors
    /// The server is down or rejects the command.
    pub async fn command<T: FromRedisValue>(&self, words: &[&str]) -> Result<T> {
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(Some(PATIENCE))
            .set_response_timeout(Some(PATIENCE));
        let client = self.admin()?;
        let mut connection = client.get_multiplexed_async_connection_with_config(&config).await?;
        Ok(redis::Cmd::new().arg(words).query_async(&mut connection).await?)
    }

    /// Makes this server a replica of `primary`, and waits until it has the primary's keys and receives its writes.
    ///
    /// # Errors
    /// The replication does not start.
    pub async fn replicate(&self, primary: &Self) -> Result<()> {
        self.command::<()>(&["REPLICAOF", "127.0.0.1", &primary.port.to_string()]).await?;
        wait_for("the replica", || async move {
            let ours: String = self.command(&["INFO", "replication"]).await?;
            let theirs: String = primary.command(&["INFO", "replication"]).await?;
            let is_up = ours.contains("master_link_status:up") && theirs.contains("state=online");
            if is_up { Ok(()) } else { Err(ours.into()) }
        })
        .await
    }

    /// Disconnects the subscriber.
    ///
    /// # Errors
    /// The server is down.
    pub async fn unsubscribe(&mut self) -> Result<()> {
        self.drain();
        let Some((mut sink, _messages)) = self.subscriber.take() else { return Ok(()) };
        Ok(sink.unsubscribe(Self::CHANNEL).await?)
    }

    fn admin(&self) -> Result<Client> {
        Ok(Client::open(format!("redis://{ADMIN}:{ADMIN}@127.0.0.1:{}", self.admin_port))?)
    }

    async fn subscribe(&mut self) -> Result<()> {
        self.process.wait_for_port(self.admin_port).await?;
        let mut subscriber = self.admin()?.get_async_pubsub().await?;
        subscriber.subscribe(Self::CHANNEL).await?;
        self.drain();
        self.subscriber = Some(subscriber.split());
        let client = &self.admin()?;
        wait_for("Redis to load its keys", || async move {
            let mut connection = client.get_multiplexed_async_connection().await?;
            Ok(redis::cmd("DBSIZE").exec_async(&mut connection).await?)
        })
        .await
    }

    fn drain(&mut self) {
        let Some((_, stream)) = &mut self.subscriber else { return };
        while let Some(Some(message)) = tokio::task::unconstrained(stream.next()).now_or_never() {
            let payload = message.get_payload_bytes().to_vec();
            self.received.push(Message { payload, ..Message::default() });
        }
    }

    fn sink_to(&self, channel: &str) -> Value {
        let mut sink = json!({"type": "redis", "url": self.url(), "channel": channel});
        if let Some(tls) = &self.options.tls {
            sink["tls"] = json!({"ca_file": tls.ca_file});
        }
        sink
    }
}

#[async_trait]
impl Broker for Redis {
    fn sink(&self) -> Value {
        self.sink_to(Self::CHANNEL)
    }

    fn sink_without_destination(&self) -> Value {
        self.sink_to("no-subscribers")
    }

    fn is_durable(&self) -> bool {
        false
    }

    async fn kill(&mut self) -> Result<()> {
        self.process.kill();
        Ok(())
    }

    async fn restart(&mut self) -> Result<()> {
        self.process.restart()?;
        self.subscribe().await
    }

    async fn pause(&mut self) -> Result<()> {
        self.process.pause()
    }

    async fn resume(&mut self) -> Result<()> {
        self.process.resume()
    }

    async fn receive(&mut self) -> Result<Vec<Message>> {
        // Lets the subscriber's task read its socket.
        tokio::task::yield_now().await;
        self.drain();
        Ok(std::mem::take(&mut self.received))
    }
}
