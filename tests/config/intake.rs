//! The section `intake`, and the requirements of `wal.type: dual`.

use std::time::Duration;

use ankusa_actors::intake::IntakeSettings;
use ankusa_node::config::{Config, Environment, redacted};
use serde_json::{Value, json};

/// A valid configuration of dual mode, with the value at each dotted key replaced.
fn dual(changes: &[(&str, Value)]) -> Result<Config, String> {
    let mut file = json!({
        "wal": {"type": "dual"},
        "backup": {"enabled": true, "max_age_ms": 120_000},
        "intake": {"node_id": "node-a", "kafka": {"brokers": ["kafka.example:9092"]}},
    });
    for (key, value) in changes {
        *key.split('.').fold(&mut file, |place, name| &mut place[name]) = value.clone();
    }
    let parsed = Config::parse(&file.to_string(), "test.yml", &Environment::default());
    parsed.map_err(|errors| errors.to_string())
}

#[test]
fn the_keys_become_the_settings() {
    let config = dual(&[
        ("intake.publish_timeout_ms", json!("3s")),
        ("intake.pending.max_records", json!(9)),
    ])
    .unwrap();
    let expected = IntakeSettings {
        publish_timeout: Duration::from_secs(3),
        max_pending_records: 9,
        backup_max_age: Duration::from_secs(120),
        ..IntakeSettings::new("node-a")
    };
    assert_eq!(config.intake_settings(), Some(expected));
    assert_eq!(config.intake.topic(), "ankusa.intake.default");
    assert_eq!(dual(&[("intake.fleet", json!("eu"))]).unwrap().intake.topic(), "ankusa.intake.eu");
    assert_eq!(dual(&[("intake.topic", json!("hooks"))]).unwrap().intake.topic(), "hooks");

    assert!(dual(&[("intake.kafka.tls", json!(true))]).unwrap().intake.kafka.ssl);

    let variables: Environment = [("ANKUSA_INTAKE_NODE_ID", "node-7")].into_iter().collect();
    let config = Config::parse("", "test.yml", &variables).unwrap();
    assert_eq!(
        (config.intake.node_id.as_deref(), config.intake_settings()),
        (Some("node-7"), None)
    );
}

#[test]
fn an_unmet_requirement_is_reported_at_its_key() {
    let source = json!({"max_body_bytes": 9_999_999, "sinks": [{"type": "log"}]});
    for (key, value, start) in [
        ("node.roles", json!(["dispatch"]), "node.roles: must include edge"),
        ("backup.enabled", json!(false), "backup.enabled: must be true"),
        ("backup.max_age_ms", Value::Null, "backup.max_age_ms: is required"),
        ("intake.node_id", Value::Null, "intake.node_id: is required"),
        ("intake.type", json!("jetstream"), "intake.type must be"),
        ("intake.kafka.brokers", json!([]), "intake.kafka.brokers: is required"),
        ("intake.kafka.brokers", json!(["a b"]), "intake.kafka.brokers"),
        ("intake.kafka.sasl.username", json!("u"), "intake.kafka.sasl: requires"),
        ("intake.kafka.tls.ca_file", json!("/no/such.pem"), "intake.kafka.tls.ca_file"),
        ("intake.topic", json!("a/b"), "intake.topic: must be"),
        ("intake.fleet", json!("a/b"), "intake.fleet: must be"),
        ("intake.publish_timeout_ms", json!(99), "intake.publish_timeout_ms must be"),
        (
            "intake.max_record_bytes",
            json!(8_065_535),
            "intake.max_record_bytes must be >= http.max_body_bytes + 65536",
        ),
        (
            "sources.a",
            source,
            "sources.a.max_body_bytes must be <= intake.max_record_bytes - 65536",
        ),
    ] {
        let error = dual(&[(key, value)]).unwrap_err();
        assert!(error.starts_with(start) && !error.contains('\n'), "{key}: {error}");
    }
}

#[test]
fn a_log_in_the_bucket_needs_no_other_key() {
    let bucket = |more: &[(&str, Value)]| {
        let keys = [
            ("intake", json!({"type": "bucket", "node_id": "a"})),
            (
                "backup",
                json!({"enabled": true, "store": {"type": "local", "local": {"root": "/mnt/bucket"}}}),
            ),
        ];
        dual(&[&keys, more].concat())
    };
    let config = bucket(&[("intake.bucket.interval_ms", json!("1s"))]).unwrap();
    assert_eq!(config.backup.max_age_ms, Some(3_600_000));
    let explicit = bucket(&[("intake.publish_timeout_ms", json!(2_000))]).unwrap();
    assert_eq!([&config, &explicit].map(|it| it.intake.publish_timeout_ms), [8_000, 2_000]);
    let shown = &redacted(&config)["intake"];
    assert_eq!(
        (&shown["type"], &shown["bucket"]["interval_ms"]),
        (&json!("bucket"), &json!(1_000))
    );
    for (key, value) in
        [("intake.bucket.interval_ms", 4_001), ("intake.max_record_bytes", 100_000_000)]
    {
        assert!(bucket(&[(key, json!(value))]).unwrap_err().starts_with(key));
    }
    let error = bucket(&[("backup", json!({"enabled": true}))]).unwrap_err();
    assert!(error.starts_with("intake.type: bucket needs a backup store that outlives"), "{error}");
    let warnings = bucket(&[("intake.topic", json!("t"))]).unwrap().warnings().join("\n");
    assert!(warnings.contains("intake.topic: has no effect"), "{warnings}");
}

#[test]
fn an_unmet_requirement_of_peers_is_reported_once_at_its_key() {
    let keys = [
        ("intake", json!({"type": "bucket", "node_id": "a", "peers": "true", "fleet": "eu"})),
        ("storage", json!({"key_prefix": "a/", "local": {"root": "/mnt/bucket"}})),
        ("backup.signing_key", json!("k".repeat(32))),
    ];
    let config = dual(&keys).unwrap();
    assert!(config.intake.peers && !dual(&[]).unwrap().intake.peers);
    assert!(!config.warnings().concat().contains("intake.fleet"));
    for (prefix, warns) in [("a/hooks/", true), ("eu/node-a/hooks/", true), ("data/a/", false)] {
        let config = dual(&[&keys[..], &[("storage.key_prefix", json!(prefix))]].concat()).unwrap();
        assert_eq!(config.warnings().concat().contains("put the name last"), warns, "{prefix}");
    }
    for (key, value, start) in [
        ("wal.type", json!("disk"), "wal.type: must be dual with intake.peers"),
        ("node.roles", json!(["edge", "storage"]), "node.roles: must include dispatch"),
        ("intake.node_id", Value::Null, "intake.node_id: is required"),
        ("backup.enabled", json!(false), "backup.enabled: must be true"),
        ("backup", json!({"enabled": true}), "backup.signing_key: is required"),
        ("storage.key_prefix", json!(""), "storage.key_prefix: is required"),
        ("node.data_dir", json!("/mnt"), "storage: must be outside node.data_dir"),
    ] {
        let error = dual(&[&keys[..], &[(key, value)]].concat()).unwrap_err();
        assert!(error.starts_with(start) && !error.contains('\n'), "{key}: {error}");
    }
}

#[test]
fn the_password_is_never_shown() {
    let sasl = |mechanism| json!({"mechanism": mechanism, "username": "u", "password": "hunter2"});
    let config = dual(&[("intake.kafka.sasl", sasl("scram_sha_512"))]).unwrap();
    let error = dual(&[("intake.kafka.sasl", sasl("gssapi"))]).unwrap_err();
    assert!(error.starts_with("intake.kafka.sasl.mechanism must be"), "{error}");
    assert!(!format!("{} {config:?} {error}", redacted(&config)).contains("hunter2"));
    assert!(
        serde_json::to_string(&config.intake.kafka_spec().unwrap()).unwrap().contains("hunter2")
    );
}

#[test]
fn unused_and_unsafe_settings_cause_a_warning() {
    let warns = |changes: &[(&str, Value)]| {
        dual(changes).unwrap().warnings().iter().any(|it| it.starts_with("intake"))
    };
    assert!(!warns(&[]));
    assert!(warns(&[("intake.verify_topic", json!(false))]));
    assert!(warns(&[("wal.type", json!("disk"))]));
    assert!(!warns(&[("wal.type", json!("disk")), ("intake", json!({"node_id": "a"}))]));
}
