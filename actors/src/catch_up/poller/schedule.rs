//! Chooses a poller's next request: a page of one of its listings, or a redelivery.
//!
//! A *listing* reads GitHub's deliveries page by page, from the newest, to find the hooks that are missing. Normally it is
//! *short*, and ends after a few pages. After an outage it becomes *long*: its progress is then stored after each page, and it
//! takes turns with other listings. The priorities are:
//!
//! 1. The pages of a short listing, and of a listing that an operator has requested.
//! 2. Otherwise pages and redeliveries alternate, so that neither starves.
//!
//! Among pages, a new listing begins when its interval has passed, so that recent hooks do not wait for a long one. But after
//! each completed listing, a long one gets a page first.

use tokio::time::Instant;

use super::{MAX_LISTINGS, Poller, WaitingListing};
use crate::catch_up::assignment::Assignment;
use crate::catch_up::listing::{Listing, MANY_MISSING};
use crate::catch_up::recheck::RECHECK_PACE;
use crate::catch_up::rows::MissingHook;

/// The order breaks a tie between two values of [`NextRequest`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::catch_up) enum RequestKind {
    Redelivery,
    Page,
}

/// A poller's next request. The pollers of one GitHub account share its rate limit, and the smallest of their requests is
/// sent. So the order of the fields is their priority.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::catch_up) struct NextRequest {
    /// It is of the same kind as the account's last request.
    repeats: bool,
    /// False for the pages that an operator or the source's redeliveries wait for.
    may_wait: bool,
    last_of_kind: Option<Instant>,
    pub(in crate::catch_up) kind: RequestKind,
}

impl Poller {
    /// Returns the request that this poller would send, after its account has sent one of `last_kind`.
    pub(in crate::catch_up) fn next_request(&self, last_kind: RequestKind) -> Option<NextRequest> {
        if self.idle.is_some() {
            return None;
        }

        // A short listing is completed before the redeliveries, so that they are in order.
        let wants_page = self.wants_page();
        let is_urgent = wants_page && (self.queued.is_some() || self.is_in_short_listing());
        let is_turn_of_pages = wants_page && last_kind == RequestKind::Redelivery;
        let kind = if is_urgent || is_turn_of_pages {
            RequestKind::Page
        } else if self.due_hook().is_some() {
            RequestKind::Redelivery
        } else if wants_page {
            RequestKind::Page
        } else {
            return None;
        };

        let last_of_kind = match kind {
            RequestKind::Page => self.last_page,
            RequestKind::Redelivery => self.last_redelivery,
        };
        Some(NextRequest { repeats: kind == last_kind, may_wait: !is_urgent, last_of_kind, kind })
    }

    fn is_in_short_listing(&self) -> bool {
        self.listing.as_ref().is_some_and(|listing| !listing.is_long())
    }

    fn wants_page(&self) -> bool {
        self.listing_backoff.has_waited() && (self.wants_short_listing() || self.may_continue_any())
    }

    /// Whether the next page should belong to a short listing: one is in progress, requested by an operator, or due.
    fn wants_short_listing(&self) -> bool {
        if self.is_in_short_listing() || self.queued.is_some() {
            return true;
        }
        if self.next_listing > Instant::now() {
            return false;
        }
        let is_turn_of_long_listing = self.has_just_ended && self.may_continue_any();
        let is_ordinary =
            |listing: &&Listing| listing.since_ms().is_none() && listing.recheck.is_none();
        let without_period = self.listings().filter(is_ordinary).count();
        !is_turn_of_long_listing && without_period < MAX_LISTINGS
    }

    fn may_continue_any(&self) -> bool {
        self.listings().any(|listing| self.may_continue(listing))
    }

    /// The oldest listing waits if it is stored and many hooks are missing, because it would only find more. Newer listings
    /// continue, because they show whether the redeliveries have arrived.
    fn may_continue(&self, listing: &Listing) -> bool {
        if listing.recheck.is_some() {
            return self.last_page.is_none_or(|at| at.elapsed() >= RECHECK_PACE);
        }

        let missing =
            || self.rows.missing.values().filter(|hook| hook.abandoned_ms.is_none()).count();
        !listing.is_stored()
            || self
                .listings()
                .any(|other| other.recheck.is_none() && other.began_ms() < listing.began_ms())
            || missing() < MANY_MISSING
    }

    /// Makes the listing whose turn it is the current one, or leaves none if a new one begins.
    pub(super) fn choose_listing(&mut self) {
        let wants_short_listing = self.wants_short_listing();
        self.has_just_ended = false;

        // A short listing continues. A long one goes to the end of the line after each page.
        if self.is_in_short_listing() {
            return;
        }
        if let Some(listing) = self.listing.take() {
            self.others.push_back(WaitingListing { listing, run: self.running.take() });
        }

        if !wants_short_listing
            && let Some(index) =
                self.others.iter().position(|other| self.may_continue(&other.listing))
            && let Some(WaitingListing { listing, run }) = self.others.remove(index)
        {
            self.listing = Some(listing);
            self.running = run;
        } else {
            self.running = self.queued.take();
        }
    }

    /// Returns the hook to request, with its guid: first tries first, and those oldest first. A hook whose request failed
    /// goes last, in case only that one fails.
    pub(super) fn due_hook(&self) -> Option<(&String, &MissingHook)> {
        if self.began.is_none() || !self.redelivery_backoff.has_waited() {
            return None;
        }

        let position_ms = self.rows.progress.listed_ms();
        let due = self.rows.missing.iter().filter(|(_, hook)| {
            let is_erased = self.erased_ms.is_some_and(|erased_ms| hook.at_ms <= erased_ms);
            let is_for_this_node =
                self.assignment == Assignment::ThisNode || self.standby.requests(hook, position_ms);
            !is_erased && is_for_this_node && hook.is_due(position_ms)
        });
        due.min_by_key(|&(guid, hook)| {
            (self.failed.get(guid).copied(), hook.requested_ms, hook.at_ms, hook.delivery_id)
        })
    }
}
