//! `ankusa ctl resend`: sends one hook, or the matches of a search, again. The node decides what that means for each hook.
//!
//! Both forms first request the node's plan, and ask before they send a copy. The real request carries the time of that plan,
//! so a sink that has received the hook meanwhile gets nothing.

mod job;
mod single;

use std::process::ExitCode;

use clap::Args;

use super::client::NodeClient;
use super::confirm::ConfirmArgs;
use super::named::SelectedNames;
use super::replays::whole_rate;
use super::search::HookSelection;
use super::usage;
use crate::cli::print_error;

pub(super) use job::{plan as plan_job, start_unwatched};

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
pub(super) enum ResendTarget<'a> {
    One {
        typed_id: &'a str,
        sink: Option<String>,
    },
    /// The parameters of a search.
    Matches(Vec<(&'static str, String)>),
}

impl ResendArgs {
    pub(super) fn named(&self) -> SelectedNames<'_> {
        SelectedNames { to_sink: self.to_sink.as_deref(), ..self.selection.named() }
    }

    /// Returns a usage error if the arguments select every hook.
    pub(super) fn target(&self) -> Result<ResendTarget<'_>, String> {
        let mut parameters = self.selection.parameters()?;
        match &self.id {
            Some(typed_id) if parameters.iter().all(|(name, _)| *name == "sink") => {
                Ok(ResendTarget::One { typed_id, sink: parameters.pop().map(|(_, sink)| sink) })
            }
            None if parameters.is_empty() && !self.undelivered && !self.skipped => Err(
                "name a hook, or select hooks with the options of search, such as --outcome dead"
                    .to_owned(),
            ),
            id => {
                parameters.extend(id.clone().map(|id| ("key", id)));
                Ok(ResendTarget::Matches(parameters))
            }
        }
    }
}

fn warn_of_pause() {
    print_error("warning: a paused sink gets nothing until `ankusa ctl sinks resume`");
}

/// With several `nodes`, the arguments must name one hook.
pub(super) async fn run(
    nodes: &[NodeClient],
    args: &ResendArgs,
    json: bool,
) -> Result<ExitCode, String> {
    match args.target() {
        Ok(ResendTarget::One { typed_id, sink }) => {
            single::run(nodes, args, typed_id, sink, json).await
        }
        Ok(ResendTarget::Matches(parameters)) => job::run(&nodes[0], args, &parameters, json).await,
        Err(why) => Ok(usage(&why)),
    }
}
