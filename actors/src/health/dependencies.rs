//! The dependencies of hooks, such as the disk or a worker. The findings of one dependency are one incident.

use super::findings::Finding;
use super::kinds::{FAILED_DISK, HIDDEN_SPACE, SPACE};
use super::{Health, Kind, SinkStatus};
use crate::last_error::ErrorCause;

/// The dependency that must be repaired to end a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dependency {
    Node,
    Disk,
    Log,
    Archive,
    Backups,
    Claims,
    Restore,
    /// These six belong to the finding's subject.
    Peer,
    Worker,
    /// The code behind a destination that is up. Its failures are an incident of their own, so that they hide no outage.
    Handler,
    /// The node's side of a sink, which has sent the worker nothing.
    Sink,
    Secret,
    Source,
    Config,
    Port,
    Proxy,
    /// The kind is an incident by itself.
    Own,
}

impl Health {
    /// Names a finding's dependency. Those with equal names are one, such as the log and the backups in one bucket.
    pub(super) fn name_dependency(&self, finding: &mut Finding, sink: Option<&SinkStatus>) {
        if may_be_caused_by_disk(finding) && self.is_disk_failing() {
            finding.about(Dependency::Disk).next(self.disk_step());
        }

        let id = &finding.key.source_id;
        let destination_name = sink.and_then(|sink| sink.destination_name.as_deref());
        let places = &self.settings.places;
        let name = match finding.dependency {
            Dependency::Node => "the node",
            Dependency::Disk => "the disk",
            Dependency::Log => places.log.as_deref().unwrap_or("the intake log"),
            Dependency::Archive => places.archive.as_deref().unwrap_or("the disk"),
            Dependency::Backups => places.backups.as_deref().unwrap_or("the disk"),
            Dependency::Claims => places.claims.as_deref().unwrap_or("the disk"),
            Dependency::Restore => "the restore",
            Dependency::Config => "the configuration",
            Dependency::Port => "the ingest port",
            Dependency::Proxy => "the public URL",
            Dependency::Worker | Dependency::Secret | Dependency::Source if id.is_empty() => {
                finding.kind.name()
            }
            // The sinks of one server fail together.
            Dependency::Worker if let Some(name) = destination_name => {
                &format!("the destination {name}")
            }
            Dependency::Handler => {
                &format!("the handler behind {}", destination_name.unwrap_or(id))
            }
            Dependency::Worker
                if let Some(server) = sink.and_then(|sink| sink.destination.as_ref()) =>
            {
                &format!("the worker at {server}")
            }
            Dependency::Worker if !finding.is_of_sink => &format!("the source {id}"),
            Dependency::Worker | Dependency::Sink => {
                &format!("the sink {id} → {}", finding.key.name)
            }
            Dependency::Secret => &format!("the secret of {id}"),
            Dependency::Source => &format!("the source {id}"),
            Dependency::Peer if finding.key.name.is_empty() => "the fleet",
            Dependency::Peer => &format!("the node {}", finding.key.name),
            Dependency::Own => finding.kind.name(),
        };
        finding.dependency_name = name.to_owned();
    }

    /// Whether the disk keeps the node from accepting hooks.
    pub(super) fn is_disk_failing(&self) -> bool {
        self.ready.as_ref().is_some_and(|ready| ready.dependency() == Dependency::Disk)
    }

    pub(super) fn disk_step(&self) -> &'static str {
        let mut failures = self.ready.iter().flat_map(|ready| ready.failures());
        if !failures.any(|failure| failure.reason == "no_space") {
            return FAILED_DISK;
        }
        if self.fails_with_free_space { HIDDEN_SPACE } else { SPACE }
    }
}

fn may_be_caused_by_disk(finding: &Finding) -> bool {
    use Kind::{ArchiveLate, BackupStale, HealthUnknown, SinksStalled, SinksUnknown};
    if matches!(
        finding.kind,
        ArchiveLate | BackupStale | HealthUnknown | SinksStalled | SinksUnknown
    ) {
        return true;
    }

    let is_of_bucket = matches!(finding.dependency, Dependency::Archive | Dependency::Backups);
    is_of_bucket
        && finding.error.as_ref().is_some_and(|error| !matches!(error.cause, ErrorCause::Bucket(_)))
}
