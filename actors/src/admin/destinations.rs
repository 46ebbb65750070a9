//! The state of the destinations, and the requests to pause and resume them.

use std::collections::BTreeMap;

use tracing::info;

use super::Admin;
use crate::api::ApiError;
use crate::api::destinations::{
    DestinationEntry, DestinationList, DestinationPause, DestinationState,
};
use crate::dispatch::{Pauses, SinkSelection};
use crate::health::{Health, Probe, SinkStatus};
use crate::sources::DestinationAddress;

impl Admin {
    /// `GET /v1/destinations`: those of the configuration, and those that only a source or a pause still names.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn destinations(&self) -> Result<DestinationList, ApiError> {
        let configured = self.sources()?.configured.destinations.clone();
        let pauses = Pauses::read(&self.store).await?;
        let health = self.check(Probe::Skip).await;

        let names = configured.keys().chain(pauses.paused_destinations());
        let mut members: BTreeMap<_, _> = names.map(|name| (name, Vec::new())).collect();
        for sink in &health.sinks.sinks {
            if let Some(name) = &sink.destination_name {
                members.entry(name).or_default().push(sink);
            }
        }

        let destinations = members.into_iter().map(|(name, sinks)| {
            let mut entry = sums(name, configured.get(name), &sinks, &health);
            entry.paused_at = pauses.destination_paused_at(name);
            entry.state = state(&entry, &sinks);
            entry
        });
        let backlog_counted_at = health.sinks.counted_at_ms;
        Ok(DestinationList { destinations: destinations.collect(), backlog_counted_at })
    }

    /// Pauses or resumes a destination. The response waits for an fsync. The pause of one that no longer exists can be ended too.
    ///
    /// # Errors
    /// After `dispatch_unavailable` or a store error, repeat the call.
    pub async fn set_destination_paused(
        &self,
        name: &str,
        is_paused: bool,
    ) -> Result<DestinationPause, ApiError> {
        self.must_dispatch()?;
        let set = self.sources()?;
        let configured = &set.configured.destinations;
        let mut used = set.sources.iter().flat_map(|source| source.answers.destinations.values());
        let is_known = configured.contains_key(name)
            || used.any(|used| used.name == name)
            || Pauses::read(&self.store).await?.destination_paused_at(name).is_some();
        if !is_known {
            let destinations = configured.keys().cloned().collect();
            return Err(ApiError::DestinationNotFound { destinations });
        }

        let generation = self.store.state().generation;
        self.dispatch.set_paused(SinkSelection::of_destination(name), is_paused).await?;
        self.sync_since(generation).await?;
        info!(
            destination_name = name,
            "deliveries {} by an operator",
            if is_paused { "paused" } else { "resumed" }
        );
        Ok(DestinationPause { destination_name: name.to_owned(), paused: is_paused })
    }
}

fn sums(
    name: &str,
    address: Option<&DestinationAddress>,
    sinks: &[&SinkStatus],
    health: &Health,
) -> DestinationEntry {
    let is_counted = health.sinks.counted_at_ms.is_some();
    let backlogs = || sinks.iter().filter_map(|sink| sink.backlog);
    let oldest_ms = backlogs().filter_map(|backlog| backlog.oldest_ms).min();

    let attempts = || sinks.iter().filter_map(|sink| sink.health.as_ref());
    let failures = attempts().filter_map(|attempts| attempts.last_failure.as_ref());
    let last_failure = failures.max_by_key(|failure| failure.at_ms);
    DestinationEntry {
        destination_name: name.to_owned(),
        kind: address.map(|address| address.kind.to_owned()),
        destination: address.and_then(|address| address.server.clone()),
        sinks: sinks.len() as u64,
        failing_sinks: sinks.iter().filter(|sink| sink.is_failing()).count() as u64,
        backlog: is_counted.then(|| backlogs().map(|backlog| backlog.rows).sum()),
        oldest_age_ms: oldest_ms.map(|at_ms| health.now_ms.saturating_sub(at_ms)),
        dead: is_counted.then(|| backlogs().map(|backlog| backlog.dead).sum()),
        last_success_at: attempts().filter_map(|attempts| attempts.last_success_ms).max(),
        last_error_at: last_failure.map(|failure| failure.at_ms),
        last_error: last_failure.map(|failure| failure.error.clone()),
        ..DestinationEntry::default()
    }
}

fn state(entry: &DestinationEntry, sinks: &[&SinkStatus]) -> DestinationState {
    if entry.kind.is_none() || sinks.iter().any(|sink| sink.lacks_destination) {
        DestinationState::Missing
    } else if entry.paused_at.is_some() {
        DestinationState::Paused
    } else if sinks.iter().any(|sink| sink.health.is_none()) {
        DestinationState::Unknown
    } else if entry.failing_sinks > 0 && entry.last_error_at > entry.last_success_at {
        DestinationState::Failing
    } else if sinks.iter().any(|sink| !sink.attention.is_empty()) {
        DestinationState::Impaired
    } else if entry.last_success_at.is_some() {
        DestinationState::Ok
    } else {
        DestinationState::Idle
    }
}
