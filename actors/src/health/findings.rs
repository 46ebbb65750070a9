//! Findings, and the context in which the rules add them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::dependencies::Dependency;
use super::kinds::ResendAdvice;
use super::words::shell_word;
use super::{Health, Kind};
use crate::last_error::LastError;
use crate::model::units::millis;
use crate::monitor::{WorkTimer, WorkTimers};
use crate::store::losses::{Extent, FilterFingerprint, LossKey};

/// A state that usually ends by itself is critical only after this time.
pub(super) const GRACE: Duration = Duration::from_secs(60);

#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Critical,
    Warning,
}

impl Severity {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }

    pub(super) const fn critical_if(is_critical: bool) -> Self {
        if is_critical { Self::Critical } else { Self::Warning }
    }
}

/// The part of the node that a finding is about.
#[derive(Clone, Copy)]
pub(super) enum Subject<'a> {
    Node,
    /// A part of the node, such as an actor or a job.
    Part(&'a str),
    Source(&'a str),
    /// A source id, and a sink id.
    Sink(&'a str, &'a str),
    /// A source id, and a path that reached it.
    Path(&'a str, &'a str),
}

impl Subject<'_> {
    pub(super) fn key(self, kind: Kind) -> LossKey {
        let (source_id, name) = match self {
            Self::Node => ("", ""),
            Self::Part(name) => ("", name),
            Self::Source(id) => (id, ""),
            Self::Sink(id, name) | Self::Path(id, name) => (id, name),
        };
        LossKey::new(source_id, kind.name(), name)
    }
}

/// The label of the note that says why requests failed.
pub(super) const CAUSE: &str = "Cause";

/// The label of the note that quotes a worker's response, which can have a customer's data.
pub(super) const RESPONSE: &str = "Response";

/// A fact about the cause of a finding, such as a worker's response. An incident states each once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Note {
    pub(super) label: &'static str,
    pub(super) text: String,
}

/// The hooks that a sink keeps retrying. Whether they are safe, and for how long, decides whether a person has to get up.
#[derive(Clone, Copy, Debug)]
pub(super) struct WaitingHooks {
    pub(super) count: u64,
    /// The earliest end of their retries, in Unix milliseconds. `None` if the number of attempts may end them first.
    pub(super) retried_until_ms: Option<u64>,
}

/// One problem of one subject.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) kind: Kind,
    pub(crate) severity: Severity,
    pub(crate) key: LossKey,
    pub(super) is_of_sink: bool,
    /// Only for [`Grouping::Own`](super::kinds::Grouping::Own).
    pub(super) title: String,
    pub(super) detail: String,
    pub(super) notes: Vec<Note>,
    pub(super) view: &'static str,
    pub(super) dependency: Dependency,
    pub(super) dependency_name: String,
    /// The error of the dependency itself, and the time for which this process has seen it fail.
    pub(super) error: Option<LastError>,
    pub(super) failing_ms: u64,
    next: Option<String>,
    pub(super) waiting: Option<WaitingHooks>,
    /// The missing or undelivered hooks.
    pub(crate) hooks: u64,
    /// Those of them that are older than the delivery target.
    overdue: u64,
    /// The failed requests that may be a scanner's, and therefore do not count as hooks.
    pub(super) doubtful_requests: u64,
    /// `None` if it cannot be dismissed, because it ends only when its cause does.
    pub(crate) extent: Option<Extent>,
}

impl Finding {
    pub(super) fn title(&mut self, title: impl Into<String>) -> &mut Self {
        self.title = title.into();
        self
    }

    pub(super) fn detail(&mut self, detail: impl Into<String>) -> &mut Self {
        self.detail = detail.into();
        self
    }

    /// Sets the error of the dependency, which is also the detail.
    pub(super) fn error(&mut self, error: Option<&LastError>) -> &mut Self {
        let error = error.cloned().unwrap_or_default();
        self.detail.clone_from(&error.text);
        self.error = Some(error);
        self
    }

    pub(super) fn note(&mut self, label: &'static str, text: impl Into<String>) -> &mut Self {
        self.notes.push(Note { label, text: text.into() });
        self
    }

    pub(super) fn about(&mut self, dependency: Dependency) -> &mut Self {
        self.dependency = dependency;
        self
    }

    pub(super) fn next(&mut self, step: impl Into<String>) -> &mut Self {
        self.next = Some(step.into());
        self
    }

    pub(super) fn affects(&mut self, hooks: u64, overdue: u64) -> &mut Self {
        self.hooks = hooks;
        self.overdue = overdue;
        self
    }

    /// Returns the next step that a rule has set, or else that of the kind.
    pub(super) fn step(&self) -> String {
        self.next.clone().unwrap_or_else(|| self.filled(self.kind.next_step()))
    }

    /// Sets the next step to that of another kind, which is the cause.
    pub(super) fn step_of(&mut self, cause: Kind) -> &mut Self {
        self.next(self.filled(cause.next_step()))
    }

    pub(super) fn advise(&mut self, advice: ResendAdvice) -> &mut Self {
        self.next(self.filled(advice.step()))
    }

    /// Replaces the placeholders of a [step](Kind::next_step).
    pub(super) fn filled(&self, step: &str) -> String {
        let step = step.replace("{dismiss}", &self.dismissal());
        let step = step.replace("{source}", &shell_word(&self.key.source_id));
        step.replace("{name}", &shell_word(&self.key.name))
    }

    /// Returns the end of a sentence that advises its dismissal. A chat shows nothing but the step, so it needs the command.
    pub(super) fn dismissal(&self) -> String {
        format!("run `ankusa ctl attention dismiss {}`", shell_word(self.id()))
    }

    pub(super) fn has_same_subject(&self, other: &Self) -> bool {
        self.key.source_id == other.key.source_id && self.key.name == other.key.name
    }

    /// The sink's id, or an empty string if the subject is not a sink.
    fn sink_id(&self) -> &str {
        if self.is_of_sink { &self.key.name } else { "" }
    }

    /// Lets an operator hide the finding until one of these two numbers grows.
    pub(super) fn dismissible(&mut self, count: u64, last_ms: u64) -> &mut Self {
        self.extent = Some(Extent { count, last_ms });
        self
    }

    /// Lets an operator hide the finding until the filters change, however many hooks it concerns.
    pub(super) fn dismissible_for(&mut self, filters: FilterFingerprint) -> &mut Self {
        self.extent = Some(filters.into());
        self
    }

    /// Returns the kind, followed by the subject, such as `dead_letters:shop/billing`.
    pub(crate) fn id(&self) -> String {
        let LossKey { source_id, kind, name } = &self.key;
        match (source_id.as_str(), name.as_str()) {
            // The kind alone would also dismiss the hooks of every source.
            ("", "") if self.kind == Kind::QuarantineExpired => format!("{kind}:/other"),
            ("", "") => kind.clone(),
            _ if self.is_of_sink => format!("{kind}:{source_id}/{name}"),
            (subject, "") | (_, subject) => format!("{kind}:{subject}"),
        }
    }
}

/// The findings of one reading.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    /// Those that are not dismissed, in the order of their kinds.
    pub(crate) open: Vec<Finding>,
    /// The dismissals that still have an effect.
    pub(super) dismissals_used: BTreeSet<LossKey>,
    /// The timers for the next reading.
    pub(super) timers: WorkTimers,
}

impl Findings {
    /// Returns the findings as a message may report them.
    pub(crate) fn without_responses(&self) -> Self {
        let mut open = self.open.clone();
        for finding in &mut open {
            finding.notes.retain(|note| note.label != RESPONSE);
        }
        Self { open, ..Self::default() }
    }

    /// Returns the number of findings of one kind and severity.
    pub fn count(&self, kind: Kind, severity: Severity) -> u64 {
        let first = self.open.partition_point(|finding| finding.kind < kind);
        let of_kind = self.open[first..].iter().take_while(|finding| finding.kind == kind);
        of_kind.filter(|finding| finding.severity == severity).count() as u64
    }
}

/// Collects the findings of the rules.
pub(super) struct Finder<'a> {
    health: &'a Health,
    pub(super) found: Findings,
}

impl Finder<'_> {
    pub(super) fn add(
        &mut self,
        kind: Kind,
        severity: Severity,
        subject: Subject<'_>,
    ) -> &mut Finding {
        self.found.open.push_mut(Finding {
            kind,
            severity,
            key: subject.key(kind),
            is_of_sink: matches!(subject, Subject::Sink(..)),
            title: String::new(),
            detail: String::new(),
            notes: Vec::new(),
            view: kind.view(),
            dependency: kind.dependency(),
            dependency_name: String::new(),
            error: None,
            failing_ms: 0,
            next: None,
            waiting: None,
            hooks: 0,
            overdue: 0,
            doubtful_requests: 0,
            extent: None,
        })
    }

    /// Returns the time for which the monitor's readings have found this work at this position. It is monotonic, so a jump
    /// of the clock has no effect on it.
    pub(super) fn unchanged_for(
        &mut self,
        kind: Kind,
        subject: Subject<'_>,
        position: u64,
    ) -> Duration {
        let LossKey { source_id, kind, name } = subject.key(kind);
        self.time(format!("{kind} {source_id} {name}"), position)
    }

    /// Returns the age of a timer, and keeps it for the next reading. Another position restarts it.
    fn time(&mut self, name: String, position: u64) -> Duration {
        let since = match self.health.memory.timers.get(&name) {
            Some(timer) if timer.position == position => timer.since,
            Some(_) | None => Instant::now(),
        };
        self.found.timers.insert(name, WorkTimer { position, since });
        since.elapsed()
    }

    /// Adds a warning that becomes critical once it has lasted for `grace`.
    pub(super) fn add_escalating(
        &mut self,
        kind: Kind,
        subject: Subject<'_>,
        grace: Duration,
    ) -> &mut Finding {
        let severity = Severity::critical_if(self.unchanged_for(kind, subject, 0) >= grace);
        self.add(kind, severity, subject)
    }
}

impl Health {
    /// Runs the rules, and completes their findings.
    pub(super) fn find(&self, rules: &[fn(&Self, &mut Finder<'_>)]) -> Findings {
        let mut finder = Finder { health: self, found: Findings::default() };
        for rule in rules {
            rule(self, &mut finder);
        }

        // Dismissed hooks must not count towards the limit on overdue ones.
        let mut open = std::mem::take(&mut finder.found.open);
        self.remove_dismissed(&mut open, &mut finder.found.dismissals_used);
        self.escalate_overdue(&mut open);
        self.calm_expiring_queues(&mut open);
        self.calm_customers(&mut open);

        // The findings of one dependency share the timer of its failure, so they need its name first.
        self.name_dependencies(&mut open);
        for finding in open.iter_mut().filter(|finding| finding.error.is_some()) {
            finding.failing_ms = millis(finder.time(finding.dependency_name.clone(), 0));
        }

        open.sort_by_key(|finding| (finding.kind, finding.severity));
        Findings { open, ..finder.found }
    }

    /// Removes the findings that have not grown since their dismissal. Every dismissal that has a finding is `used`.
    fn remove_dismissed(&self, open: &mut Vec<Finding>, used: &mut BTreeSet<LossKey>) {
        open.retain(|finding| {
            let Some(dismissal) = self.dismissals.get(&finding.key) else { return true };
            used.insert(finding.key.clone());
            finding.extent.is_none_or(|extent| !dismissal.covers(extent, self.now_ms))
        });
    }

    /// Makes the findings with overdue hooks critical, if their source or sink has `critical_from` such hooks in all.
    fn escalate_overdue(&self, open: &mut [Finding]) {
        let source_and_sink =
            |finding: &Finding| (finding.key.source_id.clone(), finding.sink_id().to_owned());

        let mut overdue = BTreeMap::<_, u64>::new();
        for finding in open.iter() {
            let sum = overdue.entry(source_and_sink(finding)).or_default();
            *sum = sum.saturating_add(finding.overdue);
        }

        for finding in open.iter_mut().filter(|finding| finding.overdue > 0) {
            if overdue[&source_and_sink(finding)] >= self.settings.critical_from {
                finding.severity = Severity::Critical;
            }
        }
    }

    /// Makes the undelivered hooks of a queue with `expire_after_ms` a warning, because its owner accepts their loss.
    fn calm_expiring_queues(&self, open: &mut [Finding]) {
        let sinks = self.sinks.sinks.iter().filter(|sink| sink.expires);
        let expiring: BTreeSet<_> =
            sinks.map(|sink| (sink.source_id.as_str(), sink.sink_id.as_str())).collect();

        // A damaged store is critical whichever delivery finds it.
        for finding in open {
            let is_undelivered =
                matches!(finding.dependency, Dependency::Worker | Dependency::Sink);
            if is_undelivered
                && expiring.contains(&(finding.key.source_id.as_str(), finding.sink_id()))
            {
                finding.severity = Severity::Warning;
            }
        }
    }

    fn name_dependencies(&self, open: &mut [Finding]) {
        if open.is_empty() {
            return;
        }

        let sinks = self.sinks.sinks.iter();
        let sinks: BTreeMap<_, _> =
            sinks.map(|sink| ((&*sink.source_id, &*sink.sink_id), sink)).collect();
        for finding in open {
            let sink = sinks.get(&(&*finding.key.source_id, finding.sink_id())).copied();
            self.name_way_to_apply(
                finding,
                sink.is_some_and(|sink| sink.destination_name.is_some()),
            );
            self.name_dependency(finding, sink);
        }
    }
}
