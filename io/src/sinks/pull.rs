//! The pull sink: the name and the settings of a queue. Dispatch keeps its deliveries until a consumer receives them.

use async_trait::async_trait;

use ankusa_actors::model::pull::{PULL_MODULE, PullPolicy};
use ankusa_actors::model::sink_policy::SinkPolicy;
use ankusa_actors::model::sink_spec::{PullSpec, SinkSpecError};
use ankusa_actors::ports::{Delivery, Outcome, Sink};

pub(super) struct PullSink {
    name: String,
    policy: SinkPolicy,
    pulled: PullPolicy,
}

impl PullSink {
    pub(super) fn new(spec: &PullSpec) -> Result<Self, SinkSpecError> {
        let name = spec.name.as_deref().ok_or_else(|| SinkSpecError::new("name", "is required"))?;
        let (policy, pulled) = spec.policies()?;
        Ok(Self { name: name.to_owned(), policy, pulled })
    }
}

#[async_trait]
impl Sink for PullSink {
    fn module(&self) -> &'static str {
        PULL_MODULE
    }

    fn kind(&self) -> &'static str {
        "pull"
    }

    fn name(&self) -> Option<&str> {
        Some(&self.name)
    }

    fn policy(&self) -> SinkPolicy {
        self.policy
    }

    fn pulled(&self) -> Option<PullPolicy> {
        Some(self.pulled)
    }

    /// Fails, so that a caller without a queue cannot acknowledge a hook that nothing has stored.
    async fn deliver(&self, _delivery: &Delivery) -> Outcome {
        Outcome::Permanent("a pull sink delivers only to consumers that poll it".to_owned())
    }
}
