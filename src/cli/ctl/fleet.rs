//! `ankusa ctl --url A --url B`: runs one verb on several nodes concurrently.
//!
//! A node that fails is reported on standard error, and the other nodes' results are printed anyway. With `--json` the
//! output is `{"nodes": [{"url", "result"} or {"url", "error"}]}`, in the order of the options.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::admin::FleetReport;
use futures_util::future::join_all;
use hyper::Method;
use serde_json::{Map, Value, json};

use super::super::{print, print_error};
use super::archive::{self, HookArgs};
use super::call::Call;
use super::client::Client;
use super::deliveries::{self, RetryArgs};
use super::dlq::DlqVerb;
use super::render::{self, Shape};
use super::replays::{self, ReplaysVerb};
use super::status::{self, StatusArgs};
use super::verbs::Verb;
use super::{attention, chunked, count, jobs, peers, search, usage};

/// The timeout of a hook lookup on one node, which may search the archive for two minutes.
const LOOKUP_LIMIT: Duration = Duration::from_secs(600);

const NOT_FOUND: &str = "hook_not_found";

type Object = Map<String, Value>;

/// Each node's response, in the order of the options.
struct Responses<'a>(Vec<(&'a Client, Result<Object, String>)>);

pub(super) async fn run(nodes: &[Client], verb: &Verb, json: bool) -> Result<ExitCode, String> {
    let mut seen = BTreeSet::new();
    if let Some(repeated) = nodes.iter().find(|node| !seen.insert(node.to_string())) {
        return Ok(usage(&format!("--url {repeated} is given twice")));
    }
    let call = async |call: Call| Responses::of(nodes, async |node| call.object(node).await).await;
    Ok(if let Verb::Status(args) = verb {
        let read = async |node: &Client| {
            Ok(status::with_health(node, Call::get("/v1/node").object(node).await?, json).await)
        };
        let responses = Responses::of(nodes, read).await;
        let shown = responses.show(json, |all| all.statuses(args));
        args.exit_code(responses.results().map(|(_, status)| status), shown)
    } else if let Verb::Search(args) = verb {
        return search::run(nodes, args, json).await;
    } else if let Verb::Hook(args) = verb {
        return hook(nodes, args, json).await;
    } else if let Verb::Dlq(DlqVerb::List { filter, page }) = verb {
        if page.cursor.is_some() {
            return Ok(usage(
                "a cursor belongs to one node: use --cursor with that node's --url only",
            ));
        }
        let list = Call::get(filter.target("/v1/dlq", Some(page.limit), None));
        call(list).await.show(json, Responses::dead_letters)
    } else if let Verb::Dlq(DlqVerb::Replay(args)) = verb {
        if args.dry_run {
            return Ok(dry_run(nodes, &args.selection(), None, json).await);
        }
        let target = |cursor| args.target(cursor);
        let replay = async |node: &Client| {
            chunked::totals(node, chunked::REPLAY, target, &format!("{node}: ")).await
        };
        Responses::of(nodes, replay).await.show(json, Responses::sections)
    } else if let Verb::Sinks(args) = verb {
        let responses = call(args.call()?).await;
        responses.show(json, |all| if args.is_listing() { all.sinks() } else { all.sections() })
    } else if let Verb::Retry(args) = verb {
        retry(nodes, args, json).await
    } else if let Verb::Export(args) = verb {
        return super::export::run(nodes, args).await;
    } else if let Verb::Replays(ReplaysVerb::List) = verb {
        call(Call::get("/v1/replays")).await.show(json, Responses::replay_jobs)
    } else if let Verb::Replays(ReplaysVerb::Start(args)) = verb {
        if args.watch.watch || args.job.force {
            return Ok(usage("--watch and --force need a single --url"));
        } else if args.is_search() {
            return Ok(usage("the kind search and its options need a single --url"));
        }
        let request = Value::Object(args.request());
        if args.job.confirm.is_dry_run() {
            return Ok(dry_run(nodes, &count::Selection::of(&request)?, Some(&request), json).await);
        }
        call(super::replays::create(request)).await.show(json, Responses::sections)
    } else {
        usage(
            "this command takes one --url; only status, search, export, hook, sinks, retry, dlq list, dlq replay, \
             replays start and replays list take several",
        )
    })
}

async fn dry_run(
    nodes: &[Client],
    selection: &count::Selection,
    job: Option<&Value>,
    json: bool,
) -> ExitCode {
    let plan = async |node: &Client| {
        if let Some(request) = job {
            count::check(node, request).await;
        }
        let matched = selection.count(node).await?;
        let fields = [("matched", json!(matched)), ("dry_run", json!(true))];
        Ok(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect::<Object>())
    };
    Responses::of(nodes, plan).await.show(json, Responses::sections)
}

async fn retry(nodes: &[Client], args: &RetryArgs, json: bool) -> ExitCode {
    let retry = async |node: &Client| {
        let totals = deliveries::retry_totals(node, args, false, &format!("{node}: ")).await?;
        Ok(totals.unwrap_or_default())
    };
    let mut responses = Responses::of(nodes, retry).await;
    // With --id, only one node has the hook.
    if responses.results().next().is_some() {
        responses.0.retain(|(_, it)| !it.as_ref().is_err_and(|why| why.starts_with(NOT_FOUND)));
    }
    responses.show(json, Responses::sections)
}

async fn look_up<'a>(nodes: &'a [Client], args: &HookArgs) -> Responses<'a> {
    let lookup =
        async |node: &Client| Call::get(args.target("")).timeout(LOOKUP_LIMIT).object(node).await;
    Responses::of(nodes, lookup).await
}

/// Finds a hook on any node. A node that has its body and its deliveries is preferred.
async fn hook(nodes: &[Client], args: &HookArgs, json: bool) -> Result<ExitCode, String> {
    let (mut responses, mut args) = (look_up(nodes, args).await, args.clone());
    if responses.results().next().is_none()
        && let Some(identified) = args.identified(nodes, json).await?
    {
        args = identified;
        responses = look_up(nodes, &args).await;
    }
    let is_incomplete = responses.report(|why| !why.starts_with(NOT_FOUND));
    let best = responses.results().min_by_key(|(_, hook)| {
        let is_in = |location: &str| hook.get("location").is_some_and(|it| it == location);
        (is_in("history"), is_in("archive"), hook.get("history").is_none_or(Value::is_null))
    });
    let Some((node, found)) = best.map(|(node, hook)| (node, hook.clone())) else {
        if json && !args.body {
            print(&responses.to_json());
        }
        let which = if is_incomplete { "of the nodes that responded" } else { "of the nodes" };
        return Err(format!("{NOT_FOUND}: none {which} has this hook"));
    };
    if args.body || args.with_body {
        return archive::hook(node, &args, json).await;
    }
    if args.redeliver {
        // Only once, although every node can read an archived hook.
        let sent = async {
            let response =
                jobs::request(node, Method::POST, &args.target("/redeliver"), false).await?;
            jobs::object(response.ok_or("the node rejected the request")?).await
        };
        responses = Responses(vec![(node, sent.await)]);
        return Ok(responses.show(json, Responses::sections));
    }
    Ok(print(&if json { responses.to_json() } else { heading(node) + &archive::hook_text(found) }))
}

fn heading(node: &Client) -> String {
    format!("== {node}\n")
}

impl<'a> Responses<'a> {
    async fn of(
        nodes: &'a [Client],
        request: impl AsyncFn(&Client) -> Result<Object, String>,
    ) -> Self {
        let request = &request;
        let results = join_all(nodes.iter().map(|node| async move {
            // A frozen node accepts connections, and would delay the other results by a long timeout.
            Call::get("/health").send(node).await?;
            request(node).await
        }));
        let results = results.await;
        // Connection errors start with the URL.
        let without_url = |node: &Client, why: String| {
            why.strip_prefix(&format!("{node}: ")).map_or_else(|| why.clone(), str::to_owned)
        };
        let pairs = nodes.iter().zip(results);
        Self(
            pairs
                .map(|(node, result)| (node, result.map_err(|why| without_url(node, why))))
                .collect(),
        )
    }

    fn results(&self) -> impl Iterator<Item = (&'a Client, &Object)> {
        self.0.iter().filter_map(|(node, result)| Some((*node, result.as_ref().ok()?)))
    }

    /// Prints the errors that `is_failure` selects, and returns whether there was one.
    fn report(&self, is_failure: impl Fn(&str) -> bool) -> bool {
        let mut has_failed = false;
        for (node, result) in &self.0 {
            if let Some(why) = result.as_ref().err().filter(|why| is_failure(why)) {
                print_error(format_args!("{node}: {why}"));
                has_failed = true;
            }
        }
        has_failed
    }

    /// Prints the results and the errors. Any error makes the command fail.
    fn show(&self, json: bool, text: impl Fn(&Self) -> String) -> ExitCode {
        let printed = match (json, self.results().next()) {
            (true, _) => print(&self.to_json()),
            (false, Some(_)) => attention::print(&text(self)),
            (false, None) => ExitCode::FAILURE,
        };
        if self.report(|_| true) { ExitCode::FAILURE } else { printed }
    }

    fn to_json(&self) -> String {
        let nodes = self.0.iter().map(|(node, result)| match result {
            Ok(result) => json!({"url": node.to_string(), "result": result}),
            Err(why) => json!({"url": node.to_string(), "error": why}),
        });
        let (mut all, fleets) = (json!({"nodes": nodes.collect::<Vec<_>>()}), self.fleets());
        if !fleets.is_empty() {
            all["fleets"] = json!(fleets);
        }
        format!("{all}\n")
    }

    /// Empty unless the responses are the statuses of nodes with peers.
    fn fleets(&self) -> Vec<FleetReport> {
        attention::fleets(self.results().map(|(_, it)| status::list(it)))
    }

    fn sections(&self) -> String {
        let section = |(node, result): (&Client, &Object)| {
            heading(node) + &render::answer(Shape::Facts, &result.clone().into())
        };
        self.results().map(section).collect::<Vec<_>>().join("\n")
    }

    /// One attention list for all nodes, and then a section for each.
    fn statuses(&self, args: &StatusArgs) -> String {
        let unreachable = self.0.iter().filter_map(|(node, result)| {
            Some((format!("{node}: "), attention::unread(result.as_ref().err()?)))
        });
        let unreachable: Vec<_> = unreachable.collect();
        let lists = self.results().map(|(node, it)| (format!("{node}: "), status::list(it)));
        let lists = lists.chain(unreachable.iter().map(|(prefix, it)| (prefix.clone(), it)));
        let sections = self.results().map(|(node, it)| heading(node) + &args.details(it));
        let nodes = peers::summary(&self.fleets());
        attention::text(lists) + "\n" + &nodes + &sections.collect::<Vec<_>>().join("\n")
    }

    /// Every node's rows under `key`, each with its node.
    fn rows(&self, key: &str) -> Vec<Object> {
        let mut rows = Vec::new();
        for (node, result) in self.results() {
            let listed = result.get(key).and_then(Value::as_array).into_iter().flatten();
            for row in listed.filter_map(Value::as_object) {
                let node = ("node".to_owned(), json!(node.to_string()));
                rows.push([node].into_iter().chain(row.clone()).collect::<Object>());
            }
        }
        rows
    }

    /// The [`Self::rows`] in descending order of the field `time`.
    fn merged(&self, key: &str, time: &str) -> Vec<Object> {
        let mut rows = self.rows(key);
        rows.sort_by_key(|row| Reverse(row.get(time).and_then(Value::as_u64)));
        rows
    }

    fn sinks(&self) -> String {
        deliveries::sink_table(self.rows("sinks").into_iter().map(Value::Object).collect())
    }

    fn dead_letters(&self) -> String {
        let total: u64 = self.results().filter_map(|(_, page)| page.get("total")?.as_u64()).sum();
        let rows = self.merged("entries", "dead_lettered_at");
        let mut text = super::table("entries", &json!({"entries": rows, "total": total}));
        for (node, page) in self.results() {
            if let Some(cursor) = page.get("next_cursor").filter(|cursor| !cursor.is_null()) {
                text += &format!("next_cursor of {node}: {}\n", render::cell(cursor));
            }
        }
        text
    }

    fn replay_jobs(&self) -> String {
        let mut rows = self.merged("replays", "created_at");
        for row in &mut rows {
            row.retain(|name, _| name == "node" || replays::COLUMNS.contains(&name.as_str()));
        }
        super::table("replays", &json!({"replays": rows}))
    }
}
