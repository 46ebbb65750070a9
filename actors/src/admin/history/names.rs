//! Checks the names in a selection, so that a typo is an error instead of an empty result.
//!
//! A name is known if the configuration has it, or if a stored hook has it: hooks outlive their source and their sink. Only a
//! name that the configuration lacks costs a read, and each place is read for a limited time. If a place that the request itself
//! reads cannot be read to its end, the name passes.

use std::time::Duration;

use tokio::time::timeout;

use crate::admin::Admin;
use crate::api::ApiError;
use crate::dispatch::SinkRef;
use crate::history::read::stored_tenants;
use crate::history::{HistoryQuery, HookPlace, SelectedNames, UnknownName};
use crate::model::bulk::Selection;
use crate::model::ids::{DEFAULT_TENANT, Seq};
use crate::sources::{Found, SourceSet};

/// The time for the lookup in one place.
const LOOKUP_TIME: Duration = Duration::from_secs(1);

/// The sink of a dead letter that is for every sink.
const EVERY_SINK: &str = "*";

/// The result of a lookup in one place.
enum Lookup {
    Found,
    Absent,
    Incomplete,
}

impl Admin {
    /// `place` is the last one that the request reads.
    ///
    /// # Errors
    /// The first unknown name.
    pub async fn check_names(
        &self,
        names: SelectedNames<'_>,
        place: HookPlace,
    ) -> Result<(), UnknownName> {
        // Until the runtime sources are loaded, any name may be one of theirs.
        let Ok(sources) = self.sources() else { return Ok(()) };
        let source_id = names.source_id.map(str::to_owned);
        let of_source = HistoryQuery { source_id, ..HistoryQuery::default() };

        if let Some(id) = names.source_id {
            match sources.find(id) {
                Found::Source(_) => {}
                Found::Unreadable => return Ok(()),
                Found::Unknown if self.may_be_stored(&of_source, place).await => {}
                Found::Unknown => return Err(UnknownName::of_source(id, &sources)),
            }
        }
        if let Some(tenant) = names.tenant_id {
            self.check_tenant(tenant, &sources, place).await?;
        }

        if let Some(id) = names.sink.filter(|id| *id != EVERY_SINK)
            && let Some(unknown) = unconfigured_sink("sink", id, names.source_id, &sources)
            && !self
                .may_be_stored(&HistoryQuery { sink: Some(id.into()), ..of_source }, place)
                .await
        {
            return Err(unknown);
        }
        let unknown = |id| unconfigured_sink("to_sink", id, names.source_id, &sources);
        names.to_sink.and_then(unknown).map_or(Ok(()), Err)
    }

    /// The store lists every tenant that has had a hook in the queue. Only the archive can have others, from other nodes.
    async fn check_tenant(
        &self,
        tenant: &str,
        sources: &SourceSet,
        place: HookPlace,
    ) -> Result<(), UnknownName> {
        let configured =
            || sources.sources.iter().map(|source| source.tenant.as_str()).chain([DEFAULT_TENANT]);
        let query = HistoryQuery { tenant_id: Some(tenant.to_owned()), ..HistoryQuery::default() };
        if configured().any(|known| known == tenant)
            || !matches!(self.tenant(tenant), Err(ApiError::TenantNotFound { .. }))
            || self.may_be_in(HookPlace::Archive, &query, place).await
        {
            return Ok(());
        }

        let stored = self.read_history(|_, store| stored_tenants(store)).await.unwrap_or_default();
        let known = configured().map(str::to_owned).chain(stored).filter(|id| !id.is_empty());
        let (name, known) = (tenant.to_owned(), known.collect());
        Err(UnknownName { field: "tenant_id", noun: "tenant", name, known })
    }

    async fn may_be_stored(&self, query: &HistoryQuery, last_read: HookPlace) -> bool {
        use HookPlace::{Archive, History, Quarantine, Queue};

        // Neither a quarantined hook nor an archived one has sinks.
        let places = match query.sink {
            Some(_) => &[Queue, History][..],
            None => &[Quarantine, Queue, History, Archive],
        };
        for place in places {
            if self.may_be_in(*place, query, last_read).await {
                return true;
            }
        }
        false
    }

    async fn may_be_in(
        &self,
        place: HookPlace,
        query: &HistoryQuery,
        last_read: HookPlace,
    ) -> bool {
        let lookup = async {
            match place {
                HookPlace::Quarantine => self.look_in_quarantine(query).await,
                HookPlace::Queue => self.look_in_queue(query).await,
                HookPlace::History => self.look_in_history(query).await,
                HookPlace::Archive => self.look_in_archive(query).await,
            }
        };
        match timeout(LOOKUP_TIME, lookup).await {
            Ok(Ok(Lookup::Found)) => true,
            Ok(Ok(Lookup::Absent) | Err(ApiError::RoleNotEnabled { .. })) => false,
            Ok(Ok(Lookup::Incomplete) | Err(_)) | Err(_) => place <= last_read,
        }
    }

    async fn look_in_quarantine(&self, query: &HistoryQuery) -> Result<Lookup, ApiError> {
        let selection = Selection { source_id: query.source_id.clone(), ..Selection::default() };
        let listed = self.quarantine(&selection, 1).await?;
        Ok(if listed.entries.is_empty() { Lookup::Absent } else { Lookup::Found })
    }

    async fn look_in_queue(&self, query: &HistoryQuery) -> Result<Lookup, ApiError> {
        let mut next = Some(Seq::FIRST);
        while let Some(start) = next {
            let (query, seqs) = (query.clone(), start..Seq(u64::MAX));
            let page =
                self.read_history(move |view, store| view.queued_page(store, &query, seqs, 1));
            let page = page.await?;

            // A page is incomplete if a row has the name, and its hook is unreadable.
            if page.is_incomplete || !page.matches.is_empty() {
                return Ok(Lookup::Found);
            }
            next = page.next;
        }
        Ok(Lookup::Absent)
    }

    async fn look_in_history(&self, query: &HistoryQuery) -> Result<Lookup, ApiError> {
        if !self.keeps_history() {
            return Ok(Lookup::Absent);
        }

        let mut cursor = None;
        loop {
            let page = self.history(query.clone(), cursor, 1).await?;
            cursor = page.next_cursor;
            if !page.hooks.is_empty() {
                return Ok(Lookup::Found);
            } else if !page.unreadable.is_empty() {
                return Ok(Lookup::Incomplete);
            } else if cursor.is_none() {
                return Ok(Lookup::Absent);
            }
        }
    }

    async fn look_in_archive(&self, query: &HistoryQuery) -> Result<Lookup, ApiError> {
        let mut cursor = None;
        loop {
            let page = self.search_payloads(query.clone(), None, cursor, 1).await?;
            cursor = page.next_cursor;
            if !page.hooks.is_empty() {
                return Ok(Lookup::Found);
            } else if !page.unreadable.is_empty() {
                return Ok(Lookup::Incomplete);
            } else if cursor.is_none() {
                return Ok(Lookup::Absent);
            }
        }
    }
}

/// Returns `None` if the selected source, or without one any source, has a sink with this id.
fn unconfigured_sink(
    field: &'static str,
    id: &str,
    source_id: Option<&str>,
    sources: &SourceSet,
) -> Option<UnknownName> {
    let sinks = || {
        let selected = sources.sources.iter().filter(|own| source_id.is_none_or(|id| id == own.id));
        selected.flat_map(|source| SinkRef::all(source))
    };
    if sinks().any(|sink| sink.matches(id)) {
        return None;
    }
    let known = sinks().map(|sink| sink.id()).collect();
    Some(UnknownName { field, noun: "sink", name: id.to_owned(), known })
}
