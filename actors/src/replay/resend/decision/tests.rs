//! The decisions that depend on times and on rare outcomes. The usual states run against a whole node.

use std::sync::Arc;

use async_trait::async_trait;
use serde_json::{Value, from_value, json};

use super::{CopyReason, HookState, LeaveReason, ResendAction, ResendRules};
use crate::dispatch::Pauses;
use crate::history::{HistoryQuery, Outcome};
use crate::model::ids::{HookId, Seq};
use crate::model::keys::DeliveryKey;
use crate::model::replay::SkipReason;
use crate::ports::{self, Delivery, Sink};
use crate::sources::Source;

const SEARCHED_AT_MS: u64 = 100_000;

const REPEAT: ResendAction = ResendAction::Copy(CopyReason::Repeat);
const ALREADY_SENT: ResendAction = ResendAction::Leave(LeaveReason::AlreadySent);
const HAS_IT: ResendAction = ResendAction::Leave(LeaveReason::Delivered);
const FILTERED: ResendAction = ResendAction::Leave(LeaveReason::Filtered);

struct Named(&'static str);

#[async_trait]
impl Sink for Named {
    fn module(&self) -> &'static str {
        "Elixir.Ankusa.Sink.Http"
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    fn name(&self) -> Option<&str> {
        Some(self.0)
    }

    async fn deliver(&self, _delivery: &Delivery) -> ports::Outcome {
        ports::Outcome::Ok
    }
}

fn rules() -> ResendRules {
    ResendRules {
        query: HistoryQuery::default(),
        to_sink: None,
        keeps_dead_letters: false,
        undelivered_only: false,
        lists_hooks: false,
        is_job: true,
        is_search_job: false,
        replay_id: HookId::v7(1, 1),
        repeated_jobs: Vec::new(),
        searched_at_ms: SEARCHED_AT_MS,
        now_ms: SEARCHED_AT_MS + 1_000,
        pauses: Pauses::default(),
    }
}

const ROW: DeliveryKey = DeliveryKey { seq: Seq(1), sink: 0 };

fn ended(sink: &str, outcome: &str, at_ms: u64) -> Value {
    json!({"sink": sink, "seq": 1, "outcome": outcome, "ended_at": at_ms, "attempts": []})
}

fn replay(from_sink: &str, is_repeat: bool) -> ResendAction {
    ResendAction::Replay { from_sink: from_sink.to_owned(), row: ROW, is_repeat }
}

/// Returns the actions for the sinks `worker` and `audit`.
fn actions(rules: &ResendRules, deliveries: &[Value]) -> Vec<ResendAction> {
    let source = Source::new("shop", vec![Arc::new(Named("worker")), Arc::new(Named("audit"))]);
    let entry = json!({
        "id": HookId::v7(1, 2).as_str(), "seq": 1, "source_id": "shop", "tenant_id": "default", "received_at": 1,
        "idempotency_key": "key", "size": 1, "outcome": "unknown", "deliveries": deliveries,
    });
    let entry = from_value(entry).unwrap();
    let decisions = rules.decide(HookState { entry: &entry, source: &source });
    decisions.into_iter().map(|decision| decision.action).collect()
}

#[test]
fn a_success_since_the_search_or_of_a_resend_just_before_it_is_not_repeated_at_any_sink() {
    for (at_ms, is_resend, expected) in [
        (SEARCHED_AT_MS, false, [ALREADY_SENT, HAS_IT]),
        (SEARCHED_AT_MS - 1, false, [REPEAT, REPEAT]),
        (SEARCHED_AT_MS - 2_000, true, [ALREADY_SENT, HAS_IT]),
        (SEARCHED_AT_MS - 2_001, true, [REPEAT, REPEAT]),
    ] {
        let mut success = ended("worker", "delivered", at_ms);
        success["replay_id"] = json!(is_resend.then_some("another"));
        assert_eq!(
            actions(&rules(), &[success, ended("audit", "delivered", 5)]),
            expected,
            "{at_ms}"
        );
    }
}

#[test]
fn a_copy_goes_only_to_the_sinks_with_the_greatest_need() {
    let undelivered = ResendRules { undelivered_only: true, ..rules() };
    let listed = ResendRules { lists_hooks: true, ..rules() };
    let [evicted, expired, unselected] =
        [CopyReason::Lost, CopyReason::Expired, CopyReason::Unselected].map(ResendAction::Copy);
    for (rules, outcomes, expected) in [
        (&rules(), ["delivered", "evicted"], [HAS_IT, evicted]),
        (&rules(), ["delivered", "expired"], [REPEAT, expired.clone()]),
        (&undelivered, ["delivered", "expired"], [HAS_IT, expired]),
        (&undelivered, ["purged", "unknown"], [HAS_IT, HAS_IT]),
        (&listed, ["delivered", "filtered"], [REPEAT, FILTERED]),
        (&listed, ["filtered", "filtered"], [unselected.clone(), unselected]),
        (&rules(), ["filtered", "filtered"], [FILTERED, FILTERED]),
    ] {
        let deliveries = [ended("worker", outcomes[0], 5), ended("audit", outcomes[1], 5)];
        assert_eq!(actions(rules, &deliveries), expected, "{outcomes:?}");
    }
}

#[test]
fn a_job_omits_a_purged_hook_unless_it_selects_that_outcome() {
    const PURGED: ResendAction = ResendAction::Leave(LeaveReason::Purged);
    let query = HistoryQuery { outcome: Some(Outcome::Purged), ..HistoryQuery::default() };
    let purged = ended("worker", "purged", 5);
    let both = [purged.clone(), ended("audit", "delivered", 5)];
    assert_eq!(actions(&rules(), &both), [PURGED, REPEAT]);
    assert_eq!(actions(&ResendRules { is_search_job: true, ..rules() }, &both), [PURGED, REPEAT]);
    assert_eq!(actions(&ResendRules { query, ..rules() }, &both), [REPEAT]);
    assert_eq!(actions(&ResendRules { is_job: false, ..rules() }, &both), [REPEAT, REPEAT]);

    let resent = [purged.clone(), ended("worker", "delivered", 6)];
    assert_eq!(actions(&rules(), &resent), [REPEAT, FILTERED]);

    let to_new_sink = ResendRules { to_sink: Some("audit".to_owned()), ..rules() };
    assert_eq!(actions(&to_new_sink, &[purged]), [PURGED]);
}

#[test]
fn only_a_sole_successor_takes_over_the_dead_letter_of_a_removed_sink() {
    const NO_SINK: ResendAction = ResendAction::Leave(LeaveReason::Skipped(SkipReason::NoSink));
    let query = HistoryQuery { outcome: Some(Outcome::Dead), ..HistoryQuery::default() };
    let rules = ResendRules { query, ..rules() };
    for (others, expected) in [
        (&["audit"][..], replay("old", false)),
        (&[], NO_SINK),
        (&["audit", "worker"], NO_SINK),
        (&["audit", "older"], NO_SINK),
    ] {
        let mut deliveries = vec![ended("old", "dead", 5)];
        deliveries.extend(others.iter().map(|sink| ended(sink, "delivered", 5)));
        assert_eq!(actions(&rules, &deliveries), [expected], "{others:?}");
    }
}

#[test]
fn a_renamed_sink_may_have_the_hooks_of_its_former_name() {
    let deliveries = [ended("old", "delivered", 5), ended("audit", "delivered", 5)];
    assert_eq!(actions(&rules(), &deliveries), [REPEAT, REPEAT]);

    let undelivered = ResendRules { undelivered_only: true, lists_hooks: true, ..rules() };
    assert_eq!(actions(&undelivered, &deliveries), [HAS_IT, HAS_IT]);
}

#[test]
fn an_outcome_selects_its_sinks_and_a_sink_that_has_gained_a_name_keeps_its_deliveries() {
    let query = HistoryQuery { outcome: Some(Outcome::Dead), ..HistoryQuery::default() };
    let deliveries = [ended("http:0", "dead", 5), ended("audit", "retrying", 5)];
    assert_eq!(actions(&ResendRules { query, ..rules() }, &deliveries), [replay("worker", false)]);
}

#[test]
fn a_take_over_by_a_sink_that_has_the_hook_is_a_repeat() {
    let deliveries = [ended("removed", "dead", 5), ended("worker", "delivered", 5)];
    let to_worker = ResendRules { to_sink: Some("worker".to_owned()), ..rules() };
    assert_eq!(actions(&to_worker, &deliveries), [replay("removed", true)]);
    assert_eq!(
        actions(&ResendRules { undelivered_only: true, ..to_worker }, &deliveries),
        [HAS_IT]
    );
}

#[test]
fn a_sink_that_only_selects_the_hooks_keeps_its_dead_letter_unless_it_is_removed() {
    let deliveries = [ended("worker", "dead", 5), ended("removed", "dead", 5)];
    for (sink, expected) in [
        ("worker", ResendAction::Copy(CopyReason::Unselected)),
        ("removed", replay("removed", false)),
    ] {
        let rules = ResendRules {
            query: HistoryQuery { sink: Some(sink.to_owned()), ..HistoryQuery::default() },
            to_sink: Some("audit".to_owned()),
            keeps_dead_letters: true,
            ..rules()
        };
        assert_eq!(actions(&rules, &deliveries), [expected], "{sink}");
    }
}
