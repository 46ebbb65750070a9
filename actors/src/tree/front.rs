//! The subtree `front`: the children that accept requests.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{Front, Tree};
use crate::direct::{Direct, DirectArgs};
use crate::edge::keys::{KeyFetcher, KeysArgs};
use crate::health::monitor::{Monitor, MonitorArgs};
use crate::peers::{OutlineReader, Peers, PeersArgs, STOP_WAIT, StatusExchange};
use crate::queue::batcher::{Batcher, BatcherArgs};
use crate::supervision::{
    Backoff, ChildSpec, Exhausted, Intensity, Shutdown, Slot, Strategy, SupervisorArgs,
};
use crate::tallies::missing_hooks::keeper::{MissingHooksKeeper, MissingHooksKeeperArgs};

/// The ingest listener has drained by then, so no client waits for a publish that is still in flight.
const STOP_DIRECT: Shutdown = Shutdown::Stop(Duration::from_secs(1));

/// No handler of the key fetcher waits, and its requests in progress are abandoned.
const STOP_KEYS: Shutdown = Shutdown::Stop(Duration::from_secs(1));

/// No handler of this actor waits, and its inbox outlives it.
const STOP_MISSING_HOOKS: Shutdown = Shutdown::Stop(Duration::from_secs(1));

/// The time limit for the monitor to finish a reading, and to write the tallies.
const STOP_MONITOR: Shutdown = Shutdown::Stop(Duration::from_secs(5));

/// The time limit for a batcher to hand over its buffered hooks.
const DRAIN_BATCHER: Duration = Duration::from_secs(5);

impl Tree {
    /// Independent of `core`, so that the listeners can return 503 while it is down.
    pub(super) fn front(&self) -> SupervisorArgs {
        let Front { before, after } = (self.front)(&self.handles());
        let mut children = Vec::new();
        children.extend(self.direct());
        children.push(self.missing_hooks());
        children.extend(self.monitor());
        children.extend(self.peers());
        children.extend(before);
        children.extend(self.key_fetcher());
        children.extend((0..self.addresses.batchers.len()).map(|index| self.batcher(index)));
        children.extend(after);
        self.supervisor(
            "front",
            Strategy::OneForOne,
            Intensity { restarts: 10, within: Duration::from_secs(10) },
            Exhausted::RetryLater(Backoff::default()),
            children,
        )
    }

    pub(super) fn direct(&self) -> Option<ChildSpec> {
        let Self { ports, addresses, .. } = self;
        let handle = addresses.direct.as_ref()?;
        let erases = addresses.erases.clone();
        let args = DirectArgs {
            clock: Arc::clone(&ports.clock),
            events: Arc::clone(&ports.events),
            store: addresses.store.clone(),
            sources: addresses.sources.table().clone(),
            is_erasing: Arc::new(move |tenant| matches!(erases.erasing(tenant), Ok(Some(_)))),
            check_in: addresses.check_in.clone(),
            handle: handle.clone(),
        };
        Some(ChildSpec::new("direct", STOP_DIRECT, handle.slot(), move || (Direct, args.clone())))
    }

    fn missing_hooks(&self) -> ChildSpec {
        let tallies = self.addresses.sources.table().tallies();
        let args = MissingHooksKeeperArgs {
            clock: Arc::clone(&self.ports.clock),
            tallies: tallies.clone(),
        };
        ChildSpec::new(
            "missing_hooks",
            STOP_MISSING_HOOKS,
            &tallies.missing_hooks.slot,
            move || (MissingHooksKeeper, args.clone()),
        )
    }

    fn monitor(&self) -> Option<ChildSpec> {
        if !self.options.health.is_monitored || !self.is_serving() {
            return None;
        }
        let args = MonitorArgs {
            reader: self.health_reader(),
            memory: self.addresses.monitor_memory.clone(),
            ingest: Arc::clone(&self.addresses.ingest),
            stopping: self.addresses.stopping.clone(),
            engine: Arc::clone(&self.ports.engine),
        };
        let make = move || (Monitor, args.clone());
        Some(ChildSpec::new("health", STOP_MONITOR, &Slot::default(), make))
    }

    fn peers(&self) -> Option<ChildSpec> {
        let Self { ports, settings, options, addresses, .. } = self;
        if !self.is_serving() {
            return None;
        }
        let setup = options.fleet.clone()?;
        let exchange = StatusExchange {
            health: self.health_reader(),
            contents: Arc::new(self.admin()),
            clock: Arc::clone(&ports.clock),
            store: addresses.store.clone(),
            backup: addresses.backup.clone(),
            intake: addresses.ledger.intake().cloned(),
            backups: options.backup.clone()?,
            started: Instant::now(),
        };
        let outlines = OutlineReader {
            sources: addresses.sources.table().clone(),
            store: addresses.store.clone(),
            cpu: Arc::clone(&ports.cpu),
            keys: exchange.backups.settings.signing_keys.clone(),
        };
        let args = PeersArgs {
            exchange,
            outlines,
            setup,
            late_after: options.health.late_after,
            is_edge: settings.roles.edge,
            archives: settings.roles.storage,
            clock: Arc::clone(&ports.clock),
            entropy: Arc::clone(&ports.entropy),
            store: addresses.store.clone(),
            archive: addresses.archive.clone(),
            tallies: addresses.sources.table().tallies().clone(),
            handle: addresses.fleet.clone(),
            stopping: addresses.stopping.clone(),
        };

        // The last segment and the last status each have their own limit.
        let stop = Shutdown::Stop(2 * STOP_WAIT + Duration::from_secs(1));
        Some(ChildSpec::new("peers", stop, &addresses.fleet.slot, move || (Peers, args.clone())))
    }

    fn key_fetcher(&self) -> Option<ChildSpec> {
        if !self.settings.roles.edge {
            return None;
        }
        let args = KeysArgs {
            client: self.options.key_client.clone()?,
            events: Arc::clone(&self.ports.events),
            sources: self.addresses.sources.table().clone(),
            store: self.addresses.store.clone(),
            handle: self.addresses.keys.clone(),
        };
        let slot = self.addresses.keys.slot();
        Some(ChildSpec::new("key_fetcher", STOP_KEYS, slot, move || (KeyFetcher, args.clone())))
    }

    fn batcher(&self, index: usize) -> ChildSpec {
        let handle = &self.addresses.batchers[index];
        let dispatch = self.addresses.dispatch.clone();
        let args = BatcherArgs {
            config: self.settings.batcher.clone(),
            version: self.settings.value_version,
            handle: handle.clone(),
            linger_until: Arc::new(move |now| {
                dispatch.snapshot().linger.map_or(now, |linger| linger.until(now))
            }),
            writer: self.addresses.writer.clone(),
        };
        let id = format!("batcher-{}", index + 1);
        ChildSpec::new(&id, Shutdown::Drain(DRAIN_BATCHER), handle.slot(), move || {
            (Batcher, args.clone())
        })
    }
}
