//! Is work stuck? The age of the oldest unfinished item in each area, or the time for which its position has not moved.

use std::time::Duration;

use super::findings::Severity::{Critical, Warning};
use super::findings::{Finder, Finding, GRACE, Severity, Subject};
use super::words::{about, count};
use super::{Health, Kind, SinkStatus};
use crate::archive::MovePhase;
use crate::catch_up::CatchUpActivity;
use crate::dispatch::inspect::backlog::Backlog;
use crate::erase::Erasing;
use crate::model::replay::JobStatus;
use crate::model::units::{DAY_MS, millis};

/// A sink that has delivered nothing for this long, while a hook waited, is making no progress.
const STALLED_MS: u64 = 60_000;

/// A longer pause has probably been forgotten.
pub(super) const LONG_PAUSE_MS: u64 = DAY_MS;

/// The longest regular time between two listings of catch-up.
const LISTING_INTERVAL: Duration = Duration::from_secs(300);

/// A backup is stale after three intervals and this margin, as in the alert rules.
const BACKUP_MARGIN: Duration = Duration::from_secs(300);

/// A move of the archive has stalled after this time without progress, or after a shorter delivery target.
const MOVE_STALL: Duration = Duration::from_secs(300);

/// The monitor has stopped if its last check is this old.
const MONITOR_SILENCE: Duration = Duration::from_secs(120);

pub(super) fn find(health: &Health, finder: &mut Finder<'_>) {
    unknown(health, finder);

    for sink in &health.sinks.sinks {
        of_sink(health, sink, finder);
    }
    for ((source_id, sink_id), backlog) in &health.orphans {
        if let Some(finding) =
            late(health, Subject::Sink(source_id, sink_id), *backlog, None, finder)
        {
            finding.next("Add the sink to its source again, and {apply}.");
        }
    }

    if let Some(seq) = health.committing_after
        && finder.unchanged_for(Kind::CommitsStuck, Subject::Node, seq) >= GRACE
    {
        finder
            .add(Kind::CommitsStuck, Critical, Subject::Node)
            .title("Hooks are waiting for a commit that does not finish");
    }

    copies(health, finder);
    archive_move(health, finder);
    catch_up(health, finder);
    jobs(health, finder);
}

fn unknown(health: &Health, finder: &mut Finder<'_>) {
    let has_stopped = health.memory.checked.is_some_and(|at| at.elapsed() >= MONITOR_SILENCE);
    if has_stopped {
        finder
            .add(Kind::HealthUnknown, Critical, Subject::Part("monitor"))
            .title("The health monitor is not running")
            .detail("Stuck work may be missing from this list.");
    }

    if !health.unknown.is_empty() {
        finder
            .add_escalating(Kind::HealthUnknown, Subject::Node, GRACE)
            .title("A part of the health cannot be measured")
            .detail(health.unknown.join(". "));
    }
}

impl Health {
    /// Makes a finding about a sink dismissible. It counts the waiting hooks until `sinks_late` does.
    pub(super) fn count_waiting(&self, finding: &mut Finding, backlog: Backlog) {
        let is_late = backlog.waited_ms > millis(self.settings.late_after);
        if let hooks @ 1.. = backlog.undelivered() {
            finding.affects(if is_late { 0 } else { hooks }, 0).dismissible(hooks, 0);
        }
    }
}

/// Adds a finding if a backlog is late. Only real hooks make it critical.
fn late<'a>(
    health: &Health,
    subject: Subject<'_>,
    backlog: Backlog,
    paused_at_ms: Option<u64>,
    finder: &'a mut Finder<'_>,
) -> Option<&'a mut Finding> {
    let late_after = health.settings.late_after;
    let hooks = backlog.undelivered();
    if hooks == 0 || backlog.waited_ms <= millis(late_after) {
        return None;
    }

    let is_overdue = backlog.owed_waited_ms > millis(late_after)
        && match paused_at_ms {
            Some(at_ms) => health.now_ms.abs_diff(at_ms) > LONG_PAUSE_MS,
            // After a stop of the node, a pause or a jump of the clock, the backlog gets a moment to drain.
            None => finder.unchanged_for(Kind::SinksLate, subject, 0) >= GRACE.min(late_after),
        };
    let finding = finder
        .add(Kind::SinksLate, Severity::critical_if(is_overdue), subject)
        .detail(format!("{hooks} waiting, the oldest for {}", about(backlog.waited_ms)))
        .affects(hooks, if is_overdue { backlog.owed() } else { 0 })
        .dismissible(hooks, 0);
    Some(finding)
}

fn of_sink(health: &Health, sink: &SinkStatus, finder: &mut Finder<'_>) {
    let subject = Subject::Sink(&sink.source_id, &sink.sink_id);
    let backlog = sink.backlog.unwrap_or_default();
    let is_paused = sink.paused_at_ms.is_some();

    if health.lacks_sinks && !sink.is_disabled {
        finder.add(Kind::SinksUnknown, Warning, subject);
    }
    if let Some(finding) = late(health, subject, backlog, sink.paused_at_ms, finder) {
        sink.explain_waiting(finding, health.now_ms);
        return;
    }

    let last_success_ms = sink.health.as_ref().and_then(|attempts| attempts.last_success_ms);
    let has_progress = last_success_ms.is_some_and(|at| health.now_ms.abs_diff(at) < STALLED_MS);
    // A consumer may work on a leased message for a long time.
    let is_waiting = backlog.rows > sink.queue().map_or(0, |queue| queue.leases);
    let is_explained = is_paused || sink.is_failing() || sink.is_unpolled();
    if is_waiting && backlog.waited_ms >= STALLED_MS && !has_progress && !is_explained {
        let finding = finder.add(Kind::SinksStalled, Warning, subject);
        health.count_waiting(finding.detail(format!("{} waiting", backlog.undelivered())), backlog);
        sink.explain_waiting(finding, health.now_ms);
    }
}

fn copies(health: &Health, finder: &mut Finder<'_>) {
    let late_after = health.settings.late_after;
    if let Some(archive) = &health.archive
        && let Some((seq, roll)) = archive.oldest_seq.zip(archive.roll)
    {
        let limit = roll + late_after;
        let stuck = finder.unchanged_for(Kind::ArchiveLate, Subject::Node, seq.0);
        let age = Duration::from_millis(health.unarchived_for_ms()).max(stuck);

        // After a release from the quarantine, a restore or a long stop, a hook is old before the Compactor sees it. A healthy
        // Compactor then still waits for its segment to fill.
        let is_late = age > limit
            && (finder.unchanged_for(Kind::ArchiveLate, Subject::Part("old"), 0) > roll
                || stuck > limit);
        if is_late {
            let hooks = count(archive.pending, "hook");
            let age = about(millis(age));
            finder
                .add(Kind::ArchiveLate, Warning, Subject::Node)
                .title("The archive is behind")
                .detail(format!("It lacks {hooks}, the oldest for {age}."));
        }
    }

    let subject = Subject::Part("start");
    if health.suspects_rollback
        && finder.unchanged_for(Kind::RollbackCheckFailing, subject, 0) >= GRACE
    {
        finder.add(Kind::RollbackCheckFailing, Warning, subject)
            .title("The check for a lost or rolled-back volume has not finished")
            .detail("The archive cannot be listed, or lists none of the store's segments. The log has the error.");
    }

    let Some(backup) = health.backup.as_ref().filter(|backup| !backup.is_superseded) else {
        return;
    };
    let age = backup.status.age();
    let title = "The last backup is too old";
    // After a long stop, the first backup needs a moment.
    if backup.is_fresh == Some(false) {
        let finding = finder.add_escalating(Kind::BackupStale, Subject::Node, GRACE);
        finding.title(title).detail("It is older than backup.max_age_ms.");
    } else if age > backup.interval * 3 + BACKUP_MARGIN {
        let finding = finder.add_escalating(Kind::BackupStale, Subject::Node, 3 * GRACE);
        finding.title(title).detail(format!("It is {} old.", about(millis(age))));
    }
}

fn archive_move(health: &Health, finder: &mut Finder<'_>) {
    let archive = health.archive.as_ref().filter(|archive| archive.is_enabled);
    let Some(status) = archive.and_then(|archive| archive.local_move.as_ref()) else { return };
    // A first backup can take long, and one that fails has its own item.
    if status.phase == MovePhase::BackingUp {
        return;
    }

    let subject = Subject::Part("move");
    let waited = finder.unchanged_for(Kind::ArchiveFailing, subject, status.position());
    let has_stalled = waited >= MOVE_STALL.min(health.settings.late_after).max(GRACE);
    if !has_stalled && status.error.is_none() {
        return;
    }

    let finding = finder.add(Kind::ArchiveFailing, Severity::critical_if(has_stalled), subject);
    finding.title("The move of the archive to the bucket is making no progress");
    finding.detail(status.message()).note("Move", "Keep the volume until the move has ended");
    if status.error.is_some() {
        finding.error(status.error.as_ref());
    }
}

fn catch_up(health: &Health, finder: &mut Finder<'_>) {
    for source in
        health.sources.iter().filter(|source| source.polled_webhook.is_some() && !source.is_off)
    {
        let found =
            health.catch_up.binary_search_by(|status| status.source_id.cmp(&source.source_id));
        let status = found.ok().map(|at| &health.catch_up[at]);
        if status.is_some_and(|status| status.state == CatchUpActivity::OtherNode) {
            continue;
        }

        let subject = Subject::Source(&source.source_id);
        let position = status.and_then(|status| status.listed_at).unwrap_or(0);
        let waited = finder.unchanged_for(Kind::CatchUpLate, subject, position);
        if waited > LISTING_INTERVAL + health.settings.late_after {
            finder.add(Kind::CatchUpLate, Warning, subject).detail(format!(
                "No listing of GitHub's deliveries has finished for {}, so missed hooks are not found.",
                about(millis(waited))
            ));
        }
    }
}

fn jobs(health: &Health, finder: &mut Finder<'_>) {
    let late_after = health.settings.late_after;
    // The wall clock covers the time before a restart.
    let since = |at_ms: u64| Duration::from_millis(health.now_ms.saturating_sub(at_ms));

    let tenants = health.erases.iter().map(|(tenant, Erasing { progress, error, .. })| {
        (tenant, format!("of {tenant}"), progress.started_at_ms, progress.stage.as_str(), error)
    });
    // An adopted job began long ago, in another store, so its start counts only once a step has failed.
    let erase_jobs = health.erase_jobs.iter().map(|(id, job)| {
        let started_at_ms = if job.error.is_some() { job.started_at_ms } else { health.now_ms };
        (id, id.clone(), started_at_ms, job.step.as_str(), &job.error)
    });
    for (id, name, started_at_ms, stage, error) in tenants.chain(erase_jobs) {
        let subject = Subject::Part(id);
        let age = finder.unchanged_for(Kind::EraseLate, subject, 0).max(since(started_at_ms));
        if age > late_after {
            let error = error.as_deref().unwrap_or_default();
            finder
                .add(Kind::EraseLate, Warning, subject)
                .title(format!("The erase {name} has not finished after {}", about(millis(age))))
                .detail(format!("It is at the stage {stage}. {error}").trim_end());
        }
    }

    for view in health.replays.iter().filter(|view| view.job.state == JobStatus::Running) {
        let id = view.job.id.to_string();
        let waited =
            finder.unchanged_for(Kind::ReplayStuck, Subject::Part(&id), view.job.counts.scanned);
        if waited > late_after {
            let cause = view
                .waiting
                .as_ref()
                .map(|(wait, error)| error.as_deref().unwrap_or(wait.as_str()));
            finder
                .add(Kind::ReplayStuck, Warning, Subject::Part(&id))
                .title(format!(
                    "Replay job {id} has made no progress for {}",
                    about(millis(waited))
                ))
                .detail(cause.unwrap_or_default());
        }
    }

    if let Some((status, backlog @ 1..)) = &health.lifecycle {
        let waited =
            finder.unchanged_for(Kind::LifecycleLate, Subject::Node, status.cursor.unwrap_or(0));
        if waited.max(status.oldest_ms.map(since).unwrap_or_default()) > late_after {
            finder
                .add(Kind::LifecycleLate, Warning, Subject::Node)
                .title(format!("Lifecycle events are behind by {}", count(*backlog, "change")))
                .detail(status.error.clone().unwrap_or_default());
        }
    }

    if let Some(intake) = health.intake.as_ref().filter(|intake| {
        (intake.stuck > 0 && intake.only_local_since_ms.is_none()) || intake.read_lag > late_after
    }) {
        finder
            .add(Kind::IntakeStuck, Warning, Subject::Node)
            .title("Hooks are in only one of the store and the intake log")
            .detail(intake.error.clone().unwrap_or_default().text);
    }
}
