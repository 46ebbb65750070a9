//! Direct mode: the settings that it rejects, and those that it warns about.

use ankusa_node::config::{Config, Environment, Role};

const HTTP: &str = "type: http, url: 'https://worker.test/', allow_unsigned: true";

/// Loads `text` with the mode set by the environment. Returns the warnings, or the errors.
fn load(text: &str) -> Result<(Config, Vec<String>), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let environment: Environment = [("ANKUSA_WAL_TYPE", "none")].into_iter().collect();
    let loaded = Config::load_with_warnings(file.path(), &environment);
    let (config, mut warnings) = loaded.map_err(|errors| errors.to_string())?;
    warnings.extend(config.warnings());
    Ok((config, warnings))
}

fn source(keys: &str, sink_keys: &str) -> String {
    format!("sources: {{a: {{{keys} sinks: [{{type: log}}, {{{HTTP}, {sink_keys}}}]}}}}")
}

#[test]
fn a_setting_that_needs_a_queue_is_an_error_at_its_key() {
    let unsupported = |key: &str| format!("sources.a.{key}: is not supported with wal.type none: ");
    let not_durable = "sources.a.sinks: must include a durable sink".to_owned();
    for (text, start) in [
        ("sources: {a: {sinks: [{type: log}]}}".to_owned(), not_durable.clone()),
        ("sources: {a: {sinks: [{type: redis, url: 'redis://cache.test', channel: c}]}}".to_owned(), not_durable),
        (source("dedupe: github,", ""), unsupported("dedupe")),
        (source("", "ordered: true"), unsupported("sinks[1].ordered")),
        (source("", "ordered: {by: {header: x-order}}"), unsupported("sinks[1].ordered")),
        (source("", "enabled: false"), unsupported("sinks[1].enabled")),
        (source("", "retry: {max_attempts: 3}"), unsupported("sinks[1].retry")),
        (source("", "permanent_statuses: [400]"), unsupported("sinks[1].permanent_statuses")),
        (source("", "rate_limit: {rate: 5}"), unsupported("sinks[1].rate_limit")),
        (
            "sources: {a: {sinks: [{type: nats, servers: ['n.test:4222'], subject: s, ordered: true}]}}".to_owned(),
            unsupported("sinks[0].ordered"),
        ),
        ("node: {roles: [dispatch]}".to_owned(), "node.roles: must include edge".to_owned()),
        ("wal: {max_inflight_bytes: 1000}".to_owned(), "wal.max_inflight_bytes must be >= http.max_body_bytes".to_owned()),
        (
            format!("wal: {{max_inflight_bytes: 10MiB}}\n{}", source("max_body_bytes: 11MiB,", "")),
            "sources.a.max_body_bytes must be <= wal.max_inflight_bytes".to_owned(),
        ),
    ] {
        let errors = load(&text).unwrap_err();
        assert!(errors.starts_with(&start) && errors.lines().count() == 1, "{text}: {errors}");
    }
}

#[test]
fn settings_that_work_without_a_queue_are_accepted_without_a_warning() {
    let sources = source("enabled: false,", "ordered: false, enabled: true, concurrency: 4");
    let lifecycle = format!("lifecycle: {{sinks: [{{{HTTP}, retry: {{max_attempts: 3}}}}]}}");
    let (config, warnings) = load(&format!("{sources}\n{lifecycle}")).unwrap();
    assert_eq!((config.node.roles, warnings), ([Role::Edge].into(), Vec::new()));
}

#[test]
fn a_section_without_effect_gets_a_warning() {
    for (text, start) in [
        ("node: {roles: [edge, dispatch]}", "node.roles: dispatch has no effect"),
        ("batcher: {partitions: 4}", "batcher: has no effect"),
        ("dispatch: {concurrency: 4}", "dispatch: has no effect"),
        ("archive: {retention_days: 4}", "archive.retention_days has no effect"),
        ("shutdown: {drain_ms: 1s}", "shutdown.drain_ms: is less than wal.publish_timeout_ms"),
    ] {
        let (_, warnings) = load(&format!("{text}\n{}", source("", ""))).unwrap();
        assert!(matches!(&warnings[..], [only] if only.starts_with(start)), "{text}: {warnings:?}");
    }
    let slow =
        format!("sources: {{a: {{sinks: [{{{HTTP}, timeout_ms: 9s}}]}}}}\nwal: {{type: none}}");
    let warnings = Config::parse(&slow, "", &Environment::default()).unwrap().warnings();
    assert!(warnings.concat().contains("sinks[0].timeout_ms: has no effect above"), "{warnings:?}");

    let on_disk =
        Config::parse("wal: {publish_timeout_ms: 1s}", "", &Environment::default()).unwrap();
    assert!(
        on_disk
            .warnings()
            .contains(&"wal.publish_timeout_ms: has no effect: wal.type is not none".to_owned())
    );
}

#[test]
fn claims_in_the_data_directory_get_a_warning() {
    let sources = "sources: {a: {sinks: [{type: nats, servers: ['n.test:4222'], subject: s}]}}";
    let (_, warnings) = load(sources).unwrap();
    assert!(warnings[0].starts_with("claim_check.store: is in node.data_dir"), "{warnings:?}");
    let shared = "storage: {type: local, local: {root: /mnt/shared}}";
    assert_eq!(load(&format!("{sources}\n{shared}")).unwrap().1, Vec::<String>::new());
}

#[test]
fn the_example_passes_check_config_without_a_warning() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/config/examples/direct.yml");
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_ankusa"));
    command.env_clear().args(["check-config", "--config", file]);
    for name in ["STRIPE_SECRET", "BILLING_WHSEC"] {
        command.env(name, "whsec_c2VjcmV0IGZvciB0aGVzZSB0ZXN0cw==");
    }
    let output = command.output().unwrap();
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    assert_eq!(
        (out.as_str(), err.as_str()),
        ("config OK: roles=edge sources=stripe wal=none\n", "")
    );
}
