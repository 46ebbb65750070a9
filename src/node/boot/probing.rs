//! Probes the object stores whose conditional writes must be verified: at boot, and in the background until they pass.
//!
//! Only the first boot of a store waits for the probe. It fails if an object store misbehaves, because it may restore from
//! there. Later boots probe in the background, so a bucket that is down does not delay them.
//!
//! A running node exits only if an object store ignores conditional writes, which loses data. Any other wrong response may be
//! temporary, and an exit would lose the hooks of providers that never retry. It becomes an item of the attention list
//! instead. An object store that is unreachable or rejects the probe is only logged, because its users report their failures.
//!
//! * **Owns:** nothing that must survive. After a restart it probes the same stores again.
//! * **Talks to:** the object stores, and the health monitor.
//! * **Supervised by:** `front`, one_for_one.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::monitor::ReportChannels;
use ankusa_actors::ports::{BlobAdvice, BlobError, Entropy};
use ankusa_actors::presence::MustNotRun;
use ankusa_actors::supervision::{ChildSpec, Crash, Shutdown, Slot, told_to_crash};
use futures_util::future::join_all;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{error, info, warn};

use crate::blob::advice::what_to_do;
use crate::blob::probe::{Check, Verdict, multipart_warning, probe, probe_key};
use crate::host::HostEntropy;
use crate::node::BootError;
use crate::node::stores::{DistinctStore, if_unconditional};

/// Timeout for one probe at boot.
const BOOT_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for one background probe.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(60);

/// Initial and maximum delay before a retry. The delay doubles each time.
const FIRST_WAIT: Duration = Duration::from_secs(5);
const LONGEST_WAIT: Duration = Duration::from_secs(300);

/// A probe can be interrupted, so a stop does not wait for a slow bucket.
const STOP: Shutdown = Shutdown::Stop(Duration::from_millis(200));

/// The reason that the node must not run, if any.
pub(in crate::node) type UnsafeReason = Option<MustNotRun>;

/// Probes the stores concurrently if this is the first boot, and returns the actor for those without a verdict.
///
/// # Errors
/// One of the stores is unsafe to use.
pub(super) async fn at_boot(
    stores: &[DistinctStore],
    is_first_boot: bool,
    found: &Arc<watch::Sender<UnsafeReason>>,
) -> Result<Prober, BootError> {
    let entropy: Arc<dyn Entropy> = Arc::new(HostEntropy);
    let mut stores: Vec<_> = stores.iter().filter(|store| store.probes).cloned().collect();
    if is_first_boot {
        stores = probe_now(&stores, &entropy).await?;
    }
    Ok(Prober { stores, entropy, found: Arc::clone(found), is_first_boot })
}

/// Probes the stores concurrently, and returns those without a verdict.
async fn probe_now(
    stores: &[DistinctStore],
    entropy: &Arc<dyn Entropy>,
) -> Result<Vec<DistinctStore>, BootError> {
    let verdicts =
        join_all(stores.iter().map(|store| probe_store(store, entropy, BOOT_TIMEOUT))).await;

    let mut unknown = Vec::new();
    for (store, verdict) in stores.iter().zip(&verdicts) {
        match report(store, verdict) {
            StoreSafety::Safe => {}
            StoreSafety::Unsafe(why) => return Err(BootError::MustNotRun(why)),
            StoreSafety::Unknown => unknown.push(store.clone()),
        }
    }
    Ok(unknown)
}

/// Describes a wrong response that a later probe may not get.
fn temporary_fault(verdict: &Verdict) -> Option<String> {
    let Verdict::Unsafe { check, why } = verdict else { return None };
    (!verdict.overwrites()).then(|| format!("{}: {why}", check.as_str()))
}

/// Probes the remaining stores in the background, until each has passed.
#[derive(Clone)]
pub(in crate::node) struct Prober {
    stores: Vec<DistinctStore>,
    entropy: Arc<dyn Entropy>,
    found: Arc<watch::Sender<UnsafeReason>>,
    is_first_boot: bool,
}

pub(in crate::node) enum ProberMsg {
    /// Probe the store with this index. It has waited this long since its last probe.
    Probe { index: usize, waited: Duration },
    /// Panic, for a drill.
    Crash,
}

impl Crash for ProberMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

impl Prober {
    pub(in crate::node) fn child(&self, reports: &ReportChannels) -> ChildSpec {
        let (prober, reports) = (self.clone(), reports.clone());
        let make = move || (prober.clone(), reports.clone());
        ChildSpec::new("store_prober", STOP, &Slot::default(), make)
    }
}

impl Actor for Prober {
    type Msg = ProberMsg;
    type State = ReportChannels;
    type Arguments = ReportChannels;

    async fn pre_start(
        &self,
        myself: ActorRef<ProberMsg>,
        reports: ReportChannels,
    ) -> Result<ReportChannels, ActorProcessingErr> {
        // A first boot has just probed these stores.
        let wait = if self.is_first_boot { FIRST_WAIT } else { Duration::ZERO };
        for index in 0..self.stores.len() {
            myself.send_after(wait, move || ProberMsg::Probe { index, waited: wait });
        }
        Ok(reports)
    }

    async fn handle(
        &self,
        myself: ActorRef<ProberMsg>,
        message: ProberMsg,
        reports: &mut ReportChannels,
    ) -> Result<(), ActorProcessingErr> {
        let ProberMsg::Probe { index, waited } = message else { told_to_crash() };
        let Some(store) = self.stores.get(index) else { return Ok(()) };

        let verdict = probe_store(store, &self.entropy, BACKGROUND_TIMEOUT).await;
        let fault = temporary_fault(&verdict);

        // A probe that could not read disproves nothing. One that only could not delete does, as under a policy against deletes.
        if !matches!(verdict, Verdict::Unknown { check, .. } if check != Check::Delete) {
            reports.note_object_store_fault(&store.names, fault.clone());
        }

        let safety = if let Some(fault) = fault {
            let DistinctStore { names, shown, .. } = store;
            error!("the object store for {names} ({shown}) failed a check: {fault}; retrying");
            StoreSafety::Unknown
        } else {
            report(store, &verdict)
        };
        match safety {
            StoreSafety::Safe => {}
            StoreSafety::Unsafe(why) => drop(self.found.send_replace(Some(why.into()))),
            StoreSafety::Unknown => {
                let wait = (waited * 2).clamp(FIRST_WAIT, LONGEST_WAIT);
                myself.send_after(wait, move || ProberMsg::Probe { index, waited: wait });
            }
        }
        Ok(())
    }
}

async fn probe_store(
    store: &DistinctStore,
    entropy: &Arc<dyn Entropy>,
    timeout: Duration,
) -> Verdict {
    let deadline = Instant::now() + timeout;
    let key = match probe_key(&store.prefix, entropy.as_ref()) {
        Ok(key) => key,
        Err(why) => {
            let error = BlobError::Misconfigured(format!("storage.key_prefix: {why}"));
            return Verdict::Unknown { check: Check::Create, error };
        }
    };
    let verdict = probe(store.store.as_ref(), &key, deadline).await.verdict();

    // The conditions of a multipart upload do not change the verdict.
    if verdict == Verdict::Safe {
        let probed = store.store.probe_multipart_create(&key, Some(deadline)).await;
        if let Some(warning) = multipart_warning(&probed) {
            warn!(store = store.shown, "{warning}");
        }
    }
    verdict
}

enum StoreSafety {
    Safe,
    Unsafe(String),
    Unknown,
}

/// Logs a verdict, except an unsafe one, whose text it returns.
fn report(store: &DistinctStore, verdict: &Verdict) -> StoreSafety {
    let DistinctStore { names, shown, .. } = store;
    let fallback = if_unconditional(verdict, &store.fallback_advice);

    match verdict {
        Verdict::Safe => {
            info!("the object store for {names} ({shown}) passed all checks");
            StoreSafety::Safe
        }
        Verdict::Unsafe { check, why } => {
            let check = check.as_str();
            StoreSafety::Unsafe(format!(
                "the object store for {names} ({shown}) must not be used: {check}: {why}{fallback}"
            ))
        }
        Verdict::Unknown { check, error } => {
            let check = check.as_str();
            let advice = what_to_do(error);
            let text = format!(
                "the object store for {names} ({shown}) could not be checked: {check}: {error}; {advice}{fallback}"
            );
            match error.advice() {
                BlobAdvice::Operator => error!("{text}"),
                BlobAdvice::Answer | BlobAdvice::Retry { .. } | BlobAdvice::Distrust => {
                    warn!("{text}")
                }
            }
            StoreSafety::Unknown
        }
    }
}
