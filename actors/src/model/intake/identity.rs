//! The identity of an intake log. Positions of two logs cannot be compared.

use std::fmt;

/// The ids that the brokers assigned. A broker may not report either of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogIdentity {
    pub cluster: Option<String>,
    /// A topic that is deleted and created again under its name gets another id.
    pub topic: Option<String>,
}

impl LogIdentity {
    pub const fn new(cluster: Option<String>, topic: Option<String>) -> Self {
        Self { cluster, topic }
    }
}

impl fmt::Display for LogIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [cluster, topic] =
            [&self.cluster, &self.topic].map(|id| id.as_deref().unwrap_or("unknown"));
        write!(f, "cluster {cluster}, topic id {topic}")
    }
}
