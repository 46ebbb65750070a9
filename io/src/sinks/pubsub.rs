//! The Google Pub/Sub adapter: `projects.topics.publish` over REST. A request is confirmed if it returns one id for each
//! message.

use std::collections::BTreeMap;
use std::sync::Arc;

use ankusa_actors::model::sink_spec::SinkSpecError;
use ankusa_actors::model::sink_spec::broker::{PubSubAuth, PubSubSpec};
use ankusa_actors::ports::Clock;
use ankusa_blob::cloud::{Environment, GcsAuth, GcsSpec, GoogleAuthorizer};
use async_trait::async_trait;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use serde_json::{Map, Value, json};
use tracing::warn;
use url::Url;

use super::broker::{
    BrokerAdapter, BrokerClient, BrokerNetwork, ErrorClass, Message, PublishError, Published,
};
use super::cloud::{self, CloudEndpoint, CloudResponse};
use super::exposed;

const SCOPE: &str = "https://www.googleapis.com/auth/pubsub";

/// Pub/Sub's limit of an attribute value, in bytes. A longer one is omitted, and remains in the JSON document.
const MAX_ATTRIBUTE_BYTES: usize = 1_024;

/// Pub/Sub's limit of a request, in bytes.
const MAX_REQUEST_BYTES: usize = 10_000_000;

const KEY_FILE_VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

/// The number of concurrent requests for a batch with several ordering keys.
const MAX_CONCURRENT_KEYS: usize = 64;

struct PubSubAdapter {
    url: Url,
    credentials: GcsSpec,
    network: BrokerNetwork,
    clock: Arc<dyn Clock>,
}

pub(super) fn adapter(
    spec: &PubSubSpec,
    network: BrokerNetwork,
    clock: Arc<dyn Clock>,
) -> Result<impl BrokerAdapter + use<>, SinkSpecError> {
    let invalid = || SinkSpecError::new("endpoint", "must be an https:// or http:// URL");
    let mut url = Url::parse(&spec.endpoint_url()).map_err(|_| invalid())?;
    let path = ["v1", "projects", &spec.project, "topics", &format!("{}:publish", spec.topic)];
    url.path_segments_mut().map_err(|()| invalid())?.pop_if_empty().extend(path);

    let credentials = GcsSpec {
        auth: match spec.auth() {
            PubSubAuth::Metadata => GcsAuth::Metadata,
            PubSubAuth::ServiceAccount => GcsAuth::ServiceAccount,
            PubSubAuth::Token => GcsAuth::Token,
            PubSubAuth::None => GcsAuth::None,
        },
        token: exposed(&spec.token),
        service_account_key: exposed(&spec.service_account_key),
        ..GcsSpec::default()
    };

    // An API-managed source must not use the node's key, nor reach an address that the egress guard does not check.
    let environment =
        if network.is_guarded() { Environment::of(&[]) } else { Environment::of_process() };
    GoogleAuthorizer::check(&credentials, &environment).map_err(cloud::spec_error)?;
    if network.is_guarded()
        && let Some(key) = &credentials.service_account_key
        && !GoogleAuthorizer::uses_google_token_uri(key)
    {
        let problem = "must have Google's token_uri in a source that is managed through the API";
        return Err(SinkSpecError::new("service_account_key", problem));
    }
    Ok(PubSubAdapter { url, credentials, network, clock })
}

#[async_trait]
impl BrokerAdapter for PubSubAdapter {
    async fn connect(&self) -> Result<Box<dyn BrokerClient>, PublishError> {
        let environment = Environment::of_process();
        if self.credentials.auth == GcsAuth::Metadata
            && environment.get(KEY_FILE_VARIABLE).is_some()
        {
            warn!(
                "a google_pubsub sink uses the metadata server; set auth: service_account to use {KEY_FILE_VARIABLE}"
            );
        }

        let authorizer = GoogleAuthorizer::new(SCOPE, &self.credentials, &environment, &self.clock);
        let authorizer = authorizer.map_err(PublishError::transient)?;
        let endpoint = CloudEndpoint::new(self.url.clone(), &self.network).await?;
        Ok(Box::new(PubSubClient { endpoint, authorizer }))
    }
}

struct PubSubClient {
    endpoint: CloudEndpoint,
    authorizer: GoogleAuthorizer,
}

#[async_trait]
impl BrokerClient for PubSubClient {
    async fn publish(&self, message: &Message) -> Published {
        self.publish_all(&[message]).await
    }

    /// All messages of a request must have the same ordering key, so each key gets its own request.
    async fn publish_batch(&self, messages: &[Message]) -> Result<Vec<Published>, PublishError> {
        let mut groups = BTreeMap::<_, Vec<usize>>::new();
        for (index, message) in messages.iter().enumerate() {
            groups.entry(&message.key).or_default().push(index);
        }
        if groups.len() == 1 {
            self.publish_all(&messages.iter().collect::<Vec<_>>()).await?;
            return Ok(vec![Ok(()); messages.len()]);
        }

        let requests: Vec<_> =
            groups.into_values().map(|group| self.publish_group(messages, group)).collect();
        let results: Vec<_> =
            stream::iter(requests).buffer_unordered(MAX_CONCURRENT_KEYS).collect().await;
        // The requests end in any order, and the results must be in that of the messages.
        let by_index: BTreeMap<usize, Published> = results.into_iter().flatten().collect();
        Ok(by_index.into_values().collect())
    }
}

impl PubSubClient {
    /// Publishes the messages at the indexes of `group`. If one is invalid, the caller cannot split the batch, because
    /// other groups have succeeded. They are then sent one by one.
    async fn publish_group(&self, all: &[Message], group: Vec<usize>) -> Vec<(usize, Published)> {
        let messages: Vec<&Message> = group.iter().map(|&index| &all[index]).collect();
        let together = self.publish_all(&messages).await;

        let is_invalid = together.as_ref().is_err_and(|error| error.class == ErrorClass::Permanent);
        let is_split = is_invalid && group.len() > 1;
        let mut results = Vec::with_capacity(group.len());
        for index in group {
            let result = if is_split { self.publish(&all[index]).await } else { together.clone() };
            results.push((index, result));
        }
        results
    }

    async fn publish_all(&self, messages: &[&Message]) -> Published {
        let encoded: Vec<Value> = messages.iter().copied().map(encode).collect();
        let body = Bytes::from(json!({"messages": encoded}).to_string());
        // The limits of a batch do not count the JSON around each message. This error makes the caller split it.
        if messages.len() > 1 && body.len() > MAX_REQUEST_BYTES {
            return Err(PublishError::permanent("the request is too large"));
        }

        // After a 401, try once more if the authorizer can get another token.
        let mut response = self.send(body.clone()).await?;
        if response.status == 401 && self.authorizer.forget().await {
            response = self.send(body).await?;
        }
        if response.status != 200 {
            return Err(failure(&response));
        }

        let ids = response.body["messageIds"].as_array().map_or(0, Vec::len);
        if ids != messages.len() {
            let reason = format!("the response has {ids} ids for {} messages", messages.len());
            return Err(PublishError::transient(reason));
        }
        Ok(())
    }

    async fn send(&self, body: Bytes) -> Result<CloudResponse, PublishError> {
        let mut request = self.endpoint.request(&[("content-type", "application/json")], body);
        let authorized =
            self.authorizer.authorize(&mut request, cloud::credentials_deadline()).await;
        authorized.map_err(cloud::no_credentials)?;
        self.endpoint.send(request).await
    }
}

fn encode(message: &Message) -> Value {
    let fitting = message.metadata.iter().filter(|(_, value)| value.len() <= MAX_ATTRIBUTE_BYTES);
    let attributes: Map<_, _> =
        fitting.map(|(name, value)| ((*name).to_owned(), value.as_str().into())).collect();
    let mut encoded = json!({"data": STANDARD.encode(&message.body), "attributes": attributes});
    if let Some(key) = &message.key {
        encoded["orderingKey"] = key.as_str().into();
    }
    encoded
}

/// Classifies by Google's status name. A bare HTTP status may come from a proxy, so it never causes a dead letter.
fn failure(response: &CloudResponse) -> PublishError {
    let field = |name: &str| response.body["error"][name].as_str().unwrap_or_default();
    let class = match (field("status"), response.status) {
        ("INVALID_ARGUMENT", _) => ErrorClass::Permanent,
        ("PERMISSION_DENIED" | "UNAUTHENTICATED" | "NOT_FOUND", _) => ErrorClass::Config,
        ("RESOURCE_EXHAUSTED", _) | (_, 429 | 503) => ErrorClass::Throttled,
        _other => ErrorClass::Transient,
    };
    let reason = cloud::reason(Some(response.status), field("status"), field("message"));
    PublishError { class, reason }
}
