//! `POST /v1/hooks/{id}/resend`: sends one hook again.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::decision::{HookState, LeaveReason, ResendAction, ResendRules, SinkDecision};
use super::request::HookRequest;
use super::sender::{ClosedBreakers, DecidedHook, ResendSender};
use super::skipped::settle_skips;
use crate::archive::FoundHook;
use crate::audit::AuditHandle;
use crate::dispatch::Pauses;
use crate::history::HistoryQuery;
use crate::model::filter::Selection;
use crate::model::ids::HookId;
use crate::replay::{ReplayError, ReplayerArgs};

#[derive(Debug, Default)]
pub struct ResendOptions {
    pub sink: Option<String>,
    pub to_sink: Option<String>,
    pub undelivered_only: bool,
    /// The node's time at which the caller saw the hook. A sink that has received it since gets nothing.
    pub searched_at_ms: u64,
    pub is_dry_run: bool,
}

pub(crate) struct HookResend {
    pub(crate) hook: FoundHook,
    pub(crate) options: ResendOptions,
}

/// What a resend has done, or in a dry run what it would do.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ResendReport {
    pub id: String,
    /// Unix milliseconds.
    pub searched_at: u64,
    pub sinks: Vec<SinkResult>,
}

/// The action of a resend for one sink.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ResendResult")]
pub struct SinkResult {
    pub sink: String,
    pub action: SinkAction,
    /// The sink gets the hook, although it has it or may have it.
    pub repeats: bool,
    /// The sink should get the hook, and is paused.
    pub paused: bool,
    /// The cause of `none`: `already_sent`, `delivered`, `filtered`, `purged`, `paused`, `waits_for_other_sink`, or a reason of a
    /// job's `skipped_by`.
    pub reason: Option<String>,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "ResendAction")]
pub enum SinkAction {
    /// The waiting delivery is attempted now.
    Retry,
    /// A dead letter is queued again.
    Replay,
    /// The sink gets a copy of the hook.
    Copy,
    /// The sink gets nothing.
    None,
}

impl SinkResult {
    fn new(
        decision: SinkDecision,
        rules: &ResendRules,
        hook: HookState<'_>,
        selection: &Selection,
    ) -> Self {
        let paused = rules.is_held_by_pause(hook, &decision);
        let is_ordered = hook
            .sink(&decision.sink)
            .and_then(|sink| hook.source.lanes.of_sink(sink.index))
            .is_some();
        let is_undecided =
            hook.sink(&decision.sink).is_some_and(|sink| selection.is_undecided_for(sink.index));
        let repeats = decision.action.is_repeat();
        let left_out = |why: LeaveReason| (SinkAction::None, Some(why.as_str()), why.explanation());
        let (action, reason, message) = match &decision.action {
            ResendAction::Retry(_) if !hook.can_receive(&decision.sink) => (
                SinkAction::Retry,
                None,
                "its waiting delivery becomes a dead letter now, because the sink is disabled or gone",
            ),
            ResendAction::Retry(_) if is_ordered => (
                SinkAction::Retry,
                None,
                "its waiting delivery is attempted now, unless an earlier hook of its lane still waits",
            ),
            ResendAction::Retry(_) => {
                (SinkAction::Retry, None, "its waiting delivery is attempted now")
            }
            ResendAction::Replay { .. } if repeats => (
                SinkAction::Replay,
                None,
                "it takes over another sink's dead letter, although it has the hook",
            ),
            ResendAction::Replay { from_sink, .. } if *from_sink != decision.sink => {
                (SinkAction::Replay, None, "it takes over another sink's dead letter")
            }
            ResendAction::Replay { .. } if is_undecided => (
                SinkAction::Replay,
                None,
                "its dead letter is queued again, although its filter cannot decide the hook",
            ),
            ResendAction::Replay { .. } => {
                (SinkAction::Replay, None, "its dead letter is queued again")
            }
            ResendAction::Copy(_) if repeats => {
                (SinkAction::Copy, None, "it gets a copy, although it has the hook or may have it")
            }
            ResendAction::Copy(_) => (SinkAction::Copy, None, "it gets a copy"),
            ResendAction::EndSuperseded { .. } => left_out(LeaveReason::Superseded),
            ResendAction::Leave(why) => left_out(*why),
        };
        Self {
            sink: decision.sink,
            action,
            repeats,
            paused,
            reason: reason.map(str::to_owned),
            message: message.to_owned(),
        }
    }
}

pub(in crate::replay) async fn resend_hook(
    args: &ReplayerArgs,
    request: HookResend,
    audit: Option<&AuditHandle>,
) -> Result<ResendReport, ReplayError> {
    let HookResend { hook, options } = request;
    let entry = args.search.state_of(&hook).await;
    let entry = entry.map_err(|error| ReplayError::Unavailable(error.cause))?;
    let hook = &hook.envelope;
    let sources = args.sources.now();
    let source = sources.sources.get(&hook.source_id);
    let source =
        source.ok_or_else(|| ReplayError::Unavailable("the source has changed".to_owned()))?;
    let state = HookState { entry: &entry, source };

    let now_ms = args.clock.now_ms();
    let rules = ResendRules {
        query: HistoryQuery { sink: options.sink, ..HistoryQuery::default() },
        to_sink: options.to_sink,
        keeps_dead_letters: false,
        undelivered_only: options.undelivered_only,
        lists_hooks: true,
        is_job: false,
        is_search_job: false,
        replay_id: HookId::v7(now_ms, args.entropy.bits()),
        repeated_jobs: Vec::new(),
        searched_at_ms: options.searched_at_ms.min(now_ms),
        now_ms,
        pauses: Pauses::read(&args.store).await?,
    };
    let mut decisions = rules.decide(state);
    rules.check_request(&mut decisions, state, HookRequest::Read(hook), true);

    if !options.is_dry_run {
        let sender =
            ResendSender { args, audit, replay_id: rules.replay_id, spares_retries: false };
        let mut decided = DecidedHook {
            state,
            request: Some(hook),
            decisions,
            is_by_hand: true,
            ends_delay: true,
            is_sent: false,
        };
        sender.send(std::slice::from_mut(&mut decided), &mut ClosedBreakers::new()).await?;
        decisions = decided.decisions;

        // The hook is on its way, so an error would make the caller send it twice.
        if let Err(error) = settle_skips(&args.store, state, &decisions, false).await {
            warn!(%error, hook = %hook.id, "cannot record the resend of a skipped delivery");
        }
    }

    let selection = source.selector().select(hook);
    let result = |decision| SinkResult::new(decision, &rules, state, &selection);
    Ok(ResendReport {
        id: hook.id.to_string(),
        searched_at: rules.searched_at_ms,
        sinks: decisions.into_iter().map(result).collect(),
    })
}
