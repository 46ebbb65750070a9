//! The adapter against Apache Kafka.
#![allow(clippy::unwrap_used)]

use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::intake::IntakeSettings;
use ankusa_actors::model::intake::LogRecord;
use ankusa_actors::model::sink_spec::broker::BrokerSinkSpec;
use ankusa_actors::model::sink_spec::{SinkKind, SinkSpec};
use ankusa_actors::ports::{IntakeClass, IntakeLog};
use ankusa_drills_brokers::{Kafka, KafkaOptions, KafkaSecurity};
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions};
use serde_json::{Value, json};

use crate::credentials::{CredentialFiles, ExpandTemplate};

async fn start_kafka(options: &KafkaOptions) -> Kafka {
    // This keeps OpenSSL from freeing its state at exit, under clients that still run. It works only before the first client.
    crate::kafka::client_config(&[], None, None);
    Kafka::start_with(options).await.unwrap()
}

fn spec(topic: &str, mut kafka: Value) -> BrokerSinkSpec {
    kafka["type"] = json!("kafka");
    kafka["topic"] = json!(topic);
    kafka["publish_timeout_ms"] = json!(15_000);
    kafka["max_record_bytes"] = json!(IntakeSettings::new("").max_record_bytes);

    let sink: SinkSpec = serde_json::from_value(kafka).unwrap();
    let SinkKind::Broker(spec) = sink.kind() else { unreachable!("Kafka is a broker") };
    spec.clone()
}

fn open(topic: &str, kafka: Value) -> Arc<dyn IntakeLog> {
    super::open(&spec(topic, kafka)).unwrap()
}

async fn publish(log: &dyn IntakeLog, values: &[&'static str]) -> u64 {
    let record = |value: &&'static str| LogRecord {
        key: "k".into(),
        headers: Vec::new(),
        value: (*value).into(),
    };
    log.publish(0, values.iter().map(record).collect()).await.unwrap()
}

async fn read(log: &dyn IntakeLog, from: u64, max_records: usize) -> String {
    let page = log.read(0, from, max_records).await.unwrap();
    assert_eq!(page.next, from + page.records.len() as u64);
    page.records.iter().map(|(_, record)| str::from_utf8(&record.value).unwrap()).collect()
}

/// Allows the stranger one operation on a topic, with version 1 of the CreateAcls request.
fn allow(kafka: &Kafka, topic: &str, operation: u8) {
    let text =
        |text: &str| [&u16::try_from(text.len()).unwrap().to_be_bytes(), text.as_bytes()].concat();
    let (header, one_topic_rule) = ([0, 30, 0, 1, 0, 0, 0, 1, 0, 0], [0, 0, 0, 1, 2]);
    let (literal, allowed, user) = (3, 3, format!("User:{}", KafkaSecurity::STRANGER));
    let request = [
        &header[..],
        &one_topic_rule,
        &text(topic),
        &[literal],
        &text(&user),
        &text("*"),
        &[operation, allowed],
    ]
    .concat();
    let mut broker = std::net::TcpStream::connect(&kafka.addresses()[0]).unwrap();
    broker
        .write_all(&[&u32::try_from(request.len()).unwrap().to_be_bytes(), &request[..]].concat())
        .unwrap();
    let mut response = [0; 18];
    broker.read_exact(&mut response).unwrap();
    assert_eq!(response[16..], [0, 0]);
}

/// Permissions and deletions reach the broker shortly after the controller has confirmed them.
async fn eventually(holds: impl AsyncFn() -> bool) {
    for _ in 0..300 {
        if holds().await {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(holds().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_contract_holds() {
    let kafka = start_kafka(&KafkaOptions::default()).await;
    kafka.create_topic("t", 1, &[]).await.unwrap();
    let [first, second] = [(); 2].map(|()| open("t", json!({"brokers": kafka.addresses()})));
    ankusa_actors::ports::contract::intake::holds_for(&*first, &*second).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_codec_is_read_from_any_offset_while_records_arrive() {
    let kafka = start_kafka(&KafkaOptions::default()).await;
    for codec in ["gzip", "zstd", "lz4", "snappy"] {
        kafka.create_topic(codec, 1, &[("compression.type", codec)]).await.unwrap();
        let log = &*open(codec, json!({"brokers": kafka.addresses()}));
        assert_eq!(log.topic_with_unreported().await.unwrap().1, [""; 0]);
        assert_eq!(publish(log, &["a", "b", "c", "d"]).await, 3);
        assert_eq!(read(log, 0, 1).await, "a");
        assert_eq!(read(log, 2, 2).await, "cd");
        // The consumer has prefetched an end that this record follows.
        publish(log, &["e"]).await;
        assert_eq!(read(log, 4, 9).await, "e");
        assert_eq!(read(log, 5, 9).await, "");
        assert_eq!(read(log, 1, 9).await, "bcde");
        assert_eq!(log.read(0, 9, 9).await.unwrap_err().class, IntakeClass::Permanent);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_that_is_created_again_has_another_id_and_none_of_the_old_records() {
    let kafka = start_kafka(&KafkaOptions::default()).await;
    let brokers = json!({"brokers": kafka.addresses()});
    let admin: AdminClient<_> =
        ClientConfig::new().set("bootstrap.servers", kafka.addresses().join(",")).create().unwrap();
    kafka.create_topic("t", 1, &[]).await.unwrap();
    let (log, observer) = (&*open("t", brokers.clone()), open("t", brokers));
    let first = log.identity().await.unwrap();
    assert!(first.cluster.is_some() && first.topic.is_some(), "{first}");
    publish(log, &["a", "b", "c"]).await;
    assert_eq!(read(log, 0, 1).await, "a");
    assert_eq!(log.identity().await.unwrap(), first);

    admin.delete_topics(&["t"], &AdminOptions::new()).await.unwrap().pop().unwrap().unwrap();
    eventually(async || {
        observer.identity().await.is_err_and(|it| it.class == IntakeClass::NotFound)
    })
    .await;
    kafka.create_topic("t", 1, &[]).await.unwrap();
    let second = log.identity().await.unwrap();
    assert_eq!((&second.cluster, second.topic == first.topic), (&first.cluster, false));
    assert_eq!(observer.identity().await.unwrap(), second);
    assert_eq!(publish(log, &["x", "y"]).await, 1);
    assert_eq!(read(log, 1, 9).await, "y");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_access_check_names_a_missing_permission_and_a_rejected_password_is_read_again() {
    let kafka = start_kafka(&KafkaOptions { secure: true, ..KafkaOptions::default() }).await;
    let security = kafka.security();
    let sasl = json!({"mechanism": "plain", "username": KafkaSecurity::STRANGER, "password": KafkaSecurity::PASSWORD});
    let login = json!({"brokers": [security.sasl_address], "tls": {"ca_file": security.ca_file}, "sasl": sasl});
    let (read, write) = (3, 4);
    for (missing, first, second) in [("Read", write, read), ("Write", read, write)] {
        kafka.create_topic(missing, 1, &[]).await.unwrap();
        allow(&kafka, missing, first);
        let (log, expected) =
            (open(missing, login.clone()), format!("needs its {missing} permission"));
        eventually(async || {
            log.check_access(0).await.is_err_and(|it| it.detail.ends_with(&expected))
        })
        .await;
        allow(&kafka, missing, second);
        eventually(async || log.check_access(0).await.is_ok()).await;
        assert_eq!(kafka.bounds(missing, 0).await.unwrap(), 0..0);
    }

    let mut revoked = login;
    revoked["sasl"]["password"] = json!("revoked");
    let expand: ExpandTemplate = Arc::new(|_| Ok(KafkaSecurity::PASSWORD.to_owned()));
    let mut files = CredentialFiles::default();
    files.insert("sasl.password", "", "revoked", &expand);
    let log = super::open_rotating(spec("Read", revoked), files).unwrap();
    let rejected = tokio::time::timeout(Duration::from_millis(200), log.positions(0)).await;
    assert!(!matches!(rejected, Ok(Ok(_))));
    assert_eq!(publish(&*log, &["x"]).await, 0);
}
