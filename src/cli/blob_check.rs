//! `ankusa blob-check`: tests each configured object store, without a running node.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::archive::sibling_prefixes;
use ankusa_actors::model::fleet::STATUS_KEY;
use ankusa_actors::ports::{Blob, BlobError, BlobKey, BlobListing, Cpu, MultipartConditions};
use futures_util::future::join_all;
use tokio::time::Instant;

use super::{ConfigFile, print, print_error, run_to_completion};
use crate::blob::advice::what_to_do;
use crate::blob::probe::{Finding, Report, Verdict, multipart_warning, probe, probe_key};
use crate::config::{Config, Needs};
use crate::host::{self, HostCpu, NoEvents};
use crate::node::stores::{self, Distinct};
use crate::telemetry;

/// Time limit for all checks of one store. The store's own deadlines may be shorter.
const CHECK_TIMEOUT: Duration = Duration::from_secs(300);

/// The test of overlapping creates. A body fits a socket's buffer, so an early rejection is not lost.
const OVERLAP_ROUNDS: usize = 5;
const OVERLAP_CREATES: u8 = 4;
const OVERLAP_BYTES: usize = 60_000;
const OVERLAP_TIMEOUT: Duration = Duration::from_secs(30);

const NOT_ATOMIC: &str = "WARNING: several overlapping creates of one key succeeded, so two running nodes with one key_prefix can \
                          overwrite each other's hooks; stop a node before its replacement starts, or upgrade the server";

/// The parts of a peer's prefix that a node reads.
const READ_OF_PEERS: [&str; 6] =
    [STATUS_KEY, "backup/", "intake/", "lineage/", "erased/", "archive/"];

pub(super) fn run(file: &ConfigFile) -> ExitCode {
    let config = match file.load_for(Needs::ObjectStores) {
        Ok(config) => config,
        Err(code) => return code,
    };
    telemetry::logs::start(&config.log);
    for problem in super::check_config::file_access::of_backups(&config) {
        print_error(format_args!("warning: {problem}"));
    }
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
    for Distinct { names, shown, prefix, store, fallback_advice, .. } in opened.distinct {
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
        let overlap = if is_safe { Some(overlap(store.as_ref(), &key).await) } else { None };
        let _ = print(&lines(&report, &multipart, overlap));
        if let Some(advice) =
            stores::if_unconditional(&report.verdict(), &fallback_advice).strip_prefix(". ")
        {
            let _ = print(&format!("{advice}\n"));
        }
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
    if config.has_peers && all_safe {
        let found = read_peers(&opened.stores.backup, &config.storage.key_prefix).await;
        all_safe = found.is_ok();
        let result = match found {
            Ok(peers) if peers.is_empty() => {
                "none yet, so reading them is untested; repeat this check once another node runs"
                    .to_owned()
            }
            Ok(peers) => format!("can read {}", peers.join(", ")),
            Err(why) => {
                format!("FAILED: cannot {why}; see docs/reference/credentials.md#permissions")
            }
        };
        let _ = print(&format!("peers: {result}\n"));
    }
    Ok(all_safe)
}

/// Returns the sibling prefixes that have a status, or the request that failed. It reads objects that exist, because the
/// response for a missing object does not show the permission.
async fn read_peers(store: &Arc<dyn Blob>, own: &str) -> Result<Vec<String>, String> {
    let (siblings, mut peers) = (sibling_prefixes(store, own).await, Vec::new());
    for sibling in siblings.map_err(|error| format!("list the parent of {own}: {error}"))? {
        for part in READ_OF_PEERS {
            let query =
                BlobListing { prefix: format!("{sibling}{part}"), ..BlobListing::default() };
            let page = store.list_page(&query, None).await;
            let page = page.map_err(|error| format!("list {}: {error}", query.prefix))?;
            let first = page.entries.into_iter().find(|entry| entry.bytes > 0);
            match first.and_then(|entry| BlobKey::new(entry.key).ok()) {
                None if part == STATUS_KEY => break,
                None => {}
                Some(key) => match store.get_range(&key, 0, 1, None).await {
                    // The peer may have deleted the object since the listing.
                    Ok(_) | Err(BlobError::NotFound) => {}
                    Err(error) => return Err(format!("read {key}: {error}")),
                },
            }
            peers.extend((part == STATUS_KEY).then(|| sibling.clone()));
        }
    }
    Ok(peers)
}

/// Creates keys that start with `key` from several requests concurrently, and returns the result as text. A race can be missed,
/// and one node does not depend on the result, so it is not part of the verdict.
async fn overlap(store: &dyn Blob, key: &BlobKey) -> String {
    let untested = |why: String| format!("WARNING: overlapping creates could not be tested: {why}");
    for round in 0..OVERLAP_ROUNDS {
        let key = match BlobKey::new(format!("{key}-{round}")) {
            Ok(key) => key,
            Err(why) => return untested(why.to_string()),
        };
        let deadline = || Some(Instant::now() + OVERLAP_TIMEOUT);
        let create = |byte| store.put_if_absent(&key, vec![byte; OVERLAP_BYTES].into(), deadline());
        let mut results = join_all((0..OVERLAP_CREATES).map(create)).await;
        let _ = store.delete(&key, deadline()).await;
        results.retain(|result| *result != Err(BlobError::AlreadyExists));
        if results.iter().flatten().count() > 1 {
            return NOT_ATOMIC.to_owned();
        } else if results != [Ok(())] {
            let error = results.into_iter().find_map(Result::err);
            return untested(error.unwrap_or(BlobError::AlreadyExists).to_string());
        }
    }
    "ok".to_owned()
}

/// Formats the report, one line per check.
fn lines(
    report: &Report,
    multipart: &Result<MultipartConditions, BlobError>,
    overlap: Option<String>,
) -> String {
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
    let overlap = overlap.map(|result| line("overlap", &result));
    checks.chain(multipart).chain(overlap).chain([line("", verdict)]).collect()
}
