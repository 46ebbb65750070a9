//! Predicts what a change to a source's `sinks` does to its pending deliveries, so that the operator can be warned.

use serde::{Deserialize, Serialize};

use super::sink_binding::RowSink;
use super::sink_pairing::{SinkTraits, Successor, successors};
use super::sink_spec::{SinkKind, SinkSpec};
use super::source::SourceSpec;
use crate::model::digest::sha256_hex;
use crate::model::pull::PULL_MODULE;

/// The properties of a sink that identify it across a change. It contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkSummary {
    module: String,
    name: Option<String>,
    url_sha256: String,
    /// Distinguishes sinks that have the same URL.
    headers_sha256: String,
    /// The hash of the filter and the transform, if the sink has either.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rules_sha256: Option<String>,
    /// Only earlier releases read it, and they require it.
    ordered: bool,
    /// Whether both the sink and its source are enabled. `None` in a summary that an earlier release recorded.
    #[serde(default)]
    enabled: Option<bool>,
}

impl SinkSummary {
    /// Summarizes each sink of `source`.
    pub fn of_source(source: &SourceSpec) -> Vec<Self> {
        let summary = |sink: &SinkSpec| Self {
            enabled: Some(source.enabled && sink.is_enabled()),
            ..Self::of(sink)
        };
        source.sinks.iter().map(summary).collect()
    }

    /// A digest of the URL and the headers. 16 bits distinguish the sinks of a source, and cannot confirm the guess of a secret.
    pub(crate) fn address(&self) -> u16 {
        first_16_bits(&sha256_hex(format!("{}{}", self.url_sha256, self.headers_sha256).as_bytes()))
    }

    pub(super) fn traits(&self) -> SinkTraits {
        SinkTraits {
            module: self.module.clone(),
            name: self.name.clone(),
            url: first_16_bits(&self.url_sha256),
            headers: first_16_bits(&self.headers_sha256),
            rules: self.rules_sha256.as_deref().map_or(0, first_16_bits),
        }
    }

    fn of(sink: &SinkSpec) -> Self {
        let mut headers = String::new();
        let mut transform = None;
        let url = match sink.kind() {
            SinkKind::Log => String::new(),
            SinkKind::Pull(_) => format!("pull:{}", sink.name().unwrap_or_default()),
            SinkKind::Broker(spec) => spec.broker.location(),
            SinkKind::Http(spec) => {
                headers = to_json(&spec.headers);
                if let Some(auth) = &spec.auth {
                    headers += &to_json(auth);
                }
                transform = spec.transform.as_ref();
                spec.url.clone()
            }
        };

        let has_rules = sink.filter().is_some() || transform.is_some();
        let rules = has_rules.then(|| to_json(&(sink.filter(), transform)));
        Self {
            module: sink.module().to_owned(),
            name: sink.name().map(str::to_owned),
            url_sha256: sha256_hex(url.as_bytes()),
            headers_sha256: sha256_hex(headers.as_bytes()),
            rules_sha256: rules.map(|rules| sha256_hex(rules.as_bytes())),
            ordered: sink.ordered().is_some(),
            enabled: None,
        }
    }
}

fn first_16_bits(hex: &str) -> u16 {
    hex.get(..4).and_then(|hex| u16::from_str_radix(hex, 16).ok()).unwrap_or(0)
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

/// An effect that a change to a source's sinks has on its deliveries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkEffect {
    /// A description for the operator.
    pub text: String,
    /// Whether the operator may have meant something else, so that a running node applies the change only if it is forced.
    pub is_ambiguous: bool,
}

/// The sinks of one source before and after a change.
#[derive(Clone, Debug)]
pub struct SinkChange<'a> {
    before: &'a [SinkSummary],
    after: &'a [SinkSummary],
    successors: Vec<Successor>,
}

impl<'a> SinkChange<'a> {
    pub fn new(before: &'a [SinkSummary], after: &'a [SinkSummary]) -> Self {
        let traits =
            |sinks: &[SinkSummary]| sinks.iter().map(SinkSummary::traits).collect::<Vec<_>>();
        Self { before, after, successors: successors(&traits(before), &traits(after)) }
    }

    /// Returns the effects on a queue whose contents are unknown, assuming that each previous sink has a backlog.
    pub fn possible_effects(&self) -> Vec<SinkEffect> {
        (0..self.before.len()).filter_map(|index| self.effect(index, None)).collect()
    }

    /// Whether another sink takes this position.
    pub fn replaces_position(&self, index: usize) -> bool {
        index < self.after.len() && self.successors.get(index) != Some(&Successor::At(index))
    }

    /// Returns the position of a row's sink before the change.
    pub fn previous_position(&self, row: RowSink<'_>) -> Option<usize> {
        let sinks = self.before.iter().enumerate();
        let sinks = sinks.map(|(index, sink)| (sink.module.as_str(), sink.name.as_deref(), index));
        // The source's id is only for the error.
        row.bind("", sinks).ok()
    }

    /// Returns the effect on `count` pending rows of the sink that was at `index`, or `None` if they simply follow it.
    pub fn effect(&self, index: usize, count: Option<u64>) -> Option<SinkEffect> {
        let old = self.before.get(index)?;
        let rows = describe_rows(old, index, count);
        let dead_letters = format!("this change moves {rows} to the dead-letter queue, because");

        let successor = *self.successors.get(index)?;
        let text = match successor {
            Successor::Removed => format!("{dead_letters} it removes that sink"),
            Successor::Ambiguous => format!(
                "{dead_letters} it does not show whether that sink was removed or got a new URL. To keep them, change \
                 the URL and the list in separate steps"
            ),
            Successor::At(at) => {
                let new = self.after.get(at)?;
                if old.enabled == Some(true) && new.enabled == Some(false) {
                    format!(
                        "{dead_letters} the sink or its source has enabled: false; `ankusa ctl sinks pause` keeps \
                         deliveries pending instead"
                    )
                } else if new.module == PULL_MODULE && old.module != PULL_MODULE {
                    format!(
                        "this change queues {rows} for a consumer; with expire_after_ms, those that none receives are deleted"
                    )
                } else {
                    return None;
                }
            }
        };
        Some(SinkEffect { text, is_ambiguous: successor == Successor::Ambiguous })
    }
}

/// Returns a phrase such as `3 pending deliveries of the sink billing`.
fn describe_rows(sink: &SinkSummary, index: usize, count: Option<u64>) -> String {
    let rows = match count {
        Some(1) => "1 pending delivery".to_owned(),
        Some(count) => format!("{count} pending deliveries"),
        None => "any pending deliveries".to_owned(),
    };
    match &sink.name {
        Some(name) => format!("{rows} of the sink {name}"),
        None => format!("{rows} of the previous sinks[{index}]"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::super::sink_pairing::tests::summaries;
    use super::*;

    fn warnings(before: &[SinkSummary], after: &[SinkSummary]) -> String {
        let effects = SinkChange::new(before, after).possible_effects();
        effects.into_iter().map(|effect| effect.text).collect()
    }

    #[test]
    fn only_deliveries_that_do_not_simply_follow_their_sink_cause_a_warning() {
        for (before, after, expected) in [
            ("a x=b", "y=b c a", None),
            ("a b", "b", Some("sinks[0] to the dead-letter queue, because it removes that sink")),
            ("a", "b c", Some("whether that sink was removed or got a new URL")),
            ("x=a", "x=pull", Some("queues any pending deliveries of the sink x")),
        ] {
            let found = warnings(&summaries(before), &summaries(after));
            assert!(expected.map_or(found.is_empty(), |text| found.contains(text)), "{found}");
        }
    }

    #[test]
    fn disabling_a_source_or_a_sink_warns_once_and_names_the_sink() {
        let summary = |enabled: bool, of_sink: bool| {
            let sink = json!({"type": "http", "name": "billing", "url": "a", "enabled": of_sink});
            let source = SourceSpec::open(vec![from_value(sink).unwrap()]);
            SinkSummary::of_source(&SourceSpec { enabled, ..source })
        };
        let on = summary(true, true);
        let of_earlier_release = [SinkSummary { enabled: None, ..on[0].clone() }];
        for off in [summary(false, true), summary(true, false)] {
            assert!(warnings(&on, &off).contains("of the sink billing to the dead-letter queue"));
            assert_eq!(warnings(&off, &off), "");
            assert_eq!(warnings(&off, &on), "");
            assert_eq!(warnings(&of_earlier_release, &off), "");
        }
    }
}
