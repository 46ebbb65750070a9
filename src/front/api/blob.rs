//! Control socket routes that give the host's owner access to the node's object stores.
//!
//! A large object is never fully in memory: an upload is spooled to a file until it is stored, and the client requests a
//! download in ranges.

use std::time::Duration;

use ankusa_actors::api::blob::{
    DeleteObject, DeletedObject, GetObject, GetObjectQuery, ListObjects, ListObjectsQuery,
    ObjectListLine, ObjectQuery, PutObject, PutObjectQuery, RANGE_MAX_BYTES, StatObject,
    StoredObject, VERSION_HEADER,
};
use ankusa_actors::api::{ApiError, BlobFailure};
use ankusa_actors::model::audit::Entry;
use ankusa_actors::ports::{Blob, BlobEntry, BlobError, BlobKey, BlobStores};
use axum::body::Body;
use axum::http::header::EXPECT;
use axum::http::{HeaderName, HeaderValue};
use futures_util::{StreamExt, stream};
use serde_json::{Value, json};
use tracing::info;

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Control;
use super::spool::SpoolError;
use super::table::Table;
use crate::blob::advice::what_to_do;

/// Lines of a listing per write.
const LINES_PER_WRITE: usize = 1_000;

pub(super) fn control_routes() -> Table<Control> {
    Table::new().add(list).add(stat).add(read).add(write).add(remove)
}

/// Returns the store called `name`: `segments`, `backup`, `claims` or, if there are several, `claims[1]`.
fn store_by_name<'a>(stores: &'a BlobStores, name: &str) -> Result<&'a dyn Blob, ApiError> {
    let found = match name {
        "segments" => Some(&stores.segments),
        "backup" => Some(&stores.backup),
        "claims" => stores.claims.first(),
        other => {
            let index = other.strip_circumfix("claims[", ']').and_then(|index| index.parse().ok());
            index.and_then(|index: usize| stores.claims.get(index))
        }
    };

    found.map(AsRef::as_ref).ok_or_else(|| {
        let last = stores.claims.len().saturating_sub(1);
        let known = format!("this node has segments, backup, claims[0] to claims[{last}]");
        ApiError::invalid_because("store", known)
    })
}

/// The store and object that a request addresses.
struct ObjectRef<'a> {
    store_name: String,
    store: &'a dyn Blob,
    key: BlobKey,
}

impl<'a> ObjectRef<'a> {
    fn of(stores: &'a BlobStores, query: ObjectQuery) -> Result<Self, ApiError> {
        let store = store_by_name(stores, &query.store)?;
        let key = BlobKey::new(query.key.as_str())
            .map_err(|why| ApiError::invalid_because("key", why))?;
        Ok(Self { store_name: query.store, store, key })
    }
}

async fn list(control: Control, request: ApiRequest<ListObjects>) -> Handled<ListObjects> {
    let ListObjectsQuery { store, prefix } = request.query;
    let store = store_by_name(&control.stores, &store)?;
    let listed = store.list(&prefix.unwrap_or_default(), None).await.map_err(store_error)?;

    let bytes = listed.iter().fold(0, |sum: u64, entry| sum.saturating_add(entry.bytes));
    let totals = ObjectListLine { key: None, end: true, objects: Some(listed.len()), bytes };
    let objects = listed.into_iter().map(|BlobEntry { key, bytes }| ObjectListLine {
        key: Some(key),
        bytes,
        ..ObjectListLine::default()
    });

    // Each piece is formatted only when the connection takes it.
    let pieces = stream::iter(objects.chain([totals])).chunks(LINES_PER_WRITE).map(|lines| {
        let texts = lines.iter().map(|line| serde_json::to_string(line).map(|json| json + "\n"));
        texts.collect::<Result<String, _>>()
    });
    Ok(Reply::lines(Body::from_stream(pieces)))
}

async fn stat(control: Control, request: ApiRequest<StatObject>) -> Handled<StatObject> {
    let ObjectRef { store_name, store, key } = ObjectRef::of(&control.stores, request.query)?;
    let meta = store.head(&key, None).await.map_err(store_error)?;

    let reply = Reply::json(StoredObject {
        store: store_name,
        key: key.as_str().to_owned(),
        bytes: meta.bytes,
    });
    Ok(match meta.version.and_then(|version| HeaderValue::try_from(version).ok()) {
        Some(version) => reply.header(HeaderName::from_static(VERSION_HEADER), version),
        None => reply,
    })
}

async fn read(control: Control, request: ApiRequest<GetObject>) -> Handled<GetObject> {
    let GetObjectQuery { object, offset, length, version } = request.query;
    let ObjectRef { store, key, .. } = ObjectRef::of(&control.stores, object)?;
    if length.is_some_and(|length| length > RANGE_MAX_BYTES) {
        return Err(ApiError::invalid_because(
            "length",
            format!("must be at most {RANGE_MAX_BYTES}"),
        ));
    }

    let is_whole = offset.is_none() && length.is_none();
    let offset = offset.unwrap_or(0);
    let length = length.unwrap_or(RANGE_MAX_BYTES);
    let read = match version.as_deref() {
        Some(_) if is_whole => {
            return Err(ApiError::invalid_because("version", "requires offset or length"));
        }
        Some(version) => store.get_range_of(&key, version, offset, length, None).await,
        None if is_whole => store.get(&key, None).await,
        None => store.get_range(&key, offset, length, None).await,
    };
    Ok(Reply::raw(read.map_err(store_error)?.into()))
}

async fn write(control: Control, request: ApiRequest<PutObject>) -> Handled<PutObject> {
    let PutObjectQuery { object, if_absent } = request.query;

    // A client that waits for `100 Continue` can be rejected before it sends the body.
    let object = match ObjectRef::of(&control.stores, object) {
        Err(error) if request.head.headers.contains_key(EXPECT) => return Err(error),
        object => object,
    };

    // Read the body before any other error: a client that is still sending does not read the response.
    let body = control.spool.take(request.body).await;
    let ObjectRef { store_name, store, key } = object?;
    let body = body?;

    let bytes = body.bytes();
    let detail = json!({"store": store_name, "bytes": bytes, "if_absent": if_absent});
    let entry = Entry::new("blob.put", key.as_str()).detail(detail);
    let pending = control.api.admin.audit.begin(entry).await;

    // Each step is limited by the store's `op_deadline_ms` alone.
    let put = if if_absent {
        store.put_if_absent_in_steps(&key, body, Duration::MAX).await
    } else {
        store.put_in_steps(&key, body, Duration::MAX).await
    };
    pending.finish(put.is_ok(), Value::Null).await;

    put.map_err(store_error)?;
    info!(store = store_name, %key, bytes, if_absent, "object written");
    Ok(Reply::json(StoredObject { store: store_name, key: key.as_str().to_owned(), bytes }))
}

async fn remove(control: Control, request: ApiRequest<DeleteObject>) -> Handled<DeleteObject> {
    let ObjectRef { store_name, store, key } = ObjectRef::of(&control.stores, request.query)?;

    let entry = Entry::new("blob.delete", key.as_str()).detail(json!({"store": store_name}));
    let deleted = control.api.admin.audit.run(entry, store.delete(&key, None)).await;
    deleted.map_err(store_error)?;
    info!(store = store_name, %key, "object deleted");
    Ok(Reply::json(DeletedObject { store: store_name, removed: key.as_str().to_owned() }))
}

impl From<SpoolError> for ApiError {
    fn from(error: SpoolError) -> Self {
        match error {
            SpoolError::Broken(why) => Self::BodyReadFailed { reason: None, message: Some(why) },
            SpoolError::NoRoom => {
                let message = "not enough free disk space to spool the upload; the remaining space is reserved for hooks";
                Self::NoSpace { message: message.to_owned() }
            }
            SpoolError::Disk(error) => Self::IoError { message: error.to_string() },
        }
    }
}

fn store_error(error: BlobError) -> ApiError {
    // The error's text begins with its name, which the message omits.
    let text = error.to_string();
    let message = text.split_once(": ").map(|(_name, message)| message.to_owned());
    let failure = BlobFailure { message, advice: what_to_do(&error).to_owned() };

    match error {
        BlobError::NotFound => ApiError::NotFound { failure: Some(failure) },
        BlobError::AlreadyExists => ApiError::AlreadyExists(failure),
        BlobError::Integrity(_) => ApiError::Integrity(failure),
        BlobError::Throttled { seconds } => ApiError::Throttled { failure, retry_after_s: seconds },
        BlobError::Deadline => ApiError::Deadline(failure),
        BlobError::BreakerOpen => ApiError::BreakerOpen(failure),
        // `forbidden` means that the caller's token lacks a scope.
        BlobError::Forbidden(_) => ApiError::AccessDenied(failure),
        BlobError::ClockSkew { .. } => ApiError::ClockSkew(failure),
        BlobError::WrongRegion { .. } => ApiError::WrongRegion(failure),
        BlobError::Misconfigured(_) => ApiError::Misconfigured(failure),
        BlobError::Transport(_) => ApiError::Transport(failure),
    }
}

#[cfg(test)]
#[test]
fn a_throttled_request_gets_the_pause_that_the_object_store_requires() {
    let response = super::reply::error_response(&store_error(BlobError::Throttled { seconds: 7 }));
    assert_eq!(response.status(), 503);
    assert_eq!(response.headers()["retry-after"], "7");
}
