//! A producer that sends a group of records and waits for the report of each.

use std::sync::{Arc, Mutex, PoisonError};

use ankusa_actors::ports::lock;
use rdkafka::client::Client;
use rdkafka::error::KafkaError;
use rdkafka::message::OwnedHeaders;
use rdkafka::producer::{
    BaseRecord, DeliveryResult, Producer as _, ProducerContext, PurgeConfig, ThreadedProducer,
};
use rdkafka::{ClientConfig, Message};
use tokio::sync::oneshot;

use super::context::{ErrorCauses, Phash2Partitioner};
use super::{DetachedClient, KafkaContext, KafkaFailure};

/// The highest offset of a group before its first report.
const NO_OFFSET: i64 = -1;

pub(crate) struct OutgoingRecord<'a> {
    /// `None` lets the partitioner choose.
    pub(crate) partition: Option<i32>,
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) value: &'a [u8],
    pub(crate) headers: OwnedHeaders,
    /// Unix milliseconds; `None` is the current time.
    pub(crate) timestamp_ms: Option<i64>,
}

/// The highest offset of a group, or its first error.
type GroupResult = Result<i64, KafkaError>;

/// Collects the reports of a group. Each record in the client holds a reference, so this is dropped after the last report.
pub(crate) struct GroupReports {
    result: Mutex<GroupResult>,
    done: Option<oneshot::Sender<GroupResult>>,
}

impl GroupReports {
    fn add(&self, report: GroupResult) {
        let mut result = lock(&self.result);
        if let Ok(highest) = *result {
            *result = report.map(|offset| offset.max(highest));
        }
    }
}

impl Drop for GroupReports {
    fn drop(&mut self) {
        let result = self.result.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let Some(done) = self.done.take() {
            let _ = done.send(std::mem::replace(result, Ok(0)));
        }
    }
}

impl ProducerContext<Phash2Partitioner> for KafkaContext {
    type DeliveryOpaque = Arc<GroupReports>;

    fn delivery(&self, result: &DeliveryResult<'_>, reports: Arc<GroupReports>) {
        reports.add(result.as_ref().map(Message::offset).map_err(|(error, _)| error.clone()));
    }

    fn get_custom_partitioner(&self) -> Option<&Phash2Partitioner> {
        self.partitioner.as_ref()
    }
}

pub(crate) struct KafkaProducer(DetachedClient<ThreadedProducer<KafkaContext, Phash2Partitioner>>);

impl KafkaProducer {
    /// See [`super::start`].
    pub(crate) fn start(config: ClientConfig, context: KafkaContext) -> Result<Self, KafkaFailure> {
        super::start(config, context, ThreadedProducer::client).map(Self)
    }

    pub(crate) fn client(&self) -> &Client<KafkaContext> {
        self.0.client()
    }

    /// Copies `records` into the client's queue, in order.
    pub(crate) fn send<'a, 'r>(
        &'a self,
        topic: &'a str,
        records: impl IntoIterator<Item = OutgoingRecord<'r>>,
    ) -> SendConfirmation<'a> {
        SendConfirmation { client: self.client(), topic, reported: self.enqueue(topic, records) }
    }

    fn enqueue<'a>(
        &self,
        topic: &str,
        records: impl IntoIterator<Item = OutgoingRecord<'a>>,
    ) -> oneshot::Receiver<GroupResult> {
        let (done, reported) = oneshot::channel();
        let reports =
            Arc::new(GroupReports { result: Mutex::new(Ok(NO_OFFSET)), done: Some(done) });

        for OutgoingRecord { partition, key, value, headers, timestamp_ms } in records {
            let record = BaseRecord {
                topic,
                partition,
                key,
                payload: Some(value),
                headers: Some(headers),
                timestamp: timestamp_ms,
                delivery_opaque: Arc::clone(&reports),
            };
            if let Err((error, _)) = self.0.send(record) {
                reports.add(Err(error));
                break;
            }
        }
        reported
    }

    /// Fails every record that has no report yet.
    pub(crate) fn discard(&self) {
        self.0.purge(PurgeConfig::default().queue().inflight().non_blocking());
    }
}

/// The result of [`KafkaProducer::send`].
#[must_use]
pub(crate) struct SendConfirmation<'a> {
    client: &'a Client<KafkaContext>,
    topic: &'a str,
    reported: oneshot::Receiver<GroupResult>,
}

impl SendConfirmation<'_> {
    /// Returns the highest offset. When this returns, with or without an error, the client holds none of the records.
    pub(crate) async fn wait(self) -> Result<i64, KafkaFailure> {
        let reported = self.reported.await.unwrap_or(Err(KafkaError::Canceled));
        let context = self.client.context();
        if reported.is_ok() {
            *context.causes() = ErrorCauses::confirmed();
        }
        reported.map_err(|error| match self.client.fatal_error() {
            Some((_, reason)) => KafkaFailure::local(reason),
            None => context.failure(self.topic, &error),
        })
    }
}
