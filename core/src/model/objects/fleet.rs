//! The status object, through which the nodes of a fleet see each other.
//!
//! The object is `{"version":1,"signature":"HEX","status":STATUS}`, in exactly that layout. The signature is the HMAC-SHA256 of
//! the line `ankusa status 1` and the bytes of `STATUS`. A reader ignores the members of `STATUS` that it does not know.

mod sources;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::sources::{
    ComparedNode, MismatchedPart, OwnSources, SettingDigests, SinkOutline, SourceComparison,
    SourceMismatch, SourceOutline, SourceSummary,
};
use crate::model::backup::SigningKeys;

/// The key of a node's status, below its `storage.key_prefix`.
pub const STATUS_KEY: &str = "nodes/status.json";

pub const MAX_STATUS_BYTES: usize = 256 * 1024;

const VERSION: &str = "1";
const SIGNED_AS: &str = "ankusa status 1\n";

/// The start and the end, in Unix milliseconds.
pub type Period = (u64, u64);

/// The state that a node publishes for its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub fleet: String,
    pub node: String,
    /// The node's `storage.key_prefix`. A copy of the object under another prefix is invalid.
    pub prefix: String,
    /// Starts at a random number. It grows with each write, unless the node's store is down or the node keeps crashing.
    pub counter: u64,
    /// The consecutive runs, with this one, that have not lasted for three writes.
    pub short_runs: u32,
    /// The time between two writes.
    pub every_ms: u64,
    pub written_ms: u64,
    /// This is the last status of an orderly stop.
    pub is_stopped: bool,
    pub is_ready: bool,
    /// The latest periods in which the node was ready, oldest first.
    pub ready: Vec<Period>,
    /// The time since which acknowledged hooks are only on the node's volume. `None`: it is protected up to `written_ms`.
    pub only_local_since_ms: Option<u64>,
    /// `None` if the store cannot be counted.
    pub backlog: Option<Backlog>,
    /// The node's own incidents, most serious first.
    pub incidents: Vec<Incident>,
    /// The latest state that the node knows of each rescue and retirement.
    pub rescues: Vec<Rescue>,
    /// The peers that the node must remember after a restart, even if their statuses are then unreadable.
    pub peers: Vec<KnownPeer>,
    /// `None` while the node cannot read its sources or pauses, and in a status of 0.4.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sources: Option<SourceSummary>,
    /// The node can include the archives of peers that are gone in its searches and replays. 0.4.0 cannot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub can_inherit: bool,
    /// The other names under which the node's store has archived, such as the host's name from before it joined the fleet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_names: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownPeer {
    pub node: String,
    pub prefix: String,
    pub counter: u64,
    /// It has stopped, and has no undelivered hook.
    pub has_left: bool,
}

/// The contents of a store. The last status of a stop counts only the hooks that still need a delivery or the archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PeerBacklog")]
pub struct Backlog {
    pub deliveries: u64,
    pub dead: u64,
    pub quarantined: u64,
    pub unarchived: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    pub is_critical: bool,
    /// The failing dependency.
    pub thing: String,
    pub title: String,
    /// The kinds of its items. A later release may have kinds that the reader does not know.
    pub kinds: Vec<String>,
}

/// The state of the rescue of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rescue {
    pub node: String,
    pub counter: u64,
    /// The node that made the last change, and the number of changes.
    pub by: String,
    pub revision: u64,
    /// The length of the silence at that change.
    pub silent_ms: u64,
    pub is_running: bool,
    /// The result of the last turn that did not fail.
    pub outcome: Option<Outcome>,
    /// The error of the last turn.
    pub error: Option<String>,
    /// An operator has retired the node.
    pub is_retired: bool,
    /// [`Status::short_runs`] of the node at the last change.
    pub short_runs: u32,
    /// [`Outcome::archived_through`] of the last turn that did not fail. Unlike the outcome, it outlasts a retirement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived_through: Option<u64>,
    /// The [`Outcome::gap`] of a node that was retired with force, and therefore has no outcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gap: Option<String>,
}

impl Rescue {
    /// Returns the sentence about acknowledged hooks that the rescue lacks.
    pub fn known_gap(&self) -> Option<&String> {
        self.outcome.as_ref().map_or(self.gap.as_ref(), |outcome| outcome.gap.as_ref())
    }

    /// A rescue ends with the next counter. A retirement also ends with a start that keeps the counter.
    pub fn applies_to(&self, status: &Status) -> bool {
        let is_same_status = self.node == status.node && self.counter == status.counter;
        let has_started_since = status.short_runs > self.short_runs;
        is_same_status && !(self.is_retired && has_started_since)
    }
}

/// The state of the copy of a node's store after a turn of its rescue. Except for `delayed`, no delivery is in two of the counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// Identifies the backup and the end of the log that the copy contains.
    pub position: String,
    /// The deliveries that have succeeded from this copy, in all turns.
    pub delivered: u64,
    /// The deliveries that a later turn attempts again.
    pub failing: u64,
    /// Those of `failing` that only wait for a sink's `delay_ms`. To an older peer, the rescue must look unfinished.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub delayed: u64,
    /// The deliveries that wait because the rescuer has paused their sink.
    pub held: u64,
    /// The deliveries of the sinks that the silent node had paused.
    pub paused: u64,
    /// The messages of pull sinks.
    pub to_pull: u64,
    pub dead: u64,
    /// For the dead letters whose sinks no longer exist, the likely values of `--renamed-sink`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub renamed_sinks: Vec<String>,
    pub quarantined: u64,
    pub unarchived: u64,
    /// The copy's last seq, if the turn has made sure that all of its hooks are archived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archived_through: Option<u64>,
    /// A sentence about acknowledged hooks that the copy lacks.
    pub gap: Option<String>,
}

fn is_zero<T: Default + PartialEq>(count: &T) -> bool {
    *count == T::default()
}

impl Outcome {
    /// The deliveries that are due, or wait for a retry.
    pub const fn retrying(&self) -> u64 {
        self.failing.saturating_sub(self.delayed)
    }

    /// Whether a further turn would deliver nothing.
    pub const fn is_finished(&self) -> bool {
        self.failing == 0 && self.held == 0
    }

    /// The deliveries and hooks that only an operator can release.
    pub fn left(&self) -> u64 {
        let counts = [self.paused, self.to_pull, self.dead, self.quarantined];
        counts.into_iter().fold(0, u64::saturating_add)
    }
}

/// The reason that an object is not the status of a peer. No variant quotes the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StatusError {
    #[error("the object is larger than {MAX_STATUS_BYTES} bytes")]
    Oversize,
    #[error("the object is damaged or unsigned")]
    Damaged,
    #[error("the object has a version that this release cannot read")]
    Version,
    #[error("no key in backup.signing_key has signed the object")]
    Signature,
    #[error("the object belongs to another intake.fleet")]
    OtherFleet,
    #[error("the object was written for another prefix")]
    OtherPrefix,
}

impl Status {
    /// Returns `None` without a key, or if the object would be too large.
    pub fn encode(&self, keys: &SigningKeys) -> Option<Vec<u8>> {
        let status = serde_json::to_string(self).ok()?;
        let signature = keys.sign(&format!("{SIGNED_AS}{status}"))?;
        let object =
            format!(r#"{{"version":{VERSION},"signature":"{signature}","status":{status}}}"#);
        if object.len() > MAX_STATUS_BYTES {
            return None;
        }
        Some(object.into_bytes())
    }

    /// # Errors
    /// The object is not the signed status of a node of `fleet` under `prefix`.
    pub fn decode(
        object: &[u8],
        keys: &SigningKeys,
        fleet: &str,
        prefix: &str,
    ) -> Result<Self, StatusError> {
        if object.len() > MAX_STATUS_BYTES {
            return Err(StatusError::Oversize);
        }
        let SignedStatus { signature, text } = SignedStatus::split(object)?;
        let status: Self = serde_json::from_str(text).map_err(|_syntax| StatusError::Damaged)?;

        // Check the fleet before the signature: another fleet usually has another key, which is not a configuration error.
        if status.fleet != fleet {
            Err(StatusError::OtherFleet)
        } else if !keys.verifies(&format!("{SIGNED_AS}{text}"), signature) {
            Err(StatusError::Signature)
        } else if status.prefix != prefix {
            Err(StatusError::OtherPrefix)
        } else {
            Ok(status)
        }
    }
}

/// The members of a status object, as they are stored.
struct SignedStatus<'a> {
    signature: &'a str,
    /// The JSON of the status.
    text: &'a str,
}

impl<'a> SignedStatus<'a> {
    /// Splits the object by its fixed layout and not as JSON, because the signature is over the exact bytes of the status.
    fn split(object: &'a [u8]) -> Result<Self, StatusError> {
        let object = str::from_utf8(object).map_err(|_| StatusError::Damaged)?;

        let rest = object.strip_prefix(r#"{"version":"#).ok_or(StatusError::Damaged)?;
        let (version, rest) = rest.split_once(',').ok_or(StatusError::Damaged)?;
        if version != VERSION {
            return Err(StatusError::Version);
        }

        let rest = rest.strip_prefix(r#""signature":""#).ok_or(StatusError::Damaged)?;
        let rest = rest.strip_suffix('}').ok_or(StatusError::Damaged)?;
        let (signature, text) = rest.split_once(r#"","status":"#).ok_or(StatusError::Damaged)?;
        Ok(Self { signature, text })
    }
}
