//! Turns findings into the entries that people read: one for each dependency, with its cause, its effects and the next step.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Kind;
use super::dependencies::Dependency;
use super::findings::{Finding, Findings, Severity, WaitingHooks};
use super::items::{Item, add_items, notes, steps, with_sentences};
use super::words::{about, count, short_cause, singular_or};
use crate::last_error::ErrorCause;
use crate::model::input::format_instant;

/// The limit on the entries, and on the ids in one entry.
const LISTED: usize = 10;

/// The causes of one kind that get their own lines. One more line counts the others.
const CAUSES_PER_KIND: usize = 3;

const MINUTE_MS: u64 = 60_000;

/// The problems of one failing dependency.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Incident {
    pub severity: Severity,
    /// The name of the dependency, such as `the disk`. For an item that is an incident of its own, the kind.
    pub thing: String,
    /// The cause.
    pub title: String,
    /// The effects on hooks.
    pub effects: Vec<String>,
    /// The next step. Commands are in backticks.
    pub next: String,
    /// The console's view that has more.
    pub view: Option<String>,
    /// The ids of up to 10 of its items, each with its subject.
    pub items: Vec<String>,
    /// Up to 10 ids that can be dismissed.
    pub dismiss: Vec<String>,
    /// The kinds of all its findings, which decide who may see it on a peer.
    #[serde(skip)]
    pub all_kinds: BTreeSet<Kind>,
}

impl Findings {
    /// Returns the incidents of the kinds that `is_shown` selects, most serious first.
    pub fn incidents(&self, is_shown: impl Fn(Kind) -> bool) -> Vec<Incident> {
        let mut by_dependency = BTreeMap::<&str, Vec<Finding>>::new();
        for finding in self.open.iter().filter(|finding| is_shown(finding.kind)) {
            by_dependency.entry(&finding.dependency_name).or_default().push(finding.clone());
        }
        let mut groups: Vec<_> = by_dependency.into_values().collect();
        groups.sort_by_cached_key(|group| {
            group.iter().map(|finding| (finding.severity, finding.kind)).min()
        });

        // If there are too many, the last entry counts the others.
        let named = if groups.len() > LISTED { LISTED - 1 } else { groups.len() };
        let others = groups.split_off(named);
        let mut incidents: Vec<_> =
            groups.iter().map(|group| incident(group, cause(group))).collect();
        if !others.is_empty() {
            let title = format!("{} more incidents", others.len());
            let mut all = others.concat();
            all.sort_by_key(|finding| (finding.kind, finding.severity));
            incidents.push(Incident { thing: "others".to_owned(), ..incident(&all, Some(title)) });
        }
        incidents
    }
}

/// Describes the failure of the dependency itself, if a finding has its error.
fn cause(findings: &[Finding]) -> Option<String> {
    let errors = findings.iter().filter_map(|finding| Some((finding, finding.error.as_ref()?)));
    // An open circuit breaker only follows another error.
    let (first, error) =
        errors.min_by_key(|(_, error)| error.text.is_empty() || error.is_breaker_open())?;
    if error.cause == ErrorCause::NoSpace {
        return Some("The disk is full".into());
    }
    let error = short_cause(error);

    let state = match findings.iter().map(|finding| finding.failing_ms).max() {
        _ if first.dependency == Dependency::Secret => {
            return Some(format!("Hooks of {} failed verification: {error}", first.key.source_id));
        }
        Some(ms @ 10_000..) => format!("has been failing for at least {}", about(ms)),
        _ => "is failing".to_owned(),
    };

    let title = format!("{} {state}", first.dependency_name.replacen("the", "The", 1));
    Some(if error.is_empty() { title } else { format!("{title} ({error})") })
}

/// An item without its notes, and the findings that have them.
struct EffectLine {
    item: Item,
    causes: Vec<Finding>,
}

/// Gives the findings of each cause their own items, so that no response seems to explain the hooks of another.
fn lines_of_kind(findings: &[Finding]) -> Vec<EffectLine> {
    let mut by_cause = Vec::<Vec<Finding>>::new();
    let mut others = Vec::new();
    for mut finding in findings.iter().cloned() {
        if let Some(same) = by_cause.iter_mut().find(|same| same[0].notes == finding.notes) {
            same.push(finding);
        } else if by_cause.len() < CAUSES_PER_KIND {
            by_cause.push(vec![finding]);
        } else {
            finding.notes.clear();
            others.push(finding);
        }
    }
    by_cause.extend((!others.is_empty()).then_some(others));

    let mut lines = Vec::new();
    for mut same in by_cause {
        let causes = same[..1].to_vec();
        same.iter_mut().for_each(|finding| finding.notes.clear());
        let mut items = Vec::new();
        add_items(&same, &mut items);
        lines.extend(items.into_iter().map(|item| EffectLine { item, causes: causes.clone() }));
    }
    lines
}

/// Returns the text of each line. A cause is stated once, and the fate of the `waiting` hooks follows their first line.
fn effects(lines: &[EffectLine], title: &str, mut waiting: Option<WaitingHooks>) -> Vec<String> {
    let mut effects = Vec::new();
    let mut last_notes = Vec::new();
    for EffectLine { item, causes } in lines {
        let effect = match (item.title.as_str(), item.detail.as_str()) {
            ("", detail) => detail.to_owned(),
            (title, detail) => format!("{title}. {detail}").trim_end().to_owned(),
        };
        let own_notes = notes(causes, title);
        let is_stated = own_notes == last_notes;
        effects.push(if is_stated { effect } else { with_sentences(effect, &own_notes) });
        last_notes = own_notes;

        effects.extend(waiting.take_if(|_| causes[0].waiting.is_some()).map(describe_waiting));
    }
    effects.retain(|effect| !effect.is_empty());
    effects
}

/// Adds up the waiting hooks of all sinks. Several findings can have those of one sink.
fn waiting_hooks(findings: &[Finding]) -> Option<WaitingHooks> {
    let of_sink = |finding: &Finding| {
        Some(((finding.key.source_id.clone(), finding.key.name.clone()), finding.waiting?))
    };
    let by_sink: BTreeMap<_, _> = findings.iter().filter_map(of_sink).collect();
    by_sink.into_values().reduce(|a, b| WaitingHooks {
        count: a.count + b.count,
        retried_until_ms: a.retried_until_ms.min(b.retried_until_ms),
    })
}

fn describe_waiting(waiting: WaitingHooks) -> String {
    let WaitingHooks { count: hooks, retried_until_ms } = waiting;
    let end = match retried_until_ms {
        Some(at_ms) => {
            format!("at least {}", format_instant(at_ms - at_ms % MINUTE_MS).replace(".000Z", "Z"))
        }
        None => "the attempts run out".to_owned(),
    };
    format!(
        "{} {} safe on the node. It retries until {end}, and then keeps {} for a resend.",
        count(hooks, "waiting hook"),
        singular_or(hooks, "is", "are"),
        singular_or(hooks, "the hook", "them")
    )
}

/// `findings` is not empty, and is in the order of the kinds. Without a `cause`, the most serious item is the title.
fn incident(findings: &[Finding], cause: Option<String>) -> Incident {
    let mut shown = findings.to_vec();
    for finding in shown.iter_mut().filter(|finding| finding.dependency != Dependency::Secret) {
        // The title has the error, but the sinks of one worker can have different ones.
        let errors = finding.error.as_ref().zip(cause.as_ref());
        if errors.is_some_and(|(error, cause)| !finding.is_of_sink || cause.contains(&error.text)) {
            finding.detail.clear();
        }
    }

    // The line about a sink's late hooks also has its failure.
    let is_late = |failing: &Finding| {
        findings
            .iter()
            .any(|other| other.kind == Kind::SinksLate && other.has_same_subject(failing))
    };
    shown.retain(|finding| finding.kind != Kind::SinksFailing || !is_late(finding));

    let mut lines: Vec<_> =
        shown.chunk_by(|a, b| a.kind == b.kind).flat_map(lines_of_kind).collect();
    lines.sort_by_key(|line| (line.item.severity, line.item.hooks == 0));
    let title = cause.unwrap_or_else(|| std::mem::take(&mut lines[0].item.title));
    let effects = effects(&lines, &title, waiting_hooks(findings));

    // A failing sink without hooks of its own ends with the dismissal of its late hooks.
    let is_implied = |finding: &Finding| finding.kind == Kind::SinksFailing && finding.hooks == 0;
    let dismissible =
        findings.iter().filter(|finding| finding.extent.is_some() && !is_implied(finding));
    Incident {
        severity: lines[0].item.severity,
        thing: findings[0].dependency_name.clone(),
        title,
        effects,
        next: steps(findings),
        view: lines.iter().find_map(|line| line.item.view.clone()),
        items: findings.iter().take(LISTED).map(Finding::id).collect(),
        dismiss: dismissible.take(LISTED).map(Finding::id).collect(),
        all_kinds: findings.iter().map(|finding| finding.kind).collect(),
    }
}
