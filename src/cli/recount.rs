//! `ankusa recount`: checks a store's counters against its rows, without a running node.
//!
//! Opens the store with the same checks as a boot, and closes it afterwards. For a running node, use `ankusa ctl recount`.

use std::process::ExitCode;

use ankusa_actors::admin::recounted;
use ankusa_actors::migrate::{Plan, Step};
use ankusa_actors::store::{OfflineError, OfflineRecount, recount_offline};
use clap::Args;
use serde_json::json;

use super::node_user::Opens;
use super::{ConfigFile, EXIT_WRONG_COUNTERS, ctl, print_error, print_result, run_offline};
use crate::config::{Config, Needs};
use crate::node::open::{Purpose, open, store_path};
use crate::offline::CommandError;
use crate::rocks::read_only;
use crate::telemetry;

const COUNTED_BY_ELIXIR: &str = "this store is from the Elixir implementation, which counts differently, so the \
    differences do not indicate corruption; `ankusa migrate`, or the first boot, converts the counters";

#[derive(Debug, Args)]
pub(super) struct RecountArgs {
    #[command(flatten)]
    config: ConfigFile,
    /// Repair wrong counters, and exit 0 after the repair
    #[arg(long)]
    repair: bool,
    /// Print JSON instead of tables
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &RecountArgs) -> ExitCode {
    let config = match args.config.load_to_write(Needs::Store, Opens::Own) {
        Ok(config) => config,
        Err(code) => return code,
    };
    telemetry::logs::start(&config.log);

    let report = match run_offline(count(&config, args.repair)) {
        Ok(report) => report,
        Err(why) => {
            print_error(why);
            return ExitCode::FAILURE;
        }
    };

    let value = json!(recounted(&report.counted, report.repaired, &report.names));
    let text = if args.json { format!("{value}\n") } else { ctl::table("miscounts", &value) };
    let printed = print_result(&text);
    if report.is_right() {
        return printed;
    }

    if is_from_elixir(&config) {
        print_error(COUNTED_BY_ELIXIR);
    }
    ExitCode::from(EXIT_WRONG_COUNTERS)
}

fn is_from_elixir(config: &Config) -> bool {
    let plan = read_only(&store_path(config), Plan::of);
    matches!(plan, Ok(Ok(plan)) if plan.steps.contains(&Step::Adopt))
}

async fn count(config: &Config, repair: bool) -> Result<OfflineRecount, CommandError> {
    let store = open(config, &store_path(config), Purpose::Maintain).await?;
    recount_offline(&store, repair).await.map_err(|error| match error {
        OfflineError::Open(error) => CommandError::of_engine(error, Some("ankusa ctl recount")),
        OfflineError::Refused(_) => error.into(),
    })
}
