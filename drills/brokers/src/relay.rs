//! A TCP relay that simulates the network between a node and a broker.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};

use tokio::io::{self, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::{Certificates, Result, free_port};

/// The treatment of the bytes that clients send.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flow {
    Open,
    Paused,
    /// The next connection that sends a large write is stalled.
    StallNext,
    Stalled,
}

/// The size from which a write is a message, and not a heartbeat, in bytes.
const MESSAGE_MIN_BYTES: usize = 100;

/// Listens on loopback until it is stopped or dropped.
pub struct Relay {
    port: u16,
    link: Link,
    task: JoinSet<()>,
}

#[derive(Clone)]
struct Link {
    upstream: Arc<AtomicU16>,
    tls: Option<TlsAcceptor>,
    flow: watch::Sender<Flow>,
    accepted: Arc<AtomicUsize>,
}

impl Relay {
    /// Forwards to the loopback port `upstream`. With `tls`, clients connect with TLS.
    ///
    /// # Errors
    /// The port or the certificates are unusable.
    pub async fn start(upstream: u16, tls: Option<&Certificates>) -> Result<Self> {
        let tls = tls.map(acceptor).transpose()?;
        let flow = watch::Sender::new(Flow::Open);
        let upstream = Arc::new(AtomicU16::new(upstream));
        let link = Link { upstream, tls, flow, accepted: Arc::default() };
        let mut relay = Self { port: free_port(), link, task: JoinSet::new() };
        relay.listen().await?;
        Ok(relay)
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// The number of connections so far.
    pub fn accepted(&self) -> usize {
        self.link.accepted.load(Ordering::SeqCst)
    }

    /// Forwards new connections to another port. The open ones stay.
    pub fn redirect(&self, upstream: u16) {
        self.link.upstream.store(upstream, Ordering::SeqCst);
    }

    /// Listens again after [`Relay::stop`].
    ///
    /// # Errors
    /// The port is in use.
    pub async fn listen(&mut self) -> Result<()> {
        self.stop().await;
        self.release();
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, self.port)).await?;
        let link = self.link.clone();
        self.task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                link.accepted.fetch_add(1, Ordering::SeqCst);
                connections.spawn(link.clone().serve(client));
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(())
    }

    /// Closes the port and every connection.
    pub async fn stop(&mut self) {
        self.task.shutdown().await;
    }

    /// Delays everything that clients send until [`Relay::release`].
    pub fn pause(&self) {
        self.link.flow.send_replace(Flow::Paused);
    }

    /// Delays the next message, and whatever follows it on its connection, until [`Relay::release`]. Other connections
    /// can overtake it. It arrives even if its client has closed the connection.
    pub fn stall_next(&self) {
        self.link.flow.send_replace(Flow::StallNext);
    }

    pub fn release(&self) {
        self.link.flow.send_replace(Flow::Open);
    }
}

impl Link {
    async fn serve(self, client: TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        match &self.tls {
            Some(tls) => self.forward(tls.accept(client).await?).await,
            None => self.forward(client).await,
        }
    }

    async fn forward(&self, client: impl AsyncRead + AsyncWrite) -> io::Result<()> {
        let upstream = self.upstream.load(Ordering::SeqCst);
        let server = TcpStream::connect((Ipv4Addr::LOCALHOST, upstream)).await?;
        server.set_nodelay(true)?;
        let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
            (io::split(client), server.into_split());
        let requests = async {
            let mut buffer = vec![0; 64 << 10];
            while let Ok(read @ 1..) = from_client.read(&mut buffer).await {
                self.delay(read).await;
                to_server.write_all(&buffer[..read]).await?;
            }
            to_server.shutdown().await
        };
        let responses = async {
            io::copy(&mut from_server, &mut to_client).await?;
            to_client.shutdown().await
        };
        let (sent, received) = tokio::join!(requests, responses);
        sent.and(received)
    }

    async fn delay(&self, bytes: usize) {
        let is_stalled = self.flow.send_if_modified(|flow| {
            let is_next = *flow == Flow::StallNext && bytes >= MESSAGE_MIN_BYTES;
            if is_next {
                *flow = Flow::Stalled;
            }
            is_next
        });
        let may_pass = |flow: &Flow| *flow == Flow::Open || !(is_stalled || *flow == Flow::Paused);
        // This link holds a sender, so the channel stays open.
        let _ = self.flow.subscribe().wait_for(may_pass).await;
    }
}

fn acceptor(files: &Certificates) -> Result<TlsAcceptor> {
    let chain = vec![CertificateDer::from_pem_file(&files.server)?];
    let key = PrivateKeyDer::from_pem_file(&files.server_key)?;
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    Ok(Arc::new(config).into())
}
