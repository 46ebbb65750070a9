//! Handles changes to sources that have unfinished rows.

use super::DispatchState;
use crate::dispatch::claim::load::Claiming;

impl DispatchState {
    /// Adopts the current sources. Queued rows of a changed sink are bound to its new definition; attempts in progress
    /// finish with the old one.
    pub(super) fn adopt_sources(&mut self) {
        if !self.targets.follow(self.args.sources.now(), self.clock.now_ms()) {
            return;
        }
        // Any tenant may now have a sink whose circuit breaker is closed.
        self.claims.end_all_rests();
        let waiting = self.attempts.take_all_but(&self.targets.keys());
        let claiming = Claiming {
            targets: &self.targets,
            rules: &self.rules,
            attempts: &self.attempts,
            now_ms: self.clock.now_ms(),
        };
        let mut settled = Vec::new();
        for job in waiting {
            match claiming.rebind(job) {
                Ok(job) => {
                    let weight = self.claims.weight(job.claimed.tenant);
                    self.attempts.push(job, weight);
                }
                Err(change) => settled.push(*change),
            }
        }
        self.outcomes.extend(settled);
        self.scan_requested = true;
    }
}
