//! `ctl status` and `ctl tree`.

use tokio::time::Instant;

use super::Admin;
use super::VERSION;
use crate::api::node::{SupervisionTree, TreeChild};
use crate::api::status::{
    DirectReport, DispatchReport, LastStoreFailure, LostWritesReport, NodeStatus, StatusCounters,
    StoreOpening, StoreReport, WalCut,
};
use crate::archive::Archive;
use crate::model::counters::Field;
use crate::model::units::millis;
use crate::ports::StoreCut;
use crate::store::{RECOUNT_ROWS_MAX, Recount};

impl Admin {
    pub fn status(&self) -> NodeStatus {
        let opened = self.store.notes();
        // Read this before the next seq, which must not appear to be at or below it.
        let synced = self.mark.get();
        let queue = self.status_counters();
        let moving = self.archive.archive().map(Archive::move_status);

        NodeStatus {
            instance: self.settings.instance.clone(),
            version: VERSION,
            roles: self.roles.to_vec(),
            uptime_ms: millis(self.started.elapsed()),
            draining: *self.stopping.borrow(),
            store: self.store_status(),
            opened: StoreOpening {
                closed_cleanly: opened.closed_cleanly,
                recount: describe_recount(opened.recount),
                cut: opened.cut.map(describe_cut),
            },
            scrub: self.scrub(),
            next_seq: self.next_seq().ok().map(|seq| seq.0),
            synced_through: synced.0,
            unsynced_groups: self.ledger.open_groups(),
            fencing: self.ledger.is_failed(),
            buffered_hooks: self.batchers.iter().map(|batcher| batcher.admission().records()).sum(),
            queue,
            dispatch: self.settings.roles.dispatch.then(|| self.dispatch_status()),
            backup: self.backup_summary(),
            claims: self.claims(),
            lifecycle: self.lifecycle(),
            restore: self.restore_report(),
            new_store: self.new_store(),
            intake: self.intake_report(),
            skipped_deliveries: self.skipped_deliveries(),
            archive_move: moving.and_then(|moving| Some(moving.ok()??.report())),
            archive_trimmed: self.archive_trim(),
            direct: self.direct.as_ref().map(|direct| DirectReport {
                inflight: direct.inflight(),
                inflight_bytes: direct.inflight_bytes(),
            }),
        }
    }

    fn status_counters(&self) -> StatusCounters {
        let counts = self.counters_together(Field::ALL).ok();
        let count = |field: Field| counts.map(|counts| counts[field.index()]);
        StatusCounters {
            pending: count(Field::Pending),
            scheduled: count(Field::Scheduled),
            inflight: count(Field::Inflight),
            dead: count(Field::Dead),
            bytes: count(Field::Bytes),
            archive_pending: count(Field::ArchivePending),
            dedupe: count(Field::Dedupe),
            dead_bytes: count(Field::DeadBytes),
            lanes: count(Field::Lanes),
            lanes_blocked: count(Field::LanesBlocked),
            lane_members: count(Field::LaneMembers),
        }
    }

    fn dispatch_status(&self) -> DispatchReport {
        let shown = self.dispatch.snapshot();
        let busy_delay = shown.linger.map(|linger| linger.longest(Instant::now()));
        DispatchReport {
            running: shown.running,
            claimed: shown.claimed,
            breakers_open: shown.breakers_open,
            backlogs_resting: shown.resting,
            busy_delay_ms: millis(busy_delay.unwrap_or_default()),
        }
    }

    pub fn tree(&self) -> SupervisionTree {
        let children = self.board.report().into_iter().map(|child| TreeChild {
            id: child.id.to_string(),
            parent: child.parent.to_string(),
            strategy: (!child.strategy.is_empty()).then(|| child.strategy.to_owned()),
            state: child.state.as_str().to_owned(),
            for_ms: millis(child.since.elapsed()),
            restarts: child.restarts,
            downs: child.downs,
            last_failure: child.last_failure,
        });
        SupervisionTree {
            instance: self.settings.instance.clone(),
            children: children.collect(),
            store: self.store_status(),
        }
    }

    fn store_status(&self) -> StoreReport {
        let state = self.store.state();
        let lost = self.store.lost_writes();
        let now = Instant::now();
        let ago_ms = |at: Instant| millis(now.duration_since(at));
        StoreReport {
            open: state.open,
            generation: state.generation,
            accepting: state.takes_hooks(),
            failing: state.failing.map(|class| class.as_str().to_owned()),
            writer_blocked: self.writer.blocked().map(|class| class.as_str().to_owned()),
            closed_for_ms: state.since.filter(|_| !state.open).map(ago_ms),
            next_attempt_in_ms: state.next_attempt.map(|at| millis(at.duration_since(now))),
            last_failure: state.last_failure.map(|failure| LastStoreFailure {
                class: failure.class.as_str().to_owned(),
                op: failure.op.to_owned(),
                ago_ms: ago_ms(failure.at),
            }),
            free_bytes: state.room.map(|room| room.free_bytes),
            wal_bytes: state.room.map(|room| room.wal_bytes),
            reserve_bytes: state.room.map(|room| room.reserve_bytes),
            reserve_wanted_bytes: state.limits.reserve_bytes,
            min_free_bytes: state.limits.min_free_bytes,
            resume_free_bytes: state.limits.resume_free_bytes,
            lost_writes: lost
                .last_at
                .map(|at| LostWritesReport { count: lost.count, ago_ms: ago_ms(at) }),
        }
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

fn describe_cut(StoreCut { file, at_byte, bytes, records, why, kept_in }: StoreCut) -> WalCut {
    WalCut { file, at_byte, bytes, records, why, kept_in: kept_in.display().to_string() }
}
