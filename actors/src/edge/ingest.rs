//! The path from a request to its response: the order of checks, and every status and body that a provider can see.
//!
//! It has two halves: [`Ingest::begin`] needs only the head, and [`Ingest::finish`] verifies the exact bytes and waits for
//! the commit. An internal fault is always a 5xx with a Retry-After, because several senders never retry a 4xx.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use tracing::Instrument;

use super::admit::Admitted;
use super::answer::{Answer, Outgoing};
use super::config::IngestConfig;
use super::guard::Guard;
use super::handshake;
use super::keys::KeysHandle;
use super::limited::Unverified;
use super::limits::LimitsHandle;
use super::quarantine_handle::QuarantineHandle;
use super::recheck::evidence;
use super::remote::RemoteCheck;
use super::reply::ReplyWait;
use super::report::TracedHook;
use super::request_head::RequestHead;
use crate::direct::DirectHandle;
use crate::model::dedupe::KeyAliases;
use crate::model::envelope::Envelope;
use crate::model::filter::Selection;
use crate::model::forward::{DropReason, TEST_HOOK_HEADER};
use crate::model::history::Record;
use crate::model::ids::HookId;
use crate::model::ops::UNROUTED_SINK;
use crate::model::source::OnVerifyFailure;
use crate::model::subpath::SUBPATH_HEADER;
use crate::model::verify::{Judge, Reason, Request};
use crate::ports::{Clock, DispatchEvent, Entropy, Event, Events, HookStep, IngestOutcome};
use crate::queue::dual::IntakeHandle;
use crate::queue::{
    BatcherHandle, CommitAnswer, CommitOutcome, NewHook, Refusal, SubmitOptions, summary_row,
};
use crate::sources::{Source, SourceTable};
use crate::spans;
use crate::store::StoreHandle;
use crate::tallies::collisions::ComparedBody;

/// The outcome of a request for the metrics, and its response.
pub(super) struct Decision {
    pub(super) outcome: IngestOutcome,
    pub(super) answer: Answer,
    /// The hook was meant for the quarantine, but a person is waiting for it, and must see a failure.
    pub(super) needs_401: bool,
}

impl Decision {
    pub(super) const fn new(outcome: IngestOutcome, answer: Answer) -> Self {
        Self { outcome, answer, needs_401: false }
    }

    /// The hook may or may not be stored, so neither a 2xx nor a 503 would be true.
    pub(super) const fn unknown() -> Self {
        Self::new(IngestOutcome::Unknown, Answer::CloseUnanswered)
    }
}

/// The way in which a hook becomes durable before its ack.
#[derive(Clone, Copy)]
pub(crate) enum AckPath<'a> {
    Store,
    StoreAndLog(&'a IntakeHandle, &'a StoreHandle),
    Sinks(&'a DirectHandle),
}

impl AckPath<'_> {
    /// Returns the value of `ankusa-durability`. In direct mode the quarantine is in the local store.
    fn durability(self, outcome: IngestOutcome) -> &'static str {
        match self {
            _ if outcome == IngestOutcome::Discarded => "none",
            Self::Store => "fsync",
            Self::StoreAndLog(..) => "fsync+log",
            Self::Sinks(_) if outcome == IngestOutcome::Quarantined => "fsync",
            Self::Sinks(_) => "sinks",
        }
    }
}

/// A complete request, and the result of its verification.
struct CheckedRequest {
    head: RequestHead,
    body: Bytes,
    tenant_id: Option<String>,
    received_at_ms: u64,
    /// The reason that it failed verification.
    failure: Option<Reason>,
    dedupe_key: Option<Bytes>,
}

/// A hook that is within its rate limits, in the form in which it is stored.
struct PreparedHook {
    envelope: Envelope,
    aliases: KeyAliases,
    /// As in [`NewHook`].
    lanes: Vec<Option<u128>>,
    /// It has passed verification, and is not a test hook.
    is_of_provider: bool,
    /// `None` if it has passed verification.
    unverified: Option<Unverified>,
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
    pub const fn limits(&self) -> &LimitsHandle {
        &self.limits
    }

    /// Verifies, queues and waits for the commit. [`crate::node::Handles::receive`] also serves the other modes, the
    /// sources whose keys are fetched, and replies.
    pub(crate) async fn finish(
        &self,
        admitted: Admitted,
        head: RequestHead,
        body: Bytes,
    ) -> Outgoing {
        self.finish_on(AckPath::Store, None, &mut ReplyWait::default(), admitted, head, body).await
    }

    /// Like [`Self::finish`], in the mode of `path`. `keys` serves the sources whose keys are fetched.
    pub(crate) async fn finish_on(
        &self,
        mut path: AckPath<'_>,
        keys: Option<&KeysHandle>,
        reply: &mut ReplyWait<'_>,
        mut admitted: Admitted,
        mut head: RequestHead,
        body: Bytes,
    ) -> Outgoing {
        // Signatures, filters and sinks read the subpath from its header, so no sender may set that.
        head.headers.retain(|(name, _)| !name.eq_ignore_ascii_case(SUBPATH_HEADER.as_bytes()));
        head.headers.extend(admitted.subpath.take());

        let tenant_id = admitted.tenant_id.take();
        let source = &*admitted.source;
        let request = head.with_body(&body);

        // An unsigned handshake would fail verification, so it comes first.
        if let Some(reply) = handshake::of_unverified(source, &request) {
            return self.finish_handshake(&admitted, Ok(reply));
        }

        // Verify. A failure does not end the request here, because the source may quarantine or flag the hook.
        let remote = match self.verify_remotely(keys, &admitted, &request).await {
            Ok(remote) => remote,
            Err(outgoing) => return outgoing,
        };
        let now_ms = self.clock.now_ms();
        let failure = self.verify(source, &request, remote, now_ms).err();
        let is_verified = failure.is_none();
        if is_verified && let Some(reply) = handshake::of_verified(source, &request) {
            return self.finish_handshake(&admitted, Ok(reply));
        }

        // A verified hook takes its event's dedupe key, so it is a test only if its sender can prove that.
        if is_verified && admitted.traits.is_exempt {
            source.verifier.remove_false_test_marks(&mut head.headers, &body);
            admitted.traits.is_exempt = head.header(TEST_HOOK_HEADER).is_some();
        }
        let request = head.with_body(&body);

        // Record the facts for the health while the head is at hand: the envelope consumes it. A test hook does not show
        // which secret the provider uses.
        if is_of_provider(&head, failure)
            && let Some(id) = source.answers.rotation.used(&request, &self.judge(source, now_ms))
        {
            self.count_secret(source, id, now_ms);
        }
        if is_verified || source.on_verify_failure == OnVerifyFailure::AcceptFlag {
            self.count_genuine(source, tenant_id.as_deref(), &head, now_ms);
        }
        let key = self.read_body(&mut admitted.traits, source, &request, failure);
        admitted.traits.is_direct = matches!(path, AckPath::Sinks(_)) && is_verified;

        // An unverified hook never gets a dedupe key: a forgery could otherwise suppress the real hook.
        let dedupe_key = if is_verified { key } else { None };
        let checked =
            CheckedRequest { head, body, tenant_id, received_at_ms: now_ms, failure, dedupe_key };
        let decision = {
            let storing = pin!(self.store_or_reject(&mut path, reply, &admitted, checked));
            self.count_if_late(&admitted, storing).await
        };

        let durability = path.durability(decision.outcome);
        Outgoing { durability, ..self.conclude(&admitted, decision, failure) }
    }

    /// Like [`Self::finish`], without the additional response headers.
    pub async fn accept(&self, admitted: Admitted, head: RequestHead, body: Bytes) -> Answer {
        self.finish(admitted, head, body).await.answer
    }

    pub(super) fn judge(&self, source: &Source, now_ms: u64) -> Judge {
        let now_unix_s = i64::try_from(now_ms / 1000).unwrap_or(i64::MAX);
        Judge { now_unix_s, max_inflated_bytes: self.max_body_bytes(source) }
    }

    /// Checks the request's signature or credential, unless `remote` has the result already.
    fn verify(
        &self,
        source: &Source,
        request: &Request<'_, Bytes, Bytes>,
        remote: RemoteCheck,
        now_ms: u64,
    ) -> Result<(), Reason> {
        spans::verify().in_scope(|| {
            let checked = match remote {
                RemoteCheck::NotNeeded => {
                    source.verifier.check(request, &self.judge(source, now_ms))
                }
                RemoteCheck::Passed => Ok(()),
                RemoteCheck::Failed(reason) => Err(reason),
            };
            let checked = checked.and_then(|()| handshake::is_no_forgery(source, request));
            if let Err(reason) = checked {
                spans::describe(|span| span.fail(reason.as_str()));
            }
            checked
        })
    }

    /// Quarantines, publishes or commits a hook, or rejects it. `path` becomes the one that the hook took.
    async fn store_or_reject(
        &self,
        path: &mut AckPath<'_>,
        reply: &mut ReplyWait<'_>,
        admitted: &Admitted,
        request: CheckedRequest,
    ) -> Decision {
        let source = &admitted.source;
        let PreparedHook { envelope, aliases, lanes, is_of_provider, unverified } =
            match self.prepare(source, request) {
                Ok(hook) => hook,
                Err(rejected) => return rejected,
            };

        // The rarer paths are boxed, so that they do not enlarge the future of every hook, which is copied several times.
        match (unverified, *path) {
            (Some(unverified), _) if source.on_verify_failure == OnVerifyFailure::Quarantine => {
                let failure = Some(unverified.reason);
                let needs_401 = !source.answers.has_response_body
                    && source.selector().is_interactive(&envelope);
                let storing =
                    self.quarantine_hook(path, admitted, &envelope, unverified, needs_401);
                let decision = Box::pin(storing).instrument(spans::commit("quarantine")).await;
                if decision.outcome == IngestOutcome::Quarantined {
                    let traced = self.traced(source, &envelope);
                    self.trace(HookStep::Quarantined, source, &traced, failure);
                }
                Decision { needs_401, ..decision }
            }
            (flagged, AckPath::Sinks(direct)) => {
                let selection = self.select(source, &envelope, is_of_provider);
                let request = reply.request(admitted, &envelope, &selection, flagged.as_ref());
                let publishing =
                    self.publish(direct, source, envelope, selection, flagged, request);
                reply.decided(Box::pin(publishing).as_mut()).await
            }
            (flagged, AckPath::Store | AckPath::StoreAndLog(..)) => {
                let selection = self.select(source, &envelope, is_of_provider);
                if selection.is_unmatched() && selection.is_discarded() {
                    return self.discarded(source, &envelope, &selection, flagged.as_ref());
                }

                // A `log` sink may get a discarded hook, but the provider must be able to send it again.
                let takes_key = flagged.is_none() && !selection.is_discarded();
                let key_ttl_ms = match &source.dedupe {
                    Some(rule) if takes_key => Some(rule.ttl_ms()),
                    Some(_) | None => None,
                };
                if let Some(request) =
                    reply.request(admitted, &envelope, &selection, flagged.as_ref())
                {
                    reply.send(request, source);
                }
                let sinks = Arc::clone(&source.modules);
                let hook = NewHook { envelope, sinks, lanes, key_ttl_ms };
                reply
                    .decided(pin!(self.commit(path, source, hook, aliases, selection, flagged)))
                    .await
            }
        }
    }

    /// Applies the rate limits, or the source's action for an unverified hook, and builds the envelope.
    ///
    /// # Errors
    /// The hook is rejected.
    fn prepare(&self, source: &Source, request: CheckedRequest) -> Result<PreparedHook, Decision> {
        let CheckedRequest { head, body, tenant_id, received_at_ms, failure, dedupe_key } = request;

        // Unverified hooks have a limit of their own, so that forgeries cannot use up those of the provider.
        let (verification, unverified) = match failure {
            None => {
                self.charge(source, tenant_id.as_deref(), &head, body.len())?;
                (source.passed.clone(), None)
            }
            Some(reason) => {
                let policy = policy(source, &head, reason);
                let (verification, unverified) = self.admit_unverified(source, reason, policy)?;
                (verification.encode().into(), Some(unverified))
            }
        };

        // These read the headers as received, before `store_headers` removes some.
        let id = HookId::v7(received_at_ms, self.entropy.bits());
        let mut lanes = source.lanes.lanes(&source.id, &head.headers, &body);
        let is_of_provider = is_of_provider(&head, failure);
        let is_quarantined =
            failure.is_some() && source.on_verify_failure == OnVerifyFailure::Quarantine;
        let evidence = evidence(source, &head, id, is_quarantined);
        let content_type = head.header("content-type").cloned();

        let headers = spans::carry(self.headers_to_store(source, head.headers));
        let query = head.query.as_deref().and_then(|query| source.stored_headers.query(query));

        let mut envelope = Envelope {
            id,
            source_id: source.id.clone(),
            tenant_id,
            received_at_ms,
            content_type,
            method: head.method,
            path: head.path,
            query,
            headers,
            body,
            dedupe_key,
            verification: Some(verification),
        };
        let rule = source.dedupe.as_ref();
        let aliases = rule.map(|rule| rule.complete_key(&mut envelope)).unwrap_or_default();
        envelope.headers.extend(evidence);

        // An interactive hook passes any backlog, so it joins no lane.
        if !lanes.is_empty()
            && let Some(lane) =
                source.interactive_sink(&envelope).and_then(|sink| lanes.get_mut(sink))
        {
            *lane = None;
        }
        Ok(PreparedHook { envelope, aliases, lanes, is_of_provider, unverified })
    }

    /// Applies the source's `store_headers`, and counts the headers that it removes.
    fn headers_to_store(
        &self,
        source: &Source,
        mut received: Vec<(Bytes, Bytes)>,
    ) -> Vec<(Bytes, Bytes)> {
        // The node's own header is exempt: without it the hook would go to another route.
        let subpath = received.pop_if(|(name, _)| name == SUBPATH_HEADER);
        let count = received.len();
        let mut stored = source.stored_headers.headers(received);

        let dropped = count.saturating_sub(stored.len());
        if dropped > 0 {
            self.events.emit(&Event::Dispatch(DispatchEvent::HeadersDropped {
                reason: DropReason::NotStored,
                headers: dropped as u64,
            }));
        }
        stored.extend(subpath);
        stored
    }

    /// Queues a hook at a batcher, and waits for the outcome of its commit.
    async fn commit(
        &self,
        path: &mut AckPath<'_>,
        source: &Arc<Source>,
        hook: NewHook,
        aliases: KeyAliases,
        mut selection: Selection,
        flagged: Option<Unverified>,
    ) -> Decision {
        // The batcher takes the hook, so keep what is needed afterwards. The body is compared with others of its key.
        let id = hook.envelope.id;
        let traced = self.traced(source, &hook.envelope);
        let Envelope { headers, body, query, dedupe_key, .. } = &hook.envelope;
        let rule = source.dedupe.as_ref().filter(|_| dedupe_key.is_some());
        let body = rule.map(|rule| ComparedBody::of(body, headers, query.as_deref(), rule));
        let is_test = rule.is_some() && hook.envelope.header(TEST_HOOK_HEADER).is_some();

        let batcher = self.next_batcher();
        if batcher.is_some_and(|batcher| !batcher.archives()) {
            selection = selection.without_archive();
        }
        let keeps_history = batcher.is_some_and(BatcherHandle::keeps_history);
        let options = SubmitOptions {
            share_percent: self.limits.share_percent(hook.envelope.tenant()),
            source: Some(Arc::clone(source)),
            selection: selection.clone(),
            summary: keeps_history.then(|| history_summary(source, &hook, &selection)),
            aliases,
        };

        let mode = if matches!(path, AckPath::StoreAndLog(..)) { "dual" } else { "disk" };
        let span = spans::commit(mode);
        let queued = batcher
            .ok_or(Refusal::StoreUnavailable)
            .and_then(|batcher| batcher.submit_with(hook, options));
        let CommitOutcome { answer, is_local } = match queued {
            Ok((waiting, deadline)) => waiting.outcome(deadline).instrument(span).await,
            Err(refusal) => return self.refused(refusal),
        };
        if is_local {
            // The ack covers no record in the intake log, and `ankusa-durability` must not promise one.
            *path = AckPath::Store;
        }

        match answer {
            CommitAnswer::Committed(_) => {
                self.compare_body(source, id, id, body.as_ref());
                let failure = flagged.map(Unverified::consume_token);
                self.accepted(source, &traced, &selection, !selection.is_discarded(), failure)
            }
            CommitAnswer::Duplicate(original) => {
                // A test hook that is dropped is no loss.
                self.compare_body(source, id, original, body.as_ref().filter(|_| !is_test));
                self.trace(
                    HookStep::Duplicate,
                    source,
                    &TracedHook { id: original, ..traced },
                    None,
                );
                Decision::new(IngestOutcome::Duplicate, Answer::duplicate(original))
            }
            CommitAnswer::Refused(refusal) => self.refused(refusal),
            CommitAnswer::Unknown => Decision::unknown(),
        }
    }

    /// Returns the partitions in turn.
    fn next_batcher(&self) -> Option<&BatcherHandle> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        self.batchers.get(turn % self.batchers.len().max(1))
    }

    /// Returns the decision for a hook that is not stored, and never will be.
    pub(super) fn refused(&self, refusal: Refusal) -> Decision {
        let (outcome, answer) = match refusal {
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
            Refusal::TenantErasing => (IngestOutcome::TenantErasing, Answer::tenant_erasing()),
            Refusal::IntakeUnavailable { retry_after_s } => {
                (IngestOutcome::IntakeUnavailable, Answer::intake_unavailable(retry_after_s))
            }
            Refusal::IntakePending => (IngestOutcome::IntakePending, Answer::intake_pending()),
        };
        Decision::new(outcome, answer)
    }
}

/// Returns the hook's row for history, which shows the sinks that get a delivery row.
fn history_summary(source: &Source, hook: &NewHook, selection: &Selection) -> Record {
    let has_row = |sink: u16| {
        let is_selected = usize::from(sink) < hook.sinks.len() && selection.contains(sink.into());
        is_selected || (sink == UNROUTED_SINK && selection.is_dead_letter())
    };
    summary_row(&hook.envelope, Some(source), None, has_row)
}

/// Whether a request has passed verification, and is not a test hook.
fn is_of_provider(head: &RequestHead, failure: Option<Reason>) -> bool {
    failure.is_none() && head.headers.iter().all(|(name, _)| name != TEST_HOOK_HEADER)
}

/// Returns the action for a request that failed verification: the source's, unless the sender depends on a 401.
pub(super) fn policy(source: &Source, head: &RequestHead, reason: Reason) -> OnVerifyFailure {
    let scheme = source.verifier.scheme_name();

    // Discord sends bad signatures as a test, and removes a URL that accepts one. Released configurations rely on this rule.
    let is_tested = scheme == Some("discord") && !source.answers.quarantines_with_401;
    // Some senders of Basic credentials wait for the challenge. An unsigned GET is a crawler or a link preview.
    let is_anonymous =
        reason == Reason::MissingSignature && (scheme == Some("basic") || head.method == "GET");

    if is_tested || is_anonymous { OnVerifyFailure::Reject } else { source.on_verify_failure }
}
