//! Rejects a selection with an unknown source, tenant or sink. `GET /v1/names` makes only this check.

use ankusa_actors::api::history::{CheckNames, NamesQuery};
use ankusa_actors::api::{ApiError, TenantName};
use ankusa_actors::history::{HookPlace, SelectedNames, UnknownName};
use axum::http::HeaderMap;

use super::reply::{Handled, Reply};
use super::request::{ApiRequest, prefers};
use super::router::Api;
use super::table::Table;

/// The preference of RFC 7240 with which an unknown name only selects nothing. A client of several nodes needs it, because only
/// one of them may know a name.
pub(crate) const LENIENT: &str = "handling=lenient";

/// The most known names in a message.
const MAX_NAMED: usize = 20;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(check_only)
}

async fn check_only(api: Api, request: ApiRequest<CheckNames>) -> Handled<CheckNames> {
    let NamesQuery { source_id, tenant_id, sink, to_sink } = request.query;
    let names = SelectedNames {
        source_id: source_id.as_deref(),
        tenant_id: tenant_id.as_ref().map(|TenantName(name)| name.as_str()),
        sink: sink.as_deref(),
        to_sink: to_sink.as_deref(),
    };

    // The caller may go on to read any place.
    api.admin.check_names(names, HookPlace::Archive).await.map_err(rejection)?;
    Ok(Reply::no_content())
}

/// `place` is the last one that the request reads. A request that continues an earlier one must not be checked, because that may
/// have removed the last hook with these names.
pub(super) async fn check_names(
    api: &Api,
    headers: &HeaderMap,
    names: SelectedNames<'_>,
    place: HookPlace,
) -> Result<(), ApiError> {
    if prefers(headers, LENIENT) {
        return Ok(());
    }
    api.admin.check_names(names, place).await.map_err(rejection)
}

fn rejection(unknown: UnknownName) -> ApiError {
    ApiError::invalid_because(unknown.field, describe(&unknown))
}

/// Lists the known names that are most similar to the unknown one, in that order.
pub(super) fn describe(unknown: &UnknownName) -> String {
    let UnknownName { noun, name, known, .. } = unknown;
    let typed = name.to_lowercase();
    let mut known: Vec<&str> = known.iter().map(String::as_str).collect();
    known.sort_by_cached_key(|known| strsim::osa_distance(&typed, &known.to_lowercase()));

    let list = match known.split_at_checked(MAX_NAMED) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ if known.is_empty() => "none".to_owned(),
        _ => known.join(", "),
    };
    format!("unknown {noun} {name:?}; known {noun}s: {list}")
}

#[cfg(test)]
#[test]
fn a_message_starts_with_the_most_similar_name_and_counts_those_that_it_omits() {
    let known = (10..35).map(|number| format!("a{number}")).chain(["worker".to_owned()]).collect();
    let unknown = UnknownName { field: "sink", noun: "sink", name: "Wroker".to_owned(), known };
    let message = describe(&unknown);
    assert!(
        message.starts_with(r#"unknown sink "Wroker"; known sinks: worker, a10, "#),
        "{message}"
    );
    assert!(message.ends_with(", a28 and 6 more"), "{message}");
}
