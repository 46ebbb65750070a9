//! The path from a request to its response: the order of checks, and every status and body that a provider can see.
//!
//! It has two halves, so that a body is read only for a request that has passed the first: [`Ingest::admit`] needs only
//! the head, and [`Ingest::accept`] verifies the exact bytes and waits for the commit. An internal fault is always a 5xx
//! with a Retry-After, because several senders never retry a 4xx.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tokio::time::Instant;

use super::answer::Answer;
use super::config::{IngestConfig, Routing};
use super::guard::Guard;
use super::handshake;
use super::limits::LimitsHandle;
use super::pen::{Promise, QuarantineHandle};
use super::request_head::RequestHead;
use crate::model::dedupe::DedupeRule;
use crate::model::envelope::Envelope;
use crate::model::forward::DropReason;
use crate::model::ids::{DEFAULT_TENANT, HookId, LIFECYCLE_SOURCE, is_name};
use crate::model::source::OnVerifyFailure;
use crate::model::verify::{Judge, Request};
use crate::ports::{Clock, DispatchEvent, Entropy, Event, Events, IngestOutcome, RefusedReason};
use crate::queue::{BatcherHandle, CommitAnswer, NewHook, Refusal};
use crate::sources::{Found, Source, SourceTable};

/// The outcome of a request for the metrics, and its response.
pub(super) type Decided = (IngestOutcome, Answer);

/// A request whose body may be read.
#[derive(Clone, Debug)]
pub struct Admitted {
    source: Arc<Source>,
    tenant_id: Option<String>,
    started: Instant,
}

/// The reason that a body did not arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyFailure {
    TooLarge,
    /// The connection broke or the framing was wrong.
    Disconnected,
    /// It did not arrive within `http.body_timeout_ms`.
    Timeout,
    /// The head specifies the body's length in two ways, or could be read differently by two parsers.
    Ambiguous,
}

/// The edge's part of one node. Shared by every connection.
pub struct Ingest {
    pub config: IngestConfig,
    /// `None` if the route guard is off.
    pub guard: Option<Guard>,
    pub sources: SourceTable,
    pub batchers: Arc<[BatcherHandle]>,
    pub limits: LimitsHandle,
    pub quarantine: QuarantineHandle,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub events: Arc<dyn Events>,
    /// Spreads hooks over the batcher partitions.
    pub turn: AtomicUsize,
}

impl Ingest {
    /// Runs the checks that precede the body, in this order: route, URL, declared length, source, header bytes.
    ///
    /// # Errors
    /// The response to send without reading the body.
    pub fn admit(&self, head: &RequestHead) -> Result<Admitted, Answer> {
        let started = Instant::now();
        self.guard(head)?;
        if head.method != "POST" {
            return Err(Answer::not_found());
        }
        let refuse = |reason, answer| {
            self.events.emit(&Event::IngestRefused { reason });
            Err(answer)
        };
        let Some((url_tenant, source_id)) = self.resolve(&head.path) else {
            return refuse(RefusedReason::UnknownSource, Answer::unknown_source());
        };
        let limit = self.config.max_body_bytes;
        let declared = head.content_length.map(usize::try_from);
        if declared.is_some_and(|declared| declared.map_or(true, |bytes| bytes > limit)) {
            return refuse(RefusedReason::PayloadTooLarge, Answer::too_large(limit));
        }
        let source = match self.source(source_id) {
            Ok(source) => source,
            Err(refused) => return refuse(refused.0, refused.1),
        };
        // An unknown source and another tenant's source get the same response, so that clients cannot probe for sources.
        let Some(tenant) = source.tenant_of(url_tenant) else {
            return refuse(RefusedReason::UnknownSource, Answer::unknown_source());
        };
        if let Some(bad) = head.headers.iter().find(|(name, value)| !is_clean(name, value)) {
            return refuse(RefusedReason::InvalidHeader, Answer::invalid_header(&bad.0));
        }
        if let Some(answer) = self.post_handshake(&source, head, started) {
            return Err(answer);
        }
        let tenant_id = (tenant != DEFAULT_TENANT).then(|| tenant.to_owned());
        Ok(Admitted { source, tenant_id, started })
    }

    /// Applies the route guard, if there is one.
    pub(super) fn guard(&self, head: &RequestHead) -> Result<(), Answer> {
        let Some(guard) = &self.guard else { return Ok(()) };
        guard.check(head).map_err(|(reason, answer)| {
            self.events.emit(&Event::IngestRefused { reason });
            answer
        })
    }

    /// Returns the current version of the source. A request uses that version until it ends.
    pub(super) fn source(&self, id: &str) -> Result<Arc<Source>, (RefusedReason, Answer)> {
        self.sources.look(|set| match set.find(id) {
            Found::Source(source) if !source.switches.is_off => Ok(Arc::clone(source)),
            Found::Source(_) | Found::Unknown => {
                Err((RefusedReason::UnknownSource, Answer::unknown_source()))
            }
            Found::Unreadable => {
                let answer = Answer::unavailable("store_unavailable");
                Err((RefusedReason::StoreUnavailable, answer))
            }
        })
    }

    /// The response to an incomplete body. Nothing was stored.
    pub fn body_failed(&self, failure: BodyFailure) -> Answer {
        let (reason, answer) = match failure {
            BodyFailure::TooLarge => {
                (RefusedReason::PayloadTooLarge, Answer::too_large(self.config.max_body_bytes))
            }
            BodyFailure::Disconnected => {
                (RefusedReason::BodyReadFailed, Answer::body_read_failed("closed"))
            }
            BodyFailure::Timeout => {
                (RefusedReason::BodyReadFailed, Answer::body_read_failed("timeout"))
            }
            BodyFailure::Ambiguous => {
                (RefusedReason::BodyReadFailed, Answer::body_read_failed("framing"))
            }
        };
        self.events.emit(&Event::IngestRefused { reason });
        answer
    }

    /// The response when there is no memory for the body: an overload that has not reached the batchers yet.
    pub fn no_room(&self, admitted: Admitted) -> Answer {
        self.events.emit(&Event::LoadShed);
        let Admitted { source, tenant_id: _, started } = admitted;
        let (outcome, took) = (IngestOutcome::Overload, started.elapsed());
        self.events.emit(&Event::IngestAnswered { source_id: &source.id, outcome, took });
        Answer::unavailable("overload")
    }

    /// Verifies, queues and waits for the commit.
    pub async fn accept(&self, admitted: Admitted, head: RequestHead, body: Bytes) -> Answer {
        let Admitted { source, tenant_id, started } = admitted;
        let decided = self.decide(&source, tenant_id, head, body).await;
        let (outcome, answer) = decided.unwrap_or_else(|refused| refused);
        let took = started.elapsed();
        self.events.emit(&Event::IngestAnswered { source_id: &source.id, outcome, took });
        handshake::in_its_words(&source, outcome, answer)
    }

    async fn decide(
        &self,
        source: &Source,
        tenant_id: Option<String>,
        head: RequestHead,
        body: Bytes,
    ) -> Result<Decided, Decided> {
        let now_ms = self.clock.now_ms();
        let now_s = i64::try_from(now_ms / 1000).unwrap_or(i64::MAX);
        let judge = Judge { now_unix_s: now_s, max_inflated_bytes: self.config.max_body_bytes };
        let checked = source.verifier.check(&seen(&head, &body), &judge);
        let checked = checked.and_then(|()| handshake::is_no_forgery(source, &body));
        let (verification, place) = match checked {
            Ok(()) => {
                if let Some(answer) = handshake::of_hook(source, &body) {
                    return Ok((IngestOutcome::Handshake, answer));
                }
                self.charge(source, tenant_id.as_deref(), &head, body.len())?;
                (source.passed.clone(), None)
            }
            Err(reason) => {
                let (verification, place) = self.unverified(source, reason)?;
                (verification.encode().into(), Some(place))
            }
        };
        // An unverified hook never gets a dedupe key: a forgery could otherwise suppress the real hook.
        let rule = source.dedupe.as_ref().filter(|_| checked.is_ok());
        let dedupe_key = rule.and_then(|rule| rule.key(&head.headers, &body));
        let id = HookId::v7(now_ms, self.entropy.bits());
        let lanes = source.lanes.lanes(&source.id, &head.headers, &body);
        let content_type = header(&head.headers, b"content-type");
        let envelope = Envelope {
            id,
            source_id: source.id.clone(),
            tenant_id,
            received_at_ms: now_ms,
            method: head.method,
            path: head.path,
            query: head.query.and_then(|query| source.stored_headers.query(&query)),
            headers: self.headers_to_store(source, head.headers),
            content_type,
            body,
            dedupe_key,
            verification: Some(verification),
        };
        let is_for_the_pen = source.on_verify_failure == OnVerifyFailure::Quarantine;
        match (checked, place) {
            (Err(reason), Some(place)) if is_for_the_pen => {
                Ok(self.hold(&envelope, reason, place).await)
            }
            (_, place) => {
                let key_ttl_ms = rule.map(DedupeRule::ttl_ms);
                let sinks = Arc::clone(&source.modules);
                let hook = NewHook { envelope, sinks, lanes, key_ttl_ms };
                Ok(self.commit(id, hook, source.sink_names(), place).await)
            }
        }
    }

    /// Applies the source's `store_headers`, and counts the headers that it removes.
    fn headers_to_store(
        &self,
        source: &Source,
        received: Vec<(Bytes, Bytes)>,
    ) -> Vec<(Bytes, Bytes)> {
        let count = received.len();
        let stored = source.stored_headers.headers(received);
        if let headers @ 1.. = count.saturating_sub(stored.len()) as u64 {
            self.events.emit(&Event::Dispatch(DispatchEvent::HeadersDropped {
                reason: DropReason::NotStored,
                headers,
            }));
        }
        stored
    }

    async fn commit(
        &self,
        id: HookId,
        hook: NewHook,
        sink_names: Vec<Option<String>>,
        place: Option<Promise>,
    ) -> Decided {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let batcher = self.batchers.get(turn % self.batchers.len().max(1));
        let share = self.limits.share_percent(hook.envelope.tenant());
        let queued = batcher
            .ok_or(Refusal::StoreUnavailable)
            .and_then(|batcher| batcher.submit_named(hook, sink_names, share));
        let answer = match queued {
            Ok((waiting, deadline)) => waiting.answer(deadline).await,
            Err(refusal) => CommitAnswer::Refused(refusal),
        };
        match answer {
            CommitAnswer::Committed(_) => {
                place.into_iter().for_each(Promise::keep);
                (IngestOutcome::Committed, Answer::accepted(id))
            }
            CommitAnswer::Duplicate(original) => {
                (IngestOutcome::Duplicate, Answer::duplicate(original))
            }
            CommitAnswer::Refused(refusal) => self.refused(refusal),
            CommitAnswer::Unknown => (IngestOutcome::Unknown, Answer::CloseUnanswered),
        }
    }

    pub(super) fn refused(&self, refusal: Refusal) -> Decided {
        match refusal {
            Refusal::Overload => {
                self.events.emit(&Event::LoadShed);
                (IngestOutcome::Overload, Answer::unavailable("overload"))
            }
            Refusal::StoreUnavailable => {
                (IngestOutcome::StoreUnavailable, Answer::unavailable("store_unavailable"))
            }
            Refusal::TenantLimit => (IngestOutcome::TenantLimit, Answer::tenant_limit()),
            Refusal::TenantOverload => (IngestOutcome::TenantOverload, Answer::tenant_overload()),
            Refusal::DedupeQuota => (IngestOutcome::DedupeQuota, Answer::dedupe_quota()),
            Refusal::DlqFull => (IngestOutcome::DlqFull, Answer::dlq_full()),
        }
    }

    /// The tenant, if the URL names one, and the source.
    pub(super) fn resolve<'a>(&self, path: &'a str) -> Option<(Option<&'a str>, &'a str)> {
        let rest = path.strip_prefix(self.config.prefix.as_str())?.strip_prefix('/')?;
        let (tenant, source_id) = match self.config.routing {
            Routing::Path => (None, rest),
            Routing::TenantPath => {
                let (tenant, source_id) = rest.split_once('/')?;
                (Some(tenant), source_id)
            }
        };
        let well_formed = tenant.is_none_or(is_name) && source_id != LIFECYCLE_SOURCE;
        (well_formed && !source_id.is_empty()).then_some((tenant, source_id))
    }
}

/// The verifier's view of a request.
fn seen<'a>(head: &'a RequestHead, body: &'a [u8]) -> Request<'a, Bytes, Bytes> {
    Request {
        method: &head.method,
        path: &head.path,
        query: head.query.as_deref(),
        headers: &head.headers,
        body,
        peer: head.peer.as_deref(),
    }
}

/// Whether the header contains only visible ASCII, plus space and tab in the value.
fn is_clean(name: &[u8], value: &[u8]) -> bool {
    let visible = |byte: &u8| (0x21..=0x7e).contains(byte);
    name.iter().all(visible)
        && value.iter().all(|byte| visible(byte) || matches!(byte, b' ' | b'\t'))
}

fn header(headers: &[(Bytes, Bytes)], name: &[u8]) -> Option<Bytes> {
    headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.clone())
}
