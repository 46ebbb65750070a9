//! The task that owns a broker client. It starts with the first message, and ends with the last sink that uses it.
//!
//! An attempt that times out cannot recall a message that is already on its way. Two rules keep that message from arriving
//! after a later one of its lane:
//!
//! * A message whose attempt has ended is dropped if it is still queued.
//! * A request outlives its attempts, and occupies their lanes until the broker responds. If the broker does not respond
//!   within [`PublisherSettings::patience`], or a task panics, the client is closed before the lanes are released.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ankusa_actors::model::sink_spec::broker::BatchLimits;
use ankusa_actors::ports::{BrokerEvent, panics};
use futures_util::FutureExt;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::{Instant, sleep_until, timeout};
use tracing::{debug, warn};

use super::queue::{MessageBatch, MessageQueue, QueueSize, QueuedMessage};
use super::wait::{BrokerProgress, MessageWait, deferred};
use super::{
    BrokerAdapter, BrokerClient, BrokerReporter, Message, Pace, PublishError, Published, request,
};

/// The shortest wait for a response before the connection is considered dead.
const MIN_PATIENCE: Duration = Duration::from_secs(30);

/// The number of messages that are received before requests are started.
const RECEIVE_MAX: usize = 1_024;

pub(super) struct PublisherSettings {
    /// `host:port,...`, for logs and failure reasons.
    pub(super) servers: String,
    pub(super) limits: BatchLimits,
    /// The time that the broker has for a message.
    pub(super) timeout: Duration,
    pub(super) idle_timeout: Option<Duration>,
    pub(super) reporter: BrokerReporter,
}

impl PublisherSettings {
    pub(super) const fn is_batcher(&self) -> bool {
        self.limits.max_entries > 1
    }

    fn patience(&self) -> Duration {
        MIN_PATIENCE.max(self.timeout * 2)
    }
}

/// The handle of the task.
pub(super) struct Publisher {
    adapter: Arc<dyn BrokerAdapter>,
    settings: Arc<PublisherSettings>,
    /// Unbounded, because each message belongs to an attempt, and the caller bounds those.
    mailbox: OnceLock<mpsc::UnboundedSender<QueuedMessage>>,
    progress: watch::Sender<BrokerProgress>,
}

impl Publisher {
    pub(super) fn new(adapter: Arc<dyn BrokerAdapter>, settings: PublisherSettings) -> Self {
        Self {
            adapter,
            settings: Arc::new(settings),
            mailbox: OnceLock::new(),
            progress: watch::Sender::default(),
        }
    }

    pub(super) fn settings(&self) -> &PublisherSettings {
        &self.settings
    }

    /// Publishes a message. `deadline` is the caller's, but the future may be dropped at any time.
    pub(super) async fn publish(
        &self,
        message: Message,
        tenant: &str,
        lane: Option<String>,
        deadline: Option<Instant>,
    ) -> Published {
        let mailbox = self.mailbox.get_or_init(|| {
            let (sender, receiver) = mpsc::unbounded_channel();
            tokio::spawn(PublisherTask::new(self).run(receiver));
            sender
        });

        let (reply, replied) = oneshot::channel();
        let (sent, was_sent) = oneshot::channel();
        let queued_at = Instant::now();
        // A failed send drops `reply`, which the wait reports.
        let _ = mailbox.send(QueuedMessage {
            message,
            tenant: tenant.into(),
            lane,
            queued_at,
            sent,
            reply,
        });

        let settings = &*self.settings;
        let wait = MessageWait {
            settings,
            progress: &self.progress,
            queued_at,
            sent: was_sent,
            reply: replied,
        };
        wait.until(deadline.unwrap_or(queued_at + settings.patience())).await
    }
}

/// The result of one of the publisher's own tasks. They are tasks so that a panic in a client fails only its messages.
enum TaskOutcome {
    Connected(Result<Box<dyn BrokerClient>, PublishError>),
    Sent,
    /// The broker did not respond or the request panicked, and this client was closed.
    Abandoned(Arc<dyn BrokerClient>),
    Closed,
}

struct PublisherTask {
    adapter: Arc<dyn BrokerAdapter>,
    settings: Arc<PublisherSettings>,
    progress: watch::Sender<BrokerProgress>,
    queue: MessageQueue,
    /// The content of the queue according to the metrics.
    reported: QueueSize,
    client: Option<Arc<dyn BrokerClient>>,
    tasks: JoinSet<TaskOutcome>,
    connecting: Option<Id>,
    /// The requests in flight, with the lanes that they occupy.
    requests: HashMap<Id, Vec<String>>,
    /// The time at which a task last ended.
    active_at: Instant,
}

impl PublisherTask {
    fn new(publisher: &Publisher) -> Self {
        Self {
            adapter: Arc::clone(&publisher.adapter),
            settings: Arc::clone(&publisher.settings),
            progress: publisher.progress.clone(),
            queue: MessageQueue::new(publisher.settings.limits),
            reported: QueueSize::default(),
            client: None,
            tasks: JoinSet::new(),
            connecting: None,
            requests: HashMap::new(),
            active_at: Instant::now(),
        }
    }

    async fn run(mut self, mut mailbox: mpsc::UnboundedReceiver<QueuedMessage>) {
        while panics(self.serve(&mut mailbox)).await {}
    }

    async fn serve(&mut self, mailbox: &mut mpsc::UnboundedReceiver<QueuedMessage>) {
        // An earlier call may have panicked.
        self.reset().await;

        let mut received = Vec::new();
        loop {
            let wake_at = self.advance();
            self.report_queue();

            tokio::select! {
                biased;
                Some(done) = self.tasks.join_next_with_id() => self.finish(done),
                count = mailbox.recv_many(&mut received, RECEIVE_MAX) => if count == 0 { break },
                () = async { sleep_until(wake_at.unwrap_or_else(Instant::now)).await }, if wake_at.is_some() => {}
            }

            while let Some(done) = self.tasks.try_join_next_with_id() {
                self.finish(done);
            }
            for entry in received.drain(..) {
                self.admit(entry);
            }
        }

        // Every attempt holds its sink, so none is waiting for a result.
        self.reset().await;
    }

    /// Fails every message that was received, and waits until the client is closed.
    async fn reset(&mut self) {
        self.tasks.shutdown().await;
        self.connecting = None;
        self.requests.clear();
        self.queue = MessageQueue::new(self.settings.limits);
        self.report_queue();
        self.close();
        self.tasks.join_next().await;
    }

    fn admit(&mut self, entry: QueuedMessage) {
        if self.queue.admits(&entry) {
            return self.queue.push(entry);
        }

        self.settings.reporter.emit(BrokerEvent::Refused);
        let reason = format!(
            "batch_queue_full: too many messages are waiting for {}",
            self.settings.servers
        );
        let _ = entry.reply.send(Err(deferred(&reason)));
    }

    /// Starts whatever is due, and returns the time at which more will be due without any event.
    fn advance(&mut self) -> Option<Instant> {
        if self.client.as_ref().is_some_and(|client| client.is_closed()) {
            self.close();
        }
        let Some(client) = self.client.clone() else {
            if self.connecting.is_none() && self.queue.front().is_some() {
                self.connect();
            }
            return None;
        };

        let Pace { max_inflight, paused_until } = client.pace();
        if paused_until.is_some_and(|until| Instant::now() < until) {
            // The waiting attempts must not count the pause against their timeout.
            self.progress.send_modify(|progress| progress.paused_until = paused_until);
            return paused_until;
        }

        let limits = self.settings.limits;
        while self.requests.len() < limits.max_inflight.min(max_inflight)
            && let Some(front) = self.queue.front()
        {
            let linger_until = front.queued_at + Duration::from_millis(limits.linger_ms);
            // A message that is alone is sent immediately: only a busy client waits for a batch to fill.
            if !self.requests.is_empty()
                && !self.queue.fills_a_batch()
                && Instant::now() < linger_until
            {
                return Some(linger_until);
            }
            self.send(&client);
        }

        self.close_if_idle()
    }

    /// Closes a client that has been unused for the idle timeout. Otherwise returns the time at which that will be so.
    fn close_if_idle(&mut self) -> Option<Instant> {
        if !self.requests.is_empty() {
            return None;
        }
        let idle_at = self.active_at.checked_add(self.settings.idle_timeout?)?;
        if Instant::now() < idle_at {
            return Some(idle_at);
        }
        self.close();
        None
    }

    fn connect(&mut self) {
        let adapter = Arc::clone(&self.adapter);
        let settings = Arc::clone(&self.settings);
        let task = self.tasks.spawn(async move {
            // Ends before the first attempt does, so that its failure reason names the cause.
            let limit = settings.timeout - settings.timeout / 20;
            let Ok(connected) = timeout(limit, adapter.connect()).await else {
                let ms = limit.as_millis();
                let reason = format!("cannot connect to {} within {ms} ms", settings.servers);
                return TaskOutcome::Connected(Err(PublishError::transient(reason)));
            };
            TaskOutcome::Connected(connected)
        });
        self.connecting = Some(task.id());
    }

    /// Starts a request with the next batch.
    fn send(&mut self, client: &Arc<dyn BrokerClient>) {
        let MessageBatch { entries, lanes } = self.queue.take_batch();
        if entries.is_empty() {
            return;
        }

        let client = Arc::clone(client);
        let settings = Arc::clone(&self.settings);
        let progress = self.progress.clone();
        let now = Instant::now();
        let task = self.tasks.spawn(async move {
            let request = request::send(&*client, &settings, entries, now, &progress);
            let request = AssertUnwindSafe(request).catch_unwind();
            if matches!(timeout(settings.patience(), request).await, Ok(Ok(_))) {
                return TaskOutcome::Sent;
            }
            // The client may still send these messages. Close it before this task ends and so releases their lanes.
            let _ = timeout(settings.timeout, client.close()).await;
            TaskOutcome::Abandoned(client)
        });
        self.requests.insert(task.id(), lanes);
    }

    fn finish(&mut self, done: Result<(Id, TaskOutcome), JoinError>) {
        self.active_at = Instant::now();
        let id = match &done {
            Ok((id, _)) => *id,
            Err(error) => error.id(),
        };
        let was_connecting = self.connecting.take_if(|connecting| *connecting == id).is_some();
        if let Some(lanes) = self.requests.remove(&id) {
            self.queue.release(&lanes);
        }

        let sink = self.settings.reporter.sink;
        let servers = &self.settings.servers;
        match done.map(|(_, done)| done) {
            Ok(TaskOutcome::Connected(Ok(client))) => {
                debug!(sink, %servers, "opened a broker client");
                // The messages that have waited for the connection get the whole timeout.
                let now = self.active_at;
                self.progress.send_modify(|progress| progress.responded(now, now));
                self.client = Some(client.into());
                self.report_clients(1);
            }
            Ok(TaskOutcome::Connected(Err(error))) => self.fail_queued(&error),
            Ok(TaskOutcome::Abandoned(client)) => {
                // Several requests can abandon one client, and it may have a successor by now.
                if self.client.take_if(|current| Arc::ptr_eq(current, &client)).is_some() {
                    warn!(sink, %servers, "the broker does not respond, or its client panicked; replacing the connection");
                    self.report_clients(-1);
                }
            }
            Ok(TaskOutcome::Sent | TaskOutcome::Closed) => {}
            Err(_panic) if was_connecting => {
                self.fail_queued(&PublishError::transient("the client panicked while connecting"))
            }
            // The state of the client is unknown.
            Err(_panic) => self.close(),
        }
    }

    fn fail_queued(&mut self, error: &PublishError) {
        for entry in self.queue.drain() {
            let _ = entry.reply.send(Err(error.clone()));
        }
    }

    fn close(&mut self) {
        let Some(client) = self.client.take() else { return };
        debug!(sink = self.settings.reporter.sink, servers = %self.settings.servers, "closing a broker client");
        self.report_clients(-1);
        let limit = self.settings.timeout;
        self.tasks.spawn(async move {
            let _ = timeout(limit, client.close()).await;
            TaskOutcome::Closed
        });
    }

    fn report_clients(&self, change: i64) {
        self.settings
            .reporter
            .emit(BrokerEvent::Clients { change, is_batcher: self.settings.is_batcher() });
    }

    fn report_queue(&mut self) {
        let now = self.queue.total();
        let before = std::mem::replace(&mut self.reported, now);
        if now != before {
            let change = |now: usize, before: usize| {
                (now as u64).cast_signed() - (before as u64).cast_signed()
            };
            let entries = change(now.entries, before.entries);
            let bytes = change(now.bytes, before.bytes);
            self.settings.reporter.emit(BrokerEvent::Queued { entries, bytes });
        }
    }
}
