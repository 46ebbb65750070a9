//! Copies of recently committed hooks, which spare the first encoding of a segment its reads.
//!
//! The obligations in the index decide which hooks a segment contains. A hook with an obligation is stored and never
//! changes, so its copy gives the same bytes as a read.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::model::ids::Seq;
use crate::queue::{ENTRY_BYTES, HookReceiver, MAX_COPIED_BYTES};

/// The stored value of a hook.
pub(super) type HookCopy = (Seq, Bytes);

pub(super) struct RecentHooks {
    feed: HookReceiver,
    /// Ascending.
    copies: VecDeque<HookCopy>,
    bytes: usize,
}

impl RecentHooks {
    pub(super) fn new(feed: HookReceiver) -> Self {
        Self { feed, copies: VecDeque::new(), bytes: 0 }
    }

    /// Reads every waiting message.
    pub(super) fn receive(&mut self) {
        while let Some(hooks) = self.feed.try_receive() {
            for hook in hooks.iter().filter(|hook| hook.archive) {
                self.bytes += hook.value.len() + ENTRY_BYTES;
                self.copies.push_back((hook.seq, hook.value.clone()));
            }
            while self.bytes > MAX_COPIED_BYTES
                && let Some((_, oldest)) = self.copies.pop_front()
            {
                self.bytes -= oldest.len() + ENTRY_BYTES;
            }
        }
    }

    /// Removes the copies up to `last`, and returns them in seq order.
    pub(super) fn take_through(&mut self, last: Seq) -> Vec<HookCopy> {
        self.receive();
        let count = self.copies.partition_point(|(seq, _)| *seq <= last);
        let taken: Vec<HookCopy> = self.copies.drain(..count).collect();
        self.bytes -= taken.iter().map(|(_, value)| value.len() + ENTRY_BYTES).sum::<usize>();
        taken
    }
}
