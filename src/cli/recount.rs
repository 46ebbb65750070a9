//! `ankusa recount`: checks a store's counters against its rows, without a running node.
//!
//! Opens the store with the same checks as a boot, and closes it afterwards. For a running node, use `ankusa ctl recount`.

use std::path::Path;
use std::process::ExitCode;

use ankusa_actors::admin::recounted;
use ankusa_actors::migrate::{Plan, Step};
use ankusa_actors::model::failure::{FailureClass, SALVAGE_ADVICE};
use ankusa_actors::store::{OfflineError, OfflineRecount, check_current, recount_offline};
use clap::Args;

use super::node_user::Opens;
use super::{ConfigFile, EXIT_WRONG_COUNTERS, ctl, print_error, print_result, run_to_completion};
use crate::config::{Config, Needs};
use crate::node;
use crate::rocks::{RocksEngine, read_only};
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

    let report = match count(&config, args.repair) {
        Ok(report) => report,
        Err(why) => {
            print_error(why);
            return ExitCode::FAILURE;
        }
    };

    let value = recounted(&report.counted, report.repaired, &report.names);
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
    let plan = read_only(&config.instance_dir().join("store"), Plan::of);
    matches!(plan, Ok(Ok(plan)) if plan.steps.contains(&Step::Adopt))
}

fn count(config: &Config, repair: bool) -> Result<OfflineRecount, String> {
    let store = config.instance_dir().join("store");
    // Opening a missing store would create it.
    if !store.join("CURRENT").exists() {
        return Err(format!("there is no store at {}", store.display()));
    }

    let engine = RocksEngine::new(&store, node::rocks_options(config))
        .admitting(node::boot::upgrade::admit(check_current));
    let counted =
        run_to_completion(recount_offline(&engine, repair)).map_err(|error| error.to_string())?;
    counted.map_err(|error| describe_error(&error, &store))
}

fn describe_error(error: &OfflineError, store: &Path) -> String {
    match error {
        OfflineError::Open(open) if open.class == FailureClass::Busy => format!(
            "a node has the store at {} open: stop it first, or use `ankusa ctl recount`",
            store.display()
        ),
        OfflineError::Open(open) if open.class == FailureClass::Corruption => {
            format!("{error}. {SALVAGE_ADVICE}")
        }
        OfflineError::Open(_) | OfflineError::Refused(_) => error.to_string(),
    }
}
