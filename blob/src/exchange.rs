//! Sends one request and reads its complete response within the time limit. On failure, reports the cause and whether it
//! counts against the store's health.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use reqwest::{Client, Request, Response};
use tokio::time::{Instant, timeout_at};

use super::answer::Answer;
use super::body::total;
use super::options::{SMALL_MAX_BYTES, TransportOptions};
use super::transport::Ask;

/// A healthy store starts to respond within this time after it has received the request.
const HEALTHY_RESPONSE_TIME: Duration = Duration::from_millis(250);

/// The slowest upload rate that is assumed, in bytes per second.
const MIN_UPLOAD_BYTES_PER_S: u64 = 1 << 20;

/// The result of an attempt that was sent.
pub(crate) enum ExchangeResult {
    Complete(Answer),
    /// No complete response arrived, for this reason.
    Broken(String),
    /// The operation's deadline passed first.
    CutOff {
        /// No response arrived, although this attempt had enough time for one. Waits before the attempt do not count.
        is_silent: bool,
    },
    /// The response exceeds the size limit.
    TooLong,
}

/// The time limits of one attempt.
pub(crate) struct TimeLimits<'a> {
    pub(crate) began: Instant,
    /// The deadline of the operation.
    pub(crate) deadline: Instant,
    pub(crate) options: &'a TransportOptions,
}

impl TimeLimits<'_> {
    fn until(&self, bytes: u64) -> Instant {
        (self.began + self.options.timeout(bytes)).min(self.deadline)
    }

    /// Returns whether a healthy store would have started to respond to a request of this size by now. A slow upload may
    /// be caused by this host's link, and does not count against the store.
    fn is_response_overdue(&self, bytes: u64) -> bool {
        let sending = Duration::from_millis(bytes.saturating_mul(1_000) / MIN_UPLOAD_BYTES_PER_S);
        self.began.elapsed() >= sending.saturating_add(HEALTHY_RESPONSE_TIME)
    }

    /// Returns the latency if the request and the response are small, so that only the store can have made it slow.
    pub(crate) fn small(&self, ask: &Ask, answer: &Answer) -> Option<Duration> {
        let carried = ask.bytes().max(total(std::slice::from_ref(&answer.body)));
        (carried <= SMALL_MAX_BYTES).then(|| self.began.elapsed())
    }
}

/// Sends `request`, which was built from `ask`, and reads the response.
pub(crate) async fn exchange(
    client: &Client,
    request: Request,
    ask: &Ask,
    times: &TimeLimits<'_>,
) -> ExchangeResult {
    let until = times.until(ask.bytes());
    let response = match timeout_at(until, client.execute(request)).await {
        Err(_) if until == times.deadline => {
            return ExchangeResult::CutOff { is_silent: times.is_response_overdue(ask.bytes()) };
        }
        Err(_) => return ExchangeResult::Broken("timed out waiting for a response".to_owned()),
        // Omit the URL: it may contain a signature.
        Ok(Err(error)) => return ExchangeResult::Broken(root_cause(&error.without_url())),
        Ok(Ok(response)) => response,
    };
    let until = times.until(ask.bytes().max(response.content_length().unwrap_or(0)));
    let (status, headers) = (response.status(), response.headers().clone());
    match timeout_at(until, read(response, ask.answer_max_bytes)).await {
        Err(_) if until == times.deadline => ExchangeResult::CutOff { is_silent: false },
        Err(_) => ExchangeResult::Broken("timed out reading the response body".to_owned()),
        Ok(Err(ReadError::TooLong)) => ExchangeResult::TooLong,
        Ok(Err(ReadError::Broken(why))) => ExchangeResult::Broken(why),
        Ok(Ok(body)) => ExchangeResult::Complete(Answer { status, headers, body }),
    }
}

pub(crate) enum ReadError {
    TooLong,
    Broken(String),
}

pub(crate) async fn read(mut response: Response, max_bytes: u64) -> Result<Bytes, ReadError> {
    let max = usize::try_from(max_bytes).unwrap_or(usize::MAX);
    let declared = response.content_length().unwrap_or(0);
    if declared > max_bytes {
        return Err(ReadError::TooLong);
    }
    let mut body = BytesMut::new();
    loop {
        match response.chunk().await {
            Ok(None) => return Ok(body.freeze()),
            Ok(Some(chunk)) if body.len() + chunk.len() > max => return Err(ReadError::TooLong),
            Ok(Some(chunk)) => {
                // Allocate only once data arrives: a declared length alone does not justify that much memory.
                if body.is_empty() {
                    body.reserve(usize::try_from(declared).unwrap_or(0).max(chunk.len()));
                }
                body.extend_from_slice(&chunk);
            }
            Err(error) => return Err(ReadError::Broken(root_cause(&error.without_url()))),
        }
    }
}

/// Returns the message of the innermost error.
pub(crate) fn root_cause(error: &(dyn std::error::Error + 'static)) -> String {
    let mut cause = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}
