//! Every acknowledged hook is delivered to each of its sinks, unless the sequence destroyed all of its copies and a node
//! reported that. A copy that a node deletes excuses nothing. A hook that no sink selects must reach the archive instead.

use std::collections::BTreeSet;

use super::{Check, SLACK_MS, Verdict};
use crate::ledger::{At, Backup, Hook, Response, Run, StoreId};
use crate::load::Kind;
use crate::sequence::Log;

impl Check<'_> {
    pub(super) fn losses(&self, verdict: &mut Verdict) {
        let hooks = &self.ledger.hooks;
        // A replay of the archive could make up for a lost original.
        let originals = self.ledger.deliveries.iter().filter(|delivery| {
            !delivery.is_replay || !matches!(hooks[delivery.hook].kind, Kind::Plain { .. })
        });
        let delivered: BTreeSet<_> = originals.map(|it| (it.hook, it.sink.as_str())).collect();
        for (number, hook) in hooks.iter().enumerate() {
            if !matches!(hook.response, Response::Accepted | Response::Duplicate) {
                continue;
            }
            // Requests with the same dedupe key are one event.
            let is_same = |other: &usize| {
                *other == number
                    || matches!(hook.kind, Kind::Keyed { .. }) && hooks[*other].kind == hook.kind
            };
            let same = || (0..hooks.len()).filter(is_same);
            let has_reached = |sink: &&str| {
                delivered.contains(&(number, *sink))
                    || same().any(|it| delivered.contains(&(it, *sink)))
            };
            let is_done = match hook.kind.sinks() {
                [] => hook.kind.is_discarded() || self.archived.contains(&number),
                sinks => sinks.iter().all(has_reached),
            };
            if is_done {
                continue;
            }
            // The ack of a duplicate depends on the copies of its original.
            let is_original = |it: &usize| match hook.response {
                Response::Duplicate => {
                    matches!(hooks[*it].response, Response::Accepted | Response::None)
                }
                Response::Accepted | Response::None | Response::Rejected(_) => *it == number,
            };
            let excuses = same().filter(is_original).map(|it| self.excuse(it, hook));
            match excuses.reduce(Result::or).unwrap_or(Err("it duplicates no hook")) {
                Ok(name) => verdict.count(name, 1),
                Err(why) => {
                    let Hook { kind, store, .. } = hook;
                    verdict.violated(
                        "lost",
                        format!(
                            "hook {number} {kind:?} of store {store} is not delivered, and {why}"
                        ),
                    );
                }
            }
        }
    }

    /// Returns the name of the exemption for an undelivered hook, or the reason that there is none. `ack` is the hook or
    /// a duplicate of it.
    fn excuse(&self, number: usize, ack: &Hook) -> Result<&'static str, &'static str> {
        let (ledger, hook) = (self.ledger, &self.ledger.hooks[number]);
        if self.may_be_erased(hook) {
            return Ok("erased");
        }
        if let Some(name) = self.damage_excuse(number) {
            return Ok(name);
        }
        if ledger.stores[hook.store].destroyed.is_none() {
            return Err("its volume survived");
        }
        // A backup of a damaged file may not open.
        let may_be_damaged =
            !ledger.backup_damage.is_empty() || ledger.has_damaged_file(hook.store);
        if self.first_backup_with(hook).is_some() && !may_be_damaged {
            return Err("a backup contained it");
        }
        // A duplicate adds no copy to an original that was acked with its record.
        let is_local = ack.is_local && (hook.is_local || hook.response != Response::Accepted);
        // A hook whose write completed after its ack is protected by that record, and needs no back-fill.
        let is_local =
            is_local && !(ledger.destroyed_records.contains(&number) && self.was_protected(ack));
        if is_local && self.was_protected(ack) && !may_be_damaged {
            return Err("its node no longer showed `only_local_since_ms`");
        }
        // After the back-fill, a duplicate's ack relies on that backup.
        let has_record = self.setup.is_dual && !(is_local || hook.is_local && may_be_damaged);
        // After a change of the topic, a new store may choose another partition than a predecessor that still runs.
        let is_logged = has_record && !ledger.has_topic_changed;
        let has_no_backup =
            ledger.backup_damage.iter().any(|at| ledger.predecessors.iter().any(|it| it > at));
        if has_no_backup && !is_logged {
            return Ok("lost_with_reported_backups");
        } else if self.may_be_trimmed(hook) {
            return Ok("lost_with_backups_in_reported_gap");
        }
        // A store that began empty at the same time as another one, and lost the prefix to it, has no successor.
        let is_in_backups =
            ledger.backups.iter().any(|it| self.origin(it.store) == self.origin(hook.store));
        // No search reads a catalogued segment again. The loss of a hook that lands there must still be reported.
        if self.archived.contains(&number) && is_in_backups && !ledger.misplaced.contains(&number) {
            return Err("the archive contains it");
        }
        if has_record {
            let lost = ledger.log_losses.iter().find(|lost| lost.end > hook.sent);
            let lost = lost.ok_or("the log contains it")?;
            let is_reported = ledger.gaps.iter().any(|gap| *gap > lost.start);
            return is_reported.then_some("lost_in_reported_gap").ok_or("no node reported a gap");
        }
        self.excuse_without_record(hook)
    }

    /// Continues [`Self::excuse`] for a hook whose only copy was on a volume that is gone.
    fn excuse_without_record(&self, hook: &Hook) -> Result<&'static str, &'static str> {
        let ledger = self.ledger;
        let mut later = ledger.statuses.iter().filter(|it| it.requested > hook.sent);
        if later.any(|status| self.is_in_window(hook, &status.windows)) {
            return Ok("local_lost_in_reported_window");
        } else if self.is_in_window(hook, &ledger.windows) {
            return Ok("lost_in_reported_window");
        }
        // Only a later restore of this store's own history can know of the hook. Otherwise the store had already been
        // replaced, was rolled back, or never had a backup.
        let could_know = ledger.restores.iter().any(|restore| {
            let backup = &ledger.backups[restore.backup];
            let has_booted = ledger
                .hooks
                .iter()
                .any(|it| it.store == restore.store && it.response == Response::Accepted);
            has_booted
                && restore.at > hook.responded
                && ledger.descends(hook.store, backup.store, backup.begun)
        });
        // A store that starts empty must notice the records of deleted backups.
        let is_later =
            |run: &&Run| run.began > hook.responded && ledger.stores[run.store].parent.is_none();
        let has_started = |run: &Run| {
            ledger.stores[run.store].chosen.first() == Some(&run.began)
                && ledger.backups.iter().any(|it| it.store == run.store)
        };
        let is_continued = self.first_backup_with(hook).is_some()
            && ledger.runs.iter().filter(is_later).any(has_started);
        if could_know {
            Err("no restore reported its window")
        } else if is_continued {
            Err("no store reported its predecessor")
        } else if self.setup.is_dual {
            Ok("exempt_local_lost_without_restore")
        } else {
            Ok("exempt_lost_without_restore")
        }
    }

    /// Whether a log in a bucket was trimmed up to backups that are gone, and a node has reported a gap.
    pub(super) fn may_be_trimmed(&self, hook: &Hook) -> bool {
        self.setup.is_dual
            && self.setup.log == Log::Bucket
            && !self.ledger.backup_damage.is_empty()
            && self.ledger.gaps.iter().any(|gap| *gap > hook.sent)
    }

    /// The store that began empty, of which `store` is a copy.
    fn origin(&self, store: StoreId) -> StoreId {
        self.ledger.stores[store].parent.map_or(store, |(parent, _)| self.origin(parent))
    }

    pub(super) fn is_in_window(&self, hook: &Hook, windows: &[(u64, u64)]) -> bool {
        let margin_ms = self.skew_ms() + SLACK_MS;
        let (earliest_ms, latest_ms) =
            (hook.sent.ms - margin_ms, hook.responded.ms.saturating_add(margin_ms));
        windows.iter().any(|(from_ms, to_ms)| *from_ms <= latest_ms && earliest_ms <= *to_ms)
    }

    /// An erase covers the hooks that were received before it finished. Its own store rejects hooks while it is in
    /// progress, so one that this store accepts after the start is kept.
    pub(super) fn may_be_erased(&self, hook: &Hook) -> bool {
        let mut erases =
            self.ledger.erases.iter().filter(|it| Some(it.tenant) == hook.kind.erasable_tenant());
        erases.any(|erase| {
            if hook.store == erase.store {
                return hook.sent < erase.begun;
            }
            // An erase that the operator did not see finish has ended by its last marker.
            let markers = self.ledger.markers.iter().filter(|it| it.1.starts_with(erase.tenant));
            let marked = markers.fold(erase.requested, |last, (.., at)| last.max(*at));
            let ended = if erase.finished == At::NEVER { marked } else { erase.finished };
            hook.sent.ms <= ended.ms + self.skew_ms() + SLACK_MS
        })
    }

    /// Returns the first backup of the hook's store that certainly began after the ack. Without its time, that is certain
    /// only if an earlier backup was completed after the ack.
    pub(super) fn first_backup_with(&self, hook: &Hook) -> Option<&Backup> {
        let acked_ms = hook.responded.ms.saturating_add(self.skew_ms() + SLACK_MS);
        let own = || self.ledger.backups.iter().filter(|it| it.store == hook.store);
        let first = own().find(|it| it.written > hook.responded);
        own().filter(|it| it.published.is_some()).find(|backup| {
            let listed = self.listed.iter().find(|row| row["id"] == backup.id);
            listed.and_then(|row| row["created_at_ms"].as_u64()) > Some(acked_ms)
                || first
                    .is_some_and(|first| first.id != backup.id && first.written < backup.written)
        })
    }
}
