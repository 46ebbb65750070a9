//! Finds the sink of a source that is the provider's handler, in a tree that has not been validated yet.

use ankusa_actors::model::public_host::is_loopback;
use figment::util::nest;
use figment::value::{Dict, Value};
use url::Url;

use super::tables::ProviderTable;
use crate::config::load::shape::text::{flag_of, word_of};
use crate::config::load::shape::{canonical, is_null};

const AUTHORIZATION: &str = "authorization";

/// The name of the sink that is the provider's handler, if a source has several HTTP sinks.
const WORKER: &str = "worker";

/// Returns the index of the sink that is the provider's handler. Only it may get the provider's token, and reply.
///
/// # Errors
/// Several sinks could be the handler.
pub(super) fn worker_of(source: &Dict) -> Result<Option<usize>, String> {
    let sinks: Vec<(usize, &Dict)> = http_sinks(source).collect();
    let only = |test: &dyn Fn(&Dict) -> bool| {
        let mut matching = sinks.iter().filter(|(_, sink)| test(sink));
        let (index, _) = matching.next()?;
        matching.next().is_none().then_some(*index)
    };
    let replying = source.get("reply").and_then(|reply| reply.find_ref("sink")?.as_str());

    let worker = only(&|_| true)
        .or_else(|| only(&|sink| sink.get("as_provider").and_then(flag_of) == Some(true)))
        .or_else(|| only(&|sink| name_of(sink) == Some(WORKER)))
        .or_else(|| only(&|sink| replying.is_some() && name_of(sink) == replying));

    let has_chosen = |sink: &Dict| sink.contains_key("as_provider") || has_transform(sink);
    if worker.is_some() || sinks.iter().all(|(_, sink)| has_chosen(sink)) {
        return Ok(worker);
    }
    Err(format!(
        "the source has several HTTP sinks, and only the provider's handler may get its requests unchanged; name \
         that sink {WORKER}, or keep its name and write `as_provider: true` in it"
    ))
}

/// Points the table's `reply` at the worker, or removes it if the provider should get another response.
pub(super) fn fit_reply(table: &mut ProviderTable, source: &Dict, worker: Option<usize>) {
    let candidates = http_sinks(source).filter(|(index, _)| worker.is_none_or(|it| it == *index));
    let candidates: Vec<&Dict> = candidates.map(|(_, sink)| sink).collect();

    // The response to a transformed request is not meant for the provider.
    let is_transformed =
        !candidates.is_empty() && candidates.iter().all(|sink| has_transform(sink));
    // A generic table only guesses. A written `response`, a delay, or several sinks without a handler show that it is wrong.
    let is_delayed = matches!(candidates.as_slice(), [worker] if has_delay(worker));
    let is_wrong_guess =
        table.is_generic && (source.contains_key("response") || is_delayed || candidates.len() > 1);
    if (is_transformed || is_wrong_guess) && !source.contains_key("reply") {
        table.source.remove("reply");
    }

    // The provider got the handler's status before the delay was added, and may repeat every hook that gets 201 instead.
    if table.is_generic && is_delayed {
        table.source.insert("response", nest("status", 200_u16.into()));
    }

    if let [worker] = candidates.as_slice()
        && let Some(name) = name_of(worker)
        && let Some(Value::Dict(_, reply)) = table.source.get_mut("reply")
    {
        reply.insert("sink", name);
    }
}

/// Whether a sink can send the provider's request as it is. `needs_authorization` is [`is_verified_by_authorization`].
pub(super) fn can_act_as_provider(sink: &Dict, needs_authorization: bool) -> bool {
    let is_header_taken = needs_authorization && sets_authorization(sink);
    !has_transform(sink) && !is_header_taken
}

/// Whether a sink is a handler on this host, and leaves its public name to the hook.
pub(super) fn can_keep_host(sink: &Dict) -> bool {
    url_of(sink).is_some_and(|url| is_loopback(&url))
        && sink.get("as_provider").and_then(flag_of) != Some(false)
        && !sets_header(sink, "host")
}

/// Whether the provider of a source sends its credential in the header `authorization`.
pub(super) fn is_verified_by_authorization(source: &Dict) -> bool {
    let verify = |name: &str| source.get("verify")?.find_ref(name);
    let has_credential = verify("type").and_then(|kind| word_of(kind, &["basic", "bearer", "jwt"]));
    let is_in_header = verify("token_header").is_none_or(|header| is_word(header, AUTHORIZATION));
    has_credential.is_some() && is_in_header && verify("token_query").is_none()
}

/// Whether a sink sends a credential of its own in that header.
fn sets_authorization(sink: &Dict) -> bool {
    sink.get("auth").is_some_and(|auth| !is_null(auth))
        || sets_header(sink, AUTHORIZATION)
        || url_of(sink).is_some_and(|url| url.authority().contains('@'))
}

fn sets_header(sink: &Dict, wanted: &str) -> bool {
    let mut names = sink.get("headers").and_then(Value::as_dict).into_iter().flat_map(Dict::keys);
    names.any(|name| name.eq_ignore_ascii_case(wanted))
}

fn url_of(sink: &Dict) -> Option<Url> {
    Url::parse(sink.get("url")?.as_str()?).ok()
}

/// Returns the HTTP sinks of a source, with their positions among all its sinks.
fn http_sinks(source: &Dict) -> impl Iterator<Item = (usize, &Dict)> {
    let sinks = source.get("sinks").and_then(Value::as_array).unwrap_or_default();
    let sinks = sinks.iter().enumerate().filter_map(|(index, sink)| Some((index, sink.as_dict()?)));
    sinks.filter(|(_, sink)| is_http(sink))
}

pub(super) fn http_sinks_mut(source: &mut Dict) -> impl Iterator<Item = (usize, &mut Dict)> {
    sinks_mut(source).into_iter().filter(|(_, sink)| is_http(sink))
}

pub(super) fn sinks_mut(source: &mut Dict) -> Vec<(usize, &mut Dict)> {
    let Some(Value::Array(_, sinks)) = source.get_mut("sinks") else { return Vec::new() };
    let mut found = Vec::new();
    for (index, sink) in sinks.iter_mut().enumerate() {
        if let Value::Dict(_, sink) = sink {
            found.push((index, sink));
        }
    }
    found
}

pub(super) fn is_http(sink: &Dict) -> bool {
    sink.get("type").map_or_else(|| sink.contains_key("url"), |kind| is_word(kind, "http"))
}

fn has_transform(sink: &Dict) -> bool {
    sink.get("transform").is_some_and(|transform| !is_null(transform))
}

fn has_delay(sink: &Dict) -> bool {
    let delay_ms = |written| canonical(written, "sources.*.sinks[].delay_ms").to_u128();
    sink.get("delay_ms").and_then(delay_ms).is_some_and(|delay_ms| delay_ms > 0)
}

fn name_of(sink: &Dict) -> Option<&str> {
    sink.get("name")?.as_str()
}

pub(super) fn is_word(value: &Value, word: &str) -> bool {
    word_of(value, &[word]).is_some()
}
