//! Did a hook end undelivered? Each finding comes from a durable fact, and can be dismissed.

use super::causes::source_missing;
use super::findings::Severity::{Critical, Warning};
use super::findings::{Finder, Severity, Subject};
use super::words::count;
use super::{Health, Kind, SourceHealth};
use crate::dispatch::inspect::backlog::Backlog;
use crate::model::input::format_instant;
use crate::model::replay::JobStatus;
use crate::sources::tally::SinkProblems;
use crate::store::losses::{Key, Loss, Losses};

/// From this number on, the dead letters of one sink are an incident and not a few bad hooks.
const MANY_DEAD: u64 = 10;

/// The number of hooks in a row after which filters that have selected none, or decided none, need attention.
const MANY_UNMATCHED: u64 = 50;

/// The same for filters that have matched before, and for one sink. Their events may be rare.
const MANY_UNSELECTED: u64 = 1_000;

pub(super) fn find(health: &Health, to: &mut Finder<'_>) {
    dead_letters(health, to);
    recorded(health, to);
    restores(health, to);
    health.sources.iter().filter(|it| !it.is_off).for_each(|source| filters(source, to));
    if let Some(period) = health.archive_missing.last() {
        let until_ms = period.to_ms.unwrap_or(0);
        to.add(Kind::ArchiveMissing, Critical, Subject::Node)
            .title("The archive is not where this store wrote it")
            .detail(format!(
                "Archived hooks until {} cannot be read. If `storage` has changed, change it back, or copy the objects to \
                 the new store. Then run `ankusa ctl archive reconcile`. `ankusa ctl archive verify` lists what is missing. \
                 If the archive was pruned after the backup that this store was restored from, repeat that prune.",
                format_instant(until_ms)
            ))
            .dismissible(health.archive_missing.len() as u64, until_ms);
    }
    if let Some((gaps, at_ms)) = health.intake.as_ref().and_then(|it| it.last_gap) {
        to.add(Kind::IntakeGap, Critical, Subject::Node)
            .title("The intake log has a gap")
            .detail(format!(
                "At {}, the node found that it cannot get the hooks of a part of the log.",
                format_instant(at_ms)
            ))
            .dismissible(gaps, at_ms);
    }
    for job in health.replays.iter().map(|it| &it.job).filter(|job| job.state == JobStatus::Failed)
    {
        let id = job.id.to_string();
        to.add(Kind::ReplayFailed, Warning, Subject::Part(&id))
            .title(format!("Replay job {id} failed before it had sent every hook"))
            .detail(job.error.clone().unwrap_or_default())
            .dismissible(1, 0);
    }
}

fn restores(health: &Health, to: &mut Finder<'_>) {
    if let Some(restore) = &health.restore
        && let Some(window) = restore.windows.last()
    {
        let (from, until) = (format_instant(window.from_ms), format_instant(window.to_ms));
        let earlier = format!("An earlier restore needed a resend from {from} to {until}.");
        to.add(Kind::RestoreNeedsResend, Critical, Subject::Node)
            .title(if restore.restored_at_ms > 0 {
                "A restore may have lost hooks"
            } else {
                "Hooks of another copy of the store may be missing"
            })
            .detail(if restore.resend_until_ms.is_some() {
                restore.advice.clone()
            } else {
                earlier
            })
            .dismissible(restore.windows.len() as u64, window.to_ms);
    }
    if let Some(restore) = &health.restore
        && let Some(advice) = &restore.fallback_advice
    {
        to.add(Kind::RestoreFellBack, Warning, Subject::Node)
            .title("A restore found the latest backup corrupt")
            .detail(advice)
            .dismissible(1, restore.restored_at_ms);
    }
    if let Some(restore) = health.restore.as_ref().filter(|it| it.unsure_deliveries > 0) {
        to.add(Kind::RestoreUnsure, Warning, Subject::Node)
            .title("A restore may have left out deliveries")
            .detail(&restore.advice)
            .dismissible(restore.unsure_deliveries, restore.restored_at_ms);
    }
    if let Some(period) = health.replaced.last() {
        let until_ms = period.to_ms.unwrap_or(0);
        let evidence = health.predecessor.as_deref().filter(|_| health.replaced.len() == 1).unwrap_or(
            "The archive, the backup store or the data directory shows hooks that this store never had.",
        );
        to.add(Kind::StoreReplaced, Critical, Subject::Node)
            .title("The volume was lost or rolled back, and no backup was restored")
            .detail(format!(
                "{evidence} If the earlier volume exists, run `ankusa drain` on it. Otherwise have the providers resend \
                 their hooks {}, run `ankusa ctl archive reconcile`, and replay the archived hooks that may be \
                 undelivered. If two nodes have this name, give each its own intake.node_id.",
                between(period.from_ms, until_ms)
            ))
            .dismissible(health.replaced.len() as u64, until_ms);
    }
}

/// A period whose start is 0 if it is unknown.
fn between(from_ms: u64, to_ms: u64) -> String {
    let (from, to) = (format_instant(from_ms), format_instant(to_ms));
    if from_ms > 0 { format!("from {from} to {to}") } else { format!("before {to}") }
}

fn dead_letters(health: &Health, to: &mut Finder<'_>) {
    // The count by sink can be older than the counter.
    if health.dead == Some(0) {
        return;
    }
    let mut counted = 0;
    let mut add = |subject, backlog: Backlog, is_critical: bool, cause: &str| {
        if backlog.dead > 0 {
            let severity = Severity::critical_if(is_critical || backlog.dead >= MANY_DEAD);
            let finding = to.add(Kind::DeadLetters, severity, subject);
            finding
                .detail(format!("{}{cause}", backlog.dead))
                .dismissible(backlog.dead, backlog.last_dead_ms);
            finding.hooks = backlog.dead;
            counted += backlog.dead;
        }
    };
    for sink in &health.sinks.sinks {
        // A broker does not judge the content of a hook, so its rejection is a configuration error.
        let is_broker = !matches!(sink.kind, "http" | "pull" | "log");
        add(
            Subject::Sink(&sink.source_id, &sink.sink_id),
            sink.backlog.unwrap_or_default(),
            is_broker,
            "",
        );
    }
    for ((source_id, sink_id), backlog) in &health.orphans {
        let cause = source_missing(health, source_id).map(|advice| format!("; {advice}"));
        add(
            Subject::Sink(source_id, sink_id),
            *backlog,
            cause.is_some(),
            cause.as_deref().unwrap_or(""),
        );
    }
    if let Some(dead) = health.dead.filter(|_| counted == 0) {
        to.add(Kind::DeadLetters, Severity::critical_if(dead >= MANY_DEAD), Subject::Node).hooks =
            dead;
    }
}

/// Returns the stored losses, and those that catch-up and direct mode track.
fn all_losses(health: &Health) -> Losses {
    let mut losses = health.losses.clone();
    for source in &health.sources {
        for (sink_id, &(hooks, first_ms, last_ms)) in &source.tally.misfiltered {
            let key = Subject::Sink(&source.source_id, sink_id).key(Kind::HooksMisfiltered);
            losses.add(key, Loss { hooks, first_ms, last_ms });
        }
    }
    for status in &health.catch_up {
        let subject = Subject::Source(&status.source_id);
        if let hooks @ 1.. = status.abandoned {
            losses.add(
                subject.key(Kind::CatchUpAbandoned),
                Loss { hooks, ..Loss::at(status.last_abandoned_ms) },
            );
        }
        if let Some((first_ms, last_ms)) = status.gap_from_at.zip(status.gap_to_at) {
            losses.add(subject.key(Kind::CatchUpGap), Loss { hooks: 1, first_ms, last_ms });
        }
    }
    losses
}

impl Health {
    /// Whether the archive before this time may have the only copy of hooks that an open item advises to replay.
    #[doc(hidden)]
    pub fn needs_archive_before(&self, before_ms: u64) -> bool {
        self.findings.open.iter().any(|finding| {
            let is_reached = |loss: &Loss| loss.first_ms < before_ms;
            finding.kind == Kind::DeadLettersEvicted
                || finding.kind == Kind::HooksMisfiltered
                    && self.losses.0.get(&finding.key).is_some_and(is_reached)
        })
    }
}

fn misfiltered(health: &Health, key: &Key, loss: Loss) -> String {
    // A replay's range must end after it starts.
    let (from, to) =
        (format_instant(loss.first_ms), format_instant(loss.last_ms.saturating_add(1)));
    let Key { source_id, name, .. } = key;
    let source = health.sources.iter().filter(|source| source.source_id == *source_id);
    let mut problems = source.flat_map(|source| &source.filter_problems);
    let advice = if !health.archive.as_ref().is_some_and(|archive| archive.is_enabled) {
        format!(
            "They arrived from {from} to {to}. This node has no archive, so get them from another sink or the provider."
        )
    } else if problems.any(|(sink_id, it)| sink_id == name && it.mismatched > 0) {
        // The period still grows.
        format!(
            "The first arrived at {from}. Correct the filter; this item then shows the command that replays them."
        )
    } else {
        format!(
            "With the filter corrected and the sink enabled, run `ankusa ctl replays start archive --source {source_id} \
             --sink {name} --from {from} --to {to} --watch` before the archive's retention ends. Dismiss this item after \
             the replay has sent them."
        )
    };
    advice + " If the filter was right, these hooks are other events: dismiss this item."
}

fn recorded(health: &Health, to: &mut Finder<'_>) {
    for (key, loss) in all_losses(health).0 {
        // A later release may have recorded another kind.
        let kind = Kind::ALL.iter().copied().find(|kind| kind.name() == key.kind);
        let (kind, id) = (kind.unwrap_or(Kind::HooksMissing), &key.source_id);
        let subject = match (id.as_str(), key.name.as_str()) {
            (id, "") => Subject::Source(id),
            ("", part) => Subject::Part(part),
            (id, sink_id) => Subject::Sink(id, sink_id),
        };
        let seen = health.dismissals.get(&key).map_or(0, |dismissal| dismissal.seen.count);
        let hooks = loss.hooks.saturating_sub(seen).max(1);
        let (first, last) = (format_instant(loss.first_ms), format_instant(loss.last_ms));
        let (severity, detail) = if kind == Kind::CatchUpAbandoned {
            let remedy = format!("Fix the cause, then run `ankusa ctl catch-up {id} --since 7d`.");
            (Critical, format!("Catch-up abandoned {}. {remedy}", count(hooks, "hook")))
        } else if kind == Kind::CatchUpGap {
            (Critical, format!("Catch-up could not check the deliveries from {first} to {last}."))
        } else if kind == Kind::HooksDamaged {
            let remedy =
                "Get them from a backup or the archive, or have the providers resend them.";
            (
                Critical,
                format!(
                    "The hooks were received {}. {remedy}",
                    between(loss.first_ms, loss.last_ms)
                ),
            )
        } else if kind == Kind::HooksMisfiltered {
            (Warning, misfiltered(health, &key, loss))
        } else {
            let is_many = kind == Kind::DeadLettersEvicted && hooks >= MANY_DEAD;
            (
                Severity::critical_if(is_many || kind == Kind::HooksMissing),
                format!("{hooks}, the last at {last}"),
            )
        };
        let place = if id.is_empty() { key.name.clone() } else { format!("{id} → {}", key.name) };
        to.add(kind, severity, subject)
            .title(if kind == Kind::HooksDamaged {
                format!("{} ({place})", count(hooks, "damaged hook"))
            } else if kind == Kind::HooksMisfiltered {
                format!(
                    "A sink missed {} that its filter did not fit ({place})",
                    count(hooks, "hook")
                )
            } else {
                String::new()
            })
            .detail(detail)
            .dismissible(loss.hooks, loss.last_ms)
            .hooks = hooks;
    }
}

/// These findings end with a match, or when the filters change.
fn filters(source: &SourceHealth, to: &mut Finder<'_>) {
    let (id, results) = (&source.source_id, &source.tally.selections);
    let (subject, last_ms) = (Subject::Source(id), source.last_accepted_at.unwrap_or(0));
    // With other filters one of the two numbers is larger, so a dismissal of rare events lasts until the filters change.
    let rare = (results.fingerprint, !results.fingerprint);
    let (many, extent) = if results.has_matched {
        (MANY_UNSELECTED, rare)
    } else {
        (MANY_UNMATCHED, (results.unmatched, last_ms))
    };
    let is_unfiltered = results.unmatched < many && results.undecided >= MANY_UNMATCHED;
    for (sink_id, problems) in &source.filter_problems {
        let SinkProblems { mismatched, unparsed, advice, .. } = problems;
        let detail = if *mismatched > 0 {
            format!("it did not fit {}: {advice}", count(*mismatched, "hook"))
        } else if *unparsed >= MANY_UNMATCHED && !is_unfiltered {
            format!("it could not read {unparsed} hooks: {advice}")
        } else {
            continue;
        };
        to.add(Kind::SinksMisfiltered, Warning, Subject::Sink(id, sink_id))
            .detail(detail)
            .dismissible(problems.fingerprint, !problems.fingerprint);
    }
    if results.unmatched >= many {
        to.add(Kind::SourceMatchingNone, Warning, subject)
            .detail(format!("Its filters matched none of the last {} hooks.", results.unmatched))
            .dismissible(extent.0, extent.1);
    } else if is_unfiltered {
        let (hooks, problem) =
            (results.undecided, source.filter_problems.iter().find(|it| it.1.unparsed > 0));
        let advice = problem.map(|(_, it)| format!(" {}.", it.advice)).unwrap_or_default();
        to.add(Kind::SourceUnfiltered, Warning, subject)
            .detail(format!("None of the last {hooks} bodies could be parsed, so its sinks get hooks that they may not want.{advice}"))
            .dismissible(hooks, last_ms);
    } else {
        for (sink_id, hooks) in source.unselected.iter().filter(|it| it.1 >= MANY_UNSELECTED) {
            to.add(Kind::SinksUnselected, Warning, Subject::Sink(id, sink_id))
                .detail(format!("its filter matched none of the last {hooks} hooks"))
                .dismissible(rare.0, rare.1);
        }
    }
}
