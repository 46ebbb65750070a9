//! Control socket routes that give the host's owner access to the node's object stores.
//!
//! A large object is never fully in memory: an upload is spooled to a file until it is stored, and the client requests a
//! download in ranges.

use std::fmt::Write;
use std::time::Duration;

use ankusa_actors::model::audit::Entry;
use ankusa_actors::ports::{Blob, BlobEntry, BlobError, BlobKey, BlobStores};
use axum::body::Body;
use axum::extract::{RawQuery, Request, State};
use axum::http::header::{CONTENT_TYPE, EXPECT, RETRY_AFTER};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::stream;
use serde_json::{Value, json};
use tracing::info;

use super::caller::acting;
use super::query::Fields;
use super::refusal::Refusal;
use super::router::{Control, refuse};
use super::spool::SpoolError;
use super::table::{DELETE, GET, PUT, Table};
use crate::blob::advice::what_to_do;

/// Maximum size of one range read, in bytes.
pub(crate) const RANGE_MAX_BYTES: u64 = 8 << 20;

/// The header in which `stat` returns an object's version, for the `version` parameter of a range read.
pub(crate) const VERSION_HEADER: &str = "ankusa-object-version";

/// Lines of a listing per write.
const LINES_PER_WRITE: usize = 1_000;

type Answer = Result<Response, Refusal>;

pub(super) fn control_routes() -> Table<Control> {
    let statuses = [200, 400, 404, 502, 503, 504];
    let of_write = [200, 400, 404, 409, 500, 502, 503, 504, 507];
    Table::new()
        .local_row(GET, "/v1/blob/list", list, &statuses)
        .local_row(GET, "/v1/blob/stat", stat, &statuses)
        .local_row(GET, "/v1/blob/object", read, &statuses)
        .local_row(PUT, "/v1/blob/object", acting(write), &of_write)
        .local_row(DELETE, "/v1/blob/object", acting(remove), &statuses)
}

/// Returns the store called `name`: `segments`, `backup`, `claims` or, if there are several, `claims[1]`.
fn store_by_name<'a>(stores: &'a BlobStores, name: &str) -> Option<&'a dyn Blob> {
    let found = match name {
        "segments" => Some(&stores.segments),
        "backup" => Some(&stores.backup),
        "claims" => stores.claims.first(),
        other => {
            let at = other.strip_circumfix("claims[", ']')?;
            at.parse().ok().and_then(|at: usize| stores.claims.get(at))
        }
    };
    found.map(AsRef::as_ref)
}

/// The store and object that a request addresses.
struct ObjectRef<'a> {
    name: String,
    store: &'a dyn Blob,
    key: BlobKey,
}

fn store<'a>(control: &'a Control, fields: &Fields) -> Result<(String, &'a dyn Blob), Refusal> {
    let name = fields.text("store").unwrap_or_default();
    match store_by_name(&control.stores, name) {
        Some(store) => Ok((name.to_owned(), store)),
        None => {
            let claims = control.stores.claims.len();
            let known = format!("segments, backup, claims[0] to claims[{}]", claims.max(1) - 1);
            Err(invalid("store", &format!("this node has {known}")))
        }
    }
}

fn object_ref<'a>(control: &'a Control, fields: &Fields) -> Result<ObjectRef<'a>, Refusal> {
    let (name, store) = store(control, fields)?;
    let key = BlobKey::new(fields.text("key").unwrap_or_default());
    let key = key.map_err(|error| invalid("key", &error.to_string()))?;
    Ok(ObjectRef { name, store, key })
}

fn invalid(field: &str, message: &str) -> Refusal {
    let body = json!({"error": "invalid_filter", "field": field, "message": message});
    Refusal::new(StatusCode::BAD_REQUEST, &body)
}

/// Lists objects as JSON lines. The last line has the totals, so a client can detect a truncated listing by its absence.
async fn list(State(control): State<Control>, RawQuery(query): RawQuery) -> Answer {
    let fields = Fields::read(query.as_deref(), &["store", "prefix"])?;
    let (_, store) = store(&control, &fields)?;
    let listed = store.list(fields.text("prefix").unwrap_or_default(), None).await;
    let listed = listed.map_err(|error| failed(&error))?;

    let bytes = listed.iter().fold(0, |sum: u64, entry| sum.saturating_add(entry.bytes));
    let totals = json!({"end": true, "objects": listed.len(), "bytes": bytes});

    // Each piece is formatted only when the connection takes it.
    let mut left = listed.into_iter();
    let pieces = std::iter::from_fn(move || {
        let mut text = String::new();
        for BlobEntry { key, bytes } in left.by_ref().take(LINES_PER_WRITE) {
            // Writing to a string does not fail.
            let _ = writeln!(text, "{}", json!({"key": key, "bytes": bytes}));
        }
        if text.is_empty() { None } else { Some(text) }
    });
    let pages = stream::iter(pieces.chain([format!("{totals}\n")]).map(Ok::<_, !>));
    Ok(([(CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(pages)).into_response())
}

async fn stat(State(control): State<Control>, RawQuery(query): RawQuery) -> Answer {
    let fields = Fields::read(query.as_deref(), &["store", "key"])?;
    let ObjectRef { name, store, key } = object_ref(&control, &fields)?;
    let meta = store.head(&key, None).await.map_err(|error| failed(&error))?;

    let found = json!({"store": name, "key": key.as_str(), "bytes": meta.bytes});
    let mut answer = axum::Json(found).into_response();
    if let Some(version) = meta.version.and_then(|version| HeaderValue::try_from(version).ok()) {
        answer.headers_mut().insert(VERSION_HEADER, version);
    }
    Ok(answer)
}

/// Returns the entire object, checked against its digest, or a range. With `version`, a range of another version is an
/// error.
async fn read(State(control): State<Control>, RawQuery(query): RawQuery) -> Answer {
    let fields = Fields::read(query.as_deref(), &["store", "key", "offset", "length", "version"])?;
    let ObjectRef { store, key, .. } = object_ref(&control, &fields)?;
    let offset: Option<u64> = fields.read_as("offset")?;
    let length: Option<u64> = fields.read_as("length")?;
    if length.is_some_and(|length| length > RANGE_MAX_BYTES) {
        return Err(invalid("length", &format!("must be at most {RANGE_MAX_BYTES}")));
    }

    let is_whole = offset.is_none() && length.is_none();
    let offset = offset.unwrap_or(0);
    let length = length.unwrap_or(RANGE_MAX_BYTES);
    let read = match fields.text("version") {
        Some(_) if is_whole => return Err(invalid("version", "requires offset or length")),
        Some(version) => store.get_range_of(&key, version, offset, length, None).await,
        None if is_whole => store.get(&key, None).await,
        None => store.get_range(&key, offset, length, None).await,
    };

    let bytes = read.map_err(|error| failed(&error))?;
    Ok(([(CONTENT_TYPE, "application/octet-stream")], bytes).into_response())
}

struct WriteTarget<'a> {
    object: ObjectRef<'a>,
    /// The object must not exist yet.
    if_absent: bool,
}

fn write_target<'a>(control: &'a Control, query: Option<&str>) -> Result<WriteTarget<'a>, Refusal> {
    let fields = Fields::read(query, &["store", "key", "if_absent"])?;
    Ok(WriteTarget { object: object_ref(control, &fields)?, if_absent: fields.flag("if_absent")? })
}

async fn write(
    State(control): State<Control>,
    RawQuery(query): RawQuery,
    request: Request,
) -> Answer {
    // A client that waits for `100 Continue` can be rejected before it sends the body.
    let target = match write_target(&control, query.as_deref()) {
        Err(refusal) if request.headers().contains_key(EXPECT) => return Err(refusal),
        target => target,
    };

    // Read the body before any other error: a client that is still sending does not read the response.
    let body = control.spool.take(request.into_body()).await;
    let WriteTarget { object: ObjectRef { name, store, key }, if_absent } = target?;
    let body = body.map_err(|why| spool_failed(&why))?;

    let bytes = body.bytes();
    let detail = json!({"store": name, "bytes": bytes, "if_absent": if_absent});
    let entry = Entry::new("blob.put", key.as_str()).detail(detail);
    let pending = control.api.admin.audit.begin(entry).await;

    // Each step is limited by the store's `op_deadline_ms` alone.
    let put = if if_absent {
        store.put_if_absent_in_steps(&key, body, Duration::MAX).await
    } else {
        store.put_in_steps(&key, body, Duration::MAX).await
    };
    pending.finish(put.is_ok(), Value::Null).await;

    put.map_err(|error| failed(&error))?;
    info!(store = name, %key, bytes, if_absent, "object written");
    Ok(axum::Json(json!({"store": name, "key": key.as_str(), "bytes": bytes})).into_response())
}

async fn remove(State(control): State<Control>, RawQuery(query): RawQuery) -> Answer {
    let fields = Fields::read(query.as_deref(), &["store", "key"])?;
    let ObjectRef { name, store, key } = object_ref(&control, &fields)?;

    let entry = Entry::new("blob.delete", key.as_str()).detail(json!({"store": name}));
    let deleted = control.api.admin.audit.run(entry, store.delete(&key, None)).await;
    deleted.map_err(|error| failed(&error))?;
    info!(store = name, %key, "object deleted");
    Ok(axum::Json(json!({"store": name, "removed": key.as_str()})).into_response())
}

fn spool_failed(why: &SpoolError) -> Refusal {
    let (status, error, message) = match why {
        SpoolError::Broken(why) => (StatusCode::BAD_REQUEST, "body_read_failed", why.clone()),
        SpoolError::NoRoom => (
            StatusCode::INSUFFICIENT_STORAGE,
            "no_space",
            "not enough free disk space to spool the upload; the remaining space is reserved for hooks"
                .to_owned(),
        ),
        SpoolError::Disk(error) => (StatusCode::INTERNAL_SERVER_ERROR, "io_error", error.to_string()),
    };
    Refusal::new(status, &json!({"error": error, "message": message}))
}

/// Converts an object store error to a response with its code, message and advice.
fn failed(error: &BlobError) -> Refusal {
    let status = match error {
        BlobError::NotFound => StatusCode::NOT_FOUND,
        BlobError::AlreadyExists => StatusCode::CONFLICT,
        BlobError::Throttled { .. } | BlobError::BreakerOpen => StatusCode::SERVICE_UNAVAILABLE,
        BlobError::Deadline => StatusCode::GATEWAY_TIMEOUT,
        BlobError::Integrity(_)
        | BlobError::Forbidden(_)
        | BlobError::ClockSkew { .. }
        | BlobError::WrongRegion { .. }
        | BlobError::Misconfigured(_)
        | BlobError::Transport(_) => StatusCode::BAD_GATEWAY,
    };

    // The error's text begins with its code, which the message omits.
    let code = error.as_str();
    let text = error.to_string();
    let message = text.strip_prefix(code).and_then(|rest| rest.strip_prefix(": "));
    let mut answer =
        refuse(status, &json!({"error": code, "message": message, "advice": what_to_do(error)}));
    if let BlobError::Throttled { seconds } = error {
        answer.headers_mut().insert(RETRY_AFTER, HeaderValue::from(*seconds));
    }
    answer.into()
}
