//! The rules that recognize a known symptom, and add its cause and remedy to the list. They often report it before a hook is
//! affected, but a refusal, a delay or a loss is found without them.

use std::collections::BTreeSet;
use std::time::Duration;

use super::dependencies::Dependency;
use super::findings::Severity::{Critical, Warning};
use super::findings::{Finder, Severity, Subject};
use super::kinds::{BUCKET, LOG};
use super::words::{about, count, singular_or, size};
use super::workers::{add_destination, shortened_error};
use super::{Health, Kind, ReadyStatus};
use crate::catch_up::CatchUpActivity;
use crate::last_error::{ErrorCause, LastError};
use crate::model::failure::FailureClass;
use crate::model::input::format_instant;
use crate::model::replay::{JobKind, JobStatus};
use crate::model::source::UsedDestination;
use crate::model::units::millis;
use crate::store::uptime::FailedCheck;
use crate::supervision::ChildState;

pub(super) const SOURCE_MISSING: &str =
    "the configuration lacks this source, so its URL returns 404";

/// Disk space is low below one part in this many.
const LOW_DISK_PARTS: u64 = 10;

/// A restart needs attention for this long.
const RECENT_RESTART: Duration = Duration::from_secs(3_600);

/// A loss of writes needs attention for this long.
const RECENT_LOSS: Duration = Duration::from_secs(24 * 3_600);

/// Long enough for several attempts to verify a backup.
const VERIFY_GRACE: Duration = Duration::from_secs(3_600);

/// A shorter outage of the object store is only a warning.
const BUCKET_GRACE: Duration = Duration::from_secs(300);

const PEER_IS_READY: &str = "the load balancer must use that peer";

pub(super) fn find(health: &Health, finder: &mut Finder<'_>) {
    for rule in [
        readiness,
        clock,
        node,
        store,
        lost_writes,
        sources,
        sinks,
        only_local,
        object_stores,
        copies,
        paused_jobs,
    ] {
        rule(health, finder);
    }
    super::notify::find(health, finder);
    super::public_url::find(health, finder);
}

fn readiness(health: &Health, finder: &mut Finder<'_>) {
    let Some(ready) = &health.ready else { return };

    let not_current = FailedCheck { check: "backup", reason: "not_current" };
    let is_superseded = ready.failures().any(|failure| failure == not_current);
    if is_superseded {
        let advice = health.backup.as_ref().and_then(|backup| backup.advice.clone());
        finder
            .add(Kind::StoreNotCurrent, Critical, Subject::Node)
            .title("This store is not current")
            .detail(advice.or_else(|| ready.advice.clone()).unwrap_or_default());
    }

    let failures = ready
        .failures()
        .map(|FailedCheck { check, reason }| format!("{check}: {}", reason.replace('_', " ")));
    let mut parts: Vec<_> = failures.collect();
    let is_ready = ready.status() == ReadyStatus::Ready;
    let is_rejecting = !is_ready || !ready.accepts_hooks();
    if !is_rejecting && ready.has_stopped_attempts {
        let detail = "it waits for its running deliveries, and accepts hooks for the next start";
        finder
            .add(Kind::NotReady, Severity::Warning, Subject::Node)
            .title("The node is stopping")
            .detail(detail.to_owned())
            .next("Wait for the node to exit, and start it again.");
    }

    if is_rejecting && !(is_superseded && parts.len() == 1) {
        if !is_ready {
            parts.insert(0, if ready.is_stopping { "draining" } else { "unavailable" }.to_owned());
        }
        parts.extend(
            health
                .intake
                .iter()
                .filter_map(|intake| Some(intake.error.clone()?.text))
                .chain(ready.advice.clone()),
        );
        let mitigation = reason_not_critical(health);
        parts.extend(mitigation.map(str::to_owned));

        let finding =
            finder.add(Kind::NotReady, Severity::critical_if(mitigation.is_none()), Subject::Node);
        let error = health.intake.as_ref().and_then(|intake| intake.error.as_ref());
        let reason = ready.cause().map(error_of_check);
        finding.about(ready.dependency());
        if finding.dependency == Dependency::Disk {
            finding.error(reason.as_ref()).next(health.disk_step());
        } else if finding.dependency == Dependency::Log && error.is_some() {
            finding.error(error).next(log_step(health));
        }

        finding
            .title(if ready.is_stopping {
                "The node is stopping"
            } else if mitigation == Some(PEER_IS_READY) {
                "The node is not accepting hooks, but a peer is ready"
            } else {
                "The node is not accepting hooks"
            })
            .detail(parts.join("; "));
    }
}

fn error_of_check(failed: FailedCheck) -> LastError {
    let is_full = failed.reason == FailureClass::NoSpace.as_str();
    let cause = if is_full { ErrorCause::NoSpace } else { ErrorCause::Other };
    LastError { text: failed.reason.replace('_', " "), cause }
}

/// Returns the reason that an unready node is not critical.
fn reason_not_critical(health: &Health) -> Option<&'static str> {
    let fleet = health.fleet.as_ref()?;
    let uptime = health.memory.uptime.as_ref();
    let evidence =
        fleet.evidence(health.now_ms, |time| uptime.is_none_or(|uptime| uptime.has_run_for(time)));
    if fleet.is_peer_ready() && evidence.is_recent() {
        return Some(PEER_IS_READY);
    }
    evidence.is_starting.then_some("the node has just started, and is looking for a ready peer")
}

pub(super) const fn log_step(health: &Health) -> &'static str {
    if health.settings.places.log.is_some() { BUCKET } else { LOG }
}

fn clock(health: &Health, finder: &mut Finder<'_>) {
    let Some(known_ms) = health.clock_doubt_ms else { return };
    finder.add(Kind::ClockAhead, Warning, Subject::Node)
        .title("The clock is far ahead of the store")
        .detail(format!(
            "It shows {}, and the store's latest time is {}. Nothing expires by that difference, and erases wait.",
            format_instant(health.now_ms),
            format_instant(known_ms)
        ))
        .dismissible(1, health.now_ms);
}

fn node(health: &Health, finder: &mut Finder<'_>) {
    // The item of an actor already reports its panic.
    let mut panicked_at = health.reports.panics.last_at;
    for child in &health.tree {
        let id = &*child.id;
        let age = child.since.elapsed();
        let finding = if child.state == ChildState::Down {
            finder.add(Kind::ActorDown, Critical, Subject::Part(id)).title(format!("{id} is down"))
        } else if child.last_failure.is_some() && age < RECENT_RESTART {
            let title = format!("{id} restarted {} ago", about(millis(age)));
            finder.add(Kind::ActorRestarted, Warning, Subject::Part(id)).title(title)
        } else {
            continue;
        };
        finding.detail(child.last_failure.clone().unwrap_or_default());
        panicked_at = None;
    }
    if let Some(age) = panicked_at.map(|at| at.elapsed()).filter(|age| *age < RECENT_RESTART) {
        finder
            .add(Kind::ActorRestarted, Warning, Subject::Node)
            .title(format!("A task panicked {} ago", about(millis(age))))
            .detail("The log has the cause, after \"a thread panicked\".");
    }

    if health.reports.has_reload_failed {
        finder
            .add(Kind::ReloadFailed, Warning, Subject::Node)
            .title("The last reload failed")
            .detail("The previous configuration is still active.");
    }

    for address in &health.reports.unused_sockets {
        finder
            .add(Kind::SocketUnused, Warning, Subject::Part(address))
            .title(format!("No listener serves the inherited socket {address}"))
            .detail("Its clients get no response.")
            .dismissible(1, 0);
    }

    if let Some(error) = &health.check_in_error {
        let finding = finder.add(Kind::CheckInFailing, Warning, Subject::Node);
        finding.title("Large bodies cannot be written to the claim stores").error(Some(error));
    }
}

fn store(health: &Health, finder: &mut Finder<'_>) {
    if let Some(disk) =
        health.disk.filter(|disk| disk.free_bytes < disk.total_bytes / LOW_DISK_PARTS)
    {
        let detail = format!("{} of {} is free.", size(disk.free_bytes), size(disk.total_bytes));
        finder.add(Kind::DiskLow, Warning, Subject::Node).title("Disk space is low").detail(detail);
    }

    // A new round starts without findings, so those of the last round count until it ends.
    let scrubbed = health.scrub.findings.iter().map(|finding| &finding.file);
    let mut files = scrubbed.chain(health.backup.iter().flat_map(|backup| &backup.corrupt_files));
    let cause = files.find(|file| !file.is_empty()).or(health.corruption.as_ref());
    let has_findings = !health.scrub.findings.is_empty()
        || health.scrub.last.is_some_and(|round| round.findings > 0);
    if cause.is_some() || has_findings {
        let remedy = match &health.backup {
            None => "Salvage the store.",
            Some(backup) if backup.is_damaged => {
                "The last backup has it too. Salvage the store, and drain a backup that is not `damaged` in `ankusa ctl backup list`."
            }
            Some(_) => {
                "If `ankusa ctl backup now` and `ankusa ctl backup verify` succeed, restore that backup. Otherwise salvage the store."
            }
        };
        let cause = cause.map_or("see `ankusa ctl scrub`", String::as_str);
        finder
            .add(Kind::StoreCorrupt, Critical, Subject::Node)
            .title("The store has a corrupt file")
            .detail(format!("Reads of its rows fail ({cause})."))
            .next(remedy);
    }

    if health.intake.as_ref().is_some_and(|intake| intake.is_retention_at_risk) {
        finder
            .add(Kind::IntakeRetention, Critical, Subject::Node)
            .title("The intake log is deleting records that the last backup needs");
    }
    if health.intake.as_ref().is_some_and(|intake| intake.is_trim_failing) {
        finder
            .add(Kind::IntakeTrimFailing, Warning, Subject::Node)
            .title("The intake log cannot be trimmed")
            .detail("It keeps growing, and erased hooks stay in it. The node's log has the error.");
    }
}

fn lost_writes(health: &Health, finder: &mut Finder<'_>) {
    let lost = health.lost_writes;
    let Some(age) = lost.last_at.map(|at| at.elapsed()).filter(|age| *age < RECENT_LOSS) else {
        return;
    };
    finder
        .add(Kind::DiskLostWrites, Warning, Subject::Node)
        .title("The disk has lost writes")
        .detail(format!(
            "This has happened {}, last {} ago. The writes were not yet synced, so they held no acknowledged hook. The node has \
             recovered, but the deliveries of that moment can run twice. `ankusa ctl deliveries` shows any cancelled attempt \
             that still waits for its retry.",
            count(lost.count, "time"),
            about(millis(age))
        ));
}

fn sources(health: &Health, finder: &mut Finder<'_>) {
    for (id, reason) in &health.unreadable_sources {
        let finding = finder.add(Kind::SourceUnreadable, Critical, Subject::Source(id));
        finding.detail(format!("Its hooks get 503: {reason}"));
    }

    if health.is_source_store_down {
        finder
            .add(Kind::SourceStoreDown, Warning, Subject::Node)
            .title("The shared sources cannot be read from Redis")
            .detail(
                "This node keeps its last copy. A source that was created since then gets 404.",
            );
    }

    for (id, error) in &health.key_failures {
        let finding = finder.add(Kind::KeysFailing, Warning, Subject::Source(id));
        finding.detail(format!("Hooks that need a new key get 503: {error}"));
    }

    let waiting = health.orphans.iter().filter(|(_, backlog)| backlog.owed() > 0);
    for id in waiting.map(|((id, _), _)| id).collect::<BTreeSet<_>>() {
        if let Some(step) = source_missing(health, id) {
            finder
                .add(Kind::SourceMisconfigured, Critical, Subject::Source(id))
                .detail(format!("Deliveries are pending, but {SOURCE_MISSING}."))
                .next(step)
                .dismissible(1, 0);
        }
    }

    for source in health.sources.iter().filter(|source| !source.is_off) {
        let subject = Subject::Source(&source.source_id);
        if let Some(UsedDestination { name, problem: Some(problem) }) = &source.missing_destination
        {
            finder
                .add(Kind::SourceMisconfigured, Critical, subject)
                .about(Dependency::Config)
                .detail(format!("Hooks are accepted, but their deliveries wait: {problem}"))
                .next(add_destination(name));
        } else if let Some(conflict) = &source.conflict {
            let finding = finder.add(Kind::SourceMisconfigured, Critical, subject);
            finding.detail(format!(
                "Some hooks get 503, or do not reach their sinks as intended: {conflict}"
            ));
        }
        if let Some((polled, other)) = &source.tally.other_webhook
            && source.polled_webhook.as_ref() == Some(polled)
        {
            finder.add(Kind::CatchUpOtherWebhook, Warning, subject)
                .detail(format!(
                    "Catch-up polls {polled}, but hooks come from {other}, whose missed hooks are never found."
                ))
                .dismissible(*other, !*other);
        }
    }

    for status in &health.catch_up {
        let Some(error) = &status.error else { continue };
        let is_denied = status.state == CatchUpActivity::Denied;
        let (kind, severity) = if is_denied {
            (Kind::CatchUpDenied, Critical)
        } else {
            (Kind::CatchUpFailing, Warning)
        };
        finder.add(kind, severity, Subject::Source(&status.source_id)).detail(error);
    }
}

/// A failing sink is only a warning: a worker may be restarting. It is critical once its hooks are late, dead or refused.
fn sinks(health: &Health, finder: &mut Finder<'_>) {
    for sink in health.sinks.sinks.iter().filter(|sink| !sink.is_disabled) {
        let subject = Subject::Sink(&sink.source_id, &sink.sink_id);
        let backlog = sink.backlog.unwrap_or_default();
        if sink.paused_at_ms.is_some() {
            let finding = finder.add(Kind::SinksPaused, Warning, subject);
            sink.explain_pause(finding);
            health.count_waiting(finding, backlog);
            finding.extent = None;
        } else if sink.is_unpolled() {
            health.count_waiting(finder.add(Kind::SinksUnpolled, Warning, subject), backlog);
        } else if sink.is_failing() {
            let error = sink.current_error().map(|error| LastError::other(shortened_error(error)));
            let finding = finder.add(Kind::SinksFailing, Warning, subject).error(error.as_ref());
            health.count_waiting(finding, backlog);
            sink.explain_waiting(finding, health.now_ms);
        }
    }

    super::sinks::dropped_replies(&health.sinks, finder);

    for (id, sink) in health.lifecycle.iter().flat_map(|(status, _)| &status.sinks) {
        if sink.dropped > 0 && sink.consecutive_failures > 0 {
            finder
                .add(Kind::LifecycleDropped, Warning, Subject::Part(id))
                .title(format!("Lifecycle sink {id} dropped {}", count(sink.dropped, "event")))
                .detail(sink.last_error.clone().unwrap_or_default());
        }
    }
}

/// Returns the next step if the configuration lacks the source of stored deliveries, as after a restore with an old copy of it.
pub(super) fn source_missing(health: &Health, id: &str) -> Option<String> {
    // Only a source of the API has a dot in its id. Backups contain it, and its deletion asks for dead letters.
    let is_of_api = id.contains('.');
    let is_missing = !(is_of_api && health.has_source_store) && health.source(id).is_none();
    let remedy = if is_of_api { "Add source_store, restart" } else { "Add the source, reload" };
    is_missing
        .then(|| format!("{remedy}, and run `ankusa ctl resend --outcome dead --source {id}`."))
}

fn only_local(health: &Health, finder: &mut Finder<'_>) {
    let Some(intake) = &health.intake else { return };
    let since_ms = intake.only_local_since_ms;
    let backup = health.backup.as_ref();
    let title = match since_ms.map(format_instant) {
        Some(since) => format!("Hooks since {since} may be only on this host"),
        None if intake.is_bypassed => "New hooks will be only on this host".to_owned(),
        None => return,
    };
    let cause = intake.error.as_ref().or(backup.and_then(|backup| backup.error.as_ref()));

    // The wall clock covers the time before a restart, once this process has failed too.
    let since_ms = cause.and(since_ms);
    let age =
        Duration::from_millis(since_ms.map_or(0, |at_ms| health.now_ms.saturating_sub(at_ms)));
    let age = backup.map_or(age, |backup| age.min(backup.status.age()));
    let grace = if age < BUCKET_GRACE { BUCKET_GRACE } else { Duration::ZERO };

    let finding = finder.add_escalating(Kind::HooksOnlyLocal, Subject::Node, grace).title(title);
    if backup.is_some_and(|backup| backup.is_superseded) {
        finding
            .about(Kind::StoreNotCurrent.dependency())
            .next(Kind::StoreNotCurrent.next_step())
            .detail("The store that has replaced this one lacks them.");
    } else if intake.error.is_some() {
        let step = format!("{} {}", log_step(health), finding.step());
        finding.error(cause).next(step);
    } else if cause.is_some() {
        finding.about(Dependency::Backups).error(cause);
    }
}

fn object_stores(health: &Health, finder: &mut Finder<'_>) {
    for (purposes, fault) in &health.reports.object_store_faults {
        let first_purpose = purposes.split(',').next().unwrap_or_default();
        finder
            .add_escalating(Kind::ObjectStoreFaulty, Subject::Part(first_purpose), BUCKET_GRACE)
            .title(format!("The object store for {purposes} returns wrong responses"))
            .error(Some(&LastError::other(fault)));
    }
}

fn copies(health: &Health, finder: &mut Finder<'_>) {
    if let Some(archive) = health.archive.as_ref().filter(|archive| archive.status.failures > 0) {
        finder
            .add_escalating(Kind::ArchiveFailing, Subject::Node, BUCKET_GRACE)
            .title("The archive is failing")
            .error(archive.error.as_ref());
    }
    if let Some(restore) = health.restore.as_ref().filter(|restore| restore.is_archive_pending) {
        let finding = finder.add(Kind::RestoreIncomplete, Warning, Subject::Node);
        finding.title("A restore has not read the archive yet").detail(&restore.advice);
    }

    let Some(backup) = &health.backup else { return };
    if backup.status.failures > 0 && !backup.is_superseded {
        finder
            .add_escalating(Kind::BackupFailing, Subject::Node, BUCKET_GRACE)
            .title("Backups are failing")
            .error(backup.error.as_ref());
    }
    if let diverged @ 1.. = backup.diverged {
        let subject = singular_or(diverged, "It", "They");
        finder
            .add(Kind::BackupsDiverged, Warning, Subject::Node)
            .title(count(diverged, "diverged backup"))
            .detail(format!("{subject} may hold hooks that this store never had."));
    }

    for (target, error) in backup.verification_errors(true) {
        finder
            .add_escalating(Kind::BackupUnverified, Subject::Part(target), VERIFY_GRACE)
            .title(format!("The {target} backup cannot be read for its verification"))
            .detail(error);
    }
    for (target, error) in backup.verification_errors(false) {
        let finding = finder.add(Kind::BackupCorrupt, Critical, Subject::Part(target));
        finding.title(format!("The {target} backup failed verification")).detail(error);
    }

    if let Some(newest) = backup.bad_signatures.last() {
        let backups = backup.bad_signatures.len() as u64;
        finder
            .add(Kind::BackupKeyMissing, Critical, Subject::Node)
            .title(format!("No signing key verifies {}", count(backups, "earlier backup")))
            .detail(
                "Copy the new key off this host, because the old key cannot restore new backups.",
            )
            .dismissible(backups, newest.at_ms());
    }
    if !backup.denials.is_empty() {
        finder
            .add(Kind::BackupAccessDenied, Warning, Subject::Node)
            .title("The bucket's policy weakens the backups")
            .detail(backup.denials.join("; "))
            .dismissible(backup.denials.len() as u64, 0);
    }

    if let Some(error) = &backup.rollback_check_error {
        let finding = finder.add(Kind::RollbackCheckFailing, Warning, Subject::Node);
        finding.title("The check for a rollback of the volume is failing").error(Some(error));
    }
    if backup.awaits_erase_markers {
        finder.add(Kind::RestoreWaiting, Warning, Subject::Node)
            .title("The search of the archive is waiting for the erase markers")
            .detail(
                "Hooks that this store lacks are not queued until the markers are read and applied.",
            );
    }
}

/// Jobs that wait for an operator.
fn paused_jobs(health: &Health, finder: &mut Finder<'_>) {
    for job in
        health.replays.iter().map(|view| &view.job).filter(|job| job.state == JobStatus::Paused)
    {
        let finding = finder.add(Kind::ReplayPaused, Warning, Subject::Part(&job.id.to_string()));
        finding.title("A replay job is paused").detail(job.error.clone().unwrap_or_default());
        if job.kind == JobKind::Quarantine {
            finding.view = "quarantine";
        }
    }
}
