//! Lists and deletes quarantined hooks.

use serde_json::json;

use super::Admin;
use super::bulk::check_step;
use crate::api::ApiError;
use crate::api::quarantine::{PurgedQuarantine, QuarantineEntry, QuarantineList};
use crate::bulk::BulkChunk;
use crate::edge::{ExaminedSummary, QuarantinePurgeStep, examine_summaries};
use crate::history::HistoryQuery;
use crate::model::bulk::Selection;
use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::history::Summary;
use crate::model::ids::DEFAULT_TENANT;
use crate::model::keys::{QuarantineKey, QuarantinePart};
use crate::ports::{Direction, Event, Moment, QuarantineDeletion};
use crate::sources::SourceSet;

/// Summaries that a listing reads at a time.
const PAGE_ROWS: usize = 500;

/// The most hooks that one request searches for a key.
const MAX_SEARCHED: usize = 10_000;

/// The bytes of hooks after which a request reads no further event id.
const MAX_READ_BYTES: usize = 64 << 20;

/// The most bytes of a header that an entry has.
const MAX_HEADER_BYTES: usize = 256;

impl Admin {
    /// Lists the selected hooks, newest first, without their bodies.
    ///
    /// # Errors
    /// `role_not_enabled`; or the store cannot be read.
    pub async fn quarantine(
        &self,
        selection: &Selection,
        limit: usize,
    ) -> Result<QuarantineList, ApiError> {
        self.must_be_edge()?;

        // One entry above the limit shows that there are more.
        let mut entries = Vec::new();
        let mut cursor = None;
        loop {
            let page = examine_summaries(
                &self.store,
                selection,
                Direction::Reverse,
                cursor.as_ref(),
                PAGE_ROWS,
            )
            .await?;
            let selected = page.summaries.into_iter().filter(|summary| summary.is_selected);
            let wanted = limit.saturating_add(1) - entries.len();
            entries.extend(selected.take(wanted).map(entry_of));

            cursor = page.next;
            if cursor.is_none() || entries.len() > limit {
                break;
            }
        }

        let more = entries.len() > limit;
        entries.truncate(limit);
        Ok(QuarantineList { entries, more, stopped_at: None })
    }

    /// Like [`Self::quarantine`], with the event id and type that each hook would have if it were released now, and
    /// with its sender if `may_read_headers`. `key` selects as in history.
    /// If a limit ends that search, `stopped_at` is the time of the first hook that it did not read.
    pub async fn search_quarantine(
        &self,
        selection: &Selection,
        key: Option<String>,
        limit: usize,
        may_read_headers: bool,
    ) -> Result<QuarantineList, ApiError> {
        let rows = if key.is_some() { MAX_SEARCHED + 1 } else { limit };
        let listed = self.quarantine(selection, rows).await?;
        let sources = self.sources.table().now();
        let read = self.store.read_snapshot(move |store| {
            let mut reader =
                HookReader { store, sources: &sources, may_read_headers, hooks: 0, bytes: 0 };
            Ok(match key {
                Some(key) => reader.search(listed, key, limit),
                None => reader.add_event_ids(listed),
            })
        });
        Ok(read.await?)
    }

    /// Deletes the selected hooks, oldest first. The reported deletions are durable.
    ///
    /// # Errors
    /// `role_not_enabled`, or a store error, after which the hooks deleted so far are gone, or will be.
    pub async fn purge_quarantine(
        &self,
        step: QuarantinePurgeStep,
    ) -> Result<PurgedQuarantine, ApiError> {
        self.must_be_edge()?;
        check_step(&step)?;
        let dry_run = step.is_dry_run;
        let BulkChunk { counts, mut next, .. } = self.quarantine.purge(step.clone()).await?;

        let deleted = counts.changed();
        if !dry_run && deleted > 0 {
            let reason = QuarantineDeletion::Purge;
            self.ingest.events.emit(&Event::QuarantineDeleted { reason, entries: deleted });
        } else if !dry_run {
            // A purge that deletes hooks commits its own audit row.
            self.audit.record(step.entry().detail(json!({"deleted": 0, "bytes": 0}))).await;
        }

        // The limit can be reached with the last match. If the rest cannot be read, there may be more.
        if next.is_some() {
            let rest =
                QuarantinePurgeStep { cursor: next.clone(), limit: 1, is_dry_run: true, ..step };
            if self.quarantine.purge(rest).await.is_ok_and(|rest| rest.counts.changed() == 0) {
                next = None;
            }
        }
        let next_cursor = next.map(|key| key.to_string());
        Ok(PurgedQuarantine {
            deleted,
            bytes: counts.bytes,
            more: next_cursor.is_some(),
            next_cursor,
            dry_run,
        })
    }
}

/// Reads quarantined hooks for their event ids, within the budget of one request.
struct HookReader<'a> {
    store: &'a dyn Moment,
    sources: &'a SourceSet,
    may_read_headers: bool,
    /// The hooks examined so far, and their size.
    hooks: usize,
    bytes: usize,
}

impl HookReader<'_> {
    /// Returns every entry. Those past the budget have no event id.
    fn add_event_ids(&mut self, mut listed: QuarantineList) -> QuarantineList {
        for entry in &mut listed.entries {
            // A hook that cannot be read is still listed, so that it can be deleted.
            let hook = if self.is_spent() { None } else { self.read(entry) };
            entry.dedupe_key = Some(None);
            if let Some(hook) = hook {
                self.describe(entry, &hook);
            }
        }
        listed
    }

    /// Returns up to `limit` entries whose hooks `key` selects.
    fn search(&mut self, listed: QuarantineList, key: String, limit: usize) -> QuarantineList {
        let query = HistoryQuery { key: Some(key), ..HistoryQuery::default() };
        let mut found = QuarantineList::default();
        for mut entry in listed.entries {
            if self.is_spent() {
                found.stopped_at = Some(entry.received_at);
                break;
            }

            let Some(hook) = self.read(&entry) else { continue };
            if !query.admits(hook.id, &Summary::of(&hook, None)) {
                continue;
            }
            if found.entries.len() == limit {
                found.more = true;
                break;
            }
            self.describe(&mut entry, &hook);
            found.entries.push(entry);
        }
        found
    }

    /// Adds the fields that only the hook itself has.
    fn describe(&self, entry: &mut QuarantineEntry, hook: &Envelope) {
        let source = self.sources.sources.get(&hook.source_id);
        entry.dedupe_key = Some(event_id(hook));
        entry.event_type = source.and_then(|source| source.selector().event_type(hook));
        if self.may_read_headers {
            let shown = self.sources.secrets_of(&hook.source_id).as_stored(hook);
            entry.user_agent = last_header(&shown, "user-agent");
            entry.forwarded_for = last_header(&shown, "x-forwarded-for");
        }
    }

    fn is_spent(&self) -> bool {
        self.hooks >= MAX_SEARCHED || self.bytes >= MAX_READ_BYTES
    }

    /// Returns the entry's hook, with its event id; `None` if it is gone or cannot be read.
    fn read(&mut self, entry: &QuarantineEntry) -> Option<Envelope> {
        self.hooks += 1;
        let value = self.store.get(Cf::Quarantine, &body_key(entry)).ok().flatten()?;
        self.bytes += value.len();
        with_event_id(value, self.sources)
    }
}

fn event_id(hook: &Envelope) -> Option<String> {
    hook.dedupe_key.as_deref().map(|id| String::from_utf8_lossy(id).into_owned())
}

/// Returns the end of a header's last value, because a proxy appends its client's address to what the client sent.
fn last_header(hook: &Envelope, name: &str) -> Option<String> {
    let mut headers = hook.headers.iter();
    let (_, value) = headers.rfind(|(other, _)| other.eq_ignore_ascii_case(name.as_bytes()))?;
    let end = value.get(value.len().saturating_sub(MAX_HEADER_BYTES)..)?;
    Some(String::from_utf8_lossy(end).into_owned())
}

fn body_key(entry: &QuarantineEntry) -> Vec<u8> {
    let (received_at_ms, id) = (entry.received_at, entry.id.as_bytes());
    QuarantineKey { part: QuarantinePart::Body, received_at_ms, id }.encode()
}

/// Decodes a hook, and gives it the dedupe key of its source's current rule. An unverified hook is stored without one.
fn with_event_id(value: Vec<u8>, sources: &SourceSet) -> Option<Envelope> {
    let hook = Envelope::decode_shared(&bytes::Bytes::from(value)).ok()?;
    let rule = sources.sources.get(&hook.source_id).and_then(|source| source.dedupe.as_ref());
    Some(Envelope { dedupe_key: rule.and_then(|rule| rule.key(&hook.headers, &hook.body)), ..hook })
}

/// An undecodable entry is listed by its key, because it also uses space.
fn entry_of(examined: ExaminedSummary) -> QuarantineEntry {
    let known = QuarantineEntry {
        id: String::from_utf8_lossy(&examined.key.id).into_owned(),
        received_at: examined.key.received_at_ms,
        size: examined.bytes,
        ..QuarantineEntry::default()
    };
    match examined.decoded {
        Ok((summary, _)) => QuarantineEntry {
            source_id: Some(summary.source_id),
            tenant_id: summary.tenant_id.or_else(|| Some(DEFAULT_TENANT.to_owned())),
            message: crate::tallies::reasons::explain(&summary.reason).to_owned(),
            reason: summary.reason,
            ..known
        },
        Err(error) => QuarantineEntry {
            reason: format!("unreadable: {error}"),
            message: "the entry is corrupt".to_owned(),
            ..known
        },
    }
}
