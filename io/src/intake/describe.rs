//! Describes the intake topic with one metadata request, which always goes to a broker. The Rust bindings expose neither
//! the topic id nor the permitted operations.
#![allow(unsafe_code, reason = "calls librdkafka's C interface")]

use std::collections::BTreeMap;
use std::ffi::{CStr, CString, c_int};
use std::ptr::{NonNull, null_mut};
use std::time::Duration;

use ankusa_actors::model::intake::LogIdentity;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rdkafka::bindings as c;
use rdkafka::bindings::rd_kafka_AclOperation_t as Operation;
use rdkafka::client::Client;
use rdkafka::error::RDKafkaErrorCode as Code;

use crate::kafka::KafkaContext;

pub(super) struct TopicDescription {
    pub(super) identity: LogIdentity,
    /// The broker id of each partition that has a leader.
    pub(super) leaders: BTreeMap<i32, i32>,
    /// Those of `Read` and `Write` that the user lacks; empty if the broker does not report permissions.
    pub(super) denied: Vec<&'static str>,
}

/// An object of librdkafka, and its destructor.
struct Owned<T> {
    object: NonNull<T>,
    destroy: unsafe extern "C" fn(*mut T),
}

impl<T> Owned<T> {
    fn new(object: *mut T, destroy: unsafe extern "C" fn(*mut T)) -> Option<Self> {
        NonNull::new(object).map(|object| Self { object, destroy })
    }

    const fn get(&self) -> *mut T {
        self.object.as_ptr()
    }
}

impl<T> Drop for Owned<T> {
    fn drop(&mut self) {
        // SAFETY: this is the only owner of the object, and the function is the destructor of its type.
        unsafe { (self.destroy)(self.get()) }
    }
}

/// Queries `broker`, and blocks for at most `timeout`.
pub(super) fn describe(
    client: &Client<KafkaContext>,
    topic: &str,
    broker: i32,
    timeout: Duration,
) -> Result<TopicDescription, Code> {
    let native = client.native_ptr();
    let name = CString::new(topic).map_err(|_| Code::InvalidTopic)?;
    let timeout_ms = c_int::try_from(timeout.as_millis()).unwrap_or(c_int::MAX);
    let options = request_options(client, broker, timeout_ms)?;

    // SAFETY: `native` is valid while `client` is borrowed. The request copies the name and the options, and keeps its own
    // reference to the queue. The result belongs to the event, which outlives it.
    unsafe {
        // Send the request. Its response arrives as an event on a queue of its own.
        let topics = c::rd_kafka_TopicCollection_of_topic_names([name.as_ptr()].as_mut_ptr(), 1);
        let topics = Owned::new(topics, c::rd_kafka_TopicCollection_destroy).ok_or(Code::Fail)?;
        let queue = Owned::new(c::rd_kafka_queue_new(native), c::rd_kafka_queue_destroy)
            .ok_or(Code::Fail)?;
        c::rd_kafka_DescribeTopics(native, topics.get(), options.get(), queue.get());

        let event = c::rd_kafka_queue_poll(queue.get(), timeout_ms);
        let event = Owned::new(event, c::rd_kafka_event_destroy).ok_or(Code::OperationTimedOut)?;
        check(c::rd_kafka_event_error(event.get()))?;

        let result =
            c::rd_kafka_event_DescribeTopics_result(event.get()).as_ref().ok_or(Code::Fail)?;
        let topics =
            array(|count| c::rd_kafka_DescribeTopics_result_topics(result, count).cast_const());
        let topic =
            topics.first().and_then(|topic| topic.as_ref()).ok_or(Code::UnknownTopicOrPartition)?;
        // The code of a null error is "no error".
        check(c::rd_kafka_error_code(c::rd_kafka_TopicDescription_error(topic)))?;
        Ok(read_description(topic, cluster_id(client)))
    }
}

/// Returns the options of a request that goes to `broker` and includes the permitted operations.
fn request_options(
    client: &Client<KafkaContext>,
    broker: i32,
    timeout_ms: c_int,
) -> Result<Owned<c::rd_kafka_AdminOptions_t>, Code> {
    let operation = c::rd_kafka_admin_op_t::RD_KAFKA_ADMIN_OP_DESCRIBETOPICS;
    // SAFETY: the native client is valid while `client` is borrowed. An error text of size 0 is not written.
    unsafe {
        let options = c::rd_kafka_AdminOptions_new(client.native_ptr(), operation);
        let options = Owned::new(options, c::rd_kafka_AdminOptions_destroy).ok_or(Code::Fail)?;

        check(c::rd_kafka_AdminOptions_set_request_timeout(
            options.get(),
            timeout_ms,
            null_mut(),
            0,
        ))?;
        check(c::rd_kafka_AdminOptions_set_broker(options.get(), broker, null_mut(), 0))?;

        // An error here is only freed: a description without permissions is still usable.
        let error = c::rd_kafka_AdminOptions_set_include_authorized_operations(options.get(), 1);
        drop(Owned::new(error, c::rd_kafka_error_destroy));
        Ok(options)
    }
}

fn check(code: c::rd_kafka_resp_err_t) -> Result<(), Code> {
    let code = Code::from(code);
    if code == Code::NoError { Ok(()) } else { Err(code) }
}

/// # Safety
/// `get` must return null, or an array of the length that it stores, which stays valid for `'a`.
unsafe fn array<'a, T>(get: impl FnOnce(*mut usize) -> *const T) -> &'a [T] {
    let mut count = 0;
    let first = get(&raw mut count);
    // SAFETY: the caller guarantees it.
    if first.is_null() || count == 0 {
        &[]
    } else {
        unsafe { std::slice::from_raw_parts(first, count) }
    }
}

/// Returns the id in the client's latest metadata response. The bindings' own function leaks the string.
fn cluster_id(client: &Client<KafkaContext>) -> Option<String> {
    let native = client.native_ptr();
    // SAFETY: `native` is valid while `client` is borrowed. The result is null, or a C string that the caller must free.
    unsafe {
        let id = NonNull::new(c::rd_kafka_clusterid(native, 0))?;
        let copy = CStr::from_ptr(id.as_ptr()).to_string_lossy().into_owned();
        c::rd_kafka_mem_free(native, id.as_ptr().cast());
        Some(copy)
    }
}

/// # Safety
/// `topic` must be a description without an error.
unsafe fn read_description(
    topic: &c::rd_kafka_TopicDescription_t,
    cluster: Option<String>,
) -> TopicDescription {
    // SAFETY: every pointer belongs to `topic`. Only a leader and the operations can be null.
    unsafe {
        let id = c::rd_kafka_TopicDescription_topic_id(topic);
        let id = format_topic_id(
            c::rd_kafka_Uuid_most_significant_bits(id),
            c::rd_kafka_Uuid_least_significant_bits(id),
        );

        let partitions =
            array(|count| c::rd_kafka_TopicDescription_partitions(topic, count).cast_const());
        let mut leaders = BTreeMap::new();
        for &partition in partitions {
            if let Some(leader) = c::rd_kafka_TopicPartitionInfo_leader(partition).as_ref() {
                let number = c::rd_kafka_TopicPartitionInfo_partition(partition);
                leaders.insert(number, c::rd_kafka_Node_id(leader));
            }
        }

        let permitted =
            array(|count| c::rd_kafka_TopicDescription_authorized_operations(topic, count));
        TopicDescription {
            identity: LogIdentity::new(cluster, id),
            leaders,
            denied: denied_operations(permitted),
        }
    }
}

/// Formats an id as Kafka's tools print it. Zero means that the broker reports none.
fn format_topic_id(high: i64, low: i64) -> Option<String> {
    if high == 0 && low == 0 {
        return None;
    }
    Some(URL_SAFE_NO_PAD.encode([high.to_be_bytes(), low.to_be_bytes()].as_flattened()))
}

fn denied_operations(permitted: &[Operation]) -> Vec<&'static str> {
    // A user who can describe the topic has at least that permission, so an empty list is no report.
    if permitted.is_empty() {
        return Vec::new();
    }

    let mut denied = Vec::new();
    if !permitted.contains(&Operation::RD_KAFKA_ACL_OPERATION_READ) {
        denied.push("Read");
    }
    if !permitted.contains(&Operation::RD_KAFKA_ACL_OPERATION_WRITE) {
        denied.push("Write");
    }
    denied
}
