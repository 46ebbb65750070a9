//! `ankusa check-config --hook`: runs a source's filters and templates on sample hooks. Nothing is verified, stored or sent.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt::{self, Display};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use ankusa_actors::api::trial::{SinkTrial, UnmatchedFate};
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::hook_secrets::hidden_id;
use ankusa_actors::model::sink_spec::SinkKind;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::transform::{Rendered, Transform, TransformError};
use ankusa_actors::ports::Clock;
use ankusa_actors::sources::Source;
use serde::Serialize;

use super::CheckArgs;
use super::sample::SampleHook;
use crate::cli::{EXIT_USAGE, print, print_error, report_write_error};
use crate::config::{Config, CredentialFiles};
use crate::host::HostClock;
use crate::sources::SourceRules;
use crate::sources::trial::{SinkSummary, Trial};

/// The result for one hook. Its fields are those of `--json`.
#[derive(Serialize)]
struct HookReport {
    file: String,
    source_id: String,
    event_type: Option<String>,
    sinks: Vec<SinkReport>,
    /// `None` if a durable sink is selected.
    unmatched: Option<UnmatchedFate>,
}

#[derive(Serialize)]
struct SinkReport {
    #[serde(flatten)]
    trial: SinkTrial,
    rendered: Option<RenderedReport>,
    /// The reason that the dead letter would have.
    error: Option<String>,
    /// A result that is not valid JSON.
    #[serde(skip)]
    invalid_body: Option<String>,
}

#[derive(Serialize)]
struct RenderedReport {
    content_type: String,
    /// Only the names, because the values can be secrets.
    headers: Vec<String>,
    body: String,
}

/// A source as the node builds it, with the templates of each sink.
struct BuiltSource {
    source: Source,
    transforms: Vec<Option<Transform>>,
}

/// Exits 1 if a template fails, and 2 if a hook cannot be read or has no source.
pub(super) fn run(config: &Config, args: &CheckArgs) -> ExitCode {
    let mut sources = BTreeMap::new();
    let mut code = ExitCode::SUCCESS;
    for file in &args.hook {
        let report = match try_hook(config, args, file, &mut sources) {
            Ok(report) => report,
            Err(problem) => {
                print_error(format_args!("error: {}: {problem}", file.display()));
                return ExitCode::from(EXIT_USAGE);
            }
        };

        let text = if args.json {
            serde_json::to_string(&report).unwrap_or_default() + "\n"
        } else {
            report.to_string()
        };
        let has_failed = report.sinks.iter().any(|sink| sink.error.is_some());
        if print(&text).inspect_err(report_write_error).is_err() || has_failed {
            code = ExitCode::FAILURE;
        }
    }
    code
}

/// Runs the hook in `file` through its source. `sources` caches the sources that earlier hooks have used.
fn try_hook<'a>(
    config: &'a Config,
    args: &CheckArgs,
    file: &Path,
    sources: &mut BTreeMap<&'a str, BuiltSource>,
) -> Result<HookReport, String> {
    let sample = SampleHook::read(file, args)?;
    let (id, spec) = source_of(config, args.source.as_deref().or(sample.source_id()))?;
    let built = match sources.entry(id) {
        Entry::Occupied(known) => known.into_mut(),
        Entry::Vacant(new) => new.insert(BuiltSource::new(config, id, spec)?),
    };
    Ok(built.report(file, &sample.stored(&built.source, args, HostClock.now_ms())))
}

/// Returns the source `id`, or else the only one.
fn source_of<'a>(
    config: &'a Config,
    id: Option<&str>,
) -> Result<(&'a String, &'a SourceSpec), String> {
    let source = match id {
        Some(id) => config
            .sources
            .iter()
            .find(|(own, _)| *own == id || hidden_id(own).as_deref() == Some(id)),
        None if config.sources.len() == 1 => config.sources.iter().next(),
        None => None,
    };
    source.ok_or_else(|| {
        let problem = match id {
            Some(id) => {
                format!("the file has no source {id:?}, and a runtime source cannot be tried")
            }
            None => "the hook does not name its source".to_owned(),
        };
        let ids: Vec<&str> = config.sources.keys().map(String::as_str).collect();
        format!("{problem}; use --source with one of: {}", ids.join(", "))
    })
}

impl BuiltSource {
    fn new(config: &Config, id: &str, spec: &SourceSpec) -> Result<Self, String> {
        let clock: Arc<dyn Clock> = Arc::new(HostClock);
        let rules = SourceRules::new(config, &clock).map_err(|error| error.to_string())?;
        let source = rules.build_with(id, spec, &CredentialFiles::default())?;

        let transforms = spec.sinks.iter().map(|sink| {
            let SinkKind::Http(http) = sink.kind() else { return Ok(None) };
            let Some(templates) = http.transform.as_deref() else { return Ok(None) };
            Transform::new(templates).map(Some).map_err(|error| error.to_string())
        });
        Ok(Self { source, transforms: transforms.collect::<Result<_, _>>()? })
    }

    fn report(&self, file: &Path, hook: &Envelope) -> HookReport {
        // Select the sinks.
        let disabled = &self.source.switches.sinks_off;
        let sinks = self.source.sinks.iter().enumerate();
        let sinks = sinks.map(|(at, sink)| SinkSummary {
            name: sink.name(),
            kind: sink.kind(),
            is_enabled: !disabled.contains(&at),
        });
        let Trial { event_type, sinks: trials, unmatched } =
            Trial::new(self.source.selector(), sinks, hook, &[]);

        // Render the templates of the selected ones.
        let shared = Arc::new(hook.clone());
        let mut sinks = Vec::new();
        for (trial, transform) in trials.into_iter().zip(&self.transforms) {
            let mut sink = SinkReport { trial, rendered: None, error: None, invalid_body: None };
            if let Some(transform) = transform
                && sink.trial.selected
            {
                let delivery = self.source.delivery(sink.trial.index, &shared);
                sink.record(transform.render(&delivery.envelope, &delivery.forwarded));
            }
            sinks.push(sink);
        }

        HookReport {
            file: file.display().to_string(),
            source_id: self.source.id.clone(),
            event_type,
            sinks,
            unmatched,
        }
    }
}

impl SinkReport {
    /// Adds the result of the sink's templates.
    fn record(&mut self, result: Result<Rendered, TransformError>) {
        match result {
            Ok(rendered) => {
                self.rendered = Some(RenderedReport {
                    content_type: rendered.content_type,
                    headers: rendered.headers.into_iter().map(|(name, _)| name).collect(),
                    body: String::from_utf8_lossy(&rendered.body).into_owned(),
                });
            }
            Err(error) => {
                self.error = Some(error.to_string());
                self.invalid_body = error.invalid_body().map(str::to_owned);
            }
        }
    }
}

impl Display for HookReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let event_type = match &self.event_type {
            Some(event_type) => format!("event type {event_type}"),
            None => "no event type".to_owned(),
        };
        writeln!(f, "{}: source {}, {event_type}", self.file, self.source_id)?;

        for sink in &self.sinks {
            sink.fmt(f)?;
        }
        if let Some(outcome) = self.unmatched {
            writeln!(f, "  no durable sink is selected: the hook is {outcome}")?;
        }
        Ok(())
    }
}

impl Display for SinkReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SinkTrial { index, name, kind, reason, .. } = &self.trial;
        let result = self.trial.result();
        writeln!(f, "  sinks[{index}] ({}): {result}", name.as_ref().unwrap_or(kind))?;
        if let Some(reason) = reason {
            writeln!(f, "    {reason}")?;
        }

        if let Some(error) = &self.error {
            writeln!(f, "    error: {error}")?;
        }
        for (at, line) in self.invalid_body.iter().flat_map(|body| body.lines()).enumerate() {
            writeln!(f, "    {:>4} | {line}", at + 1)?;
        }

        let Some(RenderedReport { content_type, headers, body }) = &self.rendered else {
            return Ok(());
        };
        writeln!(f, "    content type: {content_type}")?;
        if !headers.is_empty() {
            writeln!(f, "    headers: {}", headers.join(", "))?;
        }
        writeln!(f, "    body:")?;
        body.lines().try_for_each(|line| writeln!(f, "      {line}"))
    }
}
