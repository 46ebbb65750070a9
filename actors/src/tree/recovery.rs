//! The tree that runs during a recovery from the intake log.

use std::time::Duration;

use super::Tree;
use crate::supervision::{Exhausted, Intensity, Strategy, SupervisorArgs};

impl Tree {
    pub(crate) fn store_and_sources(&self) -> SupervisorArgs {
        let sources = self.sources.store.iter().map(|setup| self.source_store(setup));
        let children = [self.store()].into_iter().chain(sources).collect();
        let never = Intensity { restarts: 0, within: Duration::from_secs(60) };
        self.supervisor("node", Strategy::RestForOne, never, Exhausted::Fail, children)
    }
}
