//! `/health` and `/ready`.

use super::{Admin, VERSION};
use crate::api::node::LivenessReport;
use crate::health::{LivenessStatus, ReadyReport};

impl Admin {
    pub fn liveness(&self) -> LivenessReport {
        LivenessReport {
            status: LivenessStatus::Ok,
            instance: self.settings.instance.clone(),
            version: VERSION,
            roles: self.roles.to_vec(),
        }
    }

    pub async fn ready(&self) -> ReadyReport {
        self.health.ready.read().await
    }
}
