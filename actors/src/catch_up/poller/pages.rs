//! Applies the response to a request for a page, and stores the results of listings.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::{ListingBegan, MAX_INTERVAL, Poller, WaitingListing, restores};
use crate::catch_up::assignment::Assignment;
use crate::catch_up::backoff::RequestBackoff;
use crate::catch_up::handle::RunError;
use crate::catch_up::listing::{Listing, ListingStart, REPORT_MS};
use crate::catch_up::report::{describe, log_changes};
use crate::catch_up::rows::CatchUpRows;
use crate::catch_up::{CatchUpArgs, recheck};
use crate::model::catch_up::{ApiError, DeliveryPage};
use crate::model::cf::Cf;
use crate::model::dedupe::{ENDPOINT_SEPARATOR, endpoint_prefix};
use crate::model::keys::{DedupeKey, Held};
use crate::ports::{KvError, Lane};
use crate::queue::erased_through;
use crate::store::losses::{ABANDONED, Loss, LossKey, Losses, UNLISTED};
use crate::store::{StoreHandle, scan};

/// The failures of one page after which a listing starts again.
const MAX_PAGE_FAILURES: u32 = 3;

/// The same for a stored listing whose request GitHub has not rejected.
const MAX_PAGE_FAILURES_IF_STORED: u32 = 100;

impl Poller {
    /// Returns the default wait if the result is a rate limit.
    pub(super) async fn on_page_response(
        &mut self,
        page: Result<DeliveryPage, ApiError>,
        args: &CatchUpArgs,
    ) -> Option<Duration> {
        let error = match page {
            Ok(page) if page.next.is_some() && page.next.as_ref() == self.cursor() => {
                ApiError::Invalid("GitHub returned the same page again".to_owned())
            }
            Ok(page) => {
                let Err(error) = self.add_page(page, args).await else { return None };
                let text = format!("the store failed: {error}");
                self.fail_runs(&RunError::Unavailable(text.clone()));
                ApiError::Failed(text)
            }
            Err(error) => error,
        };

        // Read before `fail_runs`, which ends the run and can drop its listing.
        let had_run = self.running.is_some();
        let was_dry_run = self.is_dry_run();
        let listing = self.listing.take();
        self.fail_runs(&RunError::GitHub(error.to_string()));

        if let Some(mut listing) = listing
            && !was_dry_run
        {
            if error != ApiError::RateLimited {
                listing.failures += 1;
            }
            let is_stuck = is_stuck(&listing, &error);
            self.save_after_failure(&mut listing, is_stuck.then_some(&error), args).await;

            // A run's listing ends with the run, unless it has been stored.
            if !is_stuck && (!had_run || listing.is_stored()) {
                self.listing = Some(listing);
            }
        }
        self.listing_backoff.fail(&self.source_id, error)
    }

    /// Stores the hooks found so far. They can be requested, because their later deliveries were on the pages before them.
    ///
    /// With `stuck_by`, a long listing loses its cursor, so that the next listing goes back as far.
    async fn save_after_failure(
        &mut self,
        listing: &mut Listing,
        stuck_by: Option<&ApiError>,
        args: &CatchUpArgs,
    ) {
        let mut next = listing.result(&self.rows);
        let mut unfinished = next.progress.unfinished.iter_mut();
        if let Some(error) = stuck_by
            && let Some(own) = unfinished.find(|stored| stored.began_ms == listing.began_ms())
        {
            own.cursor = None;
            self.next_listing = Instant::now();
            self.restarted_by = Some(error.clone());
        }

        // The position is unchanged, so a later listing repeats a write that fails.
        if self.save(next, listing.now_ms(), args).await.is_ok() {
            listing.forget_found();
        }
    }

    fn is_dry_run(&self) -> bool {
        self.running.as_ref().is_some_and(|run| run.options.is_dry_run)
    }

    /// After an error, the listing starts again, or continues from its last stored page.
    async fn add_page(&mut self, page: DeliveryPage, args: &CatchUpArgs) -> Result<(), KvError> {
        let mut listing = match self.listing.take() {
            Some(listing) => listing,
            None => self.begin_listing(&page, args)?,
        };
        // A listing that was resumed from the store has not set this.
        self.began.get_or_insert(ListingBegan {
            at: Instant::now(),
            github_ms: page.now_ms.unwrap_or(args.clock.now_ms()),
        });

        let confirmed = self.confirm_doubted(&listing, &page, args).await?;
        let erased_ms = erased_through(&args.store, &self.tenant)?;
        for other in &mut self.others {
            other.listing.note_arrivals_on(&page);
        }
        listing.add(page, &self.rows, erased_ms, |delivery| !confirmed.contains(&delivery.id));

        // A dry run stores nothing, so it is of no use once its operator has disconnected.
        if self.running.take_if(|run| run.options.is_dry_run && run.reply.is_closed()).is_some() {
            return Ok(());
        }

        if listing.cursor.is_some() {
            self.continue_listing(listing, args).await
        } else if listing.recheck.is_some() {
            self.listing_backoff = RequestBackoff::default();
            self.save(listing.result(&self.rows), listing.now_ms(), args).await
        } else {
            // A restart may have interrupted a recheck, so all are due after it.
            let previous_ms = if self.has_listed { self.rows.progress.listed_ms() } else { 0 };
            self.complete_listing(&listing, args).await?;
            self.start_recheck(listing, previous_ms);
            Ok(())
        }
    }

    /// Continues a complete listing if a recheck has become due since the listing at `previous_ms`, and is not in progress.
    fn start_recheck(&mut self, listing: Listing, previous_ms: u64) {
        // A listing that was stored may have forgotten the successful redeliveries on its earlier pages.
        if self.assignment != Assignment::ThisNode || listing.is_stored() {
            return;
        }
        let mut due = recheck::due_between(previous_ms, self.rows.progress.listed_ms());
        if let Some(recheck) =
            due.find(|due| self.listings().all(|other| other.recheck != Some(*due)))
            && let Some(listing) = listing.into_recheck(recheck)
        {
            self.others.push_back(WaitingListing { listing, run: None });
        }
    }

    fn begin_listing(
        &mut self,
        page: &DeliveryPage,
        args: &CatchUpArgs,
    ) -> Result<Listing, KvError> {
        let restores = restores(args)?;
        let node_ms = args.clock.now_ms();
        let now_ms = page.now_ms.unwrap_or(node_ms);
        self.began = Some(ListingBegan { at: Instant::now(), github_ms: now_ms });

        let start = ListingStart {
            now_ms,
            node_ms,
            retention_ms: self.spec.retention_ms(),
            restores,
            options: self.running.as_ref().map(|run| run.options),
        };
        Ok(Listing::new(&self.rows, start))
    }

    /// Returns the ids of the page's doubted deliveries whose dedupe keys are in the store.
    async fn confirm_doubted(
        &self,
        listing: &Listing,
        page: &DeliveryPage,
        args: &CatchUpArgs,
    ) -> Result<BTreeSet<u64>, KvError> {
        // Another webhook's copy does not show that this one's has arrived. An app's webhook has no known id, so any copy counts.
        let webhook_id = self.spec.webhook_id();
        let endpoint = webhook_id.map(|id| endpoint_prefix(id.as_bytes())).unwrap_or_default();

        let mut confirmed = BTreeSet::new();
        for delivery in page.deliveries.iter().filter(|delivery| listing.doubts(delivery)) {
            let key = DedupeKey::new(&self.tenant, &self.source_id, delivery.guid.as_bytes());
            let Some(key) = key else { continue };
            if has_event(&args.store, key, &endpoint).await? {
                confirmed.insert(delivery.id);
            }
        }
        Ok(confirmed)
    }

    /// Keeps a listing that has further pages. A long one is stored after each page.
    async fn continue_listing(
        &mut self,
        mut listing: Listing,
        args: &CatchUpArgs,
    ) -> Result<(), KvError> {
        if listing.is_long() && !self.is_dry_run() {
            self.save(listing.result(&self.rows), listing.now_ms(), args).await?;
            if !listing.is_stored() {
                self.next_listing = Instant::now() + MAX_INTERVAL;
            }
            listing.mark_stored();
            self.listing_backoff = RequestBackoff::default();
        }
        self.listing = Some(listing);
        Ok(())
    }

    /// Stores the result of a complete listing, schedules the next one, and responds to its run.
    async fn complete_listing(
        &mut self,
        listing: &Listing,
        args: &CatchUpArgs,
    ) -> Result<(), KvError> {
        let next = listing.result(&self.rows);
        let response = self.running.as_ref().map(|run| describe(&next, listing, run.options));

        if !self.is_dry_run() {
            self.save(next, listing.now_ms(), args).await?;
            if self.rows.progress.unfinished.is_empty() {
                self.restarted_by = None;
                self.has_listed = true;
            }
            self.has_just_ended = true;
            self.standby.listed = Instant::now();
            self.next_listing = Instant::now() + self.interval;
            self.interval = MAX_INTERVAL.min(self.interval * 2);
        }
        self.listing_backoff = RequestBackoff::default();

        if let Some(run) = self.running.take()
            && let Some(response) = response
        {
            let _ = run.reply.send(Ok(response));
        }
        Ok(())
    }

    /// Replaces the rows by `next`: in the store, and then in memory. `now_ms` is GitHub's time at the last page.
    async fn save(
        &mut self,
        next: CatchUpRows,
        now_ms: u64,
        args: &CatchUpArgs,
    ) -> Result<(), KvError> {
        // Synced, because a reopen of the store must not lose rows that a later position relies on.
        let mut batch = self.rows.changes(&self.source_id, &next);
        self.aged_out(&next, now_ms).write(&args.store, &mut batch)?;
        args.store.apply_synced(batch, Lane::Background).await?;

        self.standby.observe(&self.rows, &next, now_ms);
        log_changes(&self.source_id, &self.rows, &next);
        self.failed.retain(|guid, _| next.missing.contains_key(guid));
        if next.missing.is_empty() {
            self.redelivery_backoff = RequestBackoff::default();
        }
        self.rows = next;
        Ok(())
    }

    /// Returns the abandoned hooks and the gap that `next` has dropped for their age, and not because they were repaired.
    fn aged_out(&self, next: &CatchUpRows, now_ms: u64) -> Losses {
        let is_old = |at_ms: u64| at_ms.saturating_add(REPORT_MS) < now_ms;
        let mut losses = Losses::default();
        for (guid, hook) in &self.rows.missing {
            if let Some(abandoned_ms) = hook.abandoned_ms
                && is_old(abandoned_ms)
                && !next.missing.contains_key(guid)
            {
                losses.add(LossKey::new(&self.source_id, ABANDONED, ""), Loss::at(abandoned_ms));
            }
        }

        if let Some(gap) = self.rows.progress.gap
            && is_old(gap.found_ms)
            && next.progress.gap != Some(gap)
        {
            losses.add(LossKey::new(&self.source_id, UNLISTED, ""), gap.loss());
        }
        losses
    }
}

/// Whether a listing has to start again, after its page has failed with `error`.
fn is_stuck(listing: &Listing, error: &ApiError) -> bool {
    // GitHub rejects a cursor that will never become valid, but also a request that it takes for spam.
    let is_rejected = matches!(error, ApiError::Invalid(_));
    if listing.is_stored() {
        let limit = if is_rejected { MAX_PAGE_FAILURES } else { MAX_PAGE_FAILURES_IF_STORED };
        listing.failures >= limit
    } else {
        is_rejected || listing.failures >= MAX_PAGE_FAILURES
    }
}

/// Whether the store has this key, without an endpoint or with one whose digest starts with `endpoint`.
async fn has_event(
    store: &StoreHandle,
    key: DedupeKey<'_>,
    endpoint: &str,
) -> Result<bool, KvError> {
    let key = key.encode();
    let is_held = |value: Option<&[u8]>| matches!(Held::read(value), Held::By(_));
    if is_held(store.get(Cf::Index, &key)?.as_deref()) {
        return Ok(true);
    }

    let start = [&key[..], &[ENDPOINT_SEPARATOR], endpoint.as_bytes()].concat();
    let end = [&start[..], &[u8::MAX]].concat();
    let page = store.scan(scan(Cf::Index, start..end, 1)).await?;
    Ok(page.pairs.iter().any(|(_, value)| is_held(Some(value))))
}
