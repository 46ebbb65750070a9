//! Admin routes that show and change sources. Responses never contain secrets.

use std::path::PathBuf;
use std::sync::Arc;

use ankusa_actors::admin::{Deliveries, SourceError};
use ankusa_actors::api::ApiError;
use ankusa_actors::edge::{SourceChange, SourceStoreError};
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::stored_source::SourceName;
use ankusa_actors::sources::{SourceSet, StoredSource};
use axum::Json;
use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{Path, RawQuery, State};
use axum::http::header::{ETAG, EXPECT, IF_MATCH};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::{Map, Value, json};

use super::query::{Fields, InvalidFilter};
use super::queue::{self, InvalidTenant};
use super::refusal::Refusal;
use super::reload::LiveConfig;
use super::request::read_body;
use super::router::{self, Api, unavailable};
use super::table::{DELETE, GET, POST, PUT, Table};
use crate::config::sections::sources::default_warning;
use crate::config::{AddedDefaults, Config, ConfigErrors, NAME, json_object, keep_secrets};
use crate::sources::SourceRules;
use crate::sources::source_change::SourceSummary;

/// The state that the sources API needs in addition to the stored sources.
#[derive(Clone)]
pub(crate) struct SourcesApi {
    pub(crate) rules: Arc<SourceRules>,
    /// The active configuration, which has the other sources.
    pub(crate) config: LiveConfig,
    /// The configuration file, if the node has one.
    pub(crate) file: Option<PathBuf>,
}

type Answer = Result<Response, Refusal>;
type TenantInPath = Result<Path<String>, PathRejection>;
type SourceInPath = Result<Path<(String, String)>, PathRejection>;

pub(super) fn routes() -> Table<Api> {
    let all = "/v1/tenants/{tenant}/sources";
    let named = "/v1/tenants/{tenant}/sources/{name}";
    Table::new()
        .row(GET, all, list, "sources:read", &[200, 400, 503])
        .row(POST, all, create, "sources:write", &[201, 400, 409, 413, 422, 503])
        .row(GET, named, show, "sources:read", &[200, 400, 404, 500, 503])
        .row(PUT, named, replace, "sources:write", &[200, 400, 404, 409, 412, 413, 422, 503])
        .row(DELETE, named, delete, "sources:write", &[204, 400, 404, 409, 412, 503])
}

async fn list(State(api): State<Api>, path: TenantInPath, RawQuery(query): RawQuery) -> Answer {
    let tenant = queue::tenant_of(path).map_err(invalid_tenant)?;
    Fields::read(query.as_deref(), &[])?;
    let set = api.admin.sources().map_err(failed)?;
    let config = api.sources.config.now();
    let rules = &api.sources.rules;

    // The configured and the stored sources form one list, ordered by name.
    let mut entries: Vec<(&str, Value)> = Vec::new();
    for (id, spec) in config.sources.iter().filter(|(_, spec)| spec.tenant == tenant) {
        entries.push((id, rules.entry(id, id, spec, None)));
    }
    for stored in of_tenant(&set, &tenant) {
        entries.push((&stored.name.name, rules.stored(stored)));
    }
    entries.sort_by_key(|(name, _)| *name);
    let entries: Vec<Value> = entries.into_iter().map(|(_, entry)| entry).collect();

    let unreadable: Vec<Value> = set
        .unreadable
        .iter()
        .filter(|(name, _)| name.tenant == tenant)
        .map(|(name, reason)| json!({"name": name.name, "reason": reason}))
        .collect();

    let body = json!({"tenant": tenant, "entries": entries, "unreadable": unreadable});
    Ok(Json(body).into_response())
}

/// Returns the settings of a configured or a runtime source.
pub(super) fn spec_of<'a>(
    config: &'a Config,
    set: &'a SourceSet,
    id: &str,
) -> Option<&'a SourceSpec> {
    let stored = id.split_once('.').and_then(|(tenant, name)| {
        set.stored.get(&SourceName { tenant: tenant.to_owned(), name: name.to_owned() })
    });
    stored.map(|stored| &stored.spec).or_else(|| config.sources.get(id))
}

fn of_tenant<'a>(
    set: &'a SourceSet,
    tenant: &'a str,
) -> impl Iterator<Item = &'a Arc<StoredSource>> {
    let first = SourceName { tenant: tenant.to_owned(), name: String::new() };
    let from_first = set.stored.range(first..).map(|(_, stored)| stored);
    from_first.take_while(move |stored| stored.name.tenant == tenant)
}

async fn create(
    State(api): State<Api>,
    path: TenantInPath,
    RawQuery(query): RawQuery,
    body: Body,
) -> Answer {
    let tenant = queue::tenant_of(path).map_err(invalid_tenant)?;
    Fields::read(query.as_deref(), &[])?;
    must_be_writable(&api)?;

    let body = read_object(body).await?;
    let name = match body.get("name").and_then(Value::as_str) {
        Some(name) => source_name(&tenant, name)?,
        None => return Err(invalid("name: is required")),
    };
    if api.sources.is_configured(&name) {
        return Err(store_refused(&SourceStoreError::Exists));
    }
    let (body, added) = api.sources.with_defaults(&name, body)?;
    let (spec, warnings) = api.sources.read(&name, body, &added)?;

    let change = SourceChange::Create { name, spec: Box::new(spec) };
    let created = api.admin.change_source(change).await.map_err(refused)?;
    Ok(source_response(StatusCode::CREATED, &api, created.as_deref(), &warnings))
}

async fn show(State(api): State<Api>, path: SourceInPath, RawQuery(query): RawQuery) -> Answer {
    let name = full_name(path)?;
    Fields::read(query.as_deref(), &[])?;

    let set = api.admin.sources().map_err(failed)?;
    if let Some(stored) = set.stored.get(&name) {
        return Ok(source_response(StatusCode::OK, &api, Some(stored), &[]));
    }
    if let Some(reason) = set.unreadable.get(&name) {
        let error = ApiError::CorruptValue {
            family: "default".to_owned(),
            key: name.source_id(),
            reason: reason.clone(),
        };
        return Err(failed(error));
    }

    let config = api.sources.config.now();
    match config.sources.get(&name.name).filter(|spec| spec.tenant == name.tenant) {
        Some(spec) => {
            Ok(Json(api.sources.rules.entry(&name.name, &name.name, spec, None)).into_response())
        }
        None => Err(store_refused(&SourceStoreError::NotFound)),
    }
}

async fn replace(
    State(api): State<Api>,
    path: SourceInPath,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Answer {
    let name = full_name(path)?;
    let force = Fields::read(query.as_deref(), &["force"])?.flag("force")?;

    refresh(&api).await?;
    check_before_continue(&api, &name, &headers)?;
    must_be_writable(&api)?;
    let mut expected = expected_revision(&headers)?;

    let body = read_object(body).await?;
    must_be_stored(&api, &name)?;

    // A redacted value in the body keeps the stored secret. The defaults come first, because `as_provider` decides who gets one.
    let (mut body, added) = api.sources.with_defaults(&name, body)?;
    let stored = api.admin.sources().map_err(failed)?.stored.get(&name).cloned();
    if let Some(stored) = &stored
        && keep_secrets(&mut body, &stored.spec)
    {
        // Otherwise this request could undo a concurrent rotation of the secrets.
        expected = expected.or(Some(stored.revision));
    }

    let (spec, mut warnings) = api.sources.read(&name, body, &added)?;
    if let Some(stored) = stored {
        let before = SourceSummary::of(&stored.spec);
        if let Some(handover) = before.handovers(&spec, "", &added).first() {
            return Err(invalid(&handover.to_string()));
        }
        warnings.extend(SourceSummary::of(&spec).warnings_since(&before, ""));
    }

    let (replaced, delivery_warnings) =
        api.admin.replace_source(name, Box::new(spec), expected, force).await.map_err(refused)?;
    warnings.extend(delivery_warnings);
    Ok(source_response(StatusCode::OK, &api, replaced.as_deref(), &warnings))
}

async fn delete(
    State(api): State<Api>,
    path: SourceInPath,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Answer {
    let name = full_name(path)?;
    let fields = Fields::read(query.as_deref(), &["deliveries"])?;
    let deliveries = match fields.text("deliveries") {
        None => Deliveries::Keep,
        Some("dead_letter") => Deliveries::DeadLetter,
        Some(_) => return Err(InvalidFilter::of("deliveries").into()),
    };

    must_be_writable(&api)?;
    let expected = expected_revision(&headers)?;
    refresh(&api).await?;
    must_be_stored(&api, &name)?;

    api.admin.delete_source(name, expected, deliveries).await.map_err(refused)?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

impl SourcesApi {
    fn with_defaults(
        &self,
        name: &SourceName,
        body: Map<String, Value>,
    ) -> Result<(Map<String, Value>, AddedDefaults), Refusal> {
        self.rules.with_defaults(&name.source_id(), body).map_err(|errors| not_a_source(&errors))
    }

    /// Parses and validates a submitted source, and returns it with its warnings.
    fn read(
        &self,
        name: &SourceName,
        body: Map<String, Value>,
        added: &AddedDefaults,
    ) -> Result<(SourceSpec, Vec<String>), Refusal> {
        let (spec, mut warnings) =
            self.rules.read(&name.tenant, body).map_err(|errors| not_a_source(&errors))?;
        warnings.extend(default_warning("", &spec, added));
        let Some(error) = self.rules.source_claim_expiry("", &spec) else {
            return Ok((spec, warnings));
        };
        let body = json!({"error": "retry_exceeds_claim_expiry", "message": error.to_string()});
        Err(Refusal::new(StatusCode::UNPROCESSABLE_ENTITY, &body))
    }

    fn is_configured(&self, name: &SourceName) -> bool {
        self.config.now().sources.get(&name.name).is_some_and(|spec| spec.tenant == name.tenant)
    }
}

fn invalid_tenant(error: InvalidTenant) -> Refusal {
    Response::from(error).into()
}

fn source_name(tenant: &str, name: &str) -> Result<SourceName, Refusal> {
    SourceName::new(tenant, name).ok_or_else(|| invalid(&format!("name: must be {NAME}")))
}

fn full_name(path: SourceInPath) -> Result<SourceName, Refusal> {
    let Ok(Path((tenant, name))) = path else { return Err(invalid_tenant(InvalidTenant)) };
    let tenant = queue::tenant(tenant).map_err(invalid_tenant)?;
    source_name(&tenant, &name)
}

/// Rejects a change if the source store is read-only. Checked before the change itself is validated.
fn must_be_writable(api: &Api) -> Result<(), Refusal> {
    let writable = api.admin.sources.takes_changes();
    if writable { Ok(()) } else { Err(store_refused(&SourceStoreError::ReadOnly)) }
}

/// Catches up with other nodes, so that the checks and the kept secrets come from the current definition.
async fn refresh(api: &Api) -> Result<(), Refusal> {
    api.admin.sources.refresh().await.map_err(|error| store_refused(&error))
}

/// Requires a stored source. Sources from the configuration can be changed only there.
fn must_be_stored(api: &Api, name: &SourceName) -> Result<(), Refusal> {
    let set = api.admin.sources().map_err(failed)?;
    if set.stored.contains_key(name) || set.unreadable.contains_key(name) {
        Ok(())
    } else if api.sources.is_configured(name) {
        Err(read_only("this source is in the configuration file: change it there, and reload"))
    } else {
        Err(store_refused(&SourceStoreError::NotFound))
    }
}

/// Rejects a replacement that cannot succeed, if its client waits for `100 Continue` before it sends the body.
fn check_before_continue(api: &Api, name: &SourceName, headers: &HeaderMap) -> Result<(), Refusal> {
    if !headers.contains_key(EXPECT) {
        return Ok(());
    }
    must_be_writable(api)?;
    must_be_stored(api, name)?;

    let revision =
        api.admin.sources().map_err(failed)?.stored.get(name).map(|stored| stored.revision);
    if let Some(expected) = expected_revision(headers)?
        && let Some(revision) = revision
        && revision != expected
    {
        return Err(store_refused(&SourceStoreError::RevisionMismatch { revision }));
    }
    Ok(())
}

/// Parses the revision in `if-match`, which has the format of a response's `etag`.
fn expected_revision(headers: &HeaderMap) -> Result<Option<u64>, Refusal> {
    let Some(given) = headers.get(IF_MATCH) else { return Ok(None) };
    let text = given.to_str().unwrap_or_default();
    if text == "*" {
        return Ok(None);
    }

    let quoted = text.strip_circumfix('"', '"');
    let revision = quoted.and_then(|text| text.parse().ok());
    let body = json!({"error": "invalid_header", "header": "if-match"});
    revision.map(Some).ok_or_else(|| Refusal::new(StatusCode::BAD_REQUEST, &body))
}

/// Reads the entire body, which must be a JSON object.
pub(super) async fn read_object(body: Body) -> Result<Map<String, Value>, Refusal> {
    json_object(&read_body(body).await?).ok_or_else(|| invalid("body must be a JSON object"))
}

/// Shows a stored source, with its revision as the `etag`.
fn source_response(
    status: StatusCode,
    api: &Api,
    stored: Option<&StoredSource>,
    warnings: &[String],
) -> Response {
    let Some(stored) = stored else { return status.into_response() };
    let mut entry = api.sources.rules.stored(stored);
    if !warnings.is_empty()
        && let Value::Object(entry) = &mut entry
    {
        entry.insert("warnings".to_owned(), json!(warnings));
    }

    let mut answer = (status, Json(entry)).into_response();
    if let Ok(etag) = HeaderValue::from_str(&format!("\"{}\"", stored.revision)) {
        answer.headers_mut().insert(ETAG, etag);
    }
    answer
}

fn failed(error: ApiError) -> Refusal {
    router::failed(error).into()
}

fn invalid(message: &str) -> Refusal {
    Refusal::new(StatusCode::BAD_REQUEST, &json!({"error": "invalid_source", "message": message}))
}

pub(super) fn not_a_source(errors: &ConfigErrors) -> Refusal {
    invalid(&errors.to_string().replace('\n', "; "))
}

fn refused(error: SourceError) -> Refusal {
    match error {
        SourceError::Store(error) => store_refused(&error),
        SourceError::HasDeliveries { pending, inflight } => {
            let error = "source_has_deliveries";
            let body = json!({"error": error, "pending": pending, "inflight": inflight});
            Refusal::new(StatusCode::CONFLICT, &body)
        }
        SourceError::Ambiguous(reasons) => {
            let message =
                format!("nothing was changed: {}; or force the change", reasons.join("; "));
            let body = json!({"error": "redirects_deliveries", "message": message});
            Refusal::new(StatusCode::CONFLICT, &body)
        }
        SourceError::Admin(error) => failed(error),
    }
}

fn read_only(message: &str) -> Refusal {
    let body = json!({"error": SourceStoreError::ReadOnly.to_string(), "message": message});
    Refusal::new(StatusCode::CONFLICT, &body)
}

fn store_refused(error: &SourceStoreError) -> Refusal {
    let name = error.to_string();
    match error {
        SourceStoreError::ReadOnly => read_only(
            "this node has no runtime sources: set source_store.type to persistent, and restart it",
        ),
        SourceStoreError::Exists => Refusal::new(StatusCode::CONFLICT, &json!({"error": name})),
        SourceStoreError::NotFound => Refusal::new(StatusCode::NOT_FOUND, &json!({"error": name})),
        SourceStoreError::RevisionMismatch { revision } => {
            let body = json!({"error": name, "revision": revision});
            Refusal::new(StatusCode::PRECONDITION_FAILED, &body)
        }
        SourceStoreError::TooMany { max_sources } => {
            Refusal::new(StatusCode::CONFLICT, &json!({"error": name, "max_sources": max_sources}))
        }
        SourceStoreError::Invalid(message) => invalid(message),
        SourceStoreError::Unavailable(message) => {
            unavailable(&json!({"error": name, "message": message})).into()
        }
    }
}
