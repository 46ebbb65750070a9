//! Predicts what a change to a source's `sinks` does to its pending deliveries, so that the operator can be warned.
//!
//! Changing a sink's URL in place is the way to correct its backlog, and causes no warning. A change is a redirect if
//! the URLs show that the rows end up at another sink than the one they were created for. Sinks with the same URL are
//! distinguished by their headers and `auth`, and then by their filters and templates.

use serde::{Deserialize, Serialize};

use super::sink_binding::RowSink;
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
        let digest = sha256_hex(format!("{}{}", self.url_sha256, self.headers_sha256).as_bytes());
        digest.get(..4).and_then(|hex| u16::from_str_radix(hex, 16).ok()).unwrap_or(0)
    }

    fn of(sink: &SinkSpec) -> Self {
        let (url, headers, transform) = match sink.kind() {
            SinkKind::Pull(_) => {
                (format!("pull:{}", sink.name().unwrap_or_default()), String::new(), None)
            }
            SinkKind::Log => (String::new(), String::new(), None),
            SinkKind::Http(spec) => {
                let mut headers = serde_json::to_string(&spec.headers).unwrap_or_default();
                headers.extend(spec.auth.iter().filter_map(|it| serde_json::to_string(it).ok()));
                (spec.url.clone(), headers, spec.transform.as_ref())
            }
            SinkKind::Broker(spec) => (spec.broker.location(), String::new(), None),
        };
        let rules = (sink.filter().is_some() || transform.is_some())
            .then(|| serde_json::to_string(&(sink.filter(), transform)).unwrap_or_default());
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

    /// Returns 0 for different URLs, 1 for the same URL, and 2 if the headers are also the same.
    fn similarity(&self, other: &Self) -> u8 {
        let same_url = self.url_sha256 == other.url_sha256;
        u8::from(same_url) + u8::from(same_url && self.headers_sha256 == other.headers_sha256)
    }

    /// Whether both send the same requests to the same URL.
    fn is_equivalent(&self, other: &Self) -> bool {
        self.similarity(other) == 2 && self.rules_sha256 == other.rules_sha256
    }
}

/// The sinks of one source before and after a change.
#[derive(Clone, Copy, Debug)]
pub struct SinkChange<'a> {
    pub before: &'a [SinkSummary],
    pub after: &'a [SinkSummary],
}

impl SinkChange<'_> {
    /// Returns the warnings for a queue whose contents are unknown, assuming that each previous sink has a backlog.
    pub fn possible_warnings(self) -> Vec<String> {
        self.rows().filter_map(|row| self.warning(row, None)).collect()
    }

    /// Whether the queue must be read to find the warnings. It may hold rows from before a sink was named.
    pub fn may_affect_rows(self) -> bool {
        self.rows_of_any_age().any(|row| self.warning(row, None).is_some())
    }

    /// Whether the queue may hold rows that the change [redirects](Self::redirects).
    pub fn may_redirect_rows(self) -> bool {
        self.rows_of_any_age().any(|row| self.redirects(row))
    }

    /// Whether rows of this kind go to another sink than the one they were created for.
    pub fn redirects(self, row: RowSink<'_>) -> bool {
        let bound = bind(row, self.before).zip(bind(row, self.after));
        row.name.is_none()
            && bound
                .is_some_and(|((from, old), (to, new))| self.is_another_sink(old, new, from, to))
    }

    /// Returns the index of an unnamed sink that is kept, but whose rows go to another sink. Such a sink can miss any hook
    /// that is accepted while the change is applied, so an empty queue does not make the change safe.
    pub fn displaced_sink(self) -> Option<usize> {
        self.rows().filter(|row| row.name.is_none()).find_map(|row| {
            let ((from, old), (to, new)) = bind(row, self.before).zip(bind(row, self.after))?;
            self.has_closer(old, new, self.after, to).then_some(from)
        })
    }

    /// Returns the warning for `count` pending rows of this kind, or `None` if the change does not affect them.
    pub fn warning(self, row: RowSink<'_>, count: Option<u64>) -> Option<String> {
        let (from, old) = bind(row, self.before)?;
        let rows = match count {
            Some(1) => "1 pending delivery".to_owned(),
            Some(count) => format!("{count} pending deliveries"),
            None => "any pending deliveries".to_owned(),
        };
        let rows = match &old.name {
            Some(name) => format!("{rows} of the sink {name}"),
            None => format!("{rows} of the previous sinks[{from}]"),
        };
        let Some((to, new)) = bind(row, self.after) else {
            return Some(format!(
                "this change moves {rows} to the dead-letter queue, because no sink matches"
            ));
        };
        if self.redirects(row) {
            return Some(format!(
                "this change redirects {rows} to a different sink, the new sinks[{to}]; only deliveries \
                 created while their sink has a name follow it when sinks are removed or reordered"
            ));
        }
        if (old.enabled, new.enabled) == (Some(true), Some(false)) {
            return Some(format!(
                "this change moves {rows} to the dead-letter queue, because the sink or its source has enabled: false; \
                 `ankusa ctl sinks pause` keeps deliveries pending instead"
            ));
        }
        if new.module == PULL_MODULE && old.module != PULL_MODULE {
            return Some(format!(
                "this change queues {rows} for a consumer; with expire_after_ms, those that none receives are deleted"
            ));
        }
        // A lane is derived from the sink's name, or without one from its index.
        let keeps_lanes = old.name == new.name && (old.name.is_some() || from == to);
        (old.ordered && new.ordered && !keeps_lanes)
            .then(|| format!("this change starts new lanes, so new hooks can overtake {rows}"))
    }

    /// Whether `new` is another sink than `old`, rather than the same sink with corrected settings.
    fn is_another_sink(self, old: &SinkSummary, new: &SinkSummary, from: usize, to: usize) -> bool {
        (old.similarity(new) == 0 && from != to)
            || self.has_closer(old, new, self.after, to)
            || self.has_closer(new, old, self.before, to)
    }

    /// Whether one of `others` resembles `sink` more than `bound` does. `to` is the index that the rows now bind to.
    fn has_closer(
        self,
        sink: &SinkSummary,
        bound: &SinkSummary,
        others: &[SinkSummary],
        to: usize,
    ) -> bool {
        others.iter().enumerate().any(|(at, other)| {
            // A filter or a template may be corrected to, or from, that of a neighbor that stays in its place.
            let neighbor = self.before.get(at).zip(self.after.get(at)).filter(|_| at != to);
            let stays = neighbor.is_some_and(|(before, after)| before.is_equivalent(after));
            sink.similarity(other) > sink.similarity(bound)
                || (!stays && sink.is_equivalent(other) && !sink.is_equivalent(bound))
        })
    }

    /// Like [`Self::rows`], and also the rows from before each sink was named.
    fn rows_of_any_age(&self) -> impl Iterator<Item = RowSink<'_>> {
        self.rows().flat_map(|row| [row, RowSink { name: None, ..row }])
    }

    /// Returns the kind of row that each previous sink created.
    fn rows(&self) -> impl Iterator<Item = RowSink<'_>> {
        (0..).zip(self.before).map(|(index, sink)| RowSink {
            index,
            module: Some(&sink.module),
            name: sink.name.as_deref(),
        })
    }
}

fn bind<'s>(row: RowSink<'_>, sinks: &'s [SinkSummary]) -> Option<(usize, &'s SinkSummary)> {
    let sinks = sinks.iter().enumerate();
    row.bind("", sinks.map(|(at, sink)| (sink.module.as_str(), sink.name.as_deref(), (at, sink))))
        .ok()
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    /// Parses sinks written as `[name=]url[+header][!]` or `log`, where `!` means ordered.
    fn sinks(list: &str) -> Vec<SinkSummary> {
        let sink = |text: &str| {
            let (name, rest) = text.split_once('=').map_or((None, text), |(a, b)| (Some(a), b));
            let (url, header) = rest.split_once('+').unwrap_or((rest, ""));
            let spec = match url {
                "log" => json!({"type": "log"}),
                "pull" => json!({"type": "pull", "name": name}),
                _ => json!({"type": "http", "name": name, "url": url, "headers": {"x-a": header},
                    "ordered": rest.ends_with('!')}),
            };
            SinkSummary::of(&from_value(spec).unwrap())
        };
        list.split(' ').map(sink).collect()
    }

    #[test]
    fn each_change_has_its_warnings() {
        let expected: [(&str, &str, &[&str]); 17] = [
            ("a b", "a b c", &[]),
            ("a b", "a fixed", &[]),
            ("a+old b", "a+new b", &[]),
            ("log a", "a log", &[]),
            ("a b", "x=a y=b", &[]),
            ("x=a! y=b", "y=b x=fixed!", &[]),
            ("a b", "b", &["redirects"]),
            ("a b", "a", &["redirects"]),
            ("a", "new a", &["redirects"]),
            ("a b", "y=b x=a", &["redirects", "redirects"]),
            ("a+1 a+2", "a+2", &["redirects"]),
            ("a b c", "a b", &["moves"]),
            ("x=a y=b", "y=b", &["moves"]),
            ("x=a", "a", &["moves"]),
            ("x=a", "x=pull", &["queues"]),
            ("a!", "x=a!", &["starts"]),
            ("a!", "log a!", &["starts"]),
        ];
        for (before, after, verbs) in expected {
            let change = SinkChange { before: &sinks(before), after: &sinks(after) };
            let warnings = change.possible_warnings();
            let found: Vec<_> = warnings.iter().filter_map(|text| text.split(' ').nth(2)).collect();
            assert_eq!(found, verbs, "{before} -> {after}");
        }
    }

    #[test]
    fn disabling_a_source_or_a_sink_warns_once_and_names_the_sink() {
        let summary = |enabled: bool, of_sink: bool| {
            let sink = json!({"type": "http", "name": "billing", "url": "a", "enabled": of_sink});
            let source = SourceSpec::open(vec![from_value(sink).unwrap()]);
            SinkSummary::of_source(&SourceSpec { enabled, ..source })
        };
        let warnings = |before: &[SinkSummary], after: &[SinkSummary]| {
            SinkChange { before, after }.possible_warnings().join("\n")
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

    #[test]
    fn filters_and_templates_distinguish_sinks_with_one_url_and_can_be_corrected() {
        for (key, field) in [("filter", "tenant"), ("transform", "body")] {
            let sink = |text: char| {
                let spec = json!({"type": "http", "url": "a", key: {field: text}});
                SinkSummary::of(&from_value(spec).unwrap())
            };
            for (before, after, displaced, redirects) in [
                ("12", "21", Some(0), true),
                ("1", "21", Some(0), true),
                ("12", "2", None, true),
                ("12", "1", None, true),
                ("12", "32", None, false),
                ("12", "34", None, false),
                ("12", "22", None, false),
                ("11", "21", None, false),
                ("12", "123", None, false),
            ] {
                let [old, new] = [before, after].map(|it| it.chars().map(sink).collect::<Vec<_>>());
                let change = SinkChange { before: &old, after: &new };
                let found = (change.displaced_sink(), change.may_redirect_rows());
                assert_eq!(found, (displaced, redirects), "{key}: {before} -> {after}");
            }
        }
    }

    #[test]
    fn reordering_named_sinks_affects_rows_from_before_they_were_named() {
        let (before, after) = (sinks("x=a y=b"), sinks("y=b x=a"));
        assert!(SinkChange { before: &before, after: &after }.may_affect_rows());
        assert!(!SinkChange { before: &before, after: &before }.may_affect_rows());
    }
}
