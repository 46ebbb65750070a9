//! Tests of credentials fetched from STS and from instance metadata, and of their expiry.

use std::io::Write;

use ankusa_blob::s3::credentials::Environment;
use ankusa_blob::s3::{S3Spec, open_in};
use ankusa_core::ports::{Blob, BlobError, BlobScope};

use super::{Arc, body, key, world};
use crate::support::relay::{Act, Heard, Relay};
use crate::support::s3_servers::{moto, raw, spec};

/// Returns a store for this port that gets its credentials only from the environment.
fn store(port: u16, environment: &[(&str, &str)]) -> Arc<dyn Blob> {
    let spec = S3Spec { access_key_id: None, secret_access_key: None, ..spec(port, "keys") };
    open_in(&spec, BlobScope::Segments, &world(), &Environment::of(environment)).unwrap()
}

/// Returns the access key id that signed a request.
fn signer(heard: &Heard) -> &str {
    let authorization = &heard.headers["authorization"];
    let after = authorization.split_once("Credential=").unwrap().1;
    after.split_once('/').unwrap().0
}

#[tokio::test(flavor = "multi_thread")]
async fn a_web_identity_takes_on_its_role_with_the_token_of_now() {
    let server = moto();
    raw(server.port, "PUT", "/keys", &[], b"").await;
    let sts = Relay::before(server.port, |_| Act::Forward).await;
    // The second request is rejected because its credentials have expired.
    let bucket = Relay::before(server.port, |heard| {
        if heard.n == 1 { Act::error(400, "ExpiredToken") } else { Act::Forward }
    })
    .await;
    let mut token = tempfile::NamedTempFile::new().unwrap();
    token.write_all(b"first.token\n").unwrap();
    let endpoint = format!("http://127.0.0.1:{}", sts.port);
    let ours = store(
        bucket.port,
        &[
            ("AWS_WEB_IDENTITY_TOKEN_FILE", token.path().to_str().unwrap()),
            ("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/node"),
            ("AWS_ENDPOINT_URL_STS", &endpoint),
        ],
    );
    assert_eq!(sts.told(), [] as [&str; 0], "nobody asked yet");
    ours.put(&key("k"), body(b"hello"), None).await.unwrap();

    std::fs::write(token.path(), "second/token+").unwrap();
    assert_eq!(ours.get(&key("k"), None).await.unwrap(), &b"hello"[..]);
    assert_eq!(ours.get(&key("k"), None).await.unwrap(), &b"hello"[..]);

    let forms: Vec<String> =
        sts.heard().iter().map(|heard| String::from_utf8(heard.body.clone()).unwrap()).collect();
    let form = |token: &str| {
        format!(
            "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn=arn%3Aaws%3Aiam%3A%3A123456789012%3Arole%2Fnode\
             &RoleSessionName=ankusa&WebIdentityToken={token}"
        )
    };
    assert_eq!(forms, [form("first.token"), form("second%2Ftoken%2B")]);
    assert_eq!(sts.told(), ["POST /", "POST /"]);

    let heard = bucket.heard();
    assert_eq!(bucket.told(), ["PUT /keys/k", "GET /keys/k", "GET /keys/k", "GET /keys/k"]);
    assert!(heard.iter().all(|heard| heard.headers.contains_key("x-amz-security-token")));
    let signers: Vec<&str> = heard.iter().map(signer).collect();
    assert_eq!(signers[0], signers[1], "kept until they are refused");
    assert_ne!(signers[1], signers[2], "and fetched anew then");
    assert_eq!(signers[2], signers[3]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_instance_gives_the_keys_of_its_role() {
    let server = moto();
    raw(server.port, "PUT", "/keys", &[], b"").await;
    let metadata = Relay::before_as(server.port, "169.254.169.254").await;
    let bucket = Relay::before(server.port, |_| Act::Forward).await;
    let endpoint = format!("http://127.0.0.1:{}", metadata.port);
    let ours = store(bucket.port, &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &endpoint)]);
    ours.put(&key("i"), body(b"hello"), None).await.unwrap();
    assert_eq!(ours.get(&key("i"), None).await.unwrap(), &b"hello"[..]);

    let [token, roles, keys] = &metadata.heard()[..] else { panic!("{:?}", metadata.told()) };
    assert_eq!((token.method.as_str(), token.target.as_str()), ("PUT", "/latest/api/token"));
    assert_eq!(token.headers["x-aws-ec2-metadata-token-ttl-seconds"], "60");
    assert_eq!(roles.target, "/latest/meta-data/iam/security-credentials/");
    assert!(
        keys.target.starts_with("/latest/meta-data/iam/security-credentials/"),
        "{}",
        keys.target
    );
    for asked in [roles, keys] {
        assert_eq!(asked.headers["x-aws-ec2-metadata-token"], "fake-imdsv2-token");
    }
    for asked in bucket.heard() {
        assert_eq!(signer(&asked), "test-key");
        assert_eq!(asked.headers["x-amz-security-token"], "test-session-token");
    }
}

/// Starts an instance metadata server whose keys contain the number of the fetch.
async fn instance() -> Relay {
    Relay::alone(|heard| match heard.target.as_str() {
        "/latest/api/token" => Act::ok("t"),
        "/latest/meta-data/iam/security-credentials/" => Act::ok("the role\n"),
        "/latest/meta-data/iam/security-credentials/the%20role" => Act::ok(format!(
            r#"{{"Code":"Success","AccessKeyId":"key-{}","SecretAccessKey":"s","Token":"t","Expiration":"2999-01-01T00:00:00Z"}}"#,
            heard.n / 3,
        )),
        _ => Act::status(404),
    })
    .await
}

#[tokio::test]
async fn keys_that_have_run_out_are_tried_once_more_and_no_more() {
    let metadata = instance().await;
    let bucket = Relay::alone(|_| Act::error(400, "ExpiredToken")).await;
    let endpoint = format!("http://127.0.0.1:{}", metadata.port);
    let ours = store(bucket.port, &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &endpoint)]);
    let refused = ours.get(&key("k"), None).await;
    assert_eq!(refused, Err(BlobError::Forbidden("400 ExpiredToken: Because.".into())));
    assert_eq!(bucket.heard().iter().map(signer).collect::<Vec<_>>(), ["key-0", "key-1"]);
    assert_eq!(metadata.heard().len(), 6);
}

#[tokio::test]
async fn the_expired_keys_of_an_instance_are_used_while_it_has_no_others() {
    let metadata = Relay::alone(|heard| match heard.n {
        0 | 1 => Act::ok("text"),
        2 => Act::ok(r#"{"AccessKeyId":"old","SecretAccessKey":"s","Token":"t","Expiration":"2001-01-01T00:00:00Z"}"#),
        _ => Act::status(503),
    })
    .await;
    let bucket = Relay::alone(|_| Act::status(204)).await;
    let endpoint = format!("http://127.0.0.1:{}", metadata.port);
    let ours = store(bucket.port, &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &endpoint)]);

    for _ in 0..2 {
        ours.delete(&key("k"), None).await.unwrap();
    }
    assert_eq!(bucket.heard().iter().map(signer).collect::<Vec<_>>(), ["old", "old"]);
}

#[tokio::test(start_paused = true)]
async fn a_token_that_never_arrives_is_blamed_on_the_hop_limit() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap();
    let endpoint = format!("http://{address}");
    let ours = store(address.port(), &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &endpoint)]);

    // The deadline of the second request ends its first wait for the token.
    for wait_s in [60, 2] {
        let deadline = tokio::time::Instant::now() + std::time::Duration::from_secs(wait_s);
        let error = ours.get(&key("k"), Some(deadline)).await.unwrap_err().to_string();
        assert!(error.contains("hop limit"), "{wait_s}: {error}");
    }
}

#[tokio::test]
async fn keys_of_the_configuration_are_not_tried_twice() {
    let bucket = Relay::alone(|_| Act::error(400, "ExpiredToken")).await;
    let refused = super::store(&spec(bucket.port, "keys")).get(&key("k"), None).await;
    assert_eq!(refused, Err(BlobError::Forbidden("400 ExpiredToken: Because.".into())));
    assert_eq!(bucket.heard().len(), 1);
}

#[tokio::test]
async fn without_keys_nothing_is_sent() {
    let bucket = Relay::alone(|_| Act::ok("")).await;
    let metadata = Relay::alone(|_| Act::status(404)).await;
    let endpoint = format!("http://127.0.0.1:{}", metadata.port);
    let ours = store(bucket.port, &[("AWS_EC2_METADATA_SERVICE_ENDPOINT", &endpoint)]);
    let error = ours.get(&key("k"), None).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "forbidden: the instance metadata service returned no credentials: 404 Not Found"
    );
    assert_eq!(metadata.heard().len(), 1);

    let ours = store(bucket.port, &[("AWS_EC2_METADATA_DISABLED", "true")]);
    assert_eq!(ours.get(&key("k"), None).await.unwrap_err().as_str(), "forbidden");
    assert_eq!(bucket.heard().len(), 0);
}

#[tokio::test]
async fn sts_that_refuses_is_final_and_sts_that_fails_is_asked_again() {
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(token.path(), "token").unwrap();
    for (status, code, asked, expected) in [
        (403, "AccessDenied", 1, "forbidden: STS: 403 AccessDenied: Because."),
        (400, "InvalidIdentityToken", 3, "transport: STS: 400 InvalidIdentityToken: Because."),
        (400, "IDPCommunicationError", 3, "transport: STS: 400 IDPCommunicationError: Because."),
        (503, "ServiceUnavailable", 3, "transport: STS: 503 ServiceUnavailable: Because."),
    ] {
        let sts = Relay::alone(move |_| {
            let error = format!("<ErrorResponse><Error><Code>{code}</Code><Message>Because.</Message></Error></ErrorResponse>");
            Act::Answer(status, Vec::new(), error)
        })
        .await;
        let endpoint = format!("http://127.0.0.1:{}", sts.port);
        let ours = store(
            1,
            &[
                ("AWS_WEB_IDENTITY_TOKEN_FILE", token.path().to_str().unwrap()),
                ("AWS_ROLE_ARN", "arn:aws:iam::1:role/r"),
                ("AWS_ENDPOINT_URL_STS", &endpoint),
            ],
        );
        assert_eq!(ours.get(&key("k"), None).await.unwrap_err().to_string(), expected);
        assert_eq!(sts.heard().len(), asked, "{code}");
    }
}
