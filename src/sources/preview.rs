//! Renders the templates of a submitted source for one hook, for the admin API. Nothing is stored or sent.

use std::error::Error;

use ankusa_actors::api::trial::{TemplatePreview, TriedSink};
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::filter::EVENT_TYPE_HEADER;
use ankusa_actors::model::forward::{self, ForwardPolicy};
use ankusa_actors::model::secret_fields::REDACTED;
use ankusa_actors::model::subpath::Subpath;
use ankusa_actors::model::transform::{Transform, TransformSpec};
use bytes::Bytes;
use serde_json::{Map, Value};

use super::trial::Trial;

/// Bounds the work of a request, because each render can take a fraction of a second.
const MAX_PREVIEWS: usize = 20;

/// The most bytes of a rendered body that are returned.
const MAX_PREVIEW_BYTES: usize = 64 << 10;

/// Returns the sinks of `trial`. Each that has a `transform` in `source` has a preview. The template of a sink
/// that is not selected is only checked.
pub(crate) fn with_previews(
    trial: &Trial,
    source: &Map<String, Value>,
    hook: &Envelope,
    warnings: &mut Vec<String>,
) -> Vec<TriedSink> {
    let forwarded = forwarded_headers(trial, source, hook);
    let mut sinks = Vec::new();
    let mut templates = 0;
    for sink in &trial.sinks {
        let mut shown = TriedSink { trial: sink.clone(), preview: None };
        let transform =
            source.get("sinks").map_or(&Value::Null, |all| &all[sink.index]["transform"]);
        if sink.kind != "http" || transform.is_null() {
            sinks.push(shown);
            continue;
        }

        let key = format!("sinks[{}].transform", sink.index);
        let mut headers = transform["headers"].as_object().into_iter().flatten();
        if let Some((name, _)) = headers.find(|(_, value)| **value == REDACTED) {
            warnings.push(format!("{key}.headers.{name}: is redacted, so it was not tried"));
        }

        templates += 1;
        if templates > MAX_PREVIEWS {
            warnings.push(format!(
                "{key}: was not tried; a trial has at most {MAX_PREVIEWS} templates"
            ));
        } else {
            let checked = |error| TemplatePreview { error, ..TemplatePreview::default() };
            shown.preview = Some(match compile(transform) {
                Ok(transform) if sink.selected => render(&transform, hook, &forwarded),
                Ok(transform) => checked(transform.warning()),
                Err(error) => checked(Some(error.to_string())),
            });
        }
        sinks.push(shown);
    }
    sinks
}

/// Returns the headers that the source's templates can read.
fn forwarded_headers(
    trial: &Trial,
    source: &Map<String, Value>,
    hook: &Envelope,
) -> Vec<(Bytes, Bytes)> {
    let names = source.get("forward_headers").cloned().unwrap_or_default();
    let names: Option<Vec<String>> = serde_json::from_value(names).unwrap_or_default();
    let mut forwarded = forward::headers(hook, &ForwardPolicy::new(names.as_deref()));

    // A sink does not get the headers that the API hides.
    forwarded.retain(|(_, value)| **value != *REDACTED.as_bytes());
    if let Some(event_type) = &trial.event_type {
        forwarded.push((EVENT_TYPE_HEADER.into(), event_type.clone().into()));
    }
    forwarded.extend(Subpath::of_hook(hook).map(Subpath::header));
    forwarded
}

fn compile(transform: &Value) -> Result<Transform, Box<dyn Error>> {
    let mut transform = transform.clone();
    if let Some(keys) = transform.as_object_mut() {
        keys.retain(|_, value| !value.is_null());
    }
    let spec: TransformSpec =
        serde_json::from_value(transform).map_err(|error| format!("transform: {error}"))?;
    Ok(Transform::new(&spec)?)
}

fn render(transform: &Transform, hook: &Envelope, forwarded: &[(Bytes, Bytes)]) -> TemplatePreview {
    let mut preview = TemplatePreview::default();
    match transform.render(hook, forwarded) {
        Ok(rendered) => {
            preview.body = Some(String::from_utf8_lossy(&rendered.body).into_owned());
            preview.headers = rendered.headers.into_iter().map(|(name, _)| name).collect();
            preview.content_type = Some(rendered.content_type);
        }
        Err(error) => {
            preview.body = error.invalid_body().map(str::to_owned);
            preview.error = Some(error.to_string());
        }
    }

    if let Some(body) = &mut preview.body {
        preview.truncated = body.len() > MAX_PREVIEW_BYTES;
        body.truncate(body.floor_char_boundary(MAX_PREVIEW_BYTES));
    }
    preview
}
