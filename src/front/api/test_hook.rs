//! The route that signs a test hook for `ankusa send`. It is served on the control socket only, because the result is a
//! valid hook, and contains the token of a source that verifies one.

use ankusa_actors::api::ApiError;
use ankusa_actors::model::audit::Entry;
use ankusa_actors::model::ids::DEFAULT_TENANT;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::stored_source::SourceName;
use ankusa_actors::sources::SourceSet;

use super::reply::{Handled, Reply};
use super::request::{ApiRequest, read_body_up_to};
use super::router::Control;
use super::table::Table;
use crate::config::Config;
use crate::sources::test_request::{Sample, SignTestHook, TestHookQuery, TestRequest};

/// The number of sources that an error lists.
const MAX_LISTED: usize = 20;

/// JSON can need six bytes for each byte of the hook's body.
const MAX_SAMPLE_BYTES: usize = 8 * Sample::MAX_BYTES;

pub(super) fn control_routes() -> Table<Control> {
    Table::new().add(sign)
}

async fn sign(control: Control, request: ApiRequest<SignTestHook>) -> Handled<SignTestHook> {
    let TestHookQuery { source, key, tenant, .. } = &request.query;
    let tenant = tenant.as_deref();
    let body = read_body_up_to(request.body, MAX_SAMPLE_BYTES).await?;
    let sample =
        if body.is_empty() { Ok(Sample::default()) } else { serde_json::from_slice(&body) };
    let sample = sample.map_err(|_| ApiError::invalid("sample"))?;

    let config = control.api.sources.config.now();
    let set = control.api.admin.sources()?;
    let (id, spec) = find_source(&config, &set, source, tenant)?;

    let signed = TestRequest::new(&config.http, id, spec, tenant, key, &sample);
    let signed = signed.map_err(|message| ApiError::CannotSign { message })?;

    control.api.admin.audit.record(Entry::new("source.test_hook", id)).await;
    Ok(Reply::json(signed.with_public_host(&config, spec)))
}

/// Returns the id and the definition of `source`: a configured source, or a stored one as `tenant.name` or as a name of `tenant`.
fn find_source<'a>(
    config: &'a Config,
    set: &'a SourceSet,
    source: &'a str,
    tenant: Option<&str>,
) -> Result<(&'a str, &'a SourceSpec), ApiError> {
    if let Some(spec) = config.sources.get(source) {
        return Ok((source, spec));
    }

    let (owner, name) =
        source.split_once('.').unwrap_or((tenant.unwrap_or(DEFAULT_TENANT), source));
    if let Some(name) = SourceName::new(owner, name) {
        if let Some(stored) = set.stored.get(&name) {
            return Ok((&stored.source.id, &stored.spec));
        }
        if let Some(reason) = set.unreadable.get(&name) {
            let message = format!("the node cannot read it: {reason}");
            return Err(ApiError::CannotSign { message });
        }
    }

    let mut known: Vec<&str> =
        set.sources.iter().take(MAX_LISTED).map(|source| source.id.as_str()).collect();
    if set.sources.len() > MAX_LISTED {
        known.push("...");
    }
    let message = format!("the node has no such source; it has: [{}]", known.join(", "));
    Err(ApiError::SourceNotFound { message: Some(message) })
}
