//! A minimal SQS client for the node's pull port. It shares no code with the node's check of signatures.

use std::time::Duration;

use ankusa_drills_check::Digest;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use hyper::{Method, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sha2::Sha256;
use time::UtcDateTime;

use super::http::{Answer, Connection, NoAnswer};
use super::replays::now_ms;

/// The name of every pull sink.
pub(crate) const SINK: &str = "queue";

const ACCESS_KEY: &str = "drill";
const SECRET_KEY: &str = "a-token-known-to-every-consumer";

/// Messages per receive: the most that SQS allows.
const BATCH: usize = 10;

/// Response timeout, which exceeds the longest poll.
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns the section `pull`, with a token for every queue.
pub(crate) fn section(port: u16) -> Value {
    let token = json!({"name": ACCESS_KEY, "token": SECRET_KEY, "queues": ["*"]});
    json!({"ip": "127.0.0.1", "port": port, "tokens": [token]})
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// No response, or a 5xx. The request may have taken effect.
    #[error("the node is unavailable: {0}")]
    Unavailable(String),
    /// An error that a retry does not resolve, or an invalid response.
    #[error("{0}")]
    Permanent(String),
}

impl From<NoAnswer> for Failure {
    fn from(error: NoAnswer) -> Self {
        Self::Unavailable(error.to_string())
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Message {
    pub(crate) receipt_handle: String,
    pub(crate) body: String,
}

impl Message {
    /// Returns the hook's id and body. Invalid base64 gives a body that no client sent, which a checker reports.
    pub(crate) fn hook(&self) -> Result<(String, Vec<u8>), Failure> {
        #[derive(Deserialize)]
        struct QueueMessage {
            id: String,
            body_base64: String,
        }
        let QueueMessage { id, body_base64 } = parse(self.body.as_bytes())?;
        Ok((id, BASE64_STANDARD.decode(body_base64).unwrap_or_default()))
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Response {
    messages: Vec<Message>,
    failed: Vec<Value>,
}

/// A keep-alive connection to the queue of one source. It reconnects after an error.
pub(crate) struct Client {
    port: u16,
    queue_url: String,
    connection: Option<Connection>,
}

impl Client {
    pub(crate) fn new(port: u16, source: &str) -> Self {
        let queue_url = format!("http://127.0.0.1:{port}/{source}/{SINK}");
        Self { port, queue_url, connection: None }
    }

    pub(crate) fn disconnect(&mut self) {
        self.connection = None;
    }

    pub(crate) async fn receive(&mut self, wait_s: u64) -> Result<Vec<Message>, Failure> {
        let request = json!({"MaxNumberOfMessages": BATCH, "WaitTimeSeconds": wait_s});
        Ok(self.call("ReceiveMessage", request).await?.messages)
    }

    /// Deletes up to 100 messages in one request.
    pub(crate) async fn delete(&mut self, receipts: &[String]) -> Result<(), Failure> {
        if receipts.is_empty() {
            return Ok(());
        }
        let entries = receipts.iter().enumerate();
        let entries = entries.map(|(at, it)| json!({"Id": at.to_string(), "ReceiptHandle": it}));
        let request = json!({"Entries": entries.collect::<Vec<_>>()});
        match self.call("DeleteMessageBatch", request).await?.failed.first() {
            Some(entry) => Err(Failure::Permanent(format!("a delete failed: {entry}"))),
            None => Ok(()),
        }
    }

    async fn call(&mut self, operation: &str, mut request: Value) -> Result<Response, Failure> {
        request["QueueUrl"] = self.queue_url.as_str().into();
        let (target, request) = (format!("AmazonSQS.{operation}"), request.to_string());
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::to_port(self.port).await?,
        };
        let date = amz_date(now_ms());
        let authorization = authorization(&date, &target, request.as_bytes());
        let headers = [
            ("authorization", authorization.as_str()),
            ("x-amz-date", date.as_str()),
            ("x-amz-target", target.as_str()),
        ];
        let Answer { status, body } =
            connection.send(Method::POST, "/", &headers, Bytes::from(request), PATIENCE).await?;
        self.connection = Some(connection);
        if status == StatusCode::OK {
            return parse(&body);
        }
        let text = format!("{operation} returned {status}: {}", String::from_utf8_lossy(&body));
        Err(if status.is_server_error() {
            Failure::Unavailable(text)
        } else {
            Failure::Permanent(text)
        })
    }
}

pub(crate) fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(json)
        .map_err(|error| Failure::Permanent(format!("invalid JSON from the pull port: {error}")))
}

fn amz_date(unix_ms: u64) -> String {
    let time = UtcDateTime::from_unix_timestamp((unix_ms / 1_000).cast_signed());
    let time = time.unwrap_or(UtcDateTime::MAX);
    let ((year, month, day), (hour, minute, second)) = (time.to_calendar_date(), time.as_hms());
    format!("{year:04}{:02}{day:02}T{hour:02}{minute:02}{second:02}Z", u8::from(month))
}

/// Signs a POST to `/` with AWS Signature Version 4. [`Connection`] always sends the host `localhost`.
fn authorization(date: &str, target: &str, body: &[u8]) -> String {
    const SIGNED: &str = "host;x-amz-date;x-amz-target";
    let scope = format!("{}/local/sqs/aws4_request", date.get(..8).unwrap_or_default());
    let headers = format!("host:localhost\nx-amz-date:{date}\nx-amz-target:{target}\n");
    let request = format!("POST\n/\n\n{headers}\n{SIGNED}\n{}", Digest::of(body));
    let text = format!("AWS4-HMAC-SHA256\n{date}\n{scope}\n{}", Digest::of(request.as_bytes()));
    let secret = format!("AWS4{SECRET_KEY}").into_bytes();
    let key = scope.split('/').fold(secret, |key, part| hmac(&key, part).to_vec());
    let signature = Digest::from_bytes(hmac(&key, &text));
    format!(
        "AWS4-HMAC-SHA256 Credential={ACCESS_KEY}/{scope}, SignedHeaders={SIGNED}, Signature={signature}"
    )
}

fn hmac(key: &[u8], message: &str) -> [u8; 32] {
    // HMAC accepts a key of any length.
    let Ok(mut mac) = Hmac::<Sha256>::new_from_slice(key) else { return [0; 32] };
    mac.update(message.as_bytes());
    mac.finalize().into_bytes().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_signed_as_botocore_signs_it() {
        assert_eq!(
            authorization(&amz_date(1_798_859_045_999), "AmazonSQS.ReceiveMessage", b"{}"),
            "AWS4-HMAC-SHA256 Credential=drill/20270102/local/sqs/aws4_request, \
             SignedHeaders=host;x-amz-date;x-amz-target, \
             Signature=c7b6b27c69f1fd8bc610ebfd6256ec748acc0c1d4ced8a224e8c3c718398300b"
        );
    }
}
