//! A node on the file that `ankusa init` writes.

use std::fs::File;
use std::io::Write;
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;

use tokio::net::TcpSocket;

use super::NodeSetup;
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::ports;

/// Passes standard input on as an inherited socket.
const INHERIT: &str = r#"exec 3<&0 </dev/null; export LISTEN_PID=$$ LISTEN_FDS=1; exec "$0" "$@""#;

const BACKLOG: u32 = 1_024;

impl NodeSetup {
    /// Runs `init` in `directory`. The file stays unchanged, because the environment sets the ports. Like systemd, the setup
    /// keeps the ingest socket open between two processes.
    pub(crate) async fn init(
        directory: &Path,
        arguments: &[&str],
        environment: &[(&str, &str)],
    ) -> Result<Self, CannotInject> {
        let [http_port, admin_port] = ports::free()?;
        let mut setup = Self {
            data_dir: directory.join("data"),
            config: directory.join("ankusa.yml"),
            log: directory.join("node.log"),
            http_port,
            environment: environment.iter().map(|(name, it)| (name.into(), it.into())).collect(),
            wrapper: Vec::new(),
            socket: None,
        };
        let command = setup.command(&["init"]).or_cannot("run init")?;
        let output = tokio::process::Command::from(command).args(arguments).output().await;
        let output = output.or_cannot("run init")?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr)).or_cannot("run init");
        }
        let socket = TcpSocket::new_v4().and_then(|socket| {
            socket.set_reuseaddr(true)?;
            socket.bind((Ipv4Addr::LOCALHOST, http_port).into())?;
            socket.listen(BACKLOG)?.into_std()
        });
        setup.socket = Some(Arc::new(socket.or_cannot("bind the ingest port")?.into()));
        let ports = [("ANKUSA_HTTP_PORT", http_port), ("ANKUSA_ADMIN_PORT", admin_port)];
        let ports = ports.map(|(name, port)| (name.into(), port.to_string().into()));
        Ok(setup.with_environment(ports).through(["sh", "-c", INHERIT]))
    }

    /// Adds a line to the file of `init`.
    pub(crate) fn append(&self, line: &str) -> Result<(), CannotInject> {
        let file = File::options().append(true).open(&self.config);
        file.and_then(|mut file| writeln!(file, "{line}")).or_cannot("extend the configuration")
    }
}
