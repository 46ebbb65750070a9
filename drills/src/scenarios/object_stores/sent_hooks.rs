//! Counts hooks from a provider that never retries to its handler, while the bucket of `ankusa init --store` fails.
//!
//! Each [`Case`] has its own node, and the cases run concurrently. A fault lasts until the node has reported it and has
//! delivered the hooks so far. When the node stops reporting hooks that are only local, its volume is deleted, and a
//! replacement must have every acked hook. Latency and memory are reported, and do not affect the verdict.

mod cases;
pub(crate) mod peers;
mod provider;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ankusa_drills_proxy::Proxy;
use futures_util::future::try_join_all;
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::{sleep, sleep_until};

use self::cases::{Case, LONG, SHORT, Trouble};
use self::provider::{Handler, Provider, body};
use crate::harness::backup;
use crate::harness::claims::eventually;
use crate::harness::drill::{CannotInject, Ci, Drill, DrillOptions, Form, Needs, OrCannot, Report};
use crate::harness::node::{Node, NodeSetup};
use crate::harness::scratch::Scratch;
use crate::harness::seaweedfs::{ACCESS_KEY_ID, BUCKET, REGION, SECRET_ACCESS_KEY, SeaweedFs};
use crate::harness::stage::on_a_runtime;
use crate::harness::timings::millis;
use crate::harness::usage::memory_bytes;

pub(crate) const DRILL: Drill = Drill {
    name: "sent_hooks",
    what: "the bucket of `init --store` fails in six ways while a provider never retries: every sent hook is handled, the node reports the fault, and a volume that is lost afterwards costs no hook",
    cycles_are: "nothing: every case runs. --seconds measures memory in an outage of that length instead",
    needs: Needs::S3Server,
    ci: Some(Ci { form: Form::DEFAULT, budget_s: 70 }),
    canaries: &[],
    canary_form: Form::DEFAULT,
    run,
};

/// The shortest duration of a fault.
const OUTAGE: Duration = Duration::from_secs(15);

/// The shortest time for which hooks are sent before a fault, and after it.
const MARGIN: Duration = Duration::from_secs(2);

/// The time between two hooks.
const SPACING: Duration = Duration::from_millis(200);

/// The number of memory samples during a fault.
const SAMPLES: u32 = 10;

/// The pause between readings of the status or the attention list, which are expensive in a debug build.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// `RestartSec` of the packaged systemd unit.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// A node rejects hooks if its start or a commit takes too long, as happens on a busy machine. A case whose only violation
/// is such a rejection runs again, alone, at most this often.
const REPEATS: usize = 3;

/// Fetching an archived hook is slow, so a replacement after a long outage returns only a sample of this size.
const MAX_FETCHES: usize = 300;

/// Resident memory without the binary's pages, which the kernel loads and evicts at any time.
const ANONYMOUS: &str = "RssAnon:";

const ITEM: &str = "hooks_only_local";

const CREDENTIALS: [(&str, &str); 3] = [
    ("AWS_ACCESS_KEY_ID", ACCESS_KEY_ID),
    ("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY),
    ("AWS_EC2_METADATA_DISABLED", "true"),
];

fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    on_a_runtime(async {
        let (scratch, began) = (Scratch::in_memory()?, Instant::now());
        let s3 = SeaweedFs::start_without_signatures(&scratch.path().join("s3")).await?;
        let attempt = async |case: Case, repeats: usize| {
            let name = format!("{}-{repeats}", case.name);
            Trial::new(case, &name, &scratch, &s3, options).await?.run().await
        };
        let cases = if options.lasting.is_some() { LONG } else { SHORT };
        let outcomes = try_join_all(cases.iter().map(|case| attempt(*case, 0))).await?;
        let mut report = Report::new(DRILL.name, options.seed);
        for (case, mut outcome) in cases.iter().zip(outcomes) {
            for repeats in 1..=REPEATS {
                if outcome.was_only_slow {
                    outcome = attempt(*case, repeats).await?;
                    outcome.report.count("repeats", repeats);
                }
            }
            outcome.add_to(&mut report, case.name);
        }
        drop(s3);
        report.elapsed_ms = began.elapsed().as_millis();
        scratch.keep_evidence(options, &mut report);
        Ok(report)
    })
}

struct Outcome {
    report: Report,
    was_only_slow: bool,
}

impl Outcome {
    fn add_to(self, total: &mut Report, case: &'static str) {
        total.acked += self.report.acked;
        total.refused += self.report.refused;
        total.unknown += self.report.unknown;
        total.count(case, json!(self.report.counts));
        total.take(self.report);
    }
}

/// One run of a case.
struct Trial {
    case: Case,
    outage: Duration,
    setup: NodeSetup,
    directory: PathBuf,
    bucket: Proxy,
    handler: Handler,
    kill: Option<Range<Instant>>,
    report: Report,
}

impl Trial {
    async fn new(
        case: Case,
        name: &str,
        scratch: &Scratch,
        s3: &SeaweedFs,
        options: &DrillOptions,
    ) -> Result<Self, CannotInject> {
        let (directory, handler) = (scratch.subdirectory(name)?, Handler::start().await?);
        let bucket = Proxy::start(s3.address()).await.or_cannot("start the proxy")?;
        bucket.break_by(Trouble::None.rules(options.seed));
        // With two levels, no other case's prefix is a sibling.
        let endpoint = bucket.address();
        let store =
            format!("s3://{BUCKET}/{name}/{name}?region={REGION}&endpoint=http://{endpoint}");
        let arguments = ["--provider", "github", "--worker", &handler.url(), "--store", &store];
        let setup = NodeSetup::init(&directory, &arguments, &CREDENTIALS).await?;
        if let Some(line) = case.added_line {
            setup.append(line)?;
        }
        let outage = options.lasting.unwrap_or(OUTAGE);
        let report = Report::new(DRILL.name, options.seed);
        Ok(Self { case, outage, setup, directory, bucket, handler, kill: None, report })
    }

    /// Records a violation unless the condition holds, and returns the condition.
    fn require(&mut self, holds: bool, finding: &str) -> bool {
        if !holds {
            self.report.violated_by(format!("{}: {finding}", self.case.name));
        }
        holds
    }

    async fn run(mut self) -> Result<Outcome, CannotInject> {
        let mut node = self.setup.start().await.or_cannot("start the node")?;
        let secret = std::fs::read_to_string(self.directory.join("ankusa.secrets/provider-secret"));
        let secret = secret.or_cannot("read the provider's secret")?;
        // A new node bypasses its log until its first backup. The fault must hit a node that uses the log.
        self.await_log(&node).await?;
        let mut provider = Provider::start(self.setup.http_port(), secret.trim(), SPACING);
        sleep(MARGIN).await;
        self.await_protection(&node, "before the fault").await?;

        let broken = Instant::now();
        self.bucket.break_by(self.case.trouble.rules(self.report.seed));
        if self.case.kills {
            sleep(OUTAGE / 3).await;
            let signalled = Instant::now();
            node.kill()?;
            self.kill = Some(signalled..Instant::now());
            sleep(RESTART_DELAY).await;
            node = self.setup.spawn().or_cannot("restart the node")?;
        }
        match node.wait_until_ready().await {
            Ok(()) => self.observe_fault(&node, &provider, broken).await?,
            Err(error) => _ = self.require(false, &error.brief()),
        }
        let acks = provider.timings.since(broken);
        for (name, percent) in [("ack_p50_ms", 50), ("ack_p99_ms", 99), ("ack_max_ms", 100)] {
            self.report.count(name, acks.percentile_ms(percent));
        }

        self.bucket.break_by(Trouble::None.rules(self.report.seed));
        let healed = Instant::now();
        // Hooks also arrive while the node returns to its log.
        self.await_log(&node).await?;
        sleep(MARGIN).await;
        provider.stop().await;
        self.await_handler(&provider, "after the fault").await?;
        let was_slow = self.count_missing(&provider);
        if self.await_protection(&node, "after the fault").await? {
            self.report.count("protected_after_ms", millis(healed.elapsed()));
            self.lose_volume(node, &provider).await?;
        }
        let was_only_slow = was_slow && self.report.violations_total == 1;
        Ok(Outcome { report: self.report, was_only_slow })
    }

    async fn observe_fault(
        &mut self,
        node: &Node,
        provider: &Provider,
        broken: Instant,
    ) -> Result<(), CannotInject> {
        let mut anonymous_mib = Vec::new();
        for sample in 0..=SAMPLES {
            sleep_until((broken + self.outage * sample / SAMPLES).into()).await;
            anonymous_mib.push(memory_bytes(node, ANONYMOUS)? >> 20);
        }
        self.report.count("anonymous_mib", anonymous_mib);
        if self.case.trouble.stops_the_log() {
            let is_shown = eventually(async || Ok(only_local(node).await == Some(true))).await?;
            self.require(is_shown, &format!("the node does not report {ITEM}"));
            let is_ready = async || Ok(node.ready().await.is_ok_and(|it| it.is_ready()));
            if is_shown {
                self.require(eventually(is_ready).await?, "the node is not ready during the fault");
            }
        }
        self.report.count("items", items(node).await);
        self.await_handler(provider, "during the fault").await
    }

    /// Waits until the handler has the hooks that were acked before this call.
    async fn await_handler(&mut self, provider: &Provider, when: &str) -> Result<(), CannotInject> {
        let acked = provider.acked();
        let has_all = async || Ok(acked.keys().all(|number| self.handler.times(*number) > 0));
        let has_all = eventually(has_all).await?;
        self.require(has_all, &format!("acked hooks are not delivered {when}"));
        Ok(())
    }

    async fn await_log(&mut self, node: &Node) -> Result<(), CannotInject> {
        let uses_log = eventually(async || {
            sleep(POLL_INTERVAL).await;
            Ok(node.status().await?["intake"]["is_bypassed"] != true)
        });
        self.require(uses_log.await?, "the node bypasses a log that works");
        Ok(())
    }

    async fn await_protection(&mut self, node: &Node, when: &str) -> Result<bool, CannotInject> {
        let has_ended = eventually(async || Ok(only_local(node).await == Some(false))).await?;
        Ok(self.require(has_ended, &format!("{ITEM} does not end {when}")))
    }

    /// The handler already has the hooks, but the file of `init` keeps each for a replay, so a replacement must have them.
    async fn lose_volume(&mut self, node: Node, provider: &Provider) -> Result<(), CannotInject> {
        node.kill()?;
        backup::empty(&self.directory.join("data"))?;
        self.bucket.heal();
        let node = match self.setup.start().await {
            Ok(node) => node,
            Err(error) => {
                self.require(false, &format!("on an empty volume, {}", error.brief()));
                return Ok(());
            }
        };
        let mut lost = provider.acked();
        let stride = lost.len().div_ceil(MAX_FETCHES) as u64;
        lost.retain(|number, _| number.is_multiple_of(stride));
        let has_all = eventually(async || {
            for (number, id) in lost.clone() {
                let answer = node.control(Method::GET, &format!("/v1/hooks/{id}/body")).await;
                if answer.is_ok_and(|answer| answer.body == body(number)) {
                    lost.remove(&number);
                }
            }
            Ok(lost.is_empty())
        });
        let has_all = has_all.await?;
        let first = lost.first_key_value();
        self.require(has_all, &format!("the replacement lacks acked hooks, first {first:?}"));
        self.report.count("lost_with_the_volume", lost.len());
        Ok(())
    }

    /// Returns whether hooks are missing, and a slow node has rejected all of those.
    fn count_missing(&mut self, provider: &Provider) -> bool {
        let (sent, mut missing, mut at_the_kill) = (provider.sent(), Vec::new(), 0);
        for hook in &sent {
            hook.count_in(&mut self.report);
            if self.handler.times(hook.number) > 0 {
                continue;
            }
            if self.kill.as_ref().is_some_and(|kill| hook.was_cut_off_by(kill)) {
                at_the_kill += 1;
            } else {
                missing.push(hook);
            }
        }
        let repeated = sent.iter().filter(|hook| self.handler.times(hook.number) > 1).count();
        self.report.count("sent", sent.len());
        self.report.count("missing", missing.len());
        self.report.count("missing_at_the_kill", at_the_kill);
        self.report.count("handled_again", repeated);
        let (count, responses) = (missing.len(), missing.iter().map(|hook| &hook.response));
        let examples = Vec::from_iter(BTreeSet::from_iter(responses).into_iter().take(3));
        self.require(count == 0, &format!("{count} sent hooks are missing, after {examples:?}"));
        count > 0 && missing.iter().all(|hook| hook.met_a_slow_node())
    }
}

/// Returns the kinds in the attention list.
async fn items(node: &Node) -> Option<Vec<Value>> {
    let answer = node.control(Method::GET, "/v1/attention").await.ok()?;
    let list: Value = serde_json::from_slice(&answer.body).ok()?;
    Some(list["items"].as_array()?.iter().map(|item| item["kind"].clone()).collect())
}

/// Returns whether hooks are only on the node's volume, if the attention list and the status agree on that.
async fn only_local(node: &Node) -> Option<bool> {
    sleep(POLL_INTERVAL).await;
    let is_listed = items(node).await?.iter().any(|kind| kind == ITEM);
    let status = node.status().await.ok()?;
    (status.get("intake")?["only_local_since_ms"].is_number() == is_listed).then_some(is_listed)
}
