//! Admin routes that show and change sources. Responses never contain secrets.

use std::path::PathBuf;
use std::sync::Arc;

use ankusa_actors::api::sources::{
    ChangeSourceQuery, CreateSource, DeleteSource, GetSource, ListAllSources, ListSources,
    PatchSource, ReplaceSource, Source, SourceList, SourcePage, SourcePath, SourcesQuery,
    UnreadableSource,
};
use ankusa_actors::api::{ApiError, Json};
use ankusa_actors::edge::{SourceChange, SourceStoreError};
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::stored_source::SourceName;
use ankusa_actors::sources::{SourceSet, StoredSource};
use axum::body::Body;
use axum::http::header::{ETAG, EXPECT, IF_MATCH};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use serde_json::{Map, Value};

use super::reload::LiveConfig;
use super::reply::{Handled, Reply};
use super::request::{ApiRequest, read_body};
use super::router::Api;
use super::table::Table;
use crate::config::sections::sources::default_warning;
use crate::config::{
    AddedDefaults, Config, ConfigErrors, KeptSecrets, NAME, json_object, keep_secrets,
    patched_source,
};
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

const NOT_FOUND: ApiError = ApiError::SourceNotFound { message: None };

/// The most times that a patch is applied to a source that other requests keep changing.
const PATCH_TRIES: usize = 8;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(list).add(list_all).add(create).add(show).add(replace).add(patch).add(delete)
}

async fn list(api: Api, request: ApiRequest<ListSources>) -> Handled<ListSources> {
    let tenant = request.path.tenant()?;
    let set = api.admin.sources()?;
    let config = api.sources.config.now();
    let rules = &api.sources.rules;

    // The configured and the stored sources form one list, ordered by name.
    let configured = config.sources.iter().filter(|(_, spec)| spec.tenant == tenant);
    let mut entries = Vec::from_iter(configured.map(|(id, spec)| rules.entry(id, id, spec, None)));
    entries.extend(of_tenant(&set, tenant).map(|stored| rules.stored(stored)));
    entries.sort_by(|one, other| one.name.cmp(&other.name));

    let unreadable = set
        .unreadable
        .iter()
        .filter(|(name, _)| name.tenant == tenant)
        .map(|(name, reason)| UnreadableSource { name: name.name.clone(), reason: reason.clone() })
        .collect();
    Ok(Reply::json(SourceList { tenant: tenant.to_owned(), entries, unreadable }))
}

async fn list_all(api: Api, request: ApiRequest<ListAllSources>) -> Handled<ListAllSources> {
    let SourcesQuery { search, destination_name, page } = request.query;
    let search = search.unwrap_or_default().trim().to_ascii_lowercase();
    let is_found = |text: &str| text.to_ascii_lowercase().contains(&search);

    let set = api.admin.sources()?;
    let mut matching: Vec<_> = set.sources.iter().collect();
    matching.retain(|source| {
        let mut used = source.answers.destinations.values();
        (is_found(&source.id) || is_found(&source.tenant))
            && destination_name.as_ref().is_none_or(|name| used.any(|used| used.name == *name))
    });

    // The cursor is the id of the previous page's last source.
    let first = matching.partition_point(|source| Some(&source.id) <= page.cursor.as_ref());
    let (listed, later) = matching[first..].split_at(page.limit().min(matching.len() - first));
    let config = api.sources.config.now();
    let rules = &api.sources.rules;
    let entry = |id: &str| match stored_source(&set, id) {
        Some(stored) => Some(rules.stored(stored)),
        None => Some(rules.entry(id, id, config.sources.get(id)?, None)),
    };

    let unreadable = set.unreadable.iter().map(|(name, why)| (name.source_id(), why.clone()));
    let unreadable = unreadable.filter(|(id, _)| page.cursor.is_none() && is_found(id));
    Ok(Reply::json(SourcePage {
        entries: listed.iter().filter_map(|source| entry(&source.id)).collect(),
        total: matching.len(),
        unreadable: unreadable.map(|(name, reason)| UnreadableSource { name, reason }).collect(),
        next_cursor: listed.last().filter(|_| !later.is_empty()).map(|last| last.id.clone()),
    }))
}

fn stored_source<'a>(set: &'a SourceSet, id: &str) -> Option<&'a Arc<StoredSource>> {
    let (tenant, name) = id.split_once('.')?;
    set.stored.get(&SourceName { tenant: tenant.to_owned(), name: name.to_owned() })
}

/// Returns the settings of a configured or a runtime source.
pub(super) fn spec_of<'a>(
    config: &'a Config,
    set: &'a SourceSet,
    id: &str,
) -> Option<&'a SourceSpec> {
    stored_source(set, id).map(|stored| &stored.spec).or_else(|| config.sources.get(id))
}

fn of_tenant<'a>(
    set: &'a SourceSet,
    tenant: &'a str,
) -> impl Iterator<Item = &'a Arc<StoredSource>> {
    let first = SourceName { tenant: tenant.to_owned(), name: String::new() };
    let from_first = set.stored.range(first..).map(|(_, stored)| stored);
    from_first.take_while(move |stored| stored.name.tenant == tenant)
}

async fn create(api: Api, request: ApiRequest<CreateSource>) -> Handled<CreateSource> {
    let tenant = request.path.tenant()?;
    must_be_writable(&api)?;

    let body = read_object(request.body).await?;
    let name = match body.get("name").and_then(Value::as_str) {
        Some(name) => source_name(tenant, name)?,
        None => return Err(invalid("name: is required")),
    };
    if api.sources.is_configured(&name) {
        return Err(ApiError::SourceExists);
    }
    let (body, added) = api.sources.with_defaults(&name, body)?;
    let (spec, warnings) = api.sources.read(&name, body, &added, &KeptSecrets::default())?;

    let change = SourceChange::Create { name: name.clone(), spec: Box::new(spec.clone()) };
    if request.query.dry_run {
        let revision = api.admin.sources.check(change).await?;
        let proposed = api.sources.rules.proposed(&name, &spec, revision);
        return Ok(source_reply(proposed, warnings).status(StatusCode::OK));
    }
    let created = api.admin.change_source(change).await?.ok_or(NOT_FOUND)?;
    Ok(source_reply(api.sources.rules.stored(&created), warnings).status(StatusCode::CREATED))
}

async fn show(api: Api, request: ApiRequest<GetSource>) -> Handled<GetSource> {
    let name = full_name(&request.path)?;

    let set = api.admin.sources()?;
    if let Some(stored) = set.stored.get(&name) {
        return Ok(source_reply(api.sources.rules.stored(stored), Vec::new()));
    }
    if let Some(reason) = set.unreadable.get(&name) {
        return Err(corrupt(&name, reason));
    }

    let config = api.sources.config.now();
    let configured = config.sources.get(&name.name).filter(|spec| spec.tenant == name.tenant);
    let spec = configured.ok_or(NOT_FOUND)?;
    Ok(Reply::json(api.sources.rules.entry(&name.name, &name.name, spec, None)))
}

async fn replace(api: Api, request: ApiRequest<ReplaceSource>) -> Handled<ReplaceSource> {
    let ApiRequest { path, query, body, head, .. } = request;
    let (change, body) = Change::read(&api, &path, &head.headers, body, query).await?;
    let stored = api.admin.sources()?.stored.get(&change.name).cloned();
    store(&api, change, stored, body).await
}

async fn patch(api: Api, request: ApiRequest<PatchSource>) -> Handled<PatchSource> {
    let ApiRequest { path, query, body, head, .. } = request;
    let (change, patch) = Change::read(&api, &path, &head.headers, body, query).await?;

    let mut tries = 1;
    loop {
        let set = api.admin.sources()?;
        let unreadable = set.unreadable.get(&change.name).map(|why| corrupt(&change.name, why));
        let stored =
            set.stored.get(&change.name).cloned().ok_or(unreadable.unwrap_or(NOT_FOUND))?;
        drop(set);

        let body = patched_source(&change.name, &stored.spec, &patch);
        let body = body.map_err(|error| not_a_source(&error.into()))?;
        let expected = change.expected.or(Some(stored.revision));
        match store(&api, Change { expected, ..change.clone() }, Some(stored), body).await {
            // Another request has changed the source meanwhile, and this one asks for no revision.
            Err(ApiError::RevisionMismatch { .. })
                if change.expected.is_none() && tries < PATCH_TRIES =>
            {
                tries += 1;
                refresh(&api).await?;
            }
            result => return result,
        }
    }
}

/// The terms of a request that changes an existing source.
#[derive(Clone)]
struct Change {
    name: SourceName,
    /// The revision that the source must have.
    expected: Option<u64>,
    force: bool,
    is_dry_run: bool,
}

impl Change {
    /// Checks that the source can be changed, and also returns the request's body.
    async fn read(
        api: &Api,
        path: &SourcePath,
        headers: &HeaderMap,
        body: Body,
        query: ChangeSourceQuery,
    ) -> Result<(Self, Map<String, Value>), ApiError> {
        let name = full_name(path)?;
        refresh(api).await?;
        check_before_continue(api, &name, headers)?;
        must_be_writable(api)?;
        let expected = expected_revision(headers)?;

        let body = read_object(body).await?;
        must_be_stored(api, &name)?;
        Ok((Self { name, expected, force: query.force, is_dry_run: query.dry_run }, body))
    }
}

/// Replaces a source by `body`. `stored` is its present definition, unless that is unreadable.
async fn store(
    api: &Api,
    change: Change,
    stored: Option<Arc<StoredSource>>,
    body: Map<String, Value>,
) -> Result<Reply<Json<Source>>, ApiError> {
    let Change { name, mut expected, force, is_dry_run } = change;

    // A redacted value in the body keeps the stored secret. The defaults come first, because `as_provider` decides who gets one.
    let (mut body, added) = api.sources.with_defaults(&name, body)?;
    let kept = stored.as_ref().map_or_default(|stored| keep_secrets(&mut body, &stored.spec));
    if let Some(stored) = &stored
        && kept.has_any
    {
        // Otherwise this request could undo a concurrent rotation of the secrets.
        expected = expected.or(Some(stored.revision));
    }

    let (spec, mut warnings) = api.sources.read(&name, body, &added, &kept)?;
    if let Some(stored) = stored {
        // A dry run shows what the change does, so that a client can ask its user only then.
        if is_dry_run {
            let standing = api.sources.rules.warnings_of_stored(&stored.spec);
            warnings.retain(|warning| !standing.contains(warning));
        }

        let before = SourceSummary::of(&stored.spec);
        if let Some(handover) = before.handovers(&spec, "", &added).first() {
            return Err(invalid(&handover.to_string()));
        }
        warnings.extend(SourceSummary::of(&spec).warnings_since(&before, ""));
    }

    if is_dry_run {
        warnings.extend(api.admin.replacement_warnings(&name, &spec, force).await?);
        let change =
            SourceChange::Replace { name: name.clone(), spec: Box::new(spec.clone()), expected };
        let revision = api.admin.sources.check(change).await?;
        return Ok(source_reply(api.sources.rules.proposed(&name, &spec, revision), warnings));
    }

    let (replaced, delivery_warnings) =
        api.admin.replace_source(name, Box::new(spec), expected, force).await?;
    warnings.extend(delivery_warnings);
    let replaced = replaced.ok_or(NOT_FOUND)?;
    Ok(source_reply(api.sources.rules.stored(&replaced), warnings))
}

async fn delete(api: Api, request: ApiRequest<DeleteSource>) -> Handled<DeleteSource> {
    let name = full_name(&request.path)?;
    must_be_writable(&api)?;
    let expected = expected_revision(&request.head.headers)?;
    refresh(&api).await?;
    must_be_stored(&api, &name)?;

    api.admin.delete_source(name, expected, request.query.deliveries).await?;
    Ok(Reply::no_content())
}

impl SourcesApi {
    fn with_defaults(
        &self,
        name: &SourceName,
        body: Map<String, Value>,
    ) -> Result<(Map<String, Value>, AddedDefaults), ApiError> {
        self.rules.with_defaults(&name.source_id(), body).map_err(|errors| not_a_source(&errors))
    }

    /// Parses and validates a submitted source, and returns it with its warnings.
    fn read(
        &self,
        name: &SourceName,
        body: Map<String, Value>,
        added: &AddedDefaults,
        kept: &KeptSecrets,
    ) -> Result<(SourceSpec, Vec<String>), ApiError> {
        let (spec, mut warnings) = self
            .rules
            .read(&name.tenant, body)
            .map_err(|errors| not_a_source(&kept.explain(errors)))?;
        warnings.extend(default_warning("", &spec, added));
        match self.rules.source_claim_expiry("", &spec) {
            Some(error) => Err(ApiError::RetryExceedsClaimExpiry { message: error.to_string() }),
            None => Ok((spec, warnings)),
        }
    }

    fn is_configured(&self, name: &SourceName) -> bool {
        self.config.now().sources.get(&name.name).is_some_and(|spec| spec.tenant == name.tenant)
    }
}

fn source_name(tenant: &str, name: &str) -> Result<SourceName, ApiError> {
    SourceName::new(tenant, name).ok_or_else(|| invalid(&format!("name: must be {NAME}")))
}

fn full_name(path: &SourcePath) -> Result<SourceName, ApiError> {
    source_name(path.tenant.tenant()?, &path.name)
}

/// Rejects a change if the source store is read-only. Checked before the change itself is validated.
fn must_be_writable(api: &Api) -> Result<(), ApiError> {
    let writable = api.admin.sources.takes_changes();
    if writable { Ok(()) } else { Err(SourceStoreError::ReadOnly.into()) }
}

/// Catches up with other nodes, so that the checks and the kept secrets come from the current definition.
async fn refresh(api: &Api) -> Result<(), ApiError> {
    Ok(api.admin.sources.refresh().await?)
}

/// Requires a stored source. Sources from the configuration can be changed only there.
fn must_be_stored(api: &Api, name: &SourceName) -> Result<(), ApiError> {
    let set = api.admin.sources()?;
    if set.stored.contains_key(name) || set.unreadable.contains_key(name) {
        Ok(())
    } else if api.sources.is_configured(name) {
        let message = "this source is in the configuration file: change it there, and reload";
        Err(ApiError::SourceStoreReadOnly { message: message.to_owned() })
    } else {
        Err(NOT_FOUND)
    }
}

/// Rejects a replacement that cannot succeed, if its client waits for `100 Continue` before it sends the body.
fn check_before_continue(
    api: &Api,
    name: &SourceName,
    headers: &HeaderMap,
) -> Result<(), ApiError> {
    if !headers.contains_key(EXPECT) {
        return Ok(());
    }
    must_be_writable(api)?;
    must_be_stored(api, name)?;

    let revision = api.admin.sources()?.stored.get(name).map(|stored| stored.revision);
    if let Some(expected) = expected_revision(headers)?
        && let Some(revision) = revision
        && revision != expected
    {
        return Err(ApiError::RevisionMismatch { revision });
    }
    Ok(())
}

/// Parses the revision in `if-match`, which has the format of a response's `etag`.
fn expected_revision(headers: &HeaderMap) -> Result<Option<u64>, ApiError> {
    let Some(given) = headers.get(IF_MATCH) else { return Ok(None) };
    let text = given.to_str().unwrap_or_default();
    if text == "*" {
        return Ok(None);
    }

    let quoted = text.strip_circumfix('"', '"');
    let revision = quoted.and_then(|text| text.parse().ok());
    revision.map(Some).ok_or_else(|| ApiError::InvalidHeader { header: IF_MATCH.to_string() })
}

/// Reads the entire body, which must be a JSON object.
pub(super) async fn read_object(body: Body) -> Result<Map<String, Value>, ApiError> {
    json_object(&read_body(body).await?).ok_or_else(|| invalid("body must be a JSON object"))
}

/// Shows a runtime source, with its revision as the `etag`.
fn source_reply(source: Source, warnings: Vec<String>) -> Reply<Json<Source>> {
    let etag = source.revision.map(|revision| HeaderValue::try_from(format!("\"{revision}\"")));
    let reply = Reply::json(Source { warnings, ..source });
    match etag {
        Some(Ok(etag)) => reply.header(ETAG, etag),
        Some(Err(_)) | None => reply,
    }
}

fn corrupt(name: &SourceName, reason: &str) -> ApiError {
    ApiError::CorruptValue {
        family: "default".to_owned(),
        key: name.source_id(),
        reason: reason.to_owned(),
    }
}

fn invalid(message: &str) -> ApiError {
    ApiError::InvalidSource { message: message.to_owned() }
}

pub(super) fn not_a_source(errors: &ConfigErrors) -> ApiError {
    invalid(&errors.to_string().replace('\n', "; "))
}
