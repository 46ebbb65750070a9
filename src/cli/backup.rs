//! `ankusa backup` and `ankusa restore`: read the configured backups without a running node.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ankusa_actors::backup::{
    BackupError, BackupList, BackupVerifications, Progress, Target, TargetFailure, TargetName,
    TargetReply, Verification, list_backups,
};
use ankusa_actors::intake::recovery::RecoverySummary;
use ankusa_actors::model::backup::lineage::Fallback;
use ankusa_actors::model::backup::{BackupId, Manifest, random_token};
use ankusa_actors::node::Restored;
use ankusa_actors::ports::{Blob, Clock, Cpu, Engine, Entropy};
use ankusa_actors::store::{OfflineRecount, recount_offline};
use clap::{Args, Subcommand};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::node_user::Opens;
use super::{ConfigFile, EXIT_WRONG_COUNTERS, ctl, print_error, print_result, run_offline};
use crate::config::sections::backup::on_store_disk;
use crate::config::{Config, LogLevel, Needs};
use crate::host::signals::StopSignals;
use crate::host::{self, HostClock, HostCpu, HostEntropy, NoEvents};
use crate::node::boot::recovery;
use crate::node::boot::restore::{self, RestoreError};
use crate::node::open::{Purpose, open, store_path};
use crate::node::stores;
use crate::offline::{CommandError, rehearsal};
use crate::rocks::{Contents, RestoreDirectory};
use crate::telemetry;

/// The interval between updates of a progress bar.
const REDRAW: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(super) struct BackupOptions {
    #[command(flatten)]
    config: ConfigFile,
    /// Print JSON instead of tables
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Debug, Args)]
pub(super) struct BackupArgs {
    #[command(flatten)]
    common: BackupOptions,
    #[command(subcommand)]
    command: BackupCommand,
}

#[derive(Debug, Subcommand)]
enum BackupCommand {
    /// List the backups in each target, newest first
    List,
    /// Read the latest backup of each target and check its signature and every checksum. Exits 1 if a check fails
    Verify,
    /// Restore the latest backup into a scratch directory, check that a node would start on it, recount it, and delete it. Writes to no object store or log
    Rehearse {
        /// Create the scratch directory here. It needs space for the whole backup. Default: node.data_dir
        #[arg(long, value_name = "DIR")]
        scratch: Option<PathBuf>,
    },
}

#[derive(Debug, Args)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    common: BackupOptions,
    /// Restore this backup instead of the latest
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    backup: Option<BackupId>,
    /// The directory that receives the database files. Default: the node's store, <data_dir>/<instance>/store
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,
}

pub(super) fn parse_id(text: &str) -> Result<BackupId, &'static str> {
    text.trim().to_ascii_uppercase().parse()
}

pub(super) fn run(args: &BackupArgs) -> ExitCode {
    let BackupArgs { common, command } = args;
    match command {
        BackupCommand::List => {
            with_session(common, Needs::Backups, Opens::Nothing, async |session| {
                Ok(show_list(&list_backups(&session.targets).await, common.json))
            })
        }
        BackupCommand::Verify => {
            with_session(common, Needs::Backups, Opens::Nothing, async |session| {
                let mut verifications = Vec::new();
                for target in &session.targets {
                    let verification = Verification::of(target, &session.progress);
                    verifications.push(session.with_bar("verifying", verification).await);
                }
                session.warn(None).await;
                Ok(show_verification(&BackupVerifications::of(&verifications), common.json))
            })
        }
        BackupCommand::Rehearse { scratch } => {
            let name = format!("rehearsal-{}", random_token(HostEntropy.bits()));
            let chosen = scratch.as_ref().map(|parent| parent.join(&name));
            let opens = chosen.as_deref().map_or(Opens::Nothing, Opens::New);

            // A rehearsal must fail if a replacement would, so it needs the complete configuration.
            with_session(common, Needs::All, opens, async |session| {
                let parent = scratch.as_ref().unwrap_or(&session.config.node.data_dir);
                session.rehearse(parent.join(&name), common.json).await
            })
        }
    }
}

pub(super) fn restore(args: &RestoreArgs) -> ExitCode {
    let opens = args.to.as_deref().map_or(Opens::Own, Opens::New);
    with_session(&args.common, Needs::Backups, opens, async |session| {
        let store = store_path(&session.config);
        let path = args.to.as_deref().unwrap_or(&store);
        let spare_bytes = 0;
        let download = session.restore(path, args.backup, spare_bytes, &stop_signal()?).await?;
        let Download { mut report, .. } =
            download.ok_or_else(|| CommandError::NoBackup(session.no_backup()))?;
        report["path"] = json!(path.to_string_lossy());
        Ok(show(&report, args.common.json))
    })
}

/// The opened backup targets of a configuration.
struct BackupSession {
    config: Config,
    /// `backup.enabled`, as it is configured.
    is_enabled: bool,
    targets: Vec<Target>,
    /// The store of an intake log in a bucket.
    intake: Option<Arc<dyn Blob>>,
    progress: watch::Sender<Progress>,
}

/// A backup that was downloaded into a directory.
struct Download {
    /// The facts to print.
    report: Value,
    restored: Restored,
}

/// The results of the checks of a downloaded backup.
struct Rehearsal {
    download: Download,
    /// The dry run of the recovery, in dual mode.
    intake: Option<RecoverySummary>,
    recount: OfflineRecount,
}

/// Loads the configuration, opens its targets and runs `work`. Prints any error.
fn with_session(
    common: &BackupOptions,
    needs: Needs,
    opens: Opens,
    work: impl AsyncFnOnce(&BackupSession) -> Result<ExitCode, CommandError>,
) -> ExitCode {
    let mut config = match common.config.load_to_write(needs, opens) {
        Ok(config) => config,
        Err(code) => return code,
    };

    // Every configured store is opened, and these may lack their credentials.
    if !needs.covers("claim_check.store") {
        config.claim_check.store = None;
        config.claim_check.stores.clear();
    }
    // These commands also read the backups of a node that has stopped taking them.
    let is_enabled = std::mem::replace(&mut config.backup.enabled, true);

    if config.log.level == LogLevel::Info {
        config.log.level = LogLevel::Warning;
    }
    telemetry::logs::start(&config.log);

    let result = run_offline(async {
        let session = BackupSession { is_enabled, ..BackupSession::open(config)? };
        work(&session).await
    });
    result.unwrap_or_else(|why| {
        print_error(why);
        ExitCode::FAILURE
    })
}

/// Restores the backup `id` into the empty directory `path`.
pub(super) async fn restore_into(
    config: &Config,
    path: &Path,
    id: BackupId,
    stop: &watch::Receiver<bool>,
) -> Result<(), CommandError> {
    let mut config = config.clone();
    config.backup.enabled = true;
    // A node may be running on the same disk.
    let spare_bytes = config.store.resume_free_bytes;
    let session = BackupSession::open(config)?;
    let download = session.restore(path, Some(id), spare_bytes, stop).await?;
    download.map(drop).ok_or_else(|| CommandError::NoBackup(session.no_backup()))
}

impl BackupSession {
    fn open(config: Config) -> Result<Self, CommandError> {
        let world = host::world(Arc::new(NoEvents));
        let cpu: Arc<dyn Cpu> =
            Arc::new(HostCpu { main: tokio::runtime::Handle::current(), dispatch: None });
        let opened = stores::open(&config, &world)?;
        Ok(Self {
            config,
            is_enabled: true,
            targets: opened.backup.targets(&cpu),
            intake: opened.intake,
            progress: watch::Sender::default(),
        })
    }

    /// Prints and returns the limits of a check that passes. `only` is the target, if the check has read only one.
    async fn warn(&self, only: Option<&str>) -> Vec<String> {
        let mut warnings = on_store_disk(&self.config);
        if !self.is_enabled {
            let text =
                "backup.enabled is false, so this configuration neither takes nor restores backups";
            warnings.push(text.to_owned());
        }

        if let Some(only) = only {
            if let Some(target) = self.targets.iter().find(|target| target.name.as_str() == only) {
                warnings.extend(target.missing_permissions(false).await);
            }
            let names = self.targets.iter().map(|target| target.name.as_str());
            for name in names.filter(|name| *name != only) {
                warnings.push(format!(
                    "the {name} target was not rehearsed; `ankusa backup verify` reads every target"
                ));
            }
        }

        for warning in &warnings {
            print_error(format_args!("warning: {warning}"));
        }
        warnings
    }

    /// Runs `work` with a progress bar, if standard error is a terminal.
    async fn with_bar<T>(&self, what: &'static str, work: impl Future<Output = T>) -> T {
        let bar = bytes_bar(what);
        let mut work = std::pin::pin!(work);
        loop {
            if let Ok(result) = tokio::time::timeout(REDRAW, &mut work).await {
                return result;
            }
            let Progress { bytes_done, bytes_total } = *self.progress.borrow();
            bar.set_length(bytes_total);
            bar.set_position(bytes_done);
        }
    }

    /// Returns the error of the primary target, which is the first.
    fn no_backup(&self) -> BackupError {
        self.targets[0].no_backup()
    }

    /// Restores the backup `wanted`, or the latest, into `path`. Leaves `spare_bytes` of the volume free. Returns `None` if
    /// there is no backup.
    async fn restore(
        &self,
        path: &Path,
        wanted: Option<BackupId>,
        spare_bytes: u64,
        stopped: &watch::Receiver<bool>,
    ) -> Result<Option<Download>, CommandError> {
        let failed = |error: RestoreError| CommandError::Restore {
            path: path.to_owned(),
            source: Box::new(error),
        };

        // Never overwrite a database, or files that are not ours.
        let (directory, contents) =
            RestoreDirectory::lock(path).map_err(|error| failed(error.into()))?;
        let directory = directory.leaving_free(spare_bytes);
        match contents {
            Contents::Empty | Contents::Interrupted(_) => {}
            Contents::Unrecognized(names) => return Err(failed(RestoreError::Unrecognized(names))),
            Contents::Database | Contents::Restored(_) => {
                return Err(CommandError::Occupied(path.to_owned()));
            }
        }

        let engine: Arc<dyn Engine> = Arc::new(open(&self.config, path, Purpose::Download).await?);
        let open_log = || {
            let intake = recovery::open_log(&self.config, self.intake.clone(), Purpose::Download);
            Ok(intake.map_err(|error| error.to_string())?.map(|intake| intake.log))
        };
        let started = Instant::now();
        let download = restore::download(
            &self.targets,
            &open_log,
            wanted,
            &directory,
            &engine,
            &self.progress,
            stopped,
        );
        let restored = self.with_bar("restoring", download).await.map_err(failed)?;
        Ok(restored.map(|restored| Download { report: describe(&restored, started), restored }))
    }

    /// Checks a copy of the latest backup in the directory `path`, deletes it, and prints the report.
    async fn rehearse(&self, path: PathBuf, json: bool) -> Result<ExitCode, CommandError> {
        // The directory is removed also after a failure.
        let rehearsal = self.restore_and_check(&path).await;
        if let Err(error) = std::fs::remove_dir_all(&path)
            && path.exists()
        {
            print_error(format_args!("cannot remove {}: {error}", path.display()));
        }
        let Rehearsal { download, intake, recount } = rehearsal?;
        let Download { mut report, restored } = download;

        report["rows"] = json!(recount.counted.rows);
        report["wrong_counters"] = json!(recount.counted.wrong.len());
        let warnings = self.warn(Some(restored.target.as_str())).await;
        if json {
            report["warnings"] = json!(warnings);
        }
        let printed = show(&report, json);

        // A replacement that would start fails the rehearsal too, if it would lack hooks.
        if intake.is_some_and(|summary| summary.lost_positions > 0) {
            return Err(CommandError::WouldLoseHooks);
        }
        check_no_fallback(&restored)?;
        Ok(if recount.is_right() { printed } else { ExitCode::from(EXIT_WRONG_COUNTERS) })
    }

    /// Restores the latest backup into `path`, boots it, and recounts it.
    async fn restore_and_check(&self, path: &Path) -> Result<Rehearsal, CommandError> {
        // A node may be running on the same disk.
        let spare_bytes = self.config.store.resume_free_bytes;
        let stop = stop_signal()?;
        let began = Instant::now();
        let download = self.restore(path, None, spare_bytes, &stop).await?;
        let mut download =
            download.ok_or_else(|| CommandError::NothingToRehearse(self.no_backup()))?;

        let booted = rehearsal::boot(&self.config, path, &stop).await;
        let intake = booted.map_err(|error| CommandError::WouldNotStart(Box::new(error)))?;
        if let Some(summary) = intake {
            download.report["intake"] = json!(summary);
        }
        // Replace the time of the download with one that includes the boot.
        download.report["recovery_ms"] = json!(began.elapsed().as_millis());

        let store = open(&self.config, path, Purpose::Maintain).await?;
        let recount = recount_offline(&store, false).await?;
        Ok(Rehearsal { download, intake, recount })
    }
}

/// Returns the facts of a restore that began at `started`.
fn describe(restored: &Restored, started: Instant) -> Value {
    let Restored { target, manifest, first_error, fallback } = restored;
    let mut report = json!({
        "target": target.as_str(),
        "id": manifest.id,
        "files": manifest.files.len(),
        "bytes": manifest.bytes(),
        "next_seq": manifest.next_seq,
        "data_age_ms": age_ms(manifest),
        "recovery_ms": started.elapsed().as_millis(),
    });
    if let (Some(fallback), Some(error)) = (fallback, first_error) {
        report["corrupt_backup_id"] = json!(fallback.latest);
        report["corruption"] = json!(error.to_string());
    }
    report
}

/// Fails if the restore had to fall back from the latest backup.
fn check_no_fallback(restored: &Restored) -> Result<(), CommandError> {
    let Some(Fallback { restored: id, latest }) = restored.fallback else { return Ok(()) };
    let Some(error) = &restored.first_error else { return Ok(()) };

    // As in disk mode, a rehearsal passes with the secondary's copy of the latest backup.
    if restored.target == TargetName::Secondary && id == latest {
        return Ok(());
    }
    Err(CommandError::WouldFallBack { id, source: Box::new(error.clone()) })
}

/// Becomes true at SIGINT or SIGTERM.
pub(super) fn stop_signal() -> io::Result<watch::Receiver<bool>> {
    StopSignals::listen().map(stop_flag)
}

/// Like [`stop_signal`], for handlers that were installed before the runtime started.
pub(super) fn stop_flag(mut signals: StopSignals) -> watch::Receiver<bool> {
    let (stop, stopped) = watch::channel(false);
    tokio::spawn(async move {
        signals.received().await;
        stop.send_replace(true);
        stop.closed().await;
    });
    stopped
}

fn age_ms(manifest: &Manifest) -> u64 {
    HostClock.now_ms().saturating_sub(manifest.created_at_ms)
}

/// A bar on standard error that is hidden unless that is a terminal, and cleared when it is dropped.
pub(super) fn bytes_bar(what: &'static str) -> ProgressBar {
    let style = ProgressStyle::with_template(
        "{msg} [{bar:30}] {bytes}/{total_bytes} {bytes_per_sec} {eta}",
    );
    let bar = ProgressBar::no_length().with_message(what).with_finish(ProgressFinish::AndClear);
    bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

pub(super) fn show(report: &Value, json: bool) -> ExitCode {
    print_result(&if json { format!("{report}\n") } else { ctl::facts(report) })
}

/// A target that cannot be listed is a failure.
pub(super) fn show_list(list: &BackupList, json: bool) -> ExitCode {
    let table = || ctl::table("backups", &json!({"backups": list.backups}));
    let printed = print_result(&if json { format!("{}\n", json!(list)) } else { table() });
    fail_on(&list.errors, printed)
}

/// A target without a valid backup is a failure.
pub(super) fn show_verification(results: &BackupVerifications, json: bool) -> ExitCode {
    let verified = Vec::from_iter(results.targets.iter().filter_map(TargetReply::verified));
    let table = || ctl::table("verified backups", &json!({"verified backups": verified}));
    let printed = print_result(&if json { format!("{}\n", json!(results)) } else { table() });
    fail_on(results.targets.iter().filter_map(TargetReply::failure), printed)
}

/// Prints each failure. Returns `otherwise` if there is none.
fn fail_on<'a>(
    failures: impl IntoIterator<Item = &'a TargetFailure>,
    otherwise: ExitCode,
) -> ExitCode {
    let mut code = otherwise;
    for TargetFailure { target, message, .. } in failures {
        print_error(ctl::cell(&format!("{}: {message}", target.as_str()).into()));
        code = ExitCode::FAILURE;
    }
    code
}
