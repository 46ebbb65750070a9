//! Measures the rescue of a large backlog, and the rescuer's ack latency before and during that rescue.

use std::ops::Range;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use hyper::StatusCode;
use serde_json::json;
use tokio::time::sleep;

use super::super::POLL_INTERVAL;
use super::super::provider::{FIRST_OF_BULK, Provider, post};
use super::site::{DELIVERY_TARGET, Site};
use crate::harness::drill::{CannotInject, DrillOptions, OrCannot, Report};
use crate::harness::http::Connection;
use crate::harness::scratch::Scratch;
use crate::harness::seaweedfs::SeaweedFs;
use crate::harness::stage::AGAIN_WITHIN;
use crate::harness::timings::millis;

/// The time between two hooks to the rescuer.
const SPACING: Duration = Duration::from_millis(20);

/// The time for which the usual latency is measured.
const BASELINE: Duration = Duration::from_secs(20);

/// The number of connections that send the backlog.
const CONNECTIONS: usize = 256;

/// The longest wait for the next hook of the backlog.
const PATIENCE: Duration = Duration::from_secs(600);

pub(super) async fn measure(
    hooks: u64,
    scratch: &Scratch,
    s3: &SeaweedFs,
    options: &DrillOptions,
) -> Result<Report, CannotInject> {
    let mut site = Site::start("rescue", false, scratch, s3, options).await?;
    site.provider.stop().await;
    // These hooks bypass HAProxy, whose retries would count as the rescuer's latency.
    let mut provider = Provider::start(site.other.setup()?.http_port(), &site.secret, SPACING);
    let began = Instant::now();
    sleep(BASELINE).await;
    let before = provider.timings.since(began);

    let numbers = FIRST_OF_BULK..FIRST_OF_BULK + hooks;
    site.handler.fail(numbers.clone());
    try_join_all((0..CONNECTIONS).map(|share| fill(&site, numbers.clone(), share))).await?;
    site.victim.await_protection().await?;
    site.other.await_protection().await?;
    site.report.count("backlog", site.victim.backlog().await);
    let lost = Instant::now();
    site.victim.remove()?;
    site.handler.heal();

    let silence = options.lasting.unwrap_or(DELIVERY_TARGET) / 3;
    let (mut waiting, mut progressed) = (numbers.clone().peekable(), lost + silence);
    while waiting.peek().is_some() && progressed.elapsed() < PATIENCE {
        sleep(POLL_INTERVAL).await;
        while waiting.next_if(|number| site.handler.times(*number) > 0).is_some() {
            progressed = Instant::now();
        }
    }
    let mut report = site.report;
    report.count("silence_ms", millis(silence));
    report.count("rescued_after_ms", millis(lost.elapsed()));
    provider.stop().await;
    for (name, acks) in [("before", before), ("during", provider.timings.since(lost + silence))] {
        let [p50, p99, max] = [50, 99, 100].map(|percent| acks.percentile_ms(percent));
        let failed = acks.refused + acks.closed + acks.left_waiting;
        report.count(format!("acks_{name}"), json!({"count": acks.acked(), "failed": failed, "p50_ms": p50, "p99_ms": p99, "max_ms": max}));
    }
    provider.sent().iter().for_each(|hook| hook.count_in(&mut report));
    let times = numbers.map(|number| site.handler.times(number));
    report.count("duplicates", times.clone().map(|it| it.saturating_sub(1)).sum::<u64>());
    match times.filter(|it| *it == 0).count() {
        0 => {}
        missing => report.violated_by(format!("{missing} hooks were not rescued")),
    }
    Ok(report)
}

/// Sends one connection's share of the backlog to the victim, and repeats a hook that the node sheds.
async fn fill(site: &Site, numbers: Range<u64>, share: usize) -> Result<(), CannotInject> {
    let step = "send the backlog";
    let mut connection =
        Connection::to_port(site.victim.setup()?.http_port()).await.or_cannot(step)?;
    for number in numbers.skip(share).step_by(CONNECTIONS) {
        let began = Instant::now();
        loop {
            match post(&mut connection, &site.secret, number).await.or_cannot(step)?.0.status {
                StatusCode::CREATED => break,
                StatusCode::SERVICE_UNAVAILABLE if began.elapsed() < AGAIN_WITHIN => {
                    sleep(POLL_INTERVAL).await
                }
                status => return Err(status).or_cannot(step),
            }
        }
    }
    Ok(())
}
