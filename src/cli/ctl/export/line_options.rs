//! The query parameters with which `ctl export` and `ctl hook --with-body` request what `ankusa send --to` needs.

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
