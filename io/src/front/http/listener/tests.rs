//! The ingest listener in the tree of a node with a simulated disk.

use std::cell::Cell;

use ankusa_actors::node::NodeBuilder;
use ankusa_actors::ports::sim::{SimDisk, SimEngine, SimSink};
use ankusa_actors::sources::{Source, Sources};
use ankusa_actors::supervision::{ChildSpec, Shutdown, Slot};
use ankusa_actors::tree::{Front, MakeFront};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::front::http::body::BodyMemory;
use crate::front::ingest::{IngestListener, IngestListenerArgs};
use crate::front::inherited::IngestSocket;

const PATIENCE: Duration = Duration::from_secs(60);

thread_local! {
    /// Makes the accept loop on this thread panic at its next connection.
    pub(super) static MUST_PANIC: Cell<bool> = const { Cell::new(false) };
}

fn ingest_on(socket: StdTcpListener) -> MakeFront {
    let socket = Arc::new(socket);
    let limits = Limits {
        header_timeout: PATIENCE,
        idle_timeout: PATIENCE,
        max_connections: 10,
        max_headers: 10,
        max_header_bytes: 1 << 16,
        http2: None,
    };
    Arc::new(move |handles| {
        let args = IngestListenerArgs {
            socket: IngestSocket::new(Arc::clone(&socket)),
            handler: tokio::sync::watch::Sender::default(),
            has_queued_hooks: false,
            proxies: Arc::default(),
            terms: Terms { limits, tls: None, series: Arc::default() },
            body_timeout: PATIENCE,
            body_memory: BodyMemory::new(1 << 20, Default::default()),
            drain: PATIENCE,
            ingest: Arc::clone(&handles.ingest),
            receiver: handles.receiver.clone(),
            ready: handles.health.ready.clone(),
            stopping: handles.stopping.clone(),
        };
        let make = move || (IngestListener, args.clone());
        let ingest = ChildSpec::new("ingest", Shutdown::Stop(PATIENCE), &Slot::default(), make);
        Front { before: Vec::new(), after: vec![ingest] }
    })
}

#[tokio::test]
async fn a_hook_is_acknowledged_and_delivered_after_the_accept_loop_has_panicked() {
    let socket = StdTcpListener::bind("127.0.0.1:0").unwrap();
    let (address, sink) = (socket.local_addr().unwrap(), Arc::new(SimSink::new("Test", "test")));
    let mut settings = NodeBuilder::default_settings();
    settings.roles.dispatch = true;
    (settings.batcher.stall_ms, settings.batcher.start_deadline_ms) = (20_000, 20_000);
    let sources = Sources::from_iter([Source::new("demo", vec![Arc::clone(&sink) as _])]);
    let node = NodeBuilder::on(Arc::new(SimEngine::on(&SimDisk::empty()))).settings(settings);
    let node = node.front(ingest_on(socket)).start(Arc::new(sources)).await.unwrap();

    MUST_PANIC.set(true);
    let _dropped = TcpStream::connect(address).await.unwrap();
    let (mut client, mut status) = (TcpStream::connect(address).await.unwrap(), [0; 12]);
    client
        .write_all(b"POST /webhooks/demo HTTP/1.1\r\nhost: a\r\ncontent-length: 5\r\n\r\nlater")
        .await
        .unwrap();
    let delivered = async {
        client.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 201");
        while sink.deliveries().is_empty() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(PATIENCE, delivered).await.unwrap();
    assert_eq!(sink.deliveries()[0].envelope.body, "later");
    let ingest =
        node.addresses().board.report().into_iter().find(|it| &*it.id == "ingest").unwrap();
    assert_eq!(
        (ingest.restarts, ingest.last_failure.as_deref()),
        (1, Some("its task `accept` ended"))
    );
}
