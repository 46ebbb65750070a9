//! `ankusa ctl replays start search`: sends the result of a search to one sink, with one request per hook.
//!
//! The console's `resend.js` follows the same rules.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::history::{DeliveryEntry, HistoryEntry, Outcome};
use serde::Deserialize;
use serde_json::json;
use tokio::time::{Instant, sleep_until};

use super::super::print_error;
use super::call::{Call, LONG_LIMIT, in_path, with_query};
use super::client::Client;
use super::confirm::{Confirm, Plan, counted};
use super::export::Page;
use super::{jobs, search, warn_of_no_effect};

/// The most hooks of one command. It is no job, so it does not continue after an interruption.
const MAX_RESENT: usize = 10_000;

/// The error codes that concern one hook. Any other error ends the command.
const OF_ONE_HOOK: [&str; 4] = ["hook_not_found", "gone", "not_redeliverable", "invalid_filter"];

pub(super) struct Resend<'a> {
    pub(super) parameters: Vec<(&'static str, String)>,
    pub(super) sink: &'a str,
    /// Hooks per second.
    pub(super) rate: Option<u64>,
    pub(super) confirm: &'a Confirm,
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

/// Returns a hook's deliveries to `sink` that have this outcome.
fn deliveries<'a>(hook: &'a HistoryEntry, sink: &str, outcome: Outcome) -> Vec<&'a DeliveryEntry> {
    let all = hook.deliveries.iter().filter(|it| it.outcome == outcome);
    all.filter(|it| it.replayed_to.as_ref().unwrap_or(&it.sink) == sink).collect()
}

fn is_queued(hook: &HistoryEntry, sink: &str) -> bool {
    [Outcome::Pending, Outcome::Retrying].iter().any(|it| !deliveries(hook, sink, *it).is_empty())
}

impl Resend<'_> {
    /// Exits 1 if a hook could not be sent, or the search left some out.
    pub(super) async fn run(self, client: &Client, json: bool) -> Result<ExitCode, String> {
        let (hooks, is_partial) = search::matching(client, self.parameters, MAX_RESENT + 1).await?;
        if hooks.len() > MAX_RESENT {
            return Err(format!(
                "more than {MAX_RESENT} hooks match, so nothing was sent; narrow the search, or start a dlq or archive job"
            ));
        }
        let has =
            |hook: &&search::Hook| !deliveries(hook, self.sink, Outcome::Delivered).is_empty();
        let (matched, delivered) = (hooks.len() as u64, hooks.iter().filter(has).count());
        let waiting = hooks.iter().filter(|hook| is_queued(hook, self.sink)).count();
        let action = format!(
            "send {} to the sink {}, which already has {delivered} of them; {waiting} are still queued for it, and get no copy",
            counted(matched, "hook"),
            self.sink
        );
        if self.sink.contains(':') {
            print_error(format_args!(
                "warning: {} is the sink that has this position now, which can be another than when the hooks arrived",
                self.sink
            ));
        }
        let facts = json!({
            "matched": matched, "already_delivered": delivered, "still_queued": waiting, "incomplete": is_partial,
        });
        let plan = Plan::new(action, facts);
        if let Some(code) = self.confirm.check(client, json, async || Ok(plan)).await? {
            return Ok(code);
        }
        let mut totals =
            BTreeMap::from(["queued", "still_queued", "skipped"].map(|it| (it, 0_u64)));
        let step =
            self.rate.map_or(Duration::ZERO, |rate| Duration::from_micros(1_000_000 / rate.max(1)));
        for (done, hook) in hooks.iter().enumerate() {
            let (id, next) = (hook.id, Instant::now() + step);
            let result = match send(client, hook, self.sink).await {
                Ok(result) => result,
                Err(why) if OF_ONE_HOOK.iter().any(|code| why.starts_with(code)) => {
                    print_error(format_args!("skipped {id}: {why}"));
                    "skipped"
                }
                Err(why) => {
                    return Err(format!("{why}; stopped at hook {id}, after {done} of {matched}"));
                }
            };
            *totals.entry(result).or_default() += 1;
            sleep_until(next).await;
        }
        if matched == 0 {
            warn_of_no_effect("", "hook");
        }
        let is_complete = !is_partial && totals["skipped"] == 0;
        let totals = [("matched", matched)].into_iter().chain(totals);
        let totals = totals.map(|(name, it)| (name.to_owned(), json!(it)));
        let printed = jobs::show(
            totals.chain([("incomplete".to_owned(), json!(is_partial))]).collect(),
            json,
        );
        Ok(if is_complete { printed } else { ExitCode::FAILURE })
    }
}

/// Sends nothing while a delivery to `sink` is unfinished. Otherwise replays the hook's newest dead letter for it, or else queues
/// a copy. Returns the name of the total that counts it.
async fn send(client: &Client, found: &HistoryEntry, sink: &str) -> Result<&'static str, String> {
    let (id, mut hook) = (found.id.to_string(), found);
    let page: Page<HistoryEntry>;
    if is_queued(hook, sink) {
        // The delivery may have ended since the search.
        let call = Call::get(with_query(
            "/v1/history",
            [("key", Some(id.clone())), ("limit", Some("1".to_owned()))],
        ));
        page = call.fetch(client).await?;
        hook = page.hooks.first().unwrap_or(found);
        if is_queued(hook, sink) || deliveries(hook, sink, Outcome::Dead).is_empty() {
            return Ok("still_queued");
        }
    }
    let known = &hook.deliveries;
    if sink.contains(':') && !known.is_empty() && known.iter().all(|it| it.sink != sink) {
        return Err(format!(
            "not_redeliverable: the hook had no sink {sink}; write the sink's name"
        ));
    }
    let dead = deliveries(hook, sink, Outcome::Dead);
    if dead.is_empty() {
        let path = format!("/v1/hooks/{}/redeliver", in_path(&id));
        let call = Call::post(with_query(&path, [("sink", Some(sink.to_owned()))]));
        return call.timeout(LONG_LIMIT).object(client).await.map(|_| "queued");
    }
    // The time selects one dead letter, and spares the node a scan of the others.
    let newest = dead.iter().filter_map(|it| it.ended_at).max().map(|at| at.to_string());
    let target = |cursor| {
        let (since, until) = (newest.clone(), newest.clone());
        let (id, sink) = (Some(id.clone()), Some(sink.to_owned()));
        let query =
            [("id", id), ("sink", sink), ("since", since), ("until", until), ("cursor", cursor)];
        with_query("/v1/dlq/replay", query)
    };
    let mut cursor = None;
    loop {
        let call = Call::post(target(cursor)).timeout(LONG_LIMIT);
        let step: Step = call.fetch(client).await?;
        cursor = step.next_cursor;
        if step.replayed.moved != 0 {
            return Ok("queued");
        } else if cursor.is_none() {
            return Err("not_redeliverable: its dead letter is gone or unreadable, or has no sink"
                .to_owned());
        }
    }
}
