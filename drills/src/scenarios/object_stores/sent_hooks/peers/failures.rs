//! The failures, each with the observations that show that it has happened.

use std::time::Instant;

use ankusa_drills_proxy::Fault;
use hyper::StatusCode;
use rustix::process::Signal;
use tokio::time::{sleep, sleep_until};

use super::super::cases::{Trouble, requests_for_both_faults};
use super::super::provider::Sent;
use super::super::{ITEM, MARGIN, OUTAGE, RESTART_DELAY};
use super::site::{Site, until};
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::timings::{End, millis};

/// CI runs the first cases. It runs most of the others with one node, in `sent_hooks`.
pub(super) const CASES: [(&str, Failure); 14] = [
    ("host-lost", Failure::HostLost),
    ("scale-down", Failure::ScaleDown),
    ("host-frozen", Failure::HostFrozen),
    ("disk-full", Failure::DiskFull),
    ("broken-config", Failure::BrokenConfig),
    ("rolling-restart", Failure::RollingRestart),
    ("one-read-only", Failure::OneReadOnly),
    ("restart", Failure::CrashesWithoutBucket),
    ("down", Failure::Bucket(Trouble::Down)),
    ("hanging", Failure::Bucket(Trouble::Hanging)),
    ("flaky", Failure::Bucket(Trouble::Flaky)),
    ("expired", Failure::Bucket(Trouble::Expired)),
    ("wrong-secret", Failure::WrongSecret),
    ("healthy", Failure::Bucket(Trouble::None)),
];

/// The smallest number of deliveries that wait on a host when it fails.
const BACKLOG: u64 = 20;

/// The exit code for an invalid configuration, after which systemd does not restart a node.
const EX_CONFIG: i32 = 78;

#[derive(Clone, Copy)]
pub(super) enum Failure {
    HostLost,
    ScaleDown,
    HostFrozen,
    DiskFull,
    BrokenConfig,
    RollingRestart,
    OneReadOnly,
    CrashesWithoutBucket,
    Bucket(Trouble),
    WrongSecret,
}

impl Failure {
    pub(super) fn needs_tiny_disks(self) -> bool {
        matches!(self, Self::DiskFull)
    }

    /// Returns whether the hook's ack promises that the hook survives this failure.
    pub(super) fn spares(self, hook: &Sent) -> bool {
        let loses_volume = matches!(self, Self::HostLost | Self::ScaleDown | Self::BrokenConfig);
        hook.end == End::Acked && (hook.is_logged || !loses_volume)
    }

    /// A failure that only an operator could end lasts until the acked hooks have been delivered.
    pub(super) async fn inject(self, site: &mut Site) -> Result<(), CannotInject> {
        let earliest_end = Instant::now() + OUTAGE;
        match self {
            Self::HostLost | Self::ScaleDown | Self::BrokenConfig => {
                site.build_backlog().await?;
                if !matches!(self, Self::HostLost) {
                    site.victim.terminate().await?;
                }
                if matches!(self, Self::BrokenConfig) {
                    site.victim.setup()?.append("no_such_section: {}")?;
                    site.victim.respawn()?;
                    site.victim.await_exit(Some(EX_CONFIG)).await?;
                }
                site.victim.remove()?;
                site.await_rescue().await
            }
            Self::HostFrozen => {
                site.build_backlog().await?;
                site.victim.node()?.signal(Signal::STOP)?;
                site.await_rescue().await?;
                site.victim.node()?.signal(Signal::CONT)?;
                site.victim.await_hook().await
            }
            Self::DiskFull => site.fill_disk().await,
            Self::RollingRestart => site.restart_each(false).await,
            Self::OneReadOnly => {
                let mut rules = Trouble::ReadOnly.rules(site.report.seed);
                for rule in rules.iter_mut().filter(|it| matches!(it.fault, Fault::Answer { .. })) {
                    rule.when.holds = format!("/{}/", site.victim.name);
                }
                site.bucket.break_by(rules);
                site.victim.await_item(ITEM).await?;
                site.other.await_item("peer_silent").await?;
                // The other node meanwhile rescues a peer that is still delivering.
                sleep(OUTAGE).await;
                Ok(())
            }
            Self::CrashesWithoutBucket => {
                site.break_bucket(Trouble::Down).await?;
                site.restart_each(true).await
            }
            Self::Bucket(trouble) => {
                site.break_bucket(trouble).await?;
                sleep_until(earliest_end.into()).await;
                site.await_handler(|hook| self.spares(hook)).await?;
                if !matches!(trouble, Trouble::Expired) {
                    site.break_bucket(Trouble::None).await?;
                }
                Ok(())
            }
            Self::WrongSecret => site.change_secret().await,
        }
    }
}

impl Site {
    /// Fails deliveries until the victim has a backlog. Those hooks keep failing until [`Self::await_rescue`].
    async fn build_backlog(&mut self) -> Result<(), CannotInject> {
        self.handler.fail(0..u64::MAX);
        until("a backlog forms", async || self.victim.backlog().await >= Some(BACKLOG)).await?;
        let last = self.provider.acked().into_keys().max().unwrap_or_default();
        self.handler.fail(0..last + 1);
        self.victim.await_protection().await
    }

    /// Requires that the other node replaces the victim, which has just stopped running.
    async fn await_rescue(&mut self) -> Result<(), CannotInject> {
        let (stopped, waiting) =
            (Instant::now(), self.unhandled(|hook| hook.is_logged).len() as u64);
        // HAProxy may have sent some of those hooks to the other node too.
        let stranded = waiting.saturating_sub(self.other.backlog().await.unwrap_or(waiting));
        self.report.count("backlog", stranded);
        if stranded == 0 {
            return Err(CannotInject("no hook needed a rescue".to_owned()));
        }
        // The handler first rejects the victim's last requests, which would otherwise pass for a rescue.
        self.other.await_hook().await?;
        self.handler.heal();
        self.other.await_item("peer_silent").await?;
        self.await_handler(|hook| hook.is_logged).await?;
        self.report.count("rescued_after_ms", millis(stopped.elapsed()));
        Ok(())
    }

    async fn fill_disk(&mut self) -> Result<(), CannotInject> {
        let disk = self.victim.disk.as_ref().ok_or("no tmpfs").or_cannot("fill the disk")?;
        let (filler, node) = (disk.fill()?, self.victim.node()?);
        let is_full = async || {
            filler.is_full() && node.ready().await.is_ok_and(|it| it.store_reason().is_some())
        };
        until("the full node is unready", is_full).await?;
        self.other.await_hook().await?;
        sleep(OUTAGE).await;
        self.await_handler(|hook| hook.end == End::Acked).await
    }

    async fn restart_each(&mut self, kills: bool) -> Result<(), CannotInject> {
        for is_victim in [true, false] {
            let host = if is_victim { &mut self.victim } else { &mut self.other };
            if kills {
                host.node()?.signal(Signal::KILL)?;
                host.await_exit(None).await?;
                sleep(RESTART_DELAY).await;
            } else {
                host.terminate().await?;
            }
            host.respawn()?;
            host.await_ready().await?;
            // The next restart would be a second failure unless HAProxy has noticed the return.
            sleep(MARGIN).await;
            self.victim.await_hook().await?;
        }
        Ok(())
    }

    async fn break_bucket(&mut self, trouble: Trouble) -> Result<(), CannotInject> {
        self.bucket.break_by(trouble.rules(self.report.seed));
        if trouble.stops_the_log() {
            self.victim.await_item(ITEM).await?;
        } else if matches!(trouble, Trouble::Flaky) {
            drop(self.bucket.take_seen());
            let (mut requests, enough) = (0, requests_for_both_faults(self.report.seed));
            let has_hit = async || {
                requests += self.bucket.take_seen().len() as u64;
                requests >= enough
            };
            until("requests are throttled and delayed", has_hit).await?;
        }
        Ok(())
    }

    /// No node may deliver these hooks, so the nodes must keep and report them.
    async fn change_secret(&mut self) -> Result<(), CannotInject> {
        self.provider.sign_with("a secret that the nodes lack");
        sleep(OUTAGE).await;
        self.victim.await_item("quarantined_hooks").await?;
        self.provider.stop().await;
        let accepted = self.provider.sent().into_iter().map(|hook| hook.status);
        let accepted = accepted.filter(|status| *status == Some(StatusCode::ACCEPTED)).count();
        let has_all = async || {
            let name = "ankusa_quarantine_entries";
            self.victim.metric(name, &[]).await + self.other.metric(name, &[]).await
                >= accepted as f64
        };
        until("the quarantine has each hook that got 202", has_all).await
    }
}
