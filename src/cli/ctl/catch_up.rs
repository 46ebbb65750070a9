//! `ankusa ctl catch-up`.

use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::model::input::format_instant;
use clap::Args;
use serde_json::Value;

use super::super::print_error;
use super::render::OutputShape;
use super::time::TimeArg;
use super::untyped::{UntypedCall, with_query};

/// The timeout for a listing, which reads 100 deliveries per second.
const LISTING_TIMEOUT: Duration = Duration::from_secs(3_600);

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

impl CatchUpArgs {
    pub(super) fn call(&self) -> UntypedCall {
        if self.source.is_none() {
            return UntypedCall::get("/v1/catch-up").shape(OutputShape::Rows("sources"));
        }

        let query = [
            ("source_id", self.source.clone()),
            ("since", self.since.map(|since| since.to_string())),
            ("include_accepted", Some(self.include_accepted.to_string())),
            ("dry_run", Some(self.dry_run.to_string())),
        ];
        let call = UntypedCall::post(with_query("/v1/catch-up", query));
        call.shape(OutputShape::Rows("hooks")).timeout(LISTING_TIMEOUT).verdict(fail_if_incomplete)
    }
}

fn fail_if_incomplete(result: &Value) -> Option<ExitCode> {
    if let Some(since) = result["retained_since"].as_u64().map(format_instant) {
        print_error(format_args!(
            "warning: GitHub keeps no deliveries from before {since}, so those were not checked"
        ));
    }

    // A complete result has no unchecked range.
    let from = format_instant(result["unchecked"]["from_at"].as_u64()?);
    let to = format_instant(result["unchecked"]["to_at"].as_u64()?);
    print_error(format_args!(
        "incomplete: the deliveries from {from} to {to} were not checked: a listing has not reached them yet, there are too many, or GitHub no longer has them"
    ));
    Some(ExitCode::FAILURE)
}
