//! Changes of every owner run concurrently while the disk fails, actors crash and power is cut. At every step, the state
//! that the trail implies must be the stored state: no change without its row, and no row without its change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::dispatch::ReplayStep;
use ankusa_actors::edge::{QuarantinePurgeStep, RouteChange, SourceChange};
use ankusa_actors::model::audit::{Entry, Usage};
use ankusa_actors::model::bulk::{Purgeable, Selection};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass::IoError;
use ankusa_actors::model::keys::{
    DeadKey, META_AUDIT_USAGE, RateLimitKey, RouteKey, SourceKey, SourceRevisionKey, read_tolerant,
};
use ankusa_actors::model::route::{self, RouteFields, RouteSpec};
use ankusa_actors::model::stored_source::SourceName;
use ankusa_actors::ports::Pair;
use ankusa_actors::ports::sim::{Fault, SimOp};
use serde_json::{Value, from_value, json};

use super::{World, limit, trail};
use crate::common::harsh::Harshness;
use crate::common::{millis, of_tenant, seeds};
use crate::simulation::Chance;

const DEAD: u64 = 40;
const HELD: u64 = 40;
const CHILDREN: [&str; 9] = [
    "audit",
    "audit",
    "services",
    "store",
    "dispatch",
    "quarantine",
    "source_store",
    "route_store",
    "rate_limiter",
];

/// Makes one request, and returns whether it was confirmed.
async fn request(admin: Admin, kind: u64, n: u64) -> bool {
    let (name, tenant) = (format!("n{}", n % 3), format!("t{}", n % DEAD));
    let source = SourceName::new("acme", &name).unwrap();
    let spec = Box::new(from_value(json!({"sinks": [{"type": "log"}]})).unwrap());
    match kind {
        0 => admin.change_source(SourceChange::Create { name: source, spec }).await.is_ok(),
        1 => admin.replace_source(source, spec, None, false).await.is_ok(),
        2 => {
            admin.change_source(SourceChange::Delete { name: source, expected: None }).await.is_ok()
        }
        3 => {
            let fields = json!({"path": format!("/{name}")}).as_object().unwrap().clone();
            let spec = Box::new(RouteSpec::new(RouteFields::read(fields).unwrap()).unwrap());
            admin.routes.change(RouteChange::Put { id: name, spec }).await.is_ok()
        }
        4 => admin.routes.change(RouteChange::Delete { id: name }).await.is_ok(),
        5 => admin.set_rate_limit(&name, limit(n + 1)).await.is_ok(),
        6 => admin.delete_rate_limit(&name).await.is_ok(),
        7 => {
            let purged = admin.purge(of_tenant(&tenant, [Purgeable::Dead]), None, false).await;
            purged.is_ok_and(|purged| purged.purged.total() != 0)
        }
        8 => {
            let filter = Selection { tenant_id: Some(tenant), ..Selection::default() };
            admin.replay(ReplayStep::of(filter)).await.is_ok()
        }
        9 => {
            let purged = admin
                .purge_quarantine(QuarantinePurgeStep {
                    limit: 1,
                    ..QuarantinePurgeStep::default()
                })
                .await;
            purged.is_ok_and(|purged| purged.deleted != 0)
        }
        _ => {
            let pending = admin.audit.begin(Entry::new("blob.put", name)).await;
            let is_stored = pending.is_stored();
            millis(n % 400).await;
            pending.finish(true, Value::Null).await;
            is_stored
        }
    }
}

fn fault(chance: &mut Chance) -> Fault {
    let faults = [
        Fault::refuse(SimOp::Apply, IoError),
        Fault::apply_landed(IoError),
        Fault::apply_logged_unseen(IoError),
        Fault::refuse(SimOp::Sync, IoError),
        Fault::sync_landed(IoError),
        Fault::sync_drops_pages(IoError),
        Fault::sync_lands_and_drops_what_follows(IoError),
        Fault::refuse(SimOp::Read, IoError),
    ];
    chance.pick(&faults).after(chance.pick(&[0, 0, 1, 2]))
}

/// The state that the requests change: a number for each resource.
type State = BTreeMap<String, u64>;

fn stored_state(rows: &dyn Fn(Cf) -> Vec<Pair>) -> State {
    let default: BTreeMap<_, _> = rows(Cf::Default).into_iter().collect();
    let mut state = State::new();
    for (key, value) in &default {
        if let Some(SourceKey { tenant, name }) = SourceKey::decode(key) {
            let revision = &default[&SourceRevisionKey { tenant, name }.encode()];
            state.insert(format!("source {tenant}.{name}"), read_tolerant(revision).unwrap());
        } else if let Some(RouteKey(id)) = RouteKey::decode(key) {
            state.insert(format!("route {id}"), route::decode(key, value).unwrap().revision);
        } else if let Some(RateLimitKey(tenant)) = RateLimitKey::decode(key) {
            let limit: Value = serde_json::from_slice(value).unwrap();
            state.insert(format!("rate_limit {tenant}"), limit["burst"].as_u64().unwrap());
        }
    }
    let dead = rows(Cf::Index).iter().filter(|(key, _)| DeadKey::decode(key).is_some()).count();
    state.insert("dead".to_owned(), dead as u64);
    state.insert("held".to_owned(), rows(Cf::Quarantine).len() as u64 / 2);
    state
}

fn implied_state(audit: &[Pair]) -> State {
    let (mut state, mut dead, mut held) = (State::new(), DEAD, HELD);
    for row in trail(audit) {
        let (kind, verb) = row.action.split_once('.').unwrap();
        let resource = format!("{kind} {}", row.resource.as_ref().unwrap());
        let number = |name: &str| row.detail[name].as_u64().unwrap();
        match (kind, verb) {
            (_, "delete") => assert!(state.remove(&resource).is_some(), "{row:?}"),
            (_, "create" | "update") => {
                let before = state.insert(resource, row.revision.unwrap());
                assert_eq!(before.is_some(), verb == "update", "{row:?}");
                assert!(before.is_none_or(|before| Some(before + 1) == row.revision), "{row:?}");
            }
            ("rate_limit", _) => _ = state.insert(resource, number("burst")),
            ("queue", _) => dead -= number("dead"),
            ("dlq", _) => dead -= number("moved"),
            ("quarantine", _) => held -= number("deleted"),
            _ => assert_eq!(row.action, "blob.put"),
        }
    }
    state.extend([("dead".to_owned(), dead), ("held".to_owned(), held)]);
    state
}

fn assert_consistent(rows: &dyn Fn(Cf) -> Vec<Pair>) {
    let audit = rows(Cf::Audit);
    assert_eq!(implied_state(&audit), stored_state(rows));
    let trail = trail(&audit);
    assert!(trail.is_sorted_by(|one, next| one.seq < next.seq));
    let requests: BTreeSet<_> = trail.iter().map(|row| &row.request_id).collect();
    assert_eq!(requests.len(), trail.len(), "a request has two rows");
    let usage = rows(Cf::Default).into_iter().find(|(key, _)| key == META_AUDIT_USAGE);
    let usage = usage.and_then(|(_, value)| Usage::decode(&value)).unwrap_or_default();
    let bytes = trail.iter().map(|row| row.encode().len() as u64).sum();
    assert_eq!((usage.rows, usage.bytes), (trail.len() as u64, bytes));
}

impl World {
    async fn disturb(&mut self, chance: &mut Chance) {
        let disk = self.bench.disk.clone();
        match chance.below(24) {
            0 | 1 => disk.fail(fault(chance)),
            2 | 3 => _ = self.node().addresses().board.crash(chance.pick(&CHILDREN)),
            4 => self.cut_power(chance.pick(&[0, 0, 1, u64::MAX])).await,
            5..=7 => {
                let delay = Duration::from_millis(chance.pick(&[0, 5, 60]));
                disk.slow(chance.pick(&[SimOp::Sync, SimOp::Apply]), delay);
            }
            _ => {}
        }
        let ms = chance.pick(&[0, 1, 3, 7, 50, 300, 2_000, 6_000]);
        if self.process.fails_within(ms).await {
            self.cut_power(u64::MAX).await;
        }
    }
}

/// Returns the action and the result of each row, with whether its request was confirmed.
async fn simulate(seed: u64) -> BTreeSet<(String, String, bool)> {
    let (chance, mut world) = (&mut Chance(seed), World::with(|_| {}).await);
    world.dead_letter(DEAD).await;
    world.quarantine(HELD).await;
    world.enable_routes().await;
    let (disk, confirmed) = (world.bench.disk.clone(), Arc::new(Mutex::new(BTreeSet::new())));
    let mut harshness = Harshness::of(seed);
    for step in 0..150 {
        harshness.disturb(&disk, 8);
        for other in 0..=chance.below(2) {
            let (id, confirmed) = (format!("{step}.{other}"), Arc::clone(&confirmed));
            let request = request(world.admin(&id), chance.below(11), chance.below(1_000));
            tokio::spawn(async move {
                if request.await {
                    confirmed.lock().unwrap().insert(id);
                }
            });
        }
        millis(chance.pick(&[0, 1, 6])).await;
        world.disturb(chance).await;
        assert_consistent(&|cf| disk.rows(cf));
        assert_consistent(&|cf| disk.durable_rows(cf));
    }
    harshness.heal(&disk);
    world.cut_power(0).await;
    millis(5_000).await;
    world.admin("last").set_rate_limit("last", limit(1)).await.unwrap();
    assert_consistent(&|cf| disk.durable_rows(cf));
    let (rows, confirmed) = (disk.durable_rows(Cf::Audit), confirmed.lock().unwrap());
    assert!(rows.iter().all(|(key, _)| key[0] == b'a'), "an action is still pending");
    let trail = trail(&rows);
    let recorded: BTreeSet<_> = trail.iter().filter_map(|row| row.request_id.clone()).collect();
    assert_eq!(confirmed.difference(&recorded).next(), None, "a confirmed request has no row");
    let seen = trail.into_iter().map(|row| {
        let is_confirmed = confirmed.contains(&row.request_id.unwrap());
        (row.action, row.result, is_confirmed)
    });
    seen.collect()
}

#[test]
fn the_trail_and_the_store_agree_whatever_happens() {
    const SEEDS: u64 = 16;
    let mut seen = BTreeSet::new();
    seeds::for_each(SEEDS, async |seed| seen.extend(simulate(seed).await));
    let expected = [
        ("source.update", "ok", true),
        ("route.delete", "ok", true),
        ("queue.purge", "ok", true),
        ("dlq.replay", "ok", true),
        ("quarantine.purge", "ok", true),
        // A failed write that landed, and an action that a power cut ended.
        ("rate_limit.put", "ok", false),
        ("blob.put", "interrupted", true),
    ];
    for (action, result, is_confirmed) in expected.into_iter().filter(|_| seeds::is_full(SEEDS)) {
        let case = (action.to_owned(), result.to_owned(), is_confirmed);
        assert!(seen.contains(&case), "no seed produced {case:?}");
    }
}
