//! The spans of OpenTelemetry traces, and the passing of a hook's trace context from ingest to its sinks.
//!
//! * Until [`turn_on`] is called, no span is created and no header is read or changed.
//! * The stored headers carry the context through the queue, so it survives a restart, a restore and a replay.
//! * An attribute is an id, a configured name, a count or a fixed word. Bodies, header values, URLs and error texts can
//!   contain secrets, and never enter a span.

use std::borrow::Cow;
use std::future::poll_fn;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures_util::FutureExt;
use opentelemetry::global::BoxedTracer;
use opentelemetry::trace::{
    SpanBuilder, SpanContext, SpanKind, SpanRef, Status, TraceContextExt, get_active_span,
};
use opentelemetry::{Context, ContextGuard, KeyValue, SpanId, TraceFlags, TraceId};
use tracing::{Instrument, Span};

use crate::model::envelope::Envelope;
use crate::model::trace::{self, OWN_PARENT, PARENT, STATE};
use crate::ports::{Delivery, Outcome, Sink};
use crate::secret_ids;

/// The `tracing` target of all spans.
pub const TARGET: &str = "spans";

/// A valid `traceparent`. All that the node writes have this layout.
const ANY_PARENT: &[u8; 55] = b"00-11111111111111111111111111111111-1111111111111111-01";

/// The fields of that layout.
const TRACE_ID_DIGITS: Range<usize> = 3..35;
const SPAN_ID_DIGITS: Range<usize> = 36..52;
const FLAGS_DIGITS: Range<usize> = 53..55;

/// The end of a `traceparent` whose trace is not sampled.
const NOT_SAMPLED: &str = "-00";

/// Process-wide, like the subscriber that receives the spans.
static IS_ON: AtomicBool = AtomicBool::new(false);

/// The tracer of the subscriber's OpenTelemetry layer, if it is known.
static TRACER: OnceLock<BoxedTracer> = OnceLock::new();

/// Starts to create spans. The subscriber must have an OpenTelemetry layer that activates their contexts.
pub(crate) fn turn_on() {
    IS_ON.store(true, Ordering::Relaxed);
}

/// Like [`turn_on`], but the spans of requests come directly from `tracer`, which must be that of the layer. Every request
/// has a span, and the layer costs the same whether or not it is sampled.
pub fn turn_on_with(tracer: BoxedTracer) {
    TRACER.get_or_init(|| tracer);
    turn_on();
}

fn is_on() -> bool {
    IS_ON.load(Ordering::Relaxed)
}

/// Creates a child of the active span, or the root of a new trace.
macro_rules! span {
    ($($name_and_fields:tt)+) => {
        if is_on() { tracing::trace_span!(target: TARGET, $($name_and_fields)+) } else { Span::none() }
    };
}

/// Sets the attributes of a span that is sampled.
pub struct Attributes<'a>(&'a SpanRef<'a>);

impl Attributes<'_> {
    pub(crate) fn text(&self, key: &'static str, value: impl std::fmt::Display) {
        self.0.set_attribute(KeyValue::new(key, secret_ids::hide(&value.to_string()).into_owned()));
    }

    pub fn count(&self, key: &'static str, value: impl TryInto<i64>) {
        self.0.set_attribute(KeyValue::new(key, value.try_into().unwrap_or(i64::MAX)));
    }

    /// Sets the span's status to an error.
    pub fn fail(&self, class: &'static str) {
        self.0.set_status(Status::error(class));
    }
}

/// Calls `set` if the active span is sampled.
pub fn describe(set: impl FnOnce(&Attributes<'_>)) {
    if is_on() {
        get_active_span(|span| {
            if span.is_recording() {
                set(&Attributes(&span));
            }
        });
    }
}

fn is_sampled() -> bool {
    is_on() && get_active_span(|span| span.span_context().is_sampled())
}

fn described(span: Span, set: impl FnOnce(&Attributes<'_>)) -> Span {
    if !span.is_none() {
        span.in_scope(|| describe(set));
    }
    span
}

/// Runs `work` in `span`, which fails if `work` does.
pub(crate) fn run<T, E>(
    span: Span,
    work: impl Future<Output = Result<T, E>>,
) -> impl Future<Output = Result<T, E>> {
    let report = |result: &Result<T, E>| {
        if result.is_err() {
            describe(|span| span.fail("failed"));
        }
    };
    work.inspect(report).instrument(span)
}

/// The span of one request, as a child of the provider's span.
pub(crate) fn ingest(headers: &[(Bytes, Bytes)]) -> Span {
    if !is_on() {
        return Span::none();
    }
    let _parent = resume_provider(headers);
    span!("ankusa.ingest", otel.kind = "server")
}

fn resume_provider(headers: &[(Bytes, Bytes)]) -> Option<ContextGuard> {
    let (parent, state) = trace::context(headers);
    resume(parent.and_then(|parent| parse(&parent, state)).as_ref())
}

/// The span of [`ingest`]: in `context` after [`turn_on_with`], and otherwise in `span`.
pub struct RequestSpan {
    context: Option<Context>,
    span: Span,
}

impl RequestSpan {
    pub fn start(headers: &[(Bytes, Bytes)]) -> Self {
        let Some(tracer) = TRACER.get() else {
            return Self { context: None, span: ingest(headers) };
        };
        let _parent = resume_provider(headers);
        let own = SpanBuilder::from_name("ankusa.ingest").with_kind(SpanKind::Server).start(tracer);
        Self { context: Some(Context::new().with_span(own)), span: Span::none() }
    }

    /// Runs `work` in this span, which ends when the returned future is dropped.
    pub fn around<F: Future + Unpin>(self, mut work: F) -> impl Future<Output = F::Output> {
        let Self { context, span } = self;
        let active = poll_fn(move |task| {
            let _active = context.clone().map(Context::attach);
            work.poll_unpin(task)
        });
        active.instrument(span)
    }
}

pub(crate) fn verify() -> Span {
    if is_sampled() { span!("ankusa.verify") } else { Span::none() }
}

/// The span of the wait until a hook is durable in `wal`.
pub(crate) fn commit(wal: &'static str) -> Span {
    let span = if is_sampled() { span!("ankusa.commit") } else { Span::none() };
    described(span, |span| span.text("ankusa.wal", wal))
}

pub(crate) fn archive() -> Span {
    span!("ankusa.archive")
}

pub(crate) fn backup() -> Span {
    span!("ankusa.backup")
}

pub(crate) fn claim_check(set: impl FnOnce(&Attributes<'_>)) -> Span {
    described(span!("ankusa.claim_check"), set)
}

pub(crate) fn replay(set: impl FnOnce(&Attributes<'_>)) -> Span {
    described(span!("ankusa.replay"), set)
}

/// Appends the context of the active span to the headers of a hook that is about to be stored.
pub(crate) fn carry(mut headers: Vec<(Bytes, Bytes)>) -> Vec<(Bytes, Bytes)> {
    if is_on() {
        let parent = get_active_span(|span| traceparent(span.span_context()));
        headers.extend(parent.map(|parent| (Bytes::from_static(OWN_PARENT.as_bytes()), parent)));
    }
    headers
}

/// Returns the context of a hook's ingest span, or the provider's if the hook was accepted without tracing.
pub(crate) fn stored(hook: &Envelope) -> Option<SpanContext> {
    if !is_on() {
        return None;
    }
    let (provider, state) = trace::context(&hook.headers);
    parse(&trace::own_parent(&hook.headers).or(provider)?, state)
}

/// Makes `context` the parent of new spans, and the trace of log lines, until the guard is dropped.
pub(crate) fn resume(context: Option<&SpanContext>) -> Option<ContextGuard> {
    context.map(|context| Context::new().with_remote_span_context(context.clone()).attach())
}

/// Starts the span of a delivery attempt. Returns the delivery to send, which names that span as the receiver's parent.
pub(crate) fn attempt<'a>(delivery: &'a Delivery, sink: &dyn Sink) -> (Cow<'a, Delivery>, Span) {
    if !is_on() {
        return (Cow::Borrowed(delivery), Span::none());
    }

    let hook = &*delivery.envelope;
    // Ingest has already decided against this trace.
    if let Some(parent) =
        trace::own_parent(&hook.headers).filter(|parent| parent.ends_with(NOT_SAMPLED))
    {
        return (with_parent(delivery, Some(parent.into())), Span::none());
    }

    let parent = stored(hook);
    let _parent = resume(parent.as_ref());
    let span = described(span!("ankusa.dispatch.attempt", otel.kind = "producer"), |span| {
        if let Some(parent) = parent {
            span.0.add_link(parent, Vec::new());
        }
        span.text("ankusa.hook.id", hook.id);
        span.text("ankusa.source_id", &hook.source_id);
        span.text("ankusa.tenant_id", hook.tenant());
        span.text("ankusa.sink", sink.kind());
        span.count("ankusa.attempt", delivery.attempt);
        if let Some(name) = sink.name() {
            span.text("ankusa.sink.name", name);
        }
        if let Some(id) = &delivery.replay_id {
            span.text("ankusa.replay_id", id);
        }
    });

    let own = span.in_scope(|| get_active_span(|span| traceparent(span.span_context())));
    (with_parent(delivery, own), span)
}

/// Records the result of an attempt. `None` is a timeout or a panic.
pub(crate) fn attempted(span: &Span, outcome: Option<&Outcome>) {
    let class = match outcome {
        Some(Outcome::Ok) => return,
        Some(Outcome::Permanent(_)) => "permanent",
        Some(Outcome::RetryAfter { .. } | Outcome::Deferred { .. }) => "retry_after",
        Some(Outcome::Retry(_)) | None => "transient",
    };
    span.in_scope(|| describe(|span| span.fail(class)));
}

/// Returns a delivery of the same size as the one that [`attempt`] will return, for a check against a broker's limit.
pub(crate) fn sized(delivery: &Delivery) -> Cow<'_, Delivery> {
    with_parent(delivery, is_on().then_some(Bytes::from_static(ANY_PARENT)))
}

/// Replaces `traceparent` in the forwarded headers, which HTTP sends, and in the hook's, from which brokers take it.
fn with_parent(delivery: &Delivery, parent: Option<Bytes>) -> Cow<'_, Delivery> {
    let Some(parent) = parent else { return Cow::Borrowed(delivery) };
    let mut delivery = delivery.clone();
    let hook = Arc::make_mut(&mut delivery.envelope);

    // Without a valid parent, the provider's state belongs to another trace.
    let (provider_parent, _) = trace::context(&hook.headers);
    let keeps_state = provider_parent.is_some();
    for headers in [&mut hook.headers, &mut delivery.forwarded] {
        headers.retain(|(name, _)| {
            let is = |known: &str| name.eq_ignore_ascii_case(known.as_bytes());
            !is(PARENT) && !is(OWN_PARENT) && (keeps_state || !is(STATE))
        });
        headers.push((Bytes::from_static(PARENT.as_bytes()), parent.clone()));
    }
    Cow::Owned(delivery)
}

fn traceparent(context: &SpanContext) -> Option<Bytes> {
    let mut text = *ANY_PARENT;
    hex::encode_to_slice(context.trace_id().to_bytes(), &mut text[TRACE_ID_DIGITS]).ok()?;
    hex::encode_to_slice(context.span_id().to_bytes(), &mut text[SPAN_ID_DIGITS]).ok()?;
    hex::encode_to_slice([u8::from(context.is_sampled())], &mut text[FLAGS_DIGITS]).ok()?;
    context.is_valid().then(|| Bytes::copy_from_slice(&text))
}

/// Parses a `traceparent` in the normal form of [`trace`].
fn parse(parent: &str, state: Option<String>) -> Option<SpanContext> {
    let mut fields = parent.split('-').skip(1);
    let trace = TraceId::from_hex(fields.next()?).ok()?;
    let span = SpanId::from_hex(fields.next()?).ok()?;
    let flags = TraceFlags::default().with_sampled(fields.next()? == "01");
    let state = state.and_then(|state| state.parse().ok()).unwrap_or_default();
    Some(SpanContext::new(trace, span, flags, true, state))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_context_is_written_as_it_was_read() {
        for flags in ["00", "01"] {
            let parent = format!("00-0bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-{flags}");
            assert_eq!(traceparent(&parse(&parent, None).unwrap()), Some(Bytes::from(parent)));
        }
        assert_eq!(traceparent(&SpanContext::NONE), None);
    }
}
