//! One request of an HTTP sink, and the meaning of its response.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::model::failure_cause::{
    FailureCause, LACKED_HOST, LACKED_OWN_HOST, LACKED_SCHEME, LOOP, Obstacle, RequestPart,
};
use ankusa_actors::model::http_answer::{
    LOOP_BODY, LOOP_STATUS, NO_ANSWER, Verdict, status_reason,
};
use ankusa_actors::model::reply::decompressed_start;
use ankusa_actors::ports::Outcome;
use http::header::{CONTENT_ENCODING, HOST, HeaderValue, RETRY_AFTER};
use http::response::Parts;
use tokio::time::{Instant, timeout_at};

use super::{HttpAttempt, HttpSink, OpenConnection, ReadResponse, SendResult};
use crate::sinks::connection::Outgoing;
use crate::sinks::failure::RequestFailure;
use crate::sinks::public_host::{is_without_site, lacked_for_redirect};
use crate::sinks::reply;
use crate::sinks::response::{READ_BYTES, wanted_bytes};

/// The longest wait for the start of a response's body.
const BODY_WAIT: Duration = Duration::from_millis(500);

/// The text that is stored for a body that the node cannot decompress.
const COMPRESSED_BODY: &str = "(compressed body)";

/// The end of the reason, if such a body may have been one of the sink's `accepted_responses`.
const NOT_COMPARED: &str = "; accepted_responses cannot match, because the node decompresses only gzip and deflate: \
    add accept-encoding: identity to the sink's headers";

impl HttpSink {
    /// Sends one request. `secrets` are removed from the response, in addition to the sink's own.
    pub(super) async fn exchange(
        &self,
        build: impl Fn() -> Outgoing + Send + Sync,
        secrets: &[&str],
        attempt: &mut HttpAttempt<'_>,
    ) -> SendResult {
        let deadline = attempt.deadline;
        let needs_new_connection = attempt.contact.needs_new_connection || attempt.must_run_once();
        let opened = attempt.contact.opened.take();
        let sending = async {
            if let Some(OpenConnection(mut connection)) = opened {
                let response = connection.send(build()).await.map_err(|failure| failure.error)?;
                Ok((response, *connection))
            } else if needs_new_connection {
                self.pool.send_on_new(&build).await
            } else {
                self.pool.send(&build).await
            }
        };
        let (response, mut connection) = match timeout_at(deadline, sending).await {
            Ok(Ok(received)) => received,
            Ok(Err(error)) => {
                // Every error of an open connection is hyper's.
                attempt.contact.is_unreachable = !error.is::<hyper::Error>();
                let failure = RequestFailure::of(&*error, &self.authority, self.is_tls);
                return SendResult::retry(failure.reason, failure.cause);
            }
            Err(_elapsed) => {
                let reason = format!("{NO_ANSWER}{} within {} ms", self.authority, self.timeout_ms);
                return SendResult::retry(reason, FailureCause::TimedOut);
            }
        };

        let (head, mut body) = response.into_parts();
        let status = head.status.as_u16();
        let is_success = head.status.is_success();
        attempt.contact.status = Some(status);
        let progress = Arc::clone(connection.progress());
        let is_early = !progress.is_written();

        // Read the start of the response, or all of it for the provider.
        let mut received = Vec::new();
        let mut reply = None;
        if is_success && let ReadResponse::Reply(terms) = attempt.read_response {
            let until = deadline.min(terms.until.max(Instant::now() + BODY_WAIT));
            let reading = reply::read(&mut connection, &head, &mut body, until, &mut received);
            reply = Some(Box::new(Box::pin(reading).await));
        } else if !is_success || attempt.read_response == ReadResponse::Always {
            // A worker that has rejected the hook does not need the rest of it, so take only what has arrived.
            let waits = !is_early || self.depends_on_body(status);
            let until =
                deadline.min(Instant::now() + if waits { BODY_WAIT } else { Duration::ZERO });
            let wanted = self.bytes_to_read(&head);
            let _ =
                timeout_at(until, connection.read_start(&mut body, wanted, &mut received)).await;
        }

        let result = SendResult { reply, ..self.result_of(&head, &received, secrets, build) };
        if is_early && result.outcome != Outcome::Ok {
            return result;
        }

        // Write the rest of the request, and read the rest of the response: a framework may abort a handler whose client has left.
        let has_ended = result.reply.as_deref().is_some_and(Result::is_ok);
        let counted_bytes = if has_ended { 0 } else { received.len() };
        let finishing =
            connection.finish(body, self.max_response_bytes.saturating_sub(counted_bytes));
        if let Ok(Some(connection)) = timeout_at(deadline, finishing).await {
            self.pool.keep(connection);
        }

        // A 2xx does not count if the worker cannot have the complete hook.
        if !progress.is_written() {
            let reason =
                format!("worker answered {status}, but did not read the complete request body");
            return SendResult::retry(reason, FailureCause::of_status(status));
        }
        result
    }

    /// The bytes of a response's body that operators may see.
    fn bytes_to_show(&self, head: &Parts) -> usize {
        self.max_response_bytes.min(wanted_bytes(&head.headers))
    }

    /// `max_response_bytes` must not change the outcome, so this can be more than is shown.
    fn bytes_to_read(&self, head: &Parts) -> usize {
        let for_outcome = if self.depends_on_body(head.status.as_u16()) { READ_BYTES } else { 0 };
        self.bytes_to_show(head).max(for_outcome)
    }

    /// Whether the outcome of a response with this status depends on its body.
    fn depends_on_body(&self, status: u16) -> bool {
        status == LOOP_STATUS || self.may_accept(status)
    }

    /// Whether one of the sink's `accepted_responses` has this status.
    fn may_accept(&self, status: u16) -> bool {
        self.accepted_responses.iter().any(|entry| entry.status() == status)
    }

    /// Returns the result of a response, with the start of its body as text.
    fn result_of(
        &self,
        head: &Parts,
        received: &[u8],
        secrets: &[&str],
        build: impl Fn() -> Outgoing,
    ) -> SendResult {
        // A worker may compress its response, because the provider's `Accept-Encoding` is forwarded.
        let encoding = head.headers.get(CONTENT_ENCODING).map(HeaderValue::as_bytes);
        let start = decompressed_start(encoding, received, self.bytes_to_read(head));

        let shown_bytes = self.bytes_to_show(head);
        let response = match &start {
            Some(start) => self.secrets.text(first(shown_bytes, start), secrets),
            None => (shown_bytes > 0).then(|| COMPRESSED_BODY.to_owned()),
        };

        let compared = start.as_deref().map(|start| first(READ_BYTES, start));
        SendResult { response, ..self.judge(head, compared, build) }
    }

    /// Derives the result from the response's head and the start of its body, which is `None` if it cannot be decompressed.
    /// `build` returns the request again.
    fn judge(
        &self,
        head: &Parts,
        start: Option<&[u8]>,
        build: impl Fn() -> Outgoing,
    ) -> SendResult {
        let status = head.status.as_u16();
        if status == LOOP_STATUS && start == Some(LOOP_BODY.as_bytes()) {
            return SendResult::retry(LOOP.to_owned(), FailureCause::Unreachable(Obstacle::Loop));
        }

        // A minimal handler behind Caddy can send the same response, so the hook is not retried.
        if self.host_keeper.is_some()
            && is_without_site(head)
            && !self.headers.overrides_host()
            && build().headers().get(HOST) != Some(&self.host)
        {
            let outcome = Outcome::Permanent(status_reason(status));
            let mut result = SendResult::new(outcome, FailureCause::of_status(status));
            result.explain(RequestPart::OwnHost, LACKED_OWN_HOST);
            return result;
        }

        let is_accepted = start.is_some_and(|start| {
            self.accepted_responses.iter().any(|entry| entry.matches(status, start))
        });
        let note = if start.is_none() && self.may_accept(status) { NOT_COMPARED } else { "" };
        let outcome = if is_accepted { Outcome::Ok } else { self.outcome_of_status(head, note) };
        let mut result = SendResult::new(outcome, FailureCause::of_status(status));

        // An existing handler may insist on its public URL, and that URL leads to the node.
        if head.status.is_redirection()
            && (self.as_provider.is_some() || self.host_keeper.is_some())
            && let Some(part) = lacked_for_redirect(&build(), self.is_tls, head)
        {
            result
                .explain(part, if part == RequestPart::Host { LACKED_HOST } else { LACKED_SCHEME });
        }
        result
    }

    /// `note` is appended to the reason of a failure.
    fn outcome_of_status(&self, head: &Parts, note: &str) -> Outcome {
        let status = head.status.as_u16();
        let reason = || status_reason(status) + note;
        let retry_after = head.headers.get(RETRY_AFTER).map(HeaderValue::as_bytes);
        // Only `Retry-After` is compared with the time.
        let now_ms = if retry_after.is_some() { self.clock.now_ms() } else { 0 };
        match Verdict::with_permanent(&self.permanent_statuses, status, retry_after, now_ms) {
            Verdict::Delivered => Outcome::Ok,
            Verdict::Permanent => Outcome::Permanent(reason()),
            Verdict::RetryAfter { ms } => Outcome::RetryAfter { ms, reason: reason() },
            Verdict::Retry => Outcome::Retry(reason()),
        }
    }
}

fn first(max_bytes: usize, body: &[u8]) -> &[u8] {
    &body[..body.len().min(max_bytes)]
}
