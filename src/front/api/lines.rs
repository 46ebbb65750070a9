//! The parts of a hook's JSON in `GET /v1/export` and `GET /v1/hooks/{id}` that depend on the request: the masks of its secrets,
//! and the member `as_provider`, with which `ankusa send --to` repeats the provider's request.

mod redact;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use ankusa_actors::admin::{hide_source_id, mask_secrets};
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::forward::spelled_names;
use ankusa_actors::model::secret_fields::REDACTED;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::verify::Resigner;
use ankusa_actors::sources::SourceSet;
use axum::http::HeaderMap;
use serde_json::{Value, json};

use super::query::Fields;
use super::refusal::Refusal;
use super::router::Api;
use super::sources::spec_of;
use crate::config::Config;

/// The scope with which a caller may see the secrets of a hook.
pub(super) const CREDENTIALS_SCOPE: &str = "credentials:read";

/// How much a hook's JSON has of its secrets.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Disclosure {
    Redacted,
    Masked,
    /// Masked, except for the source's id, with which a client finds the source.
    WithSourceId,
    WithCredentials,
}

/// The query parameters that change a hook's JSON.
#[derive(Clone, Copy)]
pub(super) struct LineOptions {
    as_provider: bool,
    disclosure: Disclosure,
}

impl LineOptions {
    /// Of several parameters, the one that shows the least applies.
    pub(super) fn read(api: &Api, headers: &HeaderMap, fields: &Fields) -> Result<Self, Refusal> {
        let disclosure = if fields.flag("redact")? {
            Disclosure::Redacted
        } else if fields.flag("with_source_id")? {
            Disclosure::WithSourceId
        } else if fields.flag("with_credentials")? {
            api.authorizer.check(headers, CREDENTIALS_SCOPE)?;
            Disclosure::WithCredentials
        } else {
            Disclosure::Masked
        };
        Ok(Self { as_provider: fields.flag("as_provider")?, disclosure })
    }
}

/// The current settings of a hook's source.
struct LineSource {
    spec: SourceSpec,
    signer: Resigner,
}

impl LineSource {
    /// Builds a signer, because a source has none unless one of its sinks needs it.
    fn find(config: &Config, sources: &SourceSet, id: &str) -> Option<Self> {
        let spec = spec_of(config, sources, id)?.clone();
        let own_limit = sources.sources.get(id)?.answers.conventions.max_body_bytes;

        let signer = Resigner::new(&spec.verify).ok()?.for_instructions();
        Some(Self {
            spec,
            signer: signer.with_body_limit(own_limit.unwrap_or(config.http.max_body_bytes)),
        })
    }

    /// Returns the member `as_provider` of a line with these `headers`.
    fn as_provider(&self, hook: &Envelope, headers: &Value) -> Value {
        // The scheme lacks its secret. It is `null` if the hook must not be signed.
        let mut scheme: Value =
            serde_json::from_str(&self.signer.instructions(hook, &[])).unwrap_or_default();

        // A second copy of a header would outlive an edit of the line.
        if let Some(Value::Object(signed)) = scheme.get_mut("headers") {
            signed.retain(|name, _| !shows(headers, name));
        }

        let names = spelled_names(hook).filter(|_| self.spec.keep_header_case == Some(true));
        json!({
            "scheme": scheme,
            "header_names": names.map(|names| String::from_utf8_lossy(names)),
            "forward_headers": self.spec.forward_headers,
        })
    }
}

/// Whether a line's `headers` have the value of the header `name`.
fn shows(headers: &Value, name: &str) -> bool {
    headers.as_array().into_iter().flatten().any(|header| {
        header["name"].as_str().is_some_and(|shown| shown.eq_ignore_ascii_case(name))
            && header["value"] != REDACTED
    })
}

/// Applies the options of one request to each of its hooks.
pub(super) struct LineEditor {
    options: LineOptions,
    config: Arc<Config>,
    sources: Arc<SourceSet>,
    /// The sources of the hooks so far. `None` represents one that no longer exists.
    found: HashMap<String, Option<LineSource>>,
    /// The credentials that could not be removed.
    pub(super) warnings: BTreeSet<String>,
}

impl LineEditor {
    pub(super) fn new(api: &Api, options: LineOptions) -> Self {
        Self {
            options,
            config: api.sources.config.now(),
            sources: api.admin.sources.table().now(),
            found: HashMap::new(),
            warnings: BTreeSet::new(),
        }
    }

    /// Edits the `line` of a hook that is no longer stored.
    pub(super) fn edit_summary(&self, line: &mut Value) {
        if self.options.disclosure == Disclosure::Masked {
            let id = line["source_id"].as_str().unwrap_or_default().to_owned();
            hide_source_id(line, &id, self.sources.secrets_of(&id));
        }
    }

    /// Edits `line`, which describes `hook`. It may have to verify the hook's body.
    pub(super) fn edit(&mut self, line: &mut Value, hook: &Envelope) {
        let LineOptions { as_provider, disclosure } = self.options;
        let secrets = self.sources.secrets_of(&hook.source_id);
        if disclosure != Disclosure::WithCredentials {
            mask_secrets(line, hook, secrets);
        }
        if disclosure == Disclosure::Masked {
            hide_source_id(line, &hook.source_id, secrets);
        }
        if !as_provider && disclosure != Disclosure::Redacted {
            return;
        }

        let find = || LineSource::find(&self.config, &self.sources, &hook.source_id);
        let source = self.found.entry(hook.source_id.clone()).or_insert_with(find).as_ref();
        if disclosure == Disclosure::Redacted {
            redact::remove_credentials(line, hook, source, secrets);
            self.warnings
                .extend(source.and_then(|source| redact::warning(source, secrets, hook, line)));
        }
        if as_provider && let Some(source) = source {
            line["as_provider"] = source.as_provider(hook, &line["headers"]);
        }
    }
}
