//! The actions of a sequence, on real processes.

use std::fmt::Display;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ankusa_drills_proxy::{Fault, Rule, When};
use ankusa_drills_replacement::{
    API_TENANT, Cluster, Config, Ctl, Damaged, Host, Link, Log, Outage, Program, Request, Rng,
    Sequence, SharedLedger, Signal, State, TopicChange, VolumeChange, api_source,
};
use ankusa_drills_replay::control::Word;
use futures_util::TryStreamExt;
use hyper::{Method, StatusCode};
use object_store::{ObjectStore, ObjectStoreExt};
use rustix::process::Signal as OsSignal;
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::host::{Machine, Shared};
use super::{BUCKETS, Servers};
use crate::harness::backup;
use crate::harness::backup::copy_directory;
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::http::Connection;
use crate::harness::node::{Node, NodeSetup};
use crate::harness::scratch::Scratch;
use crate::harness::worker::Worker;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The time for every thread of a process to stop after SIGSTOP.
const FROZEN_WITHIN: Duration = Duration::from_millis(100);

/// The time for which a provider waits for a response.
const RESPONSE_WITHIN: Duration = Duration::from_secs(30);

/// The delay of a late write to a bucket. It exceeds the time for which a hook waits with `intake.when_down: accept`.
const LATE_BY: Duration = Duration::from_secs(3);

pub(super) struct Processes<'a> {
    hosts: Vec<Machine>,
    runtime: &'a Runtime,
    servers: &'a mut Servers,
    shared: Shared,
    partitions: i32,
    /// Runs the operator's commands that need no host.
    workstation: NodeSetup,
    ledger: SharedLedger,
    _consumers: JoinSet<()>,
    _receiver: Worker,
    pub(super) scratch: Scratch,
}

fn text(error: impl Display) -> String {
    error.to_string()
}

/// Returns the rules of an outage of the requests whose target contains `holds`.
fn rules(outage: Option<Outage>, holds: &str) -> Vec<Rule> {
    let rule = |fault, method, after| Rule {
        when: When { method, holds: holds.to_owned(), after, times: None },
        fault,
    };
    match outage {
        None => Vec::new(),
        Some(Outage::Errors) => vec![rule(Fault::Reset, None, 0)],
        Some(Outage::Hangs) => vec![rule(Fault::Blackhole, None, 0)],
        Some(Outage::DeniesWrites) => [Method::PUT, Method::POST, Method::DELETE]
            .map(|method| rule(Fault::status(403), Some(method), 0))
            .into(),
        Some(Outage::DelaysWrites { after }) => {
            vec![rule(Fault::Late(LATE_BY), Some(Method::PUT), after)]
        }
    }
}

fn now_ms() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}

impl<'a> Processes<'a> {
    pub(super) fn new(
        &Sequence { seed, setup, .. }: &Sequence,
        runtime: &'a Runtime,
        servers: &'a mut Servers,
    ) -> Result<Self, CannotInject> {
        let (scratch, ledger) = (Scratch::in_memory()?, SharedLedger::new(now_ms));
        let receiving = ledger.clone();
        let receiver = runtime.block_on(Worker::with_head(move |head, body| {
            let is_replay = head.headers.contains_key("x-ankusa-replay-id");
            let is_accepted = receiving.enter().receive(head.uri.path(), body, is_replay);
            if is_accepted { StatusCode::OK } else { StatusCode::BAD_GATEWAY }
        }))?;
        let (prefix, topic) = (format!("{seed}/node-a/"), format!("intake-{seed}"));
        let (shared, s3) =
            (Shared { setup, prefix, topic, receiver: receiver.url() }, servers.s3.address());
        let partitions = setup.partitions.cast_signed();
        let created = servers.kafka.create_intake_topic(&shared.topic, partitions);
        runtime.block_on(created).or_cannot("create the intake topic")?;
        let mut hosts = Vec::new();
        for (host, relay) in servers.relays.iter().enumerate().take(setup.hosts) {
            let broker = format!("127.0.0.1:{}", relay.port());
            hosts.push(runtime.block_on(Machine::new(host, &shared, &scratch, (s3, &broker)))?);
        }
        let config = shared.config([s3; 2], &servers.kafka.addresses().concat());
        let directory = scratch.subdirectory("workstation")?;
        let workstation = shared.node_setup(&directory, &directory, &config)?;
        let mut consumers = JoinSet::new();
        for (host, machine) in hosts.iter().enumerate() {
            consumers.spawn_on(machine.consume(host, ledger.clone()), runtime.handle());
        }
        let (_consumers, _receiver) = (consumers, receiver);
        Ok(Self {
            hosts,
            runtime,
            servers,
            shared,
            partitions,
            workstation,
            ledger,
            _consumers,
            _receiver,
            scratch,
        })
    }

    pub(super) fn ledger(&self) -> SharedLedger {
        self.ledger.clone()
    }

    pub(super) fn clean_up(self) -> Result<(), CannotInject> {
        let deleted = self.servers.kafka.delete_topic(&self.shared.topic);
        self.runtime.block_on(deleted).or_cannot("delete the intake topic")
    }

    /// Enters the new bucket requests in the ledger, in the order of their arrival, and then the new log lines.
    fn observe(&mut self) {
        let mut requests = Vec::new();
        for (host, machine) in self.hosts.iter().enumerate() {
            for (proxy, link) in machine.buckets.iter().zip(Link::ALL) {
                let is_up = matches!(
                    machine.outages[link as usize],
                    None | Some(Outage::DelaysWrites { .. })
                );
                requests.extend(
                    proxy.take_seen().into_iter().filter(|_| is_up).map(|seen| (seen, host, link)),
                );
            }
        }
        requests.sort_by_key(|(seen, ..)| seen.at);
        for (seen, host, link) in requests {
            if seen.method == Method::PUT {
                self.ledger.enter().wrote(host, link, &seen.target);
            } else if seen.method == Method::DELETE {
                self.ledger.enter().deleted(host, link, &seen.target);
            }
        }
        for (host, machine) in self.hosts.iter_mut().enumerate() {
            self.runtime.block_on(machine.observe(host, &self.ledger));
        }
    }

    fn list_backups(&self) -> Result<Vec<Value>, String> {
        let command = self.workstation.command(&["backup", "list", "--json"]);
        let output = command.and_then(|mut command| command.output()).map_err(text)?;
        let listed: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let backups = listed["backups"].as_array().filter(|_| output.status.success()).cloned();
        backups
            .ok_or_else(|| format!("list the backups: {}", String::from_utf8_lossy(&output.stderr)))
    }

    fn snapshot(&mut self, host: Host) -> Result<(), String> {
        let was_paused = self.hosts[host].is_paused;
        self.signal(host, Signal::Pause)?;
        copy_directory(&self.hosts[host].volume, &self.hosts[host].snapshot).map_err(text)?;
        if was_paused { Ok(()) } else { self.signal(host, Signal::Resume) }
    }
}

/// Returns the last line of the response, which is the result of a job that reports its progress.
async fn call(node: &Node, method: Method, path: &str, body: &Value) -> Result<Value, String> {
    let answer = node.send(method, path, body).await.map_err(text)?;
    let last = String::from_utf8_lossy(&answer.body).lines().last().unwrap_or_default().to_owned();
    let value: Value = serde_json::from_str(&last).unwrap_or_default();
    let is_job = ["/v1/backup/", "/v1/archive/"].iter().any(|area| path.starts_with(area));
    let has_failed = !answer.status.is_success() || is_job && value["done"] != true;
    if has_failed { Err(last) } else { Ok(value) }
}

async fn ctl(node: &Node, request: Ctl, receiver: &str) -> Result<Value, String> {
    let (method, path, body) = match request {
        Ctl::Status => (Method::GET, "/v1/status".to_owned(), Value::Null),
        Ctl::Attention => (Method::GET, "/v1/attention".to_owned(), Value::Null),
        Ctl::BackUp => (Method::POST, "/v1/backup/now".to_owned(), Value::Null),
        Ctl::TakeOver => (Method::POST, "/v1/backup/take-over".to_owned(), Value::Null),
        Ctl::Erase(tenant) => {
            (Method::DELETE, format!("/v1/tenants/{tenant}?confirm={tenant}"), Value::Null)
        }
        Ctl::EraseStatus(tenant) => {
            (Method::GET, format!("/v1/tenants/{tenant}/erase"), Value::Null)
        }
        Ctl::StartReplay(job) => (Method::POST, "/v1/replays".to_owned(), job),
        Ctl::ResumeReplay(id) => {
            (Method::PATCH, format!("/v1/replays/{id}"), json!({"state": "running"}))
        }
        Ctl::Replays => (Method::GET, "/v1/replays".to_owned(), Value::Null),
        Ctl::Reconcile => (Method::POST, "/v1/archive/reconcile".to_owned(), Value::Null),
        Ctl::Flush => (Method::POST, "/v1/archive/flush".to_owned(), Value::Null),
        Ctl::PutSource(name) => {
            let mut spec = api_source(&format!("{receiver}/api"));
            let sources = format!("/v1/tenants/{API_TENANT}/sources");
            if let Ok(replaced) = call(node, Method::PUT, &format!("{sources}/{name}"), &spec).await
            {
                return Ok(replaced);
            }
            spec["name"] = json!(name);
            (Method::POST, sources, spec)
        }
    };
    call(node, method, &path, &body).await
}

impl Cluster for Processes<'_> {
    const LOAD: u64 = 10;
    const PATIENCE_MS: u64 = 120_000;
    const BOOT_MS: u64 = 10_000;
    // Only the simulation checks times.
    const ACK_MS: u64 = u64::MAX;
    const RESTART_MS: u64 = u64::MAX;

    fn pass(&mut self, ms: u64) {
        let until = Instant::now() + Duration::from_millis(ms);
        while let Some(left) = until.checked_duration_since(Instant::now()) {
            sleep(left.min(POLL_INTERVAL));
            self.observe();
        }
    }

    fn launch(&mut self, host: Host, program: Program, config: Config) -> Result<(), String> {
        self.hosts[host].launch(&program, config)
    }

    fn state(&mut self, host: Host) -> State {
        self.hosts[host].state.clone()
    }

    fn signal(&mut self, host: Host, signal: Signal) -> Result<(), String> {
        let machine = &mut self.hosts[host];
        let Some(process) = &mut machine.process else { return Ok(()) };
        let sent = match signal {
            Signal::Kill => OsSignal::KILL,
            Signal::Stop => OsSignal::TERM,
            Signal::Pause => OsSignal::STOP,
            Signal::Resume => OsSignal::CONT,
        };
        // A second SIGTERM would kill the node.
        if signal != Signal::Stop || !std::mem::replace(&mut machine.is_stopping, true) {
            process.signal(sent).map_err(text)?;
        }
        match signal {
            Signal::Kill => drop(self.runtime.block_on(process.ended(RESPONSE_WITHIN))),
            Signal::Stop => machine.state = State::Busy,
            Signal::Pause => {
                machine.is_paused = true;
                sleep(FROZEN_WITHIN);
            }
            Signal::Resume => machine.is_paused = false,
        }
        self.observe();
        Ok(())
    }

    fn change_volume(&mut self, host: Host, change: VolumeChange) -> Result<(), String> {
        let machine = &mut self.hosts[host];
        match change {
            VolumeChange::Snapshot => self.snapshot(host),
            VolumeChange::RollBack => {
                copy_directory(&machine.snapshot, &machine.volume).map_err(text)
            }
            VolumeChange::Delete => {
                machine.state = State::Ended(None);
                backup::empty(&machine.volume).map_err(text)
            }
        }
    }

    fn set_clock(&mut self, host: Host, offset_ms: i64) -> Result<(), String> {
        self.hosts[host].faults.set(Word::WallShiftMs, offset_ms.cast_unsigned()).map_err(text)
    }

    /// Every write fails with `ENOSPC`.
    fn set_full(&mut self, host: Host, is_full: bool) -> Result<(), String> {
        let no_space = rustix::io::Errno::NOSPC.raw_os_error().unsigned_abs().into();
        let words =
            [(Word::WriteErrno, no_space), (Word::Sticky, 1), (Word::FailWrite, is_full.into())];
        words
            .into_iter()
            .try_for_each(|(word, value)| self.hosts[host].faults.set(word, value))
            .map_err(text)
    }

    fn flip_in_volume(&mut self, host: Host, rng: &mut Rng) -> Result<Option<Damaged>, String> {
        Ok(self.hosts[host].flip(rng).map_err(text)?.then_some(None))
    }

    fn set_link(&mut self, host: Host, link: Link, outage: Option<Outage>) -> Result<(), String> {
        self.observe();
        let Machine { buckets: [primary, secondary], outages, .. } = &mut self.hosts[host];
        let before = std::mem::replace(&mut outages[link as usize], outage);
        primary.break_by([rules(outages[0], ""), rules(outages[2], "intake")].concat());
        secondary.break_by(rules(outages[1], ""));
        if link != Link::Log || self.shared.setup.log != Log::Kafka {
            return Ok(());
        }
        // The relay cannot distinguish writes from reads.
        let is_closed = |outage| matches!(outage, Some(Outage::Errors | Outage::DeniesWrites));
        let relay = &mut self.servers.relays[host];
        if is_closed(outage) {
            self.runtime.block_on(relay.stop());
        } else if is_closed(before) {
            self.runtime.block_on(relay.listen()).map_err(text)?;
        }
        if outage.is_some() {
            relay.pause()
        } else {
            relay.release()
        }
        Ok(())
    }

    /// A write lands after [`LATE_BY`], or when the relay is released.
    fn land_writes(&mut self) {}

    fn change_topic(&mut self, change: TopicChange) -> Result<(), String> {
        let (kafka, topic, count) = (&self.servers.kafka, &self.shared.topic, &mut self.partitions);
        let changed = async {
            match change {
                TopicChange::Recreate { partitions } => {
                    *count = partitions.cast_signed();
                    kafka.delete_topic(topic).await?;
                    kafka.create_intake_topic(topic, *count).await
                }
                TopicChange::AddPartition => {
                    *count += 1;
                    kafka.add_partitions(topic, *count).await
                }
                TopicChange::Expire => {
                    for partition in 0..*count {
                        kafka
                            .truncate(topic, partition, kafka.bounds(topic, partition).await?.end)
                            .await?;
                    }
                    Ok(())
                }
            }
        };
        self.runtime.block_on(changed).map_err(text)
    }

    fn send(&mut self, host: Host, request: Request) {
        let (port, ledger) = (self.hosts[host].setup.http_port(), self.ledger());
        // Connect now, so that the request cannot reach a later process on this port.
        let Ok(mut connection) = self.runtime.block_on(Connection::to_port(port)) else { return };
        self.runtime.spawn(async move {
            let Request { number, path, header, body } = request;
            let headers: Vec<_> =
                header.iter().map(|(name, value)| (*name, value.as_str())).collect();
            if let Ok((answer, headers)) = connection
                .exchange(Method::POST, &path, &headers, body.into(), RESPONSE_WITHIN)
                .await
            {
                let durability = headers.get("ankusa-durability").and_then(|it| it.to_str().ok());
                ledger.enter().responded(
                    number,
                    answer.status.as_u16(),
                    durability.unwrap_or_default(),
                    &answer.body,
                );
            }
        });
    }

    fn ctl(&mut self, host: Host, request: Ctl, limit_ms: u64) -> Result<Value, String> {
        let node = self.hosts[host].process.as_ref().ok_or("no node runs")?;
        let (limit, call) =
            (Duration::from_millis(limit_ms), ctl(node, request, &self.shared.receiver));
        let response = self.runtime.block_on(async { timeout(limit, call).await });
        self.observe();
        response.map_err(text)?
    }

    /// A listing can fail while a node writes the first backup.
    fn backups(&mut self) -> Result<Vec<Value>, String> {
        self.list_backups().or_else(|_| self.list_backups())
    }

    fn objects(&mut self, bucket: Link, below: &str) -> Result<Vec<(String, Vec<u8>)>, String> {
        let client = self.servers.s3.client_of(BUCKETS[bucket as usize]).map_err(text)?;
        let (prefix, mut objects) = (format!("{}{below}", self.shared.prefix).into(), Vec::new());
        let read = self.runtime.block_on(async {
            for object in client.list(Some(&prefix)).try_collect::<Vec<_>>().await? {
                match client.get(&object.location).await {
                    // A running node has purged it.
                    Err(object_store::Error::NotFound { .. }) => {}
                    found => {
                        objects.push((object.location.to_string(), found?.bytes().await?.into()))
                    }
                }
            }
            Ok::<_, object_store::Error>(objects)
        });
        read.map_err(text)
    }

    fn set_object(
        &mut self,
        bucket: Link,
        key: &str,
        bytes: Option<Vec<u8>>,
    ) -> Result<(), String> {
        let client = self.servers.s3.client_of(BUCKETS[bucket as usize]).map_err(text)?;
        let key = object_store::path::Path::parse(key).map_err(text)?;
        match bytes {
            Some(bytes) => self.runtime.block_on(client.put(&key, bytes.into())).map(drop),
            None => self.runtime.block_on(client.delete(&key)),
        }
        .map_err(text)
    }
}
