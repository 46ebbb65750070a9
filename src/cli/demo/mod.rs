//! `ankusa demo`: runs a complete node with no setup. It uses a built-in configuration, starts a loopback worker, and
//! prints requests to try. A terminal then gets the output of `ankusa start`, and a pipe a line from the worker for each delivery.

mod environment;
mod worker;

use std::net::SocketAddr;
use std::process::ExitCode;

pub(super) use self::environment::control_socket;
use super::output::shell_word;
use super::start::terminal;
use super::{print_error, print_remark};
use crate::config::{Config, ConfigErrors, EXIT_CONFIG, Environment};
use crate::node::{self, NodeOverview};
use crate::telemetry;

/// Signs the hooks of the source `github`. It is printed, so it is not a real secret; the node listens only on loopback.
const GITHUB_SECRET: &str = "only-a-demo";

pub(super) fn run(commit: Option<&str>) -> ExitCode {
    let signals = node::Hangups::listen().and_then(node::NodeSignals::listen);
    let worker = match worker::DemoWorker::start() {
        Ok(worker) => worker,
        Err(error) => {
            print_error(format_args!("cannot start the demo's worker: {error}"));
            return ExitCode::FAILURE;
        }
    };
    let config = match config(worker.address, &environment::isolated(std::env::var_os)) {
        Ok(config) => config,
        Err(errors) => {
            print_error(errors);
            return ExitCode::from(EXIT_CONFIG);
        }
    };

    super::node_user::switch_for_node(&config);
    let is_on_terminal = terminal::select(&config);
    telemetry::logs::start(&config.log);

    // Print this first: `node::start_with` returns only after the node has stopped.
    if !is_on_terminal {
        worker.print_deliveries();
        let requests = instructions(&config, config.http.port, config.admin.port, &program());
        print_remark(&(introduction(&config) + &requests));
    }

    telemetry::logs::detach();
    node::start_with(config, None, signals, commit, is_on_terminal.then_some(show_on_terminal))
}

fn show_on_terminal(overview: NodeOverview) {
    let NodeOverview { config, ports, .. } = &overview;
    let hooks = ports.ingest.unwrap_or(config.http.port);
    let admin = ports.admin.unwrap_or(config.admin.port);
    let requests = instructions(config, hooks, admin, &program());
    terminal::show(overview, &requests);
}

/// Returns the path that started this binary, because after `make run` it is not on the PATH.
fn program() -> String {
    std::env::args().next().unwrap_or_else(|| "ankusa".to_owned())
}

/// Builds the configuration: a node on loopback with two sources that deliver to the worker.
fn config(worker: SocketAddr, environment: &Environment) -> Result<Config, ConfigErrors> {
    let sinks = format!(
        "[{{type: http, url: \"http://{worker}/hooks\", secret: whsec_b25seSBhIGRlbW8sIG9ubHkgYSBkZW1v}}]"
    );
    let text = format!(
        "http: {{ip: 127.0.0.1}}\n\
         storage: {{roll_ms: 2000}}\n\
         archive: {{retention_days: 7}}\n\
         history: true\n\
         egress: {{allow_http: true, allow: [127.0.0.1]}}\n\
         sources:\n  \
           demo: {{verify: {{type: none}}, dedupe: {{header: webhook-id}}, sinks: {sinks}}}\n  \
           github: {{verify: {{type: github, secret: {GITHUB_SECRET}}}, dedupe: github, event_type: github, sinks: {sinks}}}\n"
    );
    Config::parse(&text, "the demo's configuration", environment)
}

/// Returns the text that a pipe gets in place of the terminal's summary.
fn introduction(config: &Config) -> String {
    let segments = config.local_root();
    format!(
        "Ankusa demo: hooks on port {hooks}, admin on port {admin}, data in {data}.\n\
         A worker inside this process prints every hook that is delivered to it.\n\
         After 2 seconds each hook moves into the archive, in {segments}.\n\n\
         Open the console: http://127.0.0.1:{admin}/ui\n\n",
        hooks = config.http.port,
        admin = config.admin.port,
        data = config.instance_dir().display(),
        segments = shell_word(std::path::absolute(&segments).unwrap_or(segments).display()),
    )
}

/// Returns the requests to try. `hooks` and `admin` are the ports.
fn instructions(config: &Config, hooks: u16, admin: u16, program: &str) -> String {
    let segments = config.local_root();

    // The other terminal may be in another directory. But the absolute path may be too long for a socket.
    let socket = config.control_socket();
    let socket = match std::path::absolute(&socket) {
        Ok(path) if std::os::unix::net::SocketAddr::from_pathname(&path).is_ok() => path,
        Ok(_) | Err(_) => socket,
    };

    format!(
        r#"In another terminal, send a hook:

  curl -i http://127.0.0.1:{hooks}/webhooks/demo -d '{{"hello":"world"}}'

Send one signed as GitHub signs:

  {program} send github --socket {socket}

The same by hand:

  body='{{"action":"opened"}}'; curl -i http://127.0.0.1:{hooks}/webhooks/github -d "$body" \
    -H "x-hub-signature-256: sha256=$(printf %s "$body" | openssl dgst -sha256 -hmac {GITHUB_SECRET} | sed 's/.* //')"

And one that GitHub did not sign, which is answered 401:

  curl -i http://127.0.0.1:{hooks}/webhooks/github -d "$body" -H "x-hub-signature-256: sha256=00"

List the hooks with their outcomes. Fetch one by its id, also after it has left the local store:

  {program} ctl --socket {socket} search
  {program} ctl --socket {socket} hook ID
  {program} ctl --socket {socket} hook ID --body
  {program} inspect {segments}

Then look inside, or kill this process with SIGKILL in the middle of a load and start it again:

  {program} ctl --socket {socket} tree
  {program} ctl --socket {socket} archive status
  curl http://127.0.0.1:{admin}/metrics

"#,
        program = shell_word(program),
        segments = shell_word(std::path::absolute(&segments).unwrap_or(segments).display()),
        socket = shell_word(socket.display()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_embedded_configuration_is_valid_and_stays_on_loopback() {
        let worker = SocketAddr::from(([127, 0, 0, 1], 9));
        let config = config(worker, &Environment::default()).unwrap();
        assert!(config.http.ip.is_loopback() && config.admin.ip.is_loopback());
        assert_eq!(config.sources.keys().collect::<Vec<_>>(), ["demo", "github"]);
        assert!(config.has_role(crate::config::Role::Storage));
        assert!(config.history.is_some() && config.archive.retention_days.is_some());
        assert_eq!(config.warnings(), Vec::<String>::new());
    }

    fn config_with(variables: &[(&str, &str)]) -> Config {
        let lookup = |wanted: &str| {
            variables.iter().find(|(name, _)| *name == wanted).map(|(_, value)| (*value).into())
        };
        config(SocketAddr::from(([127, 0, 0, 1], 9)), &environment::isolated(lookup)).unwrap()
    }

    #[test]
    fn the_variables_of_a_real_node_select_none_of_its_data() {
        let config = config_with(&[
            ("ANKUSA_STORAGE_TYPE", "s3"),
            ("ANKUSA_S3_BUCKET", "production"),
            ("ANKUSA_SOURCE_STORE_URL", "redis://production"),
            ("ANKUSA_BACKUP_ENABLED", "true"),
        ]);
        assert_eq!(config, config_with(&[]));
        assert_eq!(config.node.data_dir.to_str(), Some("ankusa-demo"));
    }

    #[test]
    fn what_to_try_names_the_ports_and_the_socket_in_force() {
        let moved = [("ANKUSA_HTTP_PORT", "5000"), ("ANKUSA_DATA_DIR", "/tmp/d e")];
        let config = config_with(&moved);
        let text = introduction(&config) + &instructions(&config, config.http.port, 4002, "ankusa");
        assert!(
            text.contains(
                "curl -i http://127.0.0.1:5000/webhooks/demo -d '{\"hello\":\"world\"}'\n"
            )
        );
        assert!(
            text.contains("ankusa ctl --socket '/tmp/d e/ankusa-demo/default/control.sock' tree\n")
        );
        assert!(
            text.contains(
                "ankusa send github --socket '/tmp/d e/ankusa-demo/default/control.sock'\n"
            )
        );
        assert!(text.contains("Open the console: http://127.0.0.1:4002/ui\n"));
        assert!(text.contains("-hmac only-a-demo |"));
    }
}
