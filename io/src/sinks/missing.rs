//! The sink of a reference whose destination the configuration lacks.

use ankusa_actors::model::sink_spec::HTTP_MODULE;
use ankusa_actors::ports::{Delivery, Outcome, Sink};
use async_trait::async_trait;

/// Lets its source accept hooks. Dispatch holds their deliveries, so only direct mode calls it.
pub struct MissingDestination {
    name: Option<String>,
}

impl MissingDestination {
    /// `name` is that of the sink, to which the deliveries bind.
    pub fn new(name: Option<&str>) -> Self {
        Self { name: name.map(str::to_owned) }
    }
}

#[async_trait]
impl Sink for MissingDestination {
    fn module(&self) -> &'static str {
        HTTP_MODULE
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    fn name(&self) -> Option<&str> {
        self.name.as_deref()
    }

    async fn deliver(&self, _: &Delivery) -> Outcome {
        Outcome::Retry("the configuration lacks the sink's destination".to_owned())
    }
}
