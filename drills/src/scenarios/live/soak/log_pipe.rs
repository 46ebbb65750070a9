//! A pipe between the node and its log file, whose reader can stall as a log collector does.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::fs::{CWD, Mode, mkfifoat};
use tokio::net::unix::pipe::{OpenOptions, Receiver, Sender};
use tokio::task::JoinHandle;

/// Fills the pipe, and is not copied to the log.
const FILLER: u8 = 0;

pub(super) struct LogPipe {
    receiver: Arc<Receiver>,
    /// Also keeps the pipe open between two nodes.
    sender: Sender,
    log: PathBuf,
    relay: Option<JoinHandle<io::Result<()>>>,
}

impl LogPipe {
    /// Creates a named pipe at `path`, and appends everything that it receives to `log`.
    pub(super) fn new(path: &Path, log: PathBuf) -> io::Result<Self> {
        mkfifoat(CWD, path, Mode::RUSR | Mode::WUSR)?;
        let receiver = Arc::new(OpenOptions::new().open_receiver(path)?);
        let sender = OpenOptions::new().open_sender(path)?;
        let mut pipe = Self { receiver, sender, log, relay: None };
        pipe.resume();
        Ok(pipe)
    }

    /// Stops reading and fills the pipe, so that the node's next line blocks.
    pub(super) async fn stall(&mut self) -> io::Result<()> {
        if let Some(relay) = self.relay.take() {
            relay.abort();
            relay.await.unwrap_or(Ok(()))?;
        }
        self.sender.writable().await?;
        while self.sender.try_write(&[FILLER; 4_096]).is_ok() {}
        Ok(())
    }

    pub(super) fn resume(&mut self) {
        self.relay = Some(tokio::spawn(relay(Arc::clone(&self.receiver), self.log.clone())));
    }
}

async fn relay(receiver: Arc<Receiver>, log: PathBuf) -> io::Result<()> {
    let mut log = File::options().create(true).append(true).open(log)?;
    loop {
        receiver.readable().await?;
        let mut bytes = Vec::with_capacity(1 << 16);
        match receiver.try_read_buf(&mut bytes) {
            Ok(0) => return Ok(()),
            Ok(_) => {
                bytes.retain(|byte| *byte != FILLER);
                log.write_all(&bytes)?;
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
}
