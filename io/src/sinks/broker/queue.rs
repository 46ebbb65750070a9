//! The messages that wait for a client. Tenants take turns, and a lane has one request in flight. No I/O.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use ankusa_actors::model::sink_spec::broker::BatchLimits;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Message, Published};

pub(super) struct QueuedMessage {
    pub(super) message: Message,
    pub(super) tenant: Arc<str>,
    pub(super) lane: Option<String>,
    pub(super) queued_at: Instant,
    /// Receives the start of the message's request.
    pub(super) sent: oneshot::Sender<Instant>,
    /// Closed once the attempt has ended. The message must then not be sent, because its lane may have moved on.
    pub(super) reply: oneshot::Sender<Published>,
}

/// The messages of one request.
pub(super) struct MessageBatch {
    pub(super) entries: Vec<QueuedMessage>,
    /// The lanes that the request occupies until [`MessageQueue::release`].
    pub(super) lanes: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct QueueSize {
    pub(super) entries: usize,
    pub(super) bytes: usize,
}

impl QueueSize {
    const fn add(&mut self, entry: &QueuedMessage) {
        self.entries += 1;
        self.bytes += entry.message.size_bytes;
    }

    const fn subtract(&mut self, entry: &QueuedMessage) {
        self.entries -= 1;
        self.bytes -= entry.message.size_bytes;
    }
}

#[derive(Default)]
struct TenantQueue {
    ready: VecDeque<QueuedMessage>,
    /// Includes the entries that wait for their lanes.
    entries: usize,
}

pub(super) struct MessageQueue {
    limits: BatchLimits,
    tenants: HashMap<Arc<str>, TenantQueue>,
    /// One entry for each tenant that has ready entries.
    turns: VecDeque<Arc<str>>,
    /// The lanes that have a request in flight, with the entries that were found to wait for it.
    busy: HashMap<String, Vec<QueuedMessage>>,
    ready: QueueSize,
    total: QueueSize,
}

impl MessageQueue {
    pub(super) fn new(limits: BatchLimits) -> Self {
        Self {
            limits,
            tenants: HashMap::new(),
            turns: VecDeque::new(),
            busy: HashMap::new(),
            ready: QueueSize::default(),
            total: QueueSize::default(),
        }
    }

    pub(super) const fn total(&self) -> QueueSize {
        self.total
    }

    /// Whether the limits admit `entry`. An empty queue admits a message of any size.
    pub(super) fn admits(&self, entry: &QueuedMessage) -> bool {
        let of_tenant = self.tenants.get(&entry.tenant).map_or(0, |tenant| tenant.entries);
        let bytes = self.total.bytes.saturating_add(entry.message.size_bytes);
        self.total.entries == 0
            || (self.total.entries < self.limits.queue_max
                && of_tenant < self.limits.queue_tenant_max
                && bytes <= self.limits.queue_max_bytes)
    }

    pub(super) fn push(&mut self, entry: QueuedMessage) {
        self.total.add(&entry);
        self.tenants.entry(Arc::clone(&entry.tenant)).or_default().entries += 1;
        self.make_ready(entry, VecDeque::push_back);
    }

    fn make_ready(
        &mut self,
        entry: QueuedMessage,
        insert: fn(&mut VecDeque<QueuedMessage>, QueuedMessage),
    ) {
        let Some(tenant) = self.tenants.get_mut(&entry.tenant) else { return };
        if tenant.ready.is_empty() {
            self.turns.push_back(Arc::clone(&entry.tenant));
        }
        self.ready.add(&entry);
        insert(&mut tenant.ready, entry);
    }

    /// The entry that the next batch would consider first.
    pub(super) fn front(&self) -> Option<&QueuedMessage> {
        self.tenants.get(self.turns.front()?)?.ready.front()
    }

    pub(super) const fn fills_a_batch(&self) -> bool {
        self.ready.entries >= self.limits.max_entries || self.ready.bytes >= self.limits.max_bytes
    }

    /// Removes the next batch. It is empty if every entry was abandoned or waits for its lane.
    pub(super) fn take_batch(&mut self) -> MessageBatch {
        let mut entries = Vec::new();
        let mut lanes = Vec::new();
        let mut bytes = 0_usize;
        while entries.len() < self.limits.max_entries {
            // The first message of a batch may have any size.
            let Some(next) = self.front() else { break };
            let fits = bytes.saturating_add(next.message.size_bytes) <= self.limits.max_bytes;
            if !entries.is_empty() && !fits {
                break;
            }

            let Some(entry) = self.pop() else { break };
            if entry.reply.is_closed() {
                self.forget(&entry);
            } else if let Some(lane) = &entry.lane
                && let Some(waiting) = self.busy.get_mut(lane)
            {
                waiting.push(entry);
            } else {
                self.forget(&entry);
                bytes += entry.message.size_bytes;
                lanes.extend(entry.lane.clone());
                entries.push(entry);
            }
        }

        // The lanes become busy only now, so that one batch can have several messages of a lane.
        lanes.sort_unstable();
        lanes.dedup();
        self.busy.extend(lanes.iter().map(|lane| (lane.clone(), Vec::new())));
        MessageBatch { entries, lanes }
    }

    /// Records the end of the request that occupied `lanes`.
    pub(super) fn release(&mut self, lanes: &[String]) {
        for lane in lanes {
            // These entries are older than the ready ones, so they go to the front, and keep their order.
            for entry in self.busy.remove(lane).into_iter().flatten().rev() {
                self.make_ready(entry, VecDeque::push_front);
            }
        }
    }

    /// Removes every entry that does not wait for its lane.
    pub(super) fn drain(&mut self) -> Vec<QueuedMessage> {
        let entries: Vec<_> = std::iter::from_fn(|| self.pop()).collect();
        entries.iter().for_each(|entry| self.forget(entry));
        entries
    }

    fn pop(&mut self) -> Option<QueuedMessage> {
        let name = self.turns.pop_front()?;
        let tenant = self.tenants.get_mut(&name)?;
        let entry = tenant.ready.pop_front()?;
        if !tenant.ready.is_empty() {
            self.turns.push_back(name);
        }
        self.ready.subtract(&entry);
        Some(entry)
    }

    /// Stops counting a popped entry against the limits.
    fn forget(&mut self, entry: &QueuedMessage) {
        self.total.subtract(entry);
        let Some(tenant) = self.tenants.get_mut(&entry.tenant) else { return };
        tenant.entries -= 1;
        if tenant.entries == 0 {
            self.tenants.remove(&entry.tenant);
        }
    }
}
