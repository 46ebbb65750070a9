//! The checks that need only the head of a request, so that a body is read only for a request that has passed them.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use tokio::time::Instant;

use super::answer::{Answer, Outgoing};
use super::config::Routing;
use super::handshake;
use super::ingest::{Decision, Ingest, policy};
use super::plausible::RequestTraits;
use super::request_head::RequestHead;
use crate::model::ids::{DEFAULT_TENANT, LIFECYCLE_SOURCE, is_name};
use crate::model::source::OnVerifyFailure;
use crate::model::subpath::Subpath;
use crate::model::verify::{Reason, Verifier};
use crate::ports::{Event, IngestOutcome, RefusedReason};
use crate::sources::{Found, Source};
use crate::spans;

/// A request whose body may be read.
#[derive(Clone, Debug)]
pub struct Admitted {
    pub(super) source: Arc<Source>,
    pub(super) tenant_id: Option<String>,
    /// The header to store, if the path is below the source.
    pub(super) subpath: Option<(Bytes, Bytes)>,
    pub(super) started: Instant,
    /// It precedes `started` if the request has waited for a starting node.
    pub(super) arrived_at: Instant,
    pub(super) remote: Option<IpAddr>,
    pub(super) traits: RequestTraits,
    max_body_bytes: usize,
}

impl Admitted {
    /// The body limit of the request's source, in bytes.
    pub fn max_body_bytes(&self) -> usize {
        self.max_body_bytes
    }

    /// Records that the request has reached the host before the node could read it.
    pub const fn set_arrival(&mut self, at: Instant) {
        self.arrived_at = at;
    }

    /// Whether a sink passes on the scheme of the URL that the provider has called.
    pub fn needs_scheme(&self) -> bool {
        self.source.answers.keeps_host
    }

    /// Whether a sink or `ankusa listen` may repeat the provider's request with the spelling of its header names.
    pub fn needs_spelling(&self) -> bool {
        self.source.answers.resigner.as_ref().is_some_and(|signer| signer.keeps_header_case())
    }
}

/// The rejection of a request before its verification: the reason for the metrics, and the response.
pub(super) struct EarlyRefusal {
    pub(super) reason: RefusedReason,
    pub(super) answer: Answer,
}

impl EarlyRefusal {
    pub(super) const fn new(reason: RefusedReason, answer: Answer) -> Self {
        Self { reason, answer }
    }

    pub(super) fn store_unavailable() -> Self {
        Self::new(RefusedReason::StoreUnavailable, Answer::unavailable("store_unavailable"))
    }

    fn unknown_source() -> Self {
        Self::new(RefusedReason::UnknownSource, Answer::unknown_source())
    }

    fn invalid_path(rule: &str) -> Self {
        Self::new(RefusedReason::InvalidPath, Answer::invalid_path(rule))
    }
}

/// The names in an ingest URL.
#[derive(Clone, Copy, Default)]
pub(super) struct UrlNames<'a> {
    /// `None` with `http.routing: path`.
    pub(super) tenant: Option<&'a str>,
    /// The rest of the path, without a trailing slash. It has further segments if the path is below a source.
    pub(super) source_id: &'a str,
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

impl BodyFailure {
    fn refusal(self, limit: usize) -> EarlyRefusal {
        let cause = match self {
            Self::TooLarge => {
                return EarlyRefusal::new(RefusedReason::PayloadTooLarge, Answer::too_large(limit));
            }
            Self::Disconnected => "closed",
            Self::Timeout => "timeout",
            Self::Ambiguous => "framing",
        };
        EarlyRefusal::new(RefusedReason::BodyReadFailed, Answer::body_read_failed(cause))
    }
}

/// Returns the response to a method that the source does not accept. A GET without a query gets an explanation, because it is
/// probably a person's, or that of a provider that checks its URL.
fn wrong_method(source: &Source, head: &RequestHead) -> Answer {
    if head.method != "GET" || head.query.is_some() {
        return Answer::not_found();
    }
    let mut methods = ["POST", "PUT", "PATCH", "DELETE"].into_iter();
    let accepted = methods.find(|method| source.answers.conventions.accepts(method));
    accepted.map_or_else(Answer::not_found, Answer::needs_method)
}

impl Ingest {
    /// Runs the checks that precede the body, in this order: route, URL and source, method, declared length, header bytes,
    /// handshake, and credentials if the client waits for `100 Continue`.
    ///
    /// # Errors
    /// The response to send without reading the body.
    pub fn begin(&self, head: &RequestHead) -> Result<Admitted, Outgoing> {
        let mut admitted = self.locate(head)?;
        let source = &*admitted.source;
        spans::describe(|span| {
            span.text("ankusa.source_id", &source.id);
            span.text("ankusa.tenant_id", admitted.tenant_id.as_deref().unwrap_or(DEFAULT_TENANT));
        });

        // A handshake may have another method than the source's hooks.
        let handshake = handshake::of_head(source, head);
        if handshake.is_none() && !source.answers.conventions.accepts(&head.method) {
            let refusal = EarlyRefusal::new(RefusedReason::RouteMethod, wrong_method(source, head));
            // One request must not count as a missing hook twice.
            if self.count_unrouted(head, &refusal) {
                admitted.traits.is_exempt = true;
            }
            self.report_rejected(
                &admitted,
                "method_not_allowed",
                Some(&head.method),
                &refusal.answer,
            );
            return Err(refusal.answer.into());
        }

        if head.declares_more_than(admitted.max_body_bytes) {
            return Err(self.body_lost(&admitted, BodyFailure::TooLarge).into());
        }
        if let Some((name, _)) = head.headers.iter().find(|(name, value)| !is_clean(name, value)) {
            let answer = Answer::invalid_header(name);
            let refusal = EarlyRefusal::new(RefusedReason::InvalidHeader, answer);
            return Err(self.refuse(&admitted, refusal).into());
        }

        if let Some(reply) = handshake {
            return Err(self.finish_handshake(&admitted, reply));
        }

        if let Some(reason) = self.failure_of_head(source, head)
            && let Err(decision) = self.admit_unverified(source, reason, OnVerifyFailure::Reject)
        {
            return Err(self.conclude(&admitted, decision, Some(reason)));
        }
        Ok(admitted)
    }

    /// Like [`Self::begin`], without the additional response headers.
    ///
    /// # Errors
    /// The response to send without reading the body.
    pub fn admit(&self, head: &RequestHead) -> Result<Admitted, Answer> {
        self.begin(head).map_err(|outgoing| outgoing.answer)
    }

    /// Applies the route guard and finds the source that the URL names.
    fn locate(&self, head: &RequestHead) -> Result<Admitted, Answer> {
        let started = Instant::now();
        if let Some(guard) = &self.guard
            && let Err(refusal) = guard.check(head)
        {
            // The guard logs its own denials.
            self.count_unrouted(head, &refusal);
            let EarlyRefusal { reason, answer, .. } = refusal;
            self.events.emit(&Event::IngestRefused { reason });
            self.trace_rejected("", reason.as_str());
            return Err(answer);
        }

        let Some(url) = self.resolve(&head.path) else {
            return Err(self.refuse_unknown(head, "", EarlyRefusal::unknown_source()));
        };
        self.admit_to_source(head, url, started).map_err(|mut refusal| {
            let limit = self.config.max_body_bytes;
            if refusal.reason == RefusedReason::UnknownSource && head.declares_more_than(limit) {
                refusal = BodyFailure::TooLarge.refusal(limit);
            }
            self.refuse_unknown(head, url.source_id, refusal)
        })
    }

    /// Looks up the source of `url`. The request uses this version of the source until it ends.
    fn admit_to_source(
        &self,
        head: &RequestHead,
        url: UrlNames<'_>,
        started: Instant,
    ) -> Result<Admitted, EarlyRefusal> {
        let id_bytes = url.source_id.find('/').unwrap_or(url.source_id.len());
        let (source_id, below) = url.source_id.split_at(id_bytes);
        let has_url = |source: &Source| below.is_empty() || source.answers.has_subpaths;
        let source = self.sources.look(|set| match set.find(source_id) {
            Found::Source(source) if !source.switches.is_off && has_url(source) => {
                Ok(Arc::clone(source))
            }
            Found::Source(_) | Found::Unknown => Err(EarlyRefusal::unknown_source()),
            Found::Unreadable => Err(EarlyRefusal::store_unavailable()),
        })?;

        // An unknown source and another tenant's source get the same response, so that clients cannot probe for sources.
        let tenant = source.tenant_of(url.tenant).ok_or_else(EarlyRefusal::unknown_source)?;
        let tenant_id = (tenant != DEFAULT_TENANT).then(|| tenant.to_owned());

        // A subpath keeps its trailing slash, because many frameworks route by it.
        let rest_bytes = below.len() + usize::from(head.path.ends_with('/'));
        let subpath = Subpath::parse(&head.path[head.path.len() - rest_bytes..])
            .map_err(EarlyRefusal::invalid_path)?;
        let subpath = subpath.map(Subpath::header);

        let max_body_bytes = self.max_body_bytes(&source);
        let has_method = source.answers.conventions.accepts(&head.method);
        let traits = self.traits(Some(&*source), tenant, head, has_method);
        Ok(Admitted {
            source,
            tenant_id,
            subpath,
            started,
            arrived_at: started,
            remote: head.remote,
            traits,
            max_body_bytes,
        })
    }

    /// Returns the body limit of a source, in bytes.
    pub(crate) fn max_body_bytes(&self, source: &Source) -> usize {
        source.answers.conventions.max_body_bytes.unwrap_or(self.config.max_body_bytes)
    }

    /// For a client that waits for `100 Continue`, returns the reason that it gets 401 whatever its body is.
    fn failure_of_head(&self, source: &Source, head: &RequestHead) -> Option<Reason> {
        if head.header("expect").is_none()
            || source.answers.remote.is_some()
            || handshake::may_be_in_body(source, head)
        {
            return None;
        }

        // Verify with an empty body. The failure counts only if the real body could not change it.
        let judge = self.judge(source, self.clock.now_ms());
        let reason = source.verifier.check(&head.with_body(&[]), &judge).err()?;
        let may_cover_body = matches!(source.verifier, Verifier::Signature(_))
            || source.verifier.scheme_name() == Some("jwt");
        let ignores_body = !may_cover_body
            || matches!(
                reason,
                Reason::MissingSignature
                    | Reason::MalformedSignature
                    | Reason::TimestampOutOfTolerance
            );

        // A hook that is quarantined or flagged needs its body.
        let is_rejected = policy(source, head, reason) == OnVerifyFailure::Reject;
        if ignores_body && is_rejected { Some(reason) } else { None }
    }

    /// The response to a request whose head is unusable. Nothing was stored.
    pub fn body_failed(&self, failure: BodyFailure) -> Answer {
        let EarlyRefusal { reason, answer, .. } = failure.refusal(self.config.max_body_bytes);
        self.events.emit(&Event::IngestRefused { reason });
        self.trace_rejected("", reason.as_str());
        answer
    }

    /// The response to an incomplete or oversized body. Nothing was stored.
    pub fn body_lost(&self, admitted: &Admitted, failure: BodyFailure) -> Answer {
        self.refuse(admitted, failure.refusal(admitted.max_body_bytes))
    }

    /// The response when there is no memory for the body: an overload that has not reached the batchers yet.
    pub fn no_room(&self, admitted: Admitted) -> Answer {
        self.events.emit(&Event::LoadShed);
        let overload = Decision::new(IngestOutcome::Overload, Answer::unavailable("overload"));
        self.conclude(&admitted, overload, None).answer
    }

    /// Whether a path has the form of a source's URL.
    pub fn is_ingest_path(&self, path: &str) -> bool {
        self.resolve(path).is_some_and(|url| !url.source_id.contains('/'))
    }

    /// Parses the path of an ingest URL. One trailing slash is ignored.
    pub(super) fn resolve<'a>(&self, path: &'a str) -> Option<UrlNames<'a>> {
        let rest = path.strip_prefix(self.config.prefix.as_str())?.strip_prefix('/')?;
        let rest = rest.trim_suffix('/');
        let (tenant, source_id) = match self.config.routing {
            Routing::Path => (None, rest),
            Routing::TenantPath => {
                let (tenant, source_id) = rest.split_once('/')?;
                (Some(tenant), source_id)
            }
        };

        let is_valid =
            tenant.is_none_or(is_name) && !source_id.is_empty() && source_id != LIFECYCLE_SOURCE;
        if is_valid { Some(UrlNames { tenant, source_id }) } else { None }
    }
}

/// Whether the name is visible ASCII and the value has no control character but tab (RFC 9110, section 5.5).
fn is_clean(name: &[u8], value: &[u8]) -> bool {
    name.iter().all(u8::is_ascii_graphic)
        && value.iter().all(|byte| !byte.is_ascii_control() || *byte == b'\t')
}
