//! A monitored node with its providers, workers and an operator who reads the attention list.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup};
use ankusa_actors::backup::{BackupSettings, BackupSetup};
use ankusa_actors::dispatch::{DispatchHandle, Report, SinkSelection, Verdict};
use ankusa_actors::edge::{Answer, RequestHead};
use ankusa_actors::health::{Item, Probe, Severity};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::dedupe::DedupeSpec;
use ankusa_actors::model::delivery::{DeliveryRow, RowState};
use ankusa_actors::model::keys::DeliveryKey;
use ankusa_actors::model::pull::{PullPolicy, QueueName};
use ankusa_actors::model::source::OnVerifyFailure;
use ankusa_actors::model::verify::VerifySpec;
use ankusa_actors::ports::sim::{SimBlob, SimDisk, SimSink};
use ankusa_actors::ports::{Lane, Outcome, Sink};
use ankusa_actors::sources::Source;
use ankusa_actors::supervision::freeze;
use ankusa_actors::tree::Addresses;
use hmac::{Hmac, KeyInit, Mac};
use serde_json::json;
use sha2::Sha256;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::ledger::{DEAD_TEST, Ledger, Mood, OF_LOSSES, STUCK_TEST, Worker};
use crate::common::{Bench, secs};
use crate::process::Process;
use crate::simulation::Chance;

/// The last one has a pull queue.
pub const SOURCES: [&str; 3] = ["shop", "chat", "feed"];

/// The sources have the first secret. A misconfigured sender has the second.
pub const SECRETS: [&str; 2] = ["right", "wrong"];

/// The time between two readings of the list.
const READ_EVERY_S: u64 = 45;

/// A provider treats a later response as a failure.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(11);

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub late_after_s: u64,
    pub critical_from: u64,
    /// The first source quarantines a hook with a wrong secret, and the second rejects it.
    pub verifies: bool,
    pub retries_forever: bool,
    pub has_copies: bool,
    pub expire_after_ms: Option<u64>,
    pub max_dead: Option<u64>,
}

impl Setup {
    pub const PLAIN: Self = Self {
        late_after_s: 900,
        critical_from: 10,
        verifies: false,
        retries_forever: false,
        has_copies: false,
        expire_after_ms: None,
        max_dead: None,
    };

    pub fn draw(chance: &mut Chance) -> Self {
        // A separate sequence, so that the default seeds still reach their rare cases.
        let mut own = Chance(!chance.0);
        let (has_copies, expire_after_ms) = (chance.one_in(2), chance.pick(&[None, Some(100_000)]));
        Self {
            has_copies,
            expire_after_ms,
            max_dead: chance.pick(&[None, None, Some(1)]),
            critical_from: own.pick(&[1, 10]),
            verifies: !own.one_in(4),
            ..Self::PLAIN
        }
    }
}

pub struct World {
    pub bench: Bench,
    pub blob: Arc<SimBlob>,
    pub ledger: Ledger,
    /// An item of this severity is a violation.
    pub forbidden: Option<Severity>,
    setup: Setup,
    process: Process,
    /// The requests and the consumer, which end with the process.
    clients: JoinSet<()>,
    sent: usize,
    was_clock_set_back: bool,
}

/// A request without credentials, from a scanner's network.
fn stray(method: &str, path: &str) -> RequestHead {
    RequestHead {
        method: method.to_owned(),
        path: path.to_owned(),
        query: None,
        headers: Vec::new(),
        content_length: None,
        remote: Some([198, 51, 100, 7].into()),
        peer: None,
    }
}

/// A request of the source's provider. The body is also the event id.
pub fn hook(source: &str, body: &str, secret: &str) -> RequestHead {
    let mut headers = vec![("x-id".into(), body.to_owned().into())];
    let mac = Hmac::<Sha256>::new_from_slice(secret.as_bytes()).unwrap().chain_update(body);
    let signature = hex::encode(mac.finalize().into_bytes());
    match source {
        "shop" => {
            headers.push(("x-hub-signature-256".into(), format!("sha256={signature}").into()))
        }
        "chat" => headers.push(("x-signature".into(), signature.into())),
        _ => {}
    }
    RequestHead {
        headers,
        remote: Some([192, 0, 2, 1].into()),
        ..stray("POST", &format!("/webhooks/{source}"))
    }
}

pub async fn respond(addresses: &Addresses, head: RequestHead, body: &str) -> Answer {
    match addresses.ingest.begin(&head) {
        Ok(admitted) => {
            addresses.receiver().receive(admitted, head, body.to_owned().into()).await.answer
        }
        Err(outgoing) => outgoing.answer,
    }
}

async fn consume(dispatch: DispatchHandle, ledger: Ledger) {
    let queue = QueueName { source_id: SOURCES[2].to_owned(), sink: "q".to_owned() };
    loop {
        let received = dispatch.receive(queue.clone(), 1, Duration::from_secs(20), None).await;
        for message in received.map(|it| it.messages).unwrap_or_default() {
            let verdict = match ledger.work(SOURCES[2], &message.delivery).await {
                Outcome::Ok => Verdict::Delete,
                _ if ledger.mood(SOURCES[2]) == Mood::Returns => Verdict::Return,
                outcome @ (Outcome::Retry(_)
                | Outcome::RetryAfter { .. }
                | Outcome::Deferred { .. }
                | Outcome::Permanent(_)) => {
                    Verdict::Report(Report { outcome, status: None, response: None })
                }
            };
            let _ = dispatch.decide(queue.clone(), vec![(message.receipt, verdict)]).await;
        }
        secs(2).await;
    }
}

impl World {
    pub async fn start(setup: Setup) -> Self {
        let (mut bench, blob) = (Bench::default(), SimBlob::empty());
        (bench.is_monitored, bench.stays_sound, bench.settings.roles.dispatch) =
            (true, false, true);
        bench.options.health.late_after = Duration::from_secs(setup.late_after_s);
        bench.options.health.critical_from = setup.critical_from;
        bench.settings.quarantine.burst = 10_000;
        if setup.retries_forever {
            bench.settings.dispatch.retry.max_attempts = 10_000;
        }
        if setup.has_copies {
            (bench.settings.roles.storage, bench.options.dlq.max_rows) = (true, setup.max_dead);
            bench.options.archive =
                Some(ArchiveSetup { blob: blob.clone(), config: ArchiveConfig::default() });
            let settings = BackupSettings::default();
            bench.options.backup =
                Some(BackupSetup { primary: blob.clone(), secondary: None, settings });
        }
        let (process, clients, ledger) = (Process::new(&bench), JoinSet::new(), Ledger::new());
        ledger.note(&format!("{setup:?}"));
        let mut world = Self {
            bench,
            blob,
            ledger,
            forbidden: None,
            setup,
            process,
            clients,
            sent: 0,
            was_clock_set_back: false,
        };
        world.set_sources(&SECRETS[..1]);
        world.boot().await;
        world
    }

    fn set_sources(&mut self, secrets: &[&str]) {
        let renamed = self.ledger.lock().renamed;
        let dedupe: DedupeSpec = serde_json::from_value(json!({"header": "x-id"})).unwrap();
        let policy = PullPolicy {
            visibility_timeout_ms: 60_000,
            expire_after_ms: self.setup.expire_after_ms,
        };
        let source = |id: &'static str| {
            let worker: Arc<dyn Sink> = Arc::new(Worker(self.ledger.clone(), id));
            let sink = if id == SOURCES[2] { Arc::new(SimSink::pull("q", policy)) } else { worker };
            let mut source =
                Source::new(if renamed == Some(id) { "renamed" } else { id }, vec![sink]);
            if self.setup.verifies && id != SOURCES[2] {
                let (provider, on_failure) = if id == SOURCES[0] {
                    ("github", OnVerifyFailure::Quarantine)
                } else {
                    ("stream", OnVerifyFailure::Reject)
                };
                let spec: VerifySpec =
                    serde_json::from_value(json!({"type": provider, "secret": secrets})).unwrap();
                (source.verifier, source.on_verify_failure) = (spec.build().unwrap(), on_failure);
            }
            Source { dedupe: Some(dedupe.build().unwrap().per_endpoint(false)), ..source }
        };
        self.bench.sources = Arc::new(SOURCES.map(source).into_iter().collect());
    }

    async fn boot(&mut self) {
        if let Err(error) = self.process.try_boot(&self.bench).await {
            self.ledger.note(&format!("the node does not boot: {error}"));
            self.bench.disk.corrupt_row(None);
            self.process.boot(&self.bench).await;
        }
        self.clients.spawn(consume(self.admin().dispatch, self.ledger.clone()));
        if self.was_clock_set_back {
            // Neither clock knows the age of a hook any more, so its wait counts from here.
            self.ledger.lock().shown.extend(SOURCES.map(|source| (source, Instant::now())));
        }
    }

    pub fn addresses(&self) -> &Addresses {
        self.process.node().addresses()
    }

    pub fn admin(&self) -> Admin {
        self.process.node().handles().admin.clone()
    }

    /// Stops the node, cleanly if `how` is `None`, and starts it after `down_s`.
    pub async fn restart(&mut self, how: Option<fn(&SimDisk)>, down_s: u64) {
        self.read().await;
        self.ledger.note(&format!("restart, clean: {}, down for {down_s} s", how.is_none()));
        self.clients.shutdown().await;
        freeze(None);
        match how {
            Some(how) => self.process.end(&self.bench, how).await,
            None => self.process.stop().await,
        }
        secs(down_s).await;
        self.boot().await;
    }

    /// Sends a hook. Those with the same `key` are duplicates.
    pub fn send(&mut self, source: &'static str, key: Option<&str>) {
        self.sent += 1;
        let body = key.map_or(format!("hook-{}", self.sent), |key| format!("{key}-{source}"));
        let (addresses, ledger) = (self.addresses().clone(), self.ledger.clone());
        let head = hook(source, &body, SECRETS[0]);
        let late_after = self.bench.options.health.late_after;
        self.clients.spawn(async move {
            let is_removed = || ledger.lock().renamed == Some(source);
            match timeout(PROVIDER_TIMEOUT, respond(&addresses, head, &body)).await {
                Ok(answer) if format!("{answer:?}").contains("duplicate") => {}
                Ok(answer) if answer.status() == Some(201) => {
                    ledger.accepted(source, body, late_after)
                }
                // The source was removed during the request, and its items with it.
                Ok(answer) if answer.status() != Some(404) && is_removed() => {}
                Err(_elapsed) if is_removed() => {}
                other => ledger.refused(source, &format!("{:?}", other.map(|it| it.status()))),
            }
        });
    }

    /// Sends a hook of `ankusa send`. The worker [fails](Ledger::work) it, whatever its mood is.
    pub async fn send_test(&mut self, source: &str, is_permanent: bool) {
        self.sent += 1;
        let body = format!("{}-{}", if is_permanent { DEAD_TEST } else { STUCK_TEST }, self.sent);
        let mark = self.bench.sources.get(source).unwrap().verifier.test_mark(body.as_bytes());
        let mut head = hook(source, &body, SECRETS[0]);
        head.headers.push(("x-ankusa-test".into(), mark.into()));
        assert_eq!(respond(self.addresses(), head, &body).await.status(), Some(201));
        self.ledger.count("test hook", &format!("{body} for {source}"));
    }

    /// Sends a request with a made-up signature from one of several networks.
    async fn forge(&self, source: &str, chance: &mut Chance) {
        let body = format!("forged-{:x}", chance.next());
        let mut head = hook(source, &body, "guessed");
        head.remote = Some([203, 0, chance.pick(&[113, 114, 115]), 7].into());
        if source == SOURCES[2] || chance.one_in(3) {
            head.path = chance.pick(&[format!("{}/x", head.path), "/webhooks/other".to_owned()]);
        }
        assert_ne!(respond(self.addresses(), head, &body).await.status(), Some(201));
    }

    /// Sends the requests of a scanner that knows the source's URL. Scans page as a long run, unless a real hook separates them.
    pub async fn scan(&self, source: &str, chance: &mut Chance) {
        let (addresses, path) = (self.addresses().clone(), format!("/webhooks/{source}"));
        self.ledger.count("scan", &format!("a scanner tries {source}"));
        // A separate sequence, so that the default seeds still reach their rare cases.
        let mut own = Chance(!chance.0);
        for _ in 0..chance.pick(&[3, 30]) {
            if self.setup.verifies {
                self.forge(source, &mut own).await;
            }
            let unknown = stray("POST", &format!("/webhooks/{:x}", chance.next()));
            assert!(
                [unknown, stray("GET", &path)].iter().all(|it| addresses.ingest.begin(it).is_err())
            );
            if self.setup.verifies && source != SOURCES[2] {
                assert_ne!(
                    respond(&addresses, stray("POST", &path), "probe").await.status(),
                    Some(201)
                );
            }
        }
    }

    pub fn rename(&mut self, source: Option<&'static str>) {
        self.ledger.lock().renamed = source;
        self.ledger.note(&format!("renamed: {source:?}"));
        self.set_secrets(&SECRETS[..1]);
    }

    pub fn set_secrets(&mut self, secrets: &[&str]) {
        self.set_sources(secrets);
        self.admin().reconfigure(&self.bench.sources, &self.bench.settings.rate_limits);
    }

    pub async fn pause(&self, source: &str) {
        let only = SinkSelection { source_id: source.to_owned(), sink_id: String::new() };
        let paused = timeout(Duration::from_secs(5), self.admin().set_paused(only, true)).await;
        self.ledger.note(&format!("paused {source}: {paused:?}"));
    }

    pub fn step_clock(&mut self, by_ms: i64) {
        self.ledger.note(&format!("the clock jumps by {by_ms} ms"));
        self.was_clock_set_back |= by_ms < 0;
        self.bench.clock.step_ms(by_ms);
    }

    pub fn heal(&mut self) {
        freeze(None);
        self.bench.disk.heal();
        self.bench.disk.corrupt_row(None);
        self.bench.disk.resize(1 << 40, 1 << 41);
        self.blob.heal();
        self.ledger.lock().moods.clear();
        self.ledger.note("healed");
    }

    /// Dismisses every loss. Afterwards, only the hooks that still wait need an item.
    pub async fn dismiss_losses(&self) {
        for kind in OF_LOSSES {
            let result = timeout(Duration::from_secs(10), self.admin().dismiss(kind)).await;
            self.ledger.note(&format!("dismissed {kind}: {result:?}"));
        }
        let waits = |(key, row): &(Vec<u8>, Vec<u8>)| {
            let is_pending =
                DeliveryRow::decode(row).is_ok_and(|row| row.state == RowState::Pending);
            DeliveryKey::decode(key).filter(|_| is_pending).map(|key| key.seq.0)
        };
        let seqs: Vec<_> = self.bench.disk.rows(Cf::Deliveries).iter().filter_map(waits).collect();
        let waiting: Vec<_> =
            self.bench.stored().into_iter().filter(|(seq, _)| seqs.contains(seq)).collect();
        self.ledger.lock().undelivered.retain(|body, _| waiting.iter().any(|(_, it)| it == body));
    }

    /// Reads the list, checks the first two properties, and returns all items.
    pub async fn read(&self) -> Vec<Item> {
        let health = self.admin().check(Probe::Skip).await;
        let (outcomes, all) = (health.outcomes().items(|_| true), health.findings.items(|_| true));
        SOURCES.into_iter().for_each(|source| self.ledger.check(source, &outcomes));
        if let Some(item) = all.iter().find(|item| Some(item.severity) == self.forbidden) {
            self.ledger.object(format!("a false alarm: {item:?}"));
        }
        all
    }

    /// Passes a time without requests. Only the clock covers most of it, because the ticks of an idle hour are costly.
    pub async fn idle(&mut self, seconds: u64) {
        self.step_clock((seconds - 5).cast_signed() * 1_000);
        self.advance(5).await;
    }

    /// Syncs the outcomes of deliveries, as the kernel does in time, so that a power cut repeats no delivery.
    pub async fn write_back(&self) {
        let store = self.admin().store;
        store.apply_synced(Default::default(), Lane::Background).await.unwrap();
    }

    /// Advances the time, and reads the list meanwhile. A node that exits is restarted, as by a service manager.
    pub async fn advance(&mut self, mut seconds: u64) {
        loop {
            let step = seconds.min(READ_EVERY_S);
            if self.process.fails_within(step * 1_000).await {
                self.restart(Some(SimDisk::kill), 1).await;
            }
            self.read().await;
            seconds -= step;
            if seconds == 0 {
                return;
            }
        }
    }
}
