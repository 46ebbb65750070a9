//! Did a hook end undelivered? Each finding comes from a durable fact, and can be dismissed.

use super::causes::{SOURCE_MISSING, source_missing};
use super::dependencies::Dependency;
use super::findings::Severity::{Critical, Warning};
use super::findings::{Finder, Finding, Severity, Subject};
use super::interactions;
use super::kinds::ResendAdvice;
use super::words::{about, between, count, shell_word};
use super::{Health, Kind, ReadyChecks, SourceHealth};
use crate::dispatch::inspect::backlog::Backlog;
use crate::model::input::format_instant;
use crate::model::replay::JobStatus;
use crate::model::units::{DAY_MS, millis};
use crate::store::losses::{FilterFingerprint, Loss, LossKey, Losses};
use crate::store::uptime::{CRASH_LOOP, FailedCheck, Outage};
use crate::tallies::ready_peer::ROUTINE_MS;
use crate::tallies::requests::{HookCount, MANY_UNMATCHED, MANY_UNSELECTED, SinkProblems};

/// From this number on, the dead letters of one sink are an incident and not a few bad hooks.
const MANY_DEAD: u64 = 10;

/// Up to this number, collisions may be retries in which the provider has changed a field.
const FEW_COLLISIONS: u64 = 3;

/// A node that may accept hooks without its log is reported as replaced if its restored backup was older than this.
const SHORT_REPLACEMENT_MS: u64 = 10_000;

/// The number of the latest periods of unavailability that an item names.
const NAMED_PERIODS: usize = 3;

pub(super) fn find(health: &Health, finder: &mut Finder<'_>) {
    dead_letters(health, finder);
    super::quarantine::find(health, finder);
    unavailable(health, finder);
    recorded(health, finder);
    restores(health, finder);
    super::skips::find(health, finder);
    replacement(health, finder);
    for (id, counts) in &health.collisions {
        collisions(health, id, *counts, finder);
    }
    for source in health.sources.iter().filter(|source| !source.is_off) {
        filters(source, finder);
    }

    if let Some(period) = health.archive_missing.last() {
        let until_ms = period.to_ms.unwrap_or(0);
        finder.add(Kind::ArchiveMissing, Critical, Subject::Node)
            .title("The archive is not where this store wrote it")
            .detail(format!("Archived hooks until {} cannot be read.", format_instant(until_ms)))
            .next(
                "If `storage` has changed, change it back, or copy the objects to the new store. Then run `ankusa ctl archive \
                 reconcile` and `ankusa ctl archive verify`. After a restore, repeat any prune that the backup lacks. If the \
                 old host was lost while its archive moved to the bucket, only its volume has these hooks.",
            )
            .dismissible(health.archive_missing.len() as u64, until_ms);
    }

    if let Some((gaps, at_ms)) = health.intake.as_ref().and_then(|intake| intake.last_gap) {
        finder
            .add(Kind::IntakeGap, Critical, Subject::Node)
            .title("The intake log has a gap")
            .detail(format!(
                "At {}, the node found that it cannot get the hooks of a part of the log.",
                format_instant(at_ms)
            ))
            .dismissible(gaps, at_ms);
    }

    for job in
        health.replays.iter().map(|view| &view.job).filter(|job| job.state == JobStatus::Failed)
    {
        let id = job.id.to_string();
        finder
            .add(Kind::ReplayFailed, Warning, Subject::Part(&id))
            .title(format!("Replay job {id} failed before it had sent every hook"))
            .detail(job.error.clone().unwrap_or_default())
            .dismissible(1, 0);
    }
}

fn collisions(health: &Health, id: &str, counts: HookCount, finder: &mut Finder<'_>) {
    let HookCount { hooks: all, first_ms, last_ms } = counts;
    let kind = Kind::DedupeCollision;
    let subject = Subject::Source(id);

    // The count begins again if a source is deleted and created.
    let seen = health.dismissals.get(&subject.key(kind)).map(|dismissal| dismissal.seen);
    let seen = seen.filter(|seen| seen.last_ms >= first_ms).unwrap_or_default();
    let hooks = all.saturating_sub(seen.count).max(1);

    let lost = count(hooks, "hook");
    let period = between(first_ms.max(seen.last_ms), last_ms);
    finder
        .add(kind, Warning, subject)
        .detail(format!(
            "It dropped at least {lost} with a known key but another body or endpoint, {period}."
        ))
        .dismissible(all, last_ms)
        .affects(hooks, if hooks > FEW_COLLISIONS { hooks } else { 0 });
}

/// The record of a crash is lost with its volume. A node that requires its log may be restored at every rollout.
fn replacement(health: &Health, finder: &mut Finder<'_>) {
    let Some(restore) = &health.restore else { return };
    let is_routine = !health.intake.as_ref().is_some_and(|intake| intake.is_optional);
    let least_ms =
        if is_routine { millis(health.settings.late_after) } else { SHORT_REPLACEMENT_MS };
    let long: Vec<_> =
        restore.unconfirmed.iter().filter(|window| window.inner_ms() > least_ms).collect();
    let Some(last) = long.last() else { return };

    let kind = Kind::NodeUnavailable;
    let subject = Subject::Part("restore");
    let seen_ms = health.dismissals.get(&subject.key(kind)).map(|dismissal| dismissal.seen.last_ms);
    let new = long.iter().rev().take_while(|window| Some(window.to_ms) != seen_ms);
    let periods =
        Vec::from_iter(new.map(|window| between(window.from_ms, window.to_ms))).join(", and ");
    finder.add(kind, Warning, subject)
        .about(Dependency::Restore)
        .title("The node was replaced")
        .detail(format!("It may lack the hooks {periods} that the old node did not log."))
        .next("Unless you stopped the old node while its log worked, have the providers resend those hooks.")
        .dismissible(long.len() as u64, last.to_ms);
}

fn restores(health: &Health, finder: &mut Finder<'_>) {
    if let Some(restore) = &health.restore
        && let Some(window) = restore.windows.last()
    {
        let from = format_instant(window.from_ms);
        let until = format_instant(window.to_ms);
        let earlier = format!("An earlier restore needed a resend from {from} to {until}.");
        finder
            .add(Kind::RestoreNeedsResend, Critical, Subject::Node)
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
        finder
            .add(Kind::RestoreFellBack, Warning, Subject::Node)
            .title("A restore found the latest backup corrupt")
            .detail(advice)
            .dismissible(1, restore.restored_at_ms);
    }

    if let Some(restore) = health.restore.as_ref().filter(|restore| restore.unsure_deliveries > 0) {
        finder
            .add(Kind::RestoreUnsure, Warning, Subject::Node)
            .title("A restore may have left out deliveries")
            .detail(&restore.advice)
            .dismissible(restore.unsure_deliveries, restore.restored_at_ms);
    }

    if let Some(period) = health.replaced.last() {
        let until_ms = period.to_ms.unwrap_or(0);
        let evidence = health.predecessor.as_deref().filter(|_| health.replaced.len() == 1).unwrap_or(
            "The archive, the backup store or the data directory shows hooks that this store never had.",
        );
        finder.add(Kind::StoreReplaced, Critical, Subject::Node)
            .title("The volume was lost or rolled back, and no backup was restored")
            .detail(format!("{evidence} Hooks {} may be lost.", between(period.from_ms, until_ms)))
            .next(
                "If the earlier volume exists, run `ankusa drain` on it. Otherwise have the providers resend \
                 those hooks, run `ankusa ctl archive reconcile`, and send the archived hooks that may be \
                 undelivered with `ankusa ctl resend`. If two nodes have this name, give each its own intake.node_id.",
            )
            .dismissible(health.replaced.len() as u64, until_ms);
    }
}

fn dead_letters(health: &Health, finder: &mut Finder<'_>) {
    // The count by sink can be older than the counter.
    if health.dead == Some(0) {
        return;
    }

    let mut counted = 0;
    for sink in &health.sinks.sinks {
        let backlog = sink.backlog.unwrap_or_default();
        counted += backlog.dead;

        // A broker does not check the content of a hook, so its rejection is a configuration error.
        let is_broker = !matches!(sink.kind, "http" | "pull" | "log");
        let subject = Subject::Sink(&sink.source_id, &sink.sink_id);
        if let Some(finding) = add_dead_letters(health, subject, backlog, is_broker, finder) {
            sink.explain_dead(finding);
            if interactions::are_failing(health, sink) {
                finding.severity = Critical;
            }
        }
    }

    for ((id, sink_id), backlog) in &health.orphans {
        counted += backlog.dead;
        let step = source_missing(health, id);
        let subject = Subject::Sink(id, sink_id);
        let Some(finding) = add_dead_letters(health, subject, *backlog, step.is_some(), finder)
        else {
            continue;
        };
        match step {
            Some(step) => finding.detail(format!("{}; {SOURCE_MISSING}", finding.hooks)).next(step),
            None => finding.advise(ResendAdvice::DeadLettersToOtherSink),
        };
    }

    // The node's counter is known before the first count by sink.
    if let Some(dead) = health.dead.filter(|_| counted == 0) {
        finder
            .add(Kind::DeadLetters, Severity::critical_if(dead >= MANY_DEAD), Subject::Node)
            .affects(dead, 0)
            .next("Once the workers accept them, run `ankusa ctl resend --outcome dead`.");
    }
}

/// Adds a finding if a sink has dead letters that are not dismissed. If it `is_misconfigured`, one real hook is critical.
fn add_dead_letters<'a>(
    health: &Health,
    subject: Subject<'_>,
    backlog: Backlog,
    is_misconfigured: bool,
    finder: &'a mut Finder<'_>,
) -> Option<&'a mut Finding> {
    let hooks @ 1.. = backlog.dead - backlog.dead_dismissed else { return None };
    let is_many = backlog.dead_owed() + backlog.dead_dismissed >= MANY_DEAD;
    let is_critical = backlog.dead_owed() > 0 && (is_misconfigured || is_many);
    let finding = finder
        .add(Kind::DeadLetters, Severity::critical_if(is_critical), subject)
        .detail(hooks.to_string())
        .affects(hooks, backlog.dead_overdue)
        .dismissible(backlog.dead, backlog.last_dead_ms);

    // The archive may delete the hook of an evicted dead letter immediately.
    if let Some((first_ms, days)) = backlog.first_dead_ms.zip(health.dead_letter_days) {
        let evicted_at = format_instant(first_ms.saturating_add(days.saturating_mul(DAY_MS)));
        finding.note("Resend before", format!("{evicted_at}, when the node evicts the oldest"));
    }
    Some(finding)
}

/// A load balancer refused the hooks of these periods, so the node cannot count them.
fn unavailable(health: &Health, finder: &mut Finder<'_>) {
    let Some(uptime) = &health.memory.uptime else { return };
    let Some(last) = uptime.periods.last() else { return };
    let subject = Subject::Part("uptime");

    // The periods since the last dismissal, newest first.
    let dismissal = health.dismissals.get(&subject.key(Kind::NodeUnavailable));
    let is_new = |outage: &&Outage| dismissal.is_none_or(|old| old.seen.last_ms != outage.to_ms);
    let mut periods: Vec<_> = uptime.periods.iter().rev().take_while(is_new).collect();

    // A ready peer does not help in a crash loop: the node neither delivers its backlog nor stays silent.
    let is_loop = uptime.crashes >= CRASH_LOOP;
    let peer_was_always_ready = !is_loop && periods.iter().all(|outage| outage.had_ready_peer());
    let is_recent = |outage: &Outage| health.now_ms.abs_diff(outage.to_ms) <= ROUTINE_MS;
    let had_periods = !periods.is_empty();
    periods.retain(|outage| {
        is_loop || !outage.had_ready_peer() || (peer_was_always_ready && is_recent(outage))
    });
    if had_periods && periods.is_empty() {
        finder.found.dismissals_used.insert(subject.key(Kind::NodeUnavailable));
        return;
    }

    let named = periods.iter().take(NAMED_PERIODS).map(
        |Outage { from_ms, to_ms, check, reason, .. }| {
            format!("{} ({check}: {})", between(*from_ms, *to_ms), reason.replace('_', " "))
        },
    );
    let others = periods.get(NAMED_PERIODS).zip(periods.last());
    let others = others
        .map(|(newest, oldest)| format!("at times {}", between(oldest.from_ms, newest.to_ms)));
    let named = named.chain(others).collect::<Vec<_>>().join(", and ");
    let lengths_ms = periods.iter().map(|outage| outage.to_ms.saturating_sub(outage.from_ms));
    let length = about(lengths_ms.fold(0, u64::saturating_add));

    let finding = finder.add(Kind::NodeUnavailable, Severity::critical_if(is_loop), subject);
    finding
        .title(format!("The node was unavailable for {length}"))
        .detail(format!("It may have missed the hooks {named}."))
        .about(ReadyChecks::dependency_of(FailedCheck { check: &last.check, reason: &last.reason }))
        .dismissible(uptime.total, last.to_ms);
    if is_loop {
        finding.title(format!("The node has crashed {} times in a row", uptime.crashes));
        finding.next("Find the cause in the logs of the node and of the kernel. Then have the providers resend those hooks.");
    } else if peer_was_always_ready {
        finding.detail(format!("A peer was ready {named}."));
        finding.next("Nothing, if the load balancer used that peer. This item ends by itself.");
    }
}

/// Returns the stored losses, and those that catch-up and the tallies track.
fn all_losses(health: &Health) -> Losses {
    let mut losses = health.losses.clone();
    for source in &health.sources {
        for (sink_id, &HookCount { hooks, first_ms, last_ms }) in &source.tally.misfiltered {
            let key = Subject::Sink(&source.source_id, sink_id).key(Kind::HooksMisfiltered);
            losses.add(key, Loss { hooks, first_ms, last_ms });
        }

        for (sink_id, skipped) in &source.tally.skipped {
            let key = Subject::Sink(&source.source_id, sink_id).key(Kind::HooksMisfiltered);
            let dismissed_ms =
                health.dismissals.get(&key).map_or(0, |dismissal| dismissal.seen.last_ms);
            if let Some(HookCount { hooks, first_ms, last_ms }) = skipped.missed(dismissed_ms) {
                losses.add(key, Loss { hooks, first_ms, last_ms });
            }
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
    pub fn needs_archive_before(&self, before_ms: u64) -> bool {
        let losses = all_losses(self);
        self.findings.open.iter().any(|finding| {
            let is_reached = |loss: &Loss| loss.first_ms < before_ms;
            matches!(finding.kind, Kind::DeadLettersEvicted | Kind::DeliveriesSkipped)
                || finding.kind == Kind::HooksMisfiltered
                    && losses.0.get(&finding.key).is_some_and(is_reached)
        })
    }
}

fn misfiltered(health: &Health, finding: &Finding, loss: Loss) -> String {
    let from = format_instant(loss.first_ms);
    let to = format_instant(loss.last_ms);
    let LossKey { source_id, name, .. } = &finding.key;
    let dismiss = finding.dismissal();
    let source = health.sources.iter().filter(|source| source.source_id == *source_id);
    let mut problems = source.flat_map(|source| &source.filter_problems);
    let advice = if !health.archive.as_ref().is_some_and(|archive| archive.is_enabled) {
        "This node has no archive, so get them from another sink or the provider.".to_owned()
    } else if problems.any(|(sink_id, problems)| sink_id == name && problems.mismatched > 0) {
        // The period still grows.
        "Correct the filter; this item then shows the command that sends them.".to_owned()
    } else {
        // Only history knows which hooks of the period the sink has got.
        let missed = if health.keeps_history { "--outcome filtered " } else { "" };
        format!(
            "With the filter corrected and the sink enabled, run `ankusa ctl resend {missed}--source {} --sink {} \
             --since {from} --until {to}` before their retention ends.",
            shell_word(source_id),
            shell_word(name)
        )
    };

    // Unlike a mismatched path, a wrong value does not make the source keep its hooks.
    let has_discarded = health.source(source_id).is_some_and(|source| {
        source.discards_unmatched
            && source.tally.skipped.get(name).is_some_and(|skipped| skipped.missed(0).is_some())
    });
    let discarded = if has_discarded {
        " The source has discarded the hooks that no sink selected, so have the provider resend those."
    } else {
        ""
    };
    format!(
        "{advice}{discarded} Afterwards, or if the filter was right and these are other events, {dismiss}."
    )
}

fn recorded(health: &Health, finder: &mut Finder<'_>) {
    for (key, loss) in all_losses(health).0 {
        // A later release may have recorded another kind.
        let kind = Kind::ALL.iter().copied().find(|kind| kind.name() == key.kind);
        let kind = kind.unwrap_or(Kind::HooksMissing);
        let id = &key.source_id;
        let subject = match (id.as_str(), key.name.as_str()) {
            (id, "") => Subject::Source(id),
            ("", part) => Subject::Part(part),
            (id, sink_id) => Subject::Sink(id, sink_id),
        };

        let seen = health.dismissals.get(&key).map_or(0, |dismissal| dismissal.seen.count);
        let hooks = loss.hooks.saturating_sub(seen).max(1);
        let period = between(loss.first_ms, loss.last_ms);
        let place = if id.is_empty() { key.name.clone() } else { format!("{id} → {}", key.name) };

        // Messages of a queue are meant to expire, and the quarantine's loss without a source is of implausible requests.
        let must_be_delivered =
            matches!(kind, Kind::DeadLettersEvicted | Kind::QuarantineExpired) && !id.is_empty();
        let finding = finder.add(kind, Critical, subject).dismissible(loss.hooks, loss.last_ms);
        finding.affects(hooks, if must_be_delivered { hooks } else { 0 });

        if kind == Kind::CatchUpAbandoned {
            finding.detail(format!("Catch-up abandoned {}.", count(hooks, "hook")));
        } else if kind == Kind::CatchUpGap {
            finding.detail(format!("Catch-up could not check the deliveries {period}."));
        } else if kind == Kind::RestoreNeedsResend {
            finding.title("Hooks may be only on the replaced volume").affects(0, 0);
            finding.detail(format!(
                "They were received {period}. `ankusa drain` on that volume delivers them."
            ));
        } else if kind == Kind::HooksDamaged {
            finding.title(format!("{} ({place})", count(hooks, "damaged hook")));
            finding.detail(format!("The hooks were received {period}."));
        } else if kind == Kind::HooksMisfiltered {
            let hooks = count(hooks, "hook");
            finding.title(format!("A sink missed {hooks} that its filter did not fit ({place})"));
            let step = misfiltered(health, finding, loss);
            finding.detail(format!("They arrived {period}.")).next(step);
            finding.severity = Warning;
        } else {
            let is_many = kind == Kind::DeadLettersEvicted && hooks >= MANY_DEAD;
            finding.severity = Severity::critical_if(is_many || kind == Kind::HooksMissing);
            finding.detail(format!("{hooks}, the last at {}", format_instant(loss.last_ms)));
            if kind == Kind::QuarantineExpired && must_be_delivered {
                finding.next(format!(
                    "Have the provider of {id} resend the hooks that expired {period}."
                ));
            } else if is_resent_from_archive(kind) && !health.keeps_history {
                finding.advise(ResendAdvice::CompletePeriod);
            }
        }
    }
}

const fn is_resent_from_archive(kind: Kind) -> bool {
    matches!(kind, Kind::DeadLettersEvicted | Kind::HooksExpired | Kind::HooksExpiredEarly)
}

/// These findings end with a match, or when the filters change.
fn filters(source: &SourceHealth, finder: &mut Finder<'_>) {
    let id = &source.source_id;
    let results = &source.tally.selections;
    let subject = Subject::Source(id);
    let last_ms = source.last_accepted_at.unwrap_or(0);
    let source_filters = FilterFingerprint(results.fingerprint);

    for (sink_id, problems) in &source.filter_problems {
        let SinkProblems { mismatched, unparsed, advice, .. } = problems;
        let detail = if *mismatched > 0 {
            format!("it did not fit {}: {advice}", count(*mismatched, "hook"))
        } else if *unparsed >= MANY_UNMATCHED {
            format!("it could not read {unparsed} hooks: {advice}")
        } else {
            continue;
        };
        finder
            .add(Kind::SinksMisfiltered, Warning, Subject::Sink(id, sink_id))
            .detail(detail)
            .dismissible_for(FilterFingerprint(problems.fingerprint));
    }

    if results.matches_none() {
        let finding = finder.add(Kind::SourceMatchingNone, Warning, subject);
        finding
            .detail(format!("Its filters matched none of the last {} hooks.", results.unmatched));

        // Filters that have matched before may select a rare event, so further hooks do not end their dismissal.
        if results.has_matched {
            finding.dismissible_for(source_filters);
        } else {
            finding.dismissible(results.unmatched, last_ms);
        }
    } else {
        for (sink_id, hooks) in
            source.unselected.iter().filter(|(_, hooks)| *hooks >= MANY_UNSELECTED)
        {
            finder
                .add(Kind::SinksUnselected, Warning, Subject::Sink(id, sink_id))
                .detail(format!("its filter matched none of the last {hooks} hooks"))
                .dismissible_for(source_filters);
        }
    }
}
