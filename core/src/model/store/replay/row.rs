//! The stored form of a job: one term, a map with atom keys.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::{JobCounts, JobCursor, JobFilter, JobKind, JobStatus, ReplayJob};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::etf::{EtfError, Reader, Term, TermWriter};
use crate::model::ids::{HookId, Seq};
use crate::model::keys::ReplayKey;

/// The keys that this release reads and writes.
const KEYS: [&str; 20] = [
    CLOCK_ERROR,
    "created_at",
    "cursor",
    "dead",
    "delivered",
    "error",
    "filter",
    "finished_at",
    "id",
    "kind",
    "max_lag_ms",
    "moved",
    "rate",
    "scanned",
    "skipped",
    "skipped_by",
    "state",
    "total",
    "updated_at",
    "upto",
];

/// The keys of the last seq, the payload filter, the search and the sink ids, each as JSON text. They are in the map `filter`, so
/// a release that does not know them rejects the row instead of running the job without them.
const LAST_SEQ: &str = "last_seq";
const PAYLOAD: &str = "payload";
const SEARCH: &str = "search";
const SINK_IDS: &str = "sink_ids";

/// It is outside of `filter`, because a release that ignores it only skips more hooks.
const CLOCK_ERROR: &str = "clock_error_ms";

impl ReplayJob {
    /// Adds the job's row to `batch`.
    pub fn put(&self, batch: &mut Batch) {
        batch.put(Cf::Default, &ReplayKey(self.id.as_str()).encode(), &self.encode());
    }

    /// Encodes the row deterministically: the known keys in alphabetical order, then the clock error and the unknown ones.
    pub fn encode(&self) -> Vec<u8> {
        let keys = KEYS.len() - usize::from(self.clock_error_ms.is_none()) + self.unknown.len();
        let counts = &self.counts;

        let mut out = Vec::with_capacity(512);
        TermWriter::versioned(&mut out).map(keys, |map| {
            map.key("created_at").uint(self.created_at_ms);
            write_cursor(map.key("cursor"), &self.cursor);
            map.key("dead").uint(counts.dead);
            map.key("delivered").uint(counts.delivered);
            map.key("error").optional_text(self.error.as_deref());
            write_filter(map.key("filter"), self);
            write_optional(map.key("finished_at"), self.finished_at_ms);
            map.key("id").text(self.id.as_str());
            map.key("kind").atom(self.kind.stored().as_str());
            map.key("max_lag_ms").uint(self.max_lag_ms);
            map.key("moved").uint(counts.moved);
            map.key("rate").uint(self.rate);
            map.key("scanned").uint(counts.scanned);
            map.key("skipped").uint(counts.skipped);
            map.key("skipped_by").map(counts.skipped_by.len(), |reasons| {
                for (reason, count) in &counts.skipped_by {
                    reasons.binary_key(reason.as_bytes()).uint(*count);
                }
            });
            map.key("state").atom(self.state.as_str());
            map.key("total").uint(counts.total);
            map.key("updated_at").uint(self.updated_at_ms);
            write_optional(map.key("upto"), self.upto_ms);

            if let Some(error_ms) = self.clock_error_ms {
                let (mut key, mut value) = (Vec::new(), Vec::new());
                TermWriter::bare(&mut key).atom(CLOCK_ERROR);
                TermWriter::bare(&mut value).uint(error_ms);
                map.raw_pair(&key, &value);
            }
            for (key, value) in &self.unknown {
                map.raw_pair(key, value);
            }
        });
        out
    }

    /// Decodes a stored value.
    ///
    /// # Errors
    /// The value is not a valid job, or has a kind, a state or a filter field that this release does not know.
    pub fn decode(value: &[u8]) -> Result<Self, EtfError> {
        let term = Term::decode(value)?;
        let stored_kind = required(&term, "kind", |kind| JobKind::parse_stored(kind.as_atom()?))?;
        let filter = term.get("filter").ok_or(EtfError::MissingKey("filter"))?;

        let search: Option<Value> = optional(filter, SEARCH, json_or_default)?;
        let kind = match &search {
            Some(search) if search.get("resend").is_some() => JobKind::Resend,
            Some(_) => JobKind::Search,
            None => stored_kind,
        };

        let skipped_by = optional(&term, "skipped_by", read_skipped_by)?;
        let number = |key| required(&term, key, Term::as_u64);
        Ok(Self {
            id: required(&term, "id", |id| HookId::parse(&text(id)?))?,
            kind,
            filter: read_filter(filter, stored_kind)?,
            rate: number("rate")?,
            max_lag_ms: number("max_lag_ms")?,
            state: required(&term, "state", |state| JobStatus::parse(state.as_atom()?))?,
            created_at_ms: number("created_at")?,
            updated_at_ms: number("updated_at")?,
            finished_at_ms: optional(&term, "finished_at", Term::as_u64)?,
            cursor: optional(&term, "cursor", read_cursor)?.unwrap_or(JobCursor::Start),
            upto_ms: optional(&term, "upto", Term::as_u64)?,
            counts: JobCounts {
                moved: number("moved")?,
                scanned: number("scanned")?,
                total: optional(&term, "total", Term::as_u64)?.unwrap_or(0),
                skipped: number("skipped")?,
                skipped_by: skipped_by.unwrap_or_default(),
                delivered: number("delivered")?,
                dead: number("dead")?,
            },
            error: optional(&term, "error", lossy_text)?,
            payload_filter: optional(filter, PAYLOAD, json_or_default)?,
            sink_ids: optional(filter, SINK_IDS, json_or_default)?,
            last_seq: optional(filter, LAST_SEQ, json_or_default::<Option<u64>>)?
                .flatten()
                .map(Seq),
            search,
            clock_error_ms: term.get(CLOCK_ERROR).and_then(Term::as_u64),
            unknown: unknown_pairs(value)?,
        })
    }
}

/// A key and its value, each as a term without a version byte.
type EncodedPair = (Vec<u8>, Vec<u8>);

/// Returns the pairs of a stored job whose keys are not in [`KEYS`].
fn unknown_pairs(job: &[u8]) -> Result<Vec<EncodedPair>, EtfError> {
    let mut unknown = Vec::new();
    Reader::versioned(job)?.map(|key, value| {
        let value = value.raw()?;
        let is_known = key.as_atom().is_some_and(|name| KEYS.contains(&name));
        if !is_known {
            unknown.push((key.canonical(), value.to_vec()));
        }
        Ok::<_, EtfError>(())
    })?;
    Ok(unknown)
}

/// Reads JSON text. The default of a corrupt one is an invalid filter or search, or a list that selects no sink.
fn json_or_default<T: DeserializeOwned + Default>(term: &Term<'_>) -> Option<T> {
    Some(serde_json::from_slice(term.as_binary()?).unwrap_or_default())
}

fn read_skipped_by(term: &Term<'_>) -> Option<BTreeMap<String, u64>> {
    let mut skipped_by = BTreeMap::new();
    for (reason, count) in pairs(term)? {
        skipped_by.insert(text(reason)?, count.as_u64()?);
    }
    Some(skipped_by)
}

fn write_optional(writer: &mut TermWriter<'_>, number: Option<u64>) {
    match number {
        Some(number) => writer.uint(number),
        None => writer.nil(),
    }
}

fn write_cursor(writer: &mut TermWriter<'_>, cursor: &JobCursor) {
    match cursor {
        JobCursor::Start => writer.nil(),
        JobCursor::After(key) => writer.binary(key),
        JobCursor::Segment { first_seq, offset } => {
            writer.tuple(2);
            writer.uint(first_seq.0);
            match offset {
                Some(offset) => writer.uint(*offset),
                None => writer.atom("done"),
            }
        }
    }
}

fn read_cursor(term: &Term<'_>) -> Option<JobCursor> {
    let Term::Tuple(parts) = term else {
        return Some(JobCursor::After(term.as_binary()?.to_vec()));
    };
    let [first_seq, offset] = parts.as_slice() else { return None };
    let offset = if offset.as_atom() == Some("done") { None } else { Some(offset.as_u64()?) };
    Some(JobCursor::Segment { first_seq: Seq(first_seq.as_u64()?), offset })
}

/// Writes only the fields that are set.
fn write_filter(writer: &mut TermWriter<'_>, job: &ReplayJob) {
    let JobFilter { source_id, id, tenant, since, until, from, to, sinks, force } = &job.filter;
    let last_seq = job.last_seq.map(|seq| seq.0.to_string());
    let payload = job.payload_filter.as_ref().map(Value::to_string);
    let search = job.search.as_ref().map(Value::to_string);
    let sink_ids = job.sink_ids.as_ref().map(|ids| json!(ids).to_string());

    // A map begins with its size, so this list has one item for each key below.
    let is_set = [
        *force,
        from.is_some(),
        id.is_some(),
        last_seq.is_some(),
        payload.is_some(),
        search.is_some(),
        since.is_some(),
        sink_ids.is_some(),
        sinks.is_some(),
        source_id.is_some(),
        tenant.is_some(),
        to.is_some(),
        until.is_some(),
    ];
    let keys = is_set.into_iter().filter(|is_set| *is_set).count();

    // The keys must be in ascending order.
    writer.map(keys, |map| {
        if *force {
            map.key("force").bool(true);
        }
        if let Some(from) = from {
            map.key("from").uint(*from);
        }
        if let Some(id) = id {
            map.key("id").text(id);
        }
        if let Some(json) = last_seq {
            map.key(LAST_SEQ).text(&json);
        }
        if let Some(json) = payload {
            map.key(PAYLOAD).text(&json);
        }
        if let Some(json) = search {
            map.key(SEARCH).text(&json);
        }
        if let Some(since) = since {
            map.key("since").uint(*since);
        }
        if let Some(json) = sink_ids {
            map.key(SINK_IDS).text(&json);
        }
        if let Some(sinks) = sinks {
            map.key("sinks").list(sinks.iter(), |writer, sink| writer.uint(*sink));
        }
        if let Some(source_id) = source_id {
            map.key("source_id").text(source_id);
        }
        if let Some(tenant) = tenant {
            map.key("tenant").text(tenant);
        }
        if let Some(to) = to {
            map.key("to").uint(*to);
        }
        if let Some(until) = until {
            map.key("until").uint(*until);
        }
    });
}

/// Whether the stored filter of a job of this kind may have the key.
fn is_filter_key(key: &str, kind: JobKind) -> bool {
    match key {
        PAYLOAD | LAST_SEQ | SEARCH => kind == JobKind::Archive,
        SINK_IDS => kind.filter_fields().contains(&"sinks"),
        field => kind.filter_fields().contains(&field),
    }
}

/// Rejects an unknown field: ignoring it would replay more than was requested.
fn read_filter(term: &Term<'_>, kind: JobKind) -> Result<JobFilter, EtfError> {
    for (key, value) in pairs(term).ok_or(invalid("filter"))? {
        let is_known = key.as_atom().is_some_and(|key| is_filter_key(key, kind));
        if !is_known && !is_nil(value) {
            return Err(invalid("filter"));
        }
    }

    Ok(JobFilter {
        source_id: optional(term, "source_id", text)?,
        id: optional(term, "id", text)?,
        tenant: optional(term, "tenant", text)?,
        since: optional(term, "since", Term::as_u64)?,
        until: optional(term, "until", Term::as_u64)?,
        from: optional(term, "from", Term::as_u64)?,
        to: optional(term, "to", Term::as_u64)?,
        sinks: optional(term, "sinks", |sinks| {
            let Term::List(sinks) = sinks else { return None };
            sinks.iter().map(Term::as_u64).collect()
        })?,
        force: optional(term, "force", |force| force.as_atom()?.parse().ok())?.unwrap_or(false),
    })
}

/// Reads a key that may be absent or `nil`.
fn optional<'t, 'a, T>(
    map: &'t Term<'a>,
    key: &'static str,
    read: impl FnOnce(&'t Term<'a>) -> Option<T>,
) -> Result<Option<T>, EtfError> {
    let value = map.get(key).filter(|value| !is_nil(value));
    value.map(|value| read(value).ok_or(invalid(key))).transpose()
}

fn required<'t, 'a, T>(
    map: &'t Term<'a>,
    key: &'static str,
    read: impl FnOnce(&'t Term<'a>) -> Option<T>,
) -> Result<T, EtfError> {
    optional(map, key, read)?.ok_or(EtfError::MissingKey(key))
}

const fn invalid(key: &'static str) -> EtfError {
    EtfError::Malformed { what: key, at: 0 }
}

fn is_nil(term: &Term<'_>) -> bool {
    term.as_atom() == Some("nil")
}

fn text(term: &Term<'_>) -> Option<String> {
    std::str::from_utf8(term.as_binary()?).ok().map(str::to_owned)
}

fn lossy_text(term: &Term<'_>) -> Option<String> {
    Some(String::from_utf8_lossy(term.as_binary()?).into_owned())
}

fn pairs<'t, 'a>(term: &'t Term<'a>) -> Option<&'t [(Term<'a>, Term<'a>)]> {
    let Term::Map(pairs) = term else { return None };
    Some(pairs)
}
