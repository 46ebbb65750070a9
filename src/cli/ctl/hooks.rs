//! `ankusa ctl hook` and `ankusa ctl hooks`.

mod text;

use std::process::ExitCode;
use std::slice::from_ref;
use std::time::Duration;

use ankusa_actors::api::history::HookBody;
use ankusa_actors::api::hooks::{
    GetHook, GetHookBody, Hook, HookListQuery, HookLookup, HookQuery, HookStorage, ListHooks,
};
use ankusa_actors::api::replays::{RedeliverHook, RedeliverQuery};
use ankusa_actors::api::{ApiError, HookPath};
use clap::Args;
use http_body_util::BodyExt;
use serde::Serialize;
use serde_json::json;

use self::text::hook_text;
use super::super::http::RequestError;
use super::super::{print_remark, print_result};
use super::call::{ApiCall, JOB_TIMEOUT, stream};
use super::client::NodeClient;
use super::error::{ClientError, CtlError};
use super::node_results::{NodeResults, heading};
use super::render::{self, OutputShape};
use super::reply::Reply;
use super::search::identify;

/// The timeout of a lookup on one of several nodes, which may search the archive for two minutes.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
pub(super) struct HooksArgs {
    /// List only hooks with a higher seq
    #[arg(long, default_value_t = 0, value_name = "SEQ")]
    after: u64,
    /// Maximum number of hooks to list
    #[arg(long, default_value_t = 100, value_name = "N")]
    limit: u32,
}

#[derive(Clone, Debug, Args)]
pub(super) struct HookArgs {
    /// The id returned when the hook was accepted. With history, also a short id, an event id or an idempotency key
    id: String,
    /// Print the exact bytes of the body and nothing else
    #[arg(long)]
    body: bool,
    /// Print the hook as JSON with its body, for `ankusa send` and `ankusa check-config --hook`
    #[arg(long, conflicts_with_all = ["body", "redeliver"])]
    with_body: bool,
    /// Do not mask signatures, tokens and a secret source id. Whoever reads the output can then send hooks
    #[arg(long, conflicts_with_all = ["body", "redeliver"])]
    with_credentials: bool,
    /// Send the hook again, to the current sinks of its source
    #[arg(long, conflicts_with = "body")]
    redeliver: bool,
    /// With --redeliver, send it only to this sink: its name, or its type and position, such as http:0
    #[arg(long, value_name = "ID", requires = "redeliver")]
    sink: Option<String>,
    /// Search every local hook and every segment of the id's day. Needed only after the clock stepped back
    #[arg(long)]
    all_local: bool,
}

/// The output of `--with-body`.
#[derive(Serialize)]
struct HookWithBody {
    #[serde(flatten)]
    hook: Reply<Hook>,
    #[serde(flatten)]
    body: HookBody,
}

impl HookArgs {
    fn lookup(&self) -> HookLookup {
        HookLookup { all_local: self.all_local }
    }

    /// `ankusa send --to` needs the member `as_provider` in the output of `--with-body`.
    fn hook_call(&self) -> ApiCall<GetHook> {
        let query = HookQuery {
            lookup: self.lookup(),
            as_provider: self.with_body,
            with_credentials: self.with_credentials,
            ..HookQuery::default()
        };
        ApiCall::at(&HookPath::new(&self.id)).query(&query).timeout(JOB_TIMEOUT)
    }

    fn body_call(&self) -> ApiCall<GetHookBody> {
        ApiCall::at(&HookPath::new(&self.id)).query(&self.lookup()).timeout(JOB_TIMEOUT)
    }

    fn redeliver_call(&self) -> ApiCall<RedeliverHook> {
        let query = RedeliverQuery {
            all_local: self.all_local,
            sink: self.sink.clone(),
            known_deliveries: None,
        };
        ApiCall::at(&HookPath::new(&self.id)).query(&query).timeout(JOB_TIMEOUT)
    }

    /// Returns these arguments with a hook id, if the given id is of another kind and names one hook.
    async fn identified(&self, nodes: &[NodeClient], json: bool) -> Result<Option<Self>, CtlError> {
        let id = identify(nodes, &self.id, self.redeliver).await;
        let id = id.map_err(|why| why.report(json && !self.body))?;
        Ok(id.map(|id| Self { id, ..self.clone() }))
    }

    /// Runs the command with the id as a hook id. An error response comes before any output.
    async fn run_by_id(&self, node: &NodeClient, json: bool) -> Result<ExitCode, CtlError> {
        if self.redeliver {
            return self.redeliver_call().show(node, OutputShape::Facts, json).await;
        }
        if self.body {
            let response = self.body_call().send(node).await?;
            return stream(response).await;
        }

        let hook = self.hook_call().fetch(node).await?;
        if self.with_body {
            let body = self.body_call().send(node).await?.into_body().collect().await;
            let body = body.map_err(|error| ClientError::from(RequestError::broken(&error)))?;
            let output = HookWithBody { hook, body: HookBody::of(&body.to_bytes()) };
            return Ok(render::print(&output, OutputShape::Facts, true));
        }
        Ok(if json {
            hook.print(OutputShape::Facts, true)
        } else {
            print_result(&hook_text(&hook))
        })
    }
}

pub(super) async fn list(
    node: &NodeClient,
    args: &HooksArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let query = HookListQuery { after: Some(args.after), limit: Some(args.limit.into()) };
    ApiCall::<ListHooks>::new().query(&query).show(node, OutputShape::Rows("hooks"), json).await
}

pub(super) async fn run(
    node: &NodeClient,
    args: &HookArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    // Try the id as a hook id first, and then as any other kind of id.
    let mut result = args.run_by_id(node, json).await;
    if let Err(error) = &result
        && matches!(error.api(), Some(ApiError::InvalidId { .. } | ApiError::HookNotFound { .. }))
        && let Some(identified) = args.identified(from_ref(node), json).await?
    {
        result = identified.run_by_id(node, json).await;
    }

    // With --body, standard output carries only the body, so an error must not become the result.
    result.map_err(|error| if args.body { error.to_string().into() } else { error })
}

/// Finds a hook on any node. A node that has its body and its deliveries is preferred.
pub(super) async fn run_on_any(
    nodes: &[NodeClient],
    args: &HookArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let look_up = async |args: &HookArgs| {
        NodeResults::of_call(nodes, &args.hook_call().timeout(LOOKUP_TIMEOUT)).await
    };

    // Try the id as a hook id first, and then as any other kind of id.
    let mut args = args.clone();
    let mut found = look_up(&args).await;
    if found.results().next().is_none()
        && let Some(identified) = args.identified(nodes, json).await?
    {
        args = identified;
        found = look_up(&args).await;
    }

    let is_incomplete =
        found.report(|error| !matches!(error.api(), Some(ApiError::HookNotFound { .. })));
    let as_json = || format!("{}\n", json!(found.output()));
    let Some((node, hook)) = found.results().min_by_key(|(_, hook)| copy_rank(hook)) else {
        if json && !args.body {
            print_remark(&as_json());
        }
        let which = if is_incomplete { "of the nodes that responded" } else { "of the nodes" };
        return Err(format!("hook_not_found: none {which} has this hook").into());
    };

    if args.body || args.with_body {
        return run(node, &args, json).await;
    }
    if args.redeliver {
        // Only once, although every node can read an archived hook.
        let sent = NodeResults::of_call(from_ref(node), &args.redeliver_call()).await;
        return Ok(sent.show(json, NodeResults::sections));
    }
    Ok(print_result(&if json { as_json() } else { heading(node) + &hook_text(hook) }))
}

/// Returns the key that sorts the best copy of a hook first. One in history alone has no body, and one in the archive comes
/// after a local one. Among equals, one with its history is better.
fn copy_rank(hook: &Hook) -> impl Ord + use<> {
    let is_in = |place| hook.location == place;
    (is_in(HookStorage::History), is_in(HookStorage::Archive), hook.history.is_none())
}
