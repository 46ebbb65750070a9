//! The actor that changes the missing hooks. It does no I/O, so nothing that it waits for can hide a refusal.
//!
//! * **Owns:** the [table](MissingHooksTable). It publishes the table, which therefore survives its restart.
//! * **Talks to:** the monitor, which it wakes. Requests, the monitor, the Replayer and operators [send it messages](super::handle).
//! * **Supervised by:** `front`, one_for_one. It starts before the monitor, which takes its last changes at a stop.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ractor::{Actor, ActorProcessingErr, ActorRef};

use super::handle::{HookIdentity, PERMITS, TableMsg};
use super::{FailedRequest, MissingHooksHandle, MissingHooksTable, Origin};
use crate::ports::Clock;
use crate::supervision::{Crash, told_to_crash};
use crate::tallies::Tallies;
use crate::tallies::ready_peer::ReadyPeerEvidence;

pub(crate) enum KeeperMsg {
    /// The inbox has messages.
    Wake,
    /// Panic, for a drill.
    Crash,
}

impl Crash for KeeperMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct MissingHooksKeeperArgs {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) tallies: Tallies,
}

pub(crate) struct MissingHooksKeeper;

impl Actor for MissingHooksKeeper {
    type Msg = KeeperMsg;
    type State = MissingHooksKeeperArgs;
    type Arguments = MissingHooksKeeperArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<KeeperMsg>,
        args: MissingHooksKeeperArgs,
    ) -> Result<MissingHooksKeeperArgs, ActorProcessingErr> {
        args.tallies.missing_hooks.slot.publish(myself.clone());
        myself.cast(KeeperMsg::Wake)?;
        Ok(args)
    }

    async fn handle(
        &self,
        _myself: ActorRef<KeeperMsg>,
        message: KeeperMsg,
        args: &mut MissingHooksKeeperArgs,
    ) -> Result<(), ActorProcessingErr> {
        let KeeperMsg::Wake = message else { told_to_crash() };
        let handle = &args.tallies.missing_hooks;
        handle.doorbell.answered();

        // An overload can end in a kill, after which the node must not look healthy.
        let entries_before = handle.table.borrow().entries_of_providers();
        handle.apply_inbox(args.clock.now_ms());
        if handle.table.borrow().entries_of_providers() > entries_before {
            args.tallies.save_now.notify_one();
        }
        Ok(())
    }
}

impl MissingHooksHandle {
    /// Applies the next messages, and publishes their effect.
    pub(crate) fn apply_inbox(&self, now_ms: u64) {
        let (messages, permits): (Vec<_>, Vec<_>) = self.inbox.take(PERMITS).into_iter().unzip();
        self.table.send_modify(|table| {
            for (origin, limit) in Origin::ALL.into_iter().zip(&self.failures) {
                if let count @ 1.. = limit.unrecorded.swap(0, Ordering::Relaxed) {
                    table.add_unrecorded(origin, count, now_ms);
                }
            }
            messages.into_iter().for_each(|message| table.apply(message));

            let unsettled = table.unsettled_sources();
            if !unsettled.iter().eq(self.unsettled.load().iter()) {
                self.unsettled.store(Arc::new(unsettled.into_iter().map(str::to_owned).collect()));
            }
        });
        drop(permits);

        if !self.inbox.is_empty() {
            self.doorbell.ring();
        }
    }
}

impl MissingHooksTable {
    fn apply(&mut self, message: TableMsg) {
        match message {
            TableMsg::Add { hook, path, request, is_source_known } => {
                let HookIdentity { source_id, tenant, event_id } = &hook;
                let request = FailedRequest { tenant, event_id: event_id.as_deref(), ..request };
                if is_source_known {
                    self.add(source_id, &path, request);
                } else {
                    self.add_unknown(source_id, &path, request);
                }
            }
            TableMsg::Accept(hook) => {
                self.accept(&hook.source_id, &hook.tenant, hook.event_id.as_deref())
            }
            TableMsg::AcceptTest(hook) => {
                self.accept_test(&hook.source_id, &hook.tenant, hook.event_id.as_deref())
            }
            TableMsg::Settle(hook) => {
                _ = self.settle(&hook.source_id, &hook.tenant, hook.event_id.as_deref())
            }
            TableMsg::Retract(hook) => {
                self.retract(&hook.source_id, &hook.tenant, hook.event_id.as_deref())
            }
            TableMsg::RetractChallenge { source_id, since_ms } => {
                self.retract_challenge(&source_id, since_ms)
            }
            TableMsg::Dismiss { key, through_serial } => self.dismiss(key, through_serial),
            TableMsg::Remove { source_id } => self.remove(&source_id),
            TableMsg::Erase(erased) => self.erase(&erased),
            TableMsg::CheckReadyPeers { has_peers, evidence, ready } => {
                self.check_ready_peers(has_peers, &ReadyPeerEvidence { ready: &ready, ..evidence });
            }
            TableMsg::Load(rows) => self.load_once(&rows),
            TableMsg::Adopt { key, tenant, old, now_ms } => self.adopt(key, &tenant, &old, now_ms),
            TableMsg::TakeChanges { reply, .. } if reply.is_closed() => {}
            TableMsg::TakeChanges { is_final, reply } => {
                _ = reply.send(self.take_changes(is_final).into_iter().collect())
            }
            TableMsg::Ping(reply) => _ = reply.send(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tallies::missing_hooks::{KeptHook, RequestFailure};

    fn refuse(handle: &MissingHooksHandle, origin: Origin, event_id: &str) {
        let failure = RequestFailure::Refused;
        let request = FailedRequest {
            failure,
            origin,
            tenant: "t",
            event_id: Some(event_id),
            reason: "overload",
            at_ms: 1,
            bytes: None,
        };
        handle.add("shop", "", request);
    }

    fn missing(handle: &MissingHooksHandle, origin: Origin) -> u64 {
        while !handle.inbox.is_empty() {
            handle.apply_inbox(2);
        }
        handle
            .all()
            .iter()
            .filter(|(key, _)| key.origin == origin)
            .map(|(_, hooks)| hooks.total().count)
            .sum()
    }

    #[test]
    fn a_retry_ends_a_refusal_also_before_the_actor_has_seen_that() {
        for is_seen in [false, true] {
            let handle = MissingHooksHandle::default();
            let accept = || {
                handle
                    .accept(KeptHook { source_id: "shop", tenant: "t", event_id: Some("a") }, false)
            };
            refuse(&handle, Origin::Provider, "a");
            if is_seen {
                assert_eq!(missing(&handle, Origin::Provider), 1);
            }
            accept();
            assert_eq!(missing(&handle, Origin::Provider), 0);

            accept();
            assert!(handle.inbox.is_empty(), "a source with nothing missing sends no message");
        }
    }

    #[test]
    fn a_flood_of_strangers_is_counted_and_does_not_crowd_out_a_provider() {
        let handle = MissingHooksHandle::default();
        (0..PERMITS + 10).for_each(|id| refuse(&handle, Origin::Stranger, &id.to_string()));
        refuse(&handle, Origin::Provider, "real");
        assert_eq!(handle.inbox.len(), PERMITS + 1);

        assert_eq!(missing(&handle, Origin::Stranger), PERMITS as u64 + 10);
        assert_eq!(missing(&handle, Origin::Provider), 1);
    }
}
