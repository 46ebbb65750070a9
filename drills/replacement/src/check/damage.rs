//! Damage excuses only the hooks that it touched, and never costs a store its intact backups.

use super::{Check, Verdict};
use crate::ledger::{At, Flip, Hook, Response};
use crate::load::Kind;
use crate::sequence::Link;

/// Returns the time in the id of a backup, which is a ULID.
fn checkpoint_ms(id: &str) -> Option<u64> {
    let digit = |digit| "0123456789ABCDEFGHJKMNPQRSTVWXYZ".find(digit);
    id.chars().take(10).try_fold(0, |ms, it| Some(ms * 32 + digit(it)? as u64))
}

impl Check<'_> {
    /// The flips that may have damaged a hook in a volume.
    pub(super) fn flips_of(&self, number: usize) -> impl Iterator<Item = &Flip> {
        let hook = &self.ledger.hooks[number];
        self.ledger.flips.iter().filter(move |flip| {
            flip.hooks.as_ref().map_or(hook.sent < flip.at, |hooks| hooks.contains(&number))
        })
    }

    /// Returns the exemption for an undelivered hook that damage explains.
    pub(super) fn damage_excuse(&self, number: usize) -> Option<&'static str> {
        let (ledger, hook) = (self.ledger, &self.ledger.hooks[number]);
        if hook.kind.sinks().is_empty() && ledger.damaged_in_archive.contains(&number) {
            return Some("exempt_only_copy_damaged_in_archive");
        }
        let mut flips = self.flips_of(number);
        flips.find(|flip| ledger.damage_reports.iter().any(|at| *at > flip.at))?;
        let has_copy = self.setup.is_dual
            || self.archived.contains(&number)
            || self.first_backup_with(hook).is_some();
        Some(if has_copy { "exempt_reported_damage_with_copy" } else { "lost_in_reported_damage" })
    }

    /// While a store has a damaged hook, it keeps one of the backups that it took before.
    pub(super) fn intact_backups(&self, verdict: &mut Verdict) {
        let ledger = self.ledger;
        for Flip { store, at, hooks } in &ledger.flips {
            let Some(&number) = hooks.as_ref().and_then(|hooks| hooks.first()) else { continue };
            let hook = &ledger.hooks[number];
            let delivered = ledger.deliveries.iter().find(|it| it.hook == number).map(|it| it.at);
            let ended =
                ledger.flips.iter().find(|it| it.store == *store && it.at > *at).map(|it| it.at);
            let repaired =
                ledger.repairs.iter().find(|it| it.0 == *store && it.1 > *at).map(|it| it.1);
            let until =
                delivered.into_iter().chain(ended).chain(repaired).min().unwrap_or(At::NEVER);
            if hook.kind.sinks().is_empty()
                || self.may_be_erased(hook)
                || !ledger.backup_damage.is_empty()
            {
                continue;
            }
            // An earlier flip has damaged them too.
            let is_first = ledger.flips.iter().all(|it| it.at >= *at);
            let own = || {
                ledger.backups.iter().filter(|it| (it.store, it.bucket) == (*store, Link::Primary))
            };
            // A file that has not changed since a backup is not uploaded again, so the later backups are intact too.
            let taken_ms =
                own().filter_map(|it| checkpoint_ms(&it.id)).filter(|ms| *ms <= at.ms).max();
            let is_new = |it: &Hook| {
                let is_stored = it.response == Response::Accepted
                    && matches!(it.kind, Kind::Plain { .. } | Kind::Ordered { .. });
                is_stored && it.store == *store && Some(it.sent.ms) > taken_ms && it.responded < *at
            };
            if self.skew_ms() > 0 || !ledger.hooks.iter().any(is_new) {
                continue;
            }
            let purges = |by, when| by == *store && when < until;
            // The backup that follows the flip may have begun before it.
            let next = own().find(|it| it.written > *at).map_or(*at, |it| it.written);
            let kept = own()
                .filter(|it| it.written <= next)
                .map(|it| it.purged.is_none_or(|(by, when)| !purges(by, when)));
            match kept.reduce(|a, b| a || b).filter(|_| is_first && own().any(|it| it.published.is_some_and(|it| it < *at))) {
                Some(true) => verdict.count("intact_backups_kept", 1),
                Some(false) => verdict.violated("intact", format!("store {store} purged every backup that it took before hook {number} was damaged")),
                None => {}
            }
        }
    }
}
