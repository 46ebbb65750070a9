//! SQS, simulated by moto. It keeps messages in memory, so a kill is an outage: a relay in front of it stops.

use std::process::Command;

use async_trait::async_trait;
use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{Broker, Message, Process, Relay, Result, cache_dir, free_port};

/// One queue.
pub struct Sqs {
    process: Process,
    port: u16,
    relay: Relay,
    client: Client,
    queue: &'static str,
    _dir: TempDir,
}

impl Sqs {
    /// Starts moto with a standard queue.
    ///
    /// # Errors
    /// moto is not installed or does not start.
    pub async fn start() -> Result<Self> {
        let (dir, port) = (TempDir::new()?, free_port());
        let mut command = Command::new(cache_dir().join("python/bin/moto_server"));
        command.args(["-H", "127.0.0.1", "-p", &port.to_string()]);
        let mut process = Process::start(command, dir.path().join("log"))?;
        process.wait_for_port(port).await?;
        let (relay, client) =
            (Relay::start(port, None).await?, Client::builder().no_proxy().build()?);
        let mut sqs = Self { process, port, relay, client, queue: "", _dir: dir };
        sqs.use_queue("hooks").await?;
        Ok(sqs)
    }

    /// Creates a queue and makes it the destination. A name that ends with `.fifo` creates a FIFO queue.
    ///
    /// # Errors
    /// moto rejects the name.
    pub async fn use_queue(&mut self, name: &'static str) -> Result<()> {
        let attributes =
            if name.ends_with(".fifo") { json!({"FifoQueue": "true"}) } else { json!({}) };
        self.call("CreateQueue", json!({"QueueName": name, "Attributes": attributes})).await?;
        self.queue = name;
        Ok(())
    }

    /// moto's own port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The relay that sinks connect to.
    pub fn relay(&self) -> &Relay {
        &self.relay
    }

    /// Creates an IAM user who may perform `action`, and returns the keys of a sink for that user.
    ///
    /// # Errors
    /// moto rejects a request.
    pub async fn user(&self, name: &str, action: &str) -> Result<Value> {
        let iam = async |form: String| {
            let request = self.request("iam", "application/x-www-form-urlencoded");
            text(request.body(format!("Version=2010-05-08&UserName={name}&Action={form}"))).await
        };
        let statement = json!({"Effect": "Allow", "Action": action, "Resource": "*"});
        let policy = json!({"Version": "2012-10-17", "Statement": [statement]});
        iam("CreateUser".to_owned()).await?;
        iam(format!("PutUserPolicy&PolicyName=sink&PolicyDocument={policy}")).await?;
        let keys = iam("CreateAccessKey".to_owned()).await?;
        let field = |tag: &str| keys.split(&format!("<{tag}>")).nth(1)?.split('<').next();
        Ok(
            json!({"access_key_id": field("AccessKeyId"), "secret_access_key": field("SecretAccessKey")}),
        )
    }

    /// Turns the check of signatures and permissions on or off. Only sinks work while it is on.
    ///
    /// # Errors
    /// moto rejects the request.
    pub async fn authenticate(&self, is_on: bool) -> Result<()> {
        let url = format!("http://127.0.0.1:{}/moto-api/reset-auth", self.port);
        let request = self.client.post(url).header("content-type", "text/plain");
        text(request.body(if is_on { "0" } else { "inf" })).await.map(drop)
    }

    /// moto selects the service by the credential scope.
    fn request(&self, service: &str, content_type: &str) -> RequestBuilder {
        let scope = format!("test/20260101/us-east-1/{service}/aws4_request");
        let authorization =
            format!("AWS4-HMAC-SHA256 Credential={scope}, SignedHeaders=host, Signature=0");
        let request = self.client.post(format!("http://127.0.0.1:{}/", self.port));
        request.header("authorization", authorization).header("content-type", content_type)
    }

    async fn call(&self, action: &str, body: Value) -> Result<Value> {
        let request = self.request("sqs", "application/x-amz-json-1.0");
        let request = request.header("x-amz-target", format!("AmazonSQS.{action}"));
        Ok(serde_json::from_str(&text(request.body(body.to_string())).await?)?)
    }

    fn queue_url(&self, queue: &str) -> String {
        format!("http://127.0.0.1:{}/123456789012/{queue}", self.relay.port())
    }

    fn sink_to(&self, queue: &str) -> Value {
        json!({
            "type": "sqs", "queue_url": self.queue_url(queue), "region": "us-east-1",
            "endpoint": format!("http://127.0.0.1:{}", self.relay.port()),
            "access_key_id": "test", "secret_access_key": "test",
        })
    }
}

/// Sends a request, and returns the body of a successful response.
pub(crate) async fn text(request: RequestBuilder) -> Result<String> {
    let response = request.send().await?;
    let (status, body) = (response.status(), response.text().await?);
    if status.is_success() { Ok(body) } else { Err(format!("{status}: {body}").into()) }
}

/// The metadata has the attributes, and on a FIFO queue also `MessageDeduplicationId`.
fn message(received: &Value) -> Message {
    let owned = |value: &Value| value.as_str().map(str::to_owned);
    let attributes = received["MessageAttributes"].as_object().into_iter().flatten();
    let attributes = attributes.map(|(name, value)| (name.as_str(), &value["StringValue"]));
    let name = "MessageDeduplicationId";
    let metadata = attributes.chain([(name, &received["Attributes"][name])]);
    Message {
        payload: owned(&received["Body"]).unwrap_or_default().into_bytes(),
        metadata: metadata
            .filter_map(|(name, value)| Some((name.to_owned(), owned(value)?)))
            .collect(),
        key: owned(&received["Attributes"]["MessageGroupId"]),
    }
}

#[async_trait]
impl Broker for Sqs {
    fn sink(&self) -> Value {
        self.sink_to(self.queue)
    }

    fn sink_without_destination(&self) -> Value {
        self.sink_to("missing")
    }

    async fn kill(&mut self) -> Result<()> {
        self.relay.stop().await;
        Ok(())
    }

    async fn restart(&mut self) -> Result<()> {
        self.process.resume()?;
        self.relay.listen().await
    }

    async fn pause(&mut self) -> Result<()> {
        self.process.pause()
    }

    async fn resume(&mut self) -> Result<()> {
        self.process.resume()
    }

    async fn receive(&mut self) -> Result<Vec<Message>> {
        let (url, mut received) = (self.queue_url(self.queue), Vec::new());
        let query = json!({
            "QueueUrl": url, "MaxNumberOfMessages": 10, "WaitTimeSeconds": 0,
            "MessageAttributeNames": ["All"], "MessageSystemAttributeNames": ["All"],
        });
        // Bounded, because a node can publish faster than moto serves a consumer.
        for _ in 0..20 {
            let page = self.call("ReceiveMessage", query.clone()).await?;
            let Some(page) = page["Messages"].as_array().filter(|page| !page.is_empty()) else {
                break;
            };
            received.extend(page.iter().map(message));
            let entry =
                |it: &Value| json!({"Id": it["MessageId"], "ReceiptHandle": it["ReceiptHandle"]});
            let entries: Vec<Value> = page.iter().map(entry).collect();
            self.call("DeleteMessageBatch", json!({"QueueUrl": url, "Entries": entries})).await?;
        }
        Ok(received)
    }
}
