//! The checks of the backups that a lost host leaves, and of its replacement.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ankusa_drills_check::{Bucket, Digest, Dump, Evidence, Moment, Outcome, judge_with_archive};
use hyper::{Method, StatusCode};

use super::{Drill, KEEP, SOURCES};
use crate::harness::archive;
use crate::harness::archive::routes::{Fetched, fetch};
use crate::harness::backup::restored::Backup;
use crate::harness::drill::{Broken, CannotInject, OrCannot};
use crate::harness::journal::Journal;
use crate::harness::load::Load;
use crate::harness::node::Node;

impl Drill {
    /// Checks the retained backups of the target that will be restored from, and returns the latest.
    pub(super) async fn check_backups(
        &mut self,
        secondary: bool,
        place: &str,
    ) -> Result<Backup, CannotInject> {
        let target = if secondary { &self.secondary } else { &self.primary };
        let latest = target.latest().await?;
        let backup = Backup::of(target.dump(&latest).await?);
        let requests = self.stage.journal.requests(&self.plan);
        let refused = requests.iter().filter(|request| request.outcome == Outcome::Refused);
        let refused: BTreeSet<Digest> = refused.map(|request| request.body).collect();
        // A kill can leave a manifest that LATEST does not name yet, or older backups that are partly purged.
        for id in target.ids().await?.into_iter().filter(|id| *id <= latest).take(KEEP) {
            let hooks = Backup::of(target.dump(&id).await?).store.hooks;
            if let Some(hook) = hooks.values().find(|hook| refused.contains(&hook.body)) {
                let finding = format!("{place}: backup {id} contains the refused hook {}", hook.id);
                self.stage.report.violated_as("I2", finding);
            }
            *self.totals.entry("backups_checked").or_default() += 1;
        }
        for hook in backup.store.hooks.values() {
            self.at_risk.remove(&hook.body);
        }
        Ok(backup)
    }

    pub(super) async fn read_bucket(&mut self) -> Result<Bucket, CannotInject> {
        self.stage.read_bucket().await?;
        Ok(self.stage.archive.as_ref().map(|archive| archive.bucket.clone()).unwrap_or_default())
    }

    /// Applies the checker of all drills, with the hooks at risk counted as unanswered and undelivered.
    pub(super) fn judge(&mut self, place: &str, dump: &Dump, bucket: &Bucket) {
        let mut requests = self.stage.journal.requests(&self.plan);
        for request in &mut requests {
            if request.outcome != Outcome::Refused && self.at_risk.contains(&request.body) {
                request.outcome = Outcome::Unknown;
            }
        }
        let mut deliveries = self.stage.journal.deliveries();
        deliveries.retain(|seen| !self.at_risk.contains(&seen.body));
        // Not `Drained`, which permits no dead letters.
        let (history, moment) = (&self.history, Moment::Crash);
        let evidence =
            Evidence { requests: &requests, deliveries: &deliveries, dump, history, moment };
        let mut violations = judge_with_archive(&evidence, Some(bucket));
        // A lost host can leave a day manifest that lacks its last segment, until the next segment is written.
        violations.retain(|violation| !violation.evidence.starts_with("the manifest of "));
        if let Some(broken) = Broken::by(violations) {
            self.stage.report.violated(place, &broken);
        }
    }

    /// Fetches every hook of the segments that the backup does not know, and the first and last of the others.
    pub(super) async fn fetch_archived(
        &mut self,
        node: &Node,
        backup: &Backup,
        bucket: &Bucket,
    ) -> Result<Vec<String>, CannotInject> {
        let mut wrong = Vec::new();
        for (stem, segment) in &bucket.segments {
            let hooks = if backup.store.catalogue.contains_key(segment.seqs.start()) {
                archive::ends(bucket, stem)
            } else {
                *self.totals.entry("archived_after_backup").or_default() += segment.frames.len();
                segment.frames.iter().map(|(_, hook)| (hook.id.clone(), hook.body)).collect()
            };
            for (id, body) in hooks {
                let fetched = fetch(node, &id).await?;
                if fetched != Fetched::Body(body) {
                    wrong.push(format!("fetching hook {id} returned {fetched:?}"));
                }
            }
        }
        Ok(wrong)
    }

    /// Checks that the node has loaded the added source, and recognizes a retry of a hook from before the backup.
    pub(super) async fn use_restored(
        &self,
        node: &Node,
        round: u64,
        acked: &BTreeMap<u64, Outcome>,
    ) -> Result<Vec<String>, CannotInject> {
        let mut wrong = Vec::new();
        let source = node.control(Method::GET, &format!("{SOURCES}/added-{round}")).await;
        if source.or_cannot("read a source")?.status != StatusCode::OK {
            wrong.push("the added source is missing".to_owned());
        }
        let keyed = acked.iter().rfind(|(number, outcome)| {
            self.plan.source(**number).dedupes && matches!(outcome, Outcome::Acked { .. })
        });
        if let Some((&number, first)) = keyed {
            let (port, retry) = (self.stage.setup.http_port(), Arc::new(Journal::new()));
            Load::start(1, port, self.plan, &Arc::new(number.into()), number + 1, &retry)
                .finish()
                .await;
            let second = retry.outcome(number);
            if second.as_ref() != Some(first) {
                wrong.push(format!("the retry of {first:?} returned {second:?}"));
            }
        }
        Ok(wrong)
    }
}
