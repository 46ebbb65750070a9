//! `ankusa start`: runs the node.

pub(super) mod terminal;

use std::process::ExitCode;

use clap::Args;

use super::ConfigFile;
use crate::host::signals;
use crate::node::{self, ShowOverview};
use crate::telemetry::logs;
use crate::telemetry::trace::Tracing;

#[derive(Debug, Args)]
pub(super) struct StartArgs {
    #[command(flatten)]
    file: ConfigFile,
    /// Reload the configuration whenever its file changes
    #[arg(long)]
    watch: bool,
}

pub(super) fn run(args: &StartArgs, commit: Option<&str>) -> ExitCode {
    signals::defer_stop_of_process_1();
    let file = &args.file;

    // Listen first, because a SIGHUP without a handler ends the process.
    let watched = args.watch.then_some(file.path());
    let hangups = node::Hangups::listen().map(|hangups| hangups.watching(watched));
    let (config, of_file) = match file.load_with_warnings() {
        Ok(loaded) => loaded,
        Err(code) => return code,
    };

    // Only threads that start after the switch inherit the user.
    super::node_user::switch_for_node(&config);
    let signals = hangups.and_then(node::NodeSignals::listen);
    let show: ShowOverview = |overview| terminal::show(overview, "");
    let show = terminal::select(&config).then_some(show);
    logs::detach();
    let traces = Tracing::start(&config);
    for warning in of_file.into_iter().chain(super::check_config::warnings(&config)) {
        tracing::warn!("{warning}");
    }

    let code = node::start_with(config, Some(file.path().to_owned()), signals, commit, show);

    // The runtimes have stopped, so every span has ended.
    if let Some(traces) = traces {
        traces.stop();
    }
    code
}
