//! `ankusa ctl replays start search`: sends the result of a search to one sink, with one request per hook or as a job.
//!
//! The requests are the default, because a job needs other scopes. They leave a waiting delivery alone.

use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::api::bulk::StepQuery;
use ankusa_actors::api::dead_letters::{DeadLetterFilter, DlqReplayQuery, ReplayDeadLetters};
use ankusa_actors::api::history::{HookCriteria, SearchHistory, SearchQuery};
use ankusa_actors::api::replays::{RedeliverHook, RedeliverQuery};
use ankusa_actors::api::{ApiError, HookPath, Operation, Paging, TimeText};
use ankusa_actors::history::{DeliveryEntry, HistoryEntry, Outcome};
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::replay::{JobKind, JobRequest, NumberOrText};
use ankusa_actors::model::reply::{ONLY_BY_ID, SKIP_INTERACTIVE};
use serde::Serialize;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::{create, job_of_search, show_or_follow};
use crate::cli::ctl::call::{ApiCall, LONG_TIMEOUT};
use crate::cli::ctl::client::NodeClient;
use crate::cli::ctl::confirm::{ActionPlan, ConfirmArgs, counted};
use crate::cli::ctl::error::{ClientError, CtlError};
use crate::cli::ctl::render::{self, OutputShape};
use crate::cli::ctl::search::{self, FoundHook, MatchingHooks};
use crate::cli::ctl::warn_of_no_effect;
use crate::cli::print_error;

/// The most hooks of a command without `--job`, which does not continue after an interruption.
const MAX_RESENT: usize = 10_000;

pub(super) struct SearchReplay<'a> {
    pub(super) criteria: HookCriteria,
    pub(super) sink: &'a str,
    /// Hooks per second.
    pub(super) rate: Option<u64>,
    pub(super) job: Option<SearchJob>,
    pub(super) confirm: &'a ConfirmArgs,
}

/// The options of `--job`.
pub(super) struct SearchJob {
    pub(super) max_lag_ms: Option<u64>,
    pub(super) watch: bool,
}

#[derive(Debug, thiserror::Error)]
enum SendError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("not_redeliverable: {0}")]
    NotRedeliverable(String),
}

impl SendError {
    /// Any other error ends the command.
    fn concerns_one_hook(&self) -> bool {
        use ApiError::{Gone, HookNotFound, InvalidFilter, NotRedeliverable};

        let Self::Client(error) = self else { return true };
        matches!(
            error.api(),
            Some(
                HookNotFound { .. } | Gone { .. } | NotRedeliverable { .. } | InvalidFilter { .. }
            )
        )
    }
}

/// The result for a hook that was not skipped.
enum SendOutcome {
    Queued,
    /// It had an unfinished delivery to the sink, and got no other.
    StillQueued,
}

/// The counts are hooks.
#[derive(Default, Serialize)]
struct ReplayTotals {
    matched: usize,
    queued: u64,
    skipped: u64,
    still_queued: u64,
    incomplete: bool,
}

/// Returns a hook's deliveries to `sink` that have this outcome.
fn deliveries<'a>(hook: &'a HistoryEntry, sink: &str, outcome: Outcome) -> Vec<&'a DeliveryEntry> {
    let all = hook.deliveries.iter().filter(|delivery| delivery.outcome == outcome);
    all.filter(|delivery| delivery.replayed_to.as_ref().unwrap_or(&delivery.sink) == sink).collect()
}

fn has_delivery(hook: &HistoryEntry, sink: &str, outcome: Outcome) -> bool {
    !deliveries(hook, sink, outcome).is_empty()
}

fn is_queued(hook: &HistoryEntry, sink: &str) -> bool {
    has_delivery(hook, sink, Outcome::Pending) || has_delivery(hook, sink, Outcome::Retrying)
}

/// Whether a sink is named by its type and position, such as `http:0`.
fn is_position(sink: &str) -> bool {
    sink.contains(':')
}

impl SearchReplay<'_> {
    /// Exits 1 if a hook could not be sent, or the search left some out.
    pub(super) async fn run(&self, client: &NodeClient, json: bool) -> Result<ExitCode, CtlError> {
        // One hook more than the limit shows that there are too many.
        let MatchingHooks { mut hooks, is_partial, searched_at } =
            search::matching(client, self.criteria.clone(), MAX_RESENT + 1).await?;
        if hooks.len() > MAX_RESENT && self.job.is_none() {
            return Err(format!(
                "more than {MAX_RESENT} hooks match, so nothing was sent; narrow the search, or add --job"
            ).into());
        }

        let erased = hooks.extract_if(.., |hook| hook.outcome == Outcome::Erased).count();
        if erased > 0 {
            print_error(format_args!("erased hooks left out: {erased}"));
        }
        let purged = hooks.extract_if(.., |hook| self.omits(hook)).count();
        if purged > 0 {
            print_error(format_args!(
                "purged hooks left out: {purged}; to send them, add --outcome purged"
            ));
        }

        if is_position(self.sink) {
            print_error(format_args!(
                "warning: {} is the sink that has this position now, which can be another than when the hooks arrived",
                self.sink
            ));
        }
        if self.confirm.needs_plan()
            && let Some(code) = self.confirm.decide(client, json, self.plan(&hooks, is_partial))
        {
            return Ok(code);
        }

        if let Some(job) = &self.job
            && let Some(newest) = hooks.last()
        {
            let code = self.start_job(client, job, newest.id.at_ms(), searched_at, json).await?;
            return Ok(if is_partial { ExitCode::FAILURE } else { code });
        }

        let totals =
            ReplayTotals { incomplete: is_partial, ..self.send_all(client, &hooks).await? };
        if hooks.is_empty() {
            warn_of_no_effect("", "hook");
        }
        let printed = render::print(&totals, OutputShape::Facts, json);
        Ok(if is_partial || totals.skipped > 0 { ExitCode::FAILURE } else { printed })
    }

    fn is_named(&self, hook: &HistoryEntry) -> bool {
        self.criteria.key.as_deref().and_then(HookId::parse_typed) == Some(hook.id)
    }

    /// Whether an operator has cancelled the hook, and the search does not ask for such hooks.
    fn omits(&self, hook: &HistoryEntry) -> bool {
        let selects_purged = self.criteria.outcome == Some(Outcome::Purged);
        hook.is_purged_for(self.sink) && !selects_purged && !self.is_named(hook)
    }

    /// The job ends at `until_ms`, the newest match, so that it sends no hook that arrived after the confirmation.
    /// With `searched_at`, it sends none that the sink has received while the question was open.
    async fn start_job(
        &self,
        client: &NodeClient,
        job: &SearchJob,
        until_ms: u64,
        searched_at: Option<u64>,
        json: bool,
    ) -> Result<ExitCode, CtlError> {
        let request = JobRequest {
            to_sink: Some(self.sink.to_owned()),
            rate: self.rate,
            max_lag_ms: job.max_lag_ms.map(NumberOrText::Number),
            until: Some(NumberOrText::Number(until_ms)),
            searched_at,
            ..job_of_search(JobKind::Search, &self.criteria)
        };
        show_or_follow(client, create(client, &request).await?, job.watch, json).await
    }

    fn plan(&self, hooks: &[FoundHook], is_partial: bool) -> ActionPlan {
        let matched = hooks.len() as u64;
        let may_have = |hook: &&FoundHook| {
            let successes = [Outcome::Delivered, Outcome::Skipped];
            successes.into_iter().any(|outcome| has_delivery(hook, self.sink, outcome))
        };
        let delivered = hooks.iter().filter(may_have).count();
        let waiting = hooks.iter().filter(|hook| is_queued(hook, self.sink)).count();

        let action = format!(
            "send {}{} to the sink {}, which already has {delivered} of them; {waiting} are still queued for it, and get no copy",
            if hooks.len() > MAX_RESENT { "at least " } else { "" },
            counted(matched, "hook"),
            self.sink
        );
        let facts = json!({
            "matched": matched, "already_delivered": delivered, "still_queued": waiting, "incomplete": is_partial,
        });
        ActionPlan::new(action, facts)
    }

    /// Sends the hooks one after the other, at no more than the rate.
    async fn send_all(
        &self,
        client: &NodeClient,
        hooks: &[FoundHook],
    ) -> Result<ReplayTotals, CtlError> {
        let interval = match self.rate {
            Some(rate) => Duration::from_micros(1_000_000 / rate.max(1)),
            None => Duration::ZERO,
        };

        let mut totals = ReplayTotals { matched: hooks.len(), ..ReplayTotals::default() };
        for (done, hook) in hooks.iter().enumerate() {
            let id = hook.id;
            let next_at = Instant::now() + interval;
            match send(client, hook, self.sink, self.is_named(hook)).await {
                Ok(SendOutcome::Queued) => totals.queued += 1,
                Ok(SendOutcome::StillQueued) => totals.still_queued += 1,
                Err(why) if why.concerns_one_hook() => {
                    print_error(format_args!("skipped {id}: {why}"));
                    totals.skipped += 1;
                }
                Err(why) => {
                    let matched = hooks.len();
                    return Err(
                        format!("{why}; stopped at hook {id}, after {done} of {matched}").into()
                    );
                }
            }
            sleep_until(next_at).await;
        }
        Ok(totals)
    }
}

/// Sends nothing while a delivery to `sink` is unfinished. Otherwise replays the hook's newest dead letter for it, or else queues
/// a copy. An interactive or a superseded hook is sent only if it `is_named`.
async fn send(
    client: &NodeClient,
    found: &HistoryEntry,
    sink: &str,
    is_named: bool,
) -> Result<SendOutcome, SendError> {
    let id = found.id;

    // An unfinished delivery may have ended since the search. It is sent again only if it has become a dead letter.
    let current;
    let mut hook = found;
    if is_queued(found, sink) {
        current = read_history(client, id).await?;
        hook = current.as_ref().unwrap_or(found);
        if is_queued(hook, sink) || !has_delivery(hook, sink, Outcome::Dead) {
            return Ok(SendOutcome::StillQueued);
        }
    }

    let known = &hook.deliveries;
    if is_position(sink) && !known.is_empty() && known.iter().all(|delivery| delivery.sink != sink)
    {
        let why = format!("the hook had no sink {sink}; write the sink's name");
        return Err(SendError::NotRedeliverable(why));
    }

    let dead = deliveries(hook, sink, Outcome::Dead);
    if dead.is_empty() {
        let query = RedeliverQuery { sink: Some(sink.to_owned()), ..RedeliverQuery::default() };
        let call = ApiCall::<RedeliverHook>::at(&HookPath::new(id.as_str())).query(&query);
        for_one_hook(call, is_named).send(client).await?;
    } else if !is_named && dead.iter().any(|delivery| delivery.is_dead_interaction()) {
        return Err(SendError::NotRedeliverable(ONLY_BY_ID.to_owned()));
    } else {
        let newest_ms = dead.iter().filter_map(|delivery| delivery.ended_at).max();
        replay_dead_letter(client, id, sink, newest_ms, is_named).await?;
    }
    Ok(SendOutcome::Queued)
}

fn for_one_hook<O: Operation>(call: ApiCall<O>, is_named: bool) -> ApiCall<O> {
    let call = call.timeout(LONG_TIMEOUT);
    if is_named { call } else { call.header("prefer", SKIP_INTERACTIVE) }
}

async fn read_history(
    client: &NodeClient,
    id: HookId,
) -> Result<Option<HistoryEntry>, ClientError> {
    let query = SearchQuery {
        criteria: HookCriteria { key: Some(id.to_string()), ..HookCriteria::default() },
        page: Paging { limit: Some(1), cursor: None },
        ..SearchQuery::default()
    };
    let page = ApiCall::<SearchHistory>::new().query(&query).fetch(client).await?;
    Ok(page.into_typed().hooks.pop())
}

/// The time `ended_at_ms` selects one dead letter, and spares the node a scan of the others.
async fn replay_dead_letter(
    client: &NodeClient,
    id: HookId,
    sink: &str,
    ended_at_ms: Option<u64>,
    is_named: bool,
) -> Result<(), SendError> {
    let ended_at = ended_at_ms.map(TimeText::of_ms);
    let mut query = DlqReplayQuery {
        filter: DeadLetterFilter {
            since: ended_at.clone(),
            until: ended_at,
            sink: Some(sink.to_owned()),
            ..DeadLetterFilter::default()
        },
        id: Some(id),
        ..DlqReplayQuery::default()
    };
    loop {
        let call = for_one_hook(ApiCall::<ReplayDeadLetters>::new().query(&query), is_named);
        let step = call.fetch(client).await?.into_typed();
        if step.replayed.moved != 0 {
            return Ok(());
        }
        if step.next_cursor.is_none() {
            let why = "its dead letter is gone or unreadable, or has no sink";
            return Err(SendError::NotRedeliverable(why.to_owned()));
        }
        query.step = StepQuery { cursor: step.next_cursor, ..StepQuery::default() };
    }
}
