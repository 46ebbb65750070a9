//! The defaults of the node and of `provider`, and the written values that win over them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::source::SourceSpec;
use ankusa_node::config::{Config, Environment, redacted};
use serde_json::{Map, Value, json};

const WORKER: &str =
    "url: 'https://worker.example/hooks', secret: whsec_c2VjcmV0IG9mIHRoZSB3b3JrZXIgYWxvbmU=";

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(name)
}

/// Returns a valid value for a variable of `ankusa init`.
fn value_of(variable: &str) -> &'static str {
    match variable {
        "SINK_SECRET" => "whsec_c2VjcmV0IG9mIHRoZSB3b3JrZXIgYWxvbmU=",
        "DISCORD_PUBLIC_KEY" => "706c616365686f6c646572206f6620616e6b75736120696e6974203030303030",
        "SENDGRID_PUBLIC_KEY" => {
            "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEcGxhY2Vob2xkZXIgb2YgYW5rdXNhIGluaXQgMDAwMDEcFjixdk9EBEEHYTuVJGiU3P7Eh7X4JBX6A3belErb6g=="
        }
        "BASIC_LOGIN" | "OKTA_LOGIN" => "user:password",
        _ => "0123456789abcdef0123456789abcdef",
    }
}

fn parse(text: &str) -> Result<Config, String> {
    let variables = text.split("${").skip(1).filter_map(|rest| rest.split_once('}'));
    let environment = Environment::from_iter(variables.map(|(name, _)| (name, value_of(name))));
    Config::parse(text, "test.yml", &environment).map_err(|errors| errors.to_string())
}

/// Returns the effective configuration. No default may cause a warning that it has no effect.
fn effective(text: &str) -> Value {
    let config = parse(text).unwrap();
    let warnings = config.warnings().join("\n");
    assert!(!warnings.contains("no effect") && !warnings.contains("exceeds"), "{warnings}");
    redacted(&config)
}

fn source(keys: &str) -> Value {
    effective(&format!("sources: {{a: {{{keys}}}}}"))["sources"]["a"].take()
}

fn source_error(keys: &str) -> String {
    parse(&format!("sources: {{a: {{{keys}}}}}")).unwrap_err()
}

/// Returns the sources that `init` prints for every provider, by provider and with their secrets.
pub(crate) fn sources_of_init() -> Map<String, Value> {
    as_json(specs_of_init())
}

pub(crate) fn specs_of_init() -> BTreeMap<String, SourceSpec> {
    let schema = ankusa_node::config::source_schema();
    let providers = schema["properties"]["provider"]["anyOf"][0]["enum"].as_array().unwrap();
    let providers: Vec<&str> = providers.iter().filter_map(Value::as_str).collect();

    let mut init = Command::new(env!("CARGO_BIN_EXE_ankusa"));
    init.args(["init", "--print", "--worker", "https://worker.example/hooks", "--config"]);
    let printed =
        init.arg("/dev/null").args(["--provider", &providers.join(",")]).output().unwrap();
    let printed = String::from_utf8(printed.stdout).unwrap();

    let sources = specs_of(&format!("sources:\n{printed}"));
    assert_eq!(sources.len(), providers.len());
    sources
}

fn as_json(sources: BTreeMap<String, SourceSpec>) -> Map<String, Value> {
    sources.into_iter().map(|(id, source)| (id, json!(source))).collect()
}

/// Returns the effective sources of a file, without the random suffixes of their ids.
fn specs_of(text: &str) -> BTreeMap<String, SourceSpec> {
    let without_suffix = |id: &str| match id.rsplit_once('_') {
        Some((name, suffix)) if suffix.len() == 32 => name.to_owned(),
        _ => id.to_owned(),
    };
    let sources = parse(text).unwrap().sources;
    sources.into_iter().map(|(id, source)| (without_suffix(&id), source)).collect()
}

/// The providers for which `init` writes a `response` that their table does not have.
const UNLISTED: [&str; 5] = ["basic", "bearer", "hmac", "jwt", "none"];

#[test]
fn every_provider_means_what_init_of_0_5_0_wrote() {
    let mut expected = as_json(specs_of(
        &fs::read_to_string(path("tests/fixtures/init-sources-e324e27b.yml")).unwrap(),
    ));
    assert_eq!(expected.len(), 66);

    // The intended differences. `false` is the default of the two keys of monday.
    for unlisted in ["basic", "bearer", "hmac", "none"] {
        expected[unlisted]["reply"] = json!({"sink": "worker", "within_ms": 2500});
    }
    for unlisted in UNLISTED {
        expected[unlisted]["response"] = json!({"status": 200});
    }
    for key in ["keep_header_case", "subpaths"] {
        expected["monday"][key] = json!(false);
    }
    expected["slack"]["sinks"][0]["accepted_responses"] =
        json!([{"status": 404, "contains": "unhandled request"}]);

    // Some providers have gained an event type or an id since, which `provider_events` tests.
    for (provider, source) in sources_of_init() {
        for key in ["event_type", "dedupe"] {
            if expected[&provider][key].is_null() && !source[key].is_null() {
                expected[&provider][key] = source[key].clone();
            }
        }
    }

    // These defaults come with the type of verification.
    for source in expected.values_mut() {
        source.as_object_mut().unwrap().remove("dedupe_per_endpoint");
    }
    for provider in ["discord", "linear", "mailgun", "paypal", "sendgrid"] {
        expected[provider]["verify"].as_object_mut().unwrap().remove("tolerance_seconds").unwrap();
    }
    expected["mailgun"].as_object_mut().unwrap().remove("max_body_bytes").unwrap();

    let short = sources_of_init();
    for provider in ["discord", "slack", "twilio"] {
        expected[provider]["reply"]["interactive"] =
            short[provider]["reply"]["interactive"].clone();
    }
    for (provider, source) in &expected {
        assert_eq!(short[provider], *source, "{provider}");
    }
}

/// A known event id gets no digest of the content, and so no new idempotency key.
#[test]
fn every_provider_keeps_the_dedupe_keys_that_init_of_0_5_0_gave_it() {
    let text = fs::read_to_string(path("tests/fixtures/init-sources-e324e27b.yml")).unwrap();
    for (id, source) in &parse(&text).unwrap().sources {
        let Some(dedupe) = source.effective_dedupe() else { continue };
        let mut source = source.clone();
        let was_per_endpoint = source.dedupe_per_endpoint.take() == Some(true);
        assert_eq!(source.dedupes_per_endpoint(), was_per_endpoint, "{id}");

        let mut hook = Envelope::new(HookId::v7(1, 1), id, "{}");
        hook.dedupe_key = Some("evt_1".into());
        dedupe.build().unwrap().for_source(&source).complete_key(&mut hook);
        assert_eq!(hook.dedupe_key.unwrap(), "evt_1", "{id}");
    }
}

#[test]
fn an_empty_file_has_the_defaults_of_a_program_with_or_without_an_edition() {
    for text in ["", "edition: 2027"] {
        assert_eq!(parse(text).unwrap(), Config::default(), "{text}");
    }
}

#[test]
fn a_written_value_wins_and_an_empty_section_keeps_the_defaults() {
    for (text, pointer, expected) in [
        ("", "/history/retention_days", json!(30)),
        ("history:", "/history/retention_days", json!(30)),
        ("history: on", "/history/retention_days", json!(30)),
        ("history: {max_bytes: 1GiB}", "/history/retention_days", json!(30)),
        ("history: {retention_days: 7}", "/history/retention_days", json!(7)),
        ("history: false", "/history", Value::Null),
        ("dispatch: {retry: }", "/dispatch/retry/max_elapsed_ms", json!(259_200_000)),
        ("dispatch: {retry: }", "/dispatch/retry/max_attempts", json!(1_000_000)),
        ("dispatch: {retry: }", "/dispatch/retry/slow_repeats", json!(true)),
        (
            "dispatch: {retry: {max_elapsed_ms: null}}",
            "/dispatch/retry/max_elapsed_ms",
            Value::Null,
        ),
        ("dispatch: {retry: {max_attempts: 5000}}", "/dispatch/retry/max_elapsed_ms", Value::Null),
        ("dispatch: {retry: {max_ms: 1d}}", "/dispatch/retry/max_elapsed_ms", Value::Null),
        ("dispatch: {retry: {slow_repeats: no}}", "/dispatch/retry/slow_repeats", json!(false)),
        ("", "/dispatch/retry/slow_repeats", json!(true)),
        ("dispatch: {retry: {max_ms: 1s}}", "/dispatch/retry/slow_repeats", json!(false)),
        ("dispatch: {retry: {base_ms: 1s}}", "/dispatch/retry/slow_repeats", json!(false)),
        (
            "dispatch: {retry: {max_ms: 1s, slow_repeats: on}}",
            "/dispatch/retry/slow_repeats",
            json!(true),
        ),
        ("dispatch: {retry: {max_ms: 1s}}", "/dispatch/retry/max_attempts", json!(1_000_000)),
        ("dispatch: {retry: {max_ms: 1d}}", "/dispatch/retry/max_attempts", json!(84)),
        ("archive: false", "/node/roles", json!(["edge", "dispatch"])),
        ("archive:", "/node/roles", json!(["edge", "dispatch", "storage"])),
        ("", "/node/roles", json!(["edge", "dispatch", "storage"])),
        ("", "/archive/retention_days", Value::Null),
        ("node: {roles: [edge, dispatch]}", "/node/roles", json!(["edge", "dispatch"])),
    ] {
        assert_eq!(*effective(text).pointer(pointer).unwrap_or(&Value::Null), expected, "{text}");
    }
}

#[test]
fn a_file_that_configures_backups_or_a_log_gets_them_unless_it_turns_them_off() {
    let bucket = "storage: {type: s3, s3: {bucket: hooks}}\nintake: {type: bucket, node_id: a}";
    for (text, wal_type, has_backups) in [
        (String::new(), "disk", false),
        ("backup:".to_owned(), "disk", false),
        ("intake: {node_id: a}".to_owned(), "disk", false),
        ("backup: {keep: 5}".to_owned(), "disk", true),
        ("backup: {keep: 5, enabled: false}".to_owned(), "disk", false),
        (bucket.to_owned(), "dual", true),
        (format!("{bucket}\nwal: {{type: disk}}"), "disk", false),
    ] {
        let config = parse(&text).unwrap();
        assert_eq!(
            (config.wal.kind.as_str(), config.backup.enabled),
            (wal_type, has_backups),
            "{text}"
        );
    }

    let kafka = parse("intake: {kafka: {brokers: ['kafka:9092']}}").unwrap_err();
    assert!(kafka.contains("intake.node_id: is required with wal.type dual"), "{kafka}");

    // The log admits the largest mail, unless its limit is written.
    let mail = "sources: {a: {max_body_bytes: 60MiB, sinks: [{type: log}]}}";
    assert!(parse(&format!("{bucket}\n{mail}")).is_ok());
    let limited = bucket.replace("node_id", "max_record_bytes: 33MiB, node_id");
    assert!(parse(&format!("{limited}\n{mail}")).unwrap_err().contains("intake.max_record_bytes"));
}

#[test]
fn a_mapping_merges_by_key_and_a_choice_replaces_the_default_or_turns_it_off() {
    let usual = &sources_of_init()["slack"]["reply"]["interactive"];
    for (keys, key, expected) in [
        ("reply: {within_ms: 2s}", "reply", json!({"within_ms": 2000, "interactive": usual})),
        ("reply: ", "reply", json!({"within_ms": 2500, "interactive": usual})),
        ("reply: {interactive: off}", "reply", json!({"within_ms": 2500, "interactive": false})),
        (
            "reply: {interactive: {form.a: 01}}",
            "reply",
            json!({"within_ms": 2500, "interactive": {"form.a": "01"}}),
        ),
        ("reply: off", "reply", Value::Null),
        ("dedupe: {header: x-id}", "dedupe", json!({"header": "x-id", "ttl_seconds": 259_200})),
        ("dedupe: false", "dedupe", Value::Null),
        ("handshake: false", "handshake", Value::Null),
        ("event_type: {header: x-type}", "event_type", json!({"header": "x-type"})),
        ("subpaths: false", "subpaths", json!(false)),
        ("on_verify_failure: reject", "on_verify_failure", json!("reject")),
    ] {
        let slack = source(&format!(
            "provider: Slack, verify: {{secret: s}}, sinks: [{{{WORKER}}}], {keys}"
        ));
        assert_eq!(slack[key], expected, "{keys}");
    }

    let signed = "provider: gitlab, verify: {type: github, secret: s}, sinks: [{type: log}]";
    assert_eq!(source(signed)["verify"], json!({"type": "github", "secret": "[REDACTED]"}));
}

#[test]
fn only_the_handler_gets_the_token_and_replies() {
    let telegram = |sinks: &[&str], more: &str| {
        let sinks: Vec<_> = sinks.iter().map(|keys| format!("{{{WORKER}, {keys}}}")).collect();
        format!(
            "provider: telegram, verify: {{secret: s}}, sinks: [{{type: log}}, {}], {more}",
            sinks.join(", ")
        )
    };
    for (sinks, more, handlers, replying) in [
        (&["name: app"][..], "", vec!["app"], json!("app")),
        (&["name: audit", "name: worker"], "", vec!["worker"], json!("worker")),
        (&["name: audit", "name: app, as_provider: true"], "", vec!["app"], json!("app")),
        (&["name: worker", "name: app, as_provider: true"], "", vec!["app"], json!("app")),
        (&["name: audit", "name: app"], "reply: {sink: app}", vec!["app"], json!("app")),
        (&["name: app, as_provider: false"], "", vec![], json!("app")),
        (&["name: chat, transform: {body: '{}'}"], "", vec![], Value::Null),
    ] {
        let source = source(&telegram(sinks, more));
        let all = source["sinks"].as_array().unwrap();
        let found = all.iter().filter(|sink| sink["as_provider"] == true).map(|sink| &sink["name"]);
        assert_eq!(found.collect::<Vec<_>>(), handlers, "{sinks:?}");
        assert_eq!(source["reply"]["sink"], replying, "{sinks:?}");
        assert!(all[1..].iter().all(|sink| sink["permanent_statuses"] == json!([410, 413, 422])));
    }

    for (sinks, start) in [
        (["name: audit", "name: app"], "sources.a.provider: the source has several HTTP sinks"),
        (["as_provider: false", "as_provider: false"], "sources.a.reply.sink: is required"),
    ] {
        let error = source_error(&telegram(&sinks, ""));
        assert!(error.starts_with(start), "{error}");
    }
}

#[test]
fn a_default_of_a_source_follows_the_settings_of_the_node() {
    let gitlab = format!(
        "sources: {{a: {{provider: gitlab, verify: {{secret: s}}, sinks: [{{{WORKER}}}]}}}}"
    );
    for (settings, pointer, expected) in [
        ("", "/sources/a/sinks/0/timeout_ms", json!(300_000)),
        ("dispatch: {attempt_timeout_ms: 20s}", "/sources/a/sinks/0/timeout_ms", json!(20_000)),
        ("dispatch: {attempt_timeout_ms: 8m}", "/sources/a/sinks/0/timeout_ms", json!(480_000)),
        ("wal: {type: none}", "/sources/a/sinks/0/timeout_ms", json!(5_000)),
        (
            "wal: {type: none, publish_timeout_ms: 9s}",
            "/sources/a/sinks/0/timeout_ms",
            json!(9_000),
        ),
        ("", "/sources/a/max_body_bytes", json!(25 << 20)),
        ("batcher: {max_queue_bytes: 20MiB}", "/sources/a/max_body_bytes", json!(20 << 20)),
        ("http: {max_body_bytes: 1MB}", "/sources/a/max_body_bytes", Value::Null),
        ("wal: {type: none}", "/sources/a/dedupe", Value::Null),
        ("wal: {type: none}", "/sources/a/on_verify_failure", json!("reject")),
        ("wal: {type: none}", "/history", Value::Null),
    ] {
        let config = effective(&format!("{settings}\n{gitlab}"));
        assert_eq!(*config.pointer(pointer).unwrap_or(&Value::Null), expected, "{settings}");
    }

    let unverified = source("provider: shopify, verify: {type: none}, sinks: [{type: log}]");
    assert_eq!(unverified["on_verify_failure"], "reject");
    assert_eq!(effective("node: {roles: [claim_check]}")["history"], Value::Null);
}

#[test]
fn a_generic_provider_yields_to_a_written_response_and_to_the_login_of_a_sink() {
    let bearer = |sink: &str, more: &str| {
        source(&format!("provider: bearer, verify: {{secret: s}}, {more} sinks: [{{{sink}}}]"))
    };
    assert_eq!(bearer(WORKER, "response: {body: TSOK},")["reply"], Value::Null);
    assert_eq!(bearer(WORKER, "response: {body: TSOK}, reply: {},")["reply"]["within_ms"], 2500);

    let with_login = WORKER.replace("//", "//user:password@");
    for (sink, as_provider) in [
        (format!("{WORKER}, headers: {{x-team: a}}"), json!(true)),
        (format!("{WORKER}, headers: {{Authorization: Bearer b}}"), Value::Null),
        (with_login, Value::Null),
    ] {
        assert_eq!(bearer(&sink, "")["sinks"][0]["as_provider"], as_provider, "{sink}");
    }
}

#[test]
fn only_a_misspelled_provider_gets_a_suggestion() {
    for (name, expected) in [
        ("gihtub", Some("github")),
        ("slak", Some("slack")),
        ("Twillo", Some("twilio")),
        ("standard-webhook", Some("standard_webhooks")),
        ("watsapp", Some("whatsapp")),
        ("paystack", None),
        ("sendbird", None),
        ("spotify", None),
        ("gitee", None),
        ("loom", None),
    ] {
        let error = source_error(&format!("provider: {name}, sinks: [{{type: log}}]"));
        let suggested = error.split("Did you mean ").nth(1).and_then(|rest| rest.split('?').next());
        assert_eq!(suggested, expected, "{error}");
        assert!(error.contains("use hmac"), "{error}");
    }
}

#[test]
fn an_error_names_a_line_of_the_file() {
    let log = "sinks: [{type: log}]";
    for (keys, start) in [
        (format!("provider: gihtub, {log}"), "sources.a.provider: is not a listed provider"),
        (format!("provider: github, {log}"), "sources.a.verify.secret: "),
        (format!("provider: github, verify: , {log}"), "sources.a.verify.secret: "),
        (format!("provider: github, verify: false, {log}"), "sources.a.verify must be a mapping"),
        (format!("provider: twilio, verify: {{secret: s}}, {log}"), "sources.a.verify.url: "),
        (
            format!("provider: google_pubsub, verify: {{audience: a}}, {log}"),
            "sources.a.verify.claims.email: is required",
        ),
        (
            format!(
                "provider: standard_webhooks, verify: {{secret: c2VjcmV0IG9mIHRoZSBwcm92aWRlciBhbG9uZQ==}}, store_headers: {{drop: [webhook-id]}}, sinks: [{{{WORKER}}}]"
            ),
            "sources.a.provider: a default does not suit this file, so set its key yourself: sources.a.sinks[0].as_provider",
        ),
    ] {
        let error = source_error(&keys);
        assert!(error.lines().any(|line| line.starts_with(start)), "{keys}: {error}");
    }

    for edition in ["2026", "2028", "latest"] {
        let error = parse(&format!("edition: {edition}")).unwrap_err();
        assert!(error.starts_with("edition"), "{error}");
    }
}

#[test]
fn only_a_handler_on_loopback_keeps_the_host() {
    for (sink, keeps_host) in [
        ("url: 'http://127.0.0.1:8080/'", true),
        ("url: 'http://LOCALHOST/'", true),
        ("url: 'http://[::1]/'", true),
        ("url: 'https://worker.example/'", false),
        ("url: 'http://localhost/', keep_host: no", false),
        ("url: 'http://localhost/', headers: {Host: a.example}", false),
        ("url: 'http://localhost/', as_provider: false, allow_unsigned: true", false),
    ] {
        let file = effective(&format!(
            "egress: {{allow_http: true, allow: [127.0.0.1, '::1']}}\nsources: {{a: {{provider: none, sinks: [{{{sink}}}]}}}}"
        ));
        assert_eq!(file["sources"]["a"]["sinks"][0]["keep_host"] == true, keeps_host, "{sink}");
    }
}

#[test]
fn an_accepted_response_needs_both_its_status_and_its_text() {
    for (entry, key) in [
        ("status: 404", "contains"),
        ("contains: x", "status"),
        ("status: 404, contains: ' '", "contains"),
    ] {
        let error =
            source_error(&format!("sinks: [{{{WORKER}, accepted_responses: [{{{entry}}}]}}]"));
        assert!(error.contains(&format!("accepted_responses[0].{key}")), "{error}");
    }
}

#[test]
fn only_a_storage_section_requests_an_archive_that_is_never_trimmed() {
    let is_requested = |text: &str, variables: &[(&str, &str)]| {
        let environment = variables.iter().copied().collect();
        Config::parse(text, "test", &environment).unwrap().storage.is_set
    };
    assert!(!is_requested("archive: {retention_days: 30}", &[]));
    assert!(is_requested("storage: {type: local}", &[]));
    assert!(is_requested("{}", &[("ANKUSA_STORAGE_TYPE", "local")]));
}
