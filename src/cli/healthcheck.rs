//! `ankusa healthcheck`: a readiness probe of the local node for container managers. Prints nothing if the node is ready.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use hyper::header::HOST;
use hyper::{Request, StatusCode};
use reqwest::Body;

use super::ctl::socket;
use super::http::{self, RequestError};
use super::{ConfigFile, print_error, run_to_completion};
use crate::config::{Config, ConfigErrors, EXIT_CONFIG, Environment};
use crate::node::boot::origin::{self, Origin};

const PORT_VARIABLES: [&str; 3] = ["PORT", "ANKUSA_HTTP_PORT", "ANKUSA_ADMIN_PORT"];

/// Shorter than the three-second timeout of the container image's health check.
const TIMEOUT: Duration = Duration::from_millis(2_500);

#[derive(Debug, Args)]
pub(super) struct HealthcheckArgs {
    #[command(flatten)]
    config: ConfigFile,
    /// Check through this control socket, and do not read the configuration
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
}

enum ProbeTarget {
    Port(SocketAddr),
    Socket(PathBuf),
}

impl ProbeTarget {
    fn port_or_socket(port: Option<SocketAddr>, socket: PathBuf) -> Self {
        port.map_or(Self::Socket(socket), Self::Port)
    }
}

pub(super) fn run(args: &HealthcheckArgs) -> ExitCode {
    let target = match &args.socket {
        Some(path) => ProbeTarget::Socket(path.clone()),
        None => match select_target(&args.config) {
            Ok(target) => target,
            Err(errors) => {
                print_error(errors);
                return ExitCode::from(EXIT_CONFIG);
            }
        },
    };

    let status = match run_to_completion(get_ready(target)) {
        Ok(status) => status,
        Err(error) => Err(RequestError::Broken(error.to_string())),
    };
    match status {
        Ok(StatusCode::OK) => ExitCode::SUCCESS,
        Ok(status) => {
            print_error(format_args!("not ready: {status}"));
            ExitCode::FAILURE
        }
        Err(error) => {
            print_error(format_args!("not ready: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Selects the listener that the node was started with, because an edit of the file applies only after a restart.
fn select_target(file: &ConfigFile) -> Result<ProbeTarget, ConfigErrors> {
    let config = match Config::locate(file.path(), &Environment::of_the_process()) {
        Ok(config) => config,
        Err(errors) => {
            let Origin { port, socket, .. } = socket::origin_despite(errors, file)?;
            return Ok(ProbeTarget::port_or_socket(port, socket));
        }
    };

    // A variable can name another node's port.
    let has_port_variable = PORT_VARIABLES.iter().any(|name| std::env::var_os(name).is_some());
    if let Some(Origin { port, socket, .. }) = origin::find(file.path())
        && !has_port_variable
    {
        return Ok(ProbeTarget::port_or_socket(port, socket));
    }
    Ok(ProbeTarget::port_or_socket(origin::ready_port(&config), config.control_socket()))
}

async fn get_ready(target: ProbeTarget) -> Result<StatusCode, RequestError> {
    let (client, base_url) = match target {
        ProbeTarget::Port(address) => (http::client(), format!("http://{address}")),
        ProbeTarget::Socket(path) => {
            (http::client().unix_socket(path), "http://localhost".to_owned())
        }
    };
    let request = Request::get("/ready").header(HOST, "localhost").body(Body::default());
    let request = request.map_err(|error| RequestError::Invalid(error.to_string()))?;
    Ok(http::send(client, &base_url, request, TIMEOUT).await?.status())
}
