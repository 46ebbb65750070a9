//! The effect of cloud SDK variables on the configuration of object stores. Nothing here sends a request.

use ankusa_node::config::{Config, Environment, redacted};
use serde_json::{Value, json};

struct Loaded {
    config: Config,
    /// The store's block as `print-config` shows it.
    block: Value,
    warnings: String,
}

fn load(kind: &str, keys: &str, variables: &[(&str, &str)]) -> Result<Loaded, String> {
    let name = if kind == "azure" { "account_name: abc, container" } else { "bucket" };
    let text = format!("storage: {{type: {kind}, {kind}: {{{name}: bucket, {keys}}}}}");
    let environment: Environment = variables.iter().copied().collect();
    let config = Config::parse(&text, "test.yml", &environment).map_err(|e| e.to_string())?;
    let block = redacted(&config)["storage"][kind].clone();
    Ok(Loaded { block, warnings: config.store_warnings(&environment).join("\n"), config })
}

#[test]
fn a_key_id_selects_the_session_token_unless_the_block_has_an_api_key() {
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap().serialize_pem();
    let auth = |keys: &str| {
        let keys = format!("region: us-ashburn-1, namespace: n, private_key: {key:?}, {keys}");
        load("oci", &keys, &[]).map(|loaded| loaded.block["auth"].clone())
    };
    let api_key = "tenancy_ocid: t, user_ocid: u, key_fingerprint: f";
    assert_eq!(auth("key_id: ST$a.b.c").unwrap(), "session_token");
    assert_eq!(auth("key_id: ST$a.b.c, tenancy_ocid: t").unwrap(), "session_token");
    assert_eq!(auth(&format!("key_id: ST$a.b.c, {api_key}")).unwrap(), "api_key");
    for (keys, error) in [
        ("key_id: a.b.c", "storage.oci.key_id: must be ST$ and a session token"),
        ("key_id: null", "storage.oci.tenancy_ocid: is required"),
        ("key_id: ST$a.b.c, auth: api_key", "storage.oci.tenancy_ocid: is required"),
    ] {
        assert_eq!(auth(keys).unwrap_err(), error);
    }
}

#[test]
fn region_and_endpoint_come_from_the_key_then_the_variables_then_the_profile() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "[default]\nregion = profile\nendpoint_url = http://profile").unwrap();
    let all = [
        ("AWS_IGNORE_CONFIGURED_ENDPOINT_URLS", "true"),
        ("AWS_REGION", "first"),
        ("AWS_ENDPOINT_URL_S3", "http://first"),
        ("AWS_DEFAULT_REGION", "second"),
        ("AWS_ENDPOINT_URL", "http://second"),
        ("AWS_CONFIG_FILE", file.path().to_str().unwrap()),
    ];
    let own_keys = "access_key_id: a, secret_access_key: s";
    for (keys, variables, region, endpoint) in [
        ("region: us-east-1, endpoint: 'http://key'", &all[1..], "us-east-1", Some("http://key")),
        ("", &all, "first", None),
        (own_keys, &all[1..], "first", None),
        ("", &all[1..], "first", Some("http://first")),
        ("endpoint: null", &all[3..], "second", Some("http://second")),
        ("", &all[5..], "profile", Some("http://profile")),
        ("", &[("AWS_REGION", "not a region")], "us-east-1", None),
    ] {
        let Loaded { config, block, warnings } = load("s3", keys, variables).unwrap();
        assert_eq!((&block["region"], &block["endpoint"]), (&json!(region), &json!(endpoint)));
        assert_eq!(config.storage.store.probes(), endpoint.is_some(), "{keys} {variables:?}");
        assert_eq!(warnings.contains("AWS_ENDPOINT_URL_S3 is ignored"), keys == own_keys);
    }
    let invalid = load("s3", "", &[("AWS_ENDPOINT_URL", "minio:9000")]).err().unwrap();
    assert!(invalid.starts_with("storage.s3.endpoint: 'minio:9000'"), "{invalid}");
    assert!(invalid.ends_with("(from AWS_ENDPOINT_URL)"), "{invalid}");

    let store = "{type: s3, s3: {bucket: bucket}}";
    let text = format!("backup: {{store: {store}}}\nclaim_check: {{stores: [{store}]}}");
    let config = Config::parse(&text, "test.yml", &all[1..3].iter().copied().collect()).unwrap();
    let shown = redacted(&config);
    assert_eq!(shown["backup"]["store"]["s3"]["endpoint"], "http://first");
    assert_eq!(shown["claim_check"]["stores"][0]["s3"]["endpoint"], "http://first");
}

#[test]
fn a_gcs_key_file_is_used_unless_auth_is_set_or_its_type_is_unsupported() {
    let pem = rcgen::KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap().serialize_pem();
    let key = json!({"type": "service_account", "client_email": "a@b", "private_key": pem});
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, key.to_string()).unwrap();
    let path = file.path().to_str().unwrap();
    let variable = [("GOOGLE_APPLICATION_CREDENTIALS", path)];
    assert_eq!(load("gcs", "", &variable).unwrap().block["auth"], "service_account");
    let pinned = load("gcs", "auth: metadata", &variable).unwrap();
    assert_eq!(pinned.block["auth"], "metadata");
    assert!(pinned.warnings.starts_with("storage.gcs: GOOGLE_APPLICATION_CREDENTIALS is ignored"));

    let inline = load("gcs", &format!("service_account_key: '${{file:{path}}}'"), &[]).unwrap();
    assert_eq!(inline.block["auth"], "service_account");
    assert_eq!(inline.block["service_account_key"], "[REDACTED]");
    assert!(!format!("{:?}", inline.config).contains("PRIVATE KEY"));

    std::fs::write(&file, r#"{"type": "external_account"}"#).unwrap();
    let why = "type external_account is not supported";
    let other = load("gcs", "", &variable).unwrap();
    assert!(other.block["auth"] == "metadata" && other.warnings.contains(why));
    assert!(load("gcs", "auth: service_account", &variable).err().unwrap().contains(why));
}

#[test]
fn an_aks_workload_identity_never_replaces_a_configured_source() {
    let pod = [
        ("AZURE_FEDERATED_TOKEN_FILE", "/token"),
        ("AZURE_CLIENT_ID", "client"),
        ("AZURE_TENANT_ID", "tenant"),
    ];
    for (keys, auth) in [
        ("", "workload_identity"),
        ("sas_token: sig=a", "sas"),
        ("auth: managed_identity", "managed_identity"),
    ] {
        let Loaded { block, warnings, .. } = load("azure", keys, &pod).unwrap();
        assert_eq!(block["auth"], auth);
        assert_eq!(warnings.contains("set auth: workload_identity"), auth == "managed_identity");
    }
    let incomplete = load("azure", "", &pod[..2]).err().unwrap();
    assert_eq!(incomplete, "storage.azure.auth: workload_identity: AZURE_TENANT_ID is not set");
}

#[test]
fn a_proxy_needs_its_key_and_its_password_is_never_shown() {
    let variable = [("HTTPS_PROXY", "http://user:hush@proxy:3128")];
    let ignored = load("s3", "", &variable).unwrap();
    assert_eq!(ignored.block["proxy"], Value::Null);
    assert!(ignored.warnings.starts_with("storage.s3: HTTPS_PROXY is ignored"));
    assert_eq!(ignored.warnings.lines().count(), 1);
    assert_eq!(load("s3", "proxy: ''", &variable).unwrap().warnings, "");

    let used = load("s3", "proxy: '${HTTPS_PROXY}'", &variable).unwrap();
    assert_eq!(used.block["proxy"], "http://[REDACTED]@proxy:3128");
    assert!(!format!("{:?}", used.config).contains("hush"));
    for url in ["user:hush@proxy:3128", "http://user:12/hush@proxy", "socks5://user:hush@proxy"] {
        let error = load("s3", &format!("proxy: '{url}'"), &[]).err().unwrap();
        assert!(
            error.starts_with("storage.s3.proxy: must be") && !error.contains("hush"),
            "{error}"
        );
    }
}
