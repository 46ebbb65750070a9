//! Removes what a masked line still has of its credentials, so that the line can be committed as a fixture.

mod body;

use ankusa_actors::api::history::ExportedHook;
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::hook_secrets::{HookSecrets, PLACEHOLDER, UrlSecret};
use ankusa_actors::model::subpath::Subpath;
use ankusa_actors::model::verify::VerifyType;

use self::body::BodyCredentials;
use super::LineSource;

/// The most credentials of one URL that are also removed from the body.
const MAX_URL_SECRETS: usize = 16;

/// `source` is `None` if it no longer exists.
pub(super) fn remove_credentials(
    line: &mut ExportedHook,
    hook: &Envelope,
    source: Option<&LineSource>,
    secrets: HookSecrets<'_>,
) {
    // A published id needs no random part to be a risk.
    let has_secret_id = source.is_none_or(|source| source.spec.accepts_unverified());
    if has_secret_id {
        line.entry.source_id = PLACEHOLDER.to_owned();
        for (text, separator) in [(&mut line.path, "/"), (&mut line.entry.idempotency_key, ":")] {
            let parts = text.split(separator);
            let parts = parts.map(|part| if part == hook.source_id { PLACEHOLDER } else { part });
            *text = Vec::from_iter(parts).join(separator);
        }
    }

    if let Some(text) = &mut line.body.text {
        let subpath = Subpath::of_hook(hook).map_or("", Subpath::as_str);
        let before =
            hook.path.trim_suffix(subpath).strip_suffix(&hook.source_id).unwrap_or_default();
        let id = has_secret_id.then_some(UrlSecret { before, value: &hook.source_id });

        // Each costs a pass over the body, and the hook's sender has chosen their number.
        let of_url = id.into_iter().chain(UrlSecret::all(hook)).take(MAX_URL_SECRETS).collect();
        let kind = source.map_or(VerifyType::None, |source| source.spec.verify.kind);
        *text = BodyCredentials { kind, secrets, of_url }.removed_from(text);
    }

    // A worker's response can quote any part of its request.
    line.entry.deliveries.clear();
}

/// Describes the signature that the redacted `line` keeps, because no other could replace it.
pub(super) fn warning(
    source: &LineSource,
    secrets: HookSecrets<'_>,
    hook: &Envelope,
    line: &ExportedHook,
) -> Option<String> {
    let is_edited = line.body.text.as_ref().is_some_and(|body| body.as_bytes() != hook.body);
    if is_edited && secrets.has_public_signature() {
        return Some(format!(
            "some hooks of {} keep a signature that may no longer match, because a token was removed from their body",
            hook.source_id
        ));
    }

    let is_in_body = matches!(source.spec.verify.kind, VerifyType::Adyen | VerifyType::Mailgun);
    let cause = if is_in_body {
        "it is a part of the body"
    } else if secrets.has_public_signature() {
        "only the provider can create one"
    } else {
        return None;
    };
    Some(format!("the hooks of {} keep their signature, because {cause}", hook.source_id))
}
