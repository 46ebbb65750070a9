//! `ankusa blob-check`: tests each configured object store, without a running node.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::ports::{BlobError, Cpu, MultipartConditions};
use tokio::time::Instant;

use super::handover::Handover;
use super::{ConfigFile, print, print_error, run_to_completion};
use crate::blob::advice::what_to_do;
use crate::blob::probe::{Finding, Report, Verdict, multipart_warning, probe, probe_key};
use crate::config::{Config, Needs};
use crate::host::{self, HostCpu, NoEvents};
use crate::node::stores::{self, Distinct};
use crate::telemetry;

/// Time limit for all checks of one store. The store's own deadlines may be shorter.
const CHECK_TIMEOUT: Duration = Duration::from_secs(300);

pub(super) fn run(file: &ConfigFile) -> ExitCode {
    let config = match file.load_for(Needs::ObjectStores) {
        Ok(config) => config,
        Err(code) => return code,
    };
    telemetry::logs::start(&config.log);
    let _handover = Handover::of_object_stores(&config).also_on_signal();
    match run_to_completion(check(&config)) {
        Ok(Ok(true)) => ExitCode::SUCCESS,
        Ok(Ok(false)) => ExitCode::FAILURE,
        Ok(Err(why)) => {
            print_error(why);
            ExitCode::FAILURE
        }
        Err(error) => {
            print_error(error);
            ExitCode::FAILURE
        }
    }
}

/// Probes each distinct store and returns whether all are safe.
async fn check(config: &Config) -> Result<bool, String> {
    let world = host::world(Arc::new(NoEvents));
    let entropy = Arc::clone(&world.entropy);
    let mut all_safe = true;
    let opened = stores::open(config, &world)?;
    for Distinct { names, shown, prefix, store, .. } in opened.distinct {
        // A closed standard output is not a failure of the store.
        let _ = print(&format!("{names}: {shown}\n"));
        let key = probe_key(&prefix, entropy.as_ref())
            .map_err(|why| format!("storage.key_prefix: {why}"))?;
        let deadline = Instant::now() + CHECK_TIMEOUT;
        let report = probe(store.as_ref(), &key, deadline).await;
        let is_safe = report.verdict() == Verdict::Safe;
        let multipart = if is_safe {
            store.probe_multipart_create(&key, Some(deadline)).await
        } else {
            Ok(MultipartConditions::NotUsed)
        };
        let _ = print(&lines(&report, &multipart));
        all_safe &= is_safe;
    }
    // A store that has failed may deny everything.
    if config.backup.enabled && all_safe {
        let cpu: Arc<dyn Cpu> =
            Arc::new(HostCpu { main: tokio::runtime::Handle::current(), dispatch: None });
        for target in opened.backup.targets(&cpu) {
            for missing in target.missing_permissions(true).await {
                let _ = print(&format!("WARNING: {missing}\n"));
            }
        }
    }
    Ok(all_safe)
}

/// Formats the report, one line per check.
fn lines(report: &Report, multipart: &Result<MultipartConditions, BlobError>) -> String {
    let line = |name: &str, result: &str| format!("  {name:<12}  {result}\n");
    let checks = report.0.iter().map(|(check, finding)| match finding {
        Finding::Kept => line(check.as_str(), "ok"),
        Finding::Broken(why) => line(check.as_str(), &format!("BROKEN: {why}")),
        Finding::Failed(error) => {
            line(check.as_str(), &format!("failed: {error}; {}", what_to_do(error)))
        }
    });
    let multipart = match multipart_warning(multipart) {
        Some(warning) => Some(line("multipart", &format!("WARNING: {warning}"))),
        None => (*multipart == Ok(MultipartConditions::Enforced)).then(|| line("multipart", "ok")),
    };
    let verdict = match report.verdict() {
        Verdict::Safe => "safe",
        Verdict::Unsafe { .. } => "UNSAFE: a node must not use it",
        Verdict::Unknown { .. } => "unknown: the check could not be completed",
    };
    checks.chain(multipart).chain([line("", verdict)]).collect()
}
