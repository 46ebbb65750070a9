//! The arguments of `ankusa listen`, and the clients that they configure. No error quotes a secret.

use std::ffi::OsString;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::model::egress::{Egress, EgressConfig};
use ankusa_actors::model::input::{decode_text, duration_ms, trimmed};
use ankusa_actors::model::pull::QueueName;
use ankusa_actors::model::sink_spec::{
    HttpSinkMethod, HttpSinkSpec, SinkSecret, SinkSpecError, SinkTls,
};
use ankusa_blob::cloud::{AwsSigner, Environment, S3Spec};
use clap::Args;
use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, Identity};
use url::{Position, Url};

use super::super::print_error;
use super::client::{CALL_TIMEOUT, QueueClient, READ_TIMEOUT, root_cause};
use super::handler::{Handler, WorkerClient};
use super::program::Program;
use crate::host::HostClock;
use crate::sinks::{HttpSink, Outbound};

const TOKEN_VARIABLE: &str = "ANKUSA_PULL_TOKEN";
const SECRET_VARIABLE: &str = "ANKUSA_SINK_SECRET";
pub(in crate::cli) const PROVIDER_VARIABLE: &str = "ANKUSA_PROVIDER_SECRET";
pub(super) const SECRET_VARIABLES: [&str; 3] = [TOKEN_VARIABLE, SECRET_VARIABLE, PROVIDER_VARIABLE];

/// The defaults of `--timeout`. An existing handler or a program does its work before it responds, and a repeat would harm it.
const WORKER_TIMEOUT_MS: u64 = 30_000;
const HANDLER_TIMEOUT_MS: u64 = 300_000;

/// The longest `--timeout` of a program. It is well below the longest lease.
const MAX_PROGRAM_TIMEOUT_MS: u64 = 6 * 3_600_000;

/// The most bytes read from a file of an option.
const MAX_FILE_BYTES: u64 = 4 << 20;

#[derive(Debug, Args)]
pub(in crate::cli) struct ListenArgs {
    /// The source and the name of its pull sink
    #[arg(value_name = "SOURCE/SINK", value_parser = queue)]
    pub(super) queue: QueueName,
    /// The URL of a node's pull port. Repeat it for each node
    #[arg(long = "url", value_name = "URL", required = true)]
    urls: Vec<String>,
    /// The URL of the worker, such as http://localhost:3000/hooks
    #[arg(long, value_name = "URL", required_unless_present = "program")]
    to: Option<String>,
    /// Instead of --to, run this program with these arguments for each hook, with the body on standard input
    #[arg(last = true, value_name = "PROGRAM")]
    #[arg(conflicts_with_all = ["to", "secret_file", "as_provider", "worker_ca_file", "method", "headers"])]
    program: Vec<OsString>,
    /// Read NAME:TOKEN from this file instead of ANKUSA_PULL_TOKEN
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Read the secret that signs each request from this file instead of ANKUSA_SINK_SECRET
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Send each verified hook as its provider would, signed with the worker's secret in ANKUSA_PROVIDER_SECRET
    #[arg(long)]
    as_provider: bool,
    /// Read the secret of --as-provider from this file instead of ANKUSA_PROVIDER_SECRET
    #[arg(long, value_name = "FILE", requires = "as_provider")]
    provider_secret_file: Option<PathBuf>,
    /// Verify an https --url with the authorities in this PEM file instead of the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Present the client certificate in this PEM file to an https --url
    #[arg(long, value_name = "FILE", requires = "key_file")]
    cert_file: Option<PathBuf>,
    /// The private key of --cert-file
    #[arg(long, value_name = "FILE", requires = "cert_file")]
    key_file: Option<PathBuf>,
    /// Verify an https --to with the authorities in this PEM file instead of the system's
    #[arg(long, value_name = "FILE")]
    worker_ca_file: Option<PathBuf>,
    /// The method of each request: post, put or patch
    #[arg(long, value_name = "METHOD", default_value = "post", value_parser = method)]
    method: HttpSinkMethod,
    /// Add this header to each request. Can be repeated
    #[arg(long = "header", value_name = "NAME:VALUE")]
    headers: Vec<String>,
    /// The longest wait for the worker's response, up to 10m, or for the program, up to 6h. Default: 5m with --as-provider or a program, otherwise 30s
    #[arg(long, value_name = "DURATION", value_parser = duration_ms)]
    timeout: Option<u64>,
    /// The number of hooks in flight per node, 1 to 100
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=100))]
    pub(super) concurrency: u8,
    /// Print each line as a JSON object
    #[arg(long)]
    pub(super) json: bool,
}

fn queue(text: &str) -> Result<QueueName, &'static str> {
    QueueName::parse(text).ok_or("must be a source and a sink, such as github/builds")
}

fn method(text: &str) -> Result<HttpSinkMethod, &'static str> {
    serde_json::from_value(text.to_lowercase().into()).map_err(|_| "must be post, put or patch")
}

impl ListenArgs {
    /// Builds a client for each distinct `--url`.
    pub(super) fn queues(&self) -> Result<Vec<QueueClient>, String> {
        let mut urls = self.urls.iter().map(|url| node_url(url)).collect::<Result<Vec<_>, _>>()?;
        urls.sort();
        urls.dedup();
        let has_tls_files = self.ca_file.is_some() || self.cert_file.is_some();
        if has_tls_files && urls.iter().all(|url| url.scheme() == "http") {
            return Err("--ca-file, --cert-file and --key-file need an https --url".to_owned());
        }

        let keys = self.keys()?;
        let queue = |url: Url| -> Result<QueueClient, String> {
            let signer = AwsSigner::new("sqs", &keys, &Environment::of(&[]), Arc::new(HostClock));
            let signer = signer.map_err(|error| format!("the token {}", error.text))?;
            Ok(QueueClient::new(self.client(&url)?, signer, url, &self.queue))
        };
        urls.into_iter().map(queue).collect()
    }

    /// Returns the token as AWS credentials, which sign each call of the SQS protocol.
    fn keys(&self) -> Result<S3Spec, String> {
        let token = secret(TOKEN_VARIABLE, "--token-file", self.token_file.as_deref())?;
        let form = || {
            format!(
                "{TOKEN_VARIABLE} or --token-file must have NAME:TOKEN, the name and the value of an entry of pull.tokens"
            )
        };
        let (name, token) =
            token.as_deref().and_then(|text| text.split_once(':')).ok_or_else(form)?;

        let keys = S3Spec {
            access_key_id: Some(name.to_owned()),
            secret_access_key: Some(token.to_owned()),
            ..S3Spec::default()
        };
        AwsSigner::check(&keys).map_err(|_| form())?;
        Ok(keys)
    }

    fn client(&self, url: &Url) -> Result<Client, String> {
        let mut builder = Client::builder()
            .http1_only()
            .redirect(Policy::none())
            .connect_timeout(CALL_TIMEOUT)
            .read_timeout(READ_TIMEOUT);

        // The authorities that verify the node.
        if url.scheme() == "http" {
            // A proxy could read the hooks, and the host may have no trust store.
            builder = builder.no_proxy().tls_certs_only(Vec::<Certificate>::new());
        } else if let Some(file) = &self.ca_file {
            let roots = Certificate::from_pem_bundle(&read("--ca-file", file)?).ok();
            let roots = roots.filter(|roots| !roots.is_empty());
            builder = builder.tls_certs_only(roots.ok_or("--ca-file has no PEM certificate")?);
        }

        // The certificate that the node verifies.
        if let (Some(certificate), Some(key)) = (&self.cert_file, &self.key_file) {
            let pem = [read("--cert-file", certificate)?, read("--key-file", key)?].join(&b'\n');
            let identity = Identity::from_pem(&pem)
                .map_err(|_| "--cert-file and --key-file must be a certificate and a key in PEM")?;
            builder = builder.identity(identity);
        }

        builder.build().map_err(|error| format!("cannot set up TLS: {}", root_cause(&error)))
    }

    pub(super) fn handler(&self) -> Result<Handler, String> {
        let Some((path, arguments)) = self.program.split_first() else {
            return Ok(Handler::Worker(Box::new(self.worker()?)));
        };
        if !(1..=MAX_PROGRAM_TIMEOUT_MS).contains(&self.timeout_ms()) {
            return Err("--timeout must be 1ms to 6h".to_owned());
        }
        Program::new(path, arguments, Duration::from_millis(self.timeout_ms()))
            .map(Handler::Program)
    }

    fn timeout_ms(&self) -> u64 {
        let is_existing_handler = self.as_provider || !self.program.is_empty();
        self.timeout.unwrap_or(if is_existing_handler {
            HANDLER_TIMEOUT_MS
        } else {
            WORKER_TIMEOUT_MS
        })
    }

    /// Builds the HTTP sink that delivers to `--to`.
    fn worker(&self) -> Result<WorkerClient, String> {
        let provider_secret = if self.as_provider { Some(self.provider_secret()?) } else { None };
        let spec = self.sink_spec()?;
        let sink = sink_to(&spec).map_err(|error| in_terms_of_options(&error))?;

        if spec.secret.is_none() && !self.as_provider {
            print_error(format_args!(
                "note: requests to the worker are not signed; set {SECRET_VARIABLE} or use --secret-file"
            ));
        }
        Ok(WorkerClient { sink, spec, provider_secret })
    }

    fn sink_spec(&self) -> Result<HttpSinkSpec, String> {
        let mut spec = HttpSinkSpec::new(self.to.as_deref().unwrap_or_default());
        spec.method = self.method;
        spec.timeout_ms = self.timeout_ms();
        spec.allow_unsigned = true;
        spec.as_provider = self.as_provider;
        spec.tls = self
            .worker_ca_file
            .clone()
            .map(|file| SinkTls { ca_file: Some(file), ..SinkTls::default() });
        let secret = secret(SECRET_VARIABLE, "--secret-file", self.secret_file.as_deref())?;
        spec.secret = secret.map(SinkSecret::one);

        for header in &self.headers {
            let (name, value) = header.split_once(':').ok_or("--header must be NAME:VALUE")?;
            let name = name.trim().to_ascii_lowercase();
            if spec.headers.insert(name.clone(), value.trim().to_owned()).is_some() {
                return Err(format!("--header {name} is set twice"));
            }
        }
        Ok(spec)
    }

    fn provider_secret(&self) -> Result<String, String> {
        provider_secret(self.provider_secret_file.as_deref())?.ok_or_else(|| {
            format!(
                "--as-provider needs the secret that the worker verifies, but {PROVIDER_VARIABLE} or --provider-secret-file is missing or empty"
            )
        })
    }

    /// Returns the variable with the secret that the worker verifies.
    pub(super) const fn secret_variable(&self) -> &'static str {
        if self.as_provider { PROVIDER_VARIABLE } else { SECRET_VARIABLE }
    }
}

/// Builds the sink of `--to`. The user has typed the URL, so it may be on this host or its network.
pub(in crate::cli) fn sink_to(spec: &HttpSinkSpec) -> Result<HttpSink, SinkSpecError> {
    let egress = EgressConfig { allow_http: true, allow_private: true, allow: Vec::new() };
    let egress =
        Egress::new(&egress).map_err(|error| SinkSpecError::new("url", error.to_string()))?;
    HttpSink::new(spec, &Outbound::new(egress, Arc::new(HostClock)))
}

/// Reads the secret with which the worker verifies its provider, from `file` or else from the variable.
pub(in crate::cli) fn provider_secret(file: Option<&Path>) -> Result<Option<String>, String> {
    let secret = secret(PROVIDER_VARIABLE, "--provider-secret-file", file)?;
    Ok(secret.filter(|secret| !secret.is_empty()))
}

/// Describes an error of the sink with the names of this command's options, instead of the keys of a configuration.
pub(in crate::cli) fn in_terms_of_options(error: &SinkSpecError) -> String {
    let problem = error.problem.trim_end_matches(", unless egress.allow lists this IP address");
    match error.key.as_str() {
        "url" => format!("--to: {problem}"),
        "tls" | "tls.ca_file" => format!("--worker-ca-file: {problem}"),
        "timeout_ms" => "--timeout must be 1ms to 10m".to_owned(),
        "secret" => format!("{SECRET_VARIABLE} or --secret-file: {problem}"),
        // `headers.NAME` becomes `--header NAME`.
        key => {
            format!("{}: {problem}", key.replacen("headers", "--header", 1).replacen('.', " ", 1))
        }
    }
}

fn node_url(text: &str) -> Result<Url, &'static str> {
    let is_plain = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && !url.authority().contains('@')
            && url[Position::AfterPath..].is_empty()
    };
    let url = Url::parse(text).ok().filter(is_plain);
    url.ok_or(
        "--url must be an http or https URL without a user or a query, such as https://node-a:4005",
    )
}

/// Reads the file of `option`, or else the variable.
fn secret(variable: &str, option: &str, file: Option<&Path>) -> Result<Option<String>, String> {
    let text = match file {
        Some(file) => {
            Some(decode_text(&read(option, file)?).map_err(|error| format!("{option}: {error}"))?)
        }
        None => std::env::var_os(variable)
            .filter(|value| !value.is_empty())
            .map(|value| value.to_string_lossy().into_owned()),
    };
    Ok(text.map(|text| trimmed(&text).to_owned()))
}

fn read(option: &str, file: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read = File::open(file).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes));
    // The path is not shown: it may be the secret itself, given to the wrong option.
    read.map_err(|error| format!("{option}: cannot read the file: {error}"))?;
    Ok(bytes)
}

#[cfg(test)]
#[test]
fn an_existing_handler_and_a_program_get_five_minutes() {
    use clap::{Command, FromArgMatches};

    let timeout_ms = |rest: &str| {
        let words = format!("listen a/b --url http://node {rest}");
        let matches =
            ListenArgs::augment_args(Command::new("listen")).get_matches_from(words.split(' '));
        ListenArgs::from_arg_matches(&matches).unwrap().timeout_ms()
    };
    let all =
        ["--to x", "--to x --as-provider", "-- deploy --timeout 1s", "--timeout 1s -- deploy"];
    assert_eq!(all.map(timeout_ms), [30_000, 300_000, 300_000, 1_000]);
}
