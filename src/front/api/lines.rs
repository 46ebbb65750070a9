//! The parts of a hook in `GET /v1/export` and `GET /v1/hooks/{id}` that depend on the request: the masks of its secrets, and the
//! member `as_provider`, with which `ankusa send --to` repeats the provider's request.

mod redact;

use std::collections::{BTreeSet, HashMap};
use std::iter::once;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::thread;

use ankusa_actors::admin::{HookView, Masking};
use ankusa_actors::api::ApiError;
use ankusa_actors::api::export_lines::HookLines;
use ankusa_actors::api::history::{ExportQuery, ExportReport, ExportedHook, FollowReport};
use ankusa_actors::api::hooks::{AsProvider, HookHeader};
use ankusa_actors::history::{HistoryEntry, PayloadPage};
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::forward::spelled_names;
use ankusa_actors::model::secret_fields::REDACTED;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::verify::Resigner;
use ankusa_actors::sources::SourceSet;
use axum::http::HeaderMap;

use super::router::Api;
use super::sources::spec_of;
use crate::config::Config;

/// The scope with which a caller may see the secrets of a hook.
pub(super) const CREDENTIALS_SCOPE: &str = "credentials:read";

/// The most threads that encode one page, and the fewest hooks for which another one starts.
const THREADS: usize = 4;
const MIN_HOOKS_PER_THREAD: usize = 512;

pub(super) fn requested_masking(
    api: &Api,
    headers: &HeaderMap,
    with_credentials: bool,
) -> Result<Masking, ApiError> {
    if !with_credentials {
        return Ok(Masking::CredentialsAndSourceId);
    }
    api.authorizer.check(headers, CREDENTIALS_SCOPE)?;
    Ok(Masking::Nothing)
}

/// The current settings of a hook's source.
pub(super) struct LineSource {
    spec: SourceSpec,
    signer: Resigner,
}

impl LineSource {
    /// Builds a signer, because a source has none unless one of its sinks needs it.
    pub(super) fn find(config: &Config, sources: &SourceSet, id: &str) -> Option<Self> {
        let spec = spec_of(config, sources, id)?.clone();
        let own_limit = sources.sources.get(id)?.answers.conventions.max_body_bytes;

        let signer = Resigner::new(&spec.verify).ok()?.for_instructions();
        Some(Self {
            spec,
            signer: signer.with_body_limit(own_limit.unwrap_or(config.http.max_body_bytes)),
        })
    }

    /// Returns the member `as_provider` of a line with these `headers`. It may have to verify the hook's body.
    pub(super) fn as_provider(&self, hook: &Envelope, headers: &[HookHeader]) -> AsProvider {
        // A second copy of a header would outlive an edit of the line.
        let scheme = self.signer.instructions_without(hook, |name| shows(headers, name));

        let names = spelled_names(hook).filter(|_| self.spec.keep_header_case == Some(true));
        AsProvider {
            scheme,
            header_names: names.map(|names| String::from_utf8_lossy(names).into_owned()),
            forward_headers: self.spec.forward_headers.clone(),
        }
    }
}

/// Whether a line's `headers` have the value of the header `name`.
fn shows(headers: &[HookHeader], name: &str) -> bool {
    headers.iter().any(|header| header.name.eq_ignore_ascii_case(name) && header.value != REDACTED)
}

/// Applies the options of one export to each of its hooks.
pub(super) struct LineWriter {
    masking: Masking,
    redacts: bool,
    as_provider: bool,
    config: Arc<Config>,
    sources: Arc<SourceSet>,
}

/// A part of a page.
#[derive(Default)]
struct EncodedLines {
    lines: HookLines,
    /// The sources of the hooks so far. `None` represents one that no longer exists.
    sources: HashMap<String, Option<LineSource>>,
    /// The credentials that could not be removed.
    warnings: BTreeSet<String>,
}

impl LineWriter {
    /// Of `redact` and `with_credentials`, the first applies. It replaces a source's id itself.
    pub(super) fn new(
        api: &Api,
        headers: &HeaderMap,
        export: &ExportQuery,
    ) -> Result<Self, ApiError> {
        let masking = if export.redact {
            Masking::Credentials
        } else {
            requested_masking(api, headers, export.with_credentials)?
        };
        Ok(Self {
            masking,
            redacts: export.redact,
            as_provider: export.as_provider,
            config: api.sources.config.now(),
            sources: api.admin.sources.table().now(),
        })
    }

    /// Returns the JSON of the page. CPU-bound: several threads share a large page.
    pub(super) fn page(&self, mut page: PayloadPage, follow: Option<FollowReport>) -> Vec<u8> {
        let part_length = page.hooks.len().div_ceil(THREADS).max(MIN_HOOKS_PER_THREAD);
        let mut parts = Vec::new();
        let mut warnings = BTreeSet::new();
        thread::scope(|scope| {
            let mut other_parts = Vec::new();
            while page.hooks.len() > part_length {
                let part = page.hooks.split_off(page.hooks.len() - part_length);
                other_parts.push(scope.spawn(|| self.encode(part)));
            }

            let first = self.encode(std::mem::take(&mut page.hooks));
            let others = other_parts
                .into_iter()
                .rev()
                .map(|part| part.join().unwrap_or_else(|panic| resume_unwind(panic)));
            for part in once(first).chain(others) {
                parts.push(part.lines);
                warnings.extend(part.warnings);
            }
        });

        page.warnings.extend(warnings);
        HookLines::page(&parts, ExportReport { follow, ..ExportReport::of(page) })
    }

    fn encode(&self, hooks: Vec<(HistoryEntry, Envelope)>) -> EncodedLines {
        let mut encoded = EncodedLines::default();
        for (entry, hook) in hooks {
            let line = self.line(entry, &hook, &mut encoded);
            encoded.lines.push(&line);
        }
        encoded
    }

    fn line(
        &self,
        entry: HistoryEntry,
        hook: &Envelope,
        encoded: &mut EncodedLines,
    ) -> ExportedHook {
        let secrets = self.sources.secrets_of(&hook.source_id);
        let mut line = HookView::new(hook, secrets, self.masking).exported(entry);
        if !self.as_provider && !self.redacts {
            return line;
        }

        let find = || LineSource::find(&self.config, &self.sources, &hook.source_id);
        let source = encoded.sources.entry(hook.source_id.clone()).or_insert_with(find).as_ref();
        if self.redacts {
            redact::remove_credentials(&mut line, hook, source, secrets);
            encoded
                .warnings
                .extend(source.and_then(|source| redact::warning(source, secrets, hook, &line)));
        }
        if self.as_provider {
            line.as_provider = source.map(|source| source.as_provider(hook, &line.headers));
        }
        line
    }
}
