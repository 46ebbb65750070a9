//! Counts sent hooks as the parent module does, with two nodes of `ankusa init --store --peers` behind the manual's HAProxy.
//!
//! Each [`Failure`] has its own [`Site`], and lasts until the drill has observed its effect. No operator intervenes.

mod failures;
mod rescue_time;
mod site;

use std::collections::BTreeSet;
use std::time::Instant;

use futures_util::{StreamExt, TryStreamExt, stream};
use hyper::StatusCode;
use tokio::time::sleep;

use self::failures::{CASES, Failure};
use self::site::{Site, until};
use super::provider::Sent;
use super::{MARGIN, Outcome, REPEATS};
use crate::harness::drill::{
    CannotInject, Ci, Drill, DrillOptions, Form, Needs, Report, report_skip,
};
use crate::harness::scratch::Scratch;
use crate::harness::seaweedfs::SeaweedFs;
use crate::harness::stage::on_a_runtime;

pub(crate) const DRILL: Drill = Drill {
    name: "sent_hooks_peers",
    what: "a host, a disk, a rollout or the bucket fails under two nodes of `init --store --peers` behind HAProxy, while a provider never retries and no operator intervenes: every sent hook is handled",
    cycles_are: "cases, beginning with the failures of a host (default: all). --rows measures the rescue of that many hooks instead",
    needs: Needs::S3Server,
    ci: Some(Ci { form: Form::cycles(8), budget_s: 120 }),
    canaries: &[],
    canary_form: Form::DEFAULT,
    run,
};

/// HAProxy abandons a slow node, so the nodes of the concurrent cases must leave two cores partly idle.
const CONCURRENT_CASES: usize = 4;

fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    on_a_runtime(async {
        let scratch =
            if options.rows.is_some() { Scratch::on_disk() } else { Scratch::in_memory() };
        let (scratch, began) = (scratch?, Instant::now());
        let s3 = SeaweedFs::start_without_signatures(&scratch.path().join("s3")).await?;
        let mut report = match options.rows {
            Some(hooks) => rescue_time::measure(hooks, &scratch, &s3, options).await?,
            None => run_cases(&scratch, &s3, options).await?,
        };
        drop(s3);
        report.elapsed_ms = began.elapsed().as_millis();
        scratch.keep_evidence(options, &mut report);
        Ok(report)
    })
}

async fn run_cases(
    scratch: &Scratch,
    s3: &SeaweedFs,
    options: &DrillOptions,
) -> Result<Report, CannotInject> {
    let mut report = Report::new(DRILL.name, options.seed);
    let mut cases = Vec::new();
    for (_, (name, failure)) in (0..options.cycles.unwrap_or(u64::MAX)).zip(CASES) {
        match failure.needs_tiny_disks().then(|| Needs::UserNamespace.missing()).flatten() {
            Some(reason) => {
                report_skip("user-namespaces", format_args!("{name} of {}: {reason}", DRILL.name));
                report.count(name, format!("skipped: {reason}"));
            }
            None => cases.push((name, failure)),
        }
    }
    let attempt = async |(name, failure): (&'static str, Failure), repeats: usize| {
        let (prefix, tiny) = (format!("{name}-{repeats}"), failure.needs_tiny_disks());
        let mut site = Site::start(&prefix, tiny, scratch, s3, options).await?;
        let unmet = endure(&mut site, failure).await.err();
        Ok::<_, CannotInject>(((name, failure), score(site, name, failure, unmet).await))
    };
    let attempts = stream::iter(cases).map(|case| attempt(case, 0));
    let outcomes: Vec<_> = attempts.buffer_unordered(CONCURRENT_CASES).try_collect().await?;
    for (case, mut outcome) in outcomes {
        let mut reasons = Vec::new();
        while outcome.was_only_slow && reasons.len() < REPEATS {
            reasons.push(outcome.report.violations.join("; "));
            (_, outcome) = attempt(case, reasons.len()).await?;
            outcome.report.count("repeated_after", reasons.clone());
        }
        outcome.add_to(&mut report, case.0);
    }
    Ok(report)
}

/// Returns an error if the failure or the recovery is not observed.
async fn endure(site: &mut Site, failure: Failure) -> Result<(), CannotInject> {
    let observed = failure.inject(site).await;
    site.handler.heal();
    sleep(MARGIN).await;
    site.provider.stop().await;
    observed.and(site.await_handler(|hook| failure.spares(hook)).await)?;
    // A node that has returned delivers its backlog again, and those duplicates count.
    for host in [&site.victim, &site.other] {
        let is_empty = async || !host.is_running() || host.backlog().await == Some(0);
        until("the running nodes empty their queues", is_empty).await?;
    }
    Ok(())
}

async fn score(
    mut site: Site,
    name: &str,
    failure: Failure,
    unmet: Option<CannotInject>,
) -> Outcome {
    site.provider.stop().await;
    let (sent, mut report) = (site.provider.sent(), site.report);
    let times = |hook: &Sent| site.handler.times(hook.number);
    let (quarantined, due): (Vec<_>, Vec<_>) = sent.iter().partition(|hook| {
        matches!(failure, Failure::WrongSecret) && hook.status == Some(StatusCode::ACCEPTED)
    });
    due.iter().for_each(|hook| hook.count_in(&mut report));
    let missing = Vec::from_iter(due.into_iter().filter(|hook| times(hook) == 0));
    report.count("sent", sent.len());
    report.count("not_acked", report.refused + report.unknown);
    report.count("missing", missing.len());
    report.count("duplicates", sent.iter().map(|hook| times(hook).saturating_sub(1)).sum::<u64>());
    report.count("ack_max_ms", site.provider.timings.since(site.began).percentile_ms(100));
    if !quarantined.is_empty() {
        report.count("quarantined", quarantined.len());
    }
    if !missing.is_empty() {
        let statuses = BTreeSet::from_iter(missing.iter().map(|hook| hook.status));
        let count = missing.len();
        report.violated_by(format!("{name}: {count} sent hooks are missing, after {statuses:?}"));
    }
    if let Some(unmet) = unmet {
        report.violated_by(format!("{name}: {unmet}"));
    }
    // A busy machine is a second failure: the other node times out too, or the log does just before a volume is lost.
    // That can explain any violation, except for a missing hook whose ack covers this failure.
    let was_only_slow =
        report.violations_total > 0 && !missing.iter().any(|hook| failure.spares(hook));
    Outcome { report, was_only_slow }
}
