//! The Amazon SQS adapter: `SendMessageBatch` in the JSON protocol. An entry is confirmed if the digests that SQS returns
//! match its body and its attributes.

use std::sync::Arc;

use ankusa_actors::model::digest::hex;
use ankusa_actors::model::sink_spec::SinkSpecError;
use ankusa_actors::model::sink_spec::broker::SqsSpec;
use ankusa_actors::ports::Clock;
use ankusa_blob::cloud::{AwsSigner, Environment, S3Spec};
use async_trait::async_trait;
use bytes::Bytes;
use md5::{Digest, Md5};
use serde_json::{Map, Value, json};
use url::Url;

use super::broker::{
    BrokerAdapter, BrokerClient, BrokerNetwork, ErrorClass, Message, PublishError, Published,
};
use super::cloud::{self, CloudEndpoint, CloudResponse};
use super::exposed;

const HEADERS: [(&str, &str); 2] = [
    ("content-type", "application/x-amz-json-1.0"),
    ("x-amz-target", "AmazonSQS.SendMessageBatch"),
];

/// The data type of every attribute.
const DATA_TYPE: &str = "String";

/// The byte that marks a value of that type in the digest of the attributes.
const TRANSPORT_TYPE: u8 = 1;

/// The error codes after which credentials are fetched or read again.
const STALE_CREDENTIALS: [&str; 7] = [
    "ExpiredToken",
    "InvalidClientTokenId",
    "InvalidAccessKeyId",
    "UnrecognizedClient",
    "SignatureDoesNotMatch",
    "InvalidSignature",
    "AccessDenied",
];

struct SqsAdapter {
    url: Url,
    is_fifo: bool,
    credentials: S3Spec,
    network: BrokerNetwork,
    clock: Arc<dyn Clock>,
}

pub(super) fn adapter(
    spec: &SqsSpec,
    network: BrokerNetwork,
    clock: Arc<dyn Clock>,
) -> Result<impl BrokerAdapter + use<>, SinkSpecError> {
    let url = Url::parse(&spec.endpoint_url())
        .map_err(|error| SinkSpecError::new("endpoint", error.to_string()))?;
    let credentials = S3Spec {
        region: spec.signing_region().unwrap_or_default().to_owned(),
        access_key_id: exposed(&spec.access_key_id),
        secret_access_key: exposed(&spec.secret_access_key),
        session_token: exposed(&spec.session_token),
        ..S3Spec::default()
    };
    AwsSigner::check(&credentials).map_err(cloud::spec_error)?;
    Ok(SqsAdapter { url, is_fifo: spec.is_fifo(), credentials, network, clock })
}

#[async_trait]
impl BrokerAdapter for SqsAdapter {
    async fn connect(&self) -> Result<Box<dyn BrokerClient>, PublishError> {
        let environment = Environment::of_process();
        let signer =
            AwsSigner::new("sqs", &self.credentials, &environment, Arc::clone(&self.clock));
        let signer = signer.map_err(PublishError::transient)?;
        let endpoint = CloudEndpoint::new(self.url.clone(), &self.network).await?;
        Ok(Box::new(SqsClient { endpoint, signer, is_fifo: self.is_fifo }))
    }
}

struct SqsClient {
    endpoint: CloudEndpoint,
    signer: AwsSigner,
    is_fifo: bool,
}

#[async_trait]
impl BrokerClient for SqsClient {
    async fn publish(&self, message: &Message) -> Published {
        self.publish_batch(std::slice::from_ref(message)).await?.into_iter().collect()
    }

    async fn publish_batch(&self, messages: &[Message]) -> Result<Vec<Published>, PublishError> {
        // The id of an entry is its index, by which its result is found in the response.
        let entries = messages.iter().enumerate().map(|(id, message)| self.entry(id, message));
        let queue_url = messages.first().map(|message| &message.destination);
        let body = json!({"QueueUrl": queue_url, "Entries": entries.collect::<Vec<_>>()});
        let body = Bytes::from(body.to_string());

        let mut response = self.send(body.clone()).await?;
        if STALE_CREDENTIALS.contains(&code(&response.body["__type"])) && self.signer.forget().await
        {
            response = self.send(body).await?;
        }
        if response.status != 200 {
            let CloudResponse { status, body, .. } = response;
            let message = body.get("message").unwrap_or(&body["Message"]);
            return Err(failure(Some(status), &body["__type"], message));
        }

        let results = messages.iter().enumerate();
        Ok(results.map(|(id, message)| result(&response.body, &id.to_string(), message)).collect())
    }
}

impl SqsClient {
    async fn send(&self, body: Bytes) -> Result<CloudResponse, PublishError> {
        let mut request = self.endpoint.request(&HEADERS, body);
        let signed = self.signer.sign(&mut request, cloud::credentials_deadline()).await;
        signed.map_err(cloud::no_credentials)?;
        let mut response = self.endpoint.send(request).await?;
        if response.body.is_null() {
            response.body = xml_error(&String::from_utf8_lossy(&response.bytes));
        }
        Ok(response)
    }

    fn entry(&self, id: usize, message: &Message) -> Value {
        let attribute = |(name, value): (&str, &str)| {
            (name.to_owned(), json!({"DataType": DATA_TYPE, "StringValue": value}))
        };
        let mut entry = json!({
            "Id": id.to_string(),
            "MessageBody": String::from_utf8_lossy(&message.body),
            "MessageAttributes": attributes(message).map(attribute).collect::<Map<_, _>>(),
        });
        if let Some(group) = &message.key {
            entry["MessageGroupId"] = group.as_str().into();
        }
        if self.is_fifo {
            entry["MessageDeduplicationId"] = message.delivery_id.as_str().into();
        }
        entry
    }
}

/// SQS rejects an empty value.
fn attributes(message: &Message) -> impl Iterator<Item = (&str, &str)> {
    let all = message.metadata.iter().map(|(name, value)| (*name, value.as_str()));
    all.filter(|(_, value)| !value.is_empty())
}

/// Computes `MD5OfMessageAttributes`: by name, the name, the type and the value, each after its length.
fn attributes_md5(message: &Message) -> String {
    let mut sorted: Vec<_> = attributes(message).collect();
    sorted.sort_unstable();
    let field = |text: &str| {
        let length = u32::try_from(text.len()).unwrap_or(u32::MAX);
        [&length.to_be_bytes(), text.as_bytes()].concat()
    };
    let mut digest = Md5::new();
    for (name, value) in sorted {
        digest.update([field(name), field(DATA_TYPE), vec![TRANSPORT_TYPE], field(value)].concat());
    }
    hex(&digest.finalize())
}

/// Returns the result of one entry.
fn result(response: &Value, id: &str, message: &Message) -> Published {
    let find = |list: &str| response[list].as_array()?.iter().find(|entry| entry["Id"] == id);
    if let Some(failed) = find("Failed") {
        return Err(failure(None, &failed["Code"], &failed["Message"]));
    }

    let sent = find("Successful")
        .ok_or_else(|| PublishError::transient("the response has no result for the message"))?;
    for (field, expected) in [
        ("MD5OfMessageBody", hex(&Md5::digest(&message.body))),
        ("MD5OfMessageAttributes", attributes_md5(message)),
    ] {
        if !sent[field].as_str().is_some_and(|digest| digest.eq_ignore_ascii_case(&expected)) {
            let reason = format!("md5_mismatch: {field} differs from what was sent");
            return Err(PublishError::transient(reason));
        }
    }
    Ok(())
}

/// Converts an error of the older query protocol, which an authentication layer may return before it reads the request.
fn xml_error(text: &str) -> Value {
    let element = |name: &str| text.split_once(&format!("<{name}>"))?.1.split('<').next();
    json!({"__type": element("Code"), "message": element("Message")})
}

/// Returns an error code without the namespace and suffix that vary between protocols.
fn code(name: &Value) -> &str {
    let name = name.as_str().unwrap_or_default();
    name.rsplit(['#', '.']).next().unwrap_or(name).trim_end_matches("Exception")
}

/// Classifies the error of a request, or without a `status`, of an entry.
fn failure(status: Option<u16>, name: &Value, message: &Value) -> PublishError {
    let code = code(name);
    let message = message.as_str().unwrap_or_default();
    let class = match code {
        "InvalidMessageContents"
        | "InvalidParameterValue"
        | "MissingParameter"
        | "MissingRequiredParameter"
        | "InvalidAttributeName"
        | "InvalidAttributeValue"
        | "BatchRequestTooLong" => ErrorClass::Permanent,
        // A wrong clock has the same code as a wrong key, and usually corrects itself.
        _ if message.starts_with("Signature expired")
            || message.starts_with("Signature not yet") =>
        {
            ErrorClass::Transient
        }
        "AccessDenied"
        | "QueueDoesNotExist"
        | "NonExistentQueue"
        | "InvalidClientTokenId"
        | "UnrecognizedClient"
        | "SignatureDoesNotMatch"
        | "InvalidSignature"
        | "InvalidAccessKeyId"
        | "MissingAuthenticationToken" => ErrorClass::Config,
        "Throttling" | "RequestThrottled" | "TooManyRequests" | "ServiceUnavailable"
        | "KmsThrottled" => ErrorClass::Throttled,
        _ if matches!(status, Some(429 | 503)) => ErrorClass::Throttled,
        _other => ErrorClass::Transient,
    };
    PublishError { class, reason: cloud::reason(status, code, message) }
}
