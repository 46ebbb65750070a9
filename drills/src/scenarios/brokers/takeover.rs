//! Generated sequences of failures on two or three hosts that share two S3 buckets and an intake log.
//!
//! [`ankusa_drills_replacement`] draws the sequences and checks them, as it does for the simulation. Sequence N of a run
//! has the seed plus N, so `--seed` with `--cycles 1` repeats one. Each has a prefix and a log of its own. Every
//! other pair of seeds has the log in the primary bucket, and the rest have a Kafka topic.

mod cluster;
mod host;

use std::time::Instant;

use ankusa_drills_brokers::{Kafka, Relay};
use ankusa_drills_replacement::{Coverage, Log, MAX_HOSTS, Sequence, Step, Verdict};
use tokio::runtime::Runtime;

use self::cluster::Processes;
use crate::harness::drill::{CannotInject, Ci, Drill, DrillOptions, Form, Needs, OrCannot, Report};
use crate::harness::scratch::Scratch;
use crate::harness::seaweedfs::{BUCKET, SeaweedFs};
use crate::harness::stage;

pub const DRILL: Drill = Drill {
    name: "takeover",
    what: "generated sequences of kills, pauses, lost and old volumes, cut links and a changing or damaged log, on hosts that share two buckets and an intake log: every acked hook is delivered or its loss is reported, one store publishes backups, and no other branch is purged",
    cycles_are: "sequences",
    needs: Needs::Brokers,
    ci: Some(Ci { form: Form::cycles(1), budget_s: 55 }),
    canaries: &[],
    canary_form: Form::DEFAULT,
    run,
};

const SEQUENCES: u64 = 20;

/// A short run continues for up to this many sequences until it has acknowledged a hook and restored a backup.
const COVERED_WITHIN: u64 = 5;

/// The longest load, in milliseconds. Longer outages are affordable only in virtual time.
const MAX_LOAD_MS: u64 = 5_000;

/// The primary and the secondary.
const BUCKETS: [&str; 2] = [BUCKET, "secondary"];

/// The servers that all sequences use.
struct Servers {
    kafka: Kafka,
    /// Each host's link to Kafka.
    relays: Vec<Relay>,
    s3: SeaweedFs,
}

impl Servers {
    async fn start(scratch: &Scratch) -> Result<Self, CannotInject> {
        let directory = scratch.subdirectory("s3")?;
        // A host's clock can be wrong by more than a signature allows.
        let s3 = SeaweedFs::start_without_signatures(&directory);
        let (s3, kafka) = tokio::join!(s3, Kafka::start_behind_relays(MAX_HOSTS));
        let (s3, (kafka, relays)) = (s3?, kafka.or_cannot("start Kafka")?);
        s3.make_bucket(&directory, BUCKETS[1]).await?;
        Ok(Self { kafka, relays, s3 })
    }
}

fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    let (began, runtime, scratch) = (Instant::now(), stage::runtime()?, Scratch::on_disk()?);
    let mut servers = runtime.block_on(Servers::start(&scratch))?;
    let (mut report, mut coverage) = (Report::new(DRILL.name, options.seed), Coverage::default());
    let is_due = |done: u64| match options.lasting {
        Some(lasting) => began.elapsed() < lasting,
        None => done < options.cycles.unwrap_or(SEQUENCES),
    };
    let is_covered = |it: &Coverage| it.get("acked") > 0 && it.get("restores") > 0;
    let mut done = 0;
    while is_due(done) || !is_covered(&coverage) && done < COVERED_WITHIN {
        let seed = options.seed.wrapping_add(done);
        let mut sequence =
            Sequence::generate_with(seed, if seed % 4 < 2 { Log::Kafka } else { Log::Bucket });
        for (_, step) in &mut sequence.steps {
            if let Step::Load { ms, .. } = step {
                *ms = MAX_LOAD_MS.min(*ms);
            }
        }
        let verdict = run_sequence(&sequence, &runtime, &mut servers, &scratch)?;
        for finding in &verdict.findings {
            report.violated_as(finding.rule, format!("seed {}: {}", sequence.seed, finding.detail));
        }
        coverage.add(&verdict.coverage);
        done += 1;
    }
    let count = |name| coverage.get(name) as u64;
    (report.acked, report.refused, report.unknown) =
        (count("acked"), count("rejected"), count("unanswered"));
    if !is_covered(&coverage) {
        report.violated_by("no sequence acknowledged a hook and restored a backup".to_owned());
    }
    coverage.0.iter().for_each(|(name, count)| report.count(*name, *count));
    report.count("cycles", done);
    report.elapsed_ms = began.elapsed().as_millis();
    drop(servers);
    scratch.keep_evidence(options, &mut report);
    Ok(report)
}

/// The journal is written to the scratch directory, and a failing sequence is printed. Real timing does not repeat, so it
/// is not shrunk; the simulation can run and shrink the same seed.
fn run_sequence(
    sequence: &Sequence,
    runtime: &Runtime,
    servers: &mut Servers,
    scratch: &Scratch,
) -> Result<Verdict, CannotInject> {
    let mut cluster = Processes::new(sequence, runtime, servers)?;
    let ledger = cluster.ledger();
    let verdict = ankusa_drills_replacement::run(sequence, &mut cluster, &ledger);
    let path = scratch.path().join(format!("{}.journal", sequence.seed));
    std::fs::write(path, ledger.enter().journal()).or_cannot("write the journal")?;
    let verdict = verdict.or_cannot(format_args!("run the sequence of seed {}", sequence.seed))?;
    if !verdict.findings.is_empty() {
        eprintln!("{sequence}\n{}", verdict.findings[0]);
        cluster.scratch.retain();
    }
    cluster.clean_up()?;
    Ok(verdict)
}
