//! Counts every request and every failed connection in the [tallies](crate::tallies), from which the health is
//! computed. The requests that reach no source are counted in [`super::unrouted`].
//!
//! The closure of an `update` returns whether the health may have changed, so that the tally is stored soon.

use std::borrow::Cow;
use std::net::IpAddr;
use std::pin::Pin;
use std::time::Duration;

use tokio::time::timeout;
use tracing::field::display;
use tracing::warn;

use super::admit::Admitted;
use super::config::Routing;
use super::ingest::Ingest;
use super::request_head::RequestHead;
use crate::dispatch::SinkRef;
use crate::model::filter::Selection;
use crate::model::ids::DEFAULT_TENANT;
use crate::model::proxy_protocol::ProxyHeader;
use crate::model::subpath::Subpath;
use crate::model::units::millis;
use crate::model::verify::Reason;
use crate::ports::{IngestOutcome, Rejection};
use crate::sources::Source;
use crate::tallies::missing_hooks::{
    CHALLENGE_MS, FailedRequest, KeptHook, Origin, RequestFailure,
};
use crate::tallies::requests::{LastRejection, RecentRejection, SkippedHooks, SourceTally};
use crate::tallies::{is_crawler, is_private, network};

/// Further failures in a row are a routine change of a source's tally.
pub(super) const STORED_FAILURES: u64 = 20;

/// After this many failures in a row that are not concurrent, a sender is assumed to ignore Basic challenges.
const IGNORED_CHALLENGES: u64 = 2;

/// The first bytes of a TLS connection: the record type of a handshake, and the major version.
const TLS_HANDSHAKE: &[u8] = &[0x16, 0x03];

const UNEXPECTED_TLS: &str = "tls_on_plain_port";

const MINUTE_MS: u64 = 60_000;

/// The reason that a connection ended without a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionFailure {
    /// A trusted proxy sent no valid PROXY protocol header.
    ProxyHeader,
    /// Clients have queued for [`Self::PATIENCE`] at the limit on connections. They may still be served.
    Limit,
    /// The client rejected the node's certificate.
    Certificate,
    /// The TLS handshake failed for another reason.
    Tls,
    /// The bytes are not a valid request, or its head is too large.
    Http,
    /// The request got 503, because the node was still starting. `bytes` is the declared length of its body.
    Starting { ago: Duration, bytes: Option<u64> },
}

impl ConnectionFailure {
    /// Most providers have closed the connection by then.
    pub const PATIENCE: Duration = Duration::from_secs(10);
}

impl Ingest {
    pub(super) fn rejection_now(&self, reason: &'static str, status: Option<u16>) -> LastRejection {
        LastRejection { reason: reason.into(), status, at: self.clock.now_ms() }
    }

    /// Remembers the path and the sender of a genuine hook, so that their later failures count.
    pub(super) fn count_genuine(
        &self,
        source: &Source,
        tenant: Option<&str>,
        head: &RequestHead,
        now_ms: u64,
    ) {
        let tallies = self.sources.tallies();
        let tenant = tenant.unwrap_or(DEFAULT_TENANT);

        // Subpaths are unbounded, and may contain tokens.
        let subpath = Subpath::in_headers(&head.headers).map_or("", Subpath::as_str);
        let source_path = head.path.trim_suffix(subpath);
        tallies.paths.update(source_path.trim_end_matches('/'), |path| {
            source.id.clone_into(&mut path.source_id);
            tenant.clone_into(&mut path.tenant);
            head.method.clone_into(&mut path.method);
            path.is_retired = false;
            path.requests.accept(now_ms)
        });
        if let Some(remote) = head.remote {
            tallies.senders.update(&network(remote), |sender| sender.accept(now_ms));
        }

        // Catch-up polls one webhook. Record it if another one sends to this source too.
        if let Some(spec) = &source.answers.catch_up
            && let Some(other) = spec.other_sender(|name| head.header(name).map(|value| &value[..]))
        {
            tallies.sources.update(&source.id, |tally| {
                let polled = spec.webhook();
                let is_news =
                    tally.other_webhook.as_ref().is_none_or(|(known, _)| *known != polled);
                if is_news {
                    tally.other_webhook = Some((polled, other));
                }
                is_news
            });
        }
    }

    /// Records the use of a secret. During a rotation, a crash may lose only the last minute of that.
    pub(super) fn count_secret(&self, source: &Source, id: &str, now_ms: u64) {
        let ids = &source.answers.rotation.ids;
        let is_rotating = ids.len() > 1;
        self.sources.tallies().sources.update(&source.id, |tally| {
            let Some(last_ms) = tally.secrets.get_mut(id) else {
                tally.secrets.retain(|known, _| ids.contains(known));
                tally.secrets.insert(id.to_owned(), now_ms);
                return is_rotating;
            };
            let is_new_minute = *last_ms / MINUTE_MS != now_ms / MINUTE_MS;
            *last_ms = now_ms;
            is_rotating && is_new_minute
        });
    }

    /// Remembers the usual path of each source, for a store whose hooks an older release has accepted.
    pub(crate) fn assume_paths(&self) {
        let prefix = &self.config.prefix;
        let now_ms = self.clock.now_ms();
        for source in self.sources.now().sources.iter().filter(|source| !source.switches.is_off) {
            let path = match self.config.routing {
                Routing::Path => format!("{prefix}/{}", source.id),
                Routing::TenantPath => format!("{prefix}/{}/{}", source.tenant, source.id),
            };
            self.sources.tallies().paths.update(&path, |path| {
                path.source_id = source.id.clone();
                path.tenant = source.tenant.clone();
                "POST".clone_into(&mut path.method);
                path.requests.last_accepted_ms = Some(now_ms);
                true
            });
        }
    }

    /// Counts a request that got a 2xx. [`Self::count_rejection`] counts the others, some of which have no outcome.
    pub(super) fn count_outcome(
        &self,
        admitted: &Admitted,
        outcome: IngestOutcome,
        has_passed: bool,
    ) {
        let is_new = matches!(outcome, IngestOutcome::Committed | IngestOutcome::Discarded);
        if !is_new && outcome != IngestOutcome::Duplicate {
            return;
        }

        let Admitted { source, traits, .. } = admitted;
        let tallies = self.sources.tallies();
        let now_ms = self.clock.now_ms();
        let scheme = source.verifier.scheme_name();
        let is_verified = has_passed && !traits.is_exempt;

        tallies.sources.update(&source.id, |tally| {
            // This hook may be the repetition, with its password, of a request that has just got a Basic challenge.
            let since_ms = now_ms.saturating_sub(CHALLENGE_MS);
            let last_rejection = tally.requests.last_rejection.as_ref();
            let follows_rejection = last_rejection.is_some_and(|last| last.at >= since_ms);
            if follows_rejection && is_verified && scheme == Some("basic") {
                tallies.missing_hooks.retract_challenge(&source.id, since_ms);
            }

            if is_new {
                tally.totals.accepted += 1;
            } else {
                tally.totals.duplicate += 1;
            }

            let is_news = is_verified && tally.add_verified(traits.network, traits.is_forwarded());
            let earlier_ms = tally.requests.last_accepted_ms;
            let had_failures = tally.requests.accept(now_ms);

            // A test hook does not show that a silent provider sends again.
            if !traits.is_exempt {
                tally.last_real_hook_ms = Some(now_ms);
            } else if source.answers.expect_every_ms.is_some() {
                tally.requests.last_accepted_ms = earlier_ms;
            }
            had_failures || is_news
        });

        let event_id = if has_passed { traits.event_id() } else { None };
        let hook = KeptHook { source_id: &source.id, tenant: traits.tenant.as_str(), event_id };
        tallies.missing_hooks.accept(hook, traits.is_exempt);
    }

    /// Counts a request of a known source that was rejected or quarantined, and records it if it may be a missing hook.
    pub(super) fn count_rejection(&self, admitted: &Admitted, rejection: &Rejection<'_>) {
        let Admitted { source, traits, .. } = admitted;
        let Rejection { source_id, reason, detail, status, stored_as, remote: peer } = *rejection;

        // A flagged or discarded hook counts as accepted. The detail of a wrong method is that method.
        let quarantined = stored_as == Some("quarantined");
        let is_accepted = stored_as.is_some() && !quarantined;
        let is_of_crawler = reason == "method_not_allowed" && detail.is_some_and(is_crawler);
        if is_accepted || is_of_crawler {
            return;
        }

        let last = self.rejection_now(reason, status);
        let tallies = self.sources.tallies();
        let mut ignores_challenges = false;
        let mut is_unproven = false;
        tallies.sources.update(source_id, |tally| {
            // Concurrent challenges also fail in a row, but their passwords follow within seconds.
            let is_concurrent = last.at.abs_diff(tally.requests.last_ms()) < CHALLENGE_MS;
            let tolerated = if is_concurrent { STORED_FAILURES } else { IGNORED_CHALLENGES };
            ignores_challenges = tally.requests.failed_in_a_row >= tolerated;
            is_unproven = tally.is_unproven();

            let rejection = last.clone().into();
            tally.totals.reject(RecentRejection {
                rejection,
                peer,
                client: traits.client,
                quarantined,
            });
            tally.requests.fail(last.clone());
            // The missing hooks record a long series, and their writes are limited.
            tally.requests.failed_in_a_row <= STORED_FAILURES
        });

        if traits.is_exempt || reason == IngestOutcome::TenantErasing.as_str() {
            return;
        }

        // The sender repeats a challenged request with its password, and only an event id would match the two.
        let is_challenge = source.verifier.scheme_name() == Some("basic")
            && reason == Reason::MissingSignature.as_str()
            && traits.event_id().is_none()
            && !ignores_challenges;
        let is_handshake = matches!(reason, "invalid_handshake" | "handshake_forbidden");
        let is_hook = traits.is_plausible && !is_challenge && !is_handshake;

        // Many providers sign only if asked to. Until one hook is verified, unsigned requests count towards a run of strangers.
        let may_be_unsigned_hook =
            !is_hook && is_unproven && reason == Reason::MissingSignature.as_str();
        let failure = match (is_hook, quarantined) {
            (false, true) if !may_be_unsigned_hook => return,
            (_, true) => RequestFailure::Quarantined,
            (true, false) => RequestFailure::Refused,
            (false, false) => RequestFailure::Implausible,
        };
        let mut failed = traits.failed(failure, reason, last.at);
        if !is_hook {
            let origin = if may_be_unsigned_hook { Origin::Stranger } else { Origin::Provider };
            failed = FailedRequest { origin, ..failed };
        }
        tallies.missing_hooks.add(source_id, "", failed);
    }

    /// Awaits a response, and counts it as a failure if it is too late. A response that never comes has no other count.
    pub(super) async fn count_if_late<T>(
        &self,
        admitted: &Admitted,
        mut response: Pin<&mut impl Future<Output = T>>,
    ) -> T {
        if let Ok(response) = timeout(ConnectionFailure::PATIENCE, response.as_mut()).await {
            return response;
        }

        let Admitted { source, traits, .. } = admitted;
        let reason = "response_timeout";
        let tallies = self.sources.tallies();
        tallies.sources.update(&source.id, |tally| {
            tally.requests.fail(self.rejection_now(reason, None));
            true
        });
        if !traits.is_missing_if_refused() {
            return response.await;
        }

        // The hook counts as missing only until its outcome is known, which is then counted as usual.
        tallies.missing_hooks.add(
            &source.id,
            "",
            traits.failed(RequestFailure::Refused, reason, self.clock.now_ms()),
        );
        let response = response.await;
        tallies.missing_hooks.retract(KeptHook {
            source_id: &source.id,
            tenant: traits.tenant.as_str(),
            event_id: traits.event_id(),
        });
        response
    }

    /// Counts the results of a source's filters for a hook of the time `at_ms`. `sink_ids` are the selected sinks.
    pub(super) fn count_selection(
        &self,
        source: &Source,
        selection: &Selection,
        sink_ids: &[Cow<'_, str>],
        at_ms: u64,
    ) {
        self.sources.tallies().sources.update(&source.id, |tally| {
            let totals = &mut tally.totals;
            for id in sink_ids {
                match totals.selected.get_mut(&**id) {
                    Some(hooks) => *hooks += 1,
                    None => _ = totals.selected.insert(id.to_string(), 1),
                }
            }

            totals.unmatched_archived += u64::from(selection.needs_archive());
            totals.unmatched_discarded += u64::from(selection.is_discarded());
            totals.undecided += u64::from(selection.is_undecided());

            let must_store = tally.selections.add(source.selector(), selection);
            count_skipped(source, selection, at_ms, tally);
            must_store
        });
    }

    pub(super) fn count_subscription(&self, source_id: &str, topic: String, is_deleted: bool) {
        let now_ms = self.clock.now_ms();
        self.sources.tallies().sources.update(source_id, |tally| {
            if is_deleted {
                tally.unsubscribed.insert(topic, now_ms);
            } else {
                tally.unsubscribed.remove(&topic);
            }
            true
        });
    }

    /// Counts a connection that ended without a request. `opening` is the start of the bytes that it sent.
    pub fn count_connection(
        &self,
        failure: ConnectionFailure,
        remote: Option<IpAddr>,
        opening: &[u8],
    ) {
        // The problems of the port concern no particular sender.
        let reason = match failure {
            ConnectionFailure::ProxyHeader => {
                self.count_port_problem("missing");
                return;
            }
            ConnectionFailure::Limit => {
                self.count_port_problem("limit");
                return;
            }
            _ if ProxyHeader::is_start_of(opening) => {
                self.count_unexpected_proxy_header(remote);
                return;
            }
            ConnectionFailure::Certificate => "certificate_rejected",
            ConnectionFailure::Tls => "tls_handshake_failed",
            ConnectionFailure::Http if opening.starts_with(TLS_HANDSHAKE) => {
                self.report_unexpected_tls(remote);
                UNEXPECTED_TLS
            }
            ConnectionFailure::Http => "invalid_request",
            ConnectionFailure::Starting { .. } => "node_starting",
        };

        let mut last = self.rejection_now(reason, None);
        let mut content_length = None;
        if let ConnectionFailure::Starting { ago, bytes } = failure {
            last.status = Some(503);
            last.at = last.at.saturating_sub(millis(ago));
            content_length = bytes;
        }

        // Count it for its path, if the request line shows one that has accepted hooks.
        if let Some(head) = head_of_request_line(opening, content_length, remote)
            && self.count_on_path(&head, false, reason, last.clone())
        {
            return;
        }

        // Otherwise count it for its sender, if that has sent hooks.
        let Some(remote) = remote else { return };
        let is_doubtful = matches!(failure, ConnectionFailure::Tls | ConnectionFailure::Http);
        self.sources.tallies().senders.update_known(&network(remote), |sender| {
            let burst = if is_doubtful { &mut sender.doubtful } else { &mut sender.hooks };
            burst.add(self.clock.now_ms());
            sender.fail(last);
            true
        });
    }

    /// Logs the cause also for an unknown sender, because a provider with such a URL has never sent a hook.
    fn report_unexpected_tls(&self, remote: Option<IpAddr>) {
        self.events.rejected(&Rejection {
            source_id: "",
            reason: UNEXPECTED_TLS,
            detail: Some("the client started TLS, but this port is plain HTTP; use http:// in the proxy's upstream, or set http.tls"),
            status: None,
            remote,
            stored_as: None,
        });
    }

    /// Returns the new count of this problem.
    fn count_port_problem(&self, problem: &str) -> u64 {
        let mut total = 0;
        self.sources.tallies().port.update(problem, |burst| {
            burst.add(self.clock.now_ms());
            total = burst.failed;
            true
        });
        total
    }

    fn count_unexpected_proxy_header(&self, remote: Option<IpAddr>) {
        let senders = &self.sources.tallies().senders;
        let is_stranger = remote
            .map(network)
            .is_some_and(|peer| !is_private(peer) && senders.get(&peer).is_none());
        let total = self.count_port_problem(if is_stranger { "stranger" } else { "unexpected" });

        // A misconfigured proxy fails on every connection, so the log thins out.
        if total.is_power_of_two() {
            let peer = remote.map(display);
            warn!(
                peer,
                total,
                "closed a connection with an unexpected PROXY protocol header; set http.proxy_protocol, and list the peer in http.trusted_proxies"
            );
        }
    }
}

/// Counts a hook for each durable sink that its filter has skipped, and ends the runs of the other sinks.
fn count_skipped(source: &Source, selection: &Selection, at_ms: u64, tally: &mut SourceTally) {
    let selector = source.selector();
    let matches_none = tally.selections.matches_none();
    for sink in SinkRef::all(source).filter(|sink| selector.keepers().contains(&sink.index)) {
        // The commit records the hooks that a mismatched filter leaves out.
        if selector.misfiltered(selection).any(|index| index == sink.index) {
            continue;
        }

        let is_selected = selection.contains(sink.index);
        let id = sink.sink.name().map_or_else(|| Cow::Owned(sink.id()), Cow::Borrowed);
        if !is_selected && !tally.skipped.contains_key(&*id) {
            tally.skipped.retain(|known, _| SinkRef::all(source).any(|sink| sink.id() == *known));
            tally.skipped.insert(id.to_string(), SkippedHooks::default());
        }

        let Some(skipped) = tally.skipped.get_mut(&*id) else { continue };
        skipped.follow_filter(selector.sink_fingerprint(sink.index).unwrap_or(0));
        if is_selected {
            skipped.end_run();
        } else {
            skipped.add(at_ms, matches_none);
        }
    }
}

/// Returns a head without headers, with the method and the path that `opening` starts with.
fn head_of_request_line(
    opening: &[u8],
    content_length: Option<u64>,
    remote: Option<IpAddr>,
) -> Option<RequestHead> {
    let mut words = opening.split(|byte| b" ?".contains(byte));
    let method = str::from_utf8(words.next()?).ok()?;
    let path = str::from_utf8(words.next()?).ok()?;
    Some(RequestHead {
        method: method.to_owned(),
        path: path.to_owned(),
        query: None,
        headers: Vec::new(),
        content_length,
        remote,
        peer: None,
    })
}
