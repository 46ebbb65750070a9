//! Reads the intake topic from any offset, with one consumer. All calls block.
//!
//! The consumer prefetches after a full page. At the end of the partition it stops fetching, so that a running node does not
//! receive its own records again.

use std::time::{Duration, Instant};

use ankusa_actors::model::intake::LogRecord;
use ankusa_actors::ports::LogPage;
use bytes::Bytes;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{BorrowedMessage, Headers};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};

use super::kafka::position;
use crate::kafka::{DetachedClient, KafkaContext, KafkaFailure};

/// The time limit of one read.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A page ends with the record that reaches this size.
const MAX_PAGE_BYTES: usize = 16 << 20;

pub(super) struct TopicReader {
    consumer: DetachedClient<BaseConsumer<KafkaContext>>,
    topic: String,
    /// `None` while the consumer does not fetch.
    continues_at: Option<FetchPosition>,
}

#[derive(PartialEq, Eq)]
struct FetchPosition {
    partition: u32,
    offset: u64,
}

impl TopicReader {
    pub(super) fn open(config: &ClientConfig, topic: &str) -> Result<Self, KafkaFailure> {
        let mut config = config.clone();
        config
            // The client requires a group. The consumer never joins it and commits nothing, so it needs no permission on it.
            .set("group.id", "ankusa-recovery")
            .set("enable.auto.commit", "false")
            // The default would silently skip to the end of a truncated log.
            .set("auto.offset.reset", "error")
            .set("enable.partition.eof", "true")
            .set("check.crcs", "true")
            .set("receive.message.max.bytes", i32::MAX.to_string())
            .set("fetch.wait.max.ms", "20")
            .set("fetch.queue.backoff.ms", "10");

        let consumer =
            config.create_with_context(KafkaContext::default()).map_err(KafkaFailure::local)?;
        Ok(Self {
            consumer: DetachedClient::new(consumer),
            topic: topic.to_owned(),
            continues_at: None,
        })
    }

    /// Reads until the page is full or the partition ends. After an error the reader must be dropped, because the client
    /// continues after a batch that it cannot decode.
    pub(super) fn read(
        &mut self,
        partition: u32,
        from: u64,
        max_records: usize,
    ) -> Result<LogPage, KafkaFailure> {
        if self.continues_at == Some(FetchPosition { partition, offset: from }) {
            let page = self.poll(partition, from, max_records)?;
            // The end that was prefetched may no longer be the end.
            if page.next > from {
                return Ok(page);
            }
        }

        // A new assignment discards what was prefetched.
        let offset = Offset::Offset(i64::try_from(from).map_err(KafkaFailure::local)?);
        let mut assignment = TopicPartitionList::new();
        assignment
            .add_partition_offset(&self.topic, partition.cast_signed(), offset)
            .map_err(KafkaFailure::local)?;
        self.consumer.assign(&assignment).map_err(KafkaFailure::local)?;
        self.poll(partition, from, max_records)
    }

    /// Collects one page from the consumer, which must be assigned to `partition` at the offset `next`.
    fn poll(
        &mut self,
        partition: u32,
        mut next: u64,
        max_records: usize,
    ) -> Result<LogPage, KafkaFailure> {
        let deadline = Instant::now() + READ_TIMEOUT;
        let mut records = Vec::new();
        let mut bytes = 0;

        while records.len() < max_records && bytes < MAX_PAGE_BYTES {
            let left = deadline.saturating_duration_since(Instant::now());
            let polled = match self.consumer.poll(left) {
                // After the deadline an error counts as a timeout, so that a stream of harmless errors cannot prolong the read.
                Some(Err(_)) if left.is_zero() => None,
                polled => polled,
            };

            match polled {
                Some(Ok(message)) => {
                    let position = position(message.offset())?;
                    bytes += message.payload_len();
                    records.push((position, record(&message)));
                    next = position + 1;
                }
                Some(Err(KafkaError::PartitionEOF(_))) => {
                    // The last offsets may be transaction markers, which are not returned.
                    next = next.max(self.consumed().unwrap_or(0));
                    self.continues_at = None;
                    self.consumer.unassign().map_err(KafkaFailure::local)?;
                    return Ok(LogPage { records, next });
                }
                Some(Err(error)) if is_harmless(&error) => {}
                Some(Err(error)) => return Err(self.failure(&error)),
                // A timeout is an error only if there is nothing to return.
                None if records.is_empty() => {
                    let timed_out = RDKafkaErrorCode::OperationTimedOut;
                    return Err(self.failure(&KafkaError::MessageConsumption(timed_out)));
                }
                None => break,
            }
        }

        self.continues_at = Some(FetchPosition { partition, offset: next });
        Ok(LogPage { records, next })
    }

    /// Returns the offset after the last one that the consumer has passed.
    fn consumed(&self) -> Option<u64> {
        let offset = self.consumer.position().ok()?.elements().first()?.offset();
        u64::try_from(offset.to_raw()?).ok()
    }

    fn failure(&self, error: &KafkaError) -> KafkaFailure {
        self.consumer.context().failure(&self.topic, error)
    }
}

/// Whether the client recovers from the error by itself, without skipping a record.
fn is_harmless(error: &KafkaError) -> bool {
    use RDKafkaErrorCode as Code;
    matches!(
        error.rdkafka_error_code(),
        Some(
            Code::BrokerTransportFailure
                | Code::AllBrokersDown
                | Code::Resolve
                | Code::GroupAuthorizationFailed
        )
    )
}

fn record(message: &BorrowedMessage<'_>) -> LogRecord {
    let copy = |bytes: Option<&[u8]>| Bytes::copy_from_slice(bytes.unwrap_or_default());
    let headers = message.headers().into_iter().flat_map(Headers::iter);
    LogRecord {
        key: copy(message.key()),
        headers: headers
            .map(|header| (copy(Some(header.key.as_bytes())), copy(header.value)))
            .collect(),
        value: copy(message.payload()),
    }
}
