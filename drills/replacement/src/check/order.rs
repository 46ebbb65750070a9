//! A lane's last delivery is its newest hook, and a retry is a duplicate, also across a replacement.

use std::collections::BTreeMap;

use super::{CATCH_UP_MS, Check, Verdict};
use crate::cluster::Program;
use crate::ledger::{At, Delivery, Hook, Response, Run};
use crate::load::Kind;

impl Check<'_> {
    pub(super) fn lanes(&self, verdict: &mut Verdict) {
        let (hooks, mut last) = (&self.ledger.hooks, BTreeMap::new());
        for delivery in &self.ledger.deliveries {
            if let Some(lane) = hooks[delivery.hook].kind.lane(&delivery.sink) {
                last.insert(lane, delivery);
            }
        }
        for (lane, last) in last {
            let older = &hooks[last.hook];
            // A request without a response can be committed until its process ends.
            let run = self.ledger.run_of(older);
            let settled = older.responded.min(run.map_or(At::NEVER, |run| run.ended));
            let newer = self.ledger.deliveries.iter().filter(|it| {
                let hook = &hooks[it.hook];
                hook.kind.lane(&it.sink) == Some(lane)
                    && hook.response == Response::Accepted
                    && hook.sent > settled
            });
            // A damaged hook leaves its lane, and a replay delivers it later.
            let damage = self.flips_of(last.hook).next().map(|_| "exempt_order_damaged");
            // A restore queues a hook again if it cannot read the index that shows that the hook is known.
            let unindexed = self.ledger.unindexed.get(&last.hook).filter(|at| **at < last.at);
            let damage = damage.or(unindexed.map(|_| "exempt_order_damaged_index"));
            let exemption = |newer: usize| {
                damage
                    .or(self.order_exemption(older.sent, &hooks[newer], last.at))
                    .or_else(|| self.found_late(last, &hooks[newer]))
            };
            match newer.map(|newer| (exemption(newer.hook), newer.hook)).min() {
                None => verdict.count("lanes_in_order", 1),
                Some((Some(name), _)) => verdict.count(name, 1),
                Some((None, newer)) => {
                    let detail = format!(
                        "lane {lane} ends with hook {}, after the newer hook {newer}",
                        last.hook
                    );
                    verdict.violated("order", detail);
                }
            }
        }
    }

    pub(super) fn keys(&self, verdict: &mut Verdict) {
        let mut first_of_key = BTreeMap::new();
        let accepted = self
            .ledger
            .hooks
            .iter()
            .enumerate()
            .filter(|(_, it)| it.response == Response::Accepted);
        for (number, retry) in accepted {
            let Kind::Keyed { key } = retry.kind else { continue };
            let Some((original, first)) = first_of_key.insert(key, (number, retry)) else {
                continue;
            };
            if self.is_rolled_back_unread(first, retry) {
                verdict.count("exempt_dedupe_rollback_without_log", 1);
            } else if first.responded < retry.sent
                && self.order_exemption(first.sent, first, retry.responded).is_none()
            {
                verdict.violated(
                    "dedupe",
                    format!("hook {number} was accepted, and repeats hook {original}"),
                );
            }
        }
    }

    /// Returns the reason that the store which acted at `until` may not have known of `hook`, or of its order among the
    /// hooks since `from`.
    fn order_exemption(&self, from: At, hook: &Hook, until: At) -> Option<&'static str> {
        let ledger = self.ledger;
        let runs = || ledger.runs.iter().filter(|run| run.began < until && run.ended > from);
        // Two stores that both accept or deliver cannot order a lane between them.
        if runs().any(|run| self.is_superseded(run, until.min(run.ended))) {
            return Some("exempt_order_two_stores");
        }
        // A salvage rebuilds rows without their lanes, and drops dedupe keys.
        if runs().any(|run| ledger.has_damaged_file(run.store)) {
            return Some("exempt_order_damaged");
        }
        if runs().all(|run| run.store == hook.store) {
            return None;
        }
        // The next store began without the hook, and cannot know whether it was delivered.
        let is_logged = self.setup.is_dual
            && !hook.is_local
            && !self.may_be_trimmed(hook)
            && !ledger.log_losses.iter().any(|lost| lost.end > from && lost.start < until);
        let backed_up = self.first_backup_with(hook).map_or(At::NEVER, |backup| backup.begun);
        let is_missing =
            !is_logged && runs().any(|run| !ledger.descends(run.store, hook.store, backed_up));
        is_missing.then_some("exempt_order_missing_hook")
    }

    /// Returns the documented reason for which the hook of `last` entered its lane behind `newer`.
    fn found_late(&self, last: &Delivery, newer: &Hook) -> Option<&'static str> {
        let (ledger, older) = (self.ledger, &self.ledger.hooks[last.hook]);
        let mut collisions =
            ledger.collisions.iter().filter(|it| (newer.sent..last.at).contains(&it.1));
        if collisions.any(|(id, _)| ledger.ids.get(&last.hook) == Some(id)) {
            return Some("exempt_order_collided");
        }
        if self.is_rolled_back_unread(older, newer) {
            return Some("exempt_order_rollback_without_log");
        }
        // A local hook has no record, so only the archive can supply it.
        let defers = |run: &Run| run.defers_archive && (older.sent..last.at).contains(&run.began);
        if older.is_local
            && self.first_backup_with(older).is_none()
            && ledger.runs.iter().any(defers)
        {
            return Some("exempt_order_found_in_archive");
        }
        let began = ledger.run_of(newer)?.began;
        let is_late = |(hook, at): &(usize, At)| {
            *hook == last.hook
                && (began..last.at).contains(at)
                && at.ms + CATCH_UP_MS > newer.sent.ms
        };
        (older.store != newer.store && ledger.late_records.iter().any(is_late))
            .then_some("exempt_order_late_record")
    }

    /// Whether a snapshot from before `older` has accepted `newer` before it could read the log.
    fn is_rolled_back_unread(&self, older: &Hook, newer: &Hook) -> bool {
        let ledger = self.ledger;
        self.setup.accepts_without_log
            && older.store != newer.store
            && ledger.restores.iter().all(|it| it.store != newer.store)
            && ledger.stores[newer.store].parent.is_some_and(|(_, at)| at < older.responded)
            && ledger.run_of(newer).is_some_and(|run| newer.sent < run.behind_until)
    }

    /// Whether, at the moment `at`, the operator had chosen another store after the one of this run.
    fn is_superseded(&self, run: &Run, at: At) -> bool {
        let stores = &self.ledger.stores;
        let chosen = stores[run.store].chosen.iter().filter(|chosen| **chosen <= run.began).max();
        let mut later =
            stores.iter().flat_map(|store| &store.chosen).filter(|it| Some(*it) > chosen);
        matches!(run.program, Program::Drain(_)) || later.any(|chosen| *chosen < at)
    }
}
