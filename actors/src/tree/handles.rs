//! Builds the [`Handles`], whose parts the children of `front` get.

use std::sync::Arc;

use tokio::time::Instant;

use super::Tree;
use crate::admin::Admin;
use crate::handles::Handles;
use crate::health::{HealthReader, ReadyReader};
use crate::model::audit::Caller;

impl Tree {
    pub(crate) fn handles(&self) -> Handles {
        Handles {
            ingest: Arc::clone(&self.addresses.ingest),
            receiver: self.addresses.receiver(),
            health: self.health_reader(),
            reports: self.addresses.reports.clone(),
            admin: self.admin(),
            stopping: self.addresses.stopping.clone(),
        }
    }

    pub(super) fn ready_reader(&self) -> ReadyReader {
        let Self { addresses, settings, .. } = self;
        ReadyReader {
            instance: settings.instance.to_string(),
            has_store: addresses.roles.has_store(),
            stopping: addresses.stopping.clone(),
            board: addresses.board.clone(),
            store: addresses.store.clone(),
            readiness: addresses.readiness.clone(),
            writer: addresses.writer.clone(),
            intake: addresses.ledger.intake().cloned(),
            direct: addresses.direct.clone(),
            dispatch: addresses.dispatch.clone(),
            dlq: addresses.dlq.clone(),
            backup: addresses.backup.clone(),
        }
    }

    pub(super) fn health_reader(&self) -> HealthReader {
        let Self { addresses, options, .. } = self;
        HealthReader {
            ready: self.ready_reader(),
            settings: options.health.clone(),
            roles: addresses.roles.clone(),
            fleet_id: options.fleet_id().unwrap_or_default().into(),
            clock: Arc::clone(&addresses.clock),
            cpu: Arc::clone(&addresses.cpu),
            board: addresses.board.clone(),
            lifetimes: addresses.lifetimes.subscribe(),
            memory: addresses.monitor_memory.subscribe(),
            reports: addresses.reports.clone(),
            store: addresses.store.clone(),
            ledger: addresses.ledger.clone(),
            mark: addresses.mark.clone(),
            audit: addresses.audit.clone(),
            lifecycle: addresses.lifecycle.clone(),
            scrub: addresses.scrub.clone(),
            erases: addresses.erases.clone(),
            sources: addresses.sources.clone(),
            keys: addresses.keys.clone(),
            quarantine: addresses.quarantine.clone(),
            catch_up: addresses.catch_up.status.subscribe(),
            direct: addresses.direct.clone(),
            dispatch: addresses.dispatch.clone(),
            backlogs: addresses.backlogs.clone(),
            replays: addresses.replays.clone(),
            check_in: addresses.check_in.clone(),
            archive: addresses.archive.clone(),
            backup: addresses.backup.clone(),
            restore_obstacles: addresses.restore_obstacles.subscribe(),
            fleet: addresses.fleet.clone(),
        }
    }

    pub(super) fn admin(&self) -> Admin {
        let Self { addresses, settings, .. } = self;
        let admin = Admin {
            settings: Arc::new(settings.clone()),
            roles: addresses.roles.clone(),
            started: Instant::now(),
            clock: Arc::clone(&addresses.clock),
            steady: Arc::clone(&addresses.steady),
            cpu: Arc::clone(&addresses.cpu),
            entropy: Arc::clone(&addresses.entropy),
            stopping: addresses.stopping.clone(),
            board: addresses.board.clone(),
            health: Arc::new(self.health_reader()),
            store: addresses.store.clone(),
            audit: addresses.audit.clone(),
            ledger: addresses.ledger.clone(),
            mark: addresses.mark.clone(),
            writer: addresses.writer.clone(),
            batchers: Arc::clone(&addresses.batchers),
            committer: addresses.replay_committer(settings),
            ingest: Arc::clone(&addresses.ingest),
            sources: addresses.sources.clone(),
            routes: addresses.routes.clone(),
            limits: addresses.limits.clone(),
            quarantine: addresses.quarantine.clone(),
            catch_up: addresses.catch_up.clone(),
            direct: addresses.direct.clone(),
            dispatch: addresses.dispatch.clone(),
            backlogs: addresses.backlogs.clone(),
            dlq: addresses.dlq.clone(),
            replays: addresses.replays.clone(),
            check_in: addresses.check_in.clone(),
            lifecycle: addresses.lifecycle.clone(),
            archive: addresses.archive.clone(),
            backup: addresses.backup.clone(),
            fleet: addresses.fleet.clone(),
            erases: addresses.erases.clone(),
            scrub: addresses.scrub.clone(),
            recount: addresses.recount.clone(),
            lifetimes: addresses.lifetimes.clone(),
            history_oldest_ms: addresses.history_oldest_ms.subscribe(),
        };
        admin.on_behalf_of(Caller::system())
    }
}
