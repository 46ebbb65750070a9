//! `ankusa ctl replays start search`: sends the result of a search to one sink, with one request per hook or as a job.
//!
//! The requests remain the default, because a job needs other scopes and a node after 0.4.0. They leave a waiting delivery alone.

use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::api::history::HistoryPage;
use ankusa_actors::history::{DeliveryEntry, HistoryEntry, Outcome};
use ankusa_actors::model::replay::JobKind;
use ankusa_actors::model::reply::{ONLY_BY_ID, SKIP_INTERACTIVE};
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::super::{print_error, print_result};
use super::client::NodeClient;
use super::confirm::{ActionPlan, ConfirmArgs, counted};
use super::search::{self, FoundHook, MatchingHooks};
use super::sources::render_value;
use super::untyped::{LONG_TIMEOUT, UntypedCall, in_path, with_query};
use super::{replays, warn_of_no_effect};

/// The most hooks of a command without `--job`, which does not continue after an interruption.
const MAX_RESENT: usize = 10_000;

/// The error codes that concern one hook. Any other error ends the command.
const OF_ONE_HOOK: [&str; 4] = ["hook_not_found", "gone", "not_redeliverable", "invalid_filter"];

pub(super) struct SearchReplay<'a> {
    pub(super) parameters: Vec<(&'static str, String)>,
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

/// A response to `POST /v1/dlq/replay`.
#[derive(Deserialize)]
struct Step {
    replayed: Replayed,
    next_cursor: Option<String>,
}

#[derive(Deserialize)]
struct Replayed {
    moved: u64,
}

/// The result for a hook that was not skipped.
enum SendOutcome {
    Queued,
    /// It had an unfinished delivery to the sink, and got no other.
    StillQueued,
}

#[derive(Default)]
struct ReplayTotals {
    queued: u64,
    still_queued: u64,
    skipped: u64,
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
    pub(super) async fn run(&self, client: &NodeClient, json: bool) -> Result<ExitCode, String> {
        // One hook more than the limit shows that there are too many.
        let MatchingHooks { mut hooks, is_partial, searched_at } = search::matching(
            client,
            super::reply::read(&self.parameters.iter().cloned().collect())?,
            MAX_RESENT + 1,
        )
        .await?;
        if hooks.len() > MAX_RESENT && self.job.is_none() {
            return Err(format!(
                "more than {MAX_RESENT} hooks match, so nothing was sent; narrow the search, or add --job"
            ));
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
        let plan = async || Ok(self.plan(&hooks, is_partial));
        if let Some(code) = self.confirm.check(client, json, plan).await? {
            return Ok(code);
        }

        if let Some(job) = &self.job
            && let Some(newest) = hooks.last()
        {
            let code = self.start_job(client, job, newest.id.at_ms(), searched_at, json).await?;
            return Ok(if is_partial { ExitCode::FAILURE } else { code });
        }

        let ReplayTotals { queued, still_queued, skipped } = self.send_all(client, &hooks).await?;
        if hooks.is_empty() {
            warn_of_no_effect("", "hook");
        }
        let totals = json!({
            "matched": hooks.len(),
            "queued": queued,
            "skipped": skipped,
            "still_queued": still_queued,
            "incomplete": is_partial,
        });
        let printed = print_result(&render_value(&totals, json));
        Ok(if is_partial || skipped > 0 { ExitCode::FAILURE } else { printed })
    }

    fn is_named(&self, hook: &HistoryEntry) -> bool {
        self.parameters.iter().any(|(_, value)| value == hook.id.as_str())
    }

    /// Whether an operator has cancelled the hook, and the search does not ask for such hooks.
    fn omits(&self, hook: &HistoryEntry) -> bool {
        let selects_purged = self.parameters.iter().any(|(name, value)| {
            *name == "outcome" && Outcome::parse(value) == Some(Outcome::Purged)
        });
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
    ) -> Result<ExitCode, String> {
        let mut request = json!({
            "kind": JobKind::Search.as_str(), "to_sink": self.sink, "rate": self.rate, "max_lag_ms": job.max_lag_ms,
        });
        for (name, value) in &self.parameters {
            request[name] = json!(value);
        }
        request["until"] = json!(until_ms);
        request["searched_at"] = json!(searched_at);

        let call = replays::create(request);
        if job.watch {
            replays::follow(client, call, json).await
        } else {
            call.show(client, json).await
        }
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
    ) -> Result<ReplayTotals, String> {
        let interval = match self.rate {
            Some(rate) => Duration::from_micros(1_000_000 / rate.max(1)),
            None => Duration::ZERO,
        };

        let mut totals = ReplayTotals::default();
        for (done, hook) in hooks.iter().enumerate() {
            let id = hook.id;
            let next_at = Instant::now() + interval;
            match send(client, hook, self.sink, self.is_named(hook)).await {
                Ok(SendOutcome::Queued) => totals.queued += 1,
                Ok(SendOutcome::StillQueued) => totals.still_queued += 1,
                Err(why) if OF_ONE_HOOK.iter().any(|code| why.starts_with(code)) => {
                    print_error(format_args!("skipped {id}: {why}"));
                    totals.skipped += 1;
                }
                Err(why) => {
                    let matched = hooks.len();
                    return Err(format!("{why}; stopped at hook {id}, after {done} of {matched}"));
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
) -> Result<SendOutcome, String> {
    let id = found.id.to_string();

    // An unfinished delivery may have ended since the search. It is sent again only if it has become a dead letter.
    let current;
    let mut hook = found;
    if is_queued(found, sink) {
        current = read_history(client, &id).await?;
        hook = current.as_ref().unwrap_or(found);
        if is_queued(hook, sink) || !has_delivery(hook, sink, Outcome::Dead) {
            return Ok(SendOutcome::StillQueued);
        }
    }

    let known = &hook.deliveries;
    if is_position(sink) && !known.is_empty() && known.iter().all(|delivery| delivery.sink != sink)
    {
        return Err(format!(
            "not_redeliverable: the hook had no sink {sink}; write the sink's name"
        ));
    }

    let dead = deliveries(hook, sink, Outcome::Dead);
    if dead.is_empty() {
        let path = format!("/v1/hooks/{}/redeliver", in_path(&id));
        let call = UntypedCall::post(with_query(&path, [("sink", Some(sink.to_owned()))]));
        let call = if is_named { call } else { call.prefer(SKIP_INTERACTIVE) };
        call.timeout(LONG_TIMEOUT).object(client).await?;
    } else if !is_named && dead.iter().any(|delivery| delivery.is_dead_interaction()) {
        return Err(format!("not_redeliverable: {ONLY_BY_ID}"));
    } else {
        let newest_ms = dead.iter().filter_map(|delivery| delivery.ended_at).max();
        replay_dead_letter(client, &id, sink, newest_ms, is_named).await?;
    }
    Ok(SendOutcome::Queued)
}

async fn read_history(client: &NodeClient, id: &str) -> Result<Option<HistoryEntry>, String> {
    let query = [("key", Some(id.to_owned())), ("limit", Some("1".to_owned()))];
    let page: HistoryPage =
        UntypedCall::get(with_query("/v1/history", query)).fetch(client).await?;
    Ok(page.hooks.into_iter().next())
}

/// The time `ended_at_ms` selects one dead letter, and spares the node a scan of the others.
async fn replay_dead_letter(
    client: &NodeClient,
    id: &str,
    sink: &str,
    ended_at_ms: Option<u64>,
    is_named: bool,
) -> Result<(), String> {
    let ended_at = ended_at_ms.map(|ms| ms.to_string());
    let mut cursor = None;
    loop {
        let query = [
            ("id", Some(id.to_owned())),
            ("sink", Some(sink.to_owned())),
            ("since", ended_at.clone()),
            ("until", ended_at.clone()),
            ("cursor", cursor),
        ];
        let call = UntypedCall::post(with_query("/v1/dlq/replay", query));
        let call = if is_named { call } else { call.prefer(SKIP_INTERACTIVE) };
        let step: Step = call.timeout(LONG_TIMEOUT).fetch(client).await?;
        if step.replayed.moved != 0 {
            return Ok(());
        }

        cursor = step.next_cursor;
        if cursor.is_none() {
            return Err("not_redeliverable: its dead letter is gone or unreadable, or has no sink"
                .to_owned());
        }
    }
}
