//! `ankusa intake check`: runs the boot's checks of the intake log, without a node.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::intake::recovery::{
    MIN_INSYNC_REPLICAS, MIN_REPLICAS, RecoveryError, min_retention_ms, topic_problems,
};
use ankusa_actors::intake::{IntakeSettings, IntakeSetup};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::intake::{IntakeMeta, LogIdentity, LogState};
use ankusa_actors::model::phash2;
use ankusa_actors::ports::{Blob, IntakeError, KvError, Moment};
use ankusa_actors::store::OfflineError;
use clap::{Args, Subcommand};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{ConfigFile, ctl, print_error, print_result, run_offline};
use crate::blob::advice::what_to_do;
use crate::blob::probe::{Finding, probe, probe_key};
use crate::config::sections::backup;
use crate::config::{Config, IntakeKafka};
use crate::host::{self, HostEntropy};
use crate::node::boot::recovery;
use crate::node::open::{OpenError, Purpose, open, store_path};
use crate::node::stores;
use crate::offline::CommandError;
use crate::telemetry::metrics::Metrics;

/// The suggested retention, unless the backup's age requires more. It leaves time to replace a node after a weekend.
const SUGGESTED_RETENTION_MS: u64 = 7 * 86_400_000;

/// The suggested number of partitions. A node uses one, and nodes may share it.
const SUGGESTED_PARTITIONS: u32 = 12;

const OTHER_LOG: &str = "the store's position is not in this log, so the node reports a gap; unless you are \
                         moving the log, check the configured bucket and prefix, or the topic";

const PROBE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Subcommand)]
pub(super) enum IntakeCommand {
    /// Check the bucket or the topic, the permissions and the store's node id as a boot does. For Kafka, print the command that creates a suitable topic. Does not change the log. Exits 0 if all pass
    Check(CheckArgs),
}

#[derive(Debug, Args)]
pub(super) struct CheckArgs {
    #[command(flatten)]
    config: ConfigFile,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

/// The result of the check. Its fields are those of `--json`.
#[derive(Serialize)]
struct IntakeReport {
    ok: bool,
    facts: Value,
    problems: Vec<String>,
    warnings: Vec<String>,
    create_command: Option<String>,
}

/// The intake log's rows in the node's store.
#[derive(Default)]
struct StoredIntake {
    meta: IntakeMeta,
    state: LogState,
}

pub(super) fn run(command: &IntakeCommand) -> ExitCode {
    let IntakeCommand::Check(args) = command;
    let config = match args.config.load_for_log() {
        Ok(config) => config,
        Err(code) => return code,
    };

    match run_offline(check(&config)) {
        Ok(report) => {
            let printed = print_result(&if args.json {
                format!("{}\n", json!(report))
            } else {
                text(&report)
            });
            if report.ok { printed } else { ExitCode::FAILURE }
        }
        Err(why) => {
            print_error(why);
            ExitCode::FAILURE
        }
    }
}

async fn check(config: &Config) -> Result<IntakeReport, CommandError> {
    // `bucket` is `None` for a log in Kafka.
    let bucket = if config.bucket_log().is_some() {
        stores::open(config, &host::world(Arc::new(Metrics::new(config))))?.intake
    } else {
        None
    };
    let intake = recovery::open_log(config, bucket.clone(), Purpose::Inspect)?;
    let intake = &intake.ok_or(RecoveryError::NotDual)?;
    let settings = &intake.settings;
    let mut report = IntakeReport {
        ok: false,
        facts: json!({"type": intake.log.kind(), "node_id": settings.node_id}),
        problems: Vec::new(),
        warnings: Vec::new(),
        create_command: None,
    };

    // Check that the store belongs to this node.
    let stored = read_stored(config).await.unwrap_or_else(|why| {
        report.warnings.push(format!("the store's node id is not checked: {why}"));
        StoredIntake::default()
    });
    if let Err(error) = stored.meta.check_node(&settings.node_id) {
        report.problems.push(error.to_string());
    }

    // Check the log, and then that it is the one that the store has used.
    let checked = if let Some(bucket) = &bucket {
        let on_store_disk = backup::on_store_disk(config).into_iter();
        report.warnings.extend(on_store_disk.filter(|warning| warning.contains("intake log")));
        check_bucket(config, intake, &**bucket, &mut report).await
    } else {
        report.facts["topic"] = json!(config.intake.topic());
        check_topic(intake, stored.meta.partition, &mut report).await
    };
    match checked {
        Ok(()) => {
            if is_other_log(intake, &stored, report.facts["end"].as_u64()).await {
                report.warnings.push(OTHER_LOG.to_owned());
            }
        }
        Err(error) => report.problems.push(error.detail),
    }
    report.ok = report.problems.is_empty();

    if bucket.is_none() {
        if !report.ok && !settings.verify_topic {
            report.warnings.push(
                "intake.verify_topic is false, so a boot does not check the topic's settings"
                    .to_owned(),
            );
        }
        report.create_command = Some(create_command(config, settings));
    }
    Ok(report)
}

/// Whether the store has used another log than this one, whose end is `end`.
async fn is_other_log(intake: &IntakeSetup, stored: &StoredIntake, end: Option<u64>) -> bool {
    let known = &stored.state.identity;
    if *known == LogIdentity::default() {
        return false;
    }
    if end.is_some_and(|end| end < stored.meta.marks.next()) {
        return true;
    }
    intake.log.identity().await.is_ok_and(|found| known.contradicts(&found))
}

/// Tries every kind of request that the log uses on an object of its own, and reads the log's extent.
async fn check_bucket(
    config: &Config,
    intake: &IntakeSetup,
    bucket: &dyn Blob,
    report: &mut IntakeReport,
) -> Result<(), IntakeError> {
    let IntakeReport { facts, problems, .. } = report;
    let directory = format!("{}intake/", config.storage.key_prefix);
    facts["directory"] = json!(directory);

    if let Ok(key) = probe_key(&directory, &HostEntropy) {
        let probed = probe(bucket, &key, Instant::now() + PROBE_TIMEOUT).await;
        let verdict = probed.verdict();
        let first_of_probe = problems.len();
        for (check, finding) in probed.0 {
            problems.push(match finding {
                Finding::Kept => continue,
                Finding::Broken(why) => format!("{}: {why}", check.as_str()),
                Finding::Failed(error) => {
                    format!("{} under {directory}: {error}; {}", check.as_str(), what_to_do(&error))
                }
            });
        }
        // The advice is given once.
        if let Some(problem) = problems.get_mut(first_of_probe) {
            problem.push_str(stores::if_unconditional(&verdict, &config.fallback_advice()));
        }
    }

    let positions = intake.log.positions(0).await?;
    facts["earliest"] = json!(positions.earliest);
    facts["end"] = json!(positions.end);
    facts["log_id"] = json!(intake.log.identity().await?.topic);
    Ok(())
}

/// Checks the node's partition and the topic's settings. `stored_partition` is the one that the store has used.
async fn check_topic(
    intake: &IntakeSetup,
    stored_partition: Option<u32>,
    report: &mut IntakeReport,
) -> Result<(), IntakeError> {
    let IntakeSetup { log, settings } = intake;
    let IntakeReport { facts, problems, warnings, .. } = report;

    let partitions = log.partitions().await?;
    let partition = stored_partition
        .unwrap_or_else(|| phash2::partition(settings.node_id.as_bytes(), partitions));
    facts["partitions"] = json!(partitions);
    facts["partition"] = json!(partition);

    // The settings are checked even if this fails, so that one run shows every missing permission.
    if let Err(error) = check_partition(intake, partition, facts).await {
        problems.push(error.detail);
    }

    let (topic, unreported) = log.topic_with_unreported().await?;
    for name in unreported {
        warnings.push(format!("the brokers do not report {name}, so it is not checked"));
    }
    problems.extend(topic_problems(&topic, settings));
    if let Some(bytes) = topic.retention_bytes {
        warnings.push(format!(
            "retention.bytes is {bytes}, so records may be deleted before retention.ms"
        ));
    }
    if topic.replicas >= MIN_REPLICAS && topic.min_insync_replicas >= topic.replicas {
        warnings.push("min.insync.replicas is not below the replication factor, so one failed broker stops ingest".to_owned());
    }
    Ok(())
}

/// Reads the partition's extent and the topic's identity, and checks the node's access.
async fn check_partition(
    intake: &IntakeSetup,
    partition: u32,
    facts: &mut Value,
) -> Result<(), IntakeError> {
    let positions = intake.log.positions(partition).await?;
    facts["earliest"] = json!(positions.earliest);
    facts["end"] = json!(positions.end);

    let identity = intake.log.identity().await?;
    facts["cluster_id"] = json!(identity.cluster);
    facts["topic_id"] = json!(identity.topic);

    intake.log.check_access(partition).await
}

/// Reads the rows of a stopped node's store. A missing store has none.
async fn read_stored(config: &Config) -> Result<StoredIntake, CommandError> {
    let store = match open(config, &store_path(config), Purpose::Inspect).await {
        Err(OpenError::Missing(_)) => return Ok(StoredIntake::default()),
        opened => opened?,
    };
    let read = |store: &dyn Moment| {
        Ok((get_all(store, IntakeMeta::KEYS)?, get_all(store, LogState::KEYS)?))
    };
    let (meta, state) = store.read(read).map_err(OfflineError::Open).flatten()?;

    Ok(StoredIntake {
        meta: IntakeMeta::decode(meta.each_ref().map(Option::as_deref))?,
        state: LogState::decode(state.each_ref().map(Option::as_deref))?,
    })
}

fn get_all<const N: usize>(
    store: &dyn Moment,
    keys: [&[u8]; N],
) -> Result<[Option<Vec<u8>>; N], KvError> {
    let mut rows = keys.map(|_| None);
    for (row, key) in rows.iter_mut().zip(keys) {
        *row = store.get(Cf::Default, key)?;
    }
    Ok(rows)
}

/// Returns the shell command that creates a suitable topic.
fn create_command(config: &Config, settings: &IntakeSettings) -> String {
    let kafka = &config.intake.kafka;
    let brokers = kafka.brokers.join(",");
    // Any key other than the brokers suggests that the client needs credentials.
    let is_secured =
        *kafka != IntakeKafka { brokers: kafka.brokers.clone(), ..IntakeKafka::default() };
    let credentials = if is_secured { " --command-config client.properties" } else { "" };
    format!(
        "kafka-topics.sh --bootstrap-server {brokers}{credentials} --create --topic {} \
         --partitions {SUGGESTED_PARTITIONS} --replication-factor {MIN_REPLICAS} \
         --config min.insync.replicas={MIN_INSYNC_REPLICAS} --config unclean.leader.election.enable=false \
         --config cleanup.policy=delete --config compression.type=producer --config retention.bytes=-1 \
         --config retention.ms={} --config max.message.bytes={}",
        config.intake.topic(),
        min_retention_ms(settings).max(SUGGESTED_RETENTION_MS),
        settings.max_record_bytes,
    )
}

fn text(report: &IntakeReport) -> String {
    let mut text = ctl::facts(&report.facts);
    for (label, entries) in [("problem", &report.problems), ("warning", &report.warnings)] {
        for entry in entries {
            text += &format!("{label}: {}\n", ctl::cell(&json!(entry)));
        }
    }
    text += if report.ok { "All checks passed.\n" } else { "The check failed.\n" };

    if let Some(command) = &report.create_command {
        text += &format!("\nThis command creates a suitable topic:\n  {command}\n");
    }
    text
}
