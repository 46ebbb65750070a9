//! A broker is down for longer than `claim_check.retention_days`, and the node is killed meanwhile.
//!
//! The sweeper must keep the packs of the waiting hooks while it deletes an unleased object next to them. When the broker
//! returns, each hook arrives with the claim from before the outage, and the gateway returns its exact body. Once the grace
//! period has passed, no pack and no lease is left.

use std::collections::BTreeSet;
use std::fs;
use std::time::{Duration, SystemTime};

use ankusa_drills_brokers::Broker;
use ankusa_drills_check::Digest;
use ankusa_drills_check::store::Store;
use ankusa_drills_replay::control::Word;
use serde_json::json;

use crate::disks::faults::Faults;
use crate::harness::claims::{Claims, eventually};
use crate::harness::drill::{CannotInject, Ci, Drill, DrillOptions, Form, Needs, OrCannot, Report};
use crate::harness::node::Node;
use crate::harness::scratch::Scratch;
use crate::harness::stage::{Stage, on_a_runtime};

pub const DRILL: Drill = Drill {
    name: "sink_down",
    what: "a broker is down for longer than the retention of claims, and the node is killed: leased packs survive, every claim is redeemed after the outage, and the packs are deleted after the grace period",
    cycles_are: "outages",
    needs: Needs::Nothing,
    ci: Some(Ci { form: Form::cycles(1), budget_s: 12 }),
    canaries: &[],
    canary_form: Form::DEFAULT,
    run,
};

const OUTAGES: u64 = 3;
const HOOKS: u64 = 60;

/// Each step of the clock exceeds the retention and the grace period, which are one day each.
const STEP_MS: u64 = 3 * 86_400_000;

struct Outages {
    stage: Stage,
    claims: Claims,
    faults: Faults,
    shift_ms: u64,
}

fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    on_a_runtime(async {
        let scratch = Scratch::on_disk()?;
        let data_dir = scratch.subdirectory("data")?;
        let faults = Faults::new(&data_dir, scratch.path().join("page"))?;
        let mut stage = Stage::new(DRILL.name, options, scratch, &data_dir, 0..1).await?;
        let claims = Claims::set_up(&mut stage).await?;
        stage.setup = stage.setup.clone().with_environment(faults.environment()).with_config(&json!({
            // Without a breaker every hook is attempted, and so checked in.
            "dispatch": {"breaker_failures": 0, "retry": {"max_ms": 300, "max_attempts": 10_000}},
            "claim_check": {"retention_days": 1, "sweep_interval_ms": 50},
        }))?;
        let (mut drill, mut outages) = (Outages { stage, claims, faults, shift_ms: 0 }, 0);
        while drill.stage.goes_on(outages, OUTAGES) && drill.stage.report.violations_total == 0 {
            outages += 1;
            drill.outage(&format!("outage {outages}")).await?;
        }
        Ok(drill.stage.conclude(outages))
    })
}

impl Outages {
    async fn outage(&mut self, place: &str) -> Result<(), CannotInject> {
        self.claims.redis.kill().await.or_cannot("kill Redis")?;
        let Some(node) = self.stage.start(place).await? else { return Ok(()) };
        self.stage.send(4, HOOKS).await;
        let mut store = Store::default();
        let is_checked_in = eventually(async || {
            store = Store::decode(&node.dump().await?);
            Ok(!store.hooks.is_empty() && store.claims.len() == store.hooks.len())
        });
        let is_checked_in = is_checked_in.await?;
        self.check(place, is_checked_in, "the waiting hooks were not checked in");
        node.kill()?;
        self.stage.judge_files(place);

        let packs = self.claims.packs();
        let stray = packs.first().map(|pack| pack.with_file_name("stray")).unwrap_or_default();
        fs::write(&stray, "unleased").or_cannot("write a stray file")?;
        self.step_clock()?;
        let Some(node) = self.stage.start(place).await? else { return Ok(()) };
        sweeps(&node).await?;
        self.check(place, !stray.exists(), "the sweeper kept an expired object without a lease");
        self.check(place, self.claims.packs() == packs, "the leased packs have changed");

        self.claims.redis.restart().await.or_cannot("restart Redis")?;
        let received = self.claims.receive(&node).await?;
        sweeps(&node).await?;
        let ids: BTreeSet<_> = received.iter().map(|claim| &claim.claim_id).collect();
        let is_reused = ids == store.claims.values().map(|claim| &claim.id).collect();
        self.check(place, is_reused, "the delivered claims are not those from before the outage");
        for claim in &received {
            let answer = self.claims.redeem(claim).await?;
            let (body, status) = (Digest::of(&answer.body), answer.status);
            self.check(place, body == claim.body, &format!("{} got {status}", claim.claim_id));
            self.stage.journal.seen(&claim.hook, body, |_| true);
        }
        self.stage.drain_and_judge(&node, place).await?;

        sweeps(&node).await?;
        self.stage.stop(node, place).await?;
        self.step_clock()?;
        let Some(node) = self.stage.start(place).await? else { return Ok(()) };
        let is_empty = eventually(async || {
            Ok(node.status().await?["claims"]["leases"] == 0 && self.claims.packs().is_empty())
        });
        let is_empty = is_empty.await?;
        self.check(place, is_empty, "packs or leases remain after the grace period");
        self.stage.stop(node, place).await?;
        self.stage.judge_files(place);
        Ok(())
    }

    /// Lets days pass while the node is stopped. The store's last write moves too, or retention would wait for an hour.
    fn step_clock(&mut self) -> Result<(), CannotInject> {
        self.shift_ms += STEP_MS;
        self.stage.clock_lead_ms = self.shift_ms;
        let written_at = SystemTime::now() + Duration::from_millis(self.shift_ms);
        fs::File::open(self.stage.setup.store().join("IDENTITY"))
            .and_then(|file| file.set_modified(written_at))
            .or_cannot("change the time of a file")?;
        self.faults.set(Word::WallShiftMs, self.shift_ms)
    }

    fn check(&mut self, place: &str, holds: bool, otherwise: &str) {
        if !holds {
            self.stage.report.violated_as("I8", format!("{place}: {otherwise}"));
        }
    }
}

/// Waits until a sweep has both started and ended.
async fn sweeps(node: &Node) -> Result<(), CannotInject> {
    let count = async || {
        node.series().await.map(|all| all.sum("ankusa_claim_sweeps_total", &[]).unwrap_or(0.0))
    };
    let before = count().await?;
    let has_swept = eventually(async || Ok(count().await? >= before + 2.0)).await?;
    if has_swept { Ok(()) } else { Err(CannotInject("wait for a sweep".to_owned())) }
}
