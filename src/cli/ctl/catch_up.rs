//! `ankusa ctl catch-up`.

use std::process::ExitCode;

use ankusa_actors::api::catch_up::{ListCatchUp, RunCatchUp, RunCatchUpQuery};
use ankusa_actors::model::input::format_instant;
use clap::Args;

use super::super::print_error;
use super::call::{ApiCall, JOB_TIMEOUT};
use super::client::NodeClient;
use super::error::CtlError;
use super::render::OutputShape::Rows;
use super::time::TimeArg;

#[derive(Debug, Args)]
pub(super) struct CatchUpArgs {
    /// The source to check now. Without it, show the state of every source that has catch_up
    pub(super) source: Option<String>,
    /// Also check the deliveries since this time, such as 2h, and retry the abandoned ones among them
    #[arg(long, value_name = "TIME", requires = "source")]
    since: Option<TimeArg>,
    /// Also request the hooks that got a 2xx, if this node lacks their dedupe keys, as after the loss of a volume
    #[arg(long, requires = "since")]
    include_accepted: bool,
    /// Only list the missing hooks
    #[arg(long, requires = "source")]
    dry_run: bool,
}

pub(super) async fn run(
    client: &NodeClient,
    args: &CatchUpArgs,
    json: bool,
) -> Result<ExitCode, CtlError> {
    let Some(source_id) = args.source.clone() else {
        return ApiCall::<ListCatchUp>::new().show(client, Rows("sources"), json).await;
    };

    let query = RunCatchUpQuery {
        source_id,
        since: args.since.map(TimeArg::text),
        include_accepted: args.include_accepted,
        dry_run: args.dry_run,
    };
    let call = ApiCall::<RunCatchUp>::new().query(&query).timeout(JOB_TIMEOUT);
    let result = call.fetch(client).await?;
    let printed = result.print(Rows("hooks"), json);

    if let Some(since) = result.retained_since.map(format_instant) {
        print_error(format_args!(
            "warning: GitHub keeps no deliveries from before {since}, so those were not checked"
        ));
    }
    let Some(unchecked) = &result.unchecked else { return Ok(printed) };
    let [from, to] = [unchecked.from_at, unchecked.to_at].map(format_instant);
    Err(CtlError::Other(format!(
        "incomplete: the deliveries from {from} to {to} were not checked: a listing has not reached them yet, there are too many, or GitHub no longer has them"
    )))
}
