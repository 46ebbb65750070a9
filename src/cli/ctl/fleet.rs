//! `ankusa ctl --url A --url B`: runs one verb on several nodes concurrently.
//!
//! A node that fails is reported on standard error, and the other nodes' results are printed anyway. With `--json` the
//! output is `{"nodes": [{"url", "result"} or {"url", "error"}]}`, in the order of the options.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::process::ExitCode;

use futures_util::future::join_all;
use serde_json::{Map, Value, json};

use super::super::{print_error, print_result};
use super::client::NodeClient;
use super::dlq::{self, DlqVerb};
use super::job_preview::{ReplayCount, ReplaySelection};
use super::jobs::RequestFailed;
use super::render::{self, OutputShape};
use super::replays::{self, ReplaysVerb, StartArgs};
use super::resend::{self, ResendArgs, ResendTarget};
use super::untyped::UntypedCall;
use super::verbs::CtlVerb;
use super::{attention, job_preview, other_nodes, retry, search, sinks, status, usage};

type Object = Map<String, Value>;

/// Transitional: convert each use to `node_results::NodeResults<T>`. Put the body of your verb in your own file, and leave one line here.
struct NodeResponses<'a>(Vec<(&'a NodeClient, Result<Object, RequestFailed>)>);

#[allow(clippy::wildcard_enum_match_arm, reason = "most verbs take one node")]
pub(super) async fn run(
    nodes: &[NodeClient],
    verb: &CtlVerb,
    json: bool,
) -> Result<ExitCode, super::error::CtlError> {
    let mut seen = BTreeSet::new();
    if let Some(repeated) = nodes.iter().find(|node| !seen.insert(node.to_string())) {
        return Ok(usage(&format!("--url {repeated} is given twice")));
    }

    match verb {
        CtlVerb::Status(args) => Ok(status::run_on_all(nodes, args, json).await),
        CtlVerb::Search(args) => search::run(nodes, args, json).await,
        CtlVerb::Export(args) => super::export::run(nodes, args).await,
        CtlVerb::Hook(args) => super::hooks::run_on_any(nodes, args, json).await,
        CtlVerb::Resend(args) => Ok(resend_on_all(nodes, args, json).await?),
        CtlVerb::Retry(args) => Ok(retry::run_on_all(nodes, args, json).await),
        CtlVerb::Sinks(args) => sinks::run_on_all(nodes, args, json).await,
        CtlVerb::Dlq(DlqVerb::List { filter, page }) => {
            Ok(dlq::list_on_all(nodes, filter, page, json).await)
        }
        CtlVerb::Dlq(DlqVerb::Replay(args)) => Ok(dlq::replay_on_all(nodes, args, json).await),
        CtlVerb::Replays(ReplaysVerb::List) => {
            let list = UntypedCall::get("/v1/replays");
            Ok(NodeResponses::of_call(nodes, &list).await.show(json, NodeResponses::replay_jobs))
        }
        CtlVerb::Replays(ReplaysVerb::Start(args)) => Ok(start_replays(nodes, args, json).await?),
        _ => Ok(usage(
            "this command takes one --url; only status, search, export, hook, resend, sinks, retry, dlq list, dlq replay, \
             replays start and replays list take several",
        )),
    }
}

async fn resend_on_all(
    nodes: &[NodeClient],
    args: &ResendArgs,
    json: bool,
) -> Result<ExitCode, String> {
    let Ok(ResendTarget::Matches(parameters)) = args.target() else {
        return resend::run(nodes, args, json).await;
    };

    if args.confirm.is_dry_run() {
        let plan = async |node: &NodeClient| {
            let plan = resend::plan_job(node, args, &parameters).await?;
            Ok::<_, String>(json!(plan).as_object().cloned().unwrap_or_default())
        };
        return Ok(NodeResponses::of(nodes, plan).await.show(json, NodeResponses::sections));
    }

    // One after the other, because each node can have a question.
    let mut responses = Vec::new();
    for node in nodes {
        let start =
            async |node: &NodeClient| resend::start_unwatched(node, args, &parameters).await;
        responses.extend(NodeResponses::of(std::slice::from_ref(node), start).await.0);
    }
    Ok(NodeResponses(responses).show(json, NodeResponses::sections))
}

async fn start_replays(
    nodes: &[NodeClient],
    args: &StartArgs,
    json: bool,
) -> Result<ExitCode, String> {
    if args.watch.watch || args.job.force {
        return Ok(usage("--watch and --force need a single --url"));
    }
    if args.is_search() {
        return Ok(usage("the kind search and its options need a single --url"));
    }

    let request = Value::Object(args.request());
    if args.job.confirm.is_dry_run() {
        return Ok(dry_run(nodes, &ReplaySelection::of(&request)?, &request, json).await);
    }
    let responses = NodeResponses::of_call(nodes, &replays::create(request)).await;
    responses.report_other_nodes();
    Ok(responses.show(json, NodeResponses::sections))
}

/// Prints the number of hooks that each node would replay. Each node also checks the request.
async fn dry_run(
    nodes: &[NodeClient],
    selection: &ReplaySelection,
    request: &Value,
    json: bool,
) -> ExitCode {
    let plan = async |node: &NodeClient| {
        job_preview::check(node, request).await;
        let ReplayCount { matched, fleet } = selection.count(node).await?;
        let fields = [("matched", json!(matched)), ("dry_run", json!(true))];
        let fields = fields.into_iter().chain(fleet.map(|fleet| ("fleet", json!(fleet))));
        Ok::<_, String>(fields.map(|(name, value)| (name.to_owned(), value)).collect::<Object>())
    };
    let responses = NodeResponses::of(nodes, plan).await;
    responses.report_other_nodes();
    responses.show(json, NodeResponses::sections)
}

fn heading(node: &NodeClient) -> String {
    format!("== {node}\n")
}

impl<'a> NodeResponses<'a> {
    /// Runs `request` for all nodes concurrently.
    async fn of<E: Into<RequestFailed>>(
        nodes: &'a [NodeClient],
        request: impl AsyncFn(&NodeClient) -> Result<Object, E>,
    ) -> Self {
        let request = &request;
        let results = join_all(nodes.iter().map(|node| async move {
            // A frozen node accepts connections, and would delay the other results by a long timeout.
            UntypedCall::get("/health").send(node).await?;
            request(node).await.map_err(Into::into)
        }));
        let results = results.await;

        let mut responses = Vec::new();
        for (node, result) in nodes.iter().zip(results) {
            // Connection errors start with the URL, which the output adds to every error.
            let without_url = |RequestFailed { code, text }| RequestFailed {
                code,
                text: text.trim_prefix(&format!("{node}: ")).to_owned(),
            };
            responses.push((node, result.map_err(without_url)));
        }
        Self(responses)
    }

    /// Sends the same request to all nodes.
    async fn of_call(nodes: &'a [NodeClient], call: &UntypedCall) -> Self {
        Self::of(nodes, async |node| call.object(node).await).await
    }

    /// Returns the successful responses.
    fn results(&self) -> impl Iterator<Item = (&'a NodeClient, &Object)> {
        self.0.iter().filter_map(|(node, result)| Some((*node, result.as_ref().ok()?)))
    }

    /// Names the nodes whose hooks no response covers, according to the member `fleet`.
    fn report_other_nodes(&self) {
        let members = self.results().filter_map(|(_, result)| result.get("fleet").cloned());
        let covered: Vec<_> =
            members.filter_map(|fleet| serde_json::from_value(fleet).ok()).collect();
        other_nodes::report(&covered);
    }

    /// Prints the errors that `is_failure` selects, and returns whether there was one.
    fn report(&self, is_failure: impl Fn(&RequestFailed) -> bool) -> bool {
        let mut has_failed = false;
        for (node, result) in &self.0 {
            if let Err(why) = result
                && is_failure(why)
            {
                print_error(format_args!("{node}: {}", why.text));
                has_failed = true;
            }
        }
        has_failed
    }

    /// Prints the results and the errors. Any error makes the command fail.
    fn show(&self, json: bool, text: impl Fn(&Self) -> String) -> ExitCode {
        let printed = if json {
            print_result(&self.to_json())
        } else if self.results().next().is_some() {
            attention::print(&text(self))
        } else {
            ExitCode::FAILURE
        };
        if self.report(|_| true) { ExitCode::FAILURE } else { printed }
    }

    fn to_json(&self) -> String {
        let nodes = self.0.iter().map(|(node, result)| match result {
            Ok(result) => json!({"url": node.to_string(), "result": result}),
            Err(why) => json!({"url": node.to_string(), "error": why.text}),
        });
        format!("{}\n", json!({"nodes": nodes.collect::<Vec<_>>()}))
    }

    fn sections(&self) -> String {
        let section = |(node, result): (&NodeClient, &Object)| {
            heading(node) + &render::response(OutputShape::Facts, &result.clone().into())
        };
        self.results().map(section).collect::<Vec<_>>().join("\n")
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

    fn replay_jobs(&self) -> String {
        let mut rows = self.merged("replays", "created_at");
        for row in &mut rows {
            row.retain(|name, _| name == "node" || replays::COLUMNS.contains(&name.as_str()));
        }
        super::table("replays", &json!({"replays": rows}))
    }
}
