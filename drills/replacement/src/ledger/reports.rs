//! Reads the reports of a node from its log and its status, as an operator does.

use serde_json::Value;

use super::{At, Ledger, Status};
use crate::sequence::Host;

const RESTORED: [&str; 2] = ["restored from the backup", "restored from the SECONDARY backup"];
const FELL_BACK: &str = " was corrupt, so the earlier backup";
const RESEND: &str = "resend their hooks from ";
const GAP: &str = "intake_truncated: the intake log has a gap";
const PREDECESSOR: [&str; 2] =
    ["although an earlier one has run", "after the loss or a rollback of its volume"];
const DAMAGED: [&str; 2] = ["is damaged on the disk", "cannot archive an unreadable hook"];
const REPAIRED: &str = "replaced a corrupt hook by its copy";
const COLLIDED: &str = "seq collision";
const WITHOUT_LOG: &str = "starting without the intake log";
const CAUGHT_UP: &str = "queued hooks that another process";
const LOG_FIRST: &str = "the intake log is replayed first";

impl Ledger {
    /// Enters a response to `ctl status`. Returns whether it shows no hook that is only on this host.
    pub(crate) fn showed(&mut self, host: Host, requested: At, status: &Value) -> bool {
        let Some(store) = self.volumes[host] else { return false };
        let is_protected = status["intake"].get("only_local_since_ms").is_some_and(Value::is_null);
        let report = &status["restore"];
        let lists = ["earlier", "unconfirmed"].into_iter().filter_map(|it| report[it].as_array());
        let bounds = |window: &Value| window["from_ms"].as_u64().zip(window["to_ms"].as_u64());
        let windows = lists.flatten().chain([&report["resend"]]).filter_map(bounds).collect();
        let status = Status { store, requested, is_protected, windows };
        let last = self.statuses.iter().rfind(|it| it.store == store);
        if last.is_none_or(|it| it.is_protected != is_protected || it.windows != status.windows) {
            self.note(format!("{status:?}"));
        }
        self.statuses.push(status);
        is_protected
    }

    /// Enters one line of a host's log. Its fields have the form `name=value`.
    pub fn logged(&mut self, host: Host, line: &str) {
        self.note(format!("host {host}: {line}"));
        let field = |name: &str| {
            line.split_whitespace().find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
        };
        if RESTORED.iter().any(|text| line.contains(text))
            && let Some(id) = field("id")
        {
            self.restored(host, id);
        }
        if let Some((before, _)) = line.split_once(FELL_BACK) {
            let skipped = self.backups.iter().position(|backup| before.ends_with(&backup.id));
            self.fallbacks.extend(self.volumes[host].zip(skipped));
        }
        if line.contains(REPAIRED) {
            self.repairs.extend(self.volumes[host].map(|store| (store, self.now)));
        }
        if line.contains(COLLIDED) {
            self.collisions.extend(field("id").map(|id| (id.to_owned(), self.now)));
        }
        if line.contains(WITHOUT_LOG) {
            self.update_run(host, |run, _| run.behind_until = At::NEVER);
        } else if line.contains(CAUGHT_UP) {
            self.update_run(host, |run, now| run.behind_until = run.behind_until.min(now));
        }
        if line.contains(LOG_FIRST) {
            self.update_run(host, |run, _| run.defers_archive = true);
        }
        if line.contains(GAP) {
            self.gaps.push(self.now);
        }
        if DAMAGED.iter().any(|text| line.contains(text)) {
            self.damage_reports.push(self.now);
        }
        if PREDECESSOR.iter().any(|text| line.contains(text)) {
            self.predecessors.push(self.now);
        }
        let window = line.split_once(RESEND).and_then(|(_, rest)| rest.split_once(" to "));
        self.windows.extend(window.and_then(|(from, to)| unix_ms(from).zip(unix_ms(to))));
    }
}

/// Parses the RFC 3339 time in UTC at the start of `text`, with or without milliseconds.
fn unix_ms(text: &str) -> Option<u64> {
    let mut numbers =
        text.split_once('Z')?.0.split(['-', 'T', ':', '.']).map(|it| it.parse::<u64>().ok());
    let mut next = || numbers.next().flatten();
    let (year, month, day) = (next()?, next()?, next()?);
    // Years that start in March have their leap day at the end.
    let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let days =
        year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469;
    Some((((days * 24 + next()?) * 60 + next()?) * 60 + next()?) * 1_000 + next().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_as_unix_milliseconds() {
        assert_eq!(unix_ms("2023-11-14T22:13:20Z"), Some(1_700_000_000_000));
        assert_eq!(unix_ms("2024-02-29T00:00:00.250Z"), Some(1_709_164_800_250));
    }
}
