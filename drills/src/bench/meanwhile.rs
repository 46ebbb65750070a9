//! A steady load of hooks, which shows how a long operation affects the acks.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use super::BenchOptions;
use super::clients::{self, Answers, Pace, Plan};
use super::histogram::Histogram;
use super::requests::Requests;
use crate::harness::drill::CannotInject;

pub(super) const CONNECTIONS: usize = 64;
pub(super) const ACKS_PER_SECOND: f64 = 1_000.0;

/// The duration of the load without the operation, in seconds.
pub(super) const SECONDS: u64 = 5;

/// The load is measured in slices of this length until the operation has ended.
const SLICE: Duration = Duration::from_secs(1);

pub(super) async fn paced_load(
    port: u16,
    requests: &Rc<Requests>,
    options: &BenchOptions,
    measured: Duration,
) -> Result<Answers<()>, CannotInject> {
    let connections = options.connections.unwrap_or(CONNECTIONS).max(1);
    let pace = Pace::PerSecond(ACKS_PER_SECOND);
    let plan = Plan { port, connections, pace, warm_up: Duration::ZERO, measured };
    clients::drive(plan, requests, || Ok(Duration::ZERO), async || Ok(())).await
}

/// The duration of an operation, and the acks meanwhile.
pub(super) struct Measured {
    pub(super) seconds: f64,
    pub(super) during: Histogram,
    pub(super) refused: u64,
}

/// Repeats slices of the load until the operation has ended.
pub(super) async fn under_load(
    operation: impl Future<Output = Result<Duration, CannotInject>>,
    load: impl AsyncFn(Duration) -> Result<Answers<()>, CannotInject>,
) -> Result<Measured, CannotInject> {
    let has_ended = Cell::new(false);
    let (mut during, mut refused) = (Histogram::default(), 0);
    let operating = async {
        let took = operation.await;
        has_ended.set(true);
        took
    };
    let (took, loaded) = tokio::join!(operating, async {
        while !has_ended.get() {
            let answers = load(SLICE).await?;
            during.add(&answers.latency);
            refused += answers.refused;
        }
        Ok::<_, CannotInject>(())
    });
    Ok(Measured { seconds: loaded.and(took)?.as_secs_f64(), during, refused })
}
