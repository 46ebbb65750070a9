//! The lists of commands in `ankusa --help` and `ankusa ctl --help`: grouped by task, with the everyday commands first.
//! A command's own help has its complete description.

use clap::Command;

const ROOT: &str = "\
Everyday:
  init           Write a configuration and its secrets
  check-config   Validate the configuration
  start          Run a node
  send           Send a signed hook to the node or to a handler
  ctl            Inspect or control a running node; start with `ctl status`

Develop:
  demo           Run a node and a worker, without a configuration
  listen         Deliver the hooks of a remote node to a local worker

Configure and deploy:
  print-config   Print the effective configuration
  config-schema  Print the configuration's JSON Schema, for editors
  secret         Generate a secret
  blob-check     Test the configured object stores
  intake         Check the intake log
  healthcheck    Check that the local node is ready

Recover from a failure:
  backup         List, verify or rehearse backups
  restore        Restore a backup into an empty directory
  recover        Replay the intake log into a stopped node's store
  drain          Deliver the backlog of a stopped node or of a backup
  salvage        Build a new store from a corrupt one

Maintain a stopped node:
  inspect        List or extract the hooks in a store or in archive files
  recount        Check or repair the queue counters
  migrate        Convert the store to this release's format
  secrets        Encrypt the stored secrets with the current key

About this program:
  version        Print the version and the commit
  completions    Print a completion script for a shell
  man            Print the manual page
  help           Describe a command in full: `ankusa help init`";

const CTL: &str = "\
Everyday:
  status       Show what needs attention, and the sources and sinks
  search       Find hooks by id, time, event type, outcome or payload
  hook         Show one hook and its deliveries
  resend       Send one hook, or the matches of a search, again
  tail         Print hooks and deliveries as they happen
  quarantine   List, release or purge hooks that failed verification
  reload       Apply the changes in the configuration file

Handle an incident:
  attention    List what needs attention, or dismiss an item
  peers        List the nodes of the fleet, or retire a node
  rejections   List a source's rejected requests and the hooks to resend
  deliveries   List unfinished and dead deliveries, with their errors
  sinks        Show, pause or resume sinks
  dlq          List, replay or purge dead letters
  retry        Attempt the waiting deliveries now
  replays      Start and manage jobs that send hooks again
  catch-up     Request the hooks that GitHub could not deliver

Manage sources and tenants:
  sources      List, create, replace or delete runtime sources
  try          Test a source's filters and templates on a stored hook
  tenants      List tenants, or erase one
  rate-limits  Show or change the tenants' rate limits
  routes       Manage the allowlist of the ingest port
  secrets      Encrypt the stored secrets with the current key

Manage stored data:
  backup       Take, list or verify backups
  archive      Show, flush, prune or verify the archive
  export       Print hooks with their headers and bodies
  hooks        List the hooks in the local store
  blob         List, upload, download or delete objects in object stores
  purge        Cancel or delete deliveries of a tenant, a source or a hook
  erase        Erase hooks and their bytes, such as those of one person
  erases       Show the progress of erases, and the copies that remain

Monitor:
  ready        Show the readiness checks
  traffic      Count hooks by day, type and outcome, with their latency
  stats        Show the queue counters
  metrics      Print the Prometheus metrics
  audit        List administrative changes, and who made them

Maintain and debug:
  stop         Stop the node gracefully
  scrub        Show or start the scan for corrupt files
  recount      Check or repair the queue counters
  store        Reopen the local store
  tree         Show the supervision tree
  dump         Print every row of the store
  crash        Panic an actor, for drills
  help         Describe a command in full: `ankusa ctl help search`";

/// Replaces both lists. clap itself can only list all commands under one heading.
pub(super) fn attach(root: Command) -> Command {
    with_list(root, ROOT).mut_subcommand("ctl", |ctl| with_list(ctl, CTL))
}

fn with_list(command: Command, list: &str) -> Command {
    let header = command.get_styles().get_header();
    let literal = command.get_styles().get_literal();
    // A style prints its escape sequence, and with `#` its reset.
    let styled = |line: &str| match entry(line) {
        Some((name, summary)) => format!("  {literal}{name}{literal:#} {summary}\n"),
        None => format!("{header}{line}{header:#}\n"),
    };
    let list: String = list.lines().chain(["", "Global options:"]).map(styled).collect();
    command.help_template(format!("{{about}}\n\n{{usage-heading}} {{usage}}\n\n{list}{{options}}"))
}

/// Splits the line of a command into its name and its padded summary.
fn entry(line: &str) -> Option<(&str, &str)> {
    line.strip_prefix("  ")?.split_once(' ')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_in_one_group_and_fits_80_columns() {
        let mut root = crate::cli::parser();
        root.build();
        for mut command in [root.find_subcommand("ctl").unwrap().clone(), root] {
            let help = command.render_long_help().to_string();
            let (list, _) = help.split_once("\nGlobal options:\n").unwrap();
            assert!(list.contains("<COMMAND>\n\nEveryday:\n"), "{list}");
            assert_eq!(list.lines().find(|line| line.len() > 80), None);
            let mut listed: Vec<_> = list.lines().filter_map(|it| Some(entry(it)?.0)).collect();
            let mut known: Vec<_> = command.get_subcommands().map(Command::get_name).collect();
            listed.sort_unstable();
            known.sort_unstable();
            assert_eq!(listed, known);
        }
    }
}
