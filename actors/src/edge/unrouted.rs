//! Counts the requests that reach no source. A provider's hook among them is a
//! [missing hook](crate::tallies::missing_hooks) of the source that it was meant for.

use std::sync::Arc;

use super::admit::{EarlyRefusal, UrlNames};
use super::counting::STORED_FAILURES;
use super::ingest::Ingest;
use super::plausible::{
    RequestTraits, addressees, is_providers_header, is_word, shown_path, source_above,
};
use super::request_head::RequestHead;
use crate::model::forward::TEST_HOOK_HEADER;
use crate::model::ids::DEFAULT_TENANT;
use crate::model::verify::Verifier;
use crate::ports::RefusedReason;
use crate::sources::{Found, Source, SourceSet};
use crate::tallies::missing_hooks::{FailedRequest, Origin, RequestFailure};
use crate::tallies::requests::LastRejection;
use crate::tallies::{is_crawler, without_slash};

/// A rejected request whose path has never accepted a hook.
struct UnroutedRequest<'a> {
    head: &'a RequestHead,
    /// Empty if the path is not that of an ingest URL.
    url: UrlNames<'a>,
    reason: &'static str,
    last: LastRejection,
}

impl Ingest {
    /// Counts a request that reached no source. Returns false if nothing connects it with a source.
    pub(super) fn count_unrouted(&self, head: &RequestHead, refusal: &EarlyRefusal) -> bool {
        let reason = refusal.reason;
        let cause = reason.as_str();
        let last = self.rejection_now(cause, refusal.answer.status());
        if head.header(TEST_HOOK_HEADER).is_some() {
            return true;
        }

        // Look for its source, from the strongest evidence to the weakest.
        if self.count_on_path(head, true, cause, last.clone()) {
            return true;
        }
        let set = self.sources.now();
        let url = self.resolve(&head.path).unwrap_or_default();
        let request = UnroutedRequest { head, url, reason: cause, last };
        if reason == RefusedReason::NoRoute && self.count_missing_route(&set, &request) {
            return true;
        }
        if self.count_wrong_path(&set, &request) {
            return true;
        }
        matches!(
            reason,
            RefusedReason::UnknownSource | RefusedReason::InvalidPath | RefusedReason::NoRoute
        ) && (self.count_subpath(&set, &request) || self.count_unknown_source(&set, &request))
    }

    /// Counts a request if its path has accepted a hook. Returns false otherwise. Without `has_headers`, only the request
    /// line of `head` is known.
    pub(super) fn count_on_path(
        &self,
        head: &RequestHead,
        has_headers: bool,
        reason: &'static str,
        last: LastRejection,
    ) -> bool {
        let tallies = self.sources.tallies();
        let path = without_slash(&head.path);
        let set = self.sources.now();
        let Some(known) = tallies.paths.get(path) else { return false };

        // The failures of a retired path count again only once its source is active.
        let source_id = &known.source_id;
        let source = set.sources.get(source_id).map(|source| &**source);
        if known.is_retired && source.is_none_or(|source| source.switches.is_off) {
            return true;
        }

        // Without headers, the method is the only evidence.
        let has_method = head.method == known.method;
        let traits = self.traits(source, &known.tenant, head, has_method);
        if traits.is_plausible || (has_method && !has_headers) {
            tallies.missing_hooks.add(
                source_id,
                path,
                traits.failed(RequestFailure::Refused, reason, last.at),
            );
            if traits.origin == Origin::Provider {
                tallies.paths.update_known(path, |tally| {
                    tally.requests.fail(last);
                    true
                });
            }
        } else if !is_crawler(&head.method) {
            let failed = traits.failed(RequestFailure::Implausible, reason, last.at);
            tallies.missing_hooks.add(
                source_id,
                path,
                FailedRequest { origin: Origin::Provider, ..failed },
            );
        }
        true
    }

    /// Counts a plausible hook for the source in its URL, if that has never accepted a hook and so may lack its route.
    /// Returns false otherwise.
    fn count_missing_route(&self, set: &SourceSet, request: &UnroutedRequest<'_>) -> bool {
        let source_id = request.url.source_id;
        let Some(source) = set.sources.get(source_id) else { return false };
        if source.switches.is_off {
            return false;
        }
        let traits = self.traits_for(source, request);
        if !traits.is_plausible {
            return false;
        }

        let tallies = self.sources.tallies();
        let tally = tallies.sources.get(source_id);
        let has_accepted = tally.is_some_and(|tally| tally.requests.last_accepted_ms.is_some());
        if has_accepted {
            return false;
        }

        let failed = traits.failed(RequestFailure::Refused, request.reason, request.last.at);
        tallies.missing_hooks.add(source_id, "", failed);
        tallies.sources.update(source_id, |tally| {
            tally.requests.fail(request.last.clone());
            tally.requests.failed_in_a_row <= STORED_FAILURES
        });
        true
    }

    /// Counts a request under its path, for the sources whose credential it may have. Returns false if there is none.
    fn count_wrong_path(&self, set: &SourceSet, request: &UnroutedRequest<'_>) -> bool {
        let head = request.head;
        let sources = addressees(set, head);
        let Some(source) = sources.first() else { return false };

        // The body is unread, so a signature in it is no evidence.
        let traits = self.traits_for(source, request);
        let is_hook = source.verifier.has_credential(&head.with_body(&[])).is_some()
            || self.resembles_hook(&source.id, &traits, &head.headers);
        let failure = if is_hook { RequestFailure::Refused } else { RequestFailure::Implausible };
        let is_of_provider =
            |source: &Arc<Source>| self.origin(&source.id, head, traits.client) == Origin::Provider;
        let is_of_stranger = is_hook && !sources.iter().any(is_of_provider);
        let origin = if is_of_stranger { Origin::Stranger } else { Origin::Provider };
        let failed =
            FailedRequest { origin, ..traits.failed(failure, request.reason, request.last.at) };

        // If several sources fit, the request is recorded without one, and only its URL can name a tenant.
        let (source_id, failed) = if sources.len() == 1 {
            (source.id.as_str(), failed)
        } else {
            ("", FailedRequest { tenant: request.url.tenant.unwrap_or_default(), ..failed })
        };
        let tallies = self.sources.tallies();
        tallies.missing_hooks.add(
            source_id,
            &shown_path(without_slash(&head.path), source_id),
            failed,
        );
        true
    }

    /// Counts a request below the URL of a source that verifies nothing. Returns false for any other. Only its path and its
    /// method suggest a hook, so it counts as a stranger's.
    fn count_subpath(&self, set: &SourceSet, request: &UnroutedRequest<'_>) -> bool {
        let head = request.head;
        let Some(source) = source_above(set, &self.config.prefix, &head.path) else { return false };
        if !matches!(source.verifier, Verifier::None) {
            return false;
        }
        let traits = self.traits_for(source, request);
        if !traits.is_plausible {
            return false;
        }

        let failed = traits.failed(RequestFailure::Refused, request.reason, request.last.at);
        self.sources.tallies().missing_hooks.add(
            &source.id,
            &shown_path(without_slash(&head.path), &source.id),
            FailedRequest { origin: Origin::Stranger, ..failed },
        );
        true
    }

    /// Counts a signed request to the URL of a source that does not exist, as before a reload. Returns false for any other.
    fn count_unknown_source(&self, set: &SourceSet, request: &UnroutedRequest<'_>) -> bool {
        let UnroutedRequest { head, url, .. } = request;
        let is_signed = head.headers.iter().any(|(name, _)| is_providers_header(name));
        let is_unknown =
            !url.source_id.is_empty() && matches!(set.find(url.source_id), Found::Unknown);
        if !is_signed || !is_unknown || is_crawler(&head.method) {
            return false;
        }

        // Under this id and tenant, a resend ends the record once the source exists.
        let source_id = if is_word(url.source_id) { url.source_id } else { "" };
        let owner = source_id.split_once('.').map_or(DEFAULT_TENANT, |(tenant, _)| tenant);
        let traits = self.traits(None, url.tenant.unwrap_or(owner), head, true);
        let failed = traits.failed(RequestFailure::Refused, request.reason, request.last.at);
        self.sources.tallies().missing_hooks.add_unknown(
            source_id,
            &shown_path(without_slash(&head.path), source_id),
            FailedRequest { origin: Origin::Stranger, ..failed },
        );
        true
    }

    /// Returns the traits that the request would have had at `source`.
    fn traits_for(&self, source: &Source, request: &UnroutedRequest<'_>) -> RequestTraits {
        let tenant = source.tenant_of(request.url.tenant).unwrap_or(&source.tenant);
        let has_method = source.answers.conventions.accepts(&request.head.method);
        self.traits(Some(source), tenant, request.head, has_method)
    }
}
