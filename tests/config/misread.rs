//! Values that would be read as something else. A usable one gets a warning, and the error for any other has the remedy.

use ankusa_node::config::{Config, Environment};

use crate::warnings::{assert_warns, warnings};

fn sink(keys: &str) -> String {
    format!("sources: {{a: {{sinks: [{{{keys}}}]}}}}")
}

#[test]
fn a_path_in_place_of_a_secret_is_reported() {
    let verify = "sources: {a: {sinks: [{type: log}], verify: {type: github, secret: '@'}}}";
    for (wrong, right) in [
        ("/run/secrets/github", "/kq3Zr/8mWxTf0A"),
        ("./github", "/abc/8mWx+Tf0A="),
        ("file:///etc/ankusa/github", "abc/def"),
        ("secrets/github.key", "a.b.c"),
        ("ankusa.secrets/provider-secret", "a-provider-secret"),
        ("/Users/me/github", "/UsErs/8mWxTf0A"),
        ("{file:/etc/ankusa/github}", "{8mWx:Tf0A}"),
        ("$(cat /etc/ankusa/github)", "$(8mWxTf0A"),
        ("`cat github`", "`8mWxTf0A"),
    ] {
        assert_warns("sources.a.verify.secret", verify, wrong, right);
    }
    let (path, key) = ("/etc/ankusa/secrets/backup-signing-key", "5f".repeat(32));
    assert_warns("backup.signing_key", "backup: {signing_key: @}", path, &key);
    let header = sink("type: http, url: 'https://w.test', secret: s, headers: {a: /api/hooks}");
    assert_eq!(warnings(&header, &[], "sources.a.sinks[0].headers.a"), Vec::<String>::new());
}

#[test]
fn text_around_a_secret_is_reported_without_the_secret() {
    let verify = "sources: {a: {sinks: [{type: log}], verify: {type: github, secret: '${S}'}}}";
    let found =
        |secret: &str| warnings(verify, &[("S", secret)], "sources.a.verify.secret").join("\n");
    for (secret, cause) in [
        ("8mWxTf0A\nkq3Zr", "has several lines"),
        ("8mWxTf0A\r\nkq3Zr", "has several lines"),
        ("# of GitHub\n8mWxTf0A", "has a comment"),
        ("8mWxTf0A # production", "has a comment"),
        ("WEBHOOK_SECRET=8mWxTf0A", "environment file"),
        ("export webhook_secret=\"8mWxTf0A\"", "environment file"),
        ("-n 8mWxTf0A", "starts with `-n `"),
    ] {
        let warning = found(secret);
        assert!(warning.contains(cause) && !warning.contains("8mWx"), "{secret}: {warning}");
    }
    for secret in ["#8mWx#Tf0A", "QUJDRA==", "aB3=8mWxTf0A", "-n8mWxTf0A", "two words"] {
        assert_eq!(found(secret), "", "{secret}");
    }

    let token = "admin: {tokens: [{name: a, token: '@', scopes: ['*']}]}";
    assert_warns(
        "admin.tokens[0].token",
        token,
        "ADMIN_TOKEN=0123456789abcdef",
        "0123456789abcdef",
    );
}

#[test]
fn a_message_does_not_quote_a_huge_key_or_value_whole() {
    let huge = "k".repeat(1 << 20);
    for text in [
        format!("? {huge}\n: 1"),
        format!("? {huge}\n: 1\n? {huge}\n: 2"),
        format!("sources:\n  ? {huge}\n  : {{sinks: []}}"),
        format!("sources: {{a: {{tenant: {huge}, sinks: [{{type: log}}]}}}}"),
        format!("log: {{level: '${{{huge}}}'}}"),
    ] {
        let error =
            Config::parse(&text, "test.yml", &Environment::default()).unwrap_err().to_string();
        assert!(error.len() < 2_000, "{}", &error[..300]);
    }
}

#[test]
fn a_field_in_fixed_text_is_reported() {
    for (key, keys) in [
        ("channel", "type: redis, url: 'redis://r.test', channel: '@'"),
        ("key", "type: kafka, brokers: k.test, topic: t, key: '@'"),
        ("url", "type: http, secret: s, url: 'https://w.test/@'"),
        (
            "ordering_key",
            "type: google_pubsub, endpoint: 'https://p.test', project: p, topic: t, auth: none, ordering_key: '@'",
        ),
    ] {
        for wrong in ["hooks.{source}", "hooks.<tenant>"] {
            assert_warns(&format!("sources.a.sinks[0].{key}"), &sink(keys), wrong, "{hooks}.all");
        }
    }
}

#[test]
fn a_part_of_a_broker_url_without_its_effect_is_reported() {
    for (url, expected) in [
        (
            "redis://:hunter2@r.test?ssl=true",
            Some("plaintext; for TLS, start the URL with rediss://"),
        ),
        ("amqp://me:hunter2@r.test?verify=verify_peer", Some("start the URL with amqps://")),
        ("rediss://r.test?ssl_ca_certs=/ca.pem", Some("certificates under tls")),
        ("redis://r.test?password=hunter2", Some("supported: protocol")),
        ("amqp://me:123/hunter2@r.test", Some("percent-encode")),
        ("amqp://me:hunter2@r.test/a@b?heartbeat=5", None),
    ] {
        let keys = if url.starts_with("amqp") { "rabbitmq, exchange" } else { "redis, channel" };
        let text = sink(&format!("type: {keys}: c, url: '{url}'"));
        let found = warnings(&text, &[], "sources.a.sinks[0].url").concat();
        let is_expected = expected.map_or(found.is_empty(), |part| found.contains(part));
        assert!(is_expected && !found.contains("hunter2"), "{url}: {found}");
    }
    let store = "source_store: {url: 'redis://r.test?@'}";
    assert_warns("source_store.url", store, "tls=true", "protocol=3");
}

#[test]
fn a_secret_or_certificate_without_a_value_is_reported_unless_it_is_null() {
    for (key, template) in [
        ("backup.signing_key", "backup:\n  signing_key: @\n  keep: 3\n"),
        ("secrets.kek", "secrets:\n  kek: @\n"),
        ("admin.tls.client_ca_file", "admin:\n  tls:\n    client_ca_file: @\n"),
    ] {
        assert_warns(key, template, "", "null");
        assert_warns(key, template, "#comment", "~");
        assert_eq!(warnings("", &[], key), Vec::<String>::new());
    }
}

#[test]
fn an_error_has_the_remedy() {
    let large = tempfile::NamedTempFile::new().unwrap();
    large.as_file().set_len(5 << 20).unwrap();
    let large = large.path().display();
    let s3 = |keys: &str| format!("storage: {{type: s3, s3: {{{keys}}}}}");
    for (text, remedy) in [
        (sink("type: redis, channel: c, url: 'rediss://:a/hunter2@r.test'"), "/ as %2F"),
        (sink("type: rabbitmq, exchange: e, url: 'amqps://me:a#hunter2@r.test'"), "# as %23"),
        (sink("type: http, secret: s, url: 'https://me:a/hunter2@w.test'"), "percent-encode"),
        (sink("type: kafka, brokers: k.test, topic: 'hooks.{source}'"), "write a fixed value"),
        (s3("bucket: 's3://hooks/node-a'"), "put a prefix in storage.key_prefix"),
        ("storage: {key_prefix: /a/b}".to_owned(), "write \"a/b/\""),
        (format!("secrets: {{kek: 'k1:{}'}}", "5f".repeat(32)), "hex, not base64"),
        ("secrets: {kek: /run/secrets/hunter2}".to_owned(), "write ${file:/absolute/path}"),
        (s3(&format!("bucket: hooks, cacertfile: '{large}'")), "larger than 4194304 bytes"),
        (
            format!("source_store: {{url: 'rediss://r.test', tls: {{ca_file: '{large}'}}}}"),
            "larger than 4194304 bytes",
        ),
    ] {
        let error = Config::parse(&text, "test.yml", &Environment::default()).unwrap_err();
        let error = error.to_string();
        assert!(error.contains(remedy) && !error.contains("hunter2"), "{text}: {error}");
    }
}
