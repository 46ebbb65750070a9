//! The identity of an intake log. Positions of two logs cannot be compared.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The ids of a log. A broker may not report either of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogIdentity {
    pub cluster: Option<String>,
    /// A topic that is deleted and created again under its name gets another id.
    pub topic: Option<String>,
}

impl LogIdentity {
    /// The cluster of every log in a bucket.
    pub const BUCKET: &str = "bucket";

    fn is_bucket(&self) -> bool {
        self.cluster.as_deref() == Some(Self::BUCKET)
    }

    pub const fn new(cluster: Option<String>, topic: Option<String>) -> Self {
        Self { cluster, topic }
    }

    /// Whether `other` is certainly another log. An id that either side lacks proves only that it is not a bucket.
    pub fn contradicts(&self, other: &Self) -> bool {
        let differs = |a: &Option<String>, b: &Option<String>| a.is_some() && b.is_some() && a != b;
        self.is_bucket() != other.is_bucket()
            || differs(&self.cluster, &other.cluster)
            || differs(&self.topic, &other.topic)
    }

    /// Takes from `found`, which is the same log, the ids that were unknown.
    pub fn complete(&mut self, found: Self) {
        self.cluster = self.cluster.take().or(found.cluster);
        self.topic = self.topic.take().or(found.topic);
    }
}

impl fmt::Display for LogIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cluster = self.cluster.as_deref().unwrap_or("unknown");
        let topic = self.topic.as_deref().unwrap_or("unknown");
        if self.is_bucket() {
            return write!(f, "log {topic} in the bucket");
        }
        write!(f, "cluster {cluster}, topic id {topic}")
    }
}
