//! Turns findings into the attention list, whose length does not grow with the number of sources.

use serde::Serialize;

use super::findings::{Finding, Findings, Severity};
use super::kinds::{Grouping, Kind};
use super::words::{count, singular_or};

/// The number of subjects of one kind that are named.
const NAMED: usize = 3;

/// An item of the attention list.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Item {
    pub severity: Severity,
    /// A stable name for scripts. The title and the detail may change.
    pub kind: &'static str,
    pub title: String,
    pub detail: String,
    /// The console's view that has more.
    pub(super) view: Option<&'static str>,
    source_id: Option<String>,
    /// The argument of a dismissal. It is the kind, if the item has several subjects.
    pub id: String,
    pub dismissible: bool,
    /// The thing that its most serious finding depends on.
    pub thing: String,
    pub next: String,
    /// The owed hooks.
    pub hooks: u64,
}

impl Item {
    /// `findings` is not empty, has one kind, and has the most serious first.
    fn new(findings: &[Finding], title: String, detail: String) -> Self {
        let (first, only) = (&findings[0], findings.first().filter(|_| findings.len() == 1));
        let names_source = matches!(first.kind.grouping(), Grouping::Own | Grouping::Sources(_));
        let source_id = only.filter(|_| names_source).map(|it| it.key.source_id.clone());
        Self {
            severity: first.severity,
            kind: first.kind.name(),
            title,
            detail,
            view: Some(first.view).filter(|view| !view.is_empty()),
            source_id: source_id.filter(|id| !id.is_empty()),
            id: only.map_or_else(|| first.kind.name().to_owned(), Finding::id),
            dismissible: findings.iter().all(|it| it.extent.is_some()),
            thing: first.thing_name.clone(),
            next: steps(findings),
            hooks: hooks(findings),
        }
    }
}

impl Findings {
    /// Returns the items of the kinds that `is_shown` selects, most serious first.
    pub fn items(&self, is_shown: impl Fn(Kind) -> bool) -> Vec<Item> {
        let mut items = Vec::new();
        for findings in self.open.chunk_by(|a, b| a.kind == b.kind) {
            if is_shown(findings[0].kind) {
                group(findings, &mut items);
            }
        }
        items.sort_by_key(|item| item.severity);
        items
    }
}

/// Adds the items of one kind.
pub(super) fn group(findings: &[Finding], items: &mut Vec<Item>) {
    let problem = match findings[0].kind.grouping() {
        Grouping::Own => None,
        Grouping::Sources(problem) => Some(problem),
        Grouping::Sinks(state) => {
            for sinks in findings.chunk_by(|a, b| a.severity == b.severity) {
                let number = sinks.len() as u64;
                let title = format!(
                    "{} {} {state}",
                    count(number, "sink"),
                    singular_or(number, "is", "are")
                );
                items.push(Item::new(sinks, title, name_sinks(sinks)));
            }
            return;
        }
        Grouping::Hooks(noun, remedy) => {
            let title = count(hooks(findings), noun);
            let detail = format!("{remedy} {}", name_sinks(findings)).trim_end().to_owned();
            return items.push(Item::new(findings, title, detail));
        }
    };
    let (named, others) = findings.split_at(findings.len().min(NAMED));
    for one in named.chunks(1) {
        let Finding { key, title, detail, .. } = &one[0];
        let of_source = problem.map(|problem| format!("Source {} is {problem}", key.source_id));
        items.push(Item::new(one, of_source.unwrap_or_else(|| title.clone()), detail.clone()));
    }
    if let Some(next) = others.first() {
        let more = others.len() as u64;
        let title = match problem {
            Some(it) => {
                format!("{} {} {it}", count(more, "more source"), singular_or(more, "is", "are"))
            }
            None => format!("{} of the kind {}", count(more, "more item"), next.kind.name()),
        };
        items.push(Item { source_id: None, ..Item::new(others, title, String::new()) });
    }
}

fn hooks(findings: &[Finding]) -> u64 {
    findings.iter().map(|it| it.hooks).fold(0, u64::saturating_add)
}

/// Joins the next steps of the first findings of each kind, without repetition. The repair of the thing comes first.
pub(super) fn steps(findings: &[Finding]) -> String {
    let kinds = findings.chunk_by(|a, b| a.kind == b.kind);
    let mut named: Vec<_> = kinds.flat_map(|kind| kind.iter().take(NAMED)).collect();
    named.sort_by_key(|it| it.error.is_none());
    let mut steps = String::new();
    for step in named.into_iter().map(Finding::step) {
        for sentence in step.split_inclusive(". ").map(str::trim_end) {
            if !steps.contains(sentence) {
                steps.extend([sentence, " "]);
            }
        }
    }
    steps.trim_end().to_owned()
}

fn name_sinks(findings: &[Finding]) -> String {
    let sinks = findings.iter().filter(|it| it.is_of_sink).take(NAMED + 1);
    let names = sinks.enumerate().map(|(at, Finding { key, detail, .. })| match at {
        NAMED => "…".to_owned(),
        _ if detail.is_empty() => format!("{} → {}", key.source_id, key.name),
        _ => format!("{} → {} ({detail})", key.source_id, key.name),
    });
    names.collect::<Vec<_>>().join(", ")
}
