//! The series of the pull port.

use std::sync::Arc;

use ankusa_io::front::http::series::ListenerSeries;
use prometheus_client::metrics::counter::Counter;

use super::Registrar;
use super::listeners::ListenerFamilies;
use super::series::Family;
use crate::config::Config;

#[derive(Debug)]
pub(crate) struct PullPortSeries {
    /// Present only if the node serves the port.
    pub(crate) listener: Option<Arc<ListenerSeries>>,
    requests: Family<Counter>,
}

impl PullPortSeries {
    pub(super) fn new(to: &mut Registrar, listeners: &ListenerFamilies, config: &Config) -> Self {
        Self {
            listener: config.pull_port().map(|_| Arc::new(listeners.of("pull"))),
            requests: to.counters(
                "ankusa_pull_requests",
                "Requests at the pull port, by operation and by `ok` or error code",
            ),
        }
    }

    pub(crate) fn responded(&self, operation: &str, result: &str) {
        self.requests.of([("operation", operation), ("result", result)]).inc();
    }
}
