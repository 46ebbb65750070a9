//! Messages to systemd, for a unit with `Type=notify`. Without `NOTIFY_SOCKET`, nothing is sent or checked.

use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::node::Liveness;
use sd_notify::NotifyState;
use tracing::warn;

/// The interval of readiness checks until the node is first ready.
const WHILE_STARTING: Duration = Duration::from_millis(250);

/// The interval afterwards, unless the watchdog needs a shorter one.
const WHILE_RUNNING: Duration = Duration::from_secs(5);

pub(super) fn starting() {
    notify(&[NotifyState::Status("starting: restoring or opening the store")]);
}

/// Also disarms the watchdog: systemd applies its stop timeout instead.
pub(super) fn stopping() {
    notify(&[NotifyState::Stopping, NotifyState::Status("stopping")]);
}

/// Reports the node's state, and never returns.
///
/// A watchdog ping needs a response from the root supervisor and from the readiness check. The check's result does not
/// matter: a restart would not fix a full disk, and would interrupt the deliveries that free it.
pub(super) async fn report(tree: Liveness, admin: Admin) {
    let watchdog = sd_notify::watchdog_enabled();
    let interval = watchdog.map_or(WHILE_RUNNING, |timeout| WHILE_RUNNING.min(timeout / 3));
    let mut was_ready = false;
    while std::env::var_os("NOTIFY_SOCKET").is_some() && tree.responds().await {
        let (is_ready, details) = admin.ready().await;
        let status = match details.get("reasons") {
            _ if is_ready => "ready".to_owned(),
            Some(reasons) => format!("not ready: {reasons}"),
            None => "not ready".to_owned(),
        };
        let mut states = vec![NotifyState::Status(&status)];
        states.extend((is_ready && !was_ready).then_some(NotifyState::Ready));
        states.extend(watchdog.map(|_| NotifyState::Watchdog));
        was_ready |= notify(&states) && is_ready;
        let is_starting = !was_ready && !is_ready;
        tokio::time::sleep(if is_starting { interval.min(WHILE_STARTING) } else { interval }).await;
    }
    std::future::pending().await
}

/// Returns whether the message was sent.
fn notify(states: &[NotifyState<'_>]) -> bool {
    sd_notify::notify(states).inspect_err(|error| warn!(%error, "cannot notify systemd")).is_ok()
}
