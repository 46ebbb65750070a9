//! The Kafka client that the Kafka sink and the intake log share: librdkafka, with its settings and its errors.

mod callbacks;
mod closing;
mod context;
mod producer;
mod tls_files;

use ankusa_actors::model::sink_spec::SinkTls;
use ankusa_actors::model::sink_spec::broker::{KafkaSasl, SaslMechanism};
use rdkafka::ClientConfig;
use rdkafka::client::Client;
use rdkafka::config::FromClientConfigAndContext;

pub(crate) use self::callbacks::AddressGuard;
pub use self::closing::{DetachedClient, wait_for_closing};
pub(crate) use self::context::{KafkaContext, KafkaFailure};
pub(crate) use self::producer::{KafkaProducer, OutgoingRecord};
pub(crate) use self::tls_files::TlsFiles;

/// librdkafka's default limit of a batch of records, which is just below Kafka's default `max.message.bytes`.
const MAX_BATCH_BYTES: usize = 1_000_000;

/// An allowance for the headers and framing of a record.
const FRAMING_BYTES: usize = 64 << 10;

/// librdkafka's highest limits of a request.
const MAX_REQUEST_BYTES: usize = 1_000_000_000;
const MAX_TIMEOUT_MS: u64 = 900_000;

const MIN_TIMEOUT_MS: u64 = 10;

/// Returns the settings that every client of a cluster has. `tls` is `None` for plaintext connections.
pub(crate) fn client_config(
    brokers: &[String],
    tls: Option<&SinkTls>,
    sasl: Option<&KafkaSasl>,
) -> ClientConfig {
    closing::keep_openssl_at_exit();

    let protocol = match (sasl, tls) {
        (None, None) => "plaintext",
        (None, Some(_)) => "ssl",
        (Some(_), None) => "sasl_plaintext",
        (Some(_), Some(_)) => "sasl_ssl",
    };
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", brokers.join(","))
        .set("security.protocol", protocol)
        .set("client.id", "ankusa")
        .set("allow.auto.create.topics", "false")
        .set("enable.metrics.push", "false")
        .set("socket.keepalive.enable", "true")
        .set("socket.nagle.disable", "true")
        .set("socket.connection.setup.timeout.ms", "10000")
        // The defaults delay the reconnect to a restarted broker by up to 10 s, and the report of a missing topic by 30 s.
        .set("reconnect.backoff.max.ms", "1000")
        .set("topic.metadata.propagation.max.ms", "0");

    if let Some(tls) = tls {
        set_tls_files(&mut config, tls);
    }
    if let Some(sasl) = sasl {
        set_login(&mut config, sasl);
    }
    config
}

fn set_tls_files(config: &mut ClientConfig, tls: &SinkTls) {
    let SinkTls { ca_file, cert_file, key_file } = tls;
    for (name, path) in [("ca", ca_file), ("certificate", cert_file), ("key", key_file)] {
        if let Some(path) = path {
            config.set(format!("ssl.{name}.location"), path.to_string_lossy());
        }
    }
}

fn set_login(config: &mut ClientConfig, sasl: &KafkaSasl) {
    let KafkaSasl { mechanism, username, password } = sasl;
    let mechanism = match mechanism {
        SaslMechanism::Plain => "PLAIN",
        SaslMechanism::ScramSha256 => "SCRAM-SHA-256",
        SaslMechanism::ScramSha512 => "SCRAM-SHA-512",
    };
    config.set("sasl.mechanism", mechanism);
    config.set("sasl.username", username).set("sasl.password", password.expose());
}

/// Starts a client's threads, which connect in the background and apply the guard of `context`. Reads the TLS files, so it
/// may block.
pub(crate) fn start<T: FromClientConfigAndContext<KafkaContext> + Send>(
    mut config: ClientConfig,
    context: KafkaContext,
    client_of: fn(&T) -> &Client<KafkaContext>,
) -> Result<DetachedClient<T>, KafkaFailure> {
    // The guard can be installed only in an existing client, which must not connect before that. So a guarded client is
    // created without brokers, and gets them together with the guard.
    let mut withheld_brokers = None;
    if context.guard.is_some() {
        withheld_brokers = config.get("bootstrap.servers").map(str::to_owned);
        config.remove("bootstrap.servers");
    }

    let started =
        DetachedClient::new(config.create_with_context(context).map_err(KafkaFailure::local)?);
    callbacks::record_throttles(client_of(&started));
    if let Some(brokers) = withheld_brokers {
        callbacks::install_guard(client_of(&started), &brokers)?;
    }
    Ok(started)
}

/// Adds the settings of a producer whose records every in-sync replica must confirm.
pub(crate) fn confirm_within(config: &mut ClientConfig, timeout_ms: u64, max_record_bytes: usize) {
    let expiry_ms = timeout_ms.clamp(MIN_TIMEOUT_MS, MAX_TIMEOUT_MS);
    let request_bytes = max_record_bytes.saturating_add(FRAMING_BYTES).min(MAX_REQUEST_BYTES);
    config
        .set("acks", "all")
        .set("linger.ms", "1")
        .set("message.timeout.ms", expiry_ms.to_string())
        .set("request.timeout.ms", expiry_ms.to_string())
        .set("message.max.bytes", request_bytes.to_string())
        // A topic's size limit applies to a whole batch.
        .set("batch.size", max_record_bytes.clamp(1, MAX_BATCH_BYTES).to_string())
        // The callers bound the records in flight.
        .set("queue.buffering.max.messages", "0");
}
