//! Reports a stop that leaves hooks that no backup has: in the log, in systemd's status, and through `ctl stop --wait`.
//!
//! The node has exited by the time that the command reports, so the facts are in two files next to the control socket.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::drain::Leftovers;
use tokio::time::timeout;
use tracing::error;

use super::systemd;

/// The longest that the count of the undelivered hooks delays a stop.
const COUNT_TIMEOUT: Duration = Duration::from_secs(1);

/// The file with the error of the final backup.
pub(crate) fn final_backup_error_file(socket: &Path) -> PathBuf {
    socket.with_added_extension("backup-failed")
}

/// The file with the [message](only_local_message) about the hooks that are only on the volume.
pub(crate) fn only_local_file(socket: &Path) -> PathBuf {
    socket.with_added_extension("hooks-left")
}

/// The report of one stop.
pub(super) struct StopReport<'a> {
    admin: &'a Admin,
    socket: &'a Path,
    /// The undelivered hooks when the stop began. `None` if they are too many or unreadable.
    undelivered: Option<u64>,
}

impl<'a> StopReport<'a> {
    /// Records a failure in advance, because a stop that is killed or times out records nothing.
    pub(super) async fn begin(admin: &'a Admin, socket: &'a Path) -> Self {
        let mut report = Self { admin, socket, undelivered: None };
        if admin.backup.settings().is_none() {
            report.record(None);
            return report;
        }

        let leftovers = timeout(COUNT_TIMEOUT, Leftovers::of(admin)).await;
        report.undelivered = leftovers.ok().and_then(Result::ok).map(|left| left.undelivered());
        report.record(Some("the node exited before it"));
        report
    }

    /// Records the result of the final backup.
    pub(super) fn finish(self) {
        let backup = &self.admin.backup;
        let corruption = backup.is_damaged().then(|| "it contains a corrupt file".to_owned());
        let backup_error = corruption.or(backup.status().last_error().map(str::to_owned));

        if let Some(message) = self.record(backup_error.as_deref()) {
            error!("{message}");
            systemd::report_status(&message);
        }
    }

    /// Writes or removes both files. Returns the message, if hooks are only on the volume.
    fn record(&self, backup_error: Option<&str>) -> Option<String> {
        // In dual mode, the intake log has the hooks that a backup lacks, unless they were accepted without it.
        let intake = self.admin.ledger.intake();
        let is_logged = intake.is_some_and(|intake| intake.only_local_since_ms().is_none());
        let may_have_hooks = self.undelivered != Some(0);
        let is_only_local = backup_error.is_some() && !is_logged && may_have_hooks;
        let message = is_only_local.then(|| only_local_message(self.undelivered));

        write_or_remove(&final_backup_error_file(self.socket), backup_error);
        write_or_remove(&only_local_file(self.socket), message.as_deref());
        message
    }
}

fn only_local_message(undelivered: Option<u64>) -> String {
    let count = undelivered.map(|hooks| format!(" (undelivered: {hooks})")).unwrap_or_default();
    format!(
        "acknowledged hooks may be only on this volume{count}. Do not replace or delete it: start the node on it again, or run \
         `ankusa drain` until that exits 0"
    )
}

fn write_or_remove(file: &Path, text: Option<&str>) {
    // A failure is ignored: the log has the text too.
    let _ = match text {
        Some(text) => std::fs::write(file, text),
        None => std::fs::remove_file(file),
    };
}
