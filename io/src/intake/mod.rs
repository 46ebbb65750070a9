//! The adapter of the intake log for a Kafka topic. The one for a bucket is among the ports, because it uses only those.

#[cfg(feature = "kafka")]
mod describe;
#[cfg(feature = "kafka")]
mod kafka;
#[cfg(feature = "kafka")]
mod reader;
mod rotating;
#[cfg(feature = "kafka")]
mod settings;
#[cfg(all(test, feature = "kafka"))]
mod tests;

use std::sync::Arc;

use ankusa_actors::model::sink_spec::broker::BrokerSinkSpec;
use ankusa_actors::ports::IntakeLog;

use self::rotating::RotatingLog;
use crate::credentials::{CredentialFiles, Rebuild, Rotating, broker_with};

/// Like [`open`], for a login that may be in `files`.
///
/// # Errors
/// As [`open`].
pub fn open_rotating(
    spec: BrokerSinkSpec,
    files: CredentialFiles,
) -> Result<Arc<dyn IntakeLog>, String> {
    let log = open(&spec)?;
    if files.is_empty() {
        return Ok(log);
    }
    let logs = Rotating::new(log, files, Rebuild::OnChange, move |values| {
        open(&broker_with(&spec, values)?)
    });
    Ok(Arc::new(RotatingLog(logs)))
}

/// Starts a client of the topic that `spec` describes. It connects in the background.
///
/// # Errors
/// A TLS file is unusable, or this build has no Kafka client.
fn open(spec: &BrokerSinkSpec) -> Result<Arc<dyn IntakeLog>, String> {
    #[cfg(feature = "kafka")]
    if let ankusa_actors::model::sink_spec::broker::Broker::Kafka(topic) = &spec.broker {
        let log = kafka::KafkaLog::start(topic, spec.tls_files().as_ref());
        return Ok(Arc::new(log.map_err(|failure| format!("intake.kafka: {}", failure.reason))?));
    }
    Err(format!("intake.type: this build has no {} client", spec.broker.kind()))
}
