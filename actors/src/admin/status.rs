//! `ctl status` and `ctl tree`.

use serde_json::{Map, Value, json};
use tokio::time::Instant;

use super::Admin;
use super::VERSION;
use crate::api::ApiError;
use crate::archive::Archive;
use crate::model::counters::Field;
use crate::model::failure::FailureClass;
use crate::model::units::millis;
use crate::ports::StoreCut;
use crate::store::{RECOUNT_ROWS_MAX, Recount};

/// The counters that `status` shows.
const SHOWN: [Field; 11] = [
    Field::Pending,
    Field::Scheduled,
    Field::Inflight,
    Field::Dead,
    Field::Bytes,
    Field::ArchivePending,
    Field::Dedupe,
    Field::DeadBytes,
    Field::Lanes,
    Field::LanesBlocked,
    Field::LaneMembers,
];

impl Admin {
    /// Roles, seqs, queue counters, sync mark, uptime. Parts that need the store are null while it is closed.
    pub fn status(&self) -> Value {
        let opened = self.store.notes();
        // Read this before the next seq, which must not appear to be at or below it.
        let synced = self.mark.get();
        let counters = self.shown_counters();

        let mut status = self.with_intake(json!({
            "instance": self.settings.instance,
            "version": VERSION,
            "roles": self.roles,
            "uptime_ms": millis(self.started.elapsed()),
            "draining": *self.stopping.borrow(),
            "store": self.store_status(),
            "opened": {
                "closed_cleanly": opened.closed_cleanly,
                "recount": describe_recount(opened.recount),
                "cut": opened.cut.map(|cut| describe_cut(&cut)),
            },
            "scrub": self.scrub(),
            "next_seq": self.next_seq().ok().map(|seq| seq.0),
            "synced_through": synced.0,
            "unsynced_groups": self.ledger.open_groups(),
            "fencing": self.ledger.is_failed(),
            "buffered_hooks": self.batchers.iter().map(|batcher| batcher.admission().records()).sum::<usize>(),
            "queue": counters,
            "dispatch": self.settings.roles.dispatch.then(|| self.dispatch_status()),
            "backup": self.backup_summary(),
            "claims": self.claims(),
            "lifecycle": self.lifecycle(),
            "restore": self.restore_report(),
            "new_store": self.new_store(),
        }));
        if let Some(skipped) = self.skipped_deliveries() {
            status["skipped_deliveries"] = skipped.into();
        }
        if let Some(Ok(Some(moving))) = self.archive.archive().map(Archive::move_status) {
            status["archive_move"] = moving.report();
        }
        if let Some(trimmed) = self.archive_trim() {
            status["archive_trimmed"] = trimmed;
        }
        if let Some(direct) = &self.direct {
            status["direct"] =
                json!({"inflight": direct.inflight(), "inflight_bytes": direct.inflight_bytes()});
        }
        status
    }

    /// The counters of [`SHOWN`] by name. Each is null if the store cannot be read.
    fn shown_counters(&self) -> Map<String, Value> {
        let counts = match self.counters_together(SHOWN) {
            Ok(counts) => counts.map(Some),
            Err(_) => [None; SHOWN.len()],
        };
        let fields = SHOWN.into_iter().zip(counts);
        fields.map(|(field, count)| (field.as_str().to_owned(), json!(count))).collect()
    }

    /// The report of the store's last restore. `None` if it was never restored and its intake log has no gap, or while it is
    /// closed.
    pub fn restore_report(&self) -> Option<Value> {
        crate::restore::report(&self.store).ok().flatten()
    }

    /// The work in flight, the open circuit breakers, and the delay that dispatch adds to acks.
    fn dispatch_status(&self) -> Value {
        let shown = self.dispatch.snapshot();
        let busy_delay = shown.linger.map(|linger| linger.longest(Instant::now()));
        json!({
            "running": shown.running,
            "claimed": shown.claimed,
            "breakers_open": shown.breakers_open,
            "backlogs_resting": shown.resting,
            "busy_delay_ms": millis(busy_delay.unwrap_or_default()),
        })
    }

    /// The progress and findings of the scrub.
    pub fn scrub(&self) -> Value {
        let scrub = self.scrub.snapshot();
        let findings = scrub.findings.iter().map(|found| {
            json!({"family": found.family.name(), "file": found.file, "detail": found.detail})
        });
        let last = scrub.last.map(|last| {
            json!({
                "took_ms": millis(last.took),
                "rows": last.rows,
                "bytes": last.bytes,
                "findings": last.findings,
            })
        });
        json!({
            "reading": scrub.reading.map(crate::model::cf::Cf::name),
            "rows": scrub.rows,
            "bytes": scrub.bytes,
            "disk_bytes": scrub.disk_bytes,
            "findings": findings.collect::<Vec<_>>(),
            "last": last,
        })
    }

    /// Starts a round of the scrub, unless one is in progress.
    ///
    /// # Errors
    /// `scrub_disabled` if `store.scrub_bytes_per_s` is 0.
    pub fn begin_scrub(&self) -> Result<(), ApiError> {
        if self.settings.store.scrub_bytes_per_s == 0 {
            return Err(ApiError::ScrubDisabled {
                message: "store.scrub_bytes_per_s is 0".to_owned(),
            });
        }
        self.scrub.begin();
        Ok(())
    }

    /// The supervision tree, supervisors before their children.
    pub fn tree(&self) -> Value {
        let children = self.board.report().into_iter().map(|child| {
            json!({
                "id": &*child.id,
                "parent": &*child.parent,
                "strategy": Some(child.strategy).filter(|strategy| !strategy.is_empty()),
                "state": child.state.as_str(),
                "for_ms": millis(child.since.elapsed()),
                "restarts": child.restarts,
                "downs": child.downs,
                "last_failure": child.last_failure,
            })
        });
        json!({
            "instance": self.settings.instance,
            "children": children.collect::<Vec<_>>(),
            "store": self.store_status(),
        })
    }

    /// The state of the store: its last failure, next reopen attempt and free space. Unknown values are null.
    fn store_status(&self) -> Value {
        let state = self.store.state();
        let room = state.room;
        let limits = state.limits;
        let now = Instant::now();
        let closed_since = if state.open { None } else { state.since };
        let mut status = json!({
            "open": state.open,
            "generation": state.generation,
            "accepting": state.takes_hooks(),
            "failing": state.failing.map(FailureClass::as_str),
            "writer_blocked": self.writer.blocked().map(FailureClass::as_str),
            "closed_for_ms": closed_since.map(|since| millis(now.duration_since(since))),
            "next_attempt_in_ms": state.next_attempt.map(|at| millis(at.duration_since(now))),
            "last_failure": state.last_failure.map(|failure| json!({
                "class": failure.class.as_str(),
                "op": failure.op,
                "ago_ms": millis(now.duration_since(failure.at)),
            })),
            "free_bytes": room.map(|room| room.free_bytes),
            "wal_bytes": room.map(|room| room.wal_bytes),
            "reserve_bytes": room.map(|room| room.reserve_bytes),
            "reserve_wanted_bytes": limits.reserve_bytes,
            "min_free_bytes": limits.min_free_bytes,
            "resume_free_bytes": limits.resume_free_bytes,
        });

        let lost = self.store.lost_writes();
        if let Some(at) = lost.last_at {
            status["lost_writes"] =
                json!({"count": lost.count, "ago_ms": millis(now.duration_since(at))});
        }
        status
    }
}

fn describe_recount(recount: Recount) -> String {
    match recount {
        Recount::NotNeeded => "not needed".to_owned(),
        Recount::Right { rows } => format!("right, {rows} rows"),
        Recount::Repaired { rows, counters } => format!("{counters} repaired, {rows} rows"),
        Recount::Skipped => format!("skipped, more than {RECOUNT_ROWS_MAX} rows"),
    }
}

fn describe_cut(cut: &StoreCut) -> Value {
    json!({
        "file": cut.file,
        "at_byte": cut.at_byte,
        "bytes": cut.bytes,
        "records": cut.records,
        "why": cut.why,
        "kept_in": cut.kept_in,
    })
}
