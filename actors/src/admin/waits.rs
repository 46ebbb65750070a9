//! Says in one sentence why a delivery waits, for how long, and which key or command changes that.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::Admin;
use crate::api::ApiError;
use crate::api::deliveries::ExplainedDelivery;
use crate::dispatch::Pauses;
use crate::dispatch::hold::{Hold, Wait};
use crate::dispatch::inspect::waits::PendingDelivery;
use crate::health::{about, exactly};
use crate::model::gcra::Gcra;
use crate::model::ids::{HookId, Seq};
use crate::model::sink_policy::SinkPolicy;
use crate::model::units::millis;

/// Dispatch counts as unavailable if it takes longer to respond.
const DISPATCH_TIMEOUT: Duration = Duration::from_secs(2);

/// The facts of a sentence.
struct WaitFacts {
    hold: Hold,
    hook: HookId,
    /// The time until the end of the wait, if it is known.
    left_ms: Option<u64>,
    /// The end of the delay that the row was given.
    delay_end_ms: Option<u64>,
    source_id: String,
    /// `None` if the sink is removed.
    sink_id: Option<String>,
    /// The sink's destination, if that is paused.
    paused_destination: Option<String>,
    /// The settings of the sink.
    policy: SinkPolicy,
    /// The hook at the head of the lane, for [`Hold::Lane`].
    head: Option<HookId>,
}

impl Admin {
    /// Lists the unfinished and dead deliveries of a local hook, with the reasons for their waits.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn deliveries_of(&self, seq: Seq) -> Result<Vec<ExplainedDelivery>, ApiError> {
        let mut explained = Vec::new();
        for mut entry in self.delivery_entries(seq).await? {
            let facts = match entry.pending.take() {
                Some(pending) => self.wait_facts(pending).await?,
                None => None,
            };
            let left_ms = facts.as_ref().and_then(|facts| facts.left_ms);
            explained.push(ExplainedDelivery {
                entry,
                wait: facts.as_ref().map(WaitFacts::sentence),
                wait_until: left_ms.map(|ms| self.clock.now_ms().saturating_add(ms)),
            });
        }
        Ok(explained)
    }

    async fn wait_facts(&self, pending: PendingDelivery) -> Result<Option<WaitFacts>, ApiError> {
        let store = &self.store;
        let sources = self.sources.table().now();
        let pauses = Pauses::read(store).await?;
        let stored = pending.stored_hold(&sources, &pauses, self.steady.now_ms());
        let Some(Wait { hold, until }) = self.wait_of(&pending, stored).await else {
            return Ok(None);
        };

        let sink = pending.sink(&sources);
        // These holds end with the worker's next response. Their time only limits the wait of the sink's next hook.
        let ends_with_response =
            matches!(hold, Hold::BacklogSpacing | Hold::Overload | Hold::ArrivalGap);
        let until = until.filter(|_| !ends_with_response);
        Ok(Some(WaitFacts {
            hold,
            hook: pending.hook,
            delay_end_ms: pending.row.delay_end_ms(),
            left_ms: until.map(|until| millis(until.saturating_duration_since(Instant::now()))),
            policy: sink.map(|sink| sink.sink.policy()).unwrap_or_default(),
            head: if hold == Hold::Lane { pending.head_of_lane(store).await? } else { None },
            source_id: pending.source_id.clone(),
            sink_id: sink.map(|sink| sink.id()),
            paused_destination: sink
                .and_then(|sink| sink.destination_name())
                .filter(|name| pauses.destination_paused_at(name).is_some())
                .map(str::to_owned),
        }))
    }

    /// Combines the hold that the store shows with the state of dispatch.
    async fn wait_of(&self, pending: &PendingDelivery, stored: Option<Hold>) -> Option<Wait> {
        if !self.settings.roles.dispatch {
            return Some(Hold::NoDispatchRole.into());
        }

        match stored {
            // A pause has no end, although its rows have due times.
            Some(Hold::Paused) => Some(Hold::Paused.into()),
            // The circuit breaker of a pull queue is in memory.
            Some(Hold::Consumer) | None => self.wait_in_dispatch(pending).await,
            Some(hold) => {
                let now_ms = self.steady.now_ms();
                let left = pending
                    .future_due_ms(now_ms)
                    .map(|due_ms| Duration::from_millis(due_ms - now_ms));
                Some(Wait { hold, until: left.map(|left| Instant::now() + left) })
            }
        }
    }

    async fn wait_in_dispatch(&self, pending: &PendingDelivery) -> Option<Wait> {
        match timeout(DISPATCH_TIMEOUT, self.dispatch.wait_of(pending.clone())).await {
            Ok(Ok(wait)) => wait,
            Ok(Err(_)) | Err(_) if *self.stopping.borrow() => Some(Hold::Stopping.into()),
            Ok(Err(_)) | Err(_) => Some(Hold::DispatchUnavailable.into()),
        }
    }
}

impl WaitFacts {
    fn sentence(&self) -> String {
        let time = self.time().unwrap_or_default();
        let setting = self.setting().map(|value| format!(" of {value}")).unwrap_or_default();
        let remedy = self.remedy().map(|remedy| format!("; {remedy}")).unwrap_or_default();
        format!("Waits{time} {}{setting}{remedy}.", self.cause())
    }

    /// The time that is left, rounded to the nearest second. A shorter wait has ended before it is read.
    fn time_left(&self) -> Option<String> {
        self.left_ms.map(|ms| ms.saturating_add(500)).filter(|ms| *ms >= 1_000).map(about)
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the other times are lower bounds")]
    fn time(&self) -> Option<String> {
        let left = self.time_left()?;
        match self.hold {
            // Its time is that of the next probe, which the remedy has.
            Hold::Breaker => None,
            // A worker that recovers gets some retries early.
            Hold::Retry => Some(format!(" about {left}")),
            _ => Some(format!(" at least {left} more")),
        }
    }

    #[rustfmt::skip]
    const fn cause(&self) -> &'static str {
        match self.hold {
            Hold::NoDispatchRole => "because `node.roles` lacks `dispatch`",
            Hold::DispatchUnavailable => "because the node cannot deliver at the moment",
            Hold::Stopping => "for the next start, because the node is stopping",

            Hold::Unsynced => "for the hook to reach the disk",
            Hold::Lane => "for an earlier hook, because the sink is `ordered`",
            Hold::Delay => "for the sink's `delay_ms`",
            Hold::Retry => "for its next attempt",
            Hold::Deferred => "because the sink's broker or its templates have too much work",
            Hold::UnreadableSource => "because the node cannot read the settings of the source",
            Hold::MissingDestination => "because the configuration lacks the sink's destination",
            Hold::SinkGone => "and then becomes a dead letter, unless you add or enable its sink again",
            Hold::NodeInflight => "because other deliveries fill `dispatch.max_inflight` or `dispatch.max_inflight_bytes`",
            Hold::Erase => "to be deleted, because its tenant is being erased",
            Hold::TenantInflight => "because the tenant's other deliveries fill `dispatch.tenants.max_inflight` or its share of `dispatch.max_inflight`",

            Hold::Paused => "because the sink is paused",
            Hold::Consumer => "for a consumer to receive it from the sink's queue",
            Hold::Breaker => "for the failing sink to recover",
            Hold::SinkInflight => "because the sink's earlier deliveries fill its share of `dispatch.max_inflight`",
            Hold::CheckIn => "for its body to reach the claim store, because the body exceeds the sink's `inline_max_bytes`",

            Hold::SinkConcurrency if self.policy.is_pipelined => "for the broker to confirm earlier messages",
            Hold::SinkConcurrency => "because the sink runs as many attempts as `dispatch.sink_concurrency` or `dispatch.concurrency` allows",
            Hold::OpenBreakerConcurrency => "because the worker is failing, and gets only a few new hooks at a time",
            Hold::Throttled => "because the worker has asked for fewer requests",
            Hold::RampUp => "for earlier attempts, because the node raises the load slowly after the worker was down or throttling",
            Hold::BacklogSpacing => "for the previous hook to reach the worker, so that a backlog keeps its order",
            Hold::Concurrency => "for an earlier attempt to end, because the sink has a `concurrency`",
            Hold::RateLimit => "for the sink's `rate_limit`",
            Hold::Overload => "for the worker to respond to earlier hooks, because the node raises the load only while the worker responds in time",
            Hold::ArrivalGap => "for the worker to respond to the previous hook, because the provider sent the two one after the other",

            Hold::Slots => "because other attempts fill `dispatch.concurrency`",
            Hold::SinkSlots => "because the sink's other attempts fill its share of `dispatch.concurrency`",
            Hold::StalledLimit => "because the sink's slow attempts fill its share of `dispatch.max_stalled`",
            Hold::TenantSlots => "because the tenant's other attempts fill its share of `dispatch.concurrency`",
        }
    }

    /// The value of the sink's key that the cause ends with.
    #[expect(clippy::wildcard_enum_match_arm, reason = "few causes are a key of the sink")]
    fn setting(&self) -> Option<String> {
        match self.hold {
            Hold::Delay => self.policy.delay_ms.filter(|ms| self.has_delay_of(*ms)).map(exactly),
            Hold::Concurrency => self.policy.concurrency.map(|limit| limit.to_string()),
            Hold::RateLimit => self.policy.rate_limit.map(rate),
            _ => None,
        }
    }

    /// Whether the row has this delay, to within a second. It keeps one that its sink no longer has, and a burst shortens it.
    fn has_delay_of(&self, delay_ms: u64) -> bool {
        let end_ms = self.hook.at_ms().saturating_add(delay_ms);
        self.delay_end_ms.is_some_and(|stored_ms| stored_ms.abs_diff(end_ms) < 1_000)
    }

    /// The command that ends the wait, or that shows more about it.
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the other causes name a key, or end by themselves"
    )]
    fn remedy(&self) -> Option<String> {
        let sink = self.sink_id.as_ref().map(|id| format!(" --sink {id}")).unwrap_or_default();
        let of_hook = format!("--id {}{sink}", self.hook);
        let of_sink = format!("--source {}{sink}", self.source_id);
        Some(match self.hold {
            Hold::DispatchUnavailable | Hold::UnreadableSource | Hold::MissingDestination => {
                "`ankusa ctl status` shows why".to_owned()
            }
            Hold::Lane => format!("`ankusa ctl hook {}` shows that hook", self.head?),
            Hold::Delay => format!("`ankusa ctl retry {of_hook}` ends the delay"),
            Hold::Retry => format!("`ankusa ctl retry {of_hook}` tries now"),
            Hold::Breaker => {
                let when = self.time_left().map_or("soon".to_owned(), |left| format!("in {left}"));
                format!(
                    "the node tries it again {when}, and `ankusa ctl retry {of_sink}` tries now"
                )
            }
            Hold::Throttled => {
                format!("`ankusa ctl retry {of_sink}` tries now")
            }
            Hold::Paused if let Some(name) = &self.paused_destination => {
                format!("`ankusa ctl sinks resume --destination {name}` ends the pause")
            }
            Hold::Paused => format!("`ankusa ctl sinks resume {of_sink}` ends the pause"),
            _ => return None,
        })
    }
}

/// Formats a limit of attempts in the shortest unit of time that has at least one.
fn rate(limit: Gcra) -> String {
    let per_second = 1.0 / Duration::from_nanos(limit.one().max(1)).as_secs_f64();
    let rounded = |seconds: f64| (per_second * seconds * 100.0).round() / 100.0;
    let units = [(1.0, "second"), (60.0, "minute"), (3_600.0, "hour")];
    let (seconds, unit) = units
        .into_iter()
        .find(|(seconds, _)| rounded(*seconds) >= 1.0)
        .unwrap_or((86_400.0, "day"));
    format!("{} per {unit}", rounded(seconds))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::gcra::Rate;

    #[test]
    fn a_rate_is_shown_in_the_unit_in_which_it_was_probably_meant() {
        for (per_second, expected) in [
            (300.0, "300 per second"),
            (2.5, "2.5 per second"),
            (0.016_666, "1 per minute"),
            (0.02, "1.2 per minute"),
            (0.000_278, "1 per hour"),
            (0.000_001, "0.09 per day"),
        ] {
            let limit = Gcra::of_ones(Rate::from_f64(per_second).unwrap(), 1).unwrap();
            assert_eq!(rate(limit), expected);
        }
    }
}
