//! Shared by the drills of the claim check: a node that sends every body to Redis as a claim, and a consumer that redeems
//! them at the gateway.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use ankusa_drills_brokers::{Broker, Redis, free_port};
use ankusa_drills_check::Digest;
use bytes::Bytes;
use hyper::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::http::{Answer, Connection};
use crate::harness::load::{PATIENCE, SOURCES};
use crate::harness::node::Node;
use crate::harness::stage::{AGAIN_WITHIN, Stage};

/// A claim as a consumer receives it.
pub struct Received {
    /// The hook's id.
    pub hook: String,
    pub claim_id: String,
    pub body: Digest,
    /// The path and query that redeem it.
    path: String,
}

/// The broker, the claim store and the gateway of a stage.
pub struct Claims {
    pub redis: Redis,
    root: PathBuf,
    gateway_port: u16,
}

impl Claims {
    /// Starts Redis, and configures the stage's node for it.
    ///
    /// # Errors
    /// Redis does not start, or the configuration cannot be written.
    pub async fn set_up(stage: &mut Stage) -> Result<Self, CannotInject> {
        let redis = Redis::start().await.or_cannot("start Redis")?;
        let (root, gateway_port) = (stage.subdirectory("claims")?, free_port());
        let mut sink = redis.sink();
        sink["inline_max_bytes"] = json!(1);
        let sources = SOURCES.iter().map(|source| (source.id.to_owned(), json!({"sinks": [sink]})));
        stage.setup = stage.setup.clone().with_config(&json!({
            "node": {"roles": ["edge", "dispatch", "claim_check"]},
            "sources": Value::Object(sources.collect()),
            "claim_check": {
                "port": gateway_port,
                "store": {"type": "local", "root": root},
                "ref_signing_keys": ["the drill's signing key"],
                "read_cache_bytes": 0,
            },
        }))?;
        Ok(Self { redis, root, gateway_port })
    }

    /// Lets the node drain, and returns the claims that have arrived.
    ///
    /// # Errors
    /// The node or Redis does not respond, or a message has no signed claim.
    pub async fn receive(&mut self, node: &Node) -> Result<Vec<Received>, CannotInject> {
        node.drain(AGAIN_WITHIN).await?;
        let mut received = Vec::new();
        loop {
            sleep(Duration::from_millis(200)).await;
            let messages = self.redis.receive().await.or_cannot("receive from Redis")?;
            if messages.is_empty() {
                return Ok(received);
            }
            for message in messages {
                let invalid = || CannotInject(format!("read the claim in {message:?}"));
                received.push(Received::parse(&message.payload).ok_or_else(invalid)?);
            }
        }
    }

    /// # Errors
    /// The gateway does not respond.
    pub async fn redeem(&self, claim: &Received) -> Result<Answer, CannotInject> {
        let mut gateway = Connection::to_port(self.gateway_port).await.or_cannot("connect")?;
        let answer = gateway.send(Method::GET, &claim.path, &[], Bytes::new(), PATIENCE).await;
        answer.or_cannot("redeem a claim")
    }

    /// Returns the files in the claim store.
    #[must_use]
    pub fn packs(&self) -> BTreeSet<PathBuf> {
        fn walk(path: &Path, found: &mut BTreeSet<PathBuf>) {
            match fs::read_dir(path) {
                Ok(entries) => entries.flatten().for_each(|entry| walk(&entry.path(), found)),
                Err(_not_a_directory) => found.extend(path.is_file().then(|| path.to_owned())),
            }
        }
        let mut found = BTreeSet::new();
        walk(&self.root.join("claims"), &mut found);
        found
    }
}

impl Received {
    fn parse(payload: &[u8]) -> Option<Self> {
        let message: Value = serde_json::from_slice(payload).ok()?;
        let fields = message["claim"].as_str()?.strip_prefix("urn:ankusa:claim:v2:")?.split(':');
        let [tenant, claim_id, exp, signature] = Vec::from_iter(fields).try_into().ok()?;
        Some(Self {
            hook: message["id"].as_str()?.to_owned(),
            claim_id: claim_id.to_owned(),
            body: message["sha256"].as_str()?.parse().ok()?,
            path: format!("/v1/claims/{tenant}/{claim_id}?exp={exp}&sig={signature}"),
        })
    }
}

/// Polls a condition. Returns false if it does not hold in time.
///
/// # Errors
/// The condition cannot be evaluated.
pub async fn eventually(
    mut holds: impl AsyncFnMut() -> Result<bool, CannotInject>,
) -> Result<bool, CannotInject> {
    let began = Instant::now();
    while !holds().await? {
        if began.elapsed() >= AGAIN_WITHIN {
            return Ok(false);
        }
        sleep(Duration::from_millis(50)).await;
    }
    Ok(true)
}
