//! The log floor: hyper, HMAC, UUIDv7, an append to a file, one fsync per group, and a 201. It has no database.
//!
//! With a sink, it also posts each hook there and appends it to an archive file. It does not sign or retry a delivery, or
//! sync the archive.

use std::fs::File;
use std::io::Write;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::FloorError;
use super::server::{self, Hook, Keep};
use crate::bench::protocol::answer_length;

/// The capacity of the writer's queue, and the maximum hooks per group.
const GROUP_HOOKS_MAX: usize = 4_096;

/// The maximum concurrent deliveries, as in the node's defaults.
const CONCURRENCY: usize = 32;

/// The maximum bytes of waiting deliveries. They exist only in memory, so acks wait above this limit.
const BACKLOG_BYTES: usize = 64 << 20;

struct Job {
    hook: Hook,
    caller: oneshot::Sender<()>,
}

#[derive(Clone)]
struct Log {
    jobs: mpsc::Sender<Job>,
    sink: Option<&'static SinkClient>,
}

impl Keep for Log {
    async fn keep(&self, hook: Hook) -> bool {
        let delivery = self.sink.map(|sink| (sink, request_of(&hook.body)));
        let (caller, durable) = oneshot::channel();
        if self.jobs.send(Job { hook, caller }).await.is_err() || durable.await.is_err() {
            return false;
        }
        if let Some((sink, request)) = delivery {
            sink.enqueue(request).await;
        }
        true
    }
}

pub(super) fn serve(directory: &Path, sink_port: Option<u16>) -> Result<(), FloorError> {
    let log = File::create(directory.join("floor.wal"))?;
    let archive = sink_port.map(|_| File::create(directory.join("floor.archive"))).transpose()?;
    let (jobs, waiting) = mpsc::channel(GROUP_HOOKS_MAX);
    // A writer that fails drops its channel end. Every request is then rejected, which the load generator reports.
    std::thread::spawn(move || write_groups(log, archive, waiting));
    server::serve(Log { jobs, sink: sink_port.map(SinkClient::leak) })
}

/// Appends all waiting hooks as one group, syncs, acks and archives them, in a loop.
fn write_groups(
    mut log: File,
    mut archive: Option<File>,
    mut jobs: mpsc::Receiver<Job>,
) -> Result<(), FloorError> {
    let (mut group, mut bytes) = (Vec::<Job>::new(), Vec::<u8>::new());
    while jobs.blocking_recv_many(&mut group, GROUP_HOOKS_MAX) > 0 {
        bytes.clear();
        for Job { hook, .. } in &group {
            bytes.extend_from_slice(&hook.id);
            bytes.extend_from_slice(&hook.at_ms.to_be_bytes());
            bytes.extend_from_slice(&hook.body.len().to_be_bytes());
            bytes.extend_from_slice(&hook.body);
        }
        log.write_all(&bytes)?;
        log.sync_data()?;
        for job in group.drain(..) {
            // The caller may be gone.
            let _ = job.caller.send(());
        }
        if let Some(archive) = &mut archive {
            archive.write_all(&bytes)?;
        }
    }
    Ok(())
}

/// Builds a delivery in wire format. It copies the body, which would otherwise keep hyper's read buffer allocated.
fn request_of(body: &[u8]) -> Vec<u8> {
    let head = format!(
        "POST / HTTP/1.1\r\nhost: localhost\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    [head.as_bytes(), body].concat()
}

/// A pool of connections to the sink.
struct SinkClient {
    port: u16,
    /// One permit per byte of the deliveries that wait or are in flight.
    backlog: Semaphore,
    slots: Semaphore,
    idle: Mutex<Vec<TcpStream>>,
}

impl SinkClient {
    /// Creates a client that lasts as long as the process, so that its tasks need no reference counts.
    fn leak(port: u16) -> &'static Self {
        let (backlog, slots) = (Semaphore::new(BACKLOG_BYTES), Semaphore::new(CONCURRENCY));
        Box::leak(Box::new(Self { port, backlog, slots, idle: Mutex::default() }))
    }

    /// Starts a delivery. Waits only while the backlog is full.
    async fn enqueue(&'static self, request: Vec<u8>) {
        let bytes = u32::try_from(request.len()).unwrap_or(u32::MAX);
        let permit = self.backlog.acquire_many(bytes).await;
        tokio::spawn(async move {
            // The benchmark fails if the sink receives fewer hooks than were acked.
            let _ = self.post(&request).await;
            drop(permit);
        });
    }

    async fn post(&self, request: &[u8]) -> Result<(), FloorError> {
        let _slot = self.slots.acquire().await?;
        let idle = self.idle().pop();
        let mut stream = match idle {
            Some(stream) => stream,
            None => {
                let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).await?;
                stream.set_nodelay(true)?;
                stream
            }
        };
        stream.write_all(request).await?;
        let mut response = Vec::<u8>::with_capacity(256);
        while answer_length(&response)?.is_none_or(|length| response.len() < length) {
            if stream.read_buf(&mut response).await? == 0 {
                return Err("the sink closed the connection".into());
            }
        }
        self.idle().push(stream);
        Ok(())
    }

    fn idle(&self) -> MutexGuard<'_, Vec<TcpStream>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
