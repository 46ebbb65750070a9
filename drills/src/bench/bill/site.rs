//! One load: a provider, its nodes, a worker and a proxy of the bucket.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use ankusa_drills_proxy::{Fault, Proxy};
use ankusa_drills_replay::Rng;
use futures_util::TryStreamExt;
use hyper::{Method, StatusCode};
use object_store::ObjectStore;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::ledger::{Ledger, Purpose, Request, Verb};
use super::{Histogram, Load, subdirectory};
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::http::Connection;
use crate::harness::load::hmac_sha256;
use crate::harness::node::{Node, NodeSetup};
use crate::harness::seaweedfs::{ACCESS_KEY_ID, BUCKET, REGION, SECRET_ACCESS_KEY, SeaweedFs};
use crate::harness::worker::Worker;

const DELAY: Duration = Duration::from_millis(60);
const BODY_BYTES: usize = 2 << 10;

/// The time limit of an ack, and of the last deliveries.
const PATIENCE: Duration = Duration::from_secs(10);

/// Each of the two halves of the warm-up. The first has the requests of the start, and the second has the first trim.
const HALF_WARM_UP: Duration = Duration::from_secs(40);

/// An idle node's backups are counted only at the end of the window, because it first fills `backup.keep`.
const IDLE_WINDOW: Duration = Duration::from_mins(1);

/// The interval of trims, and of an idle node's backups.
const HOUR: Duration = Duration::from_hours(1);

#[derive(Default)]
pub(super) struct Measured {
    pub(super) ledger: Ledger,
    pub(super) sent: u64,
    pub(super) acked: Histogram,
    pub(super) handled: Histogram,
}

/// A hook's number, the time at which it was sent, and the latency of an ack that includes the log.
type Sent = (u64, Instant, Option<Duration>);

pub(super) struct Site<'a> {
    load: &'a Load,
    s3: &'a SeaweedFs,
    nodes: Vec<Node>,
    /// That of the first node.
    setup: NodeSetup,
    secret: String,
    proxy: Proxy,
    _worker: Worker,
    /// The first arrival of each hook at the worker.
    arrivals: watch::Receiver<BTreeMap<u64, Instant>>,
    rng: Rng,
    hooks: u64,
    /// The requests that were taken from the proxy.
    requests: Vec<Request>,
}

impl<'a> Site<'a> {
    pub(super) async fn start(
        load: &'a Load,
        directory: &Path,
        s3: &'a SeaweedFs,
        binary: Option<&Path>,
    ) -> Result<Self, CannotInject> {
        let (record, arrivals) = watch::channel(BTreeMap::new());
        let worker = Worker::scripted(move |_, body| {
            let hook: Value = serde_json::from_slice(body).unwrap_or_default();
            if let Some(number) = hook["number"].as_u64() {
                record.send_modify(|all| _ = all.entry(number).or_insert_with(Instant::now));
            }
            StatusCode::OK
        })
        .await?;
        let proxy = Proxy::start(s3.address()).await.or_cannot("start a proxy")?;
        proxy.break_by([Fault::Late(DELAY).always()]);
        // With two levels, the prefixes of different loads are not siblings.
        let (name, endpoint, url) = (load.name, proxy.address(), worker.url());
        let store =
            format!("s3://{BUCKET}/{name}/hooks?region={REGION}&endpoint=http://{endpoint}");
        let mut arguments = vec!["--provider", "github", "--worker", &url, "--store", &store];
        arguments.extend(load.has_peer.then_some("--peers"));
        let credentials = [
            ("AWS_ACCESS_KEY_ID", ACCESS_KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY),
            ("AWS_EC2_METADATA_DISABLED", "true"),
        ];
        let mut setup = NodeSetup::init_with(binary, directory, &arguments, &credentials).await?;
        let mut nodes = Vec::new();
        if load.has_peer {
            setup.replace("ip: 0.0.0.0", "ip: 127.0.0.1")?;
            let peer = setup.peer("b", &subdirectory(directory, "b")?)?;
            nodes.push(peer.spawn().or_cannot("start a peer")?);
            setup = setup.peer("a", &subdirectory(directory, "a")?)?;
        }
        nodes.push(setup.spawn().or_cannot("start a node")?);
        for node in &mut nodes {
            node.wait_until_ready().await.or_cannot("start a node")?;
        }
        let secret = std::fs::read_to_string(directory.join("ankusa.secrets/provider-secret"));
        let secret = secret.or_cannot("read the provider's secret")?.trim().to_owned();
        let (rng, requests) = (Rng::new(1), Vec::new());
        Ok(Self {
            load,
            s3,
            nodes,
            setup,
            secret,
            proxy,
            _worker: worker,
            arrivals,
            rng,
            hooks: 0,
            requests,
        })
    }

    pub(super) async fn measure(mut self, window: Duration) -> Result<Measured, CannotInject> {
        let (mut measured, nodes) = (Measured::default(), 1 + u32::from(self.load.has_peer));
        self.offer(HALF_WARM_UP).await;
        let (mut trim, _) = self.offer(HALF_WARM_UP).await;
        // A trim reads the manifest of every backup.
        trim.retain(|it| {
            it.purpose == Purpose::Trimming || (it.is_of_manifest && it.verb == Verb::Get)
        });
        if trim.is_empty() {
            return Err(CannotInject(
                "the node did not trim its log during the warm-up".to_owned(),
            ));
        }
        trim.iter_mut().for_each(|it| it.purpose = Purpose::Trimming);
        measured.ledger.add(&trim, HOUR * nodes);

        let counted = if self.load.per_second > 0.0 { window } else { IDLE_WINDOW };
        let (mut others, _) = self.offer(window.saturating_sub(counted)).await;
        let (mut backups, hooks) = self.offer(counted).await;
        others.extend(&backups);
        others.retain(|it| it.purpose != Purpose::Backups);
        backups.retain(|it| it.purpose == Purpose::Backups);
        measured.ledger.add(&others, window * nodes);
        measured.ledger.add(&backups, counted * nodes);
        let deliveries = self.arrivals.wait_for(|all| all.len() as u64 >= self.hooks);
        drop(timeout(PATIENCE, deliveries).await);
        for (number, began, ack) in hooks {
            measured.sent += 1;
            ack.into_iter().for_each(|took| measured.acked.record(took));
            if let Some(arrived) = self.arrivals.borrow().get(&number) {
                measured.handled.record(*arrived - began);
            }
        }

        let config = self.run(&["print-config"]).await?;
        let config = serde_json::from_slice(&config).or_cannot("read the configuration")?;
        self.add_rare_jobs(&mut measured.ledger, &config).await?;
        measured.ledger.stored_bytes = self.stored_bytes(&config).await? / f64::from(nodes);
        // This fails if a node has exited.
        self.nodes.into_iter().try_for_each(Node::kill)?;
        Ok(measured)
    }

    /// Sends hooks at random times, each on a new connection. Also returns the requests to the bucket in that time.
    async fn offer(&mut self, lasting: Duration) -> (Vec<Request>, Vec<Sent>) {
        self.take_requests();
        let (began, count) =
            (Instant::now(), (self.load.per_second * lasting.as_secs_f64()).round());
        let mut times: Vec<_> = (0..u32::MAX)
            .take_while(|nth| f64::from(*nth) < count)
            .map(|_| Duration::from_millis(self.rng.below(lasting.as_secs() * 1_000)))
            .collect();
        times.sort();
        let mut sending = JoinSet::new();
        for time in times {
            sleep_until(began + time).await;
            sending.spawn(send(self.setup.http_port(), self.secret.clone(), self.hooks));
            self.hooks += 1;
        }
        sleep_until(began + lasting).await;
        (self.take_requests(), sending.join_all().await)
    }

    fn take_requests(&mut self) -> Vec<Request> {
        let requests: Vec<_> = self.proxy.take_seen().iter().map(Request::of).collect();
        self.requests.extend(&requests);
        requests
    }

    async fn run(&self, verb: &[&str]) -> Result<Vec<u8>, CannotInject> {
        let what = format!("run {}", verb.join(" "));
        let command = self.setup.command(verb).or_cannot(&what)?;
        let output = tokio::process::Command::from(command).output().await.or_cannot(&what)?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr)).or_cannot(&what);
        }
        Ok(output.stdout)
    }

    async fn add_rare_jobs(
        &mut self,
        ledger: &mut Ledger,
        config: &Value,
    ) -> Result<(), CannotInject> {
        let interval = |key| number(config, key).map(Duration::from_millis);
        let rolls = self.hooks > 0 && !ledger.has_puts(Purpose::Archive);
        let is_idle = !ledger.has_puts(Purpose::Backups);
        for (verb, purpose, every) in [
            (
                ["ctl", "archive", "flush"],
                Purpose::Archive,
                rolls.then_some(interval("/storage/roll_ms")?),
            ),
            (["ctl", "backup", "now"], Purpose::Backups, is_idle.then_some(HOUR)),
            (
                ["ctl", "backup", "verify"],
                Purpose::Backups,
                Some(interval("/backup/verify_interval_ms")?),
            ),
        ] {
            self.take_requests();
            self.run(&verb).await?;
            let mut requests = self.take_requests();
            requests.retain(|it| it.purpose == purpose);
            every.into_iter().for_each(|every| ledger.add(&requests, every));
        }
        Ok(())
    }

    /// Returns the size of the log and the archive once their retention is reached, plus the present size of the backups.
    async fn stored_bytes(&self, config: &Value) -> Result<f64, CannotInject> {
        let per_day = |purpose| {
            let kept =
                self.requests.iter().filter(|it| it.purpose == purpose && !it.is_of_manifest);
            let per_hook = kept.map(|it| it.bytes as f64).sum::<f64>() / self.hooks.max(1) as f64;
            per_hook * self.load.per_second * 86_400.0
        };
        // The log reaches back to the oldest daily backup.
        let log = per_day(Purpose::Log) * (number(config, "/backup/keep_days")? + 1) as f64;
        let archive = per_day(Purpose::Archive) * number(config, "/archive/retention_days")? as f64;
        let listing = self.s3.client()?.list(Some(&self.load.name.into()));
        let mut backups: Vec<_> = listing.try_collect().await.or_cannot("list the bucket")?;
        backups.retain(|it| it.location.as_ref().contains("/backup/"));
        Ok(log + archive + backups.iter().map(|it| it.size as f64).sum::<f64>())
    }
}

fn number(config: &Value, key: &str) -> Result<u64, CannotInject> {
    config.pointer(key).and_then(Value::as_u64).ok_or(key).or_cannot("find a configured number")
}

async fn send(port: u16, secret: String, number: u64) -> Sent {
    // A quarter of the body is random.
    let mut rng = Rng::new(number);
    let data: String = (0..BODY_BYTES / 64).map(|_| format!("{:016x}", rng.draw())).collect();
    let body = format!("{:BODY_BYTES$}", json!({"number": number, "data": data}).to_string());
    let signature = format!("sha256={}", hmac_sha256(&secret, body.as_bytes()));
    let (guid, began) = (format!("guid-{number}"), Instant::now());
    let headers = [
        ("x-github-event", "push"),
        ("x-github-delivery", &guid),
        ("x-hub-signature-256", &signature),
    ];
    let ack = async {
        let mut connection = Connection::to_port(port).await.ok()?;
        let post =
            connection.exchange(Method::POST, "/webhooks/github", &headers, body.into(), PATIENCE);
        let (answer, headers) = post.await.ok()?;
        let is_logged = headers.get("ankusa-durability")? == "fsync+log";
        (answer.status == StatusCode::CREATED && is_logged).then(|| began.elapsed())
    };
    (number, began, ack.await)
}
