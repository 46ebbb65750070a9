//! `ankusa ctl resend`: sends one hook, or the matches of a search, again. The node decides what that means for each hook.
//!
//! Both forms first request the node's plan, and ask before they send a copy. The real request carries the time of that plan,
//! so a sink that has received the hook meanwhile gets nothing.

mod job;
mod single;

use std::process::ExitCode;

use ankusa_actors::api::history::HookCriteria;
use ankusa_actors::api::quarantine::{ListQuarantine, QuarantineQuery};
use clap::Args;

use super::call::ApiCall;
use super::client::NodeClient;
use super::confirm::ConfirmArgs;
use super::error::CtlError;
use super::named::{LOOKUP_TIMEOUT, SelectedNames};
use super::replays::whole_rate;
use super::search::HookSelection;
use super::usage;
use crate::cli::print_error;

#[derive(Debug, Args)]
pub(super) struct ResendArgs {
    /// Any id of one hook: the provider's event id, the idempotency key, or the hook's id or 6 or more characters of it
    #[arg(conflicts_with = "key")]
    id: Option<String>,
    #[command(flatten)]
    pub(super) selection: HookSelection,
    /// Send no copy of a hook that the sink has, or may have
    #[arg(long)]
    undelivered: bool,
    /// Send the deliveries that the node has skipped because a newer backup shows them as done, as after a return to a snapshot
    #[arg(long, conflicts_with_all = ["id", "undelivered", "to_sink"])]
    skipped: bool,
    /// Send the hooks to this sink of their source. It takes over the dead letters of --sink or of a removed sink, and gets
    /// a copy of any other hook
    #[arg(long, value_name = "ID")]
    to_sink: Option<String>,
    /// Maximum hooks per second, from 1 to 100000, or such as 600/min. Default: 1000
    #[arg(long, value_name = "N", value_parser = whole_rate)]
    rate: Option<u64>,
    #[command(flatten)]
    pub(super) confirm: ConfirmArgs,
}

/// The hooks that the arguments select.
enum ResendTarget<'a> {
    One { typed_id: &'a str, sink: Option<String> },
    Matches(Box<HookCriteria>),
}

impl ResendArgs {
    pub(super) fn named(&self) -> SelectedNames<'_> {
        SelectedNames { to_sink: self.to_sink.as_deref(), ..self.selection.named() }
    }

    /// Returns a usage error if the arguments select every hook.
    fn target(&self) -> Result<ResendTarget<'_>, CtlError> {
        let criteria = self.selection.criteria()?;
        let of_sink = HookCriteria { sink: criteria.sink.clone(), ..HookCriteria::default() };
        match &self.id {
            Some(typed_id) if criteria == of_sink => Ok(ResendTarget::One { typed_id, sink: criteria.sink }),
            None if criteria == HookCriteria::default() && !self.undelivered && !self.skipped => {
                Err("name a hook, or select hooks with the options of search, such as --outcome dead".into())
            }
            id => {
                let key = id.clone().or(criteria.key.clone());
                Ok(ResendTarget::Matches(Box::new(HookCriteria { key, ..criteria })))
            }
        }
    }
}

fn warn_of_pause() {
    print_error("warning: a paused sink gets nothing until `ankusa ctl sinks resume`");
}

/// Returns the id of the newest quarantined hook that matches. The token may lack the scope for that.
async fn find_quarantined(node: &NodeClient, query: &QuarantineQuery) -> Option<String> {
    let call = ApiCall::<ListQuarantine>::new().query(query).timeout(LOOKUP_TIMEOUT);
    Some(call.fetch(node).await.ok()?.entries.first()?.id.clone())
}

pub(super) async fn run(
    nodes: &[NodeClient],
    args: &ResendArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    match (args.target(), nodes) {
        (Ok(ResendTarget::One { typed_id, sink }), _) => {
            single::run(nodes, args, typed_id, sink, json).await
        }
        (Ok(ResendTarget::Matches(criteria)), [node]) => {
            job::run(node, args, &criteria, json).await
        }
        (Ok(ResendTarget::Matches(criteria)), _) => {
            Ok(job::run_on_all(nodes, args, &criteria, json).await)
        }
        (Err(why), _) => Ok(usage(&why.to_string())),
    }
}
