//! The attention list, and the dismissal of its items.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;

use super::Admin;
use crate::api::ApiError;
use crate::api::attention::DismissedItems;
use crate::health::{Health, Kind, Probe, entry_dismissal};
use crate::model::audit::Entry;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::store::losses::{Dismissal, LossKey};
use crate::store::undelivered::{DEAD, QUARANTINED, WAITING};

/// The number of findings that the audit row and the response of a dismissal name.
const MAX_NAMED: usize = 100;

/// The longest wait for the count that shows a dismissal.
const RECOUNT_WAIT: Duration = Duration::from_secs(2);

/// The findings about hooks that the store still has, and the kinds of their groups.
const UNDELIVERED_KINDS: [(Kind, &str); 7] = [
    (Kind::SinksLate, WAITING),
    (Kind::SinksStalled, WAITING),
    (Kind::SinksFailing, WAITING),
    (Kind::SinksUnpolled, WAITING),
    (Kind::SourceMisconfigured, WAITING),
    (Kind::DeadLetters, DEAD),
    (Kind::QuarantinedHooks, QUARANTINED),
];

impl Admin {
    /// Reads the health of the node. It waits for no actor for longer than a few seconds.
    pub async fn check(&self, probe: Probe) -> Health {
        self.health.read(probe).await
    }

    /// Durably hides the findings with this id, or of this kind, until they grow. Returns their ids, and the number of their hooks.
    ///
    /// # Errors
    /// After a store error, repeat the call.
    pub async fn dismiss(&self, id: &str) -> Result<DismissedItems, ApiError> {
        let health = self.check(Probe::Skip).await;
        let open = health.findings.open.iter();
        let named: Vec<_> = open
            .filter(|finding| finding.kind.name() == id || is_same_id(&finding.id(), id))
            .collect();

        let mut pending = PendingDismissal::default();
        for finding in &named {
            // A finding without an extent cannot be dismissed.
            let Some(seen) = finding.extent else { continue };
            let dismissal = Dismissal { seen, at_ms: health.now_ms };
            pending.add(finding.kind, &finding.key, dismissal);
            dismissal.write(&entry_dismissal(finding), &mut pending.batch);
            pending.ids.push(finding.id());
            pending.hooks = pending.hooks.saturating_add(finding.hooks);
        }
        let is_already_dismissed = self.dismiss_undelivered(&health, id, &mut pending);
        let PendingDismissal { batch, mut ids, hooks, undelivered } = pending;
        if named.is_empty() && !is_already_dismissed {
            let message = "no item has this id or kind; `ankusa ctl attention` lists them";
            return Err(ApiError::ItemNotFound { message: message.to_owned() });
        }
        if !named.is_empty() && ids.is_empty() {
            let message = "this item ends only when its cause does";
            return Err(ApiError::NotDismissible { message: message.to_owned() });
        }

        let total = ids.len();
        ids.truncate(MAX_NAMED);
        let result = DismissedItems { dismissed: ids, total, hooks };
        let entry = Entry::new("attention.dismiss", id).detail(json!(result));
        self.audit.commit(batch, [entry]).await?;

        // The dismissal is durable. Now apply it to the state in memory.
        for finding in named {
            if let Some(seen) = finding.extent
                && let Some(missing_hooks) =
                    crate::health::missing_hooks_dismissal(&finding.key, seen)
            {
                self.sources.table().tallies().dismiss(missing_hooks);
            }
        }
        if id == Kind::ClockAhead.name() {
            self.clock.confirm();
        }
        if !undelivered.is_empty() {
            self.backlogs.recount(RECOUNT_WAIT).await;
        }
        Ok(result)
    }

    /// Adds the groups of undelivered hooks that `pending` names to its batch.
    ///
    /// Several items can show the same waiting hooks, and all end with the first dismissal. Returns whether `id` names such
    /// an item, so that dismissing it too is not an error.
    fn dismiss_undelivered(
        &self,
        health: &Health,
        id: &str,
        pending: &mut PendingDismissal,
    ) -> bool {
        let sources = self.sources.table().now();
        let (kind_name, subject) = id.split_once(':').unwrap_or((id, ""));
        let is_about_waiting_hooks = UNDELIVERED_KINDS
            .iter()
            .any(|(kind, group_kind)| kind.name() == kind_name && *group_kind == WAITING);

        let mut is_already_dismissed = false;
        for (sink_id, group) in
            health.backlogs.iter().flat_map(|backlogs| backlogs.hook_groups(&sources))
        {
            let LossKey { source_id, kind, .. } = &group.key;
            let is_dismissed = |sink_id: &str| {
                pending.undelivered.contains(&LossKey::new(source_id, kind, sink_id))
            };
            // An empty sink id stands for every sink of the source.
            if is_dismissed(&sink_id) || is_dismissed("") {
                group.dismiss(&mut pending.batch);
            }

            let is_named = ["", source_id, &format!("{source_id}/{sink_id}")].contains(&subject);
            if is_about_waiting_hooks && is_named && kind == WAITING && group.dismissed > 0 {
                is_already_dismissed = true;
            }
        }
        is_already_dismissed
    }
}

/// Whether two ids name the same finding.
fn is_same_id(a: &str, b: &str) -> bool {
    // A repair turns the first kind into the second, and the id that was printed before it must still work.
    let normalized = |id: &str| id.replacen("source_accepting_none:", "source_rejecting:", 1);
    normalized(a) == normalized(b)
}

/// A dismissal that is not committed yet.
#[derive(Default)]
struct PendingDismissal {
    batch: Batch,
    /// The dismissed findings, and the number of their hooks.
    ids: Vec<String>,
    hooks: u64,
    /// The sources and sinks whose undelivered hooks are dismissed, each with the kind of its group.
    undelivered: BTreeSet<LossKey>,
}

impl PendingDismissal {
    /// A finding about undelivered hooks is dismissed through their groups. Any other gets the row `dismissal`.
    fn add(&mut self, kind: Kind, key: &LossKey, dismissal: Dismissal) {
        match UNDELIVERED_KINDS.iter().find(|(listed, _)| *listed == kind) {
            Some((_, group_kind)) => {
                self.undelivered.insert(LossKey::new(&key.source_id, group_kind, &key.name));
                // The dismissal of an earlier release.
                self.batch.delete(Cf::Default, &key.dismissal());
            }
            None => dismissal.write(key, &mut self.batch),
        }
    }
}
