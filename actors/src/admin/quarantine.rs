//! `GET` and `DELETE /v1/quarantine`: lists and deletes quarantined hooks.

use std::ops::Range;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Admin;
use crate::api::ApiError;
use crate::history::HistoryQuery;
use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::history::Summary;
use crate::model::ids::DEFAULT_TENANT;
use crate::model::keys::{QuarantineKey, QuarantinePart, is_sentinel};
use crate::model::quarantine::{HeldFilter, StoredSummary, size_of};
use crate::ports::{Direction, Event, Moment, QuarantineDeletion, Scan};
use crate::sources::SourceSet;
use crate::store::after;

/// Summaries that a listing or a dry run reads at a time.
const PAGE_ROWS: usize = 500;

/// The most hooks that one request searches for a key.
const MAX_SEARCHED: usize = 10_000;

/// The bytes of hooks after which a request reads no further event id.
const MAX_READ_BYTES: usize = 64 << 20;

/// The most bytes of a header that an entry has.
const MAX_HEADER_BYTES: usize = 256;

/// The response to `GET /v1/quarantine`.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct QuarantineList {
    pub entries: Vec<QuarantineEntry>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    more: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped_at: Option<u64>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct QuarantineEntry {
    pub id: Option<String>,
    source_id: Option<String>,
    tenant_id: Option<String>,
    pub received_at: Option<u64>,
    reason: String,
    #[serde(default)]
    message: String,
    size: u64,
    /// Absent for a caller that may not read hooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    dedupe_key: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    event_type: Option<String>,
    /// The headers `User-Agent` and `X-Forwarded-For`. The address of the connection is not stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    user_agent: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    forwarded_for: Option<String>,
}

impl Admin {
    /// Lists quarantined hooks, newest first, without their bodies. `more` is present if the limit has left some out.
    ///
    /// # Errors
    /// `role_not_enabled`; or the store cannot be read.
    pub async fn quarantine(&self, limit: usize) -> Result<Value, ApiError> {
        self.quarantine_matching(&HeldFilter::default(), limit).await
    }

    /// Like [`Self::quarantine`], for the hooks that match `filter`.
    ///
    /// # Errors
    /// `role_not_enabled`; or the store cannot be read.
    pub async fn quarantine_matching(
        &self,
        filter: &HeldFilter,
        limit: usize,
    ) -> Result<Value, ApiError> {
        Ok(json!(self.list_quarantine(filter, limit).await?))
    }

    async fn list_quarantine(
        &self,
        filter: &HeldFilter,
        limit: usize,
    ) -> Result<QuarantineList, ApiError> {
        self.must_be_edge()?;

        // One entry above the limit shows that there are more.
        let mut range = range_of(filter);
        let mut entries = Vec::new();
        loop {
            let scan = Scan {
                cf: Cf::Quarantine,
                range: range.clone(),
                direction: Direction::Reverse,
                max_rows: PAGE_ROWS,
                max_bytes: usize::MAX,
            };
            let page = self.store.scan(scan).await?;
            let matching = page.pairs.iter().filter(|(key, value)| selects(filter, key, value));
            let wanted = limit.saturating_add(1) - entries.len();
            entries.extend(matching.take(wanted).map(|(key, value)| entry_of(key, value)));

            match page.pairs.last() {
                Some((last, _)) if page.more && entries.len() <= limit => {
                    range.end.clone_from(last)
                }
                Some(_) | None => break,
            }
        }

        let more = entries.len() > limit;
        entries.truncate(limit);
        Ok(QuarantineList { entries, more, stopped_at: None })
    }

    /// Like [`Self::quarantine_matching`], with the event id and type that each hook would have if it were released now, and
    /// with its sender if `may_read_headers`. `key` selects as in history.
    /// If a limit ends that search, `stopped_at` is the time of the first hook that it did not read.
    pub async fn search_quarantine(
        &self,
        filter: &HeldFilter,
        key: Option<String>,
        limit: usize,
        may_read_headers: bool,
    ) -> Result<Value, ApiError> {
        let rows = if key.is_some() { MAX_SEARCHED + 1 } else { limit };
        let listed = self.list_quarantine(filter, rows).await?;
        let sources = self.sources.table().now();
        let read = self.store.read_snapshot(move |store| {
            let mut reader =
                HookReader { store, sources: &sources, may_read_headers, hooks: 0, bytes: 0 };
            Ok(json!(match key {
                Some(key) => reader.search(listed, key, limit),
                None => reader.add_event_ids(listed),
            }))
        });
        Ok(read.await?)
    }

    /// Deletes quarantined hooks, oldest first, and returns their number. The reported deletions are durable. `more` is
    /// present if the limit may have left some.
    ///
    /// # Errors
    /// `role_not_enabled`, or a store error, after which the hooks deleted so far are gone, or will be.
    pub async fn purge_quarantine(
        &self,
        filter: &HeldFilter,
        limit: usize,
    ) -> Result<Value, ApiError> {
        self.must_be_edge()?;
        let gone = self.quarantine.purge(filter, limit).await?;

        if gone.entries > 0 {
            let reason = QuarantineDeletion::Purge;
            self.ingest.events.emit(&Event::QuarantineDeleted { reason, entries: gone.entries });
        } else {
            // A purge that deletes hooks commits its own audit row.
            let entry = filter.purge_entry(limit).detail(json!({"deleted": 0, "bytes": 0}));
            self.audit.record(entry).await;
        }

        let mut purged = json!({"deleted": gone.entries, "bytes": gone.bytes});
        if gone.entries == limit as u64 && self.may_have_quarantined(filter).await {
            purged["more"] = json!(true);
        }
        Ok(purged)
    }

    /// Whether a quarantined hook matches the filter. Also true if that cannot be read.
    async fn may_have_quarantined(&self, filter: &HeldFilter) -> bool {
        match self.list_quarantine(filter, 0).await {
            Ok(rest) => rest.more,
            Err(_) => true,
        }
    }

    /// Returns what [`Self::purge_quarantine`] would return now, and deletes nothing.
    ///
    /// # Errors
    /// `role_not_enabled`; or the store cannot be read.
    pub async fn preview_quarantine_purge(
        &self,
        filter: &HeldFilter,
        limit: usize,
    ) -> Result<Value, ApiError> {
        self.must_be_edge()?;

        let mut range = range_of(filter);
        let mut entries = 0;
        let mut bytes = 0_u64;
        let mut more = true;
        while more && entries < limit {
            let scan = Scan {
                cf: Cf::Quarantine,
                range: range.clone(),
                direction: Direction::Forward,
                max_rows: PAGE_ROWS,
                max_bytes: usize::MAX,
            };
            let page = self.store.scan(scan).await?;
            more = page.more;
            if let Some((last, _)) = page.pairs.last() {
                range.start = after(last);
            }

            let matching = page.pairs.iter().filter(|(key, value)| selects(filter, key, value));
            for (_, summary) in matching.take(limit - entries) {
                entries += 1;
                bytes = bytes.saturating_add(size_of(summary));
            }
        }
        Ok(json!({"deleted": entries, "bytes": bytes, "dry_run": true}))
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
                found.stopped_at = entry.received_at;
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
        let value = self.store.get(Cf::Quarantine, &body_key(entry)?).ok().flatten()?;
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

fn body_key(entry: &QuarantineEntry) -> Option<Vec<u8>> {
    let received_at_ms = entry.received_at?;
    let id = entry.id.as_ref()?.as_bytes();
    Some(QuarantineKey { part: QuarantinePart::Body, received_at_ms, id }.encode())
}

/// Decodes a hook, and gives it the dedupe key of its source's current rule. An unverified hook is stored without one.
fn with_event_id(value: Vec<u8>, sources: &SourceSet) -> Option<Envelope> {
    let hook = Envelope::decode_shared(&bytes::Bytes::from(value)).ok()?;
    let rule = sources.sources.get(&hook.source_id).and_then(|source| source.dedupe.as_ref());
    Some(Envelope { dedupe_key: rule.and_then(|rule| rule.key(&hook.headers, &hook.body)), ..hook })
}

fn range_of(filter: &HeldFilter) -> Range<Vec<u8>> {
    let since = filter.since_ms.unwrap_or(0);
    let until = filter.until_ms.unwrap_or(u64::MAX);
    QuarantineKey::between(QuarantinePart::Summary, since, until)
}

/// Whether a row in the filter's range is a summary that matches it.
fn selects(filter: &HeldFilter, key: &[u8], value: &[u8]) -> bool {
    if is_sentinel(Cf::Quarantine, key, value) {
        return false;
    }
    match StoredSummary::decode(value) {
        Ok(summary) => filter.takes(&summary),
        Err(_) => filter.is_by_time(),
    }
}

/// An undecodable entry is listed by its key, because it also uses space.
fn entry_of(key: &[u8], value: &[u8]) -> QuarantineEntry {
    match StoredSummary::decode(value) {
        Ok(summary) => QuarantineEntry {
            id: Some(summary.id),
            source_id: Some(summary.source_id),
            tenant_id: summary.tenant_id.or_else(|| Some(DEFAULT_TENANT.to_owned())),
            received_at: Some(summary.received_at_ms),
            message: crate::tallies::reasons::explain(&summary.reason).to_owned(),
            reason: summary.reason,
            size: summary.size,
            ..QuarantineEntry::default()
        },
        Err(error) => {
            let key = QuarantineKey::decode(key);
            QuarantineEntry {
                id: key.map(|key| String::from_utf8_lossy(key.id).into_owned()),
                received_at: key.map(|key| key.received_at_ms),
                reason: format!("unreadable: {error}"),
                message: "the entry is corrupt".to_owned(),
                size: value.len() as u64,
                ..QuarantineEntry::default()
            }
        }
    }
}
