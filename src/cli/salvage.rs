//! `ankusa salvage`, and the form of `ankusa inspect` that reads a store. Both work on a store that a node cannot open.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ankusa_actors::admin::describe_hook;
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::ids::{HookId, Seq};
use ankusa_actors::ports::Clock;
use ankusa_actors::store::{salvage_history_gap, salvage_loss};
use clap::Args;
use serde_json::json;

use super::node_user::Opens;
use super::output::Stdout;
use super::{ConfigFile, print_error, print_result};
use crate::config::Needs;
use crate::host::HostClock;
use crate::node;
use crate::rocks::{HookState, RocksOptions, SalvageReport, StoreReader};

#[derive(Debug, Args)]
pub(super) struct SalvageArgs {
    /// The store's directory. Defaults to the store of the configuration
    #[arg(value_name = "PATH")]
    store: Option<PathBuf>,
    #[command(flatten)]
    config: ConfigFile,
    /// An empty or missing directory for the new store
    #[arg(long, value_name = "DIR")]
    to: PathBuf,
    /// Also copy the undecided hooks, which the node may have rejected with 503
    #[arg(long)]
    keep_undecided: bool,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &SalvageArgs) -> ExitCode {
    let (store, options) = match &args.store {
        Some(path) => {
            super::node_user::switch(path, Some(&args.to), &[]);
            (path.clone(), RocksOptions::default())
        }
        None => match args.config.load_to_write(Needs::Store, Opens::New(&args.to)) {
            Ok(config) => (node::open::store_path(&config), node::rocks_options(&config)),
            Err(code) => return code,
        },
    };

    let report = match salvage(&store, options, args) {
        Ok(report) => report,
        Err(error) => {
            print_error(format_args!("cannot salvage {}: {error}", store.display()));
            return ExitCode::FAILURE;
        }
    };

    if args.json {
        return print_result(&format!("{}\n", json!(report)));
    }
    let mut text = summary(&report);
    if !report.undecided.is_empty() && !args.keep_undecided {
        text.push_str("The undecided hooks were not copied; --keep-undecided copies them.\n");
    }
    let to = args.to.display();
    let store = store.display();
    print_result(&format!(
        "{text}next seq: {}\nThe new store is in {to}. To use it, move {store} elsewhere and move {to} to its place.\n",
        report.next_seq
    ))
}

/// Builds the new store. It gets rows that record the lost hooks and the lost history.
fn salvage(store: &Path, options: RocksOptions, args: &SalvageArgs) -> io::Result<SalvageReport> {
    let reader = StoreReader::open(store)?;
    let now_ms = HostClock.now_ms();
    let lost_history = reader.lost_history(now_ms);

    let keep_undecided = args.keep_undecided;
    reader.salvage_recording(&args.to, options, keep_undecided, &move |new, lost_hooks, period| {
        let mut rows = if lost_hooks > 0 {
            salvage_loss(new, lost_hooks, period, now_ms)?
        } else {
            Batch::default()
        };
        if let Some((from_ms, to_ms)) = lost_history {
            salvage_history_gap(new, from_ms, to_ms, &mut rows)?;
        }
        Ok(rows)
    })
}

/// The output of `inspect`.
#[derive(Clone, Copy)]
pub(super) enum InspectOutput {
    Table,
    Json,
    Hook(HookId),
    Body(HookId),
}

pub(super) fn inspect(store: &Path, output: InspectOutput) -> ExitCode {
    match list(store, output, &mut BufWriter::new(Stdout::new())) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            if error.kind() != io::ErrorKind::BrokenPipe {
                print_error(format_args!("cannot inspect {}: {error}", store.display()));
            }
            ExitCode::FAILURE
        }
    }
}

/// Returns whether the requested hook was found or, without one, whether the store is intact.
fn list(store: &Path, output: InspectOutput, out: &mut impl Write) -> io::Result<bool> {
    let reader = StoreReader::open(store)?;
    if matches!(output, InspectOutput::Table) {
        writeln!(out, "{}", table_row(["SEQ", "ID", "STATE", "BYTES", "TENANT", "SOURCE"]))?;
    }

    let mut found = false;
    let report = reader.list(|hook, seq, state| match output {
        InspectOutput::Hook(id) | InspectOutput::Body(id) if id != hook.id => Ok(()),
        InspectOutput::Table => writeln!(out, "{}", hook_row(hook, seq, state)),
        InspectOutput::Body(_) => {
            found = true;
            out.write_all(&hook.body)
        }
        InspectOutput::Json | InspectOutput::Hook(_) => {
            found = true;
            let mut line = json!(describe_hook(hook, seq));
            line["state"] = json!(state.as_str());
            writeln!(out, "{line}")
        }
    })?;
    if matches!(output, InspectOutput::Table) {
        write!(out, "\n{}", summary(&report))?;
    }
    out.flush()?;

    match output {
        InspectOutput::Hook(id) | InspectOutput::Body(id) if !found => {
            print_error(format_args!("{}: no readable hook {id}", store.display()));
            Ok(false)
        }
        InspectOutput::Hook(_) | InspectOutput::Body(_) => Ok(true),
        InspectOutput::Json if !report.damage.is_empty() => {
            print_error(summary(&report).trim_end());
            Ok(false)
        }
        InspectOutput::Json | InspectOutput::Table => Ok(report.damage.is_empty()),
    }
}

fn hook_row(hook: &Envelope, seq: Option<Seq>, state: HookState) -> String {
    let seq = seq.map_or_else(|| "-".to_owned(), |seq| seq.to_string());
    let tenant = hook.tenant().escape_debug().to_string();
    let source = hook.source_id.escape_debug().to_string();
    let bytes = hook.body.len().to_string();
    table_row([&seq, hook.id.as_str(), state.as_str(), &bytes, &tenant, &source])
}

/// The columns have fixed widths, so that a listing of any length can be streamed.
fn table_row([seq, id, state, bytes, tenant, source]: [&str; 6]) -> String {
    format!("{seq:<10}  {id:<36}  {state:<11}  {bytes:<8}  {tenant:<12}  {source}")
}

fn summary(report: &SalvageReport) -> String {
    let mut lines: Vec<String> =
        report.damage.iter().map(|damage| format!("damage: {damage}")).collect();
    lines.extend([
        format!("hooks: {}", report.hooks),
        format!("lost seqs: {}", report.lost),
        format!("possibly lost seqs: {}", report.possibly_lost),
        format!("undecided seqs: {}", report.undecided),
        format!("rebuilt seqs: {}", report.rebuilt),
        format!("quarantined hooks: {}, and {} lost", report.quarantined, report.quarantined_lost),
        format!(
            "dedupe keys: {}, and {} dropped\n",
            report.dedupe_keys, report.dedupe_keys_dropped
        ),
    ]);
    lines.join("\n")
}
