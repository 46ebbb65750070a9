//! The query parameters with which `ctl export` and `ctl hook --with-body` request what `ankusa send --to` needs.

use hyper::StatusCode;
use serde_json::Value;

const AS_PROVIDER: &str = "as_provider";
const REDACT: &str = "redact";

/// Adds the parameter to the request target of a hook.
pub(in crate::cli::ctl) fn of_one_hook(target: &str) -> String {
    let separator = if target.contains('?') { '&' } else { '?' };
    format!("{target}{separator}{AS_PROVIDER}=true")
}

/// Returns the parameters of an export.
pub(in crate::cli::ctl) fn parameters(
    redact: bool,
    with_credentials: bool,
) -> impl Iterator<Item = (&'static str, String)> {
    let names = [
        Some(AS_PROVIDER),
        redact.then_some(REDACT),
        with_credentials.then_some("with_credentials"),
    ];
    names.into_iter().flatten().map(|name| (name, "true".to_owned()))
}

/// Returns the target to request instead, if this is the response of a node that does not know the parameters.
///
/// # Errors
/// That node would return the credentials that `target` wants removed.
pub(in crate::cli::ctl) fn target_for_older_node(
    target: &str,
    status: StatusCode,
    body: &[u8],
) -> Result<Option<String>, String> {
    let is_unknown = |error: Value| error["field"] == AS_PROVIDER;
    if status != StatusCode::BAD_REQUEST || !serde_json::from_slice(body).is_ok_and(is_unknown) {
        return Ok(None);
    }

    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let has_name = |pair: &str, name| pair.split('=').next() == Some(name);
    if query.split('&').any(|pair| has_name(pair, REDACT)) {
        return Err("the node is too old for --redact; upgrade it".to_owned());
    }
    let others: Vec<&str> = query.split('&').filter(|pair| !has_name(pair, AS_PROVIDER)).collect();
    Ok(Some(format!("{path}?{}", others.join("&"))).filter(|plain| plain != target))
}

#[cfg(test)]
#[test]
fn an_older_node_is_asked_without_the_scheme_but_never_without_the_redaction() {
    let after = |target, field| {
        let body = serde_json::json!({"error": "invalid_filter", "field": field}).to_string();
        target_for_older_node(target, StatusCode::BAD_REQUEST, body.as_bytes())
    };
    assert_eq!(after("/e?a=1&as_provider=true&b=2", AS_PROVIDER), Ok(Some("/e?a=1&b=2".into())));
    assert_eq!(after("/e?a=1&as_provider=true", "a"), Ok(None));
    assert_eq!(after("/e?a=1", AS_PROVIDER), Ok(None));
    assert!(after("/e?as_provider=true&redact=true", AS_PROVIDER).is_err());
}
