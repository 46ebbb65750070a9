//! A drill's definition, options and report. The drills themselves are listed in [`crate::table`].

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::{self, Display};
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use ankusa_drills_check::{Invariant, Violation};
use serde::Serialize;
use serde_json::Value;

pub use super::cannot_inject::{CannotInject, OrCannot};

/// The maximum number of violations that a report lists; the rest are only counted.
const VIOLATIONS_TOLD: usize = 20;

/// A drill, as listed and run by name.
#[derive(Clone, Copy)]
pub struct Drill {
    pub name: &'static str,
    /// The injected fault and the expected behaviour.
    pub what: &'static str,
    /// The unit that `--cycles` counts.
    pub cycles_are: &'static str,
    /// Requirements on the machine.
    pub needs: Needs,
    /// The CI run; `None` if the drill runs on demand only.
    pub ci: Option<Ci>,
    /// The names of the canaries that the drill must detect.
    pub canaries: &'static [&'static str],
    /// The shortest run that detects each of them.
    pub canary_form: Form,
    pub run: fn(&DrillOptions) -> Result<Report, CannotInject>,
}

impl Drill {
    /// Runs the drill, and adds the evidence to a failure. A node that dies unexpectedly is a violation.
    ///
    /// # Errors
    /// The drill could not inject its fault, or panicked.
    pub fn execute(&self, options: &DrillOptions) -> Result<Report, CannotInject> {
        super::evidence::collect(self, options)
    }
}

/// Reports that this machine cannot run a part of a drill, in the line that `scripts/check-skips.sh` reads.
pub(crate) fn report_skip(id: &str, reason: impl Display) {
    // Ignore a closed standard error.
    let _ = writeln!(io::stderr().lock(), "SKIPPED {id}: {reason}");
}

/// A requirement beyond an unprivileged user's rights. On a machine that lacks it, the drill is reported as skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    Nothing,
    /// `/dev/fuse`, readable and writable.
    Fuse,
    /// Root, loop devices and `mkfs.xfs`.
    RootAndLoop,
    /// A mount namespace: root, or user namespaces.
    UserNamespace,
    /// SeaweedFS, as `scripts/test-tools.sh` installs it.
    S3Server,
    /// The brokers and the other servers that `make servers` installs.
    Brokers,
}

impl Needs {
    /// Describes the requirement for `list`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Nothing => "nothing",
            Self::Fuse => "/dev/fuse",
            Self::RootAndLoop => "root, loop devices and mkfs.xfs",
            Self::UserNamespace => "root or user namespaces",
            Self::S3Server => "SeaweedFS",
            Self::Brokers => "the broker servers",
        }
    }

    /// Returns the reason that this machine does not meet the requirement, or `None` if it does.
    #[must_use]
    pub fn missing(self) -> Option<String> {
        match self {
            Self::Nothing => None,
            Self::Fuse => File::options()
                .read(true)
                .write(true)
                .open("/dev/fuse")
                .err()
                .map(|error| format!("needs /dev/fuse: {error}")),
            Self::RootAndLoop => {
                // `/proc/self` is owned by our effective user.
                let root = std::fs::metadata("/proc/self").is_ok_and(|entry| entry.uid() == 0);
                if !root {
                    return Some("needs root".to_owned());
                }
                if !Path::new("/dev/loop-control").exists() {
                    return Some("needs loop devices".to_owned());
                }
                let tried = Command::new("mkfs.xfs").arg("-V").output();
                tried.err().map(|error| format!("needs mkfs.xfs: {error}"))
            }
            Self::UserNamespace => {
                let tried = Command::new("unshare")
                    .args(["-Urm", "true"])
                    .stdin(Stdio::null())
                    .stdout(Stdio::null())
                    .stderr(Stdio::null())
                    .status();
                let works = tried.is_ok_and(|status| status.success());
                (!works).then(|| "needs user namespaces (unshare -Urm)".to_owned())
            }
            Self::Brokers => (!ankusa_drills_brokers::cache_dir().join("kafka/installed").exists())
                .then(|| "needs the broker servers: run `make servers`".to_owned()),
            Self::S3Server => {
                crate::harness::seaweedfs::program().err().map(|error| error.to_string())
            }
        }
    }
}

/// The size of a run. Unset fields use the drill's defaults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Form {
    pub cycles: Option<u64>,
    pub seconds: Option<u64>,
    pub stride: Option<u64>,
    pub rows: Option<u64>,
}

impl Form {
    /// Uses all of the drill's defaults.
    pub const DEFAULT: Self = Self { cycles: None, seconds: None, stride: None, rows: None };

    #[must_use]
    pub const fn cycles(cycles: u64) -> Self {
        Self { cycles: Some(cycles), ..Self::DEFAULT }
    }

    #[must_use]
    pub const fn seconds(seconds: u64) -> Self {
        Self { seconds: Some(seconds), ..Self::DEFAULT }
    }

    #[must_use]
    pub const fn stride(stride: u64) -> Self {
        Self { stride: Some(stride), ..Self::DEFAULT }
    }

    /// Converts to the options of a run.
    #[must_use]
    pub fn options(self) -> DrillOptions {
        DrillOptions {
            cycles: self.cycles,
            lasting: self.seconds.map(Duration::from_secs),
            stride: self.stride,
            rows: self.rows,
            ..DrillOptions::default()
        }
    }
}

/// Formats as arguments of `run`.
impl Display for Form {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { cycles, seconds, stride, rows } = *self;
        let options =
            [("cycles", cycles), ("seconds", seconds), ("stride", stride), ("rows", rows)];
        let set = options.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let words: Vec<String> = set.map(|(name, value)| format!("--{name} {value}")).collect();
        out.write_str(&words.join(" "))
    }
}

/// A drill's CI run.
#[derive(Clone, Copy, Debug)]
pub struct Ci {
    pub form: Form,
    /// Time budget in seconds, on two cores. The sum over the table is the budget of CI.
    pub budget_s: u64,
}

/// The options of a run. A drill ignores those that do not apply to it.
#[derive(Clone, Debug, Default)]
pub struct DrillOptions {
    /// Determines all randomness except thread interleaving.
    pub seed: u64,
    /// The number of faults to inject. Unset: the drill's default.
    pub cycles: Option<u64>,
    /// Inject faults for this long, instead of a fixed number of times.
    pub lasting: Option<Duration>,
    /// Check only every Nth cut, overriding `cycles`. Unset: as many cuts as fit the time of an automatic run.
    pub stride: Option<u64>,
    /// The backlog size in rows. Unset: the drill's default.
    pub rows: Option<u64>,
    /// Keep the files of a drill that fails, for inspection.
    pub keeps_evidence: bool,
}

/// The result of a drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Pass,
    Violated,
}

/// A drill's findings, serialized as one line of JSON.
#[derive(Clone, Debug, Serialize)]
pub struct Report {
    pub drill: &'static str,
    pub seed: u64,
    pub verdict: Verdict,
    /// Requests that got a 201.
    pub acked: u64,
    /// Requests that got a 503, or were rejected before anything was stored.
    pub refused: u64,
    /// Requests that got no response.
    pub unknown: u64,
    /// Drill-specific counts, by name.
    pub counts: BTreeMap<Cow<'static, str>, Value>,
    pub violations_total: usize,
    /// The number of violations of each invariant, by its code.
    pub invariants_violated: BTreeMap<&'static str, usize>,
    /// The first violations, each with its location.
    pub violations: Vec<String>,
    pub elapsed_ms: u128,
}

impl Report {
    /// Creates a report with no violations.
    #[must_use]
    pub fn new(drill: &'static str, seed: u64) -> Self {
        Self {
            drill,
            seed,
            verdict: Verdict::Pass,
            acked: 0,
            refused: 0,
            unknown: 0,
            counts: BTreeMap::new(),
            violations_total: 0,
            invariants_violated: BTreeMap::new(),
            violations: Vec::new(),
            elapsed_ms: 0,
        }
    }

    /// Records a count or measurement under a name.
    pub fn count(&mut self, name: impl Into<Cow<'static, str>>, value: impl Into<Value>) {
        self.counts.insert(name.into(), value.into());
    }

    /// Adds the violations found at one location. All are counted, and the first of each invariant is listed.
    pub fn violated(&mut self, place: &str, broken: &Broken) {
        for (invariant, (violations, first)) in &broken.by_invariant {
            *self.invariants_violated.entry(invariant.code()).or_default() += violations;
            let more = violations - 1;
            let others = if more > 0 { format!(" (and {more} more)") } else { String::new() };
            self.violated_by(format!("{place}: {first}{others}"));
            self.violations_total += more;
        }
    }

    /// Adds a violation of the invariant with this code.
    pub fn violated_as(&mut self, invariant: &'static str, finding: String) {
        *self.invariants_violated.entry(invariant).or_default() += 1;
        self.violated_by(format!("{invariant}: {finding}"));
    }

    /// Merges the violations of another report.
    pub fn take(&mut self, other: Self) {
        for (invariant, violations) in other.invariants_violated {
            *self.invariants_violated.entry(invariant).or_default() += violations;
        }
        let untold = other.violations_total - other.violations.len();
        other.violations.into_iter().for_each(|finding| self.violated_by(finding));
        self.violations_total += untold;
    }

    /// Adds a violation that matches no store invariant, such as a node that does not start.
    pub fn violated_by(&mut self, finding: String) {
        self.verdict = Verdict::Violated;
        self.violations_total += 1;
        if self.violations.len() < VIOLATIONS_TOLD {
            self.violations.push(finding);
        }
    }
}

/// A summary of the violations at one location: the count and the first violation of each invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    by_invariant: BTreeMap<Invariant, (usize, Violation)>,
}

impl Broken {
    /// Summarizes violations. Returns `None` if there are none.
    #[must_use]
    pub fn by(violations: Vec<Violation>) -> Option<Self> {
        let mut by_invariant: BTreeMap<Invariant, (usize, Violation)> = BTreeMap::new();
        for violation in violations {
            by_invariant.entry(violation.invariant).or_insert((0, violation)).0 += 1;
        }
        (!by_invariant.is_empty()).then_some(Self { by_invariant })
    }

    /// The invariants that are violated.
    pub fn invariants(&self) -> impl Iterator<Item = Invariant> {
        self.by_invariant.keys().copied()
    }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match self.verdict {
            Verdict::Pass => "pass",
            Verdict::Violated => "VIOLATED",
        };
        writeln!(out, "{} seed {}: {verdict}", self.drill, self.seed)?;
        writeln!(
            out,
            "  acked {}, refused {}, unknown {}",
            self.acked, self.refused, self.unknown
        )?;
        for (name, value) in &self.counts {
            match value.as_array().filter(|rows| rows.iter().any(Value::is_object)) {
                Some(rows) => {
                    writeln!(out, "  {name}")?;
                    rows.iter().try_for_each(|row| writeln!(out, "    {row}"))?;
                }
                None => writeln!(out, "  {name} {value}")?,
            }
        }
        if self.violations_total > 0 {
            let by_invariant = &self.invariants_violated;
            writeln!(out, "  violations {}, by invariant {by_invariant:?}", self.violations_total)?;
        }
        for violation in &self.violations {
            writeln!(out, "    {violation}")?;
        }
        write!(
            out,
            "  took {:.1} s",
            Duration::from_millis(u64::try_from(self.elapsed_ms).unwrap_or(u64::MAX)).as_secs_f64()
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violation(invariant: Invariant, evidence: &str) -> Violation {
        Violation { invariant, evidence: evidence.to_owned() }
    }

    #[test]
    fn a_report_counts_every_violation_and_tells_one_of_each_invariant_in_a_place() {
        let mut report = Report::new("a drill", 7);
        assert_eq!(Broken::by(vec![]), None);
        let lost = |name| violation(Invariant::AckedIsKept, name);
        let broken = Broken::by(vec![
            lost("a"),
            violation(Invariant::CountersAreCounts, "c"),
            lost("b"),
            lost("d"),
        ]);
        report.violated("here", &broken.unwrap());
        report.violated_by("there".to_owned());
        assert_eq!(report.violations, ["here: I1: a (and 2 more)", "here: I4: c", "there"]);
        assert_eq!(report.violations_total, 5);
        assert_eq!(report.invariants_violated, BTreeMap::from([("I1", 3), ("I4", 1)]));
        assert_eq!(report.verdict, Verdict::Violated);
    }

    #[test]
    fn a_form_is_told_as_the_arguments_of_a_run() {
        assert_eq!(Form::DEFAULT.to_string(), "");
        let form = Form { cycles: Some(3), ..Form::stride(4) };
        assert_eq!(form.to_string(), "--cycles 3 --stride 4");
        assert_eq!(Form::seconds(9).options().lasting, Some(Duration::from_secs(9)));
    }

    #[test]
    fn a_report_takes_over_what_another_found() {
        let (mut all, mut one) = (Report::new("a drill", 7), Report::new("a drill", 7));
        all.violated_as("I11", "it died".to_owned());
        (0..30).for_each(|n| one.violated_as("I12", n.to_string()));
        all.take(one);
        assert_eq!(all.invariants_violated, BTreeMap::from([("I11", 1), ("I12", 30)]));
        assert_eq!((all.violations_total, all.violations.len()), (31, VIOLATIONS_TOLD));
        assert_eq!(all.violations[..2], ["I11: it died", "I12: 0"]);
        assert_eq!(all.verdict, Verdict::Violated);
    }

    #[test]
    fn only_the_first_findings_are_told() {
        let mut report = Report::new("a drill", 7);
        (0..100).for_each(|n| report.violated_by(n.to_string()));
        assert_eq!((report.violations.len(), report.violations_total), (VIOLATIONS_TOLD, 100));
    }
}
