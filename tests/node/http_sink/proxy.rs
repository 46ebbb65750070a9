//! Deliveries through `egress.proxy`, and the egress guard in front of it.

use std::net::SocketAddr;

use ankusa_actors::model::sink_spec::SinkTls;
use ankusa_node::sinks::ProxyOptions;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::common::tls::Authority;

/// `user:p@ss`, as in [`options`].
const CREDENTIALS: &str = "Basic dXNlcjpwQHNz";

/// A proxy that accepts every `CONNECT`, and joins it to `upstream` whatever its target.
struct TunnelProxy {
    address: SocketAddr,
    heads: Arc<Mutex<Vec<String>>>,
}

impl TunnelProxy {
    async fn start(upstream: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let proxy = Self { address: listener.local_addr().unwrap(), heads: Arc::default() };
        let heads = Arc::clone(&proxy.heads);
        tokio::spawn(async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n") {
                    head.push(client.read_u8().await.unwrap().into());
                }
                heads.lock().unwrap().push(head);
                client.write_all(b"HTTP/1.0 200 Connection established\r\n\r\n").await.unwrap();
                let mut server = TcpStream::connect(upstream).await.unwrap();
                tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
            }
        });
        proxy
    }

    fn heads(&self) -> Vec<String> {
        self.heads.lock().unwrap().clone()
    }
}

/// Resolves every name to 127.0.0.1.
struct Loopback;

#[async_trait]
impl Lookup for Loopback {
    async fn lookup(&self, _host: &str) -> io::Result<Vec<IpAddr>> {
        Ok(vec![[127, 0, 0, 1].into()])
    }
}

fn options(proxy: SocketAddr) -> ProxyOptions {
    let url = format!("http://user:p%40ss@{proxy}").parse().unwrap();
    ProxyOptions { url, no_proxy: String::new(), resolves_names: false }
}

async fn deliver(spec: &HttpSinkSpec, egress: Egress, options: &ProxyOptions) -> Outcome {
    let outbound = Outbound::with_lookup(egress, clock(), Arc::new(Loopback));
    let spec = HttpSinkSpec { timeout_ms: 60_000, ..spec.clone() };
    let sink = HttpSink::build(&spec, &outbound.with_proxy(options).unwrap(), None, None).unwrap();
    sink.deliver(&delivery(hook())).await
}

#[tokio::test]
async fn the_tunnel_goes_to_the_checked_address_and_the_worker_sees_its_name() {
    let (worker, authority) = (Worker::start(Answer::status(200)).await, Authority::new("ca"));
    let ca_file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca_file, &authority.pem).unwrap();
    let tls = SinkTls { ca_file: Some(ca_file.path().into()), ..SinkTls::default() };
    let tls_port = authority.terminate(worker.address, false).await;
    for (scheme, port, tls) in
        [("http", worker.address.port(), None), ("https", tls_port, Some(tls))]
    {
        let proxy = TunnelProxy::start(([127, 0, 0, 1], port).into()).await;
        let spec = spec_with(format!("{scheme}://localhost:{port}/a"), |spec| spec.tls = tls);
        assert_eq!(deliver(&spec, open(), &options(proxy.address)).await, Outcome::Ok);
        let target = format!("127.0.0.1:{port}");
        let head = format!(
            "CONNECT {target} HTTP/1.1\r\nhost: {target}\r\nproxy-authorization: {CREDENTIALS}\r\n\r\n"
        );
        assert_eq!(proxy.heads(), [head]);
        let seen = worker.last();
        assert_eq!(seen.header("host"), Some(format!("localhost:{port}")));
        assert_eq!((seen.header("proxy-authorization"), seen.target.as_str()), (None, "/a"));
    }
}

#[tokio::test]
async fn a_denied_destination_never_reaches_the_proxy() {
    let worker = Worker::start(Answer::status(200)).await;
    let proxy = TunnelProxy::start(worker.address).await;
    let options = options(proxy.address);
    for scheme in ["http", "https"] {
        let named = unsigned(format!("{scheme}://worker.test:{}/", worker.address.port()));
        let reason = "egress denied: worker.test resolves only to 127.0.0.1 (loopback)";
        assert_eq!(deliver(&named, only(&[]), &options).await, Outcome::Retry(reason.into()));
    }
    let options = ProxyOptions { resolves_names: true, ..options };
    let literal = deliver(&unsigned(worker.url("/")), only(&[]), &options).await;
    assert!(matches!(literal, Outcome::Permanent(_)), "{literal:?}");
    assert_eq!((proxy.heads().len(), worker.connections()), (0, 0));
}

#[tokio::test]
async fn with_proxy_dns_plain_http_is_sent_to_the_proxy_whose_own_address_is_not_checked() {
    let (proxy, unused) = (Worker::start(Answer::status(200)).await, nobody());
    let options = ProxyOptions { resolves_names: true, ..options(proxy.address) };
    let url = format!("http://worker.test:{}/a?b", unused.address.port());
    assert_eq!(deliver(&unsigned(&url), only(&[]), &options).await, Outcome::Ok);
    let seen = proxy.last();
    assert_eq!(seen.header("proxy-authorization").as_deref(), Some(CREDENTIALS));
    assert_eq!((seen.method.as_str(), seen.target), ("POST", url));
}

#[tokio::test]
async fn no_proxy_connects_directly_and_is_still_guarded() {
    let (worker, proxy) = (Worker::start(Answer::status(200)).await, nobody());
    let no_proxy = "other.test, worker.test".to_owned();
    let options = ProxyOptions { no_proxy, resolves_names: true, ..options(proxy.address) };
    let spec = unsigned(format!("http://api.worker.test:{}/", worker.address.port()));
    assert_eq!(deliver(&spec, open(), &options).await, Outcome::Ok);
    let reason = "egress denied: api.worker.test resolves only to 127.0.0.1 (loopback)";
    assert_eq!(deliver(&spec, only(&[]), &options).await, Outcome::Retry(reason.into()));
}

#[tokio::test]
async fn an_asterisk_in_no_proxy_also_covers_addresses() {
    let (worker, proxy) = (Worker::start(Answer::status(200)).await, nobody());
    let options = ProxyOptions { no_proxy: "*".to_owned(), ..options(proxy.address) };
    let spec = unsigned(format!("http://{}/", worker.address));
    assert_eq!(deliver(&spec, open(), &options).await, Outcome::Ok);
}

#[tokio::test]
async fn a_failure_of_the_proxy_is_retried_and_names_the_proxy() {
    let (worker, down) = (nobody(), nobody());
    let spec = unsigned(format!("http://worker.test:{}/", worker.address.port()));
    let reason = format!("proxy: connection refused by {}", down.address);
    assert_eq!(deliver(&spec, open(), &options(down.address)).await, Outcome::Retry(reason));
    let strict = Worker::start(Answer::status(403)).await;
    let reason =
        format!("proxy: {} returned 403 Forbidden to CONNECT {}", strict.address, worker.address);
    assert_eq!(deliver(&spec, open(), &options(strict.address)).await, Outcome::Retry(reason));
}
