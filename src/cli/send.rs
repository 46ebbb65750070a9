//! `ankusa send`: posts a signed test hook to a source of a node. With `--to`, [`handler`] runs the command.

mod connection;
mod deliveries;
mod handler;
mod proxy_headers;
mod recorded;
mod saved;
mod signing;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use ankusa_actors::api::ApiError;
use ankusa_actors::model::forward::TEST_RESULT_HEADER;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::input::duration_ms;
use ankusa_actors::model::reply::REPLY_HEADER;
use ankusa_actors::model::sink_spec::SinkTls;
use ankusa_actors::model::subpath::Subpath;
use bytes::Bytes;
use clap::Args;
use http_body_util::Full;
use hyper::{Request, Response, StatusCode};
use reqwest::Body;
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use url::{Position, Url};

use self::connection::send_request;
pub(super) use self::recorded::{is_blank, is_recorded};
use super::arguments::invalid;
use super::check_config::sample;
use super::ctl::call::ApiCall;
use super::ctl::client::NodeClient;
use super::ctl::error::ClientError;
use super::ctl::socket;
use super::http::read_body;
use super::{ConfigFile, print_error, print_result, try_to_completion};
use crate::config::urls::{self, reachable};
use crate::config::{Config, Environment, HttpConfig, Needs, ProviderTable, bounded};
use crate::sinks::ClientTls;
use crate::sources::test_request::{Sample, SignTestHook, TestHookQuery, TestRequest};

/// The timeout of the entire exchange.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(super) struct SendArgs {
    /// The id of a source, optionally followed by a subpath, as in shop/orders/paid. That of a runtime source is TENANT.NAME
    #[arg(value_name = "SOURCE", value_parser = UrlEnd::parse, required_unless_present = "to")]
    url_end: Option<UrlEnd>,
    /// Send to this handler as the provider would, without a node. Without SOURCE, send the hooks of `ctl export` on standard input
    #[arg(long, value_name = "URL", conflicts_with_all = ["socket", "url"])]
    to: Option<String>,
    /// With --to and without SOURCE, sign as this provider, such as stripe. Needed for a test hook, and for the export of an older node
    #[arg(long, value_name = "ID", requires = "to", conflicts_with = "url_end", value_parser = provider)]
    provider: Option<&'static str>,
    /// With --to, read the secret that the handler verifies from this file instead of ANKUSA_PROVIDER_SECRET
    #[arg(long, value_name = "FILE", requires = "to")]
    provider_secret_file: Option<PathBuf>,
    /// With --to, the longest wait for each response, up to 24h. Default: 1h, because a breakpoint may hold the request
    #[arg(long, value_name = "DURATION", requires = "to", value_parser = duration_ms)]
    timeout: Option<u64>,
    #[command(flatten)]
    config: ConfigFile,
    /// Let the node at this control socket sign the hook, and do not read the configuration
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// The body: JSON, or the name of a text file, which may be a saved hook; - is standard input. Default: a small JSON object
    #[arg(long, value_name = "FILE", value_parser = body)]
    body: Option<String>,
    /// The event type. It is put where the source's event_type reads it
    #[arg(long = "type", value_name = "TYPE")]
    event_type: Option<String>,
    /// A header, as 'Name: value'. Can be repeated
    #[arg(long, value_name = "HEADER", value_parser = sample::header)]
    header: Vec<(Bytes, Bytes)>,
    /// The dedupe key. Repeat one to test deduplication. Default: the one in --body, or a random key
    #[arg(long, value_name = "KEY", value_parser = word)]
    key: Option<String>,
    /// The tenant in the URL, with http.routing: tenant_path. Default: the source's tenant
    #[arg(long, value_name = "TENANT", value_parser = word)]
    tenant: Option<String>,
    /// The scheme, host and port of the node. Default: the configured ingest port on this host
    #[arg(long, value_name = "URL", value_parser = origin)]
    url: Option<Url>,
    /// Verify an https URL with the authorities in this PEM file instead of the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
}

/// The end of an ingest URL.
#[derive(Clone, Debug)]
struct UrlEnd {
    source: String,
    /// The header that has the subpath, if there is one.
    subpath: Option<(Bytes, Bytes)>,
}

impl UrlEnd {
    fn parse(text: &str) -> Result<Self, String> {
        let (source, rest) = text.split_at(text.find('/').unwrap_or(text.len()));
        let subpath =
            Subpath::parse(rest).map_err(|rule| format!("the subpath is invalid: {rule}"))?;
        Ok(Self { source: source.to_owned(), subpath: subpath.map(Subpath::header) })
    }
}

impl SendArgs {
    /// Only `--to` can lack a source.
    fn source(&self) -> &str {
        self.url_end.as_ref().map_or("", |end| &end.source)
    }

    fn headers(&self) -> impl Iterator<Item = (String, String)> {
        self.header.iter().map(saved::as_text)
    }

    fn key(&self) -> String {
        self.key.clone().unwrap_or_else(|| format!("test-{:016x}", rand::random::<u64>()))
    }

    /// The options come after the parts of a saved hook, so that they replace those.
    fn sample(&self) -> Result<Sample, String> {
        let mut sample = match &self.body {
            Some(text) if is_recorded(text.as_bytes()) => saved::sample(text)?,
            body => Sample { body: body.clone(), ..Sample::default() },
        };
        let subpath = self.url_end.as_ref().and_then(|end| end.subpath.as_ref());
        sample.headers.extend(self.headers().chain(subpath.map(saved::as_text)));
        Ok(Sample { event_type: self.event_type.clone(), has_key: self.key.is_some(), ..sample })
    }
}

/// Returns the body that `--body` contains or names.
fn body(text: &str) -> Result<String, String> {
    let max_bytes = Sample::MAX_BYTES as u64;
    let read = match text {
        "-" => bounded(std::io::stdin(), max_bytes),
        "" => return Ok(String::new()),
        json if json.trim_start().starts_with(['{', '[']) => return Ok(json.to_owned()),
        file => std::fs::File::open(file).and_then(|file| bounded(file, max_bytes)),
    };
    let bytes = read.map_err(|error| format!("cannot read the file: {error}"))?;
    let bytes = bytes.ok_or_else(|| format!("the file is larger than {max_bytes} bytes"))?;

    if sample::is_printed_table(&bytes) {
        return Err(sample::NO_BODY.to_owned());
    }

    if is_blank(&bytes) {
        return Ok(String::new());
    }

    let text = String::from_utf8(bytes).map_err(|_| "the file is not UTF-8 text")?;
    // Drop a byte order mark.
    Ok(text.trim_prefix('\u{feff}').to_owned())
}

fn provider(text: &str) -> Result<&'static str, String> {
    ProviderTable::find(text).map(|table| table.name()).map_err(|steps| format!("the name {steps}"))
}

/// Accepts text that needs no escaping in a path or a header.
fn word(text: &str) -> Result<String, &'static str> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.:".contains(c);
    if text.is_empty() || !text.chars().all(is_plain) {
        return Err("must consist of letters, digits and -_.:");
    }
    Ok(text.to_owned())
}

fn origin(text: &str) -> Result<Url, &'static str> {
    let is_origin = |url: &Url| {
        matches!(url.scheme(), "http" | "https")
            && !url.authority().contains('@')
            && &url[Position::BeforePath..] == "/"
    };
    Url::parse(text).ok().filter(is_origin).ok_or("must be http://HOST:PORT or https://HOST:PORT")
}

/// The holder of the source's secret.
enum HookSigner {
    /// The configuration file or, for a source that it lacks, its node.
    File(Box<Config>),
    /// The node at this control socket.
    Node(PathBuf),
}

impl HookSigner {
    /// On failure, prints the error and returns the exit code.
    fn select(args: &SendArgs) -> Result<Self, ExitCode> {
        if let Some(path) = &args.socket {
            return Ok(Self::Node(path.clone()));
        }

        // A demo has no file. The shell may lack the variables of ./ankusa.yml, which may also be another node's.
        let file = &args.config;
        let load = || Config::load_for(Needs::Sending, file.path(), &Environment::of_the_process());
        let can_sign =
            || load().is_ok_and(|(config, _)| config.sources.contains_key(args.source()));
        let prefers_node = file.lacks_default() && (args.url.is_none() || !can_sign());
        if prefers_node
            && let Ok(path) = socket::path(file)
            && path.exists()
        {
            return Ok(Self::Node(path));
        }

        match load() {
            Ok((config, _warnings)) => Ok(Self::File(Box::new(config))),
            Err(errors) => {
                let code = invalid(errors);
                print_error("note: with --socket PATH, a running node signs the hook instead");
                Err(code)
            }
        }
    }

    fn control_socket(&self) -> PathBuf {
        match self {
            Self::File(config) => config.control_socket(),
            Self::Node(path) => path.clone(),
        }
    }

    async fn sign(&self, args: &SendArgs) -> Result<TestRequest, String> {
        let sample = args.sample()?;
        let config = match self {
            Self::Node(path) => {
                return signed_by_node(path, args, &sample)
                    .await
                    .map_err(|error| why_not_signed(&error));
            }
            Self::File(config) => config,
        };

        let id = args.source();
        if let Some(source) = config.sources.get(id) {
            let tenant = args.tenant.as_deref();
            let request = TestRequest::new(&config.http, id, source, tenant, &args.key(), &sample)?;
            return Ok(request.with_public_host(config, source));
        }

        // It may be a runtime source, whose secret only the node has.
        signed_by_node(&config.control_socket(), args, &sample).await.map_err(|error| {
            let ClientError::NoSocket { .. } = error else { return why_not_signed(&error) };
            let known: Vec<&str> = config.sources.keys().map(String::as_str).collect();
            format!(
                "the configuration file has no such source; it has: [{}]. A runtime source needs its node: {error}",
                known.join(", ")
            )
        })
    }
}

async fn signed_by_node(
    socket: &Path,
    args: &SendArgs,
    sample: &Sample,
) -> Result<TestRequest, ClientError> {
    let source = args.source().to_owned();
    let query =
        TestHookQuery { source, key: args.key(), tenant: args.tenant.clone(), sample: None };
    let call = ApiCall::<SignTestHook>::new().query(&query).body(sample).timeout(TIMEOUT);
    Ok(call.fetch(&NodeClient::Socket(socket.to_owned())).await?.into_typed())
}

fn why_not_signed(error: &ClientError) -> String {
    match error.api() {
        Some(
            ApiError::CannotSign { message } | ApiError::SourceNotFound { message: Some(message) },
        ) => message.clone(),
        Some(_) => format!("the node did not sign it: {error}"),
        None => error.to_string(),
    }
}

pub(super) fn run(args: &SendArgs) -> ExitCode {
    // A test must not pass because its export has failed.
    if args.body.as_ref().is_some_and(|body| is_blank(body.as_bytes())) {
        print_error("the input has no hook: --body is empty");
        return ExitCode::FAILURE;
    }
    if let Some(url) = &args.to {
        return handler::run(args, url);
    }

    let signer = match HookSigner::select(args) {
        Ok(signer) => signer,
        Err(code) => return code,
    };
    try_to_completion(send(args, &signer)).unwrap_or_else(|error| {
        print_error(format_args!("cannot send a hook to {}: {error}", args.source()));
        ExitCode::FAILURE
    })
}

async fn send(args: &SendArgs, signer: &HookSigner) -> Result<ExitCode, String> {
    let mut hook = signer.sign(args).await?;
    let url = match &args.url {
        Some(url) => url.clone(),
        None => ingest_url(&hook.http)?,
    };

    let host_note = proxy_headers::add(&mut hook, &url, args.url.is_some());

    let mut request = Request::builder().method(hook.method.as_str()).uri(hook.target.as_str());
    for (name, value) in &hook.headers {
        request = request.header(name.as_str(), value.as_bytes());
    }
    let request = request.body(Full::from(hook.body)).map_err(|error| error.to_string())?;

    let exchange = async {
        let response = exchange(&url, &hook.http, args.ca_file.clone(), request).await?;
        // A 401 with this header means that the hook is stored.
        if response.status() == 401 && response.headers().contains_key("ankusa-durability") {
            print_error("note: the hook failed verification and is quarantined");
        }
        let header = |name| Some(response.headers().get(name)?.to_str().ok()?.to_owned());
        let reply_to = header(REPLY_HEADER);
        let result = header(TEST_RESULT_HEADER);
        let (status, body) = read_body(response).await.map_err(|error| error.to_string())?;
        Ok(NodeResponse {
            status,
            body: String::from_utf8_lossy(&body).into_owned(),
            reply_to,
            result,
        })
    };
    let response = tokio::time::timeout(TIMEOUT, exchange).await;
    let response = response.unwrap_or_else(|_| Err("timed out".to_owned()));
    let response = response.map_err(|error| format!("{url}: {error}"))?;

    let code = response.show();
    let was_rejected = match response.queued_id() {
        Some(id) => deliveries::report(&signer.control_socket(), &id, args.url.is_none()).await,
        None => response.reply_to.is_some() && !response.status.is_success(),
    };
    if let Some(note) = host_note.filter(|_| was_rejected) {
        print_error(format_args!("note: {note}"));
    }
    Ok(code)
}

/// The response to the hook.
struct NodeResponse {
    status: StatusCode,
    body: String,
    /// The hook's id, if this is the worker's own reply.
    reply_to: Option<String>,
    /// The node's JSON, if the body is the source's fixed response.
    result: Option<String>,
}

impl NodeResponse {
    /// The members of the node's JSON. A worker's reply has none, whatever its body is.
    fn fields(&self) -> Value {
        let own_body = self.result.as_ref().or(self.reply_to.is_none().then_some(&self.body));
        own_body.and_then(|body| serde_json::from_str(body).ok()).unwrap_or_default()
    }

    /// Prints the response. A hook that was rejected or quarantined is a failure.
    fn show(&self) -> ExitCode {
        let Self { status, body, reply_to, .. } = self;
        let printed = print_result(&format!("{}\n", format!("{status}\n{body}").trim_end()));

        let fields = self.fields();
        if !status.is_success() || fields["status"] == "quarantined" {
            return ExitCode::FAILURE;
        }
        if let Some(id) = reply_to {
            print_error(format_args!("note: this is the worker's reply to the hook {id}"));
        } else if fields["duplicate"] == true {
            let id = fields["id"].as_str().unwrap_or_default();
            print_error(format_args!(
                "note: nothing was delivered, because the node already has this event id. To run the handler again, add --key \
                 with a new id, or run `ankusa ctl resend {id}`"
            ));
        } else if fields.get("id").is_none() {
            print_error(
                "note: this source has a fixed response without the hook's id; `ankusa ctl tail` shows ids",
            );
        }
        printed
    }

    /// The id of a new hook that a sink will get.
    fn queued_id(&self) -> Option<String> {
        let fields = self.fields();
        let is_accepted = fields["status"] == "accepted" || fields["error"] == "not_handled";
        let is_queued = is_accepted && fields["filtered"] != true && fields["duplicate"] != true;
        let id = HookId::parse(fields["id"].as_str()?)?;
        is_queued.then(|| id.to_string())
    }
}

fn ingest_url(http: &HttpConfig) -> Result<Url, String> {
    if http.port == 0 {
        return Err("http.port is 0; pass the node's address with --url".to_owned());
    }
    Ok(origin(&urls::origin(&http.tls, http.ip, http.port))?)
}

/// Sends a PROXY protocol header if the peer is the node itself, and this host is one of its trusted proxies.
async fn send_proxy_header(stream: &mut TcpStream, http: &HttpConfig) -> std::io::Result<()> {
    let local = stream.local_addr()?.ip();
    if stream.peer_addr()? == SocketAddr::new(reachable(http.ip), http.port)
        && http.proxy_protocol_peers().iter().any(|network| network.contains(local))
    {
        stream.write_all(b"PROXY UNKNOWN\r\n").await?;
    }
    Ok(())
}

/// Connects to `url`, sends `request`, and returns the response head.
async fn exchange(
    url: &Url,
    http: &HttpConfig,
    ca_file: Option<PathBuf>,
    request: Request<Full<Bytes>>,
) -> Result<Response<Body>, String> {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    let stream = TcpStream::connect((host, url.port_or_known_default().unwrap_or_default())).await;
    let mut stream = stream.map_err(|error| format!("{error}; is the node running?"))?;
    send_proxy_header(&mut stream, http).await.map_err(|error| error.to_string())?;
    if url.scheme() == "http" {
        return send_request(stream, request, TIMEOUT).await.map_err(|error| error.to_string());
    }

    let tls = ClientTls::new(SinkTls { ca_file, ..SinkTls::default() });
    let tls = tls.map_err(|error| format!("--ca-file: {}", error.problem))?;
    let stream = tls.connect(url, stream).await.map_err(|error| {
        format!("the TLS handshake failed: {error}; pass the certificate's name with --url, and its authority with --ca-file")
    })?;
    send_request(stream, request, TIMEOUT).await.map_err(|error| error.to_string())
}

#[cfg(test)]
#[test]
fn a_workers_reply_is_a_success_whatever_its_body_is() {
    let id = HookId::v7(1, 1).to_string();
    let response = |status: &str, reply_to: Option<&str>| NodeResponse {
        status: StatusCode::OK,
        body: serde_json::json!({"id": id, "status": status}).to_string(),
        reply_to: reply_to.map(str::to_owned),
        result: None,
    };
    assert_eq!(response("quarantined", None).show(), ExitCode::FAILURE);
    assert_eq!(response("quarantined", Some(&id)).show(), ExitCode::SUCCESS);
    assert_eq!(response("accepted", None).queued_id().as_ref(), Some(&id));
    assert_eq!(response("accepted", Some(&id)).queued_id(), None);
}
