//! Turns findings into the attention list, whose length does not grow with the number of sources.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::findings::{Finding, Findings, Note, Severity};
use super::kinds::{Grouping, Kind};
use super::steps::join_steps;
use super::words::{count, singular_or};

/// The number of subjects of one kind that are named.
const NAMED: usize = 3;

/// An item of the attention list.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AttentionItem")]
#[non_exhaustive]
pub struct Item {
    pub severity: Severity,
    /// A stable name, such as `source_accepting_none`, `source_unreadable` or `store_corrupt`. Later releases may add others. The
    /// title and the detail may change.
    pub kind: String,
    pub title: String,
    pub detail: String,
    /// The console's view that has more.
    pub(super) view: Option<String>,
    source_id: Option<String>,
    /// The argument of a dismissal. It is the kind, if the item has several subjects.
    pub id: String,
    pub dismissible: bool,
    /// The dependency of its most serious problem, such as `the disk`. For an incident of its own, the kind.
    pub thing: String,
    /// The next step. Commands are in backticks.
    pub next: String,
    /// The number of missing or undelivered hooks that the item is about.
    pub hooks: u64,
}

impl Item {
    /// `findings` is not empty, has one kind, and has the most serious first.
    fn new(findings: &[Finding], title: String, detail: String) -> Self {
        let first = &findings[0];
        let has_one_subject = findings.len() == 1;
        let names_source = has_one_subject
            && matches!(first.kind.grouping(), Grouping::Own | Grouping::Sources(_))
            && !first.key.source_id.is_empty();
        Self {
            severity: first.severity,
            kind: first.kind.name().to_owned(),
            title,
            detail: with_notes(detail, findings),
            view: (!first.view.is_empty()).then(|| first.view.to_owned()),
            source_id: names_source.then(|| first.key.source_id.clone()),
            id: if has_one_subject { first.id() } else { first.kind.name().to_owned() },
            dismissible: findings.iter().all(|finding| finding.extent.is_some()),
            thing: first.dependency_name.clone(),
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
                add_items(findings, &mut items);
            }
        }
        items.sort_by_key(|item| item.severity);
        items
    }
}

/// Adds the items of one kind.
pub(super) fn add_items(findings: &[Finding], items: &mut Vec<Item>) {
    match findings[0].kind.grouping() {
        Grouping::Own => add_named_items(findings, None, items),
        Grouping::Sources(problem) => add_named_items(findings, Some(problem), items),
        Grouping::Sinks(state) => {
            for sinks in findings.chunk_by(|a, b| a.severity == b.severity) {
                let title = count_in_state(sinks, "sink", state);
                items.push(Item::new(sinks, title, name_sinks(sinks)));
            }
        }
        Grouping::Hooks(noun, explanation) => {
            let title = count(hooks(findings), noun);
            let detail = format!("{explanation} {}", name_sinks(findings)).trim_end().to_owned();
            items.push(Item::new(findings, title, detail));
        }
    }
}

/// Adds an item for each of the first findings, and one that counts the others. With a `source_problem`, the subjects are
/// sources, and their titles name that problem.
fn add_named_items(findings: &[Finding], source_problem: Option<&str>, items: &mut Vec<Item>) {
    let (named, others) = findings.split_at(findings.len().min(NAMED));
    for finding in named {
        let title = match source_problem {
            Some(problem) => format!("Source {} is {problem}", finding.key.source_id),
            None => finding.title.clone(),
        };
        items.push(Item::new(std::slice::from_ref(finding), title, finding.detail.clone()));
    }

    let Some(next) = others.first() else { return };
    let title = match source_problem {
        Some(problem) => count_in_state(others, "more source", problem),
        None => {
            format!("{} of the kind {}", count(others.len() as u64, "more item"), next.kind.name())
        }
    };
    items.push(Item { source_id: None, ..Item::new(others, title, String::new()) });
}

/// Returns a title such as "2 sinks are late".
fn count_in_state(findings: &[Finding], noun: &str, state: &str) -> String {
    let number = findings.len() as u64;
    format!("{} {} {state}", count(number, noun), singular_or(number, "is", "are"))
}

fn hooks(findings: &[Finding]) -> u64 {
    findings.iter().map(|finding| finding.hooks).fold(0, u64::saturating_add)
}

/// Joins the next steps of the first findings of each kind, without repetition. The repair of the dependency comes first.
pub(super) fn steps(findings: &[Finding]) -> String {
    let kinds = findings.chunk_by(|a, b| a.kind == b.kind);
    let mut named: Vec<_> = kinds.flat_map(|kind| kind.iter().take(NAMED)).collect();
    named.sort_by_key(|finding| finding.error.is_none());

    // One command retries the hooks of all sinks, including those that are not named.
    let is_of_one_sink = findings.iter().all(|other| other.has_same_subject(&findings[0]));
    let step_of = |finding: &Finding| {
        let own_retry = finding.filled("--outcome retrying --source {source} --sink {name}");
        let step = finding.step();
        if is_of_one_sink { step } else { step.replace(&own_retry, "--outcome retrying") }
    };

    join_steps(named.into_iter().map(step_of))
}

/// Returns a sentence for each different note of the first findings of each kind, unless `title` has its text.
pub(super) fn notes(findings: &[Finding], title: &str) -> Vec<String> {
    let kinds = findings.chunk_by(|a, b| a.kind == b.kind);
    let named = kinds.flat_map(|kind| kind.iter().take(NAMED));

    let mut sentences = Vec::new();
    for Note { label, text } in named.flat_map(|finding| &finding.notes) {
        let sentence = format!("{label}: {text}.");
        if !title.contains(text) && !sentences.contains(&sentence) {
            sentences.push(sentence);
        }
    }
    sentences
}

fn with_notes(detail: String, findings: &[Finding]) -> String {
    let sentences = notes(findings, &detail);
    with_sentences(detail, &sentences)
}

pub(super) fn with_sentences(mut text: String, sentences: &[String]) -> String {
    for sentence in sentences {
        if !text.is_empty() {
            text += if text.ends_with('.') { " " } else { ". " };
        }
        text += sentence;
    }
    text
}

/// Names the first sinks, and ends with an ellipsis if there are more.
fn name_sinks(findings: &[Finding]) -> String {
    let mut sinks = findings.iter().filter(|finding| finding.is_of_sink);
    let mut names = Vec::new();
    for Finding { key, detail, .. } in sinks.by_ref().take(NAMED) {
        let sink = format!("{} → {}", key.source_id, key.name);
        names.push(if detail.is_empty() { sink } else { format!("{sink} ({detail})") });
    }
    if sinks.next().is_some() {
        names.push("…".to_owned());
    }
    names.join(", ")
}
