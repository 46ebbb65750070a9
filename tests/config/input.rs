//! Ordinary spellings are accepted, and the message for any other names its cause without repeating a secret.

use ankusa_node::config::{Config, Environment, redacted};
use serde_json::json;

fn parse_in(text: &str, variables: &[(&str, &str)]) -> Result<Config, String> {
    let environment: Environment = variables.iter().copied().collect();
    Config::parse(text, "test.yml", &environment).map_err(|errors| errors.to_string())
}

fn parse(text: &str) -> Result<Config, String> {
    parse_in(text, &[])
}

fn source(keys: &str) -> String {
    format!("sources: {{a: {{sinks: [{{type: log}}], {keys}}}}}")
}

fn sink(keys: &str) -> String {
    format!(
        "sources: {{a: {{sinks: [{{type: http, url: \"https://w.example\", secret: s, {keys}}}]}}}}"
    )
}

#[test]
fn an_ordinary_spelling_equals_its_canonical_form() {
    let plain: fn(&str) -> String = str::to_owned;
    for (wrap, template, spelled, canonical) in [
        (plain, "dispatch: {attempt_timeout_ms: @}", "1m30s", "90000"),
        (plain, "dispatch: {attempt_timeout_ms: @}", "1e4", "10000"),
        (plain, "dispatch: {attempt_timeout_ms: @}", "5000.0", "5000"),
        (plain, "quarantine: {retention_days: @}", "2 weeks", "14"),
        (plain, "quarantine: {rate: @}", "30/min", "0.5"),
        (plain, "batcher: {max_queue_bytes: @}", "8MB", "8000000"),
        (plain, "batcher: {tenant_share_percent: @}", "50%", "50"),
        (plain, "store: {scrub_bytes_per_s: @}", "1MiB/s", "1048576"),
        (plain, "rate_limits: {node: {bytes_rate: 1MB, bytes_burst: @}}", "1GB", "1000000000"),
        (plain, "log: {level: @}", "WARN", "warning"),
        (plain, "dispatch: {retry: {jitter: @}}", "no", "false"),
        (plain, "http: {ip: @}", "\"[::1]\"", "\"::1\""),
        (plain, "node: {roles: @}", "\"edge, storage,\"", "[edge, storage]"),
        (plain, "routes: {seed: [{id: a, path: /a, methods: @}]}", "put", "[PUT]"),
        (source, "verify: {type: @, secret: whsec_AAAA}", "Standard-Webhooks", "standard_webhooks"),
        (source, "verify: {type: stripe, secret: s, tolerance_seconds: @}", "5m", "300"),
        (source, "verify: {type: github, secret: @}", "[new, \"${OLD:-}\"]", "[new]"),
        (
            source,
            "verify: {type: github, secret: @}",
            "[007, 12e4567, 0x1F]",
            "['007', '12e4567', '0x1F']",
        ),
        (
            source,
            "verify: {type: github, secret: @}",
            "[123456789012345678901234567890, -123456789012345678901234567890]",
            "['123456789012345678901234567890', '-123456789012345678901234567890']",
        ),
        (source, "dedupe: {preset: GitHub, ttl_seconds: @}", "7d", "604800"),
        (sink, "method: @", "PUT", "put"),
        (
            sink,
            "headers: @",
            "{a: 2, b: 1.10, c: +1555, d: True}",
            "{a: '2', b: '1.10', c: '+1555', d: 'True'}",
        ),
    ] {
        let [spelled, canonical] =
            [spelled, canonical].map(|value| wrap(&template.replace('@', value)));
        assert_eq!(parse(&spelled), Ok(parse(&canonical).unwrap()), "{spelled}");
    }
}

#[test]
fn x_keys_hold_anchors_and_empty_documents_are_skipped() {
    let anchored = "\u{feff}---\nx-unused: ${UNSET}\nx-sink: &sink {type: log, name: 0x10}\n\
                    sources: {x-a: {x-note: hi, sinks: [{<<: *sink}]}}\n---\n";
    let expected = parse("sources: {x-a: {sinks: [{type: log, name: '0x10'}]}}").unwrap();
    assert_eq!(parse(anchored), Ok(expected));
    // A header at the wrong indentation must not be ignored.
    assert!(parse(&sink("x-api-key: k")).unwrap_err().contains("x-api-key: unknown key"));
}

#[test]
fn an_error_names_its_cause() {
    for (text, cause) in [
        ("dispatch: {concurrency: 0XFF}", "must be a whole number > 0, got \"0XFF\""),
        ("http: {max_body_bytes: 8M}", "http.max_body_bytes: \"8M\" is ambiguous"),
        ("http: {max_body_bytes: 10s}", "is not a size"),
        ("http: {body_timeout_ms: 2d}", "must be <= 86400000 milliseconds, got \"2d\""),
        ("http: {body_timeout_ms: 5.000}", "without thousands separators"),
        ("http:\n  body_timeout_ms: 5,000", "without thousands separators"),
        ("quarantine: {retention_days: 36h}", "is not a whole number of days"),
        ("control: {socket: false}", "must be a string, got false"),
        ("log.level: debug", "\"log.level\": unknown key; nest keys"),
        ("log: {}\n---\nhttp: {}", "line 3: a second YAML document"),
        ("log: {}\nlog: {}", "line 2, column 1: duplicate key \"log\""),
        ("log:\n\tlevel: info", "indent with spaces"),
        ("log:\n  level:info", "with a space after each colon"),
        ("log:\n  level:\u{a0}info\n  format: json", "line 2 has a non-breaking space"),
        ("```yaml\nlog: {}\n```", "Markdown code fence"),
        ("// Logs\n{\"log\": {}}", "a comment starts with #"),
        ("admin: {tokens: [{scopes: [*]}]}", "quote a value that starts with *"),
        ("http: {tls: {key_file: -----BEGIN PRIVATE KEY}}", "not its contents"),
        ("log: {level: ${LEVEL}}", "put a reference in quotes"),
        ("log:\n  level: {{ .Values.level }}", "template"),
        ("node:\n  data_dir: \"C:\\data\"", "single quotes"),
        ("\"\\e[2J\": 1", "\\u{1b}"),
    ] {
        let error = parse(text).unwrap_err();
        assert!(error.contains(cause), "{text}: {error}");
    }
}

#[test]
fn no_error_repeats_a_misplaced_secret() {
    let block =
        |secret: &str| format!("sources:\n  a:\n    verify:\n      type: github\n      {secret}\n");
    for text in [
        source("verify: hunter2"),
        source("verify: {type: github, secret:hunter2}"),
        source("verify: {type: github, secret: a,hunter2}"),
        sink("headers: \"Authorization: hunter2\""),
        sink("headers: {Authorization:hunter2}"),
        sink("headers: [hunter2]"),
        block("secret: !hunter2"),
        block("secret: *hunter2"),
        block("secret: &hunter2"),
        block("secret: @hunter2"),
        block("secret: \"hunter2"),
        block("secret:hunter2"),
        block("  secret:hunter2"),
        "sources: {a: {sinks: [\"https://w/hunter2\"]}}".to_owned(),
        "admin: {tokens: hunter2}".to_owned(),
        "admin: {tokens: [hunter2]}".to_owned(),
        "storage: {s3: \"s3://k:hunter2@b\"}".to_owned(),
    ] {
        let error = parse(&text).unwrap_err();
        assert!(!error.contains("hunter2"), "{text}: {error}");
    }
}

#[test]
fn stray_bytes_are_removed_from_every_kind_of_secret() {
    let directory = tempfile::tempdir().unwrap();
    let secret = "0123456789abcdef0123456789abcdef";
    let text = "admin: {tokens: [{name: a, token: \"@\", scopes: \"*\"}]}\n\
        backup: {signing_key: \"@\"}\n\
        egress: {proxy: \"http://me:@\\x40proxy.example:1\"}\n\
        storage: {type: s3, s3: {bucket: \"@\", access_key_id: \"@\", secret_access_key: \" @ \"}}\n\
        sources: {a: {handshake: {type: meta, verify_token: \"@\"}, sinks: [{type: http, \
        url: \"https://w.example/@\", allow_unsigned: true, headers: {authorization: \"Bearer @\"}}]}}";
    let expected = parse(&text.replace('@', secret)).unwrap();
    let marked = format!("\u{feff}{secret}\r\n\n");
    assert_eq!(parse_in(&text.replace('@', "${S}"), &[("S", &marked)]).as_ref(), Ok(&expected));
    let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [marked.as_bytes(), &utf16] {
        let file = directory.path().join("secret");
        std::fs::write(&file, bytes).unwrap();
        let reference = format!("${{file:{}}}", file.display());
        assert_eq!(parse(&text.replace('@', &reference)).as_ref(), Ok(&expected));
    }
}

#[test]
fn a_shared_secret_is_used_with_and_without_stray_bytes_if_both_forms_are_valid() {
    let secrets = |kind: &str, secret: &str| {
        let text = format!(
            "sources: {{a: {{verify: {{type: {kind}, secret: \"${{S}}\"}}, \
             sinks: [{{type: http, url: \"https://w.example\", secret: \"${{S}}\"}}]}}}}"
        );
        let source = json!(parse_in(&text, &[("S", secret)]).unwrap().sources["a"]);
        json!([source["verify"]["secret"], source["sinks"][0]["secret"]])
    };
    assert_eq!(secrets("github", "s\n"), json!([["s", "s\n"], ["s\n", "s"]]));
    assert_eq!(secrets("github", "s"), json!(["s", "s"]));
    let with_mark = secrets("svix", "whsec_AAAA\u{feff}");
    assert_eq!(with_mark, json!([["whsec_AAAA"], ["whsec_AAAA"]]));
}

#[test]
fn the_path_of_a_sink_url_is_shown_only_while_it_consists_of_common_words() {
    for (path, shown) in [
        ("/", "/"),
        ("/api/v1/webhooks/stripe/", "/api/v1/webhooks/stripe/"),
        ("/services/T0/B0/token", "/[REDACTED]"),
        ("/hooks/catch/1/abcdef/?a=b", "/hooks/[REDACTED]?a=[REDACTED]"),
    ] {
        let text = sink("").replace("w.example", &format!("w.example{path}"));
        let config = redacted(&parse(&text).unwrap());
        assert_eq!(config["sources"]["a"]["sinks"][0]["url"], format!("https://w.example{shown}"));
    }
}

#[test]
fn a_node_is_located_without_its_secrets_but_not_from_a_misspelled_file() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("ankusa.yml");
    let environment =
        Environment::from_iter([("ANKUSA_DATA_DIR", "/srv"), ("ANKUSA_LOG_LEVEL", "loud")]);
    let locate = |text: &str| {
        std::fs::write(&file, text).unwrap();
        let port = Config::locate(&file, &environment).map(|config| config.http.port);
        (Config::locate_socket(&file, &environment).ok(), port.ok())
    };
    let socket = Some("/srv/b/control.sock".into());
    let rest =
        "node: {instance: b}\nadmin: {tokens: [{token: \"${UNSET}\"}]}\ndispatch: {batch: 0}";
    assert_eq!(locate(&format!("{rest}\nhttp: {{port: 7}}")), (socket.clone(), Some(7)));
    assert_eq!(locate(&format!("{rest}\nhttp: {{port: \"${{UNSET}}\"}}")), (socket, None));
    for wrong in [
        "services: {}",
        "node: {instanse: b}",
        "node.instance: b",
        "node: {instance: \"${UNSET}\"}",
    ] {
        assert_eq!(locate(wrong), (None, None), "{wrong}");
    }
}
