//! Creates, replaces and deletes a shared source.

use tracing::warn;

use super::super::{ChangeKind, ChangeResult, CheckResult, SourceChange, SourceStoreError};
use super::SharedStoreState;
use super::mirror::MirrorEntry;
use super::pending::digest;
use crate::audit::AuditHandle;
use crate::model::audit::Caller;
use crate::model::shared_source::{self, MAX_REVISION, PendingChange};
use crate::model::source::SourceSpec;
use crate::model::stored_source::SourceName;
use crate::ports::{SharedEntry, SharedWrite};

/// Attempts at one change while other nodes write the same source.
pub(super) const MAX_ATTEMPTS: usize = 16;

struct ChangeRequest<'a> {
    name: SourceName,
    /// `None` for a deletion.
    spec: Option<Box<SourceSpec>>,
    is_new: bool,
    /// The revision that the caller last saw.
    expected: Option<u64>,
    audit: Option<&'a AuditHandle>,
}

impl<'a> ChangeRequest<'a> {
    fn new(change: SourceChange, audit: Option<&'a AuditHandle>) -> Self {
        match change {
            SourceChange::Create { name, spec } => {
                Self { name, spec: Some(spec), is_new: true, expected: None, audit }
            }
            SourceChange::Replace { name, spec, expected } => {
                Self { name, spec: Some(spec), is_new: false, expected, audit }
            }
            SourceChange::Delete { name, expected } => {
                Self { name, spec: None, is_new: false, expected, audit }
            }
        }
    }
}

impl SharedStoreState {
    /// Checks the conditions of a change against the shared entry.
    pub(super) async fn check(&mut self, change: SourceChange) -> CheckResult {
        let request = ChangeRequest::new(change, None);
        let name = &request.name;
        self.sync().await?;

        let entry = self.setup.port.get(&name.source_id()).await?;
        let old = entry.value.map(|value| self.read(name, value, self.mirror.get(name)));
        let revision = checked_revision(&request, old.as_ref(), entry.counter)?;

        let max_sources = self.args.setup.max_sources;
        if request.is_new && self.mirror.len() >= max_sources {
            return Err(SourceStoreError::TooMany { max_sources });
        }
        Ok(revision)
    }

    pub(super) async fn change(
        &mut self,
        change: SourceChange,
        audit: Option<&AuditHandle>,
    ) -> ChangeResult {
        let request = ChangeRequest::new(change, audit);

        // There is one row for a pending change, so an earlier one must be completed first.
        self.sync().await?;
        self.complete_pending().await?;

        for _ in 0..MAX_ATTEMPTS {
            if let Some(entry) = self.attempt(&request).await? {
                return Ok(entry.source.ok());
            }
        }
        Err(SourceStoreError::Unavailable("other nodes keep changing this source".to_owned()))
    }

    /// Returns the new entry or the deleted one; `None` if another node has changed the entry meanwhile.
    async fn attempt(
        &mut self,
        request: &ChangeRequest<'_>,
    ) -> Result<Option<MirrorEntry>, SourceStoreError> {
        let name = &request.name;
        let id = name.source_id();

        // Check the request against the shared entry itself, and build its replacement.
        let before = self.setup.port.get(&id).await?;
        let old = before.value.clone().map(|value| self.read(name, value, self.mirror.get(name)));
        let revision = next_revision(request, old.as_ref(), before.counter)?;
        let new =
            request.spec.as_deref().map(|spec| self.build(name, spec, revision)).transpose()?;
        let after =
            SharedEntry { value: new.as_ref().map(|new| new.value.clone()), counter: revision };

        // Record the change locally before it is sent, so that it gets its audit row even after a crash.
        let kind = ChangeKind::between(old.is_some(), new.is_some());
        let old_source = old.as_ref().and_then(|entry| entry.source.as_ref().ok());
        let new_source = new.as_ref().and_then(|entry| entry.source.as_ref().ok());
        let entry = self.args.entry(name, kind, old_source, new_source).revision(revision);
        let Caller { actor, remote_ip, request_id } =
            request.audit.map_or_else(Caller::system, |audit| audit.caller().clone());
        let pending = PendingChange {
            source_id: id.clone(),
            revision,
            counter: before.counter,
            before: digest(&before),
            after: digest(&after),
            entity: self.args.entity(name, new_source.or(old_source)),
            actor,
            remote_ip,
            request_id,
        };
        self.begin_pending(&pending).await?;

        // Compare and set. After an error the change stays pending, because its outcome is unknown.
        let max_sources = self.args.setup.max_sources;
        match self.setup.port.replace(&id, &before, &after, max_sources).await? {
            SharedWrite::Written(head) => {
                self.written(name, new.clone(), revision, head);
                self.args.announce(name, kind);
                self.publish_one(name);
                // The change is in effect whatever happens to the local store.
                if let Err(error) = self.finish_pending(request.audit, Some(entry)).await {
                    warn!(%error, source = id, "cannot write the audit row of a source change; retrying");
                }
                Ok(new.or(old))
            }
            SharedWrite::Conflict => {
                self.finish_pending(None, None).await?;
                Ok(None)
            }
            SharedWrite::Full => {
                self.finish_pending(None, None).await?;
                Err(SourceStoreError::TooMany { max_sources })
            }
        }
    }

    /// Builds the entry as every other node will read it.
    fn build(
        &self,
        name: &SourceName,
        spec: &SourceSpec,
        revision: u64,
    ) -> Result<MirrorEntry, SourceStoreError> {
        let spec = self.args.handle.encode(spec)?.value;
        let entry = self.read(name, shared_source::encode(name, revision, &spec), None);
        if let Err(why) = entry.source {
            return Err(SourceStoreError::Invalid(why));
        }
        Ok(entry)
    }
}

/// Checks the request's conditions, and returns the current revision.
fn checked_revision(
    request: &ChangeRequest<'_>,
    old: Option<&MirrorEntry>,
    counter: u64,
) -> CheckResult {
    // A corrupt entry has no revision, so its counter serves as one.
    let current = old.map(|old| if old.revision == 0 { counter.max(1) } else { old.revision });
    match (current, request.expected) {
        (Some(_), _) if request.is_new => Err(SourceStoreError::Exists),
        (None, _) if !request.is_new => Err(SourceStoreError::NotFound),
        (Some(revision), Some(expected)) if revision != expected => {
            Err(SourceStoreError::RevisionMismatch { revision })
        }
        _accepted => Ok(current),
    }
}

/// Checks the request's conditions, and returns the revision after the change.
fn next_revision(
    request: &ChangeRequest<'_>,
    old: Option<&MirrorEntry>,
    counter: u64,
) -> Result<u64, SourceStoreError> {
    let current = checked_revision(request, old, counter)?;

    // A deletion needs a revision of its own only for its lifecycle event.
    let needs_revision =
        request.spec.is_some() || request.audit.is_some_and(AuditHandle::publishes);
    let last = current.unwrap_or(0).max(counter);
    let next = if needs_revision { last + 1 } else { last };
    Ok(next.min(MAX_REVISION))
}
