//! Credential sources and the proxy, against mocks on loopback.
//!
//! Every store gets an explicit environment in which the metadata servers are mocks or disabled, so a source that is
//! skipped by mistake cannot reach a real one or read the real home directory.

use std::collections::BTreeMap;
use std::sync::Arc;

use ankusa_actors::ports::{Blob, BlobError, BlobKey, BlobScope};
use ankusa_node::blob::azure::{self, AzureAuth, AzureSpec};
use ankusa_node::blob::environment::Environment;
use ankusa_node::blob::gcs::{self, GcsAuth, GcsSpec};
use ankusa_node::blob::options::TransportOptions;
use ankusa_node::blob::proxy::ProxyUrl;
use ankusa_node::blob::s3::{self, S3Spec};
use ankusa_node::blob::transport::World;
use ankusa_node::host::{HostClock, HostEntropy, NoEvents};
use aws_lc_rs::signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::TestNode;
use crate::common::node::run;
use crate::support::scripted_store::{Asked, Authority, Say, ScriptedStore};

const NO_INSTANCE: (&str, &str) = ("AWS_EC2_METADATA_DISABLED", "true");
const INSTANCE: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT";
const CONTAINER: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";

fn world() -> World {
    World {
        clock: Arc::new(HostClock),
        entropy: Arc::new(HostEntropy),
        events: Arc::new(NoEvents),
        pools: Arc::default(),
        breakers: Arc::default(),
    }
}

fn s3_spec(bucket: &ScriptedStore) -> S3Spec {
    S3Spec { bucket: "bucket".into(), endpoint: Some(bucket.endpoint()), ..S3Spec::default() }
}

fn open_s3(spec: &S3Spec, variables: &[(&str, &str)]) -> Arc<dyn Blob> {
    assert!(variables.iter().any(|(name, _)| [NO_INSTANCE.0, INSTANCE].contains(name)));
    s3::open_in(spec, BlobScope::Backup, &world(), &Environment::of(variables)).unwrap()
}

/// Sends one request to the store.
async fn request(store: &Arc<dyn Blob>) -> Result<(), BlobError> {
    store.delete(&BlobKey::new("k").unwrap(), None).await
}

fn write(directory: &TempDir, name: &str, text: &str) -> String {
    let path = directory.path().join(name);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Returns the response to a delete. Only OCI needs the request id.
fn done() -> Say {
    Say::status(204).header("opc-request-id", "1")
}

fn done_by_azure() -> Say {
    Say::status(202).header("x-ms-request-id", "1")
}

fn s3_error(code: &str) -> Say {
    Say::status(400).body(format!("<Error><Code>{code}</Code></Error>"))
}

fn role_keys(id: &str) -> Say {
    let keys = json!({"AccessKeyId": id, "SecretAccessKey": "s", "Token": "t", "Expiration": "2999-01-01T00:00:00Z"});
    Say::status(200).body(keys.to_string())
}

fn sts_keys() -> Say {
    Say::status(200).body(
        "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
         <AccessKeyId>sts</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>\
         <Expiration>2999-01-01T00:00:00Z</Expiration>\
         </Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>",
    )
}

fn access_token() -> Say {
    Say::status(200).body(r#"{"access_token":"granted","expires_in":3599}"#)
}

fn profile(id: &str) -> String {
    format!("[default]\naws_access_key_id = {id}\naws_secret_access_key = s\n")
}

fn headers(server: &ScriptedStore, name: &str) -> Vec<String> {
    server.asked().iter().map(|asked| asked.header(name).unwrap_or("").to_owned()).collect()
}

/// Returns `key@region` for each signed request.
fn signers(bucket: &ScriptedStore) -> Vec<String> {
    let signer = |header: &String| {
        let scope: Vec<&str> = header.split_once("Credential=")?.1.split('/').collect();
        Some(format!("{}@{}", scope[0], scope[2]))
    };
    headers(bucket, "authorization").iter().filter_map(signer).collect()
}

fn form(asked: &Asked) -> BTreeMap<String, String> {
    assert_eq!(asked.header("content-type"), Some("application/x-www-form-urlencoded"));
    url::form_urlencoded::parse(&asked.body).into_owned().collect()
}

/// Options that send everything through `proxy`, which the tests let respond in place of the target.
fn through(proxy: &ScriptedStore) -> TransportOptions {
    let url = format!("http://user:p%40ss@{}", proxy.address);
    TransportOptions { proxy: Some(ProxyUrl(url)), ..TransportOptions::default() }
}

#[tokio::test]
async fn a_container_role_signs_instead_of_the_instance_and_its_token_file_is_reread() {
    let files = TempDir::new().unwrap();
    let bucket = ScriptedStore::saying([done(), s3_error("ExpiredToken"), done()]).await;
    let agent = ScriptedStore::saying([Say::status(503), role_keys("one"), role_keys("two")]).await;
    let instance = ScriptedStore::saying([Say::status(404)]).await;
    let store = open_s3(
        &s3_spec(&bucket),
        &[
            (CONTAINER, &format!("{}/v1/credentials", agent.endpoint())),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", &write(&files, "token", "first\n")),
            ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "unused"),
            (INSTANCE, &instance.endpoint()),
        ],
    );
    request(&store).await.unwrap();
    write(&files, "token", "second");
    request(&store).await.unwrap();
    assert_eq!(signers(&bucket), ["one@us-east-1", "one@us-east-1", "two@us-east-1"]);
    assert_eq!(headers(&agent, "authorization"), ["first", "first", "second"]);
    assert_eq!(agent.asked()[0].line(), "GET /v1/credentials");
    assert!(headers(&agent, "user-agent")[0].starts_with("ankusa/"));
    assert_eq!(instance.count(), 0);
}

#[tokio::test]
async fn a_source_that_fails_is_not_replaced_by_the_instance_role() {
    let files = TempDir::new().unwrap();
    let other = ScriptedStore::saying([done()]).await;
    let agent = ScriptedStore::saying([Say::status(403).body("no association")]).await;
    let sso = write(&files, "config", "[default]\nsso_session = work");
    for (variable, why) in [
        ((CONTAINER, &*agent.endpoint()), "endpoint returned 403: no association"),
        (("AWS_CONFIG_FILE", &sso), "uses sso_session, which is not supported"),
    ] {
        let token = ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "Basic abc");
        let store = open_s3(&s3_spec(&other), &[variable, token, (INSTANCE, &other.endpoint())]);
        let error = request(&store).await.unwrap_err();
        assert!(error.as_str() == "forbidden" && error.to_string().contains(why), "{error}");
    }
    assert_eq!(headers(&agent, "authorization"), ["Basic abc"]);
    assert_eq!(other.count(), 0);
}

#[tokio::test]
async fn a_profile_is_reread_when_its_keys_expire_or_are_revoked() {
    let files = TempDir::new().unwrap();
    let script = [done(), s3_error("ExpiredToken"), done(), Say::status(403), done()];
    let bucket = ScriptedStore::saying(script).await;
    let file = write(&files, "keys", "[default]\naws_access_key_id = half-written");
    let store = open_s3(&s3_spec(&bucket), &[("AWS_SHARED_CREDENTIALS_FILE", &file), NO_INSTANCE]);
    request(&store).await.unwrap_err();
    write(&files, "keys", &profile("old"));
    request(&store).await.unwrap();
    write(&files, "keys", &format!("{}aws_session_token = t", profile("new")));
    request(&store).await.unwrap();
    assert_eq!(signers(&bucket), ["old@us-east-1", "old@us-east-1", "new@us-east-1"]);
    assert_eq!(headers(&bucket, "x-amz-security-token"), ["", "", "t"]);
    write(&files, "keys", &profile("third"));
    request(&store).await.unwrap();
    assert_eq!(signers(&bucket)[3..], ["new@us-east-1", "third@us-east-1"]);
}

#[tokio::test]
async fn every_adapter_follows_its_credential_files_after_a_rejection_and_after_a_reload() {
    let login =
        |asked: &Asked| format!("{} {}", asked.target, asked.header("authorization").unwrap_or(""));
    let bucket = ScriptedStore::deciding(move |asked| match login(asked) {
        login if login.contains("revoked") => Say::status(403),
        login if login.contains("sig=") => done_by_azure(),
        _other => done(),
    })
    .await;
    let (files, endpoint) = (TempDir::new().unwrap(), bucket.endpoint());
    let rotate = |key: &str| {
        write(&files, "profile", &profile(key));
        format!("${{file:{}}}", write(&files, "key", &format!("{key}\n")))
    };
    let key = rotate("revoked");
    let private_key =
        rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap().serialize_pem();
    let store = |kind: &str, block: Value| json!({"type": kind, "probe": false, kind: block});
    let mut node = TestNode::new(json!({
        "storage": store("s3", json!({"bucket": "bucket", "endpoint": endpoint, "access_key_id": key, "secret_access_key": "s"})),
        "backup": {"enabled": false, "store": store("s3", json!({"bucket": "bucket", "endpoint": endpoint, "profile": "default"}))},
        "claim_check": {"stores": [
            store("gcs", json!({"bucket": "gcs", "endpoint": endpoint, "auth": "token", "token": key})),
            store("azure", json!({"container": "azure", "endpoint": endpoint, "sas_token": format!("sv=2022-11-02&sig={key}")})),
            store("oci", json!({"namespace": "n", "bucket": "oci", "endpoint": endpoint, "key_id": format!("ST${key}"), "private_key": private_key})),
        ]},
    }));
    node.variables
        .push(("AWS_SHARED_CREDENTIALS_FILE", files.path().join("profile").display().to_string()));
    node.variables.push((NO_INSTANCE.0, NO_INSTANCE.1.to_owned()));
    node.boot().await;
    let assert_all_use = async |key: &str, code: i32| {
        for store in ["segments", "backup", "claims", "claims[1]", "claims[2]"] {
            let told = node.ctl(&["blob", "rm", "--yes", "--store", store, "k"]).await;
            let asked = bucket.asked();
            let last = login(asked.iter().rfind(|asked| asked.method == "DELETE").unwrap());
            assert!(told.code == Some(code) && last.contains(key), "{store}: {last}: {told:?}");
        }
    };
    assert_all_use("revoked", 16).await;
    rotate("second");
    assert_all_use("second", 0).await;
    rotate("third");
    let reloaded = node.control("POST", "/v1/config/reload").await.unwrap().value();
    assert_eq!(reloaded["changed"].as_array().map(Vec::len), Some(4), "{reloaded}");
    assert_all_use("third", 0).await;
}

#[tokio::test]
async fn the_default_profile_signs_only_on_a_host_without_an_instance_role() {
    let home = TempDir::new().unwrap();
    write(&home, ".aws/credentials", &profile("home"));
    let text = |body: &'static str| Say::status(200).body(body);
    let role_then_outage = vec![text("token"), text("role"), role_keys("role"), Say::closes()];
    for (script, expected) in [
        (vec![Say::status(404)], &["home@us-east-1"; 3][..]),
        (vec![Say::closes()], &["home@us-east-1"; 3]),
        (vec![Say::status(503)], &[]),
        (role_then_outage, &["role@us-east-1"; 2]),
    ] {
        let instance = ScriptedStore::saying(script).await;
        let bucket = ScriptedStore::saying([done(), s3_error("ExpiredToken"), done()]).await;
        let mut spec = s3_spec(&bucket);
        spec.transport.retries = 0;
        let home = ("HOME", home.path().to_str().unwrap());
        let store = open_s3(&spec, &[home, (INSTANCE, &instance.endpoint())]);
        let _ = (request(&store).await, request(&store).await);
        assert_eq!(signers(&bucket), expected);
    }
}

#[tokio::test]
async fn sts_is_trusted_through_cacertfile() {
    let (files, authority) = (TempDir::new().unwrap(), Authority::new("private"));
    let sts = ScriptedStore::tls(&authority.sign(), |_| sts_keys()).await;
    let bucket = ScriptedStore::saying([done()]).await;
    let variables = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", &*write(&files, "token", "token")),
        ("AWS_ROLE_ARN", "arn"),
        ("AWS_ENDPOINT_URL_STS", &sts.endpoint()),
        NO_INSTANCE,
    ];
    let mut spec = s3_spec(&bucket);
    spec.transport.retries = 0;
    assert_eq!(request(&open_s3(&spec, &variables)).await.unwrap_err().as_str(), "transport");
    spec.transport.cacertfile = Some(write(&files, "ca.pem", &authority.pem).into());
    request(&open_s3(&spec, &variables)).await.unwrap();
    assert_eq!(signers(&bucket), ["sts@us-east-1"]);
}

#[tokio::test]
async fn the_proxy_carries_the_store_and_sts_but_not_the_container_endpoint() {
    let files = TempDir::new().unwrap();
    let respond = |asked: &Asked| match asked.method.as_str() {
        "POST" => sts_keys(),
        "GET" => role_keys("container"),
        "CONNECT" => Say::status(407),
        _delete => done(),
    };
    let proxy = ScriptedStore::deciding(respond).await;
    let direct = ScriptedStore::deciding(respond).await;
    let (url, port) = (direct.endpoint(), direct.address.port());
    let mut spec = S3Spec { transport: through(&proxy), ..s3_spec(&direct) };
    spec.transport.retries = 0;
    let web_identity = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", &*write(&files, "token", "token")),
        ("AWS_ROLE_ARN", "arn"),
        ("AWS_ENDPOINT_URL_STS", &url),
        NO_INSTANCE,
    ];
    let container = [(CONTAINER, url.as_str()), NO_INSTANCE];
    request(&open_s3(&spec, &web_identity)).await.unwrap();
    request(&open_s3(&spec, &container)).await.unwrap();
    let tls = S3Spec { endpoint: Some(format!("https://localhost:{port}")), ..spec.clone() };
    let error = request(&open_s3(&tls, &container)).await.unwrap_err().to_string();
    assert!(error.contains("proxy") && !error.contains("p@ss"), "{error}");
    spec.transport.no_proxy = Some("other.example, localhost".into());
    request(&open_s3(&spec, &web_identity)).await.unwrap();

    let lines = |server: &ScriptedStore| server.asked().iter().map(Asked::line).collect::<Vec<_>>();
    let delete = format!("DELETE {url}/bucket/k");
    let connect = format!("CONNECT localhost:{port}");
    assert_eq!(lines(&proxy), [format!("POST {url}/"), delete.clone(), delete, connect]);
    assert_eq!(headers(&proxy, "proxy-authorization"), ["Basic dXNlcjpwQHNz"; 4]);
    assert_eq!(lines(&direct), ["GET /", "GET /", "POST /", "DELETE /bucket/k"]);
}

#[tokio::test]
async fn oci_federation_uses_the_proxy_and_its_metadata_server_does_not() {
    let scene = crate::support::oci::Scene::new().await;
    let (_instance, _listening, spec) = crate::support::oci::instance::instance(&scene).await;
    let proxy = ScriptedStore::saying([Say::status(403)]).await;
    let target = format!("POST {}/v1/x509", spec.federation_endpoint.as_ref().unwrap());
    let spec = ankusa_node::blob::oci::OciSpec { transport: through(&proxy), ..spec };
    request(&scene.store_of(&spec)).await.unwrap_err();
    assert_eq!(proxy.asked().iter().map(Asked::line).collect::<Vec<_>>(), [target]);
}

#[tokio::test]
async fn a_gcs_service_account_key_is_exchanged_for_a_token() {
    let files = TempDir::new().unwrap();
    let rejected = Say::status(400).body(r#"{"error":"invalid_grant","error_description":"Bad."}"#);
    let proxy = ScriptedStore::saying([rejected, Say::status(503), access_token(), done()]).await;
    let direct = ScriptedStore::saying([Say::status(404)]).await;
    let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap();
    let token_uri = format!("{}/token", direct.endpoint());
    let key = json!({"type": "service_account", "client_email": "node@project", "private_key_id": "id",
        "private_key": pair.serialize_pem(), "token_uri": token_uri});
    let environment = Environment::of(&[
        ("GOOGLE_APPLICATION_CREDENTIALS", &write(&files, "key.json", &key.to_string())),
        ("GCE_METADATA_HOST", &direct.address.to_string()),
    ]);
    let spec = GcsSpec {
        bucket: "bucket".into(),
        endpoint: direct.endpoint(),
        auth: GcsAuth::ServiceAccount,
        transport: through(&proxy),
        ..GcsSpec::default()
    };
    let store = gcs::open_in(&spec, BlobScope::Backup, &world(), &environment).unwrap();
    let why = "token request for node@project failed: 400 invalid_grant: Bad.";
    assert_eq!(request(&store).await, Err(BlobError::Forbidden(why.into())));
    request(&store).await.unwrap();
    request(&store).await.unwrap();
    assert_eq!(headers(&proxy, "authorization"), ["", "", "", "Bearer granted", "Bearer granted"]);
    assert_eq!((&proxy.asked()[2].target, direct.count()), (&token_uri, 0));

    let form = form(&proxy.asked()[2]);
    assert_eq!(form["grant_type"], "urn:ietf:params:oauth:grant-type:jwt-bearer");
    let (signed, signature) = form["assertion"].rsplit_once('.').unwrap();
    let decode = |part: &str| BASE64_URL_SAFE_NO_PAD.decode(part).unwrap();
    let public = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, pair.public_key_raw());
    public.verify(signed.as_bytes(), &decode(signature)).unwrap();
    let parts: Vec<Value> =
        signed.split('.').map(|part| serde_json::from_slice(&decode(part)).unwrap()).collect();
    assert_eq!(parts[0], json!({"alg": "RS256", "typ": "JWT", "kid": "id"}));
    let issued = parts[1]["iat"].as_u64().unwrap();
    let scope = "https://www.googleapis.com/auth/devstorage.read_write";
    let claims = json!({"iss": "node@project", "scope": scope, "aud": token_uri, "iat": issued, "exp": issued + 3_600});
    assert_eq!(parts[1], claims);
}

#[tokio::test]
async fn an_aks_pod_exchanges_its_current_federated_token() {
    let files = TempDir::new().unwrap();
    let script =
        [access_token(), done_by_azure(), Say::status(401), access_token(), done_by_azure()];
    let proxy = ScriptedStore::saying(script).await;
    let direct = ScriptedStore::saying([Say::status(404)]).await;
    let environment = azure::Environment::of(|name| match name {
        "AZURE_FEDERATED_TOKEN_FILE" => Some(write(&files, "token", "first\n")),
        "AZURE_CLIENT_ID" => Some("of-the-pod".into()),
        "AZURE_TENANT_ID" => Some("tenant".into()),
        "AZURE_AUTHORITY_HOST" | "AZURE_POD_IDENTITY_AUTHORITY_HOST" => {
            Some(direct.endpoint() + "/")
        }
        _ => None,
    });
    let spec = AzureSpec {
        container: "container".into(),
        endpoint: Some(direct.endpoint()),
        auth: AzureAuth::WorkloadIdentity,
        client_id: Some("configured".into()),
        transport: through(&proxy),
        ..AzureSpec::default()
    };
    let store = azure::open_in(&spec, BlobScope::Backup, &world(), &environment).unwrap();
    request(&store).await.unwrap();
    write(&files, "token", "second");
    request(&store).await.unwrap();

    let asked = proxy.asked();
    assert_eq!(asked[0].line(), format!("POST {}/tenant/oauth2/v2.0/token", direct.endpoint()));
    let expected = json!({
        "grant_type": "client_credentials", "client_id": "configured", "client_assertion": "first",
        "client_assertion_type": "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
        "scope": "https://storage.azure.com/.default",
    });
    assert_eq!(json!(form(&asked[0])), expected);
    assert_eq!(form(&asked[3])["client_assertion"], "second");
    assert_eq!((asked[4].header("authorization"), direct.count()), (Some("Bearer granted"), 0));
}

/// The proxy is the mock store, so no request leaves this host even if the endpoint variable is not applied.
#[tokio::test]
async fn a_store_configured_by_the_environment_is_logged_and_follows_the_buckets_region() {
    let moved = Say::status(301).header("x-amz-bucket-region", "us-east-1");
    let bucket = ScriptedStore::saying([moved, Say::status(403)]).await;
    let agent = ScriptedStore::saying([role_keys("task")]).await;
    let proxy = format!("http://user:hush@{}", bucket.address);
    let store = json!({"type": "s3", "s3": {"bucket": "bucket", "proxy": proxy}});
    let node = TestNode::new(json!({"storage": store}));
    let mut command = node.command();
    command.args(["blob-check", "--config"]).arg(node.config_file()).envs([
        ("AWS_ENDPOINT_URL", &*bucket.endpoint()),
        ("AWS_REGION", "eu-west-1"),
        (CONTAINER, &agent.endpoint()),
        NO_INSTANCE,
    ]);
    let ran = run(command).await;
    assert_eq!(signers(&bucket)[..2], ["task@eu-west-1", "task@us-east-1"]);
    assert_eq!(bucket.asked()[0].line(), bucket.asked()[1].line(), "the request is repeated");
    let lines: Vec<&str> =
        ran.err.lines().filter(|line| line.contains("object store credentials")).collect();
    let [line] = lines[..] else { panic!("{}", ran.err) };
    for part in [&format!("s3 bucket at {}", bucket.endpoint()), "container role", "[REDACTED]@"] {
        assert!(line.contains(part), "{part}: {line}");
    }
    assert!(ran.err.contains("rejected the region") && !ran.err.contains("hush"), "{}", ran.err);
}
