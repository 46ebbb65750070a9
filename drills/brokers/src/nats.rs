//! `nats-server` with JetStream and one stream in file storage.

use std::fs;

use async_nats::ConnectOptions;
use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, pull};
use async_nats::jetstream::{self, Context, stream};
use async_trait::async_trait;
use futures_util::StreamExt;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{Broker, Message, Process, Result, free_port, program, wait_for};

const STREAM: &str = "hooks";

/// The stream's limit on one message, in bytes. It is below the server's `max_payload`.
const MAX_MESSAGE_BYTES: i32 = 512 << 10;

/// The stream captures `hooks.>`.
pub struct Nats {
    process: Process,
    port: u16,
    login: ConnectOptions,
    next_sequence: u64,
    _dir: TempDir,
}

impl Nats {
    /// Starts a server without TLS or authentication.
    ///
    /// # Errors
    /// The server is not installed or does not start.
    pub async fn start() -> Result<Self> {
        Self::start_with("", ConnectOptions::new()).await
    }

    /// Appends `config` to the server's configuration. The consumer connects with `login`.
    ///
    /// # Errors
    /// As [`Nats::start`].
    pub async fn start_with(config: &str, login: ConnectOptions) -> Result<Self> {
        let (dir, port) = (TempDir::new()?, free_port());
        let (file, store) = (dir.path().join("nats.conf"), dir.path().join("store"));
        let base = format!("listen: 127.0.0.1:{port}\njetstream {{ store_dir: {store:?} }}");
        fs::write(&file, format!("{base}\n{config}\n"))?;
        let mut command = program("nats-server");
        command.arg("--config").arg(file);
        let mut process = Process::start(command, dir.path().join("log"))?;
        process.wait_for_port(port).await?;
        let nats = Self { process, port, login, next_sequence: 1, _dir: dir };
        let stream = stream::Config {
            name: STREAM.to_owned(),
            subjects: vec!["hooks.>".to_owned()],
            storage: stream::StorageType::File,
            max_message_size: MAX_MESSAGE_BYTES,
            ..stream::Config::default()
        };
        let create = || async { Ok(nats.connect().await?.create_stream(stream.clone()).await?) };
        wait_for("JetStream", create).await?;
        Ok(nats)
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    async fn connect(&self) -> Result<Context> {
        let address = format!("nats://localhost:{}", self.port);
        Ok(jetstream::new(self.login.clone().connect(address).await?))
    }

    fn sink_to(&self, subject: &str) -> Value {
        let servers = [format!("nats://127.0.0.1:{}", self.port)];
        json!({"type": "nats", "servers": servers, "subject": subject})
    }
}

#[async_trait]
impl Broker for Nats {
    fn sink(&self) -> Value {
        self.sink_to("hooks.in")
    }

    fn sink_without_destination(&self) -> Value {
        self.sink_to("missing.in")
    }

    async fn kill(&mut self) -> Result<()> {
        self.process.kill();
        Ok(())
    }

    async fn restart(&mut self) -> Result<()> {
        self.process.restart()?;
        self.process.wait_for_port(self.port).await?;
        let nats = &*self;
        let find = || async { Ok(nats.connect().await?.get_stream(STREAM).await?) };
        wait_for("the stream", find).await.map(drop)
    }

    async fn pause(&mut self) -> Result<()> {
        self.process.pause()
    }

    async fn resume(&mut self) -> Result<()> {
        self.process.resume()
    }

    async fn receive(&mut self) -> Result<Vec<Message>> {
        let stream = self.connect().await?.get_stream(STREAM).await?;
        let (start_sequence, last) = (self.next_sequence, stream.cached_info().state.last_sequence);
        let mut received = Vec::new();
        if last < start_sequence {
            return Ok(received);
        }
        let config = pull::Config {
            deliver_policy: DeliverPolicy::ByStartSequence { start_sequence },
            ack_policy: AckPolicy::None,
            ..pull::Config::default()
        };
        let mut messages = stream.create_consumer(config).await?.messages().await?;
        let mut sequence = 0;
        while sequence < last {
            let message = messages.next().await.ok_or("the consumer ended")??;
            sequence = message.info()?.stream_sequence;
            let headers = message.headers.iter().flat_map(|headers| headers.iter());
            let metadata = headers.flat_map(|(name, values)| {
                values.iter().map(move |value| (name.to_string(), value.as_str().to_owned()))
            });
            received.push(Message {
                payload: message.payload.to_vec(),
                metadata: metadata.collect(),
                key: Some(message.subject.to_string()),
            });
        }
        self.next_sequence = sequence + 1;
        Ok(received)
    }
}
