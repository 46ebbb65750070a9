//! The notifier: reads the health, and sends the messages and the heartbeat, and checks the public URL. Each request runs in a task of its own.
//!
//! * **Owns:** the record of the reported entries, the row `m:public_url`, and the failures of URLs that the health shows.
//! * **Talks to:** the URLs, the health monitor, and everything that a reading of the health does.
//! * **Supervised by:** `front`, one_for_one, so that it works while the core is down. It is the last child, so it sees no node
//!   that is still starting.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::entries::{DueMessage, EntryTracker, ListReading};
use super::message::MessageContext;
use super::periods::Periods;
use super::public_url::{CheckResult, PublicUrlChecker};
use super::recipient::{LISTED_FROM_FAILURES, Recipient};
use super::record::{RecordFile, RecordWriter};
use super::setup::{NotifyFailure, NotifySetup, request};
use crate::health::HealthReader;
use crate::health::{Health, Probe, Severity};
use crate::monitor::{NotifierReport, ReportChannels};
use crate::supervision::{ChildSpec, Crash, Shutdown, Slot, Tasks, told_to_crash};

/// The record is always current, so a stop has nothing to finish.
const STOP: Shutdown = Shutdown::Stop(Duration::from_secs(1));

/// The longest wait for the first reading. It is short, so that a node in a crash loop reports that.
const FIRST_READING: Duration = Duration::from_secs(2);

const HEARTBEAT_KEY: &str = "health.heartbeat_url";

#[derive(Clone)]
pub struct NotifierArgs {
    pub health: HealthReader,
    pub reports: ReportChannels,
    pub stopping: watch::Receiver<bool>,
    /// A reload publishes a new value.
    pub setup: watch::Receiver<NotifySetup>,
    pub file: Arc<dyn RecordFile>,
}

impl NotifierArgs {
    pub fn child(self) -> ChildSpec {
        ChildSpec::new("notifier", STOP, &Slot::default(), move || (Notifier, self.clone()))
    }
}

enum NotifierMsg {
    Tick,
    /// A message's request has ended.
    Sent {
        fingerprint: String,
        due: Box<DueMessage>,
        result: Result<(), NotifyFailure>,
    },
    HeartbeatSent(Result<(), NotifyFailure>),
    UrlChecked(CheckResult),
    /// Panic, for a drill.
    Crash,
}

impl Crash for NotifierMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

struct HeartbeatState {
    due_at: Instant,
    is_sending: bool,
    failures_in_a_row: u32,
    last_error: String,
}

struct NotifierState {
    myself: ActorRef<NotifierMsg>,
    health: HealthReader,
    reports: ReportChannels,
    stopping: watch::Receiver<bool>,
    updates: watch::Receiver<NotifySetup>,
    setup: NotifySetup,
    periods: Periods,
    tracker: EntryTracker,
    writer: RecordWriter,
    /// The stored record has been read. Until then nothing is written, which would replace it.
    has_loaded: bool,
    /// By fingerprint.
    recipients: BTreeMap<String, Recipient>,
    heartbeat: HeartbeatState,
    public_url: PublicUrlChecker,
    tasks: Tasks,
}

struct Notifier;

impl Actor for Notifier {
    type Msg = NotifierMsg;
    type State = NotifierState;
    type Arguments = NotifierArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<NotifierMsg>,
        args: NotifierArgs,
    ) -> Result<NotifierState, ActorProcessingErr> {
        let NotifierArgs { health, reports, stopping, setup: mut updates, file } = args;
        let setup = updates.borrow_and_update().clone();

        let mut state = NotifierState {
            periods: Periods::new(health.settings.late_after),
            tasks: Tasks::of(&myself),
            myself,
            health,
            reports,
            stopping,
            updates,
            setup,
            tracker: EntryTracker::default(),
            writer: RecordWriter::new(file),
            has_loaded: false,
            recipients: BTreeMap::new(),
            public_url: PublicUrlChecker::new(),
            heartbeat: HeartbeatState {
                due_at: Instant::now(),
                is_sending: false,
                failures_in_a_row: 0,
                last_error: String::new(),
            },
        };
        state.schedule_tick(FIRST_READING.min(state.periods.read_every));
        Ok(state)
    }

    async fn handle(
        &self,
        _myself: ActorRef<NotifierMsg>,
        message: NotifierMsg,
        state: &mut NotifierState,
    ) -> Result<(), ActorProcessingErr> {
        state.adopt_reload();
        match message {
            NotifierMsg::Tick => {
                state.check_public_url().await;
                state.tick().await;
                state.schedule_tick(state.periods.read_every);
            }
            NotifierMsg::Sent { fingerprint, due, result } => {
                state.sent(&fingerprint, &due, result)
            }
            NotifierMsg::HeartbeatSent(result) => state.heartbeat_sent(result),
            NotifierMsg::UrlChecked(check) => state.url_checked(check).await,
            NotifierMsg::Crash => told_to_crash(),
        }

        state.send_messages().await;
        state.publish_failures();
        Ok(())
    }
}

impl NotifierState {
    fn schedule_tick(&mut self, wait: Duration) {
        let myself = self.myself.clone();
        self.tasks.spawn("tick", async move {
            sleep(wait).await;
            let _ = myself.cast(NotifierMsg::Tick);
        });
    }

    /// Takes over a new setup. A URL that stays keeps its state.
    fn adopt_reload(&mut self) {
        if !self.updates.has_changed().unwrap_or(false) {
            return;
        }
        self.setup = self.updates.borrow_and_update().clone();

        let targets = &self.setup.targets;
        self.recipients
            .retain(|known, _| targets.iter().any(|target| target.fingerprint == *known));
        if targets.is_empty() {
            // Without readings the entries would go stale, and a later URL would get their ends.
            self.tracker = EntryTracker::default();
        }

        self.heartbeat.due_at = Instant::now();
        self.heartbeat.failures_in_a_row = 0;
    }

    async fn check_public_url(&mut self) {
        let reader = &self.health;
        let Some(url) = self.setup.public_url.as_ref().filter(|_| reader.roles.has("edge")) else {
            return;
        };
        self.public_url.save(reader).await;
        let Some(check) = self.public_url.start(url, reader) else { return };

        let myself = self.myself.clone();
        self.tasks.spawn("public URL", async move {
            let _ = myself.cast(NotifierMsg::UrlChecked(check.await));
        });
    }

    async fn url_checked(&mut self, check: CheckResult) {
        // A load balancer leaves out a node that is stopping.
        let reader = &self.health;
        if *self.stopping.borrow() {
            return;
        }
        self.public_url.note_hooks(reader, &check);
        self.public_url.finish(check, reader.clock.now_ms(), &self.periods);
        self.public_url.save(reader).await;
    }

    async fn tick(&mut self) {
        let has_targets = !self.setup.targets.is_empty();
        let is_heartbeat_due = self.setup.heartbeat.is_some()
            && !self.heartbeat.is_sending
            && Instant::now() >= self.heartbeat.due_at;
        if !has_targets && !is_heartbeat_due {
            return;
        }

        if has_targets
            && !self.has_loaded
            && let Some(record) = self.writer.load().await
        {
            self.tracker.inherit(record);
            self.has_loaded = true;
        }

        // A heartbeat stands for `status --check`, which also tries a write.
        let started = Instant::now();
        let probe = if is_heartbeat_due { Probe::Write } else { Probe::Skip };
        let health = self.health.read(probe).await;

        // A node that was asked to stop is not ready, which is no news to its operator.
        if *self.stopping.borrow() {
            return;
        }

        if is_heartbeat_due {
            self.heartbeat.due_at = started + self.periods.heartbeat_every;
            if self.passes_check(&health) {
                self.send_heartbeat();
            }
        }

        if has_targets {
            self.observe(&health);
        }
    }

    fn observe(&mut self, health: &Health) {
        let reading = ListReading {
            listed: health.findings.without_responses().incidents(|_| true),
            states: health.findings.dependency_states(),
            dismissed_ms: health.dismissed_entries(),
            is_complete: health.unknown.is_empty(),
        };
        let context = MessageContext {
            node: &self.setup.node,
            now_ms: health.now_ms,
            periods: &self.periods,
        };
        self.tracker.observe(reading, &context);
    }

    /// Whether `ankusa ctl status --check` would pass: every check has run, and neither this node nor a peer has a critical entry.
    fn passes_check(&self, health: &Health) -> bool {
        let of_fleet = self.health.fleet_report(health, |_| true).unwrap_or_default().incidents;
        let own = health.findings.open.iter().map(|finding| finding.severity);
        let mut severities = own.chain(of_fleet.iter().map(|incident| incident.severity));
        health.unknown.is_empty() && severities.all(|severity| severity != Severity::Critical)
    }

    fn send_heartbeat(&mut self) {
        let Some(endpoint) = self.setup.heartbeat.clone() else { return };
        let myself = self.myself.clone();
        self.heartbeat.is_sending = true;
        self.tasks.spawn("heartbeat", async move {
            let result = request(&*endpoint, Bytes::new()).await;
            let _ = myself.cast(NotifierMsg::HeartbeatSent(result));
        });
    }

    fn heartbeat_sent(&mut self, result: Result<(), NotifyFailure>) {
        let heartbeat = &mut self.heartbeat;
        heartbeat.is_sending = false;
        let Err(failure) = result else {
            heartbeat.failures_in_a_row = 0;
            return;
        };

        if heartbeat.failures_in_a_row == 0 {
            warn!(key = HEARTBEAT_KEY, error = %failure.reason, "cannot send the heartbeat");
        }
        heartbeat.failures_in_a_row = heartbeat.failures_in_a_row.saturating_add(1);
        heartbeat.last_error = failure.reason;
    }

    /// Stores the record, and then starts the next request of each URL that lacks a message.
    async fn send_messages(&mut self) {
        self.tracker.address(&self.setup.targets);
        if self.has_loaded {
            self.writer.save(&self.tracker.record).await;
        }

        let now_ms = self.health.clock.now_ms();
        let context = MessageContext { node: &self.setup.node, now_ms, periods: &self.periods };
        for target in &self.setup.targets {
            let fingerprint = target.fingerprint.clone();
            let recipient =
                self.recipients.entry(fingerprint.clone()).or_insert_with(Recipient::new);
            recipient.failures.retain(|key, _| self.tracker.concerns(&fingerprint, key));
            let due = self.tracker.due(target, &context);
            let Some(due) = recipient.choose(due, &self.periods) else { continue };

            recipient.is_sending = true;
            let endpoint = Arc::clone(&target.endpoint);
            let myself = self.myself.clone();
            self.tasks.spawn("message", async move {
                let result = request(&*endpoint, due.message.encode()).await;
                let _ = myself.cast(NotifierMsg::Sent { fingerprint, due: Box::new(due), result });
            });
        }
    }

    fn sent(&mut self, fingerprint: &str, due: &DueMessage, result: Result<(), NotifyFailure>) {
        // A reload may have removed the URL.
        let Some(recipient) = self.recipients.get_mut(fingerprint) else { return };
        let targets = &self.setup.targets;
        let Some(index) = targets.iter().position(|target| target.fingerprint == fingerprint)
        else {
            return;
        };
        let key = target_key(index);

        recipient.is_sending = false;
        match result {
            Ok(()) => {
                info!(%key, event = ?due.message.event, id = %due.message.id, "message sent");
                recipient.succeeded(&due.key, &self.periods);
                if due.is_restart {
                    recipient.wait_for_restart(&self.periods);
                }
                self.tracker.confirm(fingerprint, due, self.health.clock.now_ms());
            }
            Err(failure) => {
                if recipient.failures.is_empty() {
                    warn!(%key, error = %failure.reason, "cannot send a message; retrying");
                }
                recipient.failed(&due.key, failure, &self.periods);
            }
        }
    }

    fn publish_failures(&self) {
        let mut failures = BTreeMap::new();
        for (index, target) in self.setup.targets.iter().enumerate() {
            if let Some(error) = self.recipients.get(&target.fingerprint).and_then(Recipient::error)
            {
                failures.insert(target_key(index), error.to_owned());
            }
        }
        if self.heartbeat.failures_in_a_row >= LISTED_FROM_FAILURES {
            failures.insert(HEARTBEAT_KEY.to_owned(), self.heartbeat.last_error.clone());
        }

        let public_url = self.setup.public_url.as_deref().map(|url| self.public_url.health(url));
        self.reports.notifier.send_replace(NotifierReport { failures, public_url });
    }
}

/// Returns the key by which the log and the list name a URL.
fn target_key(index: usize) -> String {
    format!("health.notify[{index}]")
}
