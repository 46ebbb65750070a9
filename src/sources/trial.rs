//! Tries a source's filters on one hook, for `check-config --hook` and the admin API. Nothing is stored or sent.

use ankusa_actors::api::trial::{SinkTrial, UnmatchedFate};
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::filter::Selector;
use ankusa_actors::model::stored_headers::StoredHeaders;
use ankusa_actors::model::verify::Verifier;
use serde_json::{Map, Value, json};

use super::SourceRules;
use crate::config::{self, ConfigError, ConfigErrors};

/// The keys of a source, and of a sink, on which a selection depends. None holds a secret.
const SOURCE_KEYS: [&str; 5] =
    ["event_type", "forward_headers", "sinks", "store_headers", "unmatched"];
const SINK_KEYS: [&str; 4] = ["enabled", "filter", "name", "ordered"];

/// Bounds the work of a request, because each sink's explanation parses the body again.
const MAX_SINKS: usize = 100;

/// The result of a source's filters for one hook.
pub(crate) struct Trial {
    pub(crate) event_type: Option<String>,
    pub(crate) sinks: Vec<SinkTrial>,
    /// `None` if a durable sink is selected.
    pub(crate) unmatched: Option<UnmatchedFate>,
}

/// The facts about a sink that a trial needs besides its filter.
pub(crate) struct SinkSummary<'a> {
    pub(crate) name: Option<&'a str>,
    pub(crate) kind: &'a str,
    pub(crate) is_enabled: bool,
}

impl Trial {
    /// `fitted` are the paths that have fitted earlier hooks.
    pub(crate) fn new<'a>(
        selector: &Selector,
        sinks: impl Iterator<Item = SinkSummary<'a>>,
        hook: &Envelope,
        fitted: &[u64],
    ) -> Self {
        let selection = selector.select_with(hook, fitted);
        let sinks = sinks.enumerate().map(|(index, sink)| SinkTrial {
            index,
            name: sink.name.map(str::to_owned),
            kind: sink.kind.to_owned(),
            selected: sink.is_enabled && selection.is_sure_of(index),
            undecided: sink.is_enabled && selection.is_undecided_for(index),
            reason: if sink.is_enabled {
                selector.explain_with(hook, index, fitted).reason
            } else {
                Some(format!("sinks[{index}].enabled: the sink is disabled"))
            },
        });
        let sinks: Vec<_> = sinks.collect();

        let unmatched = if !selection.is_missed() && !sinks.is_empty() {
            None
        } else if selection.is_discarded() {
            Some(UnmatchedFate::Discarded)
        } else if selector.discards() {
            Some(UnmatchedFate::Kept)
        } else {
            Some(UnmatchedFate::Archived)
        };
        Self { event_type: selector.event_type(hook), sinks, unmatched }
    }
}

impl SourceRules {
    /// Tries the filters of a submitted source, and returns the result with the warnings about them.
    ///
    /// Only the keys on which a selection depends are read, and no sink is built. The source can therefore have redacted
    /// secrets, and nothing in it makes the node read a variable or a file, or open a connection.
    ///
    /// # Errors
    /// One of those keys is invalid.
    pub(crate) fn try_filters(
        &self,
        mut source: Map<String, Value>,
        hook: &Envelope,
        fitted: &[u64],
    ) -> Result<(Trial, Vec<String>), ConfigErrors> {
        source.retain(|key, _| SOURCE_KEYS.contains(&key.as_str()));
        let sinks = source.get_mut("sinks").and_then(Value::as_array_mut);
        let sinks = sinks.map(Vec::as_mut_slice).unwrap_or_default();
        if sinks.len() > MAX_SINKS {
            let bound = format!("at most {MAX_SINKS} sinks in a trial");
            return Err(ConfigError::must("sinks", bound, sinks.len().to_string()).into());
        }

        sinks
            .iter_mut()
            .filter_map(Value::as_object_mut)
            .for_each(|sink| self.add_type_of_destination(sink));
        let originals = replace_sinks(sinks);
        let (spec, mut warnings) = config::submitted_source(source)?;
        warnings.extend(originals.warnings);

        let mut selector =
            Selector::of(&spec).map_err(|error| ConfigError::at(error.key, error.sentence))?;
        // `filter_errors` reports what this returns.
        selector.check_stored(&StoredHeaders::new(&self.store_headers, &spec, &Verifier::None));
        warnings.extend(self.filter_errors("", &spec).iter().map(ToString::to_string));
        warnings.extend(selector.warnings().iter().map(|(key, text)| format!("{key}: {text}")));

        let sinks = spec.sinks.iter().zip(&originals.kinds);
        let sinks = sinks.map(|(sink, kind)| SinkSummary {
            name: sink.name(),
            kind: kind.as_str(),
            is_enabled: sink.is_enabled(),
        });
        let mut trial = Trial::new(&selector, sinks, hook, fitted);
        trial.sinks.retain(|sink| !originals.empty.contains(&sink.index));
        Ok((trial, warnings))
    }
}

/// The facts about the submitted sinks that their stand-ins lack.
#[derive(Default)]
struct OriginalSinks {
    /// The `type` of each sink.
    kinds: Vec<String>,
    /// The indexes of the sinks that were null.
    empty: Vec<usize>,
    /// About empty sinks, and about unknown types and keys.
    warnings: Vec<String>,
}

/// Replaces each sink by its [`stand_in`].
fn replace_sinks(sinks: &mut [Value]) -> OriginalSinks {
    let mut originals = OriginalSinks::default();
    for (at, sink) in sinks.iter_mut().enumerate() {
        // The parser would drop it, and number the later sinks differently from the request.
        if sink.is_null() {
            *sink = json!({"type": "log", "enabled": false});
            originals.empty.push(at);
            originals.warnings.push(format!("sinks[{at}]: is empty and is skipped"));
        }

        let Some(sink) = sink.as_object_mut() else { continue };
        for text in config::unknown_in_sink(sink) {
            originals.warnings.push(format!("sinks[{at}].{text}"));
        }
        originals.kinds.push(stand_in(sink));
    }
    originals
}

/// Replaces a sink by one with the same filter and durability but without its settings, and returns its original type.
fn stand_in(sink: &mut Map<String, Value>) -> String {
    let kind = sink.get("type").and_then(Value::as_str).unwrap_or_default().to_owned();
    sink.retain(|key, _| SINK_KEYS.contains(&key.as_str()));
    let is_durable = !matches!(kind.as_str(), "log" | "redis");
    sink.insert("type".to_owned(), json!(if is_durable { "http" } else { "log" }));
    if is_durable {
        sink.insert("url".to_owned(), json!("https://unused.invalid/"));
    }
    kind
}
