//! Google Pub/Sub: a strict fake, or Google's emulator.
//!
//! The emulator is only available with the Google Cloud CLI, and has no authentication or quotas, so the fake is the
//! default. Both keep messages in memory, so a kill is an outage: a relay in front of them stops.

mod fake;

use std::path::Path;
use std::process::Command;

use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::{Client, Method};
use serde_json::{Value, json};
use tempfile::TempDir;

pub use self::fake::{Fake, FakeState};
use crate::sqs::text;
use crate::{Broker, Message, Process, Relay, Result, free_port};

/// The program in the package `google-cloud-cli-pubsub-emulator`.
const EMULATOR: &str =
    "/usr/lib/google-cloud-sdk/platform/pubsub-emulator/bin/cloud-pubsub-emulator";

const TOPIC: &str = "projects/test-project/topics/hooks";
const SUBSCRIPTION: &str = "projects/test-project/subscriptions/hooks";

/// One topic.
pub struct PubSub {
    server: Server,
    relay: Relay,
}

enum Server {
    Fake(Fake),
    Emulator(Box<Emulator>),
}

struct Emulator {
    _process: Process,
    port: u16,
    client: Client,
    _dir: TempDir,
}

impl PubSub {
    /// Starts the fake.
    ///
    /// # Errors
    /// No port is free.
    pub async fn start() -> Result<Self> {
        let fake = Fake::start().await?;
        Ok(Self { relay: Relay::start(fake.port(), None).await?, server: Server::Fake(fake) })
    }

    /// Starts Google's emulator. Returns `None` if it is not installed.
    ///
    /// # Errors
    /// It does not start.
    pub async fn start_emulator() -> Result<Option<Self>> {
        if !Path::new(EMULATOR).exists() {
            return Ok(None);
        }
        let (dir, port) = (TempDir::new()?, free_port());
        let mut command = Command::new(EMULATOR);
        command.args(["--host=127.0.0.1", &format!("--port={port}")]);
        command.env("JAVA_OPTS", "-Xmx256m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC");
        let mut process = Process::start(command, dir.path().join("log"))?;
        process.wait_for_port(port).await?;
        let client = Client::builder().no_proxy().build()?;
        let emulator = Box::new(Emulator { _process: process, port, client, _dir: dir });
        emulator.call(Method::PUT, TOPIC, json!({})).await?;
        let subscription = json!({"topic": TOPIC, "enableMessageOrdering": true});
        emulator.call(Method::PUT, SUBSCRIPTION, subscription).await?;
        Ok(Some(Self {
            relay: Relay::start(port, None).await?,
            server: Server::Emulator(emulator),
        }))
    }

    pub fn fake(&self) -> Option<&Fake> {
        match &self.server {
            Server::Fake(fake) => Some(fake),
            Server::Emulator(_) => None,
        }
    }

    /// The relay that sinks connect to.
    pub fn relay(&self) -> &Relay {
        &self.relay
    }

    fn sink_to(&self, topic: &str) -> Value {
        json!({
            "type": "google_pubsub", "project": "test-project", "topic": topic, "auth": "none",
            "endpoint": format!("http://127.0.0.1:{}", self.relay.port()),
        })
    }
}

impl Emulator {
    async fn call(&self, method: Method, path: &str, body: Value) -> Result<Value> {
        let url = format!("http://127.0.0.1:{}/v1/{path}", self.port);
        let request = self.client.request(method, url).header("content-type", "application/json");
        Ok(serde_json::from_str(&text(request.body(body.to_string())).await?)?)
    }

    async fn pull(&self) -> Result<Vec<Value>> {
        let query = json!({"returnImmediately": true, "maxMessages": 1000});
        let page = self.call(Method::POST, &format!("{SUBSCRIPTION}:pull"), query).await?;
        let Some(page) = page["receivedMessages"].as_array() else { return Ok(Vec::new()) };
        let ids: Vec<&Value> = page.iter().map(|it| &it["ackId"]).collect();
        let path = format!("{SUBSCRIPTION}:acknowledge");
        self.call(Method::POST, &path, json!({"ackIds": ids})).await?;
        Ok(page.iter().map(|it| it["message"].clone()).collect())
    }
}

fn message(published: &Value) -> Result<Message> {
    let attributes = published["attributes"].as_object().into_iter().flatten();
    let metadata =
        attributes.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())));
    Ok(Message {
        payload: STANDARD.decode(published["data"].as_str().unwrap_or_default())?,
        metadata: metadata.collect(),
        key: published["orderingKey"].as_str().map(str::to_owned),
    })
}

#[async_trait]
impl Broker for PubSub {
    fn sink(&self) -> Value {
        self.sink_to("hooks")
    }

    fn sink_without_destination(&self) -> Value {
        self.sink_to("missing")
    }

    async fn kill(&mut self) -> Result<()> {
        self.relay.stop().await;
        Ok(())
    }

    async fn restart(&mut self) -> Result<()> {
        self.relay.listen().await
    }

    async fn pause(&mut self) -> Result<()> {
        self.relay.pause();
        Ok(())
    }

    async fn resume(&mut self) -> Result<()> {
        self.relay.release();
        Ok(())
    }

    async fn receive(&mut self) -> Result<Vec<Message>> {
        let published = match &self.server {
            Server::Fake(fake) => std::mem::take(&mut fake.state().messages),
            Server::Emulator(emulator) => emulator.pull().await?,
        };
        published.iter().map(message).collect()
    }
}
