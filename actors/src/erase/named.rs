//! Deletes the rows that name a tenant or one of its sources: settings, replay jobs and the data of lifecycle events.

use serde_json::Value;

use super::stage::{MAX_WAIT, PAGE_ROWS, PagedScan, StageIncomplete, StageRun, wait_until};
use crate::dispatch::SinkSelection;
use crate::edge::{RouteChange, RouteStoreError, Routing, SourceChange, SourceStoreError};
use crate::model::audit::{AuditRow, Entry};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::keys::meta::{AtErase, META_SKIPPED, MetaRow};
use crate::model::keys::{
    AuditEntityKey, META_LIFECYCLE_CURSOR, RateLimitKey, ReplayKey, RouteKey, SourceKey, read_u64,
};
use crate::model::pause::PauseKey;
use crate::model::replay::ReplayJob;
use crate::model::route;
use crate::model::stored_source::SourceName;
use crate::ports::KvError;
use crate::store::skipped::SkippedDelivery;

impl StageRun {
    /// The start of the id of each of the tenant's sources.
    fn source_prefix(&self) -> String {
        format!("{}.", self.progress.tenant)
    }

    /// Deletes a row whose owner does not run on this node.
    async fn delete_audited(
        &mut self,
        key: &[u8],
        action: &'static str,
        resource: String,
    ) -> Result<(), KvError> {
        let mut batch = Batch::default();
        batch.delete(Cf::Default, key);
        let entry = Entry::new(action, resource).tenant(&self.progress.tenant);
        self.writer.commit(&self.audit, batch, [entry]).await
    }

    /// Deletes the tenant's sources, and the other rows that are keyed by their ids.
    pub(super) async fn sources(&mut self) -> Result<(), StageIncomplete> {
        let mut owner = self.args.sources.as_ref().map(|sources| sources.on_behalf_of(&self.audit));
        // An owner that shares its sources with other nodes deletes those. This stage then deletes any local rows itself.
        if let Some(shared) = owner.take_if(|owner| owner.shared().is_some()) {
            let deleted = shared.delete_shared(&self.progress.tenant).await?;
            self.progress.count("sources", deleted);
        }

        let prefix = SourceKey { tenant: &self.progress.tenant, name: "" }.encode();
        let mut pages = PagedScan::prefixed(Cf::Default, &prefix);
        while let Some(rows) = pages.next(&self.args.store).await? {
            for (key, _) in rows {
                let name = String::from_utf8_lossy(key.get(prefix.len()..).unwrap_or_default());
                if let Some(sources) = &owner
                    && let Some(name) = SourceName::new(&self.progress.tenant, &name)
                {
                    match sources.change(SourceChange::Delete { name, expected: None }).await {
                        Ok(_) => {}
                        Err(SourceStoreError::NotFound) => continue,
                        Err(error) => return Err(error.into()),
                    }
                } else {
                    let id = self.source_prefix() + &name;
                    self.delete_audited(&key, "source.delete", id).await?;
                }
                self.progress.count("sources", 1);
            }
        }

        for rows in MetaRow::all().filter(|rows| rows.erase == AtErase::Deleted) {
            let prefix = [rows.key, self.source_prefix().as_bytes()].concat();
            self.delete_where(PagedScan::prefixed(Cf::Default, &prefix), |_, _| true).await?;
        }

        // A skipped delivery can keep its hook.
        let tenant = self.progress.tenant.clone();
        let is_of_tenant = |key: &[u8], value: &[u8]| {
            SkippedDelivery::decode(key, value).is_some_and(|skip| skip.tenant() == tenant)
        };
        self.delete_where(PagedScan::prefixed(Cf::Default, META_SKIPPED), is_of_tenant).await?;
        Ok(())
    }

    pub(super) async fn routes(&mut self) -> Result<(), StageIncomplete> {
        let owner = self.args.routes.as_ref().map(|routes| routes.on_behalf_of(&self.audit));
        let mut pages = PagedScan::new(Cf::Default, RouteKey::all());
        while let Some(rows) = pages.next(&self.args.store).await? {
            for (key, value) in rows {
                let Ok(route) = route::decode(&key, &value) else { continue };
                if !self.owns_path(route.spec.path.as_str()) {
                    continue;
                }

                let id = route.id;
                if let Some(routes) = &owner {
                    match routes.change(RouteChange::Delete { id }).await {
                        Ok(_) => {}
                        Err(RouteStoreError::NotFound) => continue,
                        Err(error) => return Err(error.into()),
                    }
                } else {
                    self.delete_audited(&key, "route.delete", id).await?;
                }
                self.progress.count("routes", 1);
            }
        }
        Ok(())
    }

    /// Whether a route's pattern names the tenant, or one of its sources, at the position that an ingest URL does.
    fn owns_path(&self, pattern: &str) -> bool {
        let ingest = &self.args.ingest;
        let segments = pattern.strip_prefix(ingest.prefix.as_str()).and_then(route::segments);
        let segments = segments.unwrap_or_default();
        let is_source = |at: usize| {
            segments.get(at).is_some_and(|segment| segment.starts_with(&self.source_prefix()))
        };
        match ingest.routing {
            Routing::Path => is_source(0),
            Routing::TenantPath => {
                is_source(1)
                    || segments.first().is_some_and(|segment| **segment == *self.progress.tenant)
            }
        }
    }

    pub(super) async fn rate_limit(&mut self) -> Result<(), StageIncomplete> {
        let tenant = self.progress.tenant.clone();
        let key = RateLimitKey(&tenant).encode();
        let had_one = if let Some(limits) = &self.args.limits {
            limits.on_behalf_of(&self.audit).set(&tenant, None).await?
        } else if self.args.store.get(Cf::Default, &key)?.is_some() {
            self.delete_audited(&key, "rate_limit.delete", tenant).await?;
            true
        } else {
            false
        };
        self.progress.count("rate_limits", had_one.into());
        Ok(())
    }

    /// Deletes the jobs, live or finished, that name the tenant or one of its sources.
    pub(super) async fn replay_jobs(&mut self) -> Result<(), StageIncomplete> {
        let tenant = self.progress.tenant.clone();
        let deleted = if let Some(replays) = &self.args.replays {
            replays.forget(tenant).await?
        } else {
            let selects = |_: &[u8], value: &[u8]| {
                ReplayJob::decode(value).is_ok_and(|job| job.filter.names_tenant(&tenant))
            };
            self.delete_where(PagedScan::new(Cf::Default, ReplayKey::all()), selects).await?
        };
        self.progress.count("replay_jobs", deleted);
        Ok(())
    }

    pub(super) async fn pauses(&mut self) -> Result<(), StageIncomplete> {
        let prefix = [PauseKey::PREFIX, self.source_prefix().as_bytes()].concat();
        let pages = PagedScan::prefixed(Cf::Default, &prefix);
        let Some(dispatch) = self.args.dispatch.clone() else {
            let deleted = self.delete_where(pages, |_, _| true).await?;
            self.progress.count("pauses", deleted);
            return Ok(());
        };

        let store = self.args.store.clone();
        let rows = pages.all(&store).await?;
        for pause in rows.iter().filter_map(|(key, _)| PauseKey::decode(key)) {
            let sinks = SinkSelection { source_id: pause.source_id.into(), sink_id: String::new() };
            dispatch.set_paused(sinks, false).await?;
        }

        // Dispatch deletes a pause once it has looked for the rows that the pause parked.
        for (key, _) in rows.iter().filter(|(key, _)| PauseKey::decode(key).is_some()) {
            if !wait_until(MAX_WAIT, || Ok(store.get(Cf::Default, key)?.is_none())).await? {
                return Err("waiting for Dispatch to delete the tenant's pauses".into());
            }
            self.progress.count("pauses", 1);
        }
        Ok(())
    }

    /// Deletes the data of the tenant's lifecycle events, once they have been published.
    pub(super) async fn entities(&mut self) -> Result<(), StageIncomplete> {
        // Start at the oldest row that has an entity.
        let oldest =
            PagedScan::new(Cf::Audit, AuditEntityKey::all()).next(&self.args.store).await?;
        let oldest = oldest.iter().flatten().find_map(|(key, _)| AuditEntityKey::decode(key));
        let Some(mut after) = oldest.map(|key| key.audit_seq.saturating_sub(1)) else {
            return Ok(());
        };

        loop {
            let rows = self.audit.rows_after(after, PAGE_ROWS).await?;
            let Some((last, _)) = rows.last() else { return Ok(()) };
            after = last.audit_seq;

            let mut seqs = Vec::new();
            for (key, row) in &rows {
                if let Ok(row) = row
                    && self.owns_entity(key.audit_seq, row)?
                {
                    seqs.push(key.audit_seq);
                }
            }
            let Some(newest) = seqs.last().copied() else { continue };

            if self.audit.publishes() && !wait_until(MAX_WAIT, || self.is_published(newest)).await?
            {
                return Err("waiting for lifecycle.sinks to accept the tenant's events".into());
            }
            let deleted = self.audit.delete_entities(seqs).await?;
            self.progress.count("entities", deleted);
        }
    }

    fn is_published(&self, seq: u64) -> Result<bool, KvError> {
        let cursor = self.args.store.get(Cf::Default, META_LIFECYCLE_CURSOR)?;
        Ok(cursor.as_deref().and_then(read_u64).is_some_and(|cursor| cursor >= seq))
    }

    /// Whether a row has an entity, and is the tenant's or is about a route with one of the tenant's paths.
    fn owns_entity(&self, seq: u64, row: &AuditRow) -> Result<bool, KvError> {
        let is_own = row.tenant.as_ref() == Some(&self.progress.tenant);
        if !row.publish || !(is_own || row.action.starts_with("route.")) {
            return Ok(false);
        }
        let Some(entity) = self.audit.entity(seq)? else { return Ok(false) };
        let entity: Value = serde_json::from_slice(&entity).unwrap_or_default();
        Ok(is_own || entity["path"].as_str().is_some_and(|path| self.owns_path(path)))
    }
}
