//! A sink's `transform`: templates for the body and the headers that it sends instead of the hook's own.
//!
//! The template's author and the hook's sender are both untrusted:
//!
//! * A printed value is escaped for its place, so it cannot add structure (`format`).
//! * A render has bounded time, memory and stack depth (`syntax`, `check`, `fuel`, `filters`, `variables`).
//! * The reason for a failure contains no text of the hook.

mod check;
mod compare;
mod date;
mod filters;
mod format;
mod fuel;
mod operands;
mod program;
mod reads;
mod repair;
mod syntax;
#[cfg(test)]
mod tests;
mod variables;

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use self::format::Format;
use self::program::Program;
use self::variables::WantedVariables;
use crate::model::envelope::Envelope;
use crate::model::sink_spec::SinkSpecError;

/// The start of the reason of each failed render.
pub(in crate::model) const REASON_PREFIX: &str = "transform: ";

/// The maximum size of all templates of one sink, in bytes.
const MAX_TEMPLATE_BYTES: usize = 64 << 10;

/// The maximum number of header templates.
const MAX_HEADERS: usize = 16;

/// The maximum size of a body that a template reads or renders, in bytes.
const MAX_BODY_BYTES: usize = 8 << 20;

/// The `transform` of an HTTP sink, as it is configured.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TransformSpec {
    pub body: String,
    /// It also selects how values are escaped. Default: `application/json`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// Templates by header name. They are secrets, like the sink's other headers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub headers: BTreeMap<String, String>,
}

impl TransformSpec {
    pub fn new(body: impl Into<String>) -> Self {
        Self { body: body.into(), content_type: None, headers: BTreeMap::new() }
    }
}

impl fmt::Debug for TransformSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransformSpec")
            .field("headers", &self.headers.keys())
            .finish_non_exhaustive()
    }
}

/// The checked templates of one sink.
pub struct Transform {
    body: Program,
    content_type: String,
    headers: Vec<(String, Program)>,
    variables: WantedVariables,
}

/// The result of a [`Transform`] for one hook.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rendered {
    pub body: Bytes,
    pub content_type: String,
    /// Lowercase names, and values that are not empty and have no control character.
    pub headers: Vec<(String, String)>,
}

/// A failed render. Its text is the reason of the dead letter.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{REASON_PREFIX}{problem}")]
pub struct TransformError {
    problem: String,
    invalid_body: Option<String>,
}

impl TransformError {
    pub fn new(problem: impl Into<String>) -> Self {
        Self { problem: problem.into(), invalid_body: None }
    }

    /// The result, if it is not valid JSON. It has text of the hook, so do not log it.
    pub fn invalid_body(&self) -> Option<&str> {
        self.invalid_body.as_deref()
    }
}

impl Transform {
    /// Checks the templates. The HTTP sink validates the header names.
    ///
    /// # Errors
    /// The first invalid key, with the line if it is a template.
    pub fn new(spec: &TransformSpec) -> Result<Self, SinkSpecError> {
        if spec.headers.len() > MAX_HEADERS {
            let problem = format!("must be at most {MAX_HEADERS}");
            return Err(SinkSpecError::new("transform.headers", problem));
        }
        let template_bytes: usize =
            spec.headers.values().chain([&spec.body]).map(String::len).sum();
        if template_bytes > MAX_TEMPLATE_BYTES {
            let problem = format!("has more than {MAX_TEMPLATE_BYTES} bytes of templates");
            return Err(SinkSpecError::new("transform", problem));
        }

        let content_type = spec.content_type.as_deref().unwrap_or("application/json").trim();
        let format = Format::of(content_type).ok_or_else(|| {
            SinkSpecError::new("transform.content_type", "must be a media type, such as text/plain")
        })?;

        // The templates share one set of variables, so that a render reads the hook once.
        let mut variables = WantedVariables::default();
        let mut check = |key: &str, source, format| {
            Program::new(source, format, &mut variables)
                .map_err(|problem| SinkSpecError::new(format!("transform.{key}"), problem))
        };
        let body = check("body", &spec.body, format)?;
        let mut headers = Vec::new();
        for (name, source) in &spec.headers {
            let program = check(&format!("headers.{name}"), source, Format::Header)?;
            headers.push((name.to_ascii_lowercase(), program));
        }
        Ok(Self { body, content_type: content_type.to_owned(), headers, variables })
    }

    /// Returns the reason if the body fails for every hook. Such a sink is valid, so that the node still starts and keeps the hooks.
    pub fn warning(&self) -> Option<String> {
        self.body.warning()
    }

    /// Renders a hook. `forwarded` has the only headers that the templates can read: those that the source gives its sinks.
    /// This can take a fraction of a second, so do not call it on an async worker.
    ///
    /// # Errors
    /// The first template that fails. The same hook always fails in the same way.
    pub fn render(
        &self,
        hook: &Envelope,
        forwarded: &[(Bytes, Bytes)],
    ) -> Result<Rendered, TransformError> {
        let variables = variables::read(&self.variables, hook, forwarded);

        // An unreadable body only leaves variables undefined. It may be the cause of a failure, so each reason mentions it.
        let note = match &variables.body_problem {
            Some(problem) => format!(" ({problem})"),
            None => String::new(),
        };
        let render = |key: &str, program: &Program| {
            let failed = |error: TransformError| TransformError {
                problem: format!("{key}: {}{note}", error.problem),
                ..error
            };
            program.render(variables.values.clone()).map_err(failed)
        };

        let body = render("body", &self.body)?.into();
        let mut headers = Vec::new();
        for (name, program) in &self.headers {
            let value = render(&format!("headers.{name}"), program)?;
            if !value.is_empty() {
                headers.push((name.clone(), value));
            }
        }
        Ok(Rendered { body, content_type: self.content_type.clone(), headers })
    }
}
