//! `ankusa ctl`: inspects and controls a node through its control socket, or through its admin port.
//!
//! The socket serves HTTP/1.1, so `curl --unix-socket` works too. Responses are printed as tables, or unchanged with
//! `--json`.

mod archive;
mod attention;
mod audit;
mod backup;
mod blob;
pub(super) mod call;
mod catch_up;
mod chunked;
pub(super) mod client;
mod columns;
mod confirm;
mod crash;
mod deliveries;
mod dlq;
mod erase;
mod erase_hooks;
pub(super) mod error;
mod export;
mod fleet;
mod gaps;
mod hooks;
mod job_lines;
mod limits;
mod named;
mod node;
mod node_results;
mod other_nodes;
mod peers;
mod purge;
mod quarantine;
mod remote;
mod render;
mod replays;
pub(super) mod reply;
mod resend;
mod retry;
mod routes;
mod scan;
mod search;
mod secrets;
mod sinks;
pub(super) mod socket;
mod source_health;
mod sources;
mod status;
mod stop;
mod store;
pub(super) mod tail;
mod tenants;
mod time;
mod traffic;
mod trial;
mod verbs;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use serde_json::Value;

use super::{ConfigFile, EXIT_USAGE, print_error, print_result, run_to_completion};
use client::NodeClient;
use error::{ClientError, CtlError};
use remote::{CredentialArgs, RemoteNode};
use render::OutputShape;
pub(super) use render::cell;
use verbs::CtlVerb;

#[derive(Debug, Args)]
pub(super) struct CtlArgs {
    #[command(subcommand)]
    verb: CtlVerb,
    /// Print the node's JSON response instead of tables
    #[arg(long, global = true, help_heading = "Global options")]
    json: bool,
    #[command(flatten, next_help_heading = "Global options")]
    node: NodeArgs,
}

#[derive(Debug, Args)]
struct NodeArgs {
    #[command(flatten)]
    config: ConfigFile,
    /// The control socket. Default: the path in the configuration
    #[arg(long, global = true, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Use this admin port instead of the control socket, such as https://node1:4002. Repeat it to run status, search,
    /// export, hook, resend, erase, sinks, retry, dlq list, dlq replay, replays start or replays list on several nodes
    #[arg(long, global = true, value_name = "URL")]
    url: Vec<String>,
    #[command(flatten)]
    credentials: CredentialArgs,
}

impl NodeArgs {
    /// Selects the nodes. On failure, prints the error and returns the exit code. Conflicts are checked here, because clap
    /// does not compare options that precede a verb with those that follow it.
    fn clients(&self) -> Result<Vec<NodeClient>, ExitCode> {
        if !self.url.is_empty() {
            return self.remote_clients();
        }
        if !self.credentials.is_empty() {
            return Err(usage(
                "a token or a TLS file needs --url; without it the command would go to the local node",
            ));
        }

        let path = match &self.socket {
            Some(path) => path.clone(),
            None => socket::path(&self.config).map_err(|why| {
                print_error(why);
                ExitCode::FAILURE
            })?,
        };
        Ok(vec![NodeClient::Socket(path)])
    }

    fn remote_clients(&self) -> Result<Vec<NodeClient>, ExitCode> {
        // Only the raw arguments show that clap has dropped some.
        let is_url =
            |arg: &OsString| arg.to_str().is_some_and(|arg| arg.split('=').next() == Some("--url"));
        if std::env::args_os().filter(is_url).count() > self.url.len() {
            print_error(
                "warning: a --url after the verb replaces those before it; list all nodes in one place",
            );
        }
        if self.socket.is_some() {
            return Err(usage("--url cannot be used with --socket"));
        }

        let mut clients = Vec::new();
        for url in &self.url {
            let remote =
                RemoteNode::new(url, &self.credentials).map_err(|why| usage(&why.to_string()))?;
            clients.push(NodeClient::Remote(Box::new(remote.among(self.url.len()))));
        }
        Ok(clients)
    }
}

/// Prints a usage error and returns its exit code.
fn usage(why: &str) -> ExitCode {
    print_error(why);
    ExitCode::from(EXIT_USAGE)
}

pub(super) fn run(args: &CtlArgs) -> ExitCode {
    let clients = match args.node.clients() {
        Ok(clients) => clients,
        Err(code) => return code,
    };
    let named = args.verb.named();
    named.check_range();

    let work = async {
        if named.selects_hooks
            && let Some(rejection) = named.rejection(&clients).await
        {
            if args.json {
                let _ = print_result(&format!("{}\n", serde_json::json!(rejection.error)));
            }
            print_error(rejection.text);
            return ExitCode::FAILURE;
        }

        let result = match clients.as_slice() {
            [client] => args.verb.run(client, args.json).await,
            several => fleet::run(several, &args.verb, args.json).await,
        };
        let code = result.unwrap_or_else(|error| report(&error, args.json));

        if !named.selects_hooks {
            named.check_names(&clients).await;
        }
        named.warn_of_values(&clients).await;
        code
    };
    run_to_completion(work).unwrap_or_else(|error| {
        print_error(error);
        ExitCode::FAILURE
    })
}

/// Prints the error. With `json`, the node's own error is the command's result instead.
fn report(error: &CtlError, json: bool) -> ExitCode {
    if json && let CtlError::Client(ClientError::Rejected { body, .. }) = error {
        let _ = print_result(&with_newline(&String::from_utf8_lossy(body)));
    } else {
        print_error(error);
    }
    ExitCode::FAILURE
}

/// Reports that a command succeeded without an effect. `label` names the node if there are several.
fn warn_of_no_effect(label: &str, what: &str) {
    print_error(format_args!("warning: {label}no {what} matched, so nothing was changed"));
}

/// Formats the list of objects under `key` as a table.
pub(super) fn table(key: &'static str, value: &Value) -> String {
    render::response(OutputShape::Rows(key), value)
}

/// Formats an object as one line per value.
pub(super) fn facts(value: &Value) -> String {
    render::response(OutputShape::Facts, value)
}

/// Returns `text` with exactly one trailing newline, or an empty string if it has no content.
fn with_newline(text: &str) -> String {
    let text = text.trim_end_matches('\n');
    if text.is_empty() { String::new() } else { format!("{text}\n") }
}
