//! `auth.type: aws_sigv4`.

use std::sync::Arc;

use ankusa_actors::model::sink_spec::{AwsAuth, SinkSpecError};
use ankusa_actors::ports::BlobError;
use ankusa_blob::cloud::{AwsSigner, BlobSpecError, S3Spec};
use bytes::Bytes;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::Instant;
use url::Url;

use super::AuthSetup;
use crate::sinks::connection::Outgoing;
use crate::sinks::exposed;

pub(super) const SESSION_TOKEN: &str = "x-amz-security-token";

/// The headers that a signature adds.
pub(super) const HEADERS: [&str; 4] =
    ["authorization", "x-amz-content-sha256", "x-amz-date", SESSION_TOKEN];

/// AWS acts on `x-amz-*` headers, so a sender must not get its own signed by the node. Those of SNS only describe a message.
/// `x-apigw-api-id` selects the API behind a VPC endpoint.
pub(super) fn is_reserved(name: &HeaderName) -> bool {
    let name = name.as_str();
    name == "x-apigw-api-id" || (name.starts_with("x-amz-") && !name.starts_with("x-amz-sns-"))
}

/// Returns what identifies the keys of a signed request: `authorization` up to the key's id, and the session token.
pub(super) fn keys_of(headers: &HeaderMap) -> (Option<&str>, Option<&HeaderValue>) {
    let id = headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()?.split('/').next());
    (id, headers.get(SESSION_TOKEN))
}

/// Builds the signer of a sink. The service and the region default to those in the worker's host name.
pub(super) fn signer(spec: &AwsAuth, setup: &AuthSetup) -> Result<AwsSigner, SinkSpecError> {
    let (service, region) = scope_of(setup.url.host_str().unwrap_or_default()).unzip();
    let required = |key: &str| {
        SinkSpecError::new(
            key,
            "is required, unless url is that of a Lambda function or an API Gateway",
        )
    };
    let service = spec.service.as_deref().or(service).ok_or_else(|| required("service"))?;
    let region = spec.region.as_deref().or(region).ok_or_else(|| required("region"))?;

    let is_of_name = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    if service.is_empty() || !service.bytes().all(is_of_name) {
        let problem = "must be a signing name in lower case, such as lambda or execute-api";
        return Err(SinkSpecError::new("service", problem));
    }
    if region.is_empty() || !region.bytes().all(is_of_name) {
        let problem = "must be a region name in lower case, such as eu-west-1";
        return Err(SinkSpecError::new("region", problem));
    }

    let keys = S3Spec {
        region: region.to_owned(),
        access_key_id: exposed(&spec.access_key_id),
        secret_access_key: exposed(&spec.secret_access_key),
        session_token: exposed(&spec.session_token),
        ..S3Spec::default()
    };
    let invalid = |error: BlobSpecError| SinkSpecError::new(error.key, error.text);
    AwsSigner::check(&keys).map_err(invalid)?;
    AwsSigner::for_service(service, &keys, &setup.environment, Arc::clone(&setup.clock))
        .map_err(invalid)
}

/// Returns the service and the region in the host of a function URL or an API Gateway.
fn scope_of(host: &str) -> Option<(&'static str, &str)> {
    let labels: Vec<&str> = host.split('.').collect();
    match *labels.as_slice() {
        [_, "lambda-url", region, "on", "aws"] => Some(("lambda", region)),
        [_, "execute-api", region, "amazonaws", "com"]
        | [_, "execute-api", region, "amazonaws", "com", "cn"] => Some(("execute-api", region)),
        _ => None,
    }
}

/// Signs the URL, the body, and the headers that AWS requires. The others stay unsigned, because a proxy may change them.
pub(super) async fn sign(
    signer: &AwsSigner,
    url: &Url,
    request: &mut Outgoing,
    body: &Bytes,
    deadline: Instant,
) -> Result<(), BlobError> {
    // The signer takes another client's type of request, so it signs a copy, whose headers are then added to `request`.
    let mut signed = reqwest::Request::new(request.method().clone(), url.clone());
    signed.url_mut().set_query(request.uri().query());
    *signed.body_mut() = Some(body.clone().into());

    for (name, value) in request.headers() {
        let is_required =
            matches!(name.as_str(), "host" | "content-type") || name.as_str().starts_with("x-amz-");
        // The signer accepts only ASCII, and a sender chooses some of these values.
        if is_required && let Ok(text) = value.to_str() {
            // AWS's libraries disagree on how to sign a tab, so a space is sent instead.
            let spaced = HeaderValue::from_str(&text.replace('\t', " "));
            signed.headers_mut().insert(name, spaced.unwrap_or_else(|_| value.clone()));
        }
    }

    signer.sign(&mut signed, deadline).await?;
    request.headers_mut().extend(std::mem::take(signed.headers_mut()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scope_is_read_from_the_hosts_of_aws() {
        for (host, scope) in [
            ("abc.lambda-url.eu-west-1.on.aws", Some(("lambda", "eu-west-1"))),
            ("abc.execute-api.us-east-2.amazonaws.com", Some(("execute-api", "us-east-2"))),
            ("abc.execute-api.cn-north-1.amazonaws.com.cn", Some(("execute-api", "cn-north-1"))),
            ("abc.execute-api.us-east-2.shop.example", None),
        ] {
            assert_eq!(scope_of(host), scope, "{host}");
        }
    }
}
