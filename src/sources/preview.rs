//! Renders the templates of a submitted source for one hook, for the admin API. Nothing is stored or sent.

use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::filter::EVENT_TYPE_HEADER;
use ankusa_actors::model::forward::{self, ForwardPolicy};
use ankusa_actors::model::secret_fields::REDACTED;
use ankusa_actors::model::transform::{Transform, TransformSpec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::trial::Trial;

/// Bounds the work of a request, because each render can take a fraction of a second.
const MAX_PREVIEWS: usize = 20;

/// The most bytes of a rendered body that are returned.
const MAX_PREVIEW_BYTES: usize = 64 << 10;

/// The result of one sink's `transform`.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Preview {
    pub(crate) content_type: Option<String>,
    /// Only the names, because the values can be secrets.
    pub(crate) headers: Vec<String>,
    /// With an error, the result that is not valid JSON.
    pub(crate) body: Option<String>,
    pub(crate) truncated: bool,
    /// The reason that the template is invalid, or that the dead letter would have.
    pub(crate) error: Option<String>,
}

/// Returns the sinks of `trial`. Each that has a `transform` in `source` gains the member `preview`. The template of a sink
/// that is not selected is only checked.
pub(crate) fn with_previews(
    trial: &Trial,
    source: &Map<String, Value>,
    hook: &Envelope,
    warnings: &mut Vec<String>,
) -> Vec<Value> {
    let names = source.get("forward_headers").cloned().unwrap_or_default();
    let names: Option<Vec<String>> = serde_json::from_value(names).unwrap_or_default();
    let mut forwarded = forward::headers(hook, &ForwardPolicy::new(names.as_deref()));
    // A sink does not get the headers that the API hides.
    forwarded.retain(|(_, value)| **value != *REDACTED.as_bytes());
    forwarded.extend(trial.event_type.clone().map(|it| (EVENT_TYPE_HEADER.into(), it.into())));
    let (mut sinks, mut previews) = (Vec::new(), 0);
    for sink in &trial.sinks {
        let (mut shown, key) = (json!(sink), format!("sinks[{}].transform", sink.index));
        let transform =
            source.get("sinks").map_or(&Value::Null, |all| &all[sink.index]["transform"]);
        if sink.kind == "http" && !transform.is_null() {
            previews += 1;
            let mut headers = transform["headers"].as_object().into_iter().flatten();
            if let Some((name, _)) = headers.find(|(_, value)| **value == REDACTED) {
                warnings.push(format!("{key}.headers.{name}: is redacted, so it was not tried"));
            }
            if previews > MAX_PREVIEWS {
                warnings.push(format!(
                    "{key}: was not tried; a trial has at most {MAX_PREVIEWS} templates"
                ));
            } else {
                shown["preview"] =
                    json!(preview(transform, sink.selected.then_some(hook), &forwarded));
            }
        }
        sinks.push(shown);
    }
    sinks
}

fn compile(transform: &Value) -> Result<Transform, String> {
    let mut transform = transform.clone();
    if let Some(keys) = transform.as_object_mut() {
        keys.retain(|_, value| !value.is_null());
    }
    let spec: TransformSpec =
        serde_json::from_value(transform).map_err(|error| format!("transform: {error}"))?;
    Transform::new(&spec).map_err(|error| error.to_string())
}

fn preview(transform: &Value, hook: Option<&Envelope>, forwarded: &[(Bytes, Bytes)]) -> Preview {
    let mut preview = Preview::default();
    let result = compile(transform).and_then(|it| match hook {
        Some(hook) => Ok(Some(it.render(hook, forwarded))),
        None => it.warning().map_or(Ok(None), Err),
    });
    match result {
        Err(error) => preview.error = Some(error),
        Ok(None) => {}
        Ok(Some(Err(error))) => {
            preview.body = error.invalid_body().map(str::to_owned);
            preview.error = Some(error.to_string());
        }
        Ok(Some(Ok(rendered))) => {
            preview.body = Some(String::from_utf8_lossy(&rendered.body).into_owned());
            preview.headers = rendered.headers.into_iter().map(|(name, _)| name).collect();
            preview.content_type = Some(rendered.content_type);
        }
    }
    if let Some(body) = &mut preview.body {
        preview.truncated = body.len() > MAX_PREVIEW_BYTES;
        body.truncate(body.floor_char_boundary(MAX_PREVIEW_BYTES));
    }
    preview
}
